//! A server whose log is kept elsewhere, as a state machine.
//!
//! Any number of them, the *gateways* of a directory, apply the same entries in the same order and so have the same
//! [`State`]. What clients want and what the log says goes in; answers, changes, and what the log is to take come out.
//! The log alone decides: a step counts when this gateway reads it there, and not before.

mod calls;
mod clients;
mod config;
pub mod entry;
mod erasure;
mod hearing;
mod keeper;
mod queue;
mod reads;
pub mod state;
mod sums;
#[cfg(test)]
mod tests;
pub mod trimmer;

use std::collections::VecDeque;
use std::time::Duration;

use rollcall_shared::id::{RequestId, Revision};
use rollcall_shared::time::Instant;

use crate::caller::Caller;
use crate::command::Opened;
use crate::consensus::ids::{Index, Position};
use crate::directory::{Change, Effect, Outcome};
use crate::fault::{Fault, planted};
use crate::sessions::Identity;
use crate::sessions::links::{LinkSession, Links};
use crate::sessions::message::Session;
use crate::{ClientInput, ClientOutput, LinkId, NoSession, Refused};
pub use config::Config;
use entry::{Batch, Entry, Step, Unreadable};
use hearing::Hearing;
use keeper::Keeper;
use queue::{Queue, Waiter};
use reads::Reads;
use state::State;

/// What happens to a gateway.
#[derive(Clone, Debug)]
pub enum Input {
    /// A client wants something.
    Client(ClientInput),
    /// It has joined, by the entry at this place, which it may not have read yet.
    Joined(Position),
    /// The next entry of the log.
    Entry(Position, Entry),
    /// The log has this batch.
    Appended(u64),
    /// When it was asked so, all entries that the log had were up to there.
    ReadPoint {
        /// The number of the question.
        ticket: u64,
        /// The last of the entries.
        point: Position,
    },
    /// The log has forgotten entries that this gateway has not read.
    Trimmed,
    /// The state up to there is kept where this gateway finds it after a restart.
    Kept(Position),
}

/// What is due, in order.
#[derive(Clone, Debug)]
pub enum Output {
    /// Something is due to clients.
    Client(ClientOutput),
    /// The directory changed.
    Changed(Change),
    /// The directory is another one, without the changes that led to it.
    Installed {
        /// The revision of the new one, from which changes go on.
        revision: Revision,
    },
    /// The log is to take a batch, with this number. It is told until the log has it, be it twice.
    Append(u64, Vec<u8>),
    /// The log is to be asked how far it is, until it answers.
    AskReadPoint(u64),
    /// Nobody needs the entries up to there any more. Pass it to [`trimmer::Trimmer::request`].
    Trim(Position),
    /// It is to join anew: it counts as gone, or gives up the place that it has.
    Join,
    /// Its state is another one than that of the gateway that joined first, which must not be. Until another one is there
    /// nothing is answered from it; [`Output::Load`] follows.
    Differs,
    /// It needs a newer state from elsewhere, for [`Gateway::install`], and then what comes after that.
    Load,
    /// The log says what this version does not know: the gateway must not go on.
    Stop(Unreadable),
}

/// The state machine. After each input, or several that came together, take outputs from [`Gateway::poll_output`] until
/// there is none, then arm a timer for [`Gateway::poll_timeout`].
#[derive(Clone, Debug)]
pub struct Gateway {
    config: Config,
    now: Instant,
    /// What time it is for people, in Unix milliseconds, if that was said.
    date_ms: Option<u64>,
    state: State,
    /// Where it joined; none while it has to.
    me: Option<Position>,
    /// What the log said and is not applied.
    entries: VecDeque<(Position, Entry)>,
    applying: Option<Applying>,
    /// How many more steps may be applied in this round.
    room: u64,
    links: Links,
    queue: Queue,
    caller: Caller,
    reads: Reads,
    keeper: Keeper,
    /// The last sums of the state, and after how many commands each was taken.
    sums: VecDeque<(Index, u64)>,
    /// Whether one of them was another one than it should be.
    differs: bool,
    /// Requests that wait for their link's session until then.
    unanswered: VecDeque<(Instant, LinkId, RequestId)>,
    /// Up to there it finds the state again after a restart.
    kept: Position,
    /// The gateway must save the state up to this position and report that (G17).
    save_point: Position,
    /// When the time was looked at last.
    ticked: Instant,
    hearing: Hearing,
    /// How many bytes the log has said, and how many when this gateway last said what it has kept.
    told: u64,
    told_then: u64,
    /// The last batch that it gave the log, and when.
    given: (u64, Instant),
    has_stopped: bool,
    outputs: VecDeque<Output>,
    effects: Vec<Effect>,
}

