//! Restores a backup. Its replicated state goes into a data directory. Its objects, the files that
//! hold archived rooms, go into a new folder of the archive: a subdirectory or key prefix with this
//! cluster's objects.

use std::io::{self, Read};
use std::path::Path;
use std::sync::mpsc;

use bytes::Bytes;
use futures::TryStreamExt as _;
use rollcall_archive::{Error, Listed, Location, Store, with_retries};
use rollcall_replica::Directory;
use rollcall_replica::archive::{Folder, ObjectId};
use rollcall_storage::Folder as _;
use rollcall_storage::backup::{self, Backup};
use tokio::sync::mpsc as async_mpsc;

use super::{DataError, Intent, Restored, read_parts, safe_next_number};
use crate::backend::folder::{DiskFolder, lock_folder};
use crate::backend::ownership::give_to_owner;
use crate::config::archive::default_in;
use crate::memory;
use crate::runtime::{background, clock};

/// Where the archived rooms of a restored backup are.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RestoredArchive {
    /// The location that the new cluster must use.
    pub location: Location,
    /// The number of objects.
    pub objects: usize,
    /// The new folder (a subdirectory or key prefix of the archive) into which the archived rooms'
    /// objects were copied.
    ///
    /// `None` if the backup file does not contain the objects, which then stay where the old
    /// cluster stored them.
    pub folder: Option<String>,
}

/// Restores a backup into `data_dir`, like [`restore_from`](super::restore_from).
///
/// The files that hold the backup's archived rooms go to `archive`, or by default into the data
/// directory. The second result describes where those files are, and is `None` if no room is
/// archived.
///
/// # Errors
/// [`DataError`] says why nothing was restored.
pub fn restore_with_archive(
    name: &str,
    stream: impl Read,
    data_dir: &Path,
    next_number: Option<u64>,
    archive: Option<&Location>,
    intent: Intent,
) -> Result<(Restored, Option<RestoredArchive>), DataError> {
    let location = archive.cloned().unwrap_or_else(|| default_in(data_dir));
    let (mut reader, mut target) = (backup::Reader::new(name), None);
    read_parts(Path::new(name), stream, |part| {
        for (id, bytes) in reader.push(part).map_err(DataError::Backup)? {
            let (_, uploads) = match &mut target {
                Some(target) => target,
                None => {
                    // Check the data directory and `next_number`, the sequence number at which the
                    // restored cluster continues. If either is unusable, fail now, before the long
                    // upload of the archived rooms.
                    let (head, directory) = reader.state().expect("the state precedes the objects");
                    choose_next_number(head, directory, next_number)?;
                    target.insert((lock_empty(data_dir)?, Uploads::start(&location)?))
                }
            };
            uploads.copy(id, bytes)?;
        }
        Ok(())
    })?;
    let (mut head, directory) = reader.finish().map_err(DataError::Backup)?;
    head.next_number = choose_next_number(&head, &directory, next_number)?;
    let objects = directory.database().archive_status().objects;
    let (locked, uploads) = match target {
        Some((locked, uploads)) => (locked, Some(uploads)),
        None if objects > 0 && archive.is_none() && !exists(&location) => {
            return Err(DataError::Io(name.into(), io::Error::other(OBJECTS_ELSEWHERE)));
        }
        None => (lock_empty(data_dir)?, None),
    };
    install(&locked, &head, directory, location, uploads, intent)
}

