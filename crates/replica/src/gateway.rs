//! The state machine of a gateway: a server whose replicated log is kept in an external log store.
//!
//! All gateways of a cluster apply the same entries in the same order, and so have the same
//! [`State`]. The inputs are client requests and log events; the outputs are responses, state
//! changes and batches to append. An operation takes effect only when the gateway reads it back
//! from the log.

mod calls;
mod checksums;
mod clients;
mod clocks;
mod config;
mod coordinator;
pub mod entry;
mod erasure;
mod expiry;
pub mod format_switch;
mod interface;
mod log_contact;
pub mod memberships;
mod queue;
mod reads;
#[cfg(test)]
mod rounds_tests;
mod rules;
pub mod state;
#[cfg(test)]
mod tests;
mod timeouts;
pub mod trimmer;

use std::collections::VecDeque;
use std::time::Duration;

use rollcall_shared::id::RequestId;
use rollcall_shared::time::Instant;

use crate::budget::Budget;
use crate::caller::Caller;
use crate::clock::Clock;
use crate::command::Opened;
use crate::consensus::ids::{Index, Position};
use crate::directory::{Effect, Outcome};
use crate::fault::{Fault, planted};
use crate::rule_sync::RuleSync;
use crate::sessions::Identity;
use crate::sessions::links::{LinkSession, Links};
use crate::sessions::message::Session;
use crate::{ClientOutput, LinkId, NoSession, Refused};
use clocks::Exchange;
pub use config::Config;
use coordinator::Coordinator;
use entry::{Batch, Entry, Step};
use expiry::Expiry;
use format_switch::FormatSwitch;
pub use interface::{Input, Output};
use log_contact::LogContact;
use queue::{Queue, Waiter};
use reads::Reads;
use state::State;
use timeouts::StoreProgress;

/// The gateway state machine. After each input or group of inputs, drain [`Gateway::poll_output`],
/// then set a timer for [`Gateway::poll_timeout`].
#[derive(Clone, Debug)]
pub struct Gateway {
    config: Config,
    now: Instant,
    clock: Clock,
    exchange: Exchange,
    rules: RuleSync,
    state: State,
    /// The log position at which this gateway joined, or `None` while it has yet to join.
    me: Option<Position>,
    /// Entries read from the log but not yet applied.
    entries: VecDeque<(Position, Entry)>,
    applying: Option<Applying>,
    /// How much more of the log the gateway may apply before it pauses to handle other input.
    budget: Budget,
    links: Links,
    queue: Queue,
    caller: Caller,
    reads: Reads,
    coordinator: Coordinator,
    expiry: Expiry,
    format_switch: FormatSwitch,
    /// Recent checksums of the state, each with the applied index at which it was computed.
    checksums: VecDeque<(Index, u64)>,
    /// Whether one of this gateway's checksums differed from the coordinator's.
    has_diverged: bool,
    /// Requests that wait for their connection's session, each with its arrival time.
    unanswered: VecDeque<(Instant, LinkId, RequestId)>,
    /// The log position up to which this gateway's state is saved and survives a restart.
    saved_position: Position,
    /// The log position up to which this gateway must save its state, and then report the save. The
    /// coordinator waits for those reports before it deletes the log entries up to that position,
    /// which erases the discarded messages in them from disk (rule G17).
    save_point: Position,
    /// When `handle_timeout` last ran.
    ticked: Instant,
    log_contact: LogContact,
    store_progress: StoreProgress,
    /// The total bytes of the batches that this gateway has read from the log.
    ///
    /// `bytes_read_at_last_batch` is that total when the gateway last sent a batch of its own. Each
    /// such batch also reports the log position up to which the gateway has saved its state.
    bytes_read: u64,
    bytes_read_at_last_batch: u64,
    /// The number and send time of the last batch sent to the log store.
    last_sent: (u64, Instant),
    has_stopped: bool,
    outputs: VecDeque<Output>,
    effects: Vec<Effect>,
}

/// A gateway's log entry (a batch of operations) that is being applied.
#[derive(Clone, Debug)]
struct Applying {
    at: Position,
    gateway: Position,
    steps: std::vec::IntoIter<Step>,
    /// The local request, if any, that waits for each remaining operation of the batch.
    waiters: std::vec::IntoIter<Waiter>,
}

