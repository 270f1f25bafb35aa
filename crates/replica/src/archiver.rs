//! The archiver, which moves data between memory and the archive. It runs on the leader or
//! coordinator and is not replicated. It reads published states through a `View`, and asks its
//! driver for storage operations and log calls. It keeps nothing that a successor needs, and an
//! outdated archiver is harmless. docs/internals/archive.md defines the terms, and the rules that
//! comments cite as A1 to A28.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `plan` | Chooses the rooms to work on |
//! | `history`, `draft` | Choose the segments of a room to replace, and build the new ones |
//! | `job` | Takes one room through the stages of its work |
//! | `sweep` | Deletes unreferenced objects |
//! | `canary` | Proves that the storage is current |
//! | `unreadable`, `uploads` | Keep failing objects out of jobs, and report failing uploads |
//! | `backup`, `catalog` | Store the whole state, and name the stored backups |
//! | `generations`, `prune` | Decide which earlier backups stay, and delete the others |
//! | `spare` | Keeps sweeps from deleting the objects of those that stay |
//! | `retained` | Limits the memory that the upload of a backup holds |

mod backup;
mod canary;
mod catalog;
mod draft;
mod generations;
mod history;
mod job;
mod plan;
mod prune;
mod recent;
mod retained;
mod spare;
mod sweep;
mod unreadable;
mod uploads;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::Database;
use crate::archive::{Archived, Folder, Key, ObjectId, Op, Probe, ProofOp, RoomKey, View};
use crate::clock::Date;
use crate::command::{Call, Called};
use backup::Backups;
pub use backup::{BackupTask, Capture, IDLE_BACKUP_MS};
use canary::Canaries;
pub use canary::{Servers, Voter};
pub use catalog::{BackupId, Catalog, Seal};
use generations::Generations;
use job::Job;
use plan::Planner;
use prune::Pruner;
pub use retained::Abandonment;
use sweep::Sweeper;
use unreadable::Unreadable;
use uploads::Uploads;

/// Moves data between memory and the archive.
///
/// After every reply to a task, and when the replicated state or the time has changed, call
/// [`Archiver::poll`] until it returns `None`. That method and [`Archiver::handle`] may encode a
/// large room or examine the record of every archived object, so they need a thread that may block.
#[derive(Debug)]
pub struct Archiver {
    /// The monotonic time, for all timers.
    now_ms: u64,
    date: Option<Date>,
    /// The time between two sweeps, which delete unreferenced objects from the storage. It is a
    /// quarter of the setting `erase_within_s`, the deadline for erasing deleted data.
    period_ms: u64,
    /// The state of the generator for the names of folders and objects.
    random: u64,
    /// The name for the cluster's folder in the storage, which this archiver creates if the cluster
    /// has none yet.
    proposed: Folder,
    /// The parts of a new object's name: the cluster's folder in the storage, and the number
    /// (round) of the latest sweep for unreferenced objects. Both come from the last state passed
    /// to `poll` that had a folder.
    place: Option<Place>,
    /// Names the test objects (the folder's marker and the newest confirmed canary) that the
    /// storage must have to count as up to date. It is copied from the polled state, like `place`.
    probe: Option<Probe>,
    /// Whether the cluster's storage folder held no data yet, according to the last polled state.
    is_folder_new: bool,
    access: Access,
    canaries: Canaries,
    jobs: BTreeMap<Key, Job>,
    /// The rooms whose last archiver job failed, each with the time at which it may get a new job.
    resting: BTreeMap<Key, u64>,
    /// The objects that were missing, corrupt or unreadable, and when they may be read again.
    damaged: BTreeMap<ObjectId, u64>,
    unreadable: Unreadable,
    uploads: Uploads,
    planner: Planner,
    sweeper: Sweeper,
    backups: Backups,
    generations: Generations,
    pruner: Pruner,
    tasks: VecDeque<(TaskId, Task)>,
    owners: BTreeMap<TaskId, Owner>,
    next_task: u64,
    notices: VecDeque<Notice>,
}

/// Identifies a task of one archiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TaskId(u64);

