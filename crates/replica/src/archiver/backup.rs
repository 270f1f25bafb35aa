//! Stores backups of the committed state in the cluster's folder of the archive storage. The module
//! `prune` deletes the earlier backups.
//!
//! A backup is stored at every interval unless the state is unchanged, and before the server stops
//! (rules A17, A20 and A21 of docs/internals/archive.md).
//!
//! One storage request runs at a time. A failed upload is repeated under the same object name, so
//! retries do not pile up duplicate parts in failing storage.

use std::fmt;

use super::catalog::{BackupId, Catalog, File, Seal};
use super::generations::Moment;
use super::retained::Retained;
use super::{Archiver, Notice, Owner, Reply, Task, spare};
use crate::Database;
use crate::archive::{Folder, ObjectId, View};
use crate::consensus::ids::Index;
use crate::directory::LastChange;
use crate::fault::{Fault, planted};

/// An operation that only an archiver with backups needs.
#[derive(Clone, Copy, Debug)]
pub enum BackupTask {
    /// Copies the server's applied state for a backup. The copy must be up to date, and at least as
    /// new as every state that was passed to the archiver's `poll`.
    Capture,
    /// Lists the backups of a folder.
    List(Folder),
    /// Lists the canaries of a folder.
    ListCanaries(Folder),
    /// Reads the stored parts of this backup, and lists the archived objects that the backed-up
    /// state refers to.
    ReadObjects(Seal),
}

/// A copy of the committed state, which is encoded as its parts are taken.
pub struct Capture {
    /// The last log entry that the state includes.
    pub index: Index,
    /// When the state was copied, in Unix milliseconds.
    pub taken_at_ms: u64,
    /// The part of the copied state that requests can read, such as the online users, messages and
    /// room state.
    pub database: Database,
    /// Where in the log the state last changed. The archiver skips a backup if the previous one
    /// already includes that change.
    pub last_change: LastChange,
    /// Encodes and returns the next part of the backup file: as many bytes as requested, or fewer
    /// at the end. Returns `None` once the file is complete.
    pub next_part: Box<dyn FnMut(usize) -> Option<Vec<u8>> + Send + Sync>,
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
    /// Whether the last sweep (the deletion of unreferenced objects) found a completed backup in
    /// the storage folder. If so, sweeps keep the objects that the backup may need, even if backups
    /// are not configured on this server.
    pub(super) is_any_sealed: bool,
    /// The folder of the running or last backup.
    folder: Option<Folder>,
    /// The folder whose backups this archiver has listed, to learn their recorded retention before
    /// it stores a backup there.
    listed: Option<Folder>,
    stage: Stage,
    due_at_ms: u64,
    is_in_flight: bool,
    retry_at_ms: u64,
    garbage: Garbage,
    /// The last backup that this archiver has begun, unless it abandoned the upload.
    pub(super) begun: Option<BackupId>,
    /// The last backup that this archiver has completed. At `expires_at_ms`, a new one is stored
    /// even if the state has not changed.
    pub(super) completed: Option<Seal>,
    expires_at_ms: u64,
    ending: Ending,
    retained: Retained,
}

/// The progress of the final backup, which a server stores just before it stops.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Ending {
    #[default]
    Unrequested,
    Requested,
    /// The running backup began after the final backup was requested, so it is the final one.
    Running,
    Done,
}

/// Whether the newest complete backup may still refer to archived objects that the last sweep (the
/// cleanup of unreferenced objects) marked for deletion. If so, they must stay until a newer backup
/// completes (rule A18 of docs/internals/archive.md).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Garbage {
    #[default]
    Released,
    Needed,
    /// The running backup began after a sweep marked unreferenced objects for deletion, so it
    /// cannot refer to them. They may be deleted once that backup completes.
    Releasing,
}

#[derive(Debug, Default)]
enum Stage {
    #[default]
    Idle,
    Capturing,
    /// The state was unchanged since this backup at the given time, in Unix milliseconds. Instead
    /// of uploading again, the archiver lists the folder to check that the backup still exists.
    Checking(Seal, u64),
    Storing(Upload),
    Comparing(Upload),
    /// All parts of the backup are stored. The archiver waits until a test object (canary) that it
    /// began after copying the state is confirmed as readable, and then lists the canaries.
    ///
    /// A cluster that is later started from an older disk image does not have that canary in its
    /// log, and takes it for another cluster's. It therefore moves to a new storage folder, and
    /// never replaces this backup.
    AwaitingCanary(Seal),
    ListedCanaries(Seal, Vec<ObjectId>),
    Sealing(Seal),
    /// The archiver checks that it wrote to the right storage, by reading the object that
    /// identifies it (the proof). A directory whose volume was unmounted still accepts uploads.
    Proving(Seal),
    /// The archiver lists the folder to check that the backup is complete. This step is last,
    /// because a volume that was unmounted during the upload and then mounted again would lack some
    /// parts.
    Listing(Seal),
    /// The backup is complete, and the archiver is storing a record of how long replaced backups
    /// are kept, in seconds (A24).
    Recording(Seal, u32),
}

