//! What one gateway does for all: it ends sessions that no gateway has a link of, sees to the settings that count for
//! all, and says what the log may forget.
//!
//! It is the one that joined first of those that are there. Two that take themselves for it do no harm, nor does one that
//! has not read all of the log: what they want is in the log, and names the session it means and the last link of it that
//! they know of.

use std::time::Duration;

use rollcall_shared::id::ClientId;
use rollcall_shared::time::Instant;

use super::entry::Step;
use super::erasure::Erasure;
use super::queue::Waiter;
use super::{Gateway, Output};
use crate::Format;
use crate::command::Command;
use crate::consensus::ids::{Index, Position};
use crate::erasure::Deadline;
use crate::sessions::Identity;
use crate::sessions::timers::Timers;

/// What the keeper knows; other gateways know nothing here.
#[derive(Clone, Debug, Default)]
pub(super) struct Keeper {
    is_on: bool,
    /// When sessions end that are alone.
    timers: Timers,
    /// The search for those: behind whom it goes on, if anybody is left.
    searches: Option<Option<ClientId>>,
    /// When the settings are looked at again.
    tends_from: Instant,
    /// Up to there the log was told to forget.
    trimmed: Position,
    /// The next such place, since when nobody needs what is before it, and how much the log had said by then.
    to_trim: (Position, Instant, u64),
    pub(super) erasure: Erasure,
}

impl Keeper {
    pub(super) const fn is_on(&self) -> bool {
        self.is_on
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let searches = self.searches.is_some().then(Instant::default);
        [searches, self.timers.next()].into_iter().flatten().min()
    }

    /// Begins or ends to be the keeper. One that begins knows nothing, and looks at all sessions.
    pub(super) fn turn(&mut self, is_on: bool, told: u64) {
        let to_trim = (Position::default(), Instant::default(), told);
        *self = Self { is_on, trimmed: self.trimmed, to_trim, ..Self::default() };
        self.search();
    }

    /// A gateway is gone: some sessions may be alone now.
    pub(super) fn search(&mut self) {
        if self.is_on {
            self.searches = Some(None);
        }
    }

    /// A session is not alone, or is over.
    pub(super) fn forget(&mut self, who: &Identity) {
        self.timers.stop(who);
    }
}

impl Gateway {
    /// Does what is due, if this gateway is the keeper.
    pub(super) fn keep(&mut self) {
        let first = self.state.keeper().map(|(_, member)| member.joined);
        let is_keeper = first.is_some() && first == self.me;
        if is_keeper != self.keeper.is_on {
            self.keeper.turn(is_keeper, self.told);
            self.keeper.erasure.deadline = Deadline::new(self.config.erase_within);
            // The previous coordinator may have left an erasure unfinished.
            if self.state.directory.applied() > Index(0) {
                self.keeper.erasure.deadline.arm_soon(self.now);
            }
        }
        if !is_keeper {
            return;
        }
        self.find_alone();
        for _ in 0..EXPIRED_AT_ONCE {
            if self.queue.is_half_full() {
                break;
            }
            let Some(who) = self.keeper.timers.poll(self.now) else { break };
            let session = self.state.directory.live_session(&who.0);
            if let Some((generation, _)) = session
                && self.is_alone(&who)
            {
                let attached_at = self.state.directory.attached_at(&who.0);
                let expire = Step::Expire { client: who.0, generation, attached_at };
                self.queue.push(expire, Waiter::Nobody);
            }
        }
        if self.now >= self.keeper.tends_from {
            self.keeper.tends_from = self.now + TENDING;
            self.start_erasure();
            self.tend();
        }
    }

    /// Counts the time of a session if it is alone now.
    pub(super) fn watch_over(&mut self, who: Identity) {
        if self.keeper.is_on && self.is_alone(&who) {
            self.keeper.timers.set(self.now + self.state.directory.grace(), who);
        }
    }

    /// Looks for sessions that are alone, some at a time.
    fn find_alone(&mut self) {
        let Some(after) = self.keeper.searches.take() else { return };
        let sessions = self.state.directory.live_sessions_after(after.as_ref());
        let sessions: Vec<Identity> = sessions
            .take(SEARCHED_AT_ONCE)
            .map(|(client, principal)| (client.clone(), principal.clone()))
            .collect();
        if sessions.len() == SEARCHED_AT_ONCE {
            self.keeper.searches = Some(sessions.last().map(|(client, _)| client.clone()));
        }
        for who in sessions {
            if !self.keeper.timers.has(&who) {
                self.watch_over(who);
            }
        }
    }

    /// Sees to what the log has to say for all.
    fn tend(&mut self) {
        let directory = &self.state.directory;
        let known = self.state.gateways.values().map(|member| member.about.format);
        let format = known.min().unwrap_or_default().min(Format::NEWEST);
        let (grace, bounds) = (self.config.grace, self.config.bounds);
        let due = [
            (directory.format() < format).then_some(Command::Format(format)),
            (directory.grace() != grace).then_some(Command::Grace(grace)),
            (directory.bounds() != bounds).then_some(Command::Bounds(bounds)),
        ];
        let housekeeping = directory.housekeeping(self.config.messages, self.date_ms);
        due.into_iter().flatten().chain(housekeeping).for_each(|command| self.say(command));
        let (place, since, told) = self.keeper.to_trim;
        let is_long = self.told - told >= self.config.trimmed_after_bytes;
        if self.now.since(since) < self.config.trimmed_after && !is_long {
            return;
        }
        // One that has said nothing yet may never have a state, and must not fill the log.
        let kept = self.state.gateways.values().map(|member| member.kept);
        let needed = kept.filter(|kept| kept.0 > 0 || !is_long).min();
        let is_erasing = self.keeper.trimmed < self.keeper.erasure.marker;
        let few = if is_long || is_erasing { 1 } else { super::KEPT_EVERY };
        if place.0 >= self.keeper.trimmed.0.saturating_add(few) {
            self.keeper.trimmed = place;
            self.outputs.push_back(Output::Trim(place));
        }
        self.keeper.to_trim = (needed.unwrap_or_default(), self.now, self.told);
    }

    fn say(&mut self, command: Command) {
        self.queue.push(Step::Command(command), Waiter::Nobody);
    }
}

/// How often the keeper looks at settings.
const TENDING: Duration = Duration::from_secs(1);
/// So many sessions end together.
const EXPIRED_AT_ONCE: usize = 1_000;
/// So many sessions are looked at before what else happens has its turn.
const SEARCHED_AT_ONCE: usize = 4_096;
