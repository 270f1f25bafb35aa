//! Decides when the log may switch to a newer format. The switch stops every gateway of an older
//! release, so it waits while one may still run or return (G18). A log whose format is too old to
//! accept requests switches without that wait (G19).
//!
//! Until the log has the newest format that a gateway supports, that gateway keeps a list of the
//! current and recent gateways ([`Memberships`]), and merges it with a shared record in the log
//! store. The driver, which does the gateway's I/O, runs these store operations ([`Task`]s) one at
//! a time.

use std::time::Duration;

use rollcall_shared::time::Instant;

use super::Gateway;
use super::entry::Entry;
use super::memberships::{Awaited, Memberships, Predecessor};
use super::state::State;
use crate::Format;
use crate::command::Command;

/// A gateway's state for deciding when the log may switch to a newer storage format.
#[derive(Clone, Debug, Default)]
pub(super) struct FormatSwitch {
    memberships: Memberships,
    /// When the elapsed time was last deducted from the waits in `memberships`, each of which says
    /// how long a departed gateway may still return.
    aged_at: Instant,
    predecessor: Option<Predecessor>,
    running: Option<Running>,
    sync_at: Instant,
    /// Whether this gateway's list of recent gateways is known to be complete: its last merge with
    /// the shared record in the log store succeeded, and began after it last skipped log entries.
    is_synced: bool,
    has_recalled: bool,
    /// Whether this gateway may have written the log store's record of recent gateways, and so must
    /// delete it after the format switch.
    has_record: bool,
    /// The last format that was reported to the driver. It is `None` while a new gateway replays
    /// the log from before its join, whose switches are not reported.
    announced: Option<Format>,
    is_changed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Running {
    Sync,
    /// A log store operation whose result may be incomplete: any except `Task::Sync`, which merges
    /// the store's record of recent gateways, or one that began before a snapshot was installed.
    ///
    /// The gateways that the operation returns are added to this gateway's list of recent gateways,
    /// but that list may still lack some that other gateways have recorded.
    Other,
}

/// An operation on the log store that helps to decide whether a gateway of an older release may
/// still return. Its result goes to [`Gateway::handle_switch_task`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Task {
    /// Merge the log store's record of recent gateways into this list, write the result back if it
    /// adds to the record, and return the result.
    Sync(Memberships),
    /// Return the gateways that appear as members in the log store's snapshot and in the log after
    /// it.
    Recall,
    /// Delete the log store's record of recent gateways. It only delays a format switch while an
    /// older gateway may return, and the log now has the newest format.
    Delete,
}

/// What the switch to [`Format::NEWEST`] waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wait {
    /// The log's format.
    pub format: Format,
    /// The running and departed gateways that may not support the newest format.
    pub gateways: Vec<Awaited>,
    /// When the remaining waits in `gateways` were computed. Each is how much longer, from this
    /// time, the format switch waits for a departed gateway to return.
    pub as_of: Instant,
    /// Whether this gateway has merged the log store's record of recent gateways with its own list.
    /// If not, the format switch waits for that too.
    pub is_synced: bool,
}

impl FormatSwitch {
    pub(super) fn new(now: Instant, state: &State) -> Self {
        let was_member = !state.gateways.is_empty();
        let announced = was_member.then(|| state.directory.format());
        let mut switch = Self { aged_at: now, announced, ..Self::default() };
        switch.observe(now, state);
        switch
    }

    fn observe(&mut self, now: Instant, state: &State) {
        if state.directory.format() < Format::NEWEST {
            self.age(now);
            self.memberships.observe(state);
            self.is_changed = true;
        }
    }

    fn age(&mut self, now: Instant) {
        self.memberships.age(now.since(self.aged_at));
        self.aged_at = self.aged_at.max(now);
    }
}

impl Gateway {
    /// Declares that a gateway of an older release, `predecessor`, was the last to use this
    /// gateway's data directory.
    pub const fn set_predecessor(&mut self, predecessor: Predecessor) {
        self.format_switch.predecessor = Some(predecessor);
    }

    /// Declares that this log has replaced an earlier cluster incarnation. The format switch then
    /// waits, because that incarnation's gateways may return and their versions are unknown.
    pub fn expect_unlisted_gateways(&mut self) {
        self.format_switch.memberships.expect_unlisted();
        self.observe_members();
    }

    /// Stops waiting for the gateways that have left so far, on an operator's request.
    pub fn end_format_wait(&mut self) {
        self.observe_members();
        self.format_switch.memberships.clear(self.state.position);
        self.format_switch.sync_at = self.now;
    }