/// A batch some of which may be applied.
#[derive(Clone, Debug)]
struct Applying {
    at: Position,
    gateway: Position,
    steps: std::vec::IntoIter<Step>,
    /// Who waits for each of them here.
    waiters: std::vec::IntoIter<Waiter>,
}

impl Gateway {
    /// A gateway that starts at `now` with this state, which it finds again after a restart, and is to read on from there.
    #[must_use]
    pub fn new(now: Instant, config: Config, state: State) -> Self {
        Self {
            config,
            now,
            date_ms: None,
            kept: state.position,
            save_point: state.save_point(),
            state,
            me: None,
            entries: VecDeque::new(),
            applying: None,
            room: config.apply_at_once,
            links: Links::default(),
            queue: Queue::default(),
            caller: Caller::default(),
            reads: Reads::new(now),
            keeper: Keeper::default(),
            sums: VecDeque::new(),
            differs: false,
            unanswered: VecDeque::new(),
            ticked: now,
            hearing: Hearing::default(),
            told: 0,
            told_then: 0,
            given: (0, now),
            has_stopped: false,
            outputs: VecDeque::new(),
            effects: Vec::new(),
        }
    }

    /// The state, as far as this gateway has applied: in the midst of a batch it is nobody else's.
    #[must_use]
    pub const fn state(&self) -> &State {
        &self.state
    }

    /// How many entries have come that are not applied: the log should wait when there are many.
    #[must_use]
    pub fn backlog(&self) -> usize {
        self.entries.len()
    }