impl Gateway {
    /// Creates a gateway from a saved `state`. It continues reading the log from that state's
    /// position.
    #[must_use]
    pub fn new(now: Instant, config: Config, state: State) -> Self {
        Self {
            config,
            now,
            clock: Clock::default(),
            exchange: Exchange::default(),
            rules: RuleSync::default(),
            saved_position: state.position,
            save_point: state.save_point(),
            format_switch: FormatSwitch::new(now, &state),
            state,
            me: None,
            entries: VecDeque::new(),
            applying: None,
            budget: Budget::new(config.apply_at_once),
            links: Links::default(),
            queue: Queue::default(),
            caller: Caller::default(),
            reads: Reads::new(now),
            coordinator: Coordinator::default(),
            expiry: Expiry::new(config.grace),
            checksums: VecDeque::new(),
            has_diverged: false,
            unanswered: VecDeque::new(),
            ticked: now,
            log_contact: LogContact::default(),
            store_progress: StoreProgress::default(),
            bytes_read: 0,
            bytes_read_at_last_batch: 0,
            last_sent: (0, now),
            has_stopped: false,
            outputs: VecDeque::new(),
            effects: Vec::new(),
        }
    }

    /// The applied state. In the middle of a batch it does not correspond to any log position.
    #[must_use]
    pub const fn state(&self) -> &State {
        &self.state
    }

    /// The number of entries received but not yet applied.
    #[must_use]
    pub fn backlog(&self) -> usize {
        self.entries.len()
    }

    /// Whether so many received entries wait to be applied that the driver, the code that does this
    /// state machine's I/O, should pause reading from the log store.
    #[must_use]
    pub fn is_backlog_full(&self) -> bool {
        self.backlog() >= BACKLOG
    }

