//! Reads the archive's objects for an operator: for backups, verification and discarding. These reads bypass the cache
//! of fetched objects, because they must show what the storage holds.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt as _, stream};
use rollcall_archive::{Error, Store, with_retries};
use rollcall_replica::Database;
use rollcall_replica::archive::{Archived, Folder, Kind, ObjectId};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::Service;
use crate::archive::Storage;

/// Why an object cannot be used.
pub(crate) enum Defect {
    Missing,
    Corrupt,
    /// Nothing is known about the object.
    Unreachable(String),
}

impl fmt::Display for Defect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing => f.write_str("missing"),
            Self::Corrupt => f.write_str("corrupt"),
            Self::Unreachable(cause) => write!(f, "the archive is unreachable: {cause}"),
        }
    }
}

pub(crate) const fn kind_name(kind: Kind) -> &'static str {
    match kind {
        Kind::State => "state",
        Kind::Messages => "messages",
    }
}

/// A server's access to the objects of one state.
#[derive(Clone)]
pub(crate) struct Auditor {
    store: Option<Store>,
    folder: Option<Folder>,
    /// The claim that an outdated copy of the storage lacks.
    claim: Option<ObjectId>,
    storage: Arc<Storage>,
}

/// The result of reading an object. It counts toward the memory limit of its scan until it is dropped.
pub(crate) struct Scanned {
    pub(crate) stub: Archived,
    pub(crate) bytes: Result<Bytes, Defect>,
    _space: OwnedSemaphorePermit,
}

impl Auditor {
    pub(crate) fn new(service: &Service, database: &Database) -> Self {
        let probe = database.archive_probe();
        Self {
            store: service.context.archive.clone(),
            folder: probe.map(|it| it.folder),
            claim: probe.and_then(|it| it.confirmed),
            storage: Arc::clone(&service.archive.storage),
        }
    }

    /// Reads and checks every object of `database`, in any order.
    pub(crate) fn scan(&self, database: &Database) -> impl Stream<Item = Scanned> {
        let space = Arc::new(Semaphore::new(SCAN_BYTES as usize));
        let reads = stream::iter(database.archived()).map(move |stub| {
            let (auditor, space) = (self.clone(), Arc::clone(&space));
            // A task keeps reading while the consumer waits, and would otherwise time out.
            tokio::spawn(async move {
                let space = space.acquire_many_owned(stub.size().min(SCAN_BYTES) as u32).await;
                let _space = space.expect("the semaphore is never closed");
                let bytes = auditor.read_with_retries(&stub).await;
                if !matches!(bytes, Err(Defect::Unreachable(_))) {
                    auditor.storage.losses.note_all(&stub, bytes.is_err()).await;
                }
                Scanned { bytes, stub, _space }
            })
        });
        reads.buffer_unordered(SCAN_READS).map(|it| it.expect("a panic ends the process"))
    }

    /// Reads and checks one object.
    pub(crate) async fn read(&self, stub: &Archived) -> Result<Bytes, Defect> {
        let store = self.store().map_err(Defect::Unreachable)?;
        self.check(stub, store.get(&stub.id().to_string()).await).await
    }

    async fn read_with_retries(&self, stub: &Archived) -> Result<Bytes, Defect> {
        let (store, name) = (self.store().map_err(Defect::Unreachable)?, stub.id().to_string());
        self.check(stub, with_retries(|| store.get(&name)).await).await
    }

    async fn check(&self, stub: &Archived, read: Result<Bytes, Error>) -> Result<Bytes, Defect> {
        match read {
            Ok(bytes) if stub.check(&bytes).is_ok() => Ok(bytes),
            Ok(_) => Err(Defect::Corrupt),
            Err(Error::Unreachable(cause)) => Err(Defect::Unreachable(cause)),
            // The current folder's marker shows that this is the right storage, even if an old folder is gone.
            Err(Error::Missing) => {
                let folder = self.folder.unwrap_or_else(|| stub.id().folder);
                self.check_marker(folder).await.map_err(Defect::Unreachable)?;
                Err(Defect::Missing)
            }
        }
    }

    /// Checks that this server can read the objects of `database`, before a command's own timeout blames the server.
    pub(crate) async fn check_access(&self, database: &Database) -> Result<(), Defect> {
        let Some(folder) = database.archived().next().map(|it| it.id().folder) else {
            return Ok(());
        };
        self.probe(self.folder.unwrap_or(folder)).await.map_err(Defect::Unreachable)
    }

    /// Checks without a long wait that the folder's marker is readable, and for the current folder its claim.
    pub(crate) async fn probe(&self, folder: Folder) -> Result<(), String> {
        timeout(PROBE_TIMEOUT, self.check_marker(folder)).await.unwrap_or_else(|_| Err(late()))
    }

    /// Whether the storage has `folder`, whatever its claims are. Unlike a listing, this takes one request.
    pub(crate) async fn has_folder(&self, folder: Folder) -> Result<bool, String> {
        let marker = folder.marker();
        match timeout(PROBE_TIMEOUT, self.store()?.get(&marker)).await.map_err(|_| late())? {
            Ok(_) => Ok(true),
            Err(Error::Missing) => Ok(false),
            Err(Error::Unreachable(cause)) => Err(cause),
        }
    }

    /// When a cluster last showed that it uses `folder`, in Unix milliseconds. `None` if the folder does not exist.
    pub(crate) async fn last_written_ms(&self, folder: Folder) -> Result<Option<u64>, String> {
        // The marker and the claims are the only objects outside the subfolders.
        let listed = timeout(PROBE_TIMEOUT, self.store()?.list_top(&folder.to_string())).await;
        let listed = listed.map_err(|_| late())?.map_err(|it| it.to_string())?;
        Ok(listed.iter().map(|it| it.modified_ms).max())
    }

    async fn check_marker(&self, folder: Folder) -> Result<(), String> {
        self.require(&folder.marker(), "check the `archive` setting and the storage").await?;
        let Some(claim) = self.claim.filter(|it| it.folder == folder) else { return Ok(()) };
        self.require(&claim.to_string(), "this storage or the cluster's data is an outdated copy")
            .await
    }

    async fn require(&self, name: &str, hint: &str) -> Result<(), String> {
        self.store()?.get(name).await.map(drop).map_err(|error| match error {
            Error::Missing => format!("{name} is missing; {hint}"),
            Error::Unreachable(cause) => cause,
        })
    }

    fn store(&self) -> Result<&Store, String> {
        self.store.as_ref().ok_or_else(|| "this server has no `archive` setting".to_owned())
    }
}

fn late() -> String {
    format!("no response within {} ms", PROBE_TIMEOUT.as_millis())
}

/// Limits on the objects that a scan reads ahead. One object may exceed the size limit.
const SCAN_READS: usize = 32;
const SCAN_BYTES: u64 = 16 << 20;
/// How long a probe waits for the storage. `rollcall status` waits 2 s for its response.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1500);