    /// Whether the log has told all that it was given.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.queue.is_empty()
    }

    /// Whether all of each entry is applied that began to be: only such a state may be copied.
    #[must_use]
    pub const fn is_between_entries(&self) -> bool {
        self.applying.is_none()
    }

    /// Up to there it finds the state again after a restart.
    #[must_use]
    pub const fn kept(&self) -> Position {
        self.kept
    }

    /// How many bytes the log has said: so much has to be said again where the state is not kept.
    #[must_use]
    pub const fn told(&self) -> u64 {
        self.told
    }

    /// Where it joined, while it counts as there.
    #[must_use]
    pub const fn joined(&self) -> Option<Position> {
        self.me
    }

    /// Since when nothing proves that its state is the newest.
    #[must_use]
    pub const fn heard(&self) -> Instant {
        self.reads.heard()
    }

    /// Takes in what time it is for people, in Unix milliseconds. Nothing is decided by it.
    pub const fn set_date(&mut self, date_ms: u64) {
        self.date_ms = Some(date_ms);
    }

    /// Takes in what happened at `now`.
    pub fn handle(&mut self, now: Instant, input: Input) {
        self.now = now;
        match input {
            Input::Client(input) => self.handle_client(input),
            Input::Joined(at) => {
                self.me = Some(at);
                for link in self.links.report() {
                    self.attach(link.link);
                }
                // The log may have said already that it is gone again.
                self.look_whether_gone();
            }
            Input::Entry(at, entry) => {
                if let Entry::Batch(bytes) = &entry {
                    self.told += bytes.len() as u64;
                }
                self.hearing.told();
                self.entries.push_back((at, entry));
            }
            Input::Appended(number) => self.queue.appended(number),
            Input::ReadPoint { ticket, point } => {
                self.reads.answered(ticket, point);
                self.answer_reads();
            }
            Input::Trimmed if planted(Fault::GapIsPassedOver) => {}
            Input::Trimmed => self.load(),
            Input::Kept(at) => self.kept = self.kept.max(at),
        }
    }

    /// Takes in that the time of [`Gateway::poll_timeout`] has come.
    pub fn handle_timeout(&mut self, now: Instant) {
        let ran = now.since(self.ticked).min(2 * TICK);
        (self.now, self.ticked) = (now, now);
        self.end_waiting();
        self.expire_calls();
        self.keep();
        let lost = self.hearing.pass(ran, now, self.reads.heard(), &self.config);
        if lost.is_cut_off {
            self.outputs.push_back(Output::Client(ClientOutput::CutOff));
        }
        if self.queue.has_waited(ran) >= self.config.cutoff || lost.is_silent {
            self.give_up();
        }
    }

    /// When [`Gateway::handle_timeout`] is due.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        let more = self.is_behind().then_some(self.now);
        // What waits too long is seen then, too.
        let tick = Some(self.ticked + TICK);
        let keeper = self.keeper.next_deadline().filter(|_| !self.queue.is_half_full());
        let next = [more, keeper, tick, self.caller.poll_timeout()].into_iter().flatten().min();
        next.filter(|_| !self.has_stopped)
    }

    /// The next output, until there is none.
    pub fn poll_output(&mut self) -> Option<Output> {
        loop {
            if let Some(output) = self.outputs.pop_front() {
                return Some(output);
            }
            if self.has_stopped {
                return None;
            }
            if self.is_behind() && self.room > 0 {
                self.apply_some();
            } else if let Some(ticket) = self.reads.poll(self.now) {
                self.outputs.push_back(Output::AskReadPoint(ticket));
            } else if !self.append() {
                self.room = self.config.apply_at_once;
                return None;
            }
        }
    }

    /// The state after entries that the log does not have any more takes the place of the one here, and the log is to be
    /// followed from there. Not so if it is no newer one, which does not help: then another one is asked for.
    #[must_use]
    pub fn install(&mut self, state: State) -> bool {
        if state.position <= self.state.position {
            self.load();
            return false;
        }
        self.hearing.told();
        self.entries.retain(|(at, _)| *at > state.position);
        (self.save_point, self.state) = (state.save_point(), state);
        self.sums.clear();
        self.differs = false;
        let revision = self.state.directory.revision();
        self.outputs.push_back(Output::Installed { revision });
        self.caller.retry_all(self.now);
        if !self.state.directory.users().revocations().is_empty() {
            self.outputs.push_back(Output::Client(ClientOutput::Revoked { subject: None }));
        }
        // Some may wait for the rest of a batch of which a part was applied here.
        let applying = self.applying.take();
        self.leave_unknown(applying.into_iter().flat_map(|it| it.waiters).collect());
        let own = self.state.gateways.values().find(|member| Some(member.joined) == self.me);
        // Where it is gone by now, any of its batches may have come before that.
        let is_gone = own.is_none() && self.me.is_some_and(|me| me <= self.state.position);
        let last = if is_gone { u64::MAX } else { own.map_or(0, |member| member.batch) };
        let passed_over = self.queue.passed_over(last);
        self.leave_unknown(passed_over);
        let directory = &self.state.directory;
        let last = directory.generation_at(directory.applied());
        let live = |(client, principal): &Identity| {
            let (generation, owner) = directory.live_session(client)?;
            (owner == principal).then_some(generation)
        };
        let (opened, ended) = self.links.compare(live, last);
        opened.into_iter().for_each(|link| self.attach(link));
        let ended = ended.into_iter().map(|link| ClientOutput::SessionEnded { link });
        self.outputs.extend(ended.map(Output::Client));
        self.keeper.turn(false, self.told);
        self.check_standby(None);
        self.look_whether_gone();
        self.answer_reads();
        true
    }

    fn load(&mut self) {
        self.hearing.loads(self.now);
        self.outputs.push_back(Output::Load);
    }

    /// These steps are in the log or may yet be, and what comes of them is not heard here.
    fn leave_unknown(&mut self, waiters: Vec<Waiter>) {
        for waiter in waiters {
            match waiter {
                Waiter::Write(link, request, _) => {
                    self.refuse(link, request, Refused::OutcomeUnknown);
                }
                Waiter::Session(link) => self.attach(link),
                Waiter::Nobody | Waiter::Call(_) => {}
            }
        }
    }

    fn is_behind(&self) -> bool {
        !self.differs && (self.applying.is_some() || !self.entries.is_empty())
    }

    /// Applies what the log said, as much as there is room for in this round.
    fn apply_some(&mut self) {
        while self.room > 0 && !self.has_stopped && !self.differs {
            let Some(applying) = &mut self.applying else {
                let Some((at, entry)) = self.entries.pop_front() else { break };
                if !self.state.has(at, &entry) {
                    self.begin(at, entry);
                }
                continue;
            };
            let (gateway, at) = (applying.gateway, applying.at);
            if let Some(step) = applying.steps.next() {
                let waiter = applying.waiters.next().unwrap_or_default();
                self.room -= 1;
                if let Step::Command(command) = &step {
                    self.observe(at, command);
                }
                self.apply(gateway, step, waiter);
                self.sum_up();
            } else {
                self.applying = None;
                self.state.finish(at);
            }
        }
        self.answer_reads();
    }

    fn answer_reads(&mut self) {
        if self.differs {
            return;
        }
        for read in self.reads.release(self.state.position) {
            self.outputs.push_back(Output::Client(ClientOutput::Readable { read }));
        }
    }

    fn begin(&mut self, at: Position, entry: Entry) {
        let is_gone = matches!(entry, Entry::Gone { .. } | Entry::There(_));
        match self.state.begin(at, entry) {
            Ok(Some(Batch { head, steps })) => {
                let is_own = self.me == Some(head.gateway);
                let waiters = if is_own { self.queue.came_back(head.number) } else { Vec::new() };
                if is_own && head.number == self.given.0 {
                    // All that the log had when it was given this is applied.
                    self.reads.hear(self.given.1);
                }
                let (steps, waiters) = (steps.into_iter(), waiters.into_iter());
                self.applying = Some(Applying { at, gateway: head.gateway, steps, waiters });
            }
            Ok(None) if is_gone => {
                self.keeper.search();
                self.check_standby(None);
                self.look_whether_gone();
            }
            Ok(None) => {}
            Err(why) => {
                self.has_stopped = true;
                self.outputs.push_back(Output::Stop(why));
            }
        }
    }

    /// Everybody ignores what a gateway says that is gone: one that finds itself gone begins anew. Its links stay, and
    /// so do their sessions if it is back in time.
    fn look_whether_gone(&mut self) {
        if self.me.is_some_and(|me| me <= self.state.position && !self.state.is_there(me)) {
            self.begin_anew();
        }
    }

    /// The log does not take what this gateway has to say, or does not tell it anything. It goes, so that nothing piles up
    /// here and another one can be the keeper, and joins anew when it can.
    fn give_up(&mut self) {
        if self.me.take().is_some() {
            let given = self.queue.passed_over(u64::MAX);
            self.leave_unknown(given);
            self.begin_anew();
        }
    }

    fn begin_anew(&mut self) {
        self.me = None;
        self.keeper.turn(false, self.told);
        for (link, request) in self.queue.begin_anew() {
            self.refuse(link, request, Refused::NoQuorum);
        }
        self.links.ask_anew();
        self.caller.retry_all(self.now);
        self.outputs.push_back(Output::Join);
    }

    fn apply(&mut self, gateway: Position, step: Step, waiter: Waiter) {
        match step {
            Step::Attach { client, principal } => {
                let who = (client, principal);
                let opened = self.state.attach(gateway, who.clone());
                self.attached(&who, opened, waiter);
            }
            Step::Detach { client, principal } => {
                let who = (client, principal);
                self.state.detach(gateway, &who);
                self.watch_over(who);
            }
            Step::Expire { client, generation, attached_at } => {
                self.state.expire(client, generation, attached_at, &mut self.effects);
                self.tell_effects();
            }
            Step::Suspect(who) => self.check_standby(Some(&who)),
            Step::Sum(after, sum) => self.compare(after, sum),
            Step::Command(command) => {
                let outcome = self.state.apply(command, &mut self.effects);
                self.tell_effects();
                match (outcome, waiter) {
                    (Outcome::Written(written), Waiter::Write(link, request, _)) => {
                        let written = ClientOutput::Written { link, request, written };
                        self.outputs.push_back(Output::Client(written));
                    }
                    (Outcome::Called(id, result), _) => self.caller.handle_applied(id, result),
                    (Outcome::Loaded(true), _) => {
                        let revision = self.state.directory.revision();
                        self.outputs.push_back(Output::Installed { revision });
                    }
                    _ => {}
                }
            }
        }
    }

    fn tell_effects(&mut self) {
        for effect in self.effects.drain(..) {
            self.outputs.extend(self.links.hear(&effect).into_iter().map(Output::Client));
            if let Effect::Changed(change) = effect {
                self.outputs.push_back(Output::Changed(change));
            }
        }
    }

    /// A gateway, perhaps this one, has a link of a client.
    fn attached(&mut self, who: &Identity, opened: Opened, waiter: Waiter) {
        let session = match opened {
            Opened::Live { generation, next_id } => {
                let number = self.state.directory.session_number(generation);
                Ok(Session { generation, number, next_id })
            }
            Opened::Forbidden => Err(NoSession::Forbidden),
            Opened::Full => Err(NoSession::Full),
        };
        if session.is_ok() {
            self.keeper.forget(who);
            // Other links of the client keep its session alive, too (R29).
            for link in self.links.with(who, LinkSession::Without) {
                self.attach(link);
            }
        }
        if let Waiter::Session(link) = waiter {
            let (outputs, writes) = self.links.attached(link, session);
            self.outputs.extend(outputs.into_iter().map(Output::Client));
            for write in writes {
                self.submit(&who.0, write);
            }
        }
    }

    /// Gives the log the next batch, if one is due.
    fn append(&mut self) -> bool {
        let Some(me) = self.me else { return false };
        let format = self.state.directory.format();
        let is_long = self.told - self.told_then >= KEPT_EVERY_BYTES;
        let is_urgent = is_long || !self.must_save() && self.queue.reported() < self.save_point;
        let Some((number, batch)) = self.queue.poll(format, me, self.kept, is_urgent) else {
            return false;
        };
        (self.told_then, self.given) = (self.told, (number, self.now));
        if planted(Fault::AppliedWhenGiven) && self.applying.is_none() {
            self.begin(self.state.position, Entry::Batch(batch.clone()));
        }
        self.outputs.push_back(Output::Append(number, batch));
        true
    }
}

/// How often the time is looked at.
const TICK: Duration = Duration::from_millis(100);
/// After so many entries a gateway tells up to where it has kept the state, even if it has nothing else to say.
const KEPT_EVERY: u64 = 1_000;
/// Or after so many bytes.
const KEPT_EVERY_BYTES: u64 = 64 << 20;
