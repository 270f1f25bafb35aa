//! Sends requests to the archive's object storage, and records their metrics. When a read fails, it
//! decides whether the object is damaged or the storage is unreachable.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::TryStreamExt as _;
use rollcall_archive::{Error, Listed, Store};
use rollcall_replica::archive::{Archived, Condition, Folder, Object, ObjectId, Probe};
use rollcall_replica::archiver::{Catalog, Reply, Seal};
use rollcall_storage::backup::ObjectLister;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::Failure;
use super::losses::Losses;
use super::stored_backups;
use crate::backend::Backend;
use crate::context::Context;
use crate::telemetry::throttled_log::throttled_warn;

pub(crate) struct Storage {
    pub(super) context: Arc<Context>,
    backend: Arc<dyn Backend>,
    access: Mutex<Option<Result<(), String>>>,
    pub(crate) losses: Losses,
}

/// Whether a request to the storage is expected to succeed. That decides whether its failure is
/// logged and counted as an error of the storage.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Expected {
    Success,
    /// This object may be unreadable while the storage works. A failed read is therefore not logged
    /// or counted as an error of the storage, which would raise the alert for an outage.
    Unreadable,
}

impl Storage {
    pub(super) fn new(context: Arc<Context>, backend: Arc<dyn Backend>) -> Self {
        Self { context, backend, access: Mutex::new(None), losses: Losses::new() }
    }