/// An operation that the archiver asks its driver (the server code that runs it) to perform. The
/// driver must pass exactly one reply to `Archiver::handle`.
#[derive(Clone, Debug)]
pub enum Task {
    /// Reads the object with this name.
    Get(String),
    /// Stores an object durably.
    Put(String, Vec<u8>),
    /// Deletes the object with this name.
    Delete(String),
    /// Lists the objects of a folder.
    List(Folder),
    /// Submits a call to the log.
    Call(Call),
    /// An operation on backups. It occurs only after [`Archiver::with_backups`].
    Backup(BackupTask),
}

/// The result of a [`Task`].
#[derive(Debug)]
pub enum Reply {
    /// The object was stored or deleted.
    Done,
    /// The object's content.
    Bytes(Vec<u8>),
    /// The folder's objects, in any order.
    Listed(Vec<ObjectId>),
    /// The objects of a folder that also has a backup's seal, the object that marks the backup as
    /// complete.
    ListedWithSeal(Vec<ObjectId>),
    /// The call's result.
    Called(Called),
    /// A copy of the state.
    Captured(Box<Capture>),
    /// The folder's backups.
    Backups(Catalog),
    /// The object does not exist.
    Missing,
    /// The task failed or timed out. It may still take effect.
    Failed,
}

impl Reply {
    /// Builds the reply to [`Task::List`]. `objects` are the listed names that parse as object ids,
    /// and `others` are the remaining names, which are searched for a completed backup.
    pub fn listed<'a>(
        folder: Folder,
        objects: Vec<ObjectId>,
        others: impl IntoIterator<Item = &'a String>,
    ) -> Self {
        let is_sealed = Catalog::of(folder, others).seals().next().is_some();
        if is_sealed { Self::ListedWithSeal(objects) } else { Self::Listed(objects) }
    }
}

/// An event for the server logs or the status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// The archived object that this record (stub) refers to is missing or corrupt.
    Damaged(Archived),
    /// A read of this archived object has failed or stalled, although the storage as a whole is not
    /// known to be down.
    Unreadable(Archived),
    /// This room receives messages so fast that, at this rate, its size limit would soon evict its
    /// whole history.
    Flooded(RoomKey),
    /// The storage folder has this object, which this cluster did not write.
    ///
    /// Another cluster, started from a copy of the same disks, must be using the folder too. Each
    /// would delete the other's objects as garbage, so this cluster moves to a new folder (A8).
    SharedFolder(ObjectId),
    /// Nothing is archived, because the object that identifies this storage folder (its marker, or
    /// the newest confirmed canary) cannot be read, or the marker cannot be written.
    MarkerUnreadable(Folder),
    /// This server cannot confirm that its archive storage is up to date. It asks the replicated
    /// log for permission to hand the role of leader or coordinator to another server.
    Resigning,
    /// The replicated log has accepted this server's request to give up its role, made because it
    /// cannot confirm its archive storage.
    ///
    /// If the server is a gateway, that log entry has already made another gateway the coordinator.
    /// If it is the leader, it must now transfer its leadership.
    Resigned,
    /// This backup is complete and verified.
    BackedUp(Seal),
    /// No new backup was needed: this backup is still complete in the storage, and still equalled
    /// the cluster's state at the given time, in Unix milliseconds.
    BackupUnchanged(Seal, u64),
    /// The upload of a backup stalled or ran short of memory. The archiver has dropped its copy of
    /// the state, and will start the backup again.
    BackupAbandoned(Abandonment),
    /// The storage has confirmed a part of a backup, and then lacked it or returned other bytes.
    BackupDamaged,
    /// The backup just stored does not count as completed, because the folder has another one with
    /// a higher log index, which a restore would choose instead.
    BackupOutranked,
    /// This backup's list of the archived objects that it needs was missing or damaged. The
    /// archiver has rebuilt the list by reading the backup itself.
    ListRebuilt(Seal),
    /// This backup's list of archived objects is unreadable, and so are the parts from which the
    /// list could be rebuilt. Sweeps delete nothing, because the backup might need any object.
    BackupUnreadable(Seal),
}

/// Where the archiver stores new objects: the cluster's folder in the archive storage, and the
/// number (round) of the latest sweep for unreferenced objects. Both are part of an object's name.
#[derive(Clone, Copy, Debug)]
struct Place {
    folder: Folder,
    round: u32,
}