/// Finishes a restore: waits until the backup's archived rooms have been uploaded to the archive,
/// and then writes the backup's replicated state into the data directory.
pub(super) fn install(
    locked: &DiskFolder,
    head: &Backup,
    mut directory: Directory,
    location: Location,
    mut uploads: Option<Uploads>,
    intent: Intent,
) -> Result<(Restored, Option<RestoredArchive>), DataError> {
    let data_dir = locked.path();
    let objects = directory.database().archive_status().objects;
    if let Some(uploads) = &mut uploads {
        uploads.wait_until(0, 0)?;
        directory = directory.into_folder(uploads.folder);
    }
    let (users, revision) = (directory.database().user_count(), directory.revision());
    let salt =
        getrandom::u64().map_err(|it| DataError::Io(data_dir.into(), io::Error::other(it)))?;
    // From here on, an error no longer deletes the objects that were uploaded to the archive. Even
    // a restore that fails may have written the state to the data directory, and that state refers
    // to those objects.
    let folder = uploads.map(|uploads| uploads.keep().to_string());
    let directory = intent.record(directory);
    memory::describe_restore(directory.database());

    // Skip 1,024 revisions for each millisecond of the backup's age. Two restores of the same
    // backup at different times then start at different revisions.
    let age_ms = clock::unix_millis().saturating_sub(head.taken_at);
    let directory = directory.skipping_revisions(age_ms << 10);
    let head = Backup { revision: directory.revision(), ..head.clone() };
    backup::restore(locked, salt, &head, directory)
        .map_err(|why| DataError::Refused(data_dir.to_owned(), why.into()))?;

    locked.give_to_owner();
    if let Some((root, folder)) = location.as_directory().zip(folder.as_ref()) {
        let is_new = std::fs::read_dir(root).is_ok_and(|entries| entries.count() == 1);
        let created = if is_new { root.to_owned() } else { root.join(folder) };
        // If the superuser runs the restore, change the owner of the new archive files to the owner
        // of the data directory. That has no effect if the superuser has just created the data
        // directory, and so owns it. For that case, also try the owner of the archive's top
        // directory, `root`.
        give_to_owner(data_dir, &created);
        give_to_owner(root, &created);
    }
    let archive = (objects > 0).then_some(RestoredArchive { location, objects, folder });
    Ok((Restored { users, revision, next_number: head.next_number }, archive))
}

fn exists(location: &Location) -> bool {
    location.as_directory().is_some_and(Path::is_dir)
}

pub(super) fn choose_next_number(
    head: &Backup,
    directory: &Directory,
    requested: Option<u64>,
) -> Result<u64, DataError> {
    let (next, age) = (directory.next_number(), clock::unix_millis().saturating_sub(head.taken_at));
    match requested {
        Some(number) if number >= next => Ok(number),
        Some(_) => Err(DataError::Back(next)),
        None => safe_next_number(next, age).ok_or(DataError::NumbersEnd),
    }
}

pub(super) fn lock_empty(data_dir: &Path) -> Result<DiskFolder, DataError> {
    let locked = lock_folder(data_dir).map_err(DataError::Folder)?;
    // If root runs the restore, give the lock file to the directory's owner at once. A restore that
    // fails would otherwise leave a lock file that belongs to root.
    locked.give_to_owner();
    let names = locked.names().map_err(|why| DataError::Io(data_dir.to_owned(), why))?;
    backup::is_empty(&names).then_some(locked).ok_or_else(|| DataError::Taken(data_dir.to_owned()))
}

pub(super) fn open_store(location: &Location) -> Result<Store, DataError> {
    Store::open(location).map_err(|error| failure(location, format!("the archive {error}")))
}

pub(super) fn failure(location: &Location, cause: impl ToString) -> DataError {
    DataError::Io(location.to_string().into(), io::Error::other(cause.to_string()))
}

/// Concurrent uploads into a new folder, with blocking methods. Dropping this deletes the folder,
/// unless `keep` was called.
pub(super) struct Uploads {
    location: String,
    folder: Folder,
    requests: async_mpsc::Sender<Request>,
    /// The size of each finished upload. Holds at most [`MAX_UPLOADS`] results.
    results: mpsc::Receiver<Result<usize, Error>>,
    /// The number and the total size of the uploads in flight.
    in_flight: (usize, usize),
    is_kept: bool,
}

enum Request {
    Put(String, Vec<u8>),
    DeleteFolder,
}

