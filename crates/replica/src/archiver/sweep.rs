//! Deletes the objects that no stub names (A4).
//!
//! Every object's name has the number of a *round*, and a stub may only start to name an object of
//! the current round. A sweep starts a new round, so an unreferenced object of an earlier one stays
//! unreferenced. The sweep *notes* such an object, and the next sweep deletes it.
//!
//! # Example
//!
//! With `erase_within_s` of an hour, a sweep runs every 15 minutes.
//!
//! 1. At 10:14, in round 7, a flush replaces a segment of the room `general`. A reader that took
//!    the state just before still needs the old object.
//! 2. At 10:15, a sweep starts round 8 and lists the folder. No stub names the old object, so the
//!    sweep notes it. Deleting it now could fail that reader.
//! 3. The sweep also notes an object of round 7 whose stub has not reached the log yet. The log now
//!    refuses that stub. Without rounds, it could apply just before its object is deleted.
//! 4. At 10:30, the next sweep finds both objects still unreferenced, and deletes them.
//!
//! Sweeps continue after the archive was turned off, because an earlier archiver may still complete
//! an upload.
//!
//! # Copies of the cluster
//!
//! If a cluster is started from copied disks while the original runs, each would take the other's
//! objects for garbage. Each cluster therefore stores canaries that only its own log knows. A sweep
//! that finds an unknown canary deletes nothing, and closes the folder for both clusters (A8). In
//! format 6, the sweep itself stores the canary.

use super::spare::{Sparing, Verdict};
use super::{Archiver, Notice, Owner, Place, RETRY_MS, Reply, Task};
use crate::archive::{FaultOp, Folder, ObjectId, Op, SUSPENSION_MS, View, suspend_sweeps};
use crate::command::Called;
use crate::fault::{Fault, planted};

#[derive(Debug, Default)]
pub(super) struct Sweeper {
    stage: Stage,
    due_at_ms: u64,
    /// When the archiver may next ask the log to shorten a backup's suspension of sweeps. It does
    /// so if a wrong clock has put the end of the suspension far in the future.
    shortens_at_ms: u64,
    /// The unreferenced objects that the next sweep deletes. `None` before the first sweep.
    noted: Option<Vec<ObjectId>>,
    /// Whether the running sweep began long enough after the archiver's start to be allowed to
    /// delete.
    ///
    /// If this cluster was started from a copy of a running cluster's disks, the listing then
    /// includes a new test object (canary) of the original, which reveals that the folder is
    /// shared.
    has_outwaited: bool,
    /// Whether the last listing failed.
    has_failed: bool,
    pub(super) completed_at_ms: Option<u64>,
}

/// The stage of a sweep, which finds and deletes unreferenced archived objects. From `Starting` to
/// `Listed`, the `ObjectId` only carries the storage folder to sweep and the sweep's number
/// (round).
#[derive(Debug, Default)]
enum Stage {
    #[default]
    Idle,
    /// The sweep waits for running jobs, at most until this time. It is about to start a new round,
    /// after which the log refuses the objects that those jobs have uploaded.
    Draining(u64),
    Starting(ObjectId),
    Listing(ObjectId),
    Listed(ObjectId, Vec<ObjectId>),
    /// The sweep is checking which of the objects marked for deletion are still needed by retained
    /// backups. For this check, the list of those objects has moved from `Garbage::noted` into the
    /// `Sparing`.
    Sparing(Garbage, Box<Sparing>),
    /// The sweep has found this object, which another cluster seems to have written, and asks the
    /// log to confirm that. If so, the archiver closes the folder for both clusters, and moves to a
    /// new one.
    Confirming(ObjectId),
    Closing(ObjectId),
    Leaving,
    Deleting {
        rest: Vec<ObjectId>,
        in_flight: usize,
        has_failed: bool,
        /// Whether the sweep was allowed to delete objects. An archiver's first sweep is not, nor
        /// is one that began too soon after the archiver's start.
        deletes: bool,
    },
}

/// The unreferenced objects of one listing.
#[derive(Debug)]
struct Garbage {
    noted: Vec<ObjectId>,
    new: Vec<ObjectId>,
    deletes: bool,
    next_sweep_ms: u64,
}

impl Sweeper {
    /// Whether the running sweep has found an object that this cluster did not write, which
    /// suggests that a copy of the cluster shares the storage folder.
    pub(super) const fn suspects_copy(&self) -> bool {
        matches!(self.stage, Stage::Confirming(_) | Stage::Closing(_) | Stage::Leaving)
    }

