//! The coordinator role: one gateway expires sessions that have no connection, replicates its settings, and decides
//! how far the log is trimmed.
//!
//! The coordinator is the current gateway that joined first. A second or lagging coordinator is harmless, because
//! its actions go through the log, and an expiry names the session and its last known attachment.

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

/// The coordinator's state. It is unused on other gateways.
#[derive(Clone, Debug, Default)]
pub(super) struct Keeper {
    is_on: bool,
    /// The expiry timers of sessions without a connection.
    timers: Timers,
    /// The scan for sessions without a connection, if one is running, with the client after which it continues.
    searches: Option<Option<ClientId>>,
    /// When settings, retention and trimming are next checked.
    tends_from: Instant,
    /// The position up to which a trim was last requested.
    trimmed: Position,
    /// The next trim position, the time since which no gateway has needed earlier entries, and the bytes read by
    /// then.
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

    /// Starts or stops acting as coordinator. A new coordinator has no timers and scans all sessions.
    pub(super) fn turn(&mut self, is_on: bool, told: u64) {
        let to_trim = (Position::default(), Instant::default(), told);
        *self = Self { is_on, trimmed: self.trimmed, to_trim, ..Self::default() };
        self.search();
    }

    /// Restarts the scan for sessions without a connection, for example after a gateway departs.
    pub(super) fn search(&mut self) {
        if self.is_on {
            self.searches = Some(None);
        }
    }

    /// Stops a session's expiry timer, because it has a connection or has ended.
    pub(super) fn forget(&mut self, who: &Identity) {
        self.timers.stop(who);
    }
}

impl Gateway {
    /// Performs the coordinator's due tasks, if this gateway is the coordinator.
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

    /// Starts the session's expiry timer if it has no connection.
    pub(super) fn watch_over(&mut self, who: Identity) {
        if self.keeper.is_on && self.is_alone(&who) {
            self.keeper.timers.set(self.now + self.state.directory.grace(), who);
        }
    }

    /// Scans the next portion of sessions and starts timers for those without a connection.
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

    /// Queues the due format, settings and retention commands, and requests a log trim if one is due.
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
        // Once the log is large, ignore gateways that never reported a saved position: they may never get a
        // snapshot, and must not let the log fill up.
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

/// How often the coordinator checks settings, retention and trimming.
const TENDING: Duration = Duration::from_secs(1);
/// The maximum number of sessions expired in one round.
const EXPIRED_AT_ONCE: usize = 1_000;
/// The maximum number of sessions scanned before other input is handled.
const SEARCHED_AT_ONCE: usize = 4_096;