/// Whether the storage that this server reaches is known to be the cluster's archive, and not
/// another location or an outdated copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Access {
    /// The storage is not known to be the right one. At `retry_at_ms`, the archiver reads the
    /// object that would prove it (the proof), or creates the folder's marker if there is no
    /// folder.
    Unknown {
        retry_at_ms: u64,
        has_failed: bool,
    },
    Checking {
        has_failed: bool,
    },
    /// The object that proves the storage to be up to date was read successfully. It is read again
    /// at `until_ms`.
    Confirmed {
        folder: Folder,
        until_ms: u64,
    },
}

/// The part of the archiver that awaits a task's reply.
#[derive(Debug)]
enum Owner {
    ReadMarker(Folder),
    WriteMarker(Folder),
    ChooseFolder,
    Canary,
    Resign,
    /// A call whose result the archiver ignores, such as a fault report. If the call fails, a later
    /// one makes up for it.
    Report,
    Job(Key),
    /// A job's read of this object.
    Fetch(Archived),
    /// A read that shows whether this unreadable object has returned.
    Recheck(Archived),
    /// A slow read of this object, whose job was ended without waiting for the reply.
    Abandoned(ObjectId),
    Sweep,
    Closure,
    Backup,
    Prune,
    Delete(ObjectId),
}

impl Archiver {
    /// Creates the archiver for one term of this server as leader or coordinator. `seed` must be
    /// random, because the names of new objects derive from it.
    #[must_use]
    pub fn new(seed: u64, erase_within: Duration) -> Self {
        Self {
            now_ms: 0,
            date: None,
            period_ms: u64::try_from(erase_within.as_millis() / 4).unwrap_or(u64::MAX),
            random: seed,
            proposed: Folder(seed),
            place: None,
            probe: None,
            is_folder_new: false,
            access: Access::Unknown { retry_at_ms: 0, has_failed: false },
            canaries: Canaries::default(),
            jobs: BTreeMap::new(),
            resting: BTreeMap::new(),
            damaged: BTreeMap::new(),
            unreadable: Unreadable::default(),
            uploads: Uploads::default(),
            planner: Planner::default(),
            sweeper: Sweeper::default(),
            backups: Backups::default(),
            generations: Generations::default(),
            pruner: Pruner::default(),
            tasks: VecDeque::new(),
            owners: BTreeMap::new(),
            next_task: 0,
            notices: VecDeque::new(),
        }
    }

    /// Makes the archiver store a backup at this interval, if there is one.
    #[must_use]
    pub fn with_backups(mut self, every: Option<Duration>) -> Self {
        self.backups.every_ms =
            every.map(|every| u64::try_from(every.as_millis()).unwrap_or(u64::MAX));
        self
    }

    /// Sets for how many seconds a backup is kept after a newer one has replaced it. With `None`,
    /// the retention last recorded in the storage folder applies.
    #[must_use]
    pub const fn with_retention(mut self, keep_s: Option<u32>) -> Self {
        self.generations.setting_s = keep_s;
        self
    }

    /// Sets the servers that vote on whether they can read the archiver's test object (canary).
    /// Call it before the first poll, and whenever the servers change.
    pub fn set_servers(&mut self, servers: Servers) {
        self.canaries.servers = servers;
    }

    /// Sets the wall-clock time on which the servers agree. Call it before each poll, unless the
    /// monotonic clock itself counts Unix milliseconds.
    pub const fn set_date(&mut self, date: Date) {
        self.date = Some(date);
    }

    /// Sets how many bytes of state to archive because the server is short of memory, even if their
    /// budgets have space. Call it before each poll.
    pub const fn set_surplus(&mut self, bytes: usize) {
        self.planner.surplus = bytes;
    }