    pub(super) const fn is_sparing(&self) -> bool {
        matches!(self.stage, Stage::Sparing(..))
    }
}

impl Archiver {
    /// Takes the next step of the sweep. Returns whether new jobs must wait for it.
    pub(super) fn sweep(&mut self, view: View<'_>) -> bool {
        let Some(Place { folder, round }) = self.place else { return true };
        let is_due =
            self.sweeper.due_at_ms <= self.now_ms && !view.head().is_suspended(self.stamp_ms());
        self.shorten_misdated_suspension(view);
        self.sweeper.stage = match std::mem::take(&mut self.sweeper.stage) {
            Stage::Idle if is_due && self.has_active_jobs() => {
                Stage::Draining(self.after(DRAIN_MS))
            }
            Stage::Draining(until_ms) if self.now_ms < until_ms && self.has_active_jobs() => {
                Stage::Draining(until_ms)
            }
            Stage::Idle | Stage::Draining(_) if is_due => {
                self.sweeper.has_outwaited = self.has_outwaited(&view.head().proof);
                self.start(Owner::Sweep, Task::Call(Op::Round(folder, round).into()));
                let round = round.saturating_add(1);
                let number = self.next_random() >> 32;
                Stage::Starting(ObjectId { folder, round, number })
            }
            Stage::Draining(_) => Stage::Idle,
            Stage::Listed(own, _) if own.folder != folder => Stage::Idle,
            Stage::Listed(own, listed) if own.round <= round => self.compare(view, own, listed),
            Stage::Sparing(garbage, sparing) => self.spare(folder, garbage, sparing),
            stage => stage,
        };
        self.delete_some();
        match self.sweeper.stage {
            Stage::Draining(_) | Stage::Starting(_) => true,
            Stage::Confirming(_) | Stage::Closing(_) | Stage::Leaving => true,
            Stage::Listing(own) | Stage::Listed(own, _) => round < own.round,
            Stage::Idle | Stage::Sparing(..) | Stage::Deleting { .. } => false,
        }
    }

    /// Sweeps are suspended while a backup runs. This shortens a suspension that ends implausibly
    /// late, because a wrong clock has dated it and it would stop sweeps until that date.
    ///
    /// A backup that is still running renews its suspension, so it is not harmed.
    fn shorten_misdated_suspension(&mut self, view: View<'_>) {
        let misdated_ms = self.stamp_ms().saturating_add(2 * SUSPENSION_MS);
        if let Some(backup) = view.head().backup_beyond(misdated_ms)
            && self.sweeper.shortens_at_ms <= self.now_ms
        {
            self.sweeper.shortens_at_ms = self.after(SHORTEN_MS);
            self.start(Owner::Report, Task::Call(suspend_sweeps(backup, SUSPENSION_MS)));
        }
    }

    pub(super) fn advance_sweep(&mut self, reply: Reply) {
        let is_sealed = matches!(reply, Reply::ListedWithSeal(_));
        self.sweeper.stage = match (std::mem::take(&mut self.sweeper.stage), reply) {
            (Stage::Starting(own), Reply::Called(Called::Done)) => {
                self.start(Owner::Sweep, Task::List(own.folder));
                Stage::Listing(own)
            }
            (Stage::Listing(own), Reply::Listed(listed) | Reply::ListedWithSeal(listed)) => {
                self.backups.is_any_sealed = is_sealed;
                self.sweeper.has_failed = false;
                Stage::Listed(own, listed)
            }
            (Stage::Sparing(garbage, mut sparing), reply) => {
                self.advance_sparing(&mut sparing, reply);
                Stage::Sparing(garbage, sparing)
            }
            (Stage::Confirming(id), Reply::Called(Called::Done)) => {
                self.start(Owner::Sweep, Task::Put(closing_canary(id.folder), Vec::new()));
                Stage::Closing(id)
            }
            (Stage::Closing(id), Reply::Done) => {
                self.notify(Notice::SharedFolder(id));
                self.start(Owner::Sweep, Task::Call(Op::Leave(id).into()));
                Stage::Leaving
            }
            (stage, _) => {
                match stage {
                    Stage::Listing(_) => self.handle_failed_listing(),
                    Stage::Closing(_) => self.handle_storage_failure(),
                    Stage::Leaving => self.sweeper.noted = None,
                    _ => {}
                }
                self.sweeper.due_at_ms = self.after((self.period_ms / 16).max(RETRY_MS));
                Stage::Idle
            }
        };
    }