#[derive(Debug)]
struct Upload {
    /// The future completion marker (seal) of the backup. Its `parts` is the number of parts stored
    /// so far.
    seal: Seal,
    /// The file being uploaded: a part of the backup or, after the last part, the list of archived
    /// objects that the backup needs.
    file: File,
    bytes: Vec<u8>,
    rest: Box<Capture>,
}

impl Backups {
    const fn holds_copy(&self) -> bool {
        matches!(self.stage, Stage::Storing(_) | Stage::Comparing(_))
    }

    /// Keeps the objects that a sweep has just marked for deletion until a newer backup completes,
    /// because the current backup may refer to them.
    ///
    /// The newer backup starts at once, so that the next sweep need not wait for it.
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
    /// Starts a backup of the current state at once. Only the first call has an effect.
    pub fn request_final_backup(&mut self) {
        if self.backups.ending == Ending::Unrequested {
            self.backups.ending = Ending::Requested;
            self.abandon_upload();
        }
    }

    /// Whether a complete backup has every change from before [`Archiver::request_final_backup`].
    #[must_use]
    pub fn has_final_backup(&self) -> bool {
        self.backups.ending == Ending::Done
    }

    /// Sets by how many bytes the server's memory use exceeds the level at which its memory reserve
    /// begins, or 0. Call it before each poll.
    ///
    /// A backup's copy of the state keeps every replaced value in memory, so the archiver may
    /// abandon the upload if this number grows.
    pub const fn set_shortage(&mut self, bytes: u64) {
        self.backups.retained.shortage = bytes;
    }

    /// Sets how many bytes of memory the archiver may use for the parts (the pieces of the backup
    /// file) that it uploads. Call it before each poll.
    pub const fn set_spare_memory(&mut self, bytes: u64) {
        self.backups.retained.spare = bytes;
    }

    /// Whether the server must keep its memory reserve for the running backup, because the previous
    /// attempt ran out of memory.
    ///
    /// Even writes that only replace data must then not use the reserve: the backup's copy of the
    /// state keeps every replaced value in memory.
    #[must_use]
    pub const fn needs_reserve(&self) -> bool {
        self.backups.holds_copy() && self.backups.retained.needs_reserve(self.now_ms)
    }

    /// Abandons the upload of a backup if it has stalled, or if its copy of the state is exhausting
    /// the memory. This also runs while a request is in flight or the storage is down.
    pub(super) fn limit_upload(&mut self) {
        if self.backups.holds_copy()
            && let Some(cause) = self.backups.retained.poll(self.now_ms)
        {
            self.abandon_upload();
            self.backups.due_at_ms = self.after(self.backups.every_ms.unwrap_or(0).min(RESTART_MS));
            self.notify(Notice::BackupAbandoned(cause));
        }
    }

    /// Resets the backup's progress, as if this archiver had just started.
    ///
    /// It is called when the newest canary (test object) in the log is not this archiver's. Another
    /// archiver may then be deleting this one's unfinished upload as abandoned, so that upload must
    /// never be marked complete (A22).
    pub(super) fn interrupt_backups(&mut self) {
        let Backups { every_ms, is_any_sealed, folder: Some(_), ending, .. } = self.backups else {
            return;
        };
        let ending = if ending == Ending::Running { Ending::Requested } else { ending };
        let garbage = Garbage::Needed;
        self.backups = Backups { every_ms, is_any_sealed, garbage, ending, ..Backups::default() };
        self.pruner.interrupt();
        self.owners.retain(|_, owner| !matches!(owner, Owner::Backup | Owner::Prune));
    }

    /// Drops the copy of the state, if there is one, and ignores the reply to its last request.
    fn abandon_upload(&mut self) {
        match &self.backups.stage {
            Stage::Capturing => {}
            Stage::Storing(upload) | Stage::Comparing(upload) => {
                self.backups.begun = None;
                self.pruner.abandon(upload.seal.id);
            }
            _ => return,
        }
        self.backups.stage = Stage::Idle;
        self.backups.is_in_flight = false;
        self.owners.retain(|_, owner| !matches!(owner, Owner::Backup));
    }

