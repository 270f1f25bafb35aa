//! Deletes old backups: those older than the newest complete one whose retention is over, and the
//! parts of abandoned uploads (rules A17, A22 and A24 of docs/internals/archive.md).
//!
//! Before deleting, it lists the test objects (canaries) in the cluster's storage folder. An
//! unknown canary means that a copy of the cluster shares the folder (rule A8), or that another
//! archiver has taken over. Nothing is deleted then: backups are ordered by log index, and a copy's
//! indexes are not comparable with this cluster's.
//!
//! Pruning does not wait for a new backup, because full storage may have no space for one.

use std::collections::{BTreeMap, BTreeSet};

use super::catalog::{BackupId, Catalog, File};
use super::{Archiver, BackupTask, Owner, Reply, Task};
use crate::archive::{Folder, ObjectId, View};

#[derive(Debug, Default)]
pub(super) struct Pruner {
    stage: Stage,
    pub(super) due_at_ms: u64,
    /// Whether a replaced backup remains because its deletion has failed.
    pub(super) has_failed: bool,
    /// Whether a deletion has failed since the last listing.
    is_failing: bool,
    /// The backups that some listing has shown without their seal, the object that marks a backup
    /// as complete.
    unsealed: BTreeMap<BackupId, Unsealed>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unsealed {
    /// The backup is incomplete, but a newer archiver may still be uploading it, so its parts stay.
    Noted,
    /// The incomplete backup may be deleted: either this archiver gave up the upload, or it has
    /// proved with a new canary (test object) since first seeing the backup that no other archiver
    /// took over.
    Abandoned,
}

/// The stage of a pruning pass. From `ListingCanaries` on, each stage carries the files to delete.
#[derive(Debug, Default)]
enum Stage {
    #[default]
    Idle,
    ListingBackups(Folder),
    ListingCanaries(Vec<File>),
    Listed(Vec<File>, Vec<ObjectId>),
    Ready(Vec<File>),
    Deleting(Vec<File>),
}

impl Pruner {
    /// Schedules the deletion of a backup's parts, because this archiver will never finish the
    /// upload.
    pub(super) fn abandon(&mut self, id: BackupId) {
        // If too many uploads are remembered already, a later listing finds these parts, as it
        // finds those of any incomplete backup.
        if self.unsealed.len() < UNLISTED {
            self.unsealed.insert(id, Unsealed::Abandoned);
        }
        self.due_at_ms = 0;
    }

    pub(super) fn interrupt(&mut self) {
        self.stage = Stage::Idle;
    }

    pub(super) const fn is_idle(&self) -> bool {
        matches!(self.stage, Stage::Idle)
    }
}

impl Archiver {
    /// Starts the next storage request for deleting old backups. The caller must have verified that
    /// this server's storage is the cluster's, and not an outdated copy.
    pub(super) fn prune(&mut self, view: View<'_>, folder: Folder) {
        let proof = &view.head().proof;
        // Once a test object (canary) that this archiver began after seeing the incomplete backups
        // is confirmed, no other archiver has taken over. No server is uploading those backups
        // then, so they count as abandoned. This is decided only while no listing or deletion runs:
        // a listing that began before the confirmation could miss that a backup has been completed
        // since.
        if self.pruner.is_idle() && self.canaries.is_renewed(proof) {
            for state in self.pruner.unsealed.values_mut().filter(|it| **it == Unsealed::Noted) {
                *state = Unsealed::Abandoned;
                self.pruner.due_at_ms = 0;
            }
        }

        let is_due = self.pruner.due_at_ms <= self.now_ms && self.has_outwaited(proof);
        self.pruner.stage = match std::mem::take(&mut self.pruner.stage) {
            Stage::Idle if is_due && !self.sweeper.is_sparing() => {
                self.pruner.due_at_ms = self.after(self.period_ms);
                self.start(Owner::Prune, Task::Backup(BackupTask::List(folder)));
                Stage::ListingBackups(folder)
            }
            Stage::Listed(_, canaries) if self.report_foreign(view, &canaries) => Stage::Idle,
            Stage::Listed(files, _) | Stage::Ready(files) => self.delete_next(folder, files),
            stage => stage,
        };
    }