    /// Checks whether a copy of this cluster has stored the object that closes their shared folder.
    /// The next sweep would find that object too, but may be days away.
    pub(super) fn look_for_closure(&mut self, folder: Folder) {
        self.start(Owner::Closure, Task::Get(closing_canary(folder)));
    }

    /// Returns whether one of these test objects (canaries) seems to be another cluster's, and if
    /// so asks the log to confirm it. A sweep then closes the shared folder.
    pub(super) fn report_foreign(&mut self, view: View<'_>, canaries: &[ObjectId]) -> bool {
        let Some(&id) = canaries.iter().find(|id| view.head().is_foreign(**id)) else {
            return false;
        };
        self.start(Owner::Closure, Task::Call(Op::Foreign(id).into()));
        true
    }

    pub(super) const fn handle_closure(&mut self) {
        self.sweeper.due_at_ms = 0;
    }

    /// Handles a failed listing, and reports a fault at the second one in a row. An outage of the
    /// storage fails one listing and then pauses the archiver, so a second failure shows that only
    /// listings fail.
    fn handle_failed_listing(&mut self) {
        self.handle_storage_failure();
        if std::mem::replace(&mut self.sweeper.has_failed, true) {
            self.report_sweep(true);
        }
    }

    pub(super) fn report_sweep(&mut self, has_failed: bool) {
        self.start(Owner::Report, Task::Call(FaultOp::Swept { has_failed }.into()));
    }

    /// Compares the listing of the storage folder with the objects that the replicated state refers
    /// to, to find unreferenced objects and those that another cluster wrote.
    ///
    /// The state `view` must already include the start of this sweep, whose number is `own.round`.
    fn compare(&mut self, view: View<'_>, own: ObjectId, mut listed: Vec<ObjectId>) -> Stage {
        if let Some(&id) = listed.iter().find(|id| view.head().is_foreign(**id)) {
            self.start(Owner::Sweep, Task::Call(Op::Foreign(id).into()));
            return Stage::Confirming(id);
        }
        let is_kept = |id: ObjectId| id.is_canary() && view.head().proof.keeps(id);
        listed.retain(|id| id.round < own.round && id.folder == own.folder && !is_kept(*id));
        listed.sort_unstable();
        listed.dedup();
        let mut is_named = vec![false; listed.len()];
        for at in view.stubs().filter_map(|it| listed.binary_search(&it.id()).ok()) {
            is_named[at] = true;
        }
        let deletes = self.sweeper.noted.is_some() && self.sweeper.has_outwaited;
        if deletes && self.backups.holds_garbage() {
            // The objects that the previous sweep marked for deletion must wait for a backup that
            // began after the marking, because older backups may refer to them (A18). Until then
            // the sweep marks no further objects. Each would need yet another backup, so with slow
            // backups nothing would ever be deleted.
            self.sweeper.due_at_ms = self.after(self.period_ms);
            return Stage::Idle;
        }

        let noted = self.sweeper.noted.as_deref_mut().unwrap_or_default();
        noted.sort_unstable();
        let unnamed =
            listed.into_iter().zip(is_named).filter_map(|(id, is_named)| (!is_named).then_some(id));
        let is_noted = |id: &ObjectId| {
            deletes && noted.binary_search(id).is_ok() && !planted(Fault::OrphanKept)
        };
        let (noted, new) = unnamed.partition(is_noted);
        let next_sweep_ms =
            if deletes { self.after(self.period_ms) } else { self.second_sweep_ms(view) };
        let mut garbage = Garbage { noted, new, deletes, next_sweep_ms };
        // Retained backups may need some of the objects to delete. The search for those objects
        // starts from the last backup that this archiver completed. If it has completed none, there
        // is nothing to search for: room data is deleted only after such a backup (rule A18 of
        // docs/internals/archive.md), and no backup needs the test objects (canaries).
        if let Some(seal) = self.backups.completed
            && deletes
            && self.generations.is_used()
        {
            let sparing = Sparing::new(seal, std::mem::take(&mut garbage.noted));
            return self.spare(own.folder, garbage, Box::new(sparing));
        }
        self.begin_deleting(garbage)
    }