    /// Starts the next storage request of a backup, if one is due. The caller must have verified
    /// that this server's storage is the cluster's, and not an outdated copy.
    pub(super) fn back_up(&mut self, view: View<'_>, folder: Folder) {
        let backups = &mut self.backups;
        let Some(every_ms) = backups.every_ms else { return };
        if backups.is_in_flight || self.now_ms < backups.retry_at_ms {
            return;
        }

        let has_moved = backups.folder.replace(folder) != Some(folder);
        let is_ending = matches!(backups.ending, Ending::Requested | Ending::Running);
        let is_due =
            matches!(backups.stage, Stage::Idle) && (backups.due_at_ms <= self.now_ms || is_ending);
        if has_moved || is_due {
            backups.stage = Stage::Capturing;
            backups.due_at_ms = self.now_ms.saturating_add(every_ms);
            if backups.garbage == Garbage::Needed {
                backups.garbage = Garbage::Releasing;
            }
            if is_ending {
                backups.ending = Ending::Running;
            }
        }

        self.backups.stage = match std::mem::take(&mut self.backups.stage) {
            Stage::ListedCanaries(seal, canaries) if self.report_foreign(view, &canaries) => {
                self.backups.stage = self.retry_backup(Stage::AwaitingCanary(seal));
                return;
            }
            Stage::ListedCanaries(seal, _) => Stage::Sealing(seal),
            stage => stage,
        };

        let task = match &self.backups.stage {
            Stage::Idle | Stage::ListedCanaries(..) => return,
            Stage::Capturing if self.backups.listed != Some(folder) => {
                Task::Backup(BackupTask::List(folder))
            }
            Stage::Capturing => Task::Backup(BackupTask::Capture),
            Stage::Storing(upload) => Task::Put(upload.file.to_string(), upload.bytes.clone()),
            Stage::Comparing(upload) => Task::Get(upload.file.to_string()),
            Stage::AwaitingCanary(_) if !self.canaries.is_renewed(&view.head().proof) => return,
            Stage::AwaitingCanary(_) => Task::Backup(BackupTask::ListCanaries(folder)),
            Stage::Sealing(seal) => Task::Put(seal.name(), Vec::new()),
            Stage::Proving(_) => Task::Get(self.proof()),
            Stage::Recording(seal, keep_s) => {
                Task::Put(File::Record(seal.id, *keep_s).to_string(), Vec::new())
            }
            Stage::Checking(..) | Stage::Listing(_) => Task::Backup(BackupTask::List(folder)),
        };
        self.backups.is_in_flight = true;
        self.start(Owner::Backup, task);
    }

    pub(super) fn advance_backup(&mut self, reply: Reply) {
        self.backups.is_in_flight = false;
        self.backups.stage = match (std::mem::take(&mut self.backups.stage), reply) {
            (Stage::Capturing, Reply::Backups(catalog)) => {
                self.note_backups(&catalog);
                self.backups.listed = self.backups.folder;
                Stage::Capturing
            }
            (Stage::Capturing, Reply::Captured(capture)) => self.begin_upload(capture),
            (Stage::Checking(seal, at_ms), Reply::Backups(catalog)) => {
                self.finish_check(seal, at_ms, &catalog)
            }
            (Stage::Checking(..), _) => self.retry_backup(Stage::Capturing),
            (Stage::Storing(upload), Reply::Done) => Stage::Comparing(upload),
            (Stage::Comparing(upload), Reply::Bytes(read)) if read == upload.bytes => {
                // Free both buffers now, so that the backup's next part can reuse the memory.
                drop((read, upload.bytes));
                self.backups.retained.handle_part(self.now_ms);
                if matches!(upload.file, File::List(_)) {
                    self.canaries.renew();
                    Stage::AwaitingCanary(upload.seal)
                } else {
                    self.next_file(
                        Seal { parts: upload.seal.parts + 1, ..upload.seal },
                        upload.rest,
                    )
                }
            }
            (Stage::Comparing(upload), Reply::Bytes(_) | Reply::Missing) => {
                self.notify(Notice::BackupDamaged);
                self.retry_backup(Stage::Storing(upload))
            }
            (Stage::AwaitingCanary(seal), Reply::Listed(canaries)) => {
                Stage::ListedCanaries(seal, canaries)
            }
            (Stage::Sealing(seal), Reply::Done) => Stage::Proving(seal),
            (Stage::Proving(seal), Reply::Bytes(_)) => Stage::Listing(seal),
            (Stage::Listing(seal), Reply::Backups(catalog)) => self.finish_backup(seal, &catalog),
            (Stage::Recording(seal, _), Reply::Done) => self.complete_backup(seal),
            (stage, _) => self.retry_backup(stage),
        };
    }

