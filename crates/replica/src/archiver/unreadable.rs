//! Keeps archived objects that cannot be read out of the archiver's jobs, and notices when they
//! become readable again (rule A15 of docs/internals/archive.md).
//!
//! The archiver first *sets an object aside*: it plans jobs without it for a while. That needs no
//! log entry, so it is immediate and works in every log format. The driver (the server code that
//! runs the archiver) confirms the failure before it flags the object as unreadable in the
//! replicated state.

use std::collections::BTreeMap;

use super::job::DAMAGED_MS;
use super::{Archiver, Notice, Owner, Reply, Task, TaskId};
use crate::archive::{Archived, Condition, FaultOp, ObjectId, View};
use crate::fault::{Fault, planted};

#[derive(Debug, Default)]
pub(super) struct Unreadable {
    /// For each object, how often the archiver has had to skip it since its last successful read.
    failures: BTreeMap<ObjectId, u32>,
    /// How many objects the replicated state flagged as unreadable at the last poll.
    flagged: usize,
    /// The last archived object that the running search for unreadable ones has examined.
    visited: Option<Archived>,
    is_reading: bool,
    next_read_ms: u64,
}

impl Unreadable {
    /// The factor by which the read timeout and the retry pause of this archived object are
    /// multiplied. It doubles with each failure to read the object.
    pub(super) fn backoff(&self, id: ObjectId) -> u64 {
        1 << self.failures.get(&id).copied().unwrap_or(0)
    }

    pub(super) fn forget(&mut self, id: ObjectId) {
        self.failures.remove(&id);
    }

    fn count_failure(&mut self, id: ObjectId) {
        if self.failures.len() >= REMEMBERED && !self.failures.contains_key(&id) {
            self.failures.pop_first();
        }
        let count = self.failures.entry(id).or_default();
        *count = DOUBLINGS.min(*count + 1);
    }
}

impl Archiver {
    /// Keeps these objects, which could not be read, out of new jobs for `first_ms`. The pause
    /// doubles with each further failure of an object.
    pub(super) fn set_aside(&mut self, suspects: Vec<Archived>, first_ms: u64) {
        for archived in suspects {
            let id = archived.id();
            let pause_ms = DAMAGED_MS.min(first_ms * self.unreadable.backoff(id));
            self.damaged.insert(id, self.after(pause_ms));
            self.unreadable.count_failure(id);
            self.notify(Notice::Unreadable(archived));
        }
    }

    /// Handles the late reply to a read whose job was ended for being slow. If the object did
    /// arrive, jobs may use it again at once, and the next one allows more time for the read.
    pub(super) fn handle_abandoned(&mut self, id: ObjectId, reply: &Reply) {
        if matches!(reply, Reply::Bytes(_)) {
            self.damaged.remove(&id);
            self.planner.has_failed = true;
        }
    }

    /// Whether this task retries an object that is already known to be unreadable, so that a
    /// failure of the task is expected.
    #[must_use]
    pub fn is_recheck(&self, id: TaskId) -> bool {
        matches!(self.owners.get(&id), Some(Owner::Recheck(_)))
    }

    /// Lets jobs use the objects again whose pause after a failed read is over. An early scan of
    /// the archived rooms then repeats the jobs that were skipped.
    pub(super) fn expire_damaged(&mut self) {
        self.damaged.retain(|id, until_ms| {
            let is_over = *until_ms <= self.now_ms;
            self.planner.has_failed |= is_over && self.unreadable.failures.contains_key(id);
            !is_over
        });
    }

    /// Reads the objects that are flagged as unreadable, one at a time, to notice when they return.
    /// Jobs skip such objects, and perhaps no client requests them, so nothing else would notice.
    pub(super) fn recheck(&mut self, view: View<'_>) {
        let flagged = view.unreadable_objects();
        self.planner.has_failed |= flagged < self.unreadable.flagged;
        self.unreadable.flagged = flagged;
        let is_due = !self.unreadable.is_reading && self.unreadable.next_read_ms <= self.now_ms;
        if flagged == 0 || !is_due || planted(Fault::UnreadableForever) {
            return;
        }
        let mut stubs = view.stubs_after(self.unreadable.visited.as_ref(), SEARCHED_AT_ONCE);
        if let Some(archived) = stubs.iter().find(|it| it.is_unreadable()) {
            self.unreadable.visited = Some(archived.clone());
            self.unreadable.is_reading = true;
            self.start(Owner::Recheck(archived.clone()), Task::Get(archived.id().to_string()));
        } else if stubs.len() == SEARCHED_AT_ONCE {
            self.unreadable.visited = stubs.pop();
        } else {
            self.unreadable.visited = None;
            self.unreadable.next_read_ms = self.after(RECHECK_MS);
        }
    }

    pub(super) fn handle_rechecked(&mut self, archived: Archived, reply: &Reply) {
        self.unreadable.is_reading = false;
        match reply {
            Reply::Bytes(bytes) if archived.check(bytes).is_ok() => {
                self.unreadable.forget(archived.id());
                self.damaged.remove(&archived.id());
                let op = FaultOp::condition(&archived, Condition::Intact);
                return self.start(Owner::Report, Task::Call(op.into()));
            }
            Reply::Bytes(_) | Reply::Missing => self.notify(Notice::Damaged(archived)),
            _ => {}
        }
        self.unreadable.next_read_ms = self.after(RECHECK_MS);
    }
}

/// The pause after another failed read of an object that is flagged as unreadable, and between two
/// searches for such objects.
const RECHECK_MS: u64 = 1000;
/// The most records of archived objects (stubs) that one poll of the archiver examines, in its
/// search for those that are flagged as unreadable.
const SEARCHED_AT_ONCE: usize = 1024;
/// The most objects whose failures are counted.
const REMEMBERED: usize = 16_384;
/// The most times that an archived object's read timeout and retry pause double after failed reads.
const DOUBLINGS: u32 = 7;
