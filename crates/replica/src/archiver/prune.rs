//! Deletes the backups below the highest complete one (A17). Like a sweep, it first looks for a copy of the cluster (A8),
//! whose log indexes say nothing about this cluster's backups.
//!
//! It does not depend on a new backup, for which full storage may have no space.

use super::catalog::File;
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
}

/// The stages after the first listing have the files to delete.
#[derive(Debug, Default)]
enum Stage {
    #[default]
    Idle,
    ListingBackups(Folder),
    ListingClaims(Vec<File>),
    Listed(Vec<File>, Vec<ObjectId>),
    Ready(Vec<File>),
    Deleting(Vec<File>),
}

impl Archiver {
    /// Starts the next request. The storage must be current.
    pub(super) fn prune(&mut self, view: View<'_>, folder: Folder) {
        let is_due = self.pruner.due_at_ms <= self.now_ms && self.has_outwaited(&view.head().proof);
        self.pruner.stage = match std::mem::take(&mut self.pruner.stage) {
            Stage::Idle if is_due => {
                self.pruner.due_at_ms = self.after(self.period_ms);
                self.start(Owner::Prune, Task::Backup(BackupTask::List(folder)));
                Stage::ListingBackups(folder)
            }
            Stage::Listed(_, claims) if self.report_foreign(view, &claims) => Stage::Idle,
            Stage::Listed(files, _) | Stage::Ready(files) => self.delete_next(folder, files),
            stage => stage,
        };
    }

    fn delete_next(&mut self, folder: Folder, mut files: Vec<File>) -> Stage {
        // The cluster may have left the listed folder (A7).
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
                self.start(Owner::Prune, Task::Backup(BackupTask::ListClaims(folder)));
                Stage::ListingClaims(catalog.replaced())
            }
            (Stage::ListingClaims(files), Reply::Listed(claims)) => Stage::Listed(files, claims),
            (Stage::Deleting(files), Reply::Done | Reply::Missing) => Stage::Ready(files),
            // One file that cannot be deleted must not keep the others, which may hold erased data.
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
