//! Requests to the object storage, with their metrics. Tells a damaged object from unreachable storage.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::TryStreamExt as _;
use rollcall_archive::{Error, Listed, Store};
use rollcall_replica::archive::{Archived, Folder, Object, ObjectId};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::Failure;
use crate::context::Context;
use crate::telemetry::throttled_log::throttled_warn;

pub(crate) struct Storage {
    context: Arc<Context>,
    access: Mutex<Option<Result<(), String>>>,
}

impl Storage {
    pub(super) const fn new(context: Arc<Context>) -> Self {
        Self { context, access: Mutex::new(None) }
    }

    /// The result of this server's last read of the current folder's marker. `None` while the archive is unused.
    pub(crate) fn access(&self) -> Option<Result<(), String>> {
        self.access.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Reads the marker of the current folder, if there is one, and records the result.
    pub(super) async fn probe(&self, folder: Option<Folder>) {
        let Some(folder) = folder else { return self.set_access(None) };
        // Storage that hangs fails a request only much later, so report it now and keep waiting.
        let mut read = std::pin::pin!(self.read_marker(folder));
        let access = if let Ok(access) = timeout(PROBE_PATIENCE, &mut read).await {
            access
        } else {
            let error = format!("no response within {} s", PROBE_PATIENCE.as_secs());
            self.set_access(Some(Err(error.clone())));
            throttled_warn!(self.context.throttled_log, "archive", "silence", %error,
                "archive storage is not responding");
            read.await
        };
        self.set_access(Some(access));
    }

    fn set_access(&self, access: Option<Result<(), String>>) {
        *self.access.lock().unwrap_or_else(PoisonError::into_inner) = access;
    }

    /// Fetches, verifies and decodes an object.
    pub(super) async fn fetch(&self, archived: Archived) -> Result<Arc<Object>, Failure> {
        let (id, room) = (archived.id(), archived.room.clone());
        let problem = match self.get(&id.to_string()).await {
            Ok(bytes) => match decode(archived, bytes).await {
                Some(object) => return Ok(object),
                None => "corrupt",
            },
            Err(Error::Missing) if self.read_marker(id.folder).await.is_ok() => "missing",
            Err(_) => return Err(Failure::Unreachable),
        };
        self.context.metrics.archive.damaged.inc();
        throttled_warn!(self.context.throttled_log, "archive_object", room.as_str(), %room, object = %id, problem,
            "cannot read an archived object; run `rollcall archive verify`");
        Err(Failure::Damaged(room))
    }

    async fn read_marker(&self, folder: Folder) -> Result<(), String> {
        let error = match self.get(&folder.marker()).await {
            Ok(marker) if marker == Folder::MARKER => return Ok(()),
            Ok(_) | Err(Error::Missing) => format!("{} is missing or corrupt", folder.marker()),
            Err(error) => return Err(error.to_string()),
        };
        throttled_warn!(self.context.throttled_log, "archive", "marker", %error,
            "cannot read the archive's marker; check the `archive` setting");
        Err(error)
    }

    pub(super) async fn get(&self, name: &str) -> Result<Bytes, Error> {
        self.request("get", async { self.store()?.get(name).await }).await
    }

    pub(super) async fn put(&self, name: &str, bytes: Bytes) -> Result<(), Error> {
        self.request("put", async { self.store()?.put(name, bytes).await }).await
    }

    pub(super) async fn delete(&self, name: &str) -> Result<(), Error> {
        self.request("delete", async { self.store()?.delete(name).await }).await
    }

    pub(super) async fn list(&self, folder: Folder) -> Result<Vec<ObjectId>, Error> {
        let parse = |it: Listed| std::future::ready(Ok(ObjectId::parse(&it.name)));
        let list = async {
            self.store()?.list(&folder.to_string()).try_filter_map(parse).try_collect().await
        };
        self.request("list", list).await
    }

    fn store(&self) -> Result<&Store, Error> {
        let unset = || Error::Unreachable("this server has no `archive` setting".to_owned());
        self.context.archive.as_ref().ok_or_else(unset)
    }

    async fn request<T>(
        &self,
        operation: &'static str,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let started = Instant::now();
        let result = request.await;
        let label = match &result {
            Ok(_) => "ok",
            Err(Error::Missing) => "missing",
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

/// Decodes a large object on a helper thread, because the caller may be on a shard's or the node's.
async fn decode(archived: Archived, bytes: Bytes) -> Option<Arc<Object>> {
    if bytes.len() <= INLINE_BYTES && archived.items() <= INLINE_ITEMS {
        return archived.decode(&bytes).ok();
    }
    spawn_blocking(move || archived.decode(&bytes).ok()).await.expect("decoding does not panic")
}

/// How long a read of the marker may take before the storage counts as unreachable.
const PROBE_PATIENCE: Duration = Duration::from_secs(3);
/// An object within both of these limits takes less time to decode than to pass to another thread and back.
const INLINE_BYTES: usize = 64 * 1024;
const INLINE_ITEMS: usize = 128;