    /// The result of this server's last periodic check that the archive's storage is reachable and
    /// is this cluster's. `None` while the archive is unused.
    pub(crate) fn access(&self) -> Option<Result<(), String>> {
        self.access.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn set_access(&self, access: Option<Result<(), String>>) {
        *self.access.lock().unwrap_or_else(PoisonError::into_inner) = access;
    }

    /// Checks that the storage is this cluster's, and no outdated copy of it.
    pub(super) async fn check(&self, probe: Probe) -> Result<(), String> {
        let expected = probe.confirmed.map_or(Expected::Success, |_| Expected::Unreadable);
        match self.read(&probe.folder.marker(), expected).await {
            // Each folder in the storage has a marker object that identifies it. The marker is the
            // folder's oldest object, so a bucket's lifecycle rule moves it to cold storage first,
            // where it may be unreadable. Tolerate that, because reading a recent test object
            // (canary) below is enough to identify the storage.
            Err(Error::Unreachable(_)) if probe.confirmed.is_some() => {}
            read => self.check_marker(probe.folder, read)?,
        }
        let Some(canary) = probe.confirmed else { return Ok(()) };
        let error = match self.get(&canary.to_string()).await {
            Ok(_) => return Ok(()),
            Err(Error::Missing) => format!("{canary} is missing"),
            Err(error) => return Err(error.to_string()),
        };
        throttled_warn!(self.context.throttled_log, "archive", "canary", %error,
            "the archive's storage is not current; run `rollcall status`");
        Err(error)
    }

    /// Whether an object that the storage does not find in `folder` is really lost. That cannot be
    /// concluded if this server reads an outdated copy of the storage, or storage without that
    /// folder.
    async fn is_authoritative(&self, folder: Folder) -> bool {
        let probe = self.backend.state().database.archive_probe();
        if let Some(probe) = probe
            && self.check(probe).await.is_err()
        {
            return false;
        }
        probe.is_some_and(|it| it.folder == folder) || self.read_marker(folder).await.is_ok()
    }

    /// Fetches, verifies and decodes an object.
    pub(super) async fn fetch(&self, archived: Archived) -> Result<Arc<Object>, Failure> {
        let (id, room) = (archived.id(), archived.room.clone());
        let name = id.to_string();
        let read = if archived.is_unreadable() {
            timeout(UNREADABLE_TIMEOUT, self.read(&name, Expected::Unreadable))
                .await
                .map_err(|_| Failure::Unreachable)?
        } else {
            self.get(&name).await
        };
        let problem = match read {
            Ok(bytes) => match decode(archived.clone(), bytes).await {
                Some(object) => {
                    self.losses.note(&archived, Condition::Intact);
                    return Ok(object);
                }
                None => "corrupt",
            },
            Err(Error::Missing) if self.is_authoritative(id.folder).await => "missing",
            Err(Error::Missing) => return Err(Failure::Unreachable),
            Err(_) => {
                self.losses.note(&archived, Condition::Unreadable);
                return Err(Failure::Unreachable);
            }
        };
        self.context.metrics.archive.damaged.inc();
        self.losses.note(&archived, Condition::Lost);
        throttled_warn!(self.context.throttled_log, "archive_object", room.as_str(), %room, object = %id, problem,
            "cannot read an archived object; run `rollcall archive verify`");
        Err(Failure::Damaged(room))
    }

    pub(super) fn log_unreadable(&self, archived: &Archived, error: &Error) {
        throttled_warn!(self.context.throttled_log, "archive_object", archived.room.as_str(), room = %archived.room,
            object = %archived.id(), %error, "an archived object is unreadable; run `rollcall archive verify`");
    }

    async fn read_marker(&self, folder: Folder) -> Result<(), String> {
        self.check_marker(folder, self.get(&folder.marker()).await)
    }

    fn check_marker(&self, folder: Folder, read: Result<Bytes, Error>) -> Result<(), String> {
        let error = match read {
            Ok(marker) if marker == Folder::MARKER => return Ok(()),
            Ok(_) | Err(Error::Missing) => format!("{} is missing or corrupt", folder.marker()),
            Err(error) => return Err(error.to_string()),
        };
        throttled_warn!(self.context.throttled_log, "archive", "marker", %error,
            "cannot read the archive's marker; check the `archive` setting");
        Err(error)
    }

    pub(super) async fn get(&self, name: &str) -> Result<Bytes, Error> {
        self.read(name, Expected::Success).await
    }

    pub(super) async fn read(&self, name: &str, expected: Expected) -> Result<Bytes, Error> {
        self.request("get", expected, async { self.store()?.get(name).await }).await
    }

    pub(super) async fn put(&self, name: &str, bytes: Bytes) -> Result<(), Error> {
        self.request("put", Expected::Success, async { self.store()?.put(name, bytes).await }).await
    }

    pub(super) async fn delete(&self, name: &str) -> Result<(), Error> {
        self.request("delete", Expected::Success, async { self.store()?.delete(name).await }).await
    }

    pub(super) async fn list(&self, folder: Folder) -> Result<Reply, Error> {
        let list = async {
            let mut listing = self.store()?.list(&folder.to_string());
            let mut objects = Vec::new();
            let mut others = Vec::new();
            while let Some(Listed { name, .. }) = listing.try_next().await? {
                match ObjectId::parse(&name) {
                    Some(id) => objects.push(id),
                    None => others.push(name),
                }
            }
            Ok(Reply::listed(folder, objects, &others))
        };
        self.request("list", Expected::Success, list).await
    }

    pub(super) async fn list_canaries(&self, folder: Folder) -> Result<Vec<ObjectId>, Error> {
        let list = async { self.store()?.list_top(&folder.to_string()).await };
        let listed = self.request("list", Expected::Success, list).await?;
        Ok(listed.iter().filter_map(|object| ObjectId::parse(&object.name)).collect())
    }

    pub(super) async fn list_backups(&self, folder: Folder) -> Result<Catalog, Error> {
        let list = async { stored_backups::catalog(self.store()?, folder).await };
        self.request("list", Expected::Success, list).await
    }

    /// The archived objects to which a backup refers. `None` if one of the backup's files is
    /// unavailable or damaged.
    pub(super) async fn objects_of(&self, seal: Seal) -> Option<Vec<ObjectId>> {
        let mut lister = ObjectLister::new(&seal.name());
        for name in seal.part_names() {
            lister.push(&self.get(&name).await.ok()?).ok()?;
        }
        lister.finish().ok()
    }

    fn store(&self) -> Result<&Store, Error> {
        let unset = || Error::Unreachable("this server has no `archive` setting".to_owned());
        self.context.archive.as_ref().ok_or_else(unset)
    }

    async fn request<T>(
        &self,
        operation: &'static str,
        expected: Expected,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let started = Instant::now();
        let _waiting = self.context.metrics.archive.begin(operation);
        let result = request.await;
        let label = match &result {
            Ok(_) => "ok",
            Err(Error::Missing) => "missing",
            Err(_) if expected == Expected::Unreadable => "unreadable",
            Err(error) => {
                throttled_warn!(self.context.throttled_log, "archive", operation, operation, %error,
                    "archive storage request failed");
                "error"
            }
        };
        self.context.metrics.archive.requested(operation, label, started.elapsed());
        result
    }
}

/// Decodes an archived object. A large one is decoded on a helper thread, because the caller's
/// thread may also serve clients or run replication.
async fn decode(archived: Archived, bytes: Bytes) -> Option<Arc<Object>> {
    if bytes.len() <= INLINE_BYTES && archived.items() <= INLINE_ITEMS {
        return archived.decode(&bytes).ok();
    }
    spawn_blocking(move || archived.decode(&bytes).ok()).await.expect("decoding does not panic")
}

/// How long a client's read waits for an object that is known to be unreadable. Only a limited
/// number of fetches run at once, and such objects must not occupy all of them. The archiver waits
/// longer when it reads these objects itself.
const UNREADABLE_TIMEOUT: Duration = Duration::from_secs(1);
/// An object with at most `INLINE_BYTES` bytes and `INLINE_ITEMS` items is decoded on the caller's
/// thread, because that is quicker than passing it to another thread and back.
const INLINE_BYTES: usize = 64 * 1024;
const INLINE_ITEMS: usize = 128;
