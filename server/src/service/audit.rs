//! Reads the archive's objects for an operator: for backups, verification and discarding. These reads bypass the cache
//! of fetched objects, because they must show what the storage holds.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt as _, stream};
use rollcall_archive::{Error, Store, with_retries};
use rollcall_replica::Database;
use rollcall_replica::archive::{Archived, Folder, Kind};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::Service;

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
}

/// The result of reading an object. It counts toward the memory limit of its scan until it is dropped.
pub(crate) struct Scanned {
    pub(crate) stub: Archived,
    pub(crate) bytes: Result<Bytes, Defect>,
    _space: OwnedSemaphorePermit,
}

impl Auditor {
    pub(crate) fn new(service: &Service, database: &Database) -> Self {
        Self { store: service.context.archive.clone(), folder: database.archive_status().folder }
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
                Scanned { bytes: auditor.read_with_retries(&stub).await, stub, _space }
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

    /// Checks that the folder's marker is readable without a long wait.
    pub(crate) async fn probe(&self, folder: Folder) -> Result<(), String> {
        let late = |_| Err(format!("no response within {} ms", PROBE_TIMEOUT.as_millis()));
        timeout(PROBE_TIMEOUT, self.check_marker(folder)).await.unwrap_or_else(late)
    }

    async fn check_marker(&self, folder: Folder) -> Result<(), String> {
        let marker = folder.marker();
        self.store()?.get(&marker).await.map(drop).map_err(|error| match error {
            Error::Missing => {
                format!("{marker} is missing; check the `archive` setting and the storage")
            }
            Error::Unreachable(cause) => cause,
        })
    }

    fn store(&self) -> Result<&Store, String> {
        self.store.as_ref().ok_or_else(|| "this server has no `archive` setting".to_owned())
    }
}

/// Limits on the objects that a scan reads ahead. One object may exceed the size limit.
const SCAN_READS: usize = 32;
const SCAN_BYTES: u64 = 16 << 20;
/// How long a probe waits for the storage. `rollcall status` waits 2 s for its response.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1500);
