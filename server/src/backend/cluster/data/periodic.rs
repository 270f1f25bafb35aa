//! Reads, checks, exports and restores a periodic backup. It serves the `rollcall` command, and is
//! not a stable API.
//!
//! Nothing is written to the source archive, because its cluster may still be running. For the same
//! reason, a restore copies the archived objects instead of sharing them.

use std::fmt;
use std::path::Path;

use bytes::Bytes;
use futures::{Stream, StreamExt as _, stream};
use rollcall_archive::{Error, Location, Store, with_retries};
use rollcall_replica::Directory;
use rollcall_replica::archive::{Archived, Folder, Kind, ObjectId, OldFolder};
use rollcall_replica::archiver::{Catalog, Seal};
use rollcall_replica::scan::Filter;
use rollcall_shared::id::NodeId;
use rollcall_storage::backup::{Backup, Reader, last_state_while};
use rollcall_storage::{OpenError, Refused, recover};
use tokio::runtime::Runtime;

use super::restore::{Uploads, choose_next_number, failure, install, lock_empty, open_store};
use super::{DataError, Intent, Restored, RestoredArchive, move_aside};
use crate::archive::stored_backups;
use crate::backend::folder::{DiskFolder, lock_folder};
use crate::export;

/// An archive that holds backups, with blocking methods to read them.
pub struct Source {
    location: Location,
    store: Store,
    runtime: Runtime,
}

/// A backup that could be restored. A backup is stored in several files, its *parts*. If some of
/// them are missing, another backup from the same archive folder is used instead.
#[derive(Clone, Copy)]
pub struct Candidate {
    seal: Seal,
    /// If the backup was chosen by time, that time in Unix milliseconds. No later backup may be
    /// used in its place.
    before_ms: Option<u64>,
}

/// A backup whose state has been read and verified.
pub struct Loaded {
    seal: Seal,
    head: Backup,
    directory: Directory,
}

/// A backup's time and the amount of data in it, counting both the state that was in memory and the
/// archived objects to which the backup refers.
#[non_exhaustive]
pub struct Contents {
    pub taken_at_ms: u64,
    pub messages: usize,
    pub entries: usize,
    pub objects: usize,
}

/// An empty data directory that is being restored. Dropping it deletes the copied objects.
pub struct Target {
    locked: DiskFolder,
    /// Whether the data directory has the replicated log of a cluster that stored no data. That log
    /// must be moved aside before the restored state is written.
    is_occupied: bool,
    location: Location,
    next_number: Option<u64>,
    uploads: Option<Uploads>,
}

impl Source {
    pub fn open(location: &Location, runtime: Runtime) -> Result<Self, DataError> {
        Ok(Self { location: location.clone(), store: open_store(location)?, runtime })
    }

    /// One backup to restore for each archive folder that has backups, the most recent first. Each
    /// cluster incarnation writes to a folder of its own.
    pub fn candidates(&self) -> Result<Vec<Candidate>, DataError> {
        let seals = self.wait(stored_backups::find(&self.store))?;
        Ok(seals.into_iter().map(|seal| Candidate { seal, before_ms: None }).collect())
    }

    /// The backups in a candidate's folder, from the highest log index down, each with whether all
    /// of its files exist.
    pub fn generations(&self, folder: &Candidate) -> Result<Vec<(Candidate, bool)>, DataError> {
        let catalog = self.catalog(folder.seal)?;
        let describe = |seal| (Candidate { seal, before_ms: None }, catalog.is_complete(seal));
        Ok(catalog.seals().map(describe).collect())
    }

    /// The last backup in a candidate's folder that was captured no later than this Unix time.
    pub fn before(&self, folder: &Candidate, time_ms: u64) -> Result<Option<Candidate>, DataError> {
        let seal = last_before(self.catalog(folder.seal)?.seals(), time_ms);
        Ok(seal.map(|seal| Candidate { seal, before_ms: Some(time_ms) }))
    }

    /// Reads a backup. If some of its files are missing, this reads another backup from the same
    /// archive folder instead.
    ///
    /// The caller must then show [`Loaded::passed_over`] to the operator, because an earlier backup
    /// may lack writes.
    pub fn load(&self, candidate: &Candidate) -> Result<Loaded, DataError> {
        let mut seal = candidate.seal;
        let mut is_replaced = false;
        for _ in 0..LOAD_ATTEMPTS {
            if let Some(loaded) = self.read_parts(seal)? {
                return Ok(loaded);
            }

            // A file of the backup is missing. When a server deletes a backup, it first deletes the
            // seal, the object that marks the backup as complete. So if the seal is gone too, a
            // newer backup has replaced this one. Otherwise this one is damaged.
            let catalog = self.catalog(seal)?;
            is_replaced = catalog.newest() > Some(seal) && catalog.seals().all(|it| it != seal);

            let other = match candidate.before_ms {
                Some(time_ms) => last_before(catalog.complete(), time_ms),
                None => catalog.newest(),
            };
            let stands_in = |other: &Seal| if is_replaced { *other > seal } else { *other != seal };
            let Some(other) = other.filter(stands_in) else { break };
            seal = other;
        }

        if is_replaced {
            return Err(failure(&self.location, format!("{MISSING_PART}: {REPLACED}")));
        }
        Err(self.unusable(seal, MISSING_PART))
    }