    /// Learns from a listing of the backups how long replaced ones are kept, and when each one was
    /// replaced by a newer one.
    pub(super) fn note_backups(&mut self, catalog: &Catalog) {
        let unix_ms = self.date.and_then(|date| date.expiry_ms).unwrap_or_else(|| self.stamp_ms());
        let now = Moment { monotonic_ms: self.now_ms, unix_ms, own: self.backups.begun };
        self.generations.handle_listing(catalog, now);
    }

    fn begin_upload(&mut self, capture: Box<Capture>) -> Stage {
        let current = capture.database.archive_status().folder;
        let Some(folder) = current.filter(|folder| self.backups.folder == Some(*folder)) else {
            return self.retry_backup(Stage::Capturing);
        };
        if let Some(seal) = self.backups.completed
            && self.is_idle(seal, &capture)
        {
            return Stage::Checking(seal, capture.taken_at_ms);
        }

        self.canaries.renew();
        let number = self.next_random();
        let id =
            BackupId { folder, index: capture.index, taken_at_ms: capture.taken_at_ms, number };
        self.backups.begun = Some(id);
        self.backups.retained.handle_start(self.now_ms);
        let old_objects =
            capture.database.archived().filter(|stub| stub.id().folder != folder).count();
        self.next_file(Seal { id, parts: 0, old_objects }, capture)
    }

    fn next_file(&self, seal: Seal, mut rest: Box<Capture>) -> Stage {
        let (file, bytes) = match (rest.next_part)(self.backups.retained.part_bytes()) {
            Some(part) => (File::Part(seal.id, seal.parts), part),
            None if self.generations.is_used() => {
                let objects = rest.database.archived().map(|stub| stub.id());
                (File::List(seal.id), spare::encode(seal.id, objects))
            }
            None => return Stage::AwaitingCanary(seal),
        };
        Stage::Storing(Upload { seal, file, bytes, rest })
    }

    /// Whether a new backup can be skipped, because the state in `capture` has not changed since
    /// the `completed` one (A20).
    ///
    /// It is never skipped if a sweep waits for a new backup, if the completed one is a day old, or
    /// if the servers run different versions.
    fn is_idle(&self, completed: Seal, capture: &Capture) -> bool {
        capture.last_change.is_within(completed.id.index)
            && self.backups.garbage == Garbage::Released
            && self.now_ms < self.backups.expires_at_ms
            && !self.canaries.servers.are_mixed
    }

    fn finish_check(&mut self, seal: Seal, at_ms: u64, catalog: &Catalog) -> Stage {
        if catalog.newest() != Some(seal) {
            self.backups.expires_at_ms = 0;
            return Stage::Capturing;
        }
        self.succeed(Notice::BackupUnchanged(seal, at_ms))
    }

    fn finish_backup(&mut self, seal: Seal, catalog: &Catalog) -> Stage {
        self.note_backups(catalog);
        if !catalog.is_complete(seal) {
            self.notify(Notice::BackupDamaged);
            return self.retry_backup(Stage::Idle);
        }
        // The storage folder has another backup with a higher log index, which a restore would
        // choose. That one may come from a diverged copy of the cluster, and may need any archived
        // object. Counting the new backup as completed would allow the deletion of the objects that
        // this cluster no longer refers to, so it does not count.
        if catalog.newest().is_some_and(|newest| newest.id.index > seal.id.index) {
            self.notify(Notice::BackupOutranked);
            return self.retry_backup(Stage::Idle);
        }

        match self.generations.current_s() {
            Some(keep_s) => Stage::Recording(seal, keep_s),
            None => self.complete_backup(seal),
        }
    }

    fn complete_backup(&mut self, seal: Seal) -> Stage {
        self.backups.completed = Some(seal);
        self.backups.retained.is_starved = false;
        self.backups.expires_at_ms = self.after(IDLE_BACKUP_MS);
        self.pruner.due_at_ms = 0;
        if self.backups.garbage == Garbage::Releasing {
            self.backups.garbage = Garbage::Released;
        }
        self.succeed(Notice::BackedUp(seal))
    }

    fn succeed(&mut self, notice: Notice) -> Stage {
        if self.backups.ending == Ending::Running {
            self.backups.ending = Ending::Done;
        }
        self.notify(notice);
        Stage::Idle
    }

    const fn retry_backup(&mut self, stage: Stage) -> Stage {
        self.backups.retry_at_ms = self.after(RETRY_MS);
        stage
    }
}

/// The age at which a backup is repeated although nothing has changed, in case the storage has
/// damaged it.
pub const IDLE_BACKUP_MS: u64 = 86_400_000;
/// The longest pause after an abandoned upload.
const RESTART_MS: u64 = 10_000;
/// The pause before a failed request is repeated.
const RETRY_MS: u64 = 1000;