    /// The next storage request or log write for the caller to perform. `now_ms` is the time on a
    /// monotonic clock, and `database` is the server's newest read-only copy of the replicated
    /// state.
    pub fn poll(&mut self, now_ms: u64, database: &Database) -> Option<(TaskId, Task)> {
        if self.tasks.is_empty() {
            self.now_ms = now_ms;
            let view = View::new(database);
            let head = view.head();
            self.place =
                head.folder.map(|folder| Place { folder, round: head.round }).or(self.place);
            self.probe = head.probe().or(self.probe);
            self.is_folder_new = head.proof.is_new;
            self.settle(view);
            let is_latest = self.canaries.is_latest(&head.proof);
            if !is_latest {
                self.interrupt_backups();
            }
            self.limit_upload();
            let may_work = self.has_access(view) && self.poll_canary(view);
            self.watch_canaries(view, may_work);
            if may_work {
                self.abandon_slow_fetches(view);
                self.recheck(view);
                self.watch_uploads(view);
            }
            if may_work && !self.sweep(view) {
                self.plan(view);
            }
            if let Some(folder) = head.folder
                && may_work
                && is_latest
                && self.backups.every_ms.is_some()
                && !self.sweeper.suspects_copy()
            {
                self.back_up(view, folder);
                self.prune(view, folder);
            }
        }
        self.tasks.pop_front()
    }

    /// Handles the result of a task.
    pub fn handle(&mut self, id: TaskId, reply: Reply) {
        let Some(owner) = self.owners.remove(&id) else { return };
        if matches!(owner, Owner::ReadMarker(_)) {
            self.canaries.lacks_proof = matches!(reply, Reply::Missing);
        }
        match (owner, reply) {
            (Owner::ReadMarker(folder), Reply::Bytes(_)) => {
                self.access = Access::Confirmed { folder, until_ms: self.after(MARKER_MS) };
            }
            (Owner::WriteMarker(folder), Reply::Done) => {
                self.start(Owner::ChooseFolder, Task::Call(Op::Folder(folder).into()));
            }
            // Another server has just created the cluster's folder, but this server's storage lacks
            // the folder's marker object. The folder holds no data yet, so the cluster can safely
            // abandon it and start another.
            (Owner::ReadMarker(folder), Reply::Missing)
                if self.is_folder_new && folder != self.proposed =>
            {
                let abandon = ProofOp::Abandon { folder, only_if_new: true };
                self.start(Owner::ChooseFolder, Task::Call(abandon.into()));
            }
            (Owner::ReadMarker(folder) | Owner::WriteMarker(folder), _) => {
                // The storage as a whole is failing, which is reported as a fault of its own. The
                // failed uploads are forgotten, so that they are not reported as well.
                self.uploads = Uploads::default();
                if self.access == (Access::Checking { has_failed: false }) {
                    self.notify(Notice::MarkerUnreadable(folder));
                }
                self.access =
                    Access::Unknown { retry_at_ms: self.after(RETRY_MS), has_failed: true };
            }
            (Owner::ChooseFolder, _) => self.doubt_access(),
            (Owner::Canary, reply) => self.advance_canary(reply),
            (Owner::Resign, Reply::Called(Called::Done)) => self.notify(Notice::Resigned),
            (Owner::Closure, Reply::Bytes(_) | Reply::Called(Called::Done)) => {
                self.handle_closure()
            }
            (Owner::Resign | Owner::Report | Owner::Closure, _) => {}
            (Owner::Job(key), reply) => self.advance(key, reply),
            (Owner::Fetch(archived), reply) => self.handle_fetched(archived, reply),
            (Owner::Recheck(archived), reply) => self.handle_rechecked(archived, &reply),
            (Owner::Abandoned(id), reply) => self.handle_abandoned(id, &reply),
            (Owner::Sweep, reply) => self.advance_sweep(reply),
            (Owner::Backup, reply) => self.advance_backup(reply),
            (Owner::Prune, reply) => self.advance_pruning(reply),
            (Owner::Delete(id), reply) => self.handle_deleted(id, &reply),
        }
    }

    /// The next problem to log.
    pub fn poll_notice(&mut self) -> Option<Notice> {
        self.notices.pop_front()
    }

    /// When this archiver last completed a sweep, on the clock of [`Archiver::poll`].
    #[must_use]
    pub const fn swept_at_ms(&self) -> Option<u64> {
        self.sweeper.completed_at_ms
    }

    fn needs_storage(&self, view: View<'_>) -> bool {
        view.uses_archive() || self.backups.every_ms.is_some()
    }