    /// Chooses the files to delete from a listing: those of replaced backups and of abandoned
    /// uploads. The seals, which mark backups as complete, are last in the result, and so are
    /// deleted first.
    fn choose_files(&mut self, catalog: &Catalog) -> Vec<File> {
        let contents = || catalog.files().filter(|file| !matches!(file, File::Record(..)));
        let listed: BTreeSet<_> = contents().map(File::id).collect();
        let sealed: BTreeSet<_> = catalog.seals().map(|seal| seal.id).collect();
        let unsealed = &mut self.pruner.unsealed;
        unsealed.retain(|id, _| listed.contains(id));
        for id in listed.difference(&sealed).filter(|id| Some(**id) != self.backups.begun) {
            unsealed.entry(*id).or_insert_with(|| {
                self.canaries.renew();
                Unsealed::Noted
            });
        }

        // A former archiver's upload of a seal (the object that marks a backup as complete) can
        // reach the storage late, when the next archiver has already sent deletions for that
        // backup's parts. The backup then looks complete, but is about to lose its parts. So unless
        // this archiver has itself completed the newest backup, an earlier complete one is kept
        // too.
        let unsealed = &self.pruner.unsealed;
        let kept = catalog
            .newest()
            .filter(|seal| self.backups.completed == Some(*seal))
            .or_else(|| catalog.complete().skip(1).find(|seal| !unsealed.contains_key(&seal.id)));

        let surplus = self.generations.surplus(catalog, self.now_ms);
        let is_surplus = |id| !self.generations.is_used() || surplus.contains(&id);
        let is_replaced = |id| kept.is_some_and(|kept| id < kept.id) && is_surplus(id);
        let is_abandoned =
            |id| !sealed.contains(&id) && unsealed.get(&id) == Some(&Unsealed::Abandoned);
        let stays = |id| !is_replaced(id) && !is_abandoned(id);

        let mut files = unneeded_records(catalog, listed.into_iter().filter(|id| stays(*id)));
        files.extend(contents().filter(|file| !stays(file.id())));
        files
    }

    fn delete_next(&mut self, folder: Folder, mut files: Vec<File>) -> Stage {
        // After a failed deletion, an old backup may remain in the storage. It then still needs its
        // list of archived objects, and the files that record how long it is kept. So from then on,
        // only the backups' data (parts) and completion markers (seals) are deleted.
        if self.pruner.is_failing {
            files.retain(|file| file.is_backup());
        }

        // The cluster may have moved to a new folder since the listing, and an archiver deletes
        // only in its cluster's current folder (A7).
        let Some(file) = files.pop_if(|file| file.id().folder == folder) else {
            self.pruner.has_failed = std::mem::take(&mut self.pruner.is_failing);
            return Stage::Idle;
        };
        self.start(Owner::Prune, Task::Delete(file.to_string()));
        Stage::Deleting(files)
    }

    pub(super) fn advance_pruning(&mut self, reply: Reply) {
        self.pruner.stage = match (std::mem::take(&mut self.pruner.stage), reply) {
            (Stage::ListingBackups(folder), Reply::Backups(catalog)) => {
                self.note_backups(&catalog);
                let expiry_ms = self.generations.next_expiry_ms(self.now_ms);
                self.pruner.due_at_ms = self.pruner.due_at_ms.min(expiry_ms);

                self.start(Owner::Prune, Task::Backup(BackupTask::ListCanaries(folder)));
                Stage::ListingCanaries(self.choose_files(&catalog))
            }
            (Stage::ListingCanaries(files), Reply::Listed(canaries)) => {
                Stage::Listed(files, canaries)
            }
            (Stage::Deleting(files), Reply::Done | Reply::Missing) => Stage::Ready(files),
            // Continue after a failure. One file that cannot be deleted must not prevent the
            // deletion of the others, which may hold data that a user has erased.
            (Stage::Deleting(files), _) => {
                self.pruner.has_failed = true;
                if !std::mem::replace(&mut self.pruner.is_failing, true) {
                    self.report_sweep(true);
                }
                Stage::Ready(files)
            }
            _ => Stage::Idle,
        };
    }
}

/// The retention records that can be deleted. Such a record is a file that is stored with a backup,
/// and states how long replaced backups are kept.
///
/// The newest record stays. So do, for each `remaining` backup, its own record and the next one,
/// because those two decide how long that backup is kept.
fn unneeded_records(catalog: &Catalog, remaining: impl Iterator<Item = BackupId>) -> Vec<File> {
    let records = catalog.records();
    let mut unneeded = records.clone();
    unneeded.pop_last();
    for (id, _) in remaining.flat_map(|id| records.range(id..).take(2)) {
        unneeded.remove(id);
    }
    unneeded.into_iter().map(|(id, keep_s)| File::Record(id, keep_s)).collect()
}

/// The most abandoned uploads that are remembered while listings fail.
const UNLISTED: usize = 64;
