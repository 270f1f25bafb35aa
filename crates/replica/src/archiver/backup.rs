//! Stores the committed state in the folder at every interval (A17). `prune` deletes the earlier backups.
//!
//! One request runs at a time. A failed one is repeated under the same name, so failing storage collects no parts.

use std::fmt;

use super::catalog::{BackupId, Catalog, File, Seal};
use super::{Archiver, Notice, Owner, Reply, Task};
use crate::Database;
use crate::archive::{Folder, ObjectId, View};
use crate::consensus::ids::Index;
use crate::fault::{Fault, planted};

/// An operation that only an archiver with backups needs.
#[derive(Clone, Copy, Debug)]
pub enum BackupTask {
    /// Copies the applied state, which must include every state that the archiver has been polled with.
    Capture,
    /// Lists the backups of a folder.
    List(Folder),
    /// Lists the claims of a folder.
    ListClaims(Folder),
}

/// A copy of the committed state, which is encoded as its parts are taken.
pub struct Capture {
    /// The last log entry that the state includes.
    pub index: Index,
    /// When the state was copied, in Unix milliseconds.
    pub taken_at_ms: u64,
    /// The readable part of the state.
    pub database: Database,
    /// The bytes of the backup file.
    pub parts: Box<dyn Iterator<Item = Vec<u8>> + Send + Sync>,
}

impl fmt::Debug for Capture {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Capture").field("index", &self.index).finish_non_exhaustive()
    }
}

#[derive(Debug, Default)]
pub(super) struct Backups {
    /// `None` if backups are off.
    pub(super) every_ms: Option<u64>,
    /// Whether the last sweep listed a seal. That backup keeps its objects even if this server lacks the setting.
    pub(super) is_any_sealed: bool,
    /// The folder of the running or last backup.
    folder: Option<Folder>,
    stage: Stage,
    due_at_ms: u64,
    is_in_flight: bool,
    retry_at_ms: u64,
    garbage: Garbage,
}

/// Whether the newest complete backup may name the objects that the last sweep has noted (A18).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Garbage {
    #[default]
    Released,
    Needed,
    /// The running backup began after the sweep.
    Releasing,
}

#[derive(Debug, Default)]
enum Stage {
    #[default]
    Idle,
    Capturing,
    Storing(Upload),
    Comparing(Upload),
    /// A claim that is newer than the copy is awaited, and then the claims are listed. A cluster that starts on an older
    /// disk image finds that claim foreign, and so never replaces this backup.
    Claiming(Seal),
    Claimed(Seal, Vec<ObjectId>),
    Sealing(Seal),
    /// The proof is read again, because a directory that was unmounted still accepts uploads.
    Proving(Seal),
    /// The listing is last, in case that directory was mounted again meanwhile.
    Listing(Seal),
}

#[derive(Debug)]
struct Upload {
    /// Counts the parts before this one.
    seal: Seal,
    part: Vec<u8>,
    rest: Box<Capture>,
}

impl Backups {
    /// Keeps the objects that a sweep has just noted until a later state is backed up. That backup starts at once, so
    /// that the next sweep need not wait.
    pub(super) const fn hold_garbage(&mut self) {
        self.garbage = Garbage::Needed;
        self.due_at_ms = 0;
    }

    pub(super) fn holds_garbage(&self) -> bool {
        (self.every_ms.is_some() || self.is_any_sealed)
            && self.garbage != Garbage::Released
            && !planted(Fault::SweepBeforeBackup)
    }
}