    /// Whether the storage is known to be the right one: its identifying object (the proof) was
    /// read since the last failure. If not, starts that read, or creates the folder if there is
    /// none.
    fn has_access(&mut self, view: View<'_>) -> bool {
        let folder = view.head().folder;
        let has_failed = matches!(self.access, Access::Unknown { has_failed: true, .. });
        let is_due = match self.access {
            Access::Confirmed { folder: confirmed, until_ms }
                if folder == Some(confirmed)
                    && (self.now_ms < until_ms || !self.needs_storage(view)) =>
            {
                return true;
            }
            Access::Confirmed { .. } => true,
            Access::Checking { .. } => return false,
            // The cluster no longer needs its archive, so the storage holds only garbage, and this
            // server may have no storage configured. After a failure to reach the storage, the
            // archiver therefore waits as long as between two sweeps (deletions of that garbage).
            Access::Unknown { retry_at_ms, has_failed: true } if !self.needs_storage(view) => {
                retry_at_ms.saturating_add(self.period_ms) <= self.now_ms
            }
            Access::Unknown { retry_at_ms, .. } => retry_at_ms <= self.now_ms,
        };
        match folder {
            _ if !is_due => return false,
            Some(folder) => self.start(Owner::ReadMarker(folder), Task::Get(self.proof())),
            None if self.needs_storage(view) => {
                if view.head().old_folders.contains(&self.proposed) {
                    self.proposed = Folder(self.next_random());
                }
                let folder = self.proposed;
                let put = Task::Put(folder.marker(), Folder::MARKER.to_vec());
                self.start(Owner::WriteMarker(folder), put);
            }
            None => return false,
        }
        self.access = Access::Checking { has_failed: has_failed || !self.needs_storage(view) };
        false
    }

    /// The name of the object that the storage must have to count as up to date: the newest
    /// confirmed test object (canary), or else the marker that was stored when the folder was
    /// created.
    fn proof(&self) -> String {
        self.probe.expect("work starts only once there is a folder").name()
    }

    const fn handle_storage_failure(&mut self) {
        if matches!(self.access, Access::Confirmed { .. }) {
            self.doubt_access();
        }
    }

    /// Pauses all work until the archiver has verified the storage again, by reading the object
    /// that identifies it (the proof).
    const fn doubt_access(&mut self) {
        self.access = Access::Unknown { retry_at_ms: self.after(RETRY_MS), has_failed: false };
    }

    fn start(&mut self, owner: Owner, task: Task) {
        self.next_task += 1;
        self.owners.insert(TaskId(self.next_task), owner);
        self.tasks.push_back((TaskId(self.next_task), task));
    }

    fn notify(&mut self, notice: Notice) {
        if self.notices.len() < NOTICES {
            self.notices.push_back(notice);
        }
    }

    /// The timestamp that the replicated log gives to the archiver's calls now, in Unix
    /// milliseconds.
    fn stamp_ms(&self) -> u64 {
        self.date.map_or(self.now_ms, |it| it.stamp_ms)
    }

    /// The current time for deciding whether data has expired, in Unix milliseconds. It is 0, so
    /// that nothing expires, until enough servers have reported their clocks.
    fn expiry_ms(&self) -> u64 {
        self.date.map_or(self.now_ms, |it| it.expiry_ms.unwrap_or(0))
    }

    const fn after(&self, delay_ms: u64) -> u64 {
        self.now_ms.saturating_add(delay_ms)
    }

    /// Generates the name of a new archived object, from the cluster's storage folder, the current
    /// sweep number (round) and a random number.
    fn next_id(&mut self) -> ObjectId {
        let Place { folder, round } = self.place.expect("work starts only once there is a folder");
        let id = ObjectId { folder, round, number: self.next_random() };
        if id.is_canary() { self.next_id() } else { id }
    }

    /// SplitMix64, which repeats no value within 2⁶⁴ calls.
    const fn next_random(&mut self) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.random ^ (self.random >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }
}

/// The pause after a failure.
const RETRY_MS: u64 = 250;
/// How long the archiver trusts the storage after reading the object that identifies it (the
/// proof), before it reads that object again.
const MARKER_MS: u64 = 10_000;
/// The most events for the server logs (notices) that are queued until the driver polls them.
const NOTICES: usize = 64;
