//! Deletes the objects that no stub names (A4).
//!
//! A sweep ends the round, after which no stub can start to name an earlier object. It deletes only what the previous
//! sweep found unreferenced too, so that readers and backups of an older state keep their objects. Sweeps
//! continue after the archive was turned off, because an earlier archiver may still complete an upload.

use super::{Archiver, Notice, Owner, RETRY_MS, Reply, Task};
use crate::command::Called;
use crate::directory::Users;
use crate::directory::archive::ObjectId;
use crate::directory::archive::step::Op;
use crate::fault::{Fault, planted};

#[derive(Debug, Default)]
pub(super) struct Sweeper {
    stage: Stage,
    due_at_ms: u64,
    /// The unreferenced objects that the next sweep deletes.
    noted: Vec<ObjectId>,
    pub(super) completed_at_ms: Option<u64>,
}

/// The stages after `Draining` know the round that the sweep starts.
#[derive(Debug, Default)]
enum Stage {
    #[default]
    Idle,
    /// Running works may finish until this time, because the new round would refuse their stubs.
    Draining(u64),
    Starting(u32),
    Listing(u32),
    Listed(u32, Vec<ObjectId>),
    Deleting {
        rest: Vec<ObjectId>,
        in_flight: usize,
        has_failed: bool,
    },
}

impl Archiver {
    /// Takes the next step of the sweep. Returns whether new work must wait for it.
    pub(super) fn sweep(&mut self, users: &Users) -> bool {
        let Some((folder, round)) = self.place else { return true };
        let is_due =
            self.sweeper.due_at_ms <= self.now_ms && !users.archive.head.is_suspended(self.now_ms);
        self.sweeper.stage = match std::mem::take(&mut self.sweeper.stage) {
            Stage::Idle if is_due && !self.works.is_empty() => {
                Stage::Draining(self.after(DRAIN_MS))
            }
            Stage::Draining(until_ms) if self.now_ms < until_ms && !self.works.is_empty() => {
                Stage::Draining(until_ms)
            }
            Stage::Idle | Stage::Draining(_) if is_due => {
                self.start(Owner::Sweep, Task::Call(Op::Round(folder, round).into()));
                Stage::Starting(round.saturating_add(1))
            }
            Stage::Draining(_) => Stage::Idle,
            Stage::Listed(own, listed) if own <= round => self.compare(users, own, listed),
            stage => stage,
        };
        self.delete_some();
        match self.sweeper.stage {
            Stage::Draining(_) | Stage::Starting(_) => true,
            Stage::Listing(own) | Stage::Listed(own, _) => round < own,
            Stage::Idle | Stage::Deleting { .. } => false,
        }
    }

    pub(super) fn advance_sweep(&mut self, reply: Reply) {
        self.sweeper.stage = match (&self.sweeper.stage, reply, self.place) {
            (&Stage::Starting(own), Reply::Called(Called::Done), Some((folder, _))) => {
                self.start(Owner::Sweep, Task::List(folder));
                Stage::Listing(own)
            }
            (&Stage::Listing(own), Reply::Listed(listed), _) => Stage::Listed(own, listed),
            (stage, ..) => {
                if matches!(stage, Stage::Listing(_)) {
                    self.handle_storage_failure();
                }
                self.sweeper.due_at_ms = self.after((self.period_ms / 16).max(RETRY_MS));
                Stage::Idle
            }
        };
    }

    /// Compares the listing with the stubs of a state that has reached the round `own`.
    fn compare(&mut self, users: &Users, own: u32, mut listed: Vec<ObjectId>) -> Stage {
        self.sweeper.due_at_ms = self.after(self.period_ms);
        let mut noted = std::mem::take(&mut self.sweeper.noted);
        if let Some(ahead) = listed.iter().find(|id| id.round > own) {
            self.notify(Notice::RoundAhead(*ahead));
            return Stage::Idle;
        }
        listed.retain(|id| id.round < own && self.place.is_some_and(|it| it.0 == id.folder));
        listed.sort_unstable();
        listed.dedup();
        let mut is_named = vec![false; listed.len()];
        for at in users.archived().filter_map(|it| listed.binary_search(&it.id()).ok()) {
            is_named[at] = true;
        }
        noted.sort_unstable();
        let unnamed = listed.into_iter().zip(is_named).filter(|it| !it.1).map(|it| it.0);
        let is_noted =
            |id: &ObjectId| noted.binary_search(id).is_ok() && !planted(Fault::OrphanKept);
        let (rest, new) = unnamed.partition(is_noted);
        self.sweeper.noted = new;
        Stage::Deleting { rest, in_flight: 0, has_failed: false }
    }

    fn delete_some(&mut self) {
        while let Stage::Deleting { rest, in_flight, has_failed } = &mut self.sweeper.stage
            && *in_flight < DELETES
        {
            let Some(id) = rest.pop() else {
                if *in_flight == 0 {
                    let completed_at_ms = (!*has_failed).then_some(self.now_ms);
                    self.sweeper.completed_at_ms = completed_at_ms.or(self.sweeper.completed_at_ms);
                    self.sweeper.stage = Stage::Idle;
                }
                return;
            };
            *in_flight += 1;
            self.start(Owner::Delete(id), Task::Delete(id.to_string()));
        }
    }

    pub(super) fn handle_deleted(&mut self, id: ObjectId, reply: &Reply) {
        let Stage::Deleting { in_flight, has_failed, .. } = &mut self.sweeper.stage else { return };
        *in_flight -= 1;
        if !matches!(reply, Reply::Done | Reply::Missing) {
            *has_failed = true;
            self.sweeper.noted.push(id);
        }
    }
}

/// How long a sweep waits for running works.
const DRAIN_MS: u64 = 10_000;
/// The most deletions in flight.
const DELETES: usize = 16;