    /// Whether a running cluster may be deleting this backup's files.
    ///
    /// That is so if the cluster has stored a newer backup, and is not keeping this one under
    /// `backup_keep_s`, the setting for how long replaced backups are kept.
    pub fn is_replaced(&self, loaded: &Loaded) -> Result<bool, DataError> {
        let catalog = self.catalog(loaded.seal)?;
        let is_kept = catalog.longest_keep_s() > 0 && catalog.is_complete(loaded.seal);
        Ok(catalog.newest() > Some(loaded.seal) && !is_kept)
    }

    fn catalog(&self, seal: Seal) -> Result<Catalog, DataError> {
        self.wait(stored_backups::catalog(&self.store, seal.id.folder))
    }

    fn unusable(&self, seal: Seal, cause: impl fmt::Display) -> DataError {
        let text = format!(
            "{cause}. Recover its .part files from a copy or the bucket's versioning, or move {} away if the folder \
             has an earlier .seal file",
            seal.name()
        );
        failure(&self.location, text)
    }

    /// Reads and verifies a backup's state. Returns `None` if one of the backup's files is missing.
    fn read_parts(&self, seal: Seal) -> Result<Option<Loaded>, DataError> {
        let mut reader = Reader::new(&format!("the backup in folder {}", seal.id.folder));
        let damaged = |error| self.unusable(seal, error);
        let get = |name: String| async move { (self.store.get(&name).await, name) };
        let mut parts = stream::iter(seal.part_names()).map(get).buffered(PARTS_AT_ONCE);

        while let Some((read, name)) = self.runtime.block_on(parts.next()) {
            let part = match read {
                Ok(part) => Some(part),
                Err(Error::Missing) => None,
                // On a slow network, concurrent reads can all time out together, so repeat a failed
                // read on its own.
                Err(Error::Unreachable(_)) => self.wait(self.read(&name))?,
            };
            let Some(part) = part else { return Ok(None) };
            reader.push(&part).map_err(damaged)?;
        }
        let (head, directory) = reader.finish().map_err(damaged)?;
        Ok(Some(Loaded { seal, head, directory }))
    }

    /// Lists reasons to doubt that this backup has the last state of the cluster that is being
    /// restored, such as a folder that a cluster has used more recently.
    pub fn doubts(&self, candidate: &Candidate) -> Result<Vec<String>, DataError> {
        let own = candidate.seal.id.folder;
        let own_canaries = self.canaries(own)?;
        let mut doubts = Vec::new();
        if own_canaries.iter().any(|(canary, _)| canary.round == u32::MAX) {
            doubts.push(format!(
                "two clusters have shared folder {own}, and either may have written this backup"
            ));
        }

        // Find when the backup's cluster last ran. An idle cluster stores no further backups, but
        // keeps storing empty test objects (canaries), so their times count too.
        let used_ms =
            own_canaries.iter().map(|(_, at_ms)| *at_ms).fold(candidate.taken_at_ms(), u64::max);
        let names = self.wait(self.store.folders())?;
        for folder in
            names.iter().filter_map(|name| Folder::parse(name)).filter(|folder| *folder != own)
        {
            if self.canaries(folder)?.iter().any(|(_, at_ms)| *at_ms > used_ms) {
                doubts.push(format!("a cluster has used folder {folder} since this backup; it may have newer data, or be a test cluster"));
            }
        }
        Ok(doubts)
    }

    /// A folder's canaries, each with the time of its upload in Unix milliseconds. A canary is an
    /// empty object that a running cluster stores regularly to test the storage.
    fn canaries(&self, folder: Folder) -> Result<Vec<(ObjectId, u64)>, DataError> {
        let listed = self.wait(self.store.list_top(&folder.to_string()))?.into_iter();
        Ok(listed
            .filter_map(|object| Some((ObjectId::parse(&object.name)?, object.modified_ms)))
            .collect())
    }