    /// Whether every operation that this gateway queued has been appended to the log and read back.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.queue.is_empty()
    }

    /// Whether no entry is partly applied. Only then may the state be used as a snapshot.
    #[must_use]
    pub const fn is_between_entries(&self) -> bool {
        self.applying.is_none()
    }

    /// The position up to which the state is saved and survives a restart.
    #[must_use]
    pub const fn saved_position(&self) -> Position {
        self.saved_position
    }

    /// The total batch bytes read from the log. Bytes read since the last save must be replayed
    /// after a restart.
    #[must_use]
    pub const fn bytes_read(&self) -> u64 {
        self.bytes_read
    }

    /// The log position at which this gateway joined, or `None` while it is not a member.
    #[must_use]
    pub const fn joined(&self) -> Option<Position> {
        self.me
    }

    /// The latest time at which this gateway's state is known to have been current.
    #[must_use]
    pub const fn current_as_of(&self) -> Instant {
        self.reads.current_as_of()
    }

    /// Handles an input that arrived at `now`.
    pub fn handle(&mut self, now: Instant, input: Input) {
        self.now = now;
        match input {
            Input::Client(input) => self.handle_client(input),
            Input::Joined(at) => {
                self.me = Some(at);
                self.attach_all();
                // The log entry that removes this gateway from the cluster may have been read
                // before the confirmation of its join arrived.
                self.rejoin_if_departed();
            }
            Input::Entry(at, entry) => {
                if let Entry::Batch(bytes) = &entry {
                    self.bytes_read += bytes.len() as u64;
                    self.store_progress.record_commit(now);
                }
                self.log_contact.record_received();
                self.entries.push_back((at, entry));
            }
            Input::Appended(number) => {
                self.store_progress.record_commit(now);
                self.queue.appended(number);
            }
            Input::ReadPoint { ticket, point } => {
                self.reads.answered(ticket, point);
                self.answer_reads();
            }
            Input::Trimmed if planted(Fault::GapSkipped) => {}
            Input::Trimmed => self.load(),
            Input::Saved(at) => self.saved_position = self.saved_position.max(at),
            Input::Advisory(node, advisory) => self.handle_advisory(node, advisory),
            Input::SharedOutage => {
                self.log_contact.record_shared_outage(now, self.current_as_of(), &self.config);
            }
        }
    }

    /// Runs the timers. Call it at the time returned by [`Gateway::poll_timeout`].
    pub fn handle_timeout(&mut self, now: Instant) {
        let ran = now.since(self.ticked).min(2 * TICK);
        (self.now, self.ticked) = (now, now);
        self.expire_requests();
        self.expire_calls();
        self.coordinate();
        self.sync_rules();

        // Time spent applying a backlog does not count toward the timeout for a silent log store.
        // The store has nothing new to deliver while all gateways are still applying earlier
        // entries.
        if self.is_behind() {
            self.log_contact.record_applying();
        }
        let responded_at = self.responded_at();
        let lost =
            self.log_contact.advance(ran, now, self.current_as_of(), responded_at, &self.config);
        if lost.is_cut_off {
            self.outputs.push_back(Output::Client(ClientOutput::CutOff));
        }
        self.outputs.extend(lost.notice.map(Output::Client));

        // The gateway gives up its lease if the log store takes too long to confirm an append. Time
        // in which the gateway has paused reading does not count, because the confirmation may be
        // among the unread input.
        let waited = if self.is_behind() && self.is_backlog_full() { Duration::ZERO } else { ran };
        if self.queue.advance_wait(waited) >= self.config.cutoff || lost.is_silent {
            self.give_up_lease();
        }
    }

    /// When [`Gateway::handle_timeout`] is due.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        let more = (self.is_behind() || self.is_coordination_due()).then_some(self.now);
        // The periodic tick also detects request timeouts.
        let tick = Some(self.ticked + TICK);
        let expiry = self.expiry.next_deadline().filter(|_| !self.queue.is_half_full());
        let next = [more, expiry, tick, self.caller.poll_timeout()].into_iter().flatten().min();
        next.filter(|_| !self.has_stopped)
    }

    /// Returns the next output, or `None` when there are no more.
    pub fn poll_output(&mut self) -> Option<Output> {
        loop {
            if let Some(output) = self.outputs.pop_front() {
                return Some(output);
            }
            if self.has_stopped {
                return None;
            }
            if self.is_behind() && !self.budget.is_spent() {
                self.apply_some();
            } else if let Some(ticket) = self.reads.poll(self.now) {
                self.outputs.push_back(Output::RequestReadPoint(ticket));
            } else if !self.append() {
                self.budget = Budget::new(self.config.apply_at_once);
                return None;
            }
        }
    }

    /// Replaces the state with a snapshot, because entries that this gateway needs have been
    /// deleted from the log. The caller then reads the log from the snapshot's position.
    ///
    /// If the snapshot is not newer than the state, this returns false and requests another.
    #[must_use]
    pub fn install(&mut self, state: State) -> bool {
        if state.position <= self.state.position {
            self.load();
            return false;
        }
        self.log_contact.record_received();
        self.entries.retain(|(at, _)| *at > state.position);
        let servers = self.state.servers().collect();
        (self.save_point, self.state) = (state.save_point(), state);
        self.report_lost(servers);
        self.observe_snapshot();
        self.checksums.clear();
        self.exchange.restart();
        self.has_diverged = false;
        let revision = self.state.directory.revision();
        self.outputs.push_back(Output::Installed { revision });
        self.caller.retry_all(self.now);
        if !self.state.directory.database().revocations().is_empty() {
            self.outputs.push_back(Output::Client(ClientOutput::Revoked { subject: None }));
        }
        // The snapshot replaces a partly applied batch, so requests that wait for the rest of that
        // batch get an unknown outcome.
        let applying = self.applying.take();
        self.resolve_as_unknown(applying.into_iter().flat_map(|it| it.waiters).collect());
        let own = self.state.gateways.values().find(|member| Some(member.joined) == self.me);
        // If the snapshot shows that this gateway has left the cluster, the outcome of every batch
        // that it sent is unknown: each may have been applied before it left.
        let is_gone = own.is_none() && self.me.is_some_and(|me| me <= self.state.position);
        let last = if is_gone { u64::MAX } else { own.map_or(0, |member| member.batch) };
        let skipped = self.queue.skip_through(last);
        self.resolve_as_unknown(skipped);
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
        self.coordinator.set_active(false, self.bytes_read);
        self.expiry.reset();
        self.check_standby(None);
        self.rejoin_if_departed();
        self.answer_reads();
        true
    }

    fn load(&mut self) {
        self.log_contact.start_loading(self.now);
        self.outputs.push_back(Output::Load);
    }

    /// Reports an unknown outcome to requests that may reach the log but whose results this gateway
    /// will not see.
    fn resolve_as_unknown(&mut self, waiters: Vec<Waiter>) {
        for waiter in waiters {
            match waiter {
                Waiter::Write(link, request, _) => {
                    self.refuse(link, request, Refused::OutcomeUnknown);
                }
                Waiter::Session(link) => self.attach(link),
                Waiter::None | Waiter::Call(_) => {}
            }
        }
    }

    /// Whether received entries wait to be applied.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        !self.has_diverged && (self.applying.is_some() || !self.entries.is_empty())
    }

    /// Applies received log entries, but only as many as `budget` allows before other input must be
    /// handled.
    fn apply_some(&mut self) {
        let continues_entry = self.applying.is_some();
        while !self.budget.is_spent() && !self.has_stopped && !self.has_diverged {
            let Some(applying) = &mut self.applying else {
                let Some((at, entry)) = self.entries.pop_front() else { break };
                if let Entry::Batch(bytes) = &entry {
                    self.budget.spend(0, bytes.len() as u64);
                }
                if !self.state.has(at, &entry) {
                    self.begin(at, entry);
                }
                continue;
            };
            let (gateway, at) = (applying.gateway, applying.at);
            if let Some(step) = applying.steps.next() {
                let waiter = applying.waiters.next().unwrap_or_default();
                self.budget.spend(1, 0);
                if let Step::Command(command) = &step {
                    self.observe(at, command);
                }
                self.apply(gateway, step, waiter);
                self.record_checksum();
            } else {
                self.applying = None;
                self.state.finish(at);
                // A gateway applies entries in rounds of limited work, and handles other input in
                // between. If this entry began in an earlier round, end the current round now. A
                // snapshot can be taken only between entries, and under a backlog every round might
                // otherwise end in the middle of one.
                if continues_entry {
                    self.budget = Budget::new(0);
                }
            }
        }
        self.answer_reads();
    }

    fn begin(&mut self, at: Position, entry: Entry) {
        let is_gone = matches!(entry, Entry::Gone { .. } | Entry::Members(_));
        let servers = if is_gone { self.state.servers().collect() } else { Vec::new() };
        match self.state.begin(at, entry) {
            Ok(Some(Batch { head, steps })) => {
                if self.me.is_some_and(|me| me < at) {
                    self.expiry.handle_heard(head.gateway);
                }

                let is_own = self.me == Some(head.gateway);
                let waiters = if is_own { self.queue.read_back(head.number) } else { Vec::new() };
                if is_own && head.number == self.last_sent.0 {
                    // The gateway has read its own batch back from the log, so its state includes
                    // every entry that existed when it sent the batch.
                    self.reads.confirm_current(self.last_sent.1);
                }
                let (steps, waiters) = (steps.into_iter(), waiters.into_iter());
                self.applying = Some(Applying { at, gateway: head.gateway, steps, waiters });
            }
            Ok(None) if is_gone => {
                self.observe_members();
                self.report_lost(servers);
                self.rejoin_if_departed();
            }
            Ok(None) => self.observe_members(),
            Err(why) => {
                self.has_stopped = true;
                self.outputs.push_back(Output::Stop(why));
            }
        }
    }

    /// Joins the cluster again if the log shows that this gateway is no longer a member, because
    /// the batches of a non-member are ignored. The gateway's client connections stay open, and
    /// their sessions survive if it rejoins before they expire.
    fn rejoin_if_departed(&mut self) {
        if self.me.is_some_and(|me| me <= self.state.position && !self.state.is_member(me)) {
            self.reset();
        }
    }

    /// Gives up this gateway's lease, because the log store has stopped accepting writes or
    /// delivering entries. This keeps the outgoing queue from growing and lets another gateway
    /// become the coordinator. The gateway rejoins when it can.
    fn give_up_lease(&mut self) {
        if self.me.take().is_some() {
            let sent = self.queue.skip_through(u64::MAX);
            self.resolve_as_unknown(sent);
            self.reset();
        }
    }

    fn reset(&mut self) {
        self.me = None;
        self.exchange.restart();
        self.coordinator.set_active(false, self.bytes_read);
        self.expiry.reset();
        for (link, request) in self.queue.reset() {
            self.refuse(link, request, Refused::NoQuorum);
        }
        self.links.reset_sessions();
        self.caller.retry_all(self.now);
        self.outputs.push_back(Output::Join);
    }

    fn apply(&mut self, gateway: Position, step: Step, waiter: Waiter) {
        match step {
            Step::Attach { client, principal } => {
                let identity = (client, principal);
                self.expect_return(gateway, &identity);
                let opened = self.state.attach(gateway, identity.clone());
                self.attached(&identity, opened, waiter);
            }
            Step::Detach { client, principal } => {
                let identity = (client, principal);
                self.state.detach(gateway, &identity);
                self.expiry.handle_detach(self.now, &self.state, gateway, identity);
            }
            Step::Expire { client, generation, attached_at } => {
                self.state.expire(client, generation, attached_at, &mut self.effects);
                self.emit_effects();
            }
            Step::Suspect(identity) => self.check_standby(Some(&identity)),
            Step::Clock(report) => self.handle_clock(gateway, report),
            Step::Checksum(after, checksum) => self.compare_checksum(after, checksum),
            Step::Command(command) => {
                let outcome = self.state.apply(command, &mut self.effects);
                self.emit_effects();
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

    fn emit_effects(&mut self) {
        for effect in self.effects.drain(..) {
            self.budget.spend_effect(&effect);
            self.outputs.extend(self.links.notifications(&effect).into_iter().map(Output::Client));
            if let Effect::Changed(change) = effect {
                self.expiry.timers.handle_change(self.now, &self.state.directory, &change);
                self.outputs.push_back(Output::Changed(change));
            }
        }
    }

    /// Handles an applied `Attach` step, by which any gateway, including this one, records in the
    /// log that a client has connected to it. `opened` is the client's session, or the reason why
    /// it gets none.
    fn attached(&mut self, identity: &Identity, opened: Opened, waiter: Waiter) {
        let session = match opened {
            Opened::Live { generation, next_id } => {
                Ok(Session::new(&self.state.directory, &identity.0, generation, next_id))
            }
            Opened::Forbidden => Err(NoSession::Forbidden),
            Opened::Full => Err(NoSession::Full),
        };
        if session.is_ok() {
            self.expiry.timers.handle_resumed(self.now, identity);
            // Also record in the log this client's other connections to this gateway that have no
            // session yet, so that they keep the session alive too (R29).
            for link in self.links.with(identity, LinkSession::Without) {
                self.attach(link);
            }
        }
        if let Waiter::Session(link) = waiter {
            let (outputs, writes) = self.links.attached(link, session);
            self.outputs.extend(outputs.into_iter().map(Output::Client));
            for write in writes {
                self.submit(&identity.0, write);
            }
        }
    }

    /// Sends the next batch to the log store if one is due, and returns whether it did.
    fn append(&mut self) -> bool {
        let Some(me) = self.me else { return false };
        self.switch_unserved_log();
        self.report_clock();
        let format = self.state.directory.format();
        let is_long = self.bytes_read - self.bytes_read_at_last_batch >= REPORT_SAVED_EVERY_BYTES;
        let is_urgent = is_long || !self.must_save() && self.queue.reported() < self.save_point;
        let Some((number, batch)) = self.queue.poll(format, me, self.saved_position, is_urgent)
        else {
            return false;
        };
        (self.bytes_read_at_last_batch, self.last_sent) = (self.bytes_read, (number, self.now));
        if planted(Fault::AppliedWhenSent) && self.applying.is_none() {
            self.begin(self.state.position, Entry::Batch(batch.clone()));
        }
        self.outputs.push_back(Output::Append(number, batch));
        true
    }
}

/// Reading from the log store pauses while this many entries wait to be applied.
const BACKLOG: usize = 16;
/// How often timeouts are checked.
const TICK: Duration = Duration::from_millis(100);
/// A gateway whose saved state has advanced by this many entries reports it, even with nothing else
/// to append.
const REPORT_SAVED_EVERY: u64 = 1_000;
/// A threshold for the bytes that a gateway has read from the log since it last reported how far it
/// has saved its state. Above it, the gateway reports every new save, so that the log can be
/// trimmed.
const REPORT_SAVED_EVERY_BYTES: u64 = 64 << 20;
