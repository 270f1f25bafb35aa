//! Reads the archive's objects for an operator: for backups, verification and discarding. These reads bypass the cache
//! of fetched objects, because they must show what the storage holds.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt as _, stream};
use rollcall_archive::{Error, Store, with_retries};
use rollcall_replica::Users;
use rollcall_replica::archive::{self, Archived, Folder, Kind};
use rollcall_replica::command::Called;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::timeout;

use super::Service;
use crate::backend::Calls;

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
    pub(crate) fn new(service: &Service, users: &Users) -> Self {
        Self { store: service.context.archive.clone(), folder: users.archive_status().folder }
    }

    /// Reads and checks every object of `users`, in any order.
    pub(crate) fn scan(&self, users: &Users) -> impl Stream<Item = Scanned> {
        let space = Arc::new(Semaphore::new(SCAN_BYTES as usize));
        let reads = stream::iter(users.archived()).map(move |stub| {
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

    /// Checks that the folder's marker is readable.
    pub(crate) async fn check_marker(&self, folder: Folder) -> Result<(), String> {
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

/// Keeps sweeps from deleting objects until it is dropped. If the server stops, the suspension expires.
pub(crate) struct Suspension {
    _end: Option<oneshot::Sender<()>>,
}

impl Suspension {
    /// Suspends sweeps, if the cluster has an archive. The objects of any state that is taken afterwards stay.
    pub(crate) async fn begin(service: &Service) -> Result<Self, &'static str> {
        if !service.backend.state().users.uses_archive() {
            return Ok(Self { _end: None });
        }
        let id = getrandom::u64().map_err(|_| "the system's random number generator failed")?;
        let calls = service.backend.calls().clone();
        match calls.call(archive::suspend_sweeps(id, SUSPENSION_MS)).await {
            Ok(Called::Done) => {}
            Ok(_) => return Err("too many backups and verifications are running; retry later"),
            Err(_) => return Err("no leader"),
        }
        let (end, ended) = oneshot::channel();
        tokio::spawn(renew(calls, id, ended));
        Ok(Self { _end: Some(end) })
    }
}

/// A failed renewal is harmless: if a sweep then deletes an object, the reader finds it missing and fails.
async fn renew(calls: Calls, id: u64, mut ended: oneshot::Receiver<()>) {
    while timeout(RENEWAL_INTERVAL, &mut ended).await.is_err() {
        let _ = calls.call(archive::suspend_sweeps(id, SUSPENSION_MS)).await;
    }
    let _ = calls.call(archive::suspend_sweeps(id, 0)).await;
}

/// Limits on the objects that a scan reads ahead. One object may exceed the size limit.
const SCAN_READS: usize = 32;
const SCAN_BYTES: u64 = 16 << 20;
/// How long a suspension lasts without a renewal.
const SUSPENSION_MS: u64 = 120_000;
const RENEWAL_INTERVAL: Duration = Duration::from_secs(20);