impl Archiver {
    /// Starts the next request of a backup. The storage must be current.
    pub(super) fn back_up(&mut self, view: View<'_>, folder: Folder) {
        let backups = &mut self.backups;
        let Some(every_ms) = backups.every_ms else { return };
        if backups.is_in_flight || self.now_ms < backups.retry_at_ms {
            return;
        }

        let has_moved = backups.folder.replace(folder) != Some(folder);
        let is_due = matches!(backups.stage, Stage::Idle) && backups.due_at_ms <= self.now_ms;
        if has_moved || is_due {
            backups.stage = Stage::Capturing;
            backups.due_at_ms = self.now_ms.saturating_add(every_ms);
            if backups.garbage == Garbage::Needed {
                backups.garbage = Garbage::Releasing;
            }
        }

        self.backups.stage = match std::mem::take(&mut self.backups.stage) {
            Stage::Claimed(seal, claims) if self.report_foreign(view, &claims) => {
                self.backups.stage = self.retry_backup(Stage::Claiming(seal));
                return;
            }
            Stage::Claimed(seal, _) => Stage::Sealing(seal),
            stage => stage,
        };

        let task = match &self.backups.stage {
            Stage::Idle | Stage::Claimed(..) => return,
            Stage::Capturing => Task::Backup(BackupTask::Capture),
            Stage::Storing(upload) => Task::Put(upload.name(), upload.part.clone()),
            Stage::Comparing(upload) => Task::Get(upload.name()),
            Stage::Claiming(_) if !self.claimer.is_renewed(&view.head().proof) => return,
            Stage::Claiming(_) => Task::Backup(BackupTask::ListClaims(folder)),
            Stage::Sealing(seal) => Task::Put(seal.name(), Vec::new()),
            Stage::Proving(_) => Task::Get(self.proof()),
            Stage::Listing(_) => Task::Backup(BackupTask::List(folder)),
        };
        self.backups.is_in_flight = true;
        self.start(Owner::Backup, task);
    }

    pub(super) fn advance_backup(&mut self, reply: Reply) {
        self.backups.is_in_flight = false;
        self.backups.stage = match (std::mem::take(&mut self.backups.stage), reply) {
            (Stage::Capturing, Reply::Captured(capture)) => self.begin_upload(capture),
            (Stage::Storing(upload), Reply::Done) => Stage::Comparing(upload),
            (Stage::Comparing(Upload { seal, part, rest }), Reply::Bytes(read)) if read == part => {
                // The next part can then reuse this memory.
                drop((read, part));
                Stage::next_part(Seal { parts: seal.parts + 1, ..seal }, rest)
            }
            (Stage::Comparing(upload), Reply::Bytes(_) | Reply::Missing) => {
                self.notify(Notice::BackupDamaged);
                self.retry_backup(Stage::Storing(upload))
            }
            (Stage::Claiming(seal), Reply::Listed(claims)) => Stage::Claimed(seal, claims),
            (Stage::Sealing(seal), Reply::Done) => Stage::Proving(seal),
            (Stage::Proving(seal), Reply::Bytes(_)) => Stage::Listing(seal),
            (Stage::Listing(seal), Reply::Backups(catalog)) => {
                self.finish_backup(seal, &catalog);
                Stage::Idle
            }
            (stage, _) => self.retry_backup(stage),
        };
    }

    fn begin_upload(&mut self, capture: Box<Capture>) -> Stage {
        let current = capture.database.archive_status().folder;
        let Some(folder) = current.filter(|folder| self.backups.folder == Some(*folder)) else {
            return self.retry_backup(Stage::Capturing);
        };

        self.claimer.renew();
        let number = self.next_random();
        let id =
            BackupId { folder, index: capture.index, taken_at_ms: capture.taken_at_ms, number };
        let old_objects =
            capture.database.archived().filter(|stub| stub.id().folder != folder).count();
        Stage::next_part(Seal { id, parts: 0, old_objects }, capture)
    }

    fn finish_backup(&mut self, seal: Seal, catalog: &Catalog) {
        if !catalog.is_complete(seal) {
            return self.notify(Notice::BackupDamaged);
        }
        // A restore would choose the higher backup, which may be of another history and name any object.
        if catalog.newest().is_some_and(|newest| newest.id.index > seal.id.index) {
            return self.notify(Notice::BackupOutranked);
        }

        self.pruner.due_at_ms = 0;
        if self.backups.garbage == Garbage::Releasing {
            self.backups.garbage = Garbage::Released;
        }
        self.notify(Notice::BackedUp(seal));
    }

    const fn retry_backup(&mut self, stage: Stage) -> Stage {
        self.backups.retry_at_ms = self.after(RETRY_MS);
        stage
    }
}

impl Stage {
    fn next_part(seal: Seal, mut rest: Box<Capture>) -> Self {
        match rest.parts.next() {
            Some(part) => Self::Storing(Upload { seal, part, rest }),
            None => Self::Claiming(seal),
        }
    }
}

impl Upload {
    fn name(&self) -> String {
        File::Part(self.seal.id, self.seal.parts).to_string()
    }
}

/// The pause before a failed request is repeated.
const RETRY_MS: u64 = 1000;