impl Uploads {
    pub(super) fn start(location: &Location) -> Result<Self, DataError> {
        let store = open_store(location)?;
        for warning in store.warnings() {
            tracing::warn!("{warning}");
        }
        let folder = Folder(getrandom::u64().map_err(|error| failure(location, error))?);
        let (requests, mut requested) = async_mpsc::channel(MAX_UPLOADS + 1);
        let (done, results) = mpsc::channel();
        background::spawn("restore", move || async move {
            while let Some(request) = requested.recv().await {
                let (store, done) = (store.clone(), done.clone());
                tokio::spawn(async move { done.send(execute(&store, folder, request).await) });
            }
        });
        let location = location.to_string();
        let mut uploads =
            Self { location, folder, requests, results, in_flight: (0, 0), is_kept: false };
        uploads.put(folder.marker(), Folder::MARKER.to_vec())?;
        uploads.wait_until(0, 0)?;
        Ok(uploads)
    }

    /// Stores an object under the same name in the new folder.
    pub(super) fn copy(&mut self, id: ObjectId, bytes: Vec<u8>) -> Result<(), DataError> {
        self.put(id.in_folder(self.folder).to_string(), bytes)
    }

    fn put(&mut self, name: String, bytes: Vec<u8>) -> Result<(), DataError> {
        self.wait_until(MAX_UPLOADS - 1, MAX_BYTES.saturating_sub(bytes.len()))?;
        self.send(bytes.len(), Request::Put(name, bytes));
        Ok(())
    }

    fn send(&mut self, bytes: usize, request: Request) {
        self.in_flight = (self.in_flight.0 + 1, self.in_flight.1 + bytes);
        // Ignore a send error. The channel cannot be full, because it has space for every upload in
        // flight. If the upload thread has exited, the next `wait_until` returns an error.
        let _ = self.requests.try_send(request);
    }

    /// Waits until at most this many uploads and bytes are in flight.
    fn wait_until(&mut self, count: usize, bytes: usize) -> Result<(), DataError> {
        while self.in_flight.0 > count || (self.in_flight.0 > 0 && self.in_flight.1 > bytes) {
            self.in_flight.0 -= 1;
            let result = self.results.recv().map_err(io::Error::other);
            let size = result.and_then(|it| it.map_err(io::Error::other));
            self.in_flight.1 -=
                size.map_err(|it| DataError::Io(self.location.clone().into(), it))?;
        }
        Ok(())
    }

    fn keep(mut self) -> Folder {
        self.is_kept = true;
        self.folder
    }
}

impl Drop for Uploads {
    fn drop(&mut self) {
        if self.is_kept {
            return;
        }
        while self.wait_until(0, 0).is_err() {}
        self.send(0, Request::DeleteFolder);
        if let Err(error) = self.wait_until(0, 0) {
            tracing::warn!(folder = %self.folder, %error, "cannot clean up a failed restore; delete its folder");
        }
    }
}

async fn execute(store: &Store, folder: Folder, request: Request) -> Result<usize, Error> {
    match request {
        Request::Put(name, bytes) => {
            let bytes = Bytes::from(bytes);
            with_retries(|| store.put(&name, bytes.clone())).await.map(|()| bytes.len())
        }
        Request::DeleteFolder => {
            if let Some(root) = store.location().and_then(Location::as_directory) {
                let removed = std::fs::remove_dir_all(root.join(folder.to_string()));
                let error = removed.err().filter(|it| it.kind() != io::ErrorKind::NotFound);
                return error.map_or(Ok(0), |it| Err(Error::Unreachable(it.to_string())));
            }
            let delete = |it: Listed| async move { store.delete(&it.name).await };
            store
                .list(&folder.to_string())
                .try_for_each_concurrent(MAX_UPLOADS, delete)
                .await
                .map(|()| 0)
        }
    }
}

const OBJECTS_ELSEWHERE: &str = "the objects of its archived rooms are still in the old cluster's archive; pass that \
    location with --archive (by default it was the directory `archive` in the old data directory)";
/// Limits on the uploads in flight. One object may exceed the size limit.
const MAX_UPLOADS: usize = 32;
const MAX_BYTES: usize = 16 << 20;