    /// Reads and checks each archived object to which the backup refers, and copies it to `target`.
    /// Yields `None` for an intact object, and a description for a missing or corrupt one.
    pub fn verify<'a>(
        &'a self,
        loaded: &'a Loaded,
        mut target: Option<&'a mut Target>,
    ) -> impl Iterator<Item = Result<Option<String>, DataError>> {
        let reads = self.reads(loaded.directory.database().archived());
        let mut reads = Box::pin(reads.buffer_unordered(loaded.reads_at_once()));

        std::iter::from_fn(move || self.runtime.block_on(reads.next())).map(move |(read, stub)| {
            let defect = match read.map_err(|error| failure(&self.location, error))? {
                None => "missing",
                Some(bytes) if stub.check(&bytes).is_err() => "corrupt",
                Some(bytes) => {
                    if let Some(uploads) =
                        target.as_mut().and_then(|target| target.uploads.as_mut())
                    {
                        uploads.copy(stub.id(), bytes.into())?;
                    }
                    return Ok(None);
                }
            };
            Ok(Some(format!("object {} of room {:?} is {defect}", stub.id(), stub.room.as_str())))
        })
    }

    /// Passes an export to `write` in chunks, and reads only the objects that `filter` selects.
    pub fn export(
        &self,
        loaded: &Loaded,
        filter: &Filter,
        mut write: impl FnMut(&str) -> Result<(), String>,
    ) -> Result<(), String> {
        let database = loaded.directory.database();
        let stubs = database.scan(filter).filter_map(|part| part.object().cloned());
        let mut reads = Box::pin(self.reads(stubs).buffered(loaded.reads_at_once()));

        let read = |_: &Archived| {
            let (read, stub) = self.runtime.block_on(reads.next()).expect("both scans are equal");
            let bytes = read.map_err(|error| failure(&self.location, error).to_string())?;
            let room = stub.room.as_str();
            bytes.map(Vec::from).ok_or_else(|| {
                let is_replaced = self.is_replaced(loaded).unwrap_or(false);
                let cause = if is_replaced { format!(": {REPLACED}") } else { String::new() };
                format!("object {} of room {room:?} is missing{cause}", stub.id())
            })
        };
        let end = export::encode_state("the backup", database, filter, read, &mut write)?;
        write(&end)
    }

    fn reads(
        &self,
        stubs: impl Iterator<Item = Archived>,
    ) -> impl Stream<Item = impl Future<Output = (Result<Option<Bytes>, Error>, Archived)>> {
        stream::iter(stubs)
            .map(move |stub| async move { (self.read(&stub.id().to_string()).await, stub) })
    }

    /// Reads an object, and returns `None` if it does not exist. Some storage responds to the read
    /// of a missing object with "access denied", so after an error a listing decides.
    async fn read(&self, name: &str) -> Result<Option<Bytes>, Error> {
        let error = match with_retries(|| self.store.get(name)).await {
            Ok(bytes) => return Ok(Some(bytes)),
            Err(Error::Missing) => return Ok(None),
            Err(error) => error,
        };
        let (parent, _) = name.rsplit_once('/').expect("an object is in a folder");
        let exists = self.store.list_top(parent).await?.iter().any(|object| object.name == name);
        if exists { Err(error) } else { Ok(None) }
    }

    fn wait<T>(&self, request: impl Future<Output = Result<T, Error>>) -> Result<T, DataError> {
        self.runtime.block_on(request).map_err(|error| failure(&self.location, error))
    }
}

impl Candidate {
    #[must_use]
    pub fn folder(&self) -> String {
        self.seal.id.folder.to_string()
    }

    #[must_use]
    pub const fn taken_at_ms(&self) -> u64 {
        self.seal.id.taken_at_ms
    }

    /// The name, within the archive, of the backup's seal: the object that marks the backup as
    /// complete.
    #[must_use]
    pub fn name(&self) -> String {
        self.seal.name()
    }
}

impl Loaded {
    fn reads_at_once(&self) -> usize {
        let largest =
            self.directory.database().archived().map(|stub| stub.size()).fold(1, u64::max);
        (READ_BYTES / largest).clamp(1, READS) as usize
    }

    /// The earlier folders in the archive's storage that the backed-up cluster wrote to, the most
    /// recent first. The folder that it used when this backup was taken is not included.
    ///
    /// A restore makes a cluster switch to a new folder. If the cluster left a folder for that
    /// reason, the folder is paired with the time at which the restored backup was taken, in Unix
    /// milliseconds.
    pub fn ancestors(&self) -> impl Iterator<Item = (String, Option<u64>)> {
        let old = self.directory.database().archive_status().old_folders.into_iter().rev();
        old.map(|OldFolder { folder, backup_at_ms, .. }| (folder.to_string(), backup_at_ms))
    }