    /// The next operation on the log store that the switch to a newer format needs, if one is due.
    /// Call it after draining the outputs.
    pub fn poll_switch_task(&mut self) -> Option<Task> {
        let is_newest = self.state.directory.format() >= Format::NEWEST;
        let is_member = self.has_read_own_join();
        let switch = &mut self.format_switch;
        if switch.running.is_some() || self.now < switch.sync_at {
            return None;
        }
        if is_newest {
            switch.running = std::mem::take(&mut switch.has_record).then_some(Running::Other);
            return switch.running.map(|_| Task::Delete);
        }
        if !is_member {
            return None;
        }
        switch.age(self.now);
        if let Some(predecessor) = switch.predecessor {
            switch.memberships.succeed(predecessor);
        }
        let is_unknown = |awaited: Awaited| awaited.node.is_some() && awaited.about.is_none();
        if switch.is_synced && !switch.has_recalled && switch.memberships.awaited().any(is_unknown)
        {
            switch.has_recalled = true;
            switch.running = Some(Running::Other);
            return Some(Task::Recall);
        }
        switch.has_record = true;
        switch.running = Some(Running::Sync);
        switch.sync_at = self.now + SYNC_INTERVAL;
        Some(Task::Sync(switch.memberships.clone()))
    }

    /// Handles the result of the log store operation that `poll_switch_task` last returned.
    /// `result` is a list of recent gateways, or `None` if the operation failed.
    pub fn handle_switch_task(&mut self, result: Option<&Memberships>) {
        let switch = &mut self.format_switch;
        if switch.running.take() == Some(Running::Sync) {
            switch.is_synced = result.is_some();
        }
        // For each departed gateway, a list of recent gateways holds a countdown: how much longer
        // the format switch waits for its return. Deduct the elapsed time from this gateway's own
        // countdowns before merging `result` into them. Deducting it after the merge would wrongly
        // shorten the countdowns from `result` too.
        switch.age(self.now);
        if let Some(memberships) = result {
            switch.memberships.merge(memberships);
        }
        self.observe_members();
    }

    /// The log's new format, once after each switch.
    pub fn take_format_switch(&mut self) -> Option<Format> {
        let format = self.state.directory.format();
        let announced = self.format_switch.announced.as_mut().filter(|known| **known < format)?;
        *announced = format;
        self.format_switch.is_changed = true;
        Some(format)
    }

    /// Whether [`Self::format_wait`] may have changed since the last call.
    pub fn take_wait_change(&mut self) -> bool {
        std::mem::take(&mut self.format_switch.is_changed)
    }

    /// What the log's switch to the newest format is waiting for. `None` if the log already has
    /// that format, or until this gateway has read its own join from the log.
    #[must_use]
    pub fn format_wait(&self) -> Option<Wait> {
        let switch = &self.format_switch;
        let format = self.state.directory.format();
        (format < Format::NEWEST && self.has_read_own_join()).then(|| Wait {
            format,
            gateways: switch.memberships.awaited().collect(),
            as_of: switch.aged_at,
            is_synced: switch.is_synced,
        })
    }

    /// The newest format to which the coordinator may switch the log.
    pub(super) fn allowed_format(&self) -> Format {
        let current = self.state.directory.format();
        // Do not switch while an entry that changes the members is read but not yet applied. It may
        // be the join of an older gateway that lacks the new format.
        let is_changing = self.entries.iter().any(|(_, entry)| !matches!(entry, Entry::Batch(_)));
        if is_changing || !self.format_switch.is_synced {
            return current;
        }
        let awaited = self.format_switch.memberships.awaited();
        let awaited = awaited.map(|gateway| gateway.about.map_or(current, |about| about.format));
        let members = self.state.gateways.values().map(|member| member.about.format);
        awaited.chain(members).fold(Format::NEWEST, Format::min)
    }

    /// If the log's format is too old to accept requests, queues the command that switches it to
    /// the oldest format that accepts them (rule G19). Every gateway does this, and not only the
    /// coordinator, because the coordinator may have crashed.
    pub(super) fn switch_unserved_log(&mut self) {
        // Wait until the gateway has read its own join. Before that, it may only be replaying old
        // entries, and a later entry may already switch the format.
        if !self.is_served() && self.has_read_own_join() && self.is_settled() {
            self.queue_command(Command::Format(Format::OLDEST_SERVED));
        }
    }

    pub(super) fn is_served(&self) -> bool {
        self.state.directory.database().is_served()
    }

    /// Records which gateways are in the cluster now, because those of an older release delay a
    /// switch of the log's format. Call it whenever the gateways may have changed.
    pub(super) fn observe_members(&mut self) {
        if self.has_read_own_join() {
            self.format_switch.announced.get_or_insert_with(|| self.state.directory.format());
        }
        self.format_switch.observe(self.now, &self.state);
    }

    /// Records the gateways that an installed snapshot lists. Others may have joined and left in
    /// the skipped entries, so the format switch waits for a new merge with the log store's record.
    pub(super) fn observe_snapshot(&mut self) {
        let switch = &mut self.format_switch;
        switch.is_synced = false;
        switch.running = switch.running.map(|_| Running::Other);
        self.observe_members();
    }

    fn has_read_own_join(&self) -> bool {
        self.me.is_some_and(|me| me <= self.state.position)
    }
}

/// How often a gateway merges its list of current and recent gateways with the shared record in the
/// log store.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);