    /// Takes the next step in finding out which of the objects marked for deletion are still needed
    /// by a retained backup, and so must stay (A27).
    fn spare(&mut self, folder: Folder, garbage: Garbage, mut sparing: Box<Sparing>) -> Stage {
        match self.poll_sparing(&mut sparing) {
            None => Stage::Sparing(garbage, sparing),
            Some(Verdict::Complete) => {
                // The cluster may have left the listed folder meanwhile, and an archiver deletes
                // only in its own (A7).
                let noted = sparing.unnamed.into_iter().filter(|id| id.folder == folder).collect();
                let stage = self.begin_deleting(Garbage { noted, ..garbage });
                // The objects that retained backups need are not deleted, but stay marked for
                // deletion. Without the mark, a later sweep would treat them as newly unreferenced,
                // and wait for yet another backup before it deletes anything.
                self.sweeper.noted.get_or_insert_default().extend(sparing.spared);
                stage
            }
            Some(Verdict::Failed) => {
                self.report_sweep(true);
                self.sweeper.due_at_ms = self.after(self.period_ms / 4);
                Stage::Idle
            }
        }
    }

    fn begin_deleting(&mut self, Garbage { noted, new, deletes, next_sweep_ms }: Garbage) -> Stage {
        if new.iter().any(|id| !id.is_canary()) {
            self.backups.hold_garbage();
        }
        self.sweeper.noted = Some(new);
        self.sweeper.due_at_ms = next_sweep_ms;
        Stage::Deleting { rest: noted, in_flight: 0, has_failed: false, deletes }
    }

    /// When this archiver's second sweep is due. The first only marks objects, so the second is the
    /// first that may delete.
    ///
    /// It is due one and a half sweep periods after the cluster's last deletion. Counting from that
    /// deletion keeps frequent changes of leader from putting it off forever. The extra half period
    /// matters if this cluster was started from a copy of a running cluster's disks: the original
    /// then sweeps first, and finds the copy's test object (canary) in time.
    fn second_sweep_ms(&self, view: View<'_>) -> u64 {
        // A wrong clock may have dated the last deletion far in the future, so use the absolute
        // difference from now. Otherwise every new leader would treat that deletion as recent, and
        // put off its own.
        let since_ms = view.head().deleted_at_ms.abs_diff(self.stamp_ms());
        let due_at_ms = self.after((self.period_ms / 2).saturating_mul(3).saturating_sub(since_ms));
        // A new archiver may delete only after a wait, in case its cluster was started from a copy
        // of another's disks and the original still uses the storage folder. That wait delays the
        // next sweep by at most `period_ms`, the usual time between sweeps. If that time is short,
        // a copied cluster thus keeps sweeping without deleting, and finds the original's test
        // object (canary) early.
        let outwaited_at_ms =
            self.outwaited_at_ms(&view.head().proof).min(self.after(self.period_ms));
        due_at_ms.max(self.after(self.period_ms.min(SECOND_SWEEP_MS))).max(outwaited_at_ms)
    }

    fn delete_some(&mut self) {
        while let Stage::Deleting { rest, in_flight, has_failed, deletes } = &mut self.sweeper.stage
            && *in_flight < DELETES
        {
            let Some(id) = rest.pop() else {
                if *in_flight == 0 {
                    let has_failed = *has_failed;
                    let deletes = *deletes;
                    let completed_at_ms = (!has_failed).then_some(self.now_ms);
                    self.sweeper.completed_at_ms = completed_at_ms.or(self.sweeper.completed_at_ms);
                    self.sweeper.stage = Stage::Idle;
                    if deletes {
                        self.report_sweep(has_failed || self.pruner.has_failed);
                    }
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
            self.sweeper.noted.get_or_insert_default().push(id);
        }
    }
}

/// The name of the test object (canary) that closes a folder which several clusters share. No
/// cluster ever reaches its round, so each one takes it for another's object and leaves the folder.
fn closing_canary(folder: Folder) -> String {
    ObjectId { folder, round: u32::MAX, number: 0 }.to_string()
}

/// How long a sweep waits for running jobs.
const DRAIN_MS: u64 = 10_000;
/// The least time between a new archiver's first two sweeps for unreferenced objects, unless the
/// regular interval between sweeps is shorter.
const SECOND_SWEEP_MS: u64 = 60_000;
/// The pause between two attempts to shorten the time for which a backup suspends sweeps (deletions
/// of unreferenced objects). It lets the archiver's copy of the replicated state catch up with the
/// result of the first attempt.
const SHORTEN_MS: u64 = 5000;
/// The most deletions in flight.
const DELETES: usize = 16;