    #[must_use]
    pub fn contents(&self) -> Contents {
        let database = self.directory.database();
        let archived = |kind| -> usize {
            database.archived().filter(|stub| stub.kind == kind).map(|stub| stub.items()).sum()
        };
        Contents {
            taken_at_ms: self.head.taken_at,
            messages: database.messages().len() + archived(Kind::Messages),
            entries: database.state().len() + archived(Kind::State),
            objects: database.archive_status().objects,
        }
    }

    /// A warning if the requested backup has missing files, so that this earlier backup was loaded
    /// in its place.
    #[must_use]
    pub fn passed_over(&self, Candidate { seal: highest, .. }: &Candidate) -> Option<String> {
        let later_s = highest.id.taken_at_ms.saturating_sub(self.seal.id.taken_at_ms) / 1000;
        (self.seal < *highest).then(|| {
            format!(
                "a backup from {later_s} s later lacks parts, and was passed over: {}. Unless a leader was replaced \
                 during that upload, the storage has lost them; recover its .part files to restore the later writes",
                highest.name()
            )
        })
    }
}

impl Target {
    /// Locks the data directory. An unusable directory or `next_number` is refused here, before the
    /// objects are copied to `archive`, which can take long.
    pub fn open(
        loaded: &Loaded,
        data_dir: &Path,
        node: NodeId,
        next_number: Option<u64>,
        archive: &Location,
    ) -> Result<Self, DataError> {
        choose_next_number(&loaded.head, &loaded.directory, next_number)?;
        let (locked, is_occupied) = match lock_empty(data_dir) {
            Ok(locked) => (locked, false),
            Err(error) => lock_blank(data_dir, node).ok_or(error)?,
        };
        let has_objects = loaded.directory.database().archive_status().objects > 0;
        let uploads = has_objects.then(|| Uploads::start(archive)).transpose()?;
        Ok(Self { locked, is_occupied, location: archive.clone(), next_number, uploads })
    }

    /// Writes the backup's state to the data directory. Call it once [`Source::verify`] has copied
    /// the archived objects to which that state refers.
    pub fn finish(
        self,
        loaded: Loaded,
        intent: Intent,
    ) -> Result<(Restored, Option<RestoredArchive>), DataError> {
        let Loaded { mut head, directory, .. } = loaded;
        head.next_number = choose_next_number(&head, &directory, self.next_number)?;
        if self.is_occupied {
            move_aside(&self.locked, self.locked.path(), "empty")?;
        }
        install(&self.locked, &head, directory, self.location, self.uploads, intent)
    }
}

/// The latest backup that was taken no later than `time_ms`. Backups are compared by date, and by
/// log index only if their dates are equal. Otherwise a newer backup that a wrong clock has dated
/// too early would be chosen over the backups whose dates are closer to `time_ms`.
fn last_before(seals: impl Iterator<Item = Seal>, time_ms: u64) -> Option<Seal> {
    let earlier = seals.filter(|seal| seal.id.taken_at_ms <= time_ms);
    earlier.max_by_key(|seal| (seal.id.taken_at_ms, *seal))
}

/// Locks a data directory that is not empty but holds nothing of value, and returns whether it has
/// a replicated log.
///
/// A server leaves such a directory behind when it refuses to start empty because the archive has
/// backups. The directory contains only a boot id, or a cluster without data or archive folder,
/// such as the Debian package creates at its installation.
fn lock_blank(data_dir: &Path, node: NodeId) -> Option<(DiskFolder, bool)> {
    let locked = lock_folder(data_dir).ok()?;
    let recovered = match recover(&locked, node) {
        // The directory belongs to another node id, so read it with that id. The server that the
        // Debian package starts has the default id, which may differ from the id being restored.
        Err(OpenError::Refused(Refused::WrongServer { found, .. })) => {
            recover(&locked, found).ok().filter(|other| other.stored.log.cluster().is_some())
        }
        recovered => recovered.ok(),
    };
    let stored = recovered?.stored;
    let has_log = stored.log.cluster().is_some();
    let is_blank = if has_log {
        !last_state_while(&stored.log, Directory::is_blank)?.database().has_archive_folder()
    } else {
        stored.promised.0 == 0
    };
    (is_blank && stored.restored.is_none()).then_some((locked, has_log))
}

/// Explains the missing files of a backup that was deleted while it was read.
pub const REPLACED: &str = "a running cluster has replaced this backup, and deletes its files; repeat the \
    command, or set `backup_keep_s` to more than the command takes";
const MISSING_PART: &str = "a part of the backup is missing";
const LOAD_ATTEMPTS: usize = 8;
const PARTS_AT_ONCE: usize = 8;
/// Limits on the reads of objects in flight. One object may exceed the size limit.
const READS: u64 = 32;
const READ_BYTES: u64 = 32 << 20;
