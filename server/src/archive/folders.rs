//! Describes the folders in the archive's storage that this cluster does not write to: its own old
//! ones, and those of other clusters.
//!
//! Each cluster incarnation writes to a folder of its own. A server that starts on an empty data
//! directory founds a new cluster, so its missing history is then in another cluster's folder.

use std::convert::Infallible;
use std::future::{pending, ready};
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use rollcall_archive::{Error, Listed, Store};
use rollcall_replica::archive::{Folder, ObjectId, OldFolder, Status};
use rollcall_replica::archiver::{Catalog, Seal};
use serde::Serialize;
use tokio::time::{Instant, sleep, timeout_at};

use super::is_in_use;
use super::stored_backups;
use crate::backend::Backend;
use crate::context::Context;

/// Lists folders of the archive's storage, with one deadline for all requests. Whatever the storage
/// has not delivered by then is reported as unknown.
pub(crate) struct Folders<'a> {
    context: &'a Context,
    deadline: Instant,
}

/// A folder of the archive's storage, as `GET /archive` reports it. Each cluster incarnation writes
/// to a folder of its own.
#[derive(Serialize)]
pub(crate) struct Described {
    folder: String,
    /// The time since a cluster last used the folder, judged by its newest canary: an empty object
    /// that a running cluster stores regularly to test the storage.
    idle_ms: Option<u64>,
}

/// An archive folder that this cluster used before a restore or `rollcall archive new-folder`, as
/// `GET /archive` reports it.
#[derive(Serialize)]
pub(crate) struct DescribedOld {
    #[serde(flatten)]
    described: Described,
    objects: usize,
    backup_at_ms: Option<u64>,
    /// Whether data was written to the folder after the backup that this cluster was restored from.
    /// `None` if there is no such backup, or the storage did not respond.
    written_after_backup: Option<bool>,
    has_backups: bool,
    /// Whether this earlier archive folder must not be deleted yet, because a restore could still
    /// need it. That is so while a backup in the current folder refers to objects in earlier
    /// folders, or while a cluster that needs backups has none in its current folder.
    awaits_backup: bool,
}

impl<'a> Folders<'a> {
    pub(crate) fn within(time: Duration, context: &'a Context) -> Self {
        Self { context, deadline: Instant::now() + time }
    }

    /// Describes the archive folders that this cluster wrote to before its current one. A folder is
    /// left out if it has been deleted and no archived room needs it.
    pub(crate) async fn old(&self, status: &Status) -> Vec<DescribedOld> {
        let current = match status.folder {
            Some(folder) if !status.old_folders.is_empty() => {
                self.catalog(folder).await.unwrap_or_default()
            }
            _ => Catalog::default(),
        };
        let kept = if current.longest_keep_s() > 0 { usize::MAX } else { 1 };
        let neediest = current.complete().take(kept).max_by_key(|seal| seal.old_objects);

        let described = status.old_folders.iter().map(|old| self.describe_old(*old, neediest));
        join_all(described).await.into_iter().flatten().collect()
    }

    /// Describes an archive folder that this cluster wrote to earlier. Returns `None` if it has
    /// been deleted and is no longer needed.
    ///
    /// `own` is one of the backups in the cluster's current folder: the one that depends on the
    /// most objects in earlier folders.
    async fn describe_old(&self, old: OldFolder, own: Option<Seal>) -> Option<DescribedOld> {
        let OldFolder { folder, objects, backup_at_ms } = old;
        let canary_ms = match self.last_canary_ms(folder).await {
            Ok(None) if objects == 0 => return None,
            listed => listed.ok().flatten(),
        };
        let catalog = self.catalog(folder).await;
        let last_seal = catalog.as_ref().ok().and_then(|catalog| catalog.seals().next());
        let written_after_backup = match canary_ms.zip(backup_at_ms) {
            Some((_, at_ms)) if last_seal.is_some_and(|seal| seal.id.taken_at_ms == at_ms) => {
                self.has_data_after(folder, at_ms).await.ok()
            }
            Some((canary_ms, at_ms)) => self.is_written_after(folder, canary_ms, at_ms).await.ok(),
            None => None,
        };

        let has_backups = catalog.as_ref().is_ok_and(|catalog| !catalog.is_empty());
        // A rehearsal is a test restore while the original cluster may still run. Its old folder
        // belongs to that original cluster, so no backup of the rehearsal would make the folder
        // deletable.
        let is_rehearsal = self.context.is_rehearsal();
        let needs_backup = !is_rehearsal && (has_backups || self.context.backup_every().is_some());
        let awaits_backup = own.map_or(needs_backup, |seal| seal.old_objects > 0);

        // If this archive folder must not be deleted, do not report how long it has been unused.
        // Every release of `rollcall status` suggests deleting a folder only if that time is
        // reported. Leaving it out therefore keeps even old releases from suggesting the deletion.
        let is_kept = awaits_backup || is_rehearsal || catalog.is_err();
        let described = self.describe(folder, if is_kept { None } else { canary_ms });
        Some(DescribedOld {
            described,
            objects,
            backup_at_ms,
            written_after_backup,
            has_backups,
            awaits_backup,
        })
    }

    pub(crate) async fn catalog(&self, folder: Folder) -> Result<Catalog, Error> {
        self.in_time(stored_backups::catalog(self.store()?, folder)).await
    }

    /// The folders that other clusters have created in the archive's storage. The list is empty
    /// until this server knows which folders belong to its own cluster.
    pub(crate) async fn others(&self, backend: &dyn Backend) -> Result<Vec<Described>, Error> {
        if self.context.archive.is_none() || !knows_own_folders(backend, self.context) {
            return Ok(Vec::new());
        }
        let names = self.in_time(self.store()?.folders()).await?;
        let own = backend.state().database.archive_status();
        let is_own = |folder: &Folder| {
            own.folder == Some(*folder) || own.old_folders.iter().any(|old| old.folder == *folder)
        };
        let folders = names
            .into_iter()
            .filter_map(|name| Folder::parse(&name))
            .filter(|folder| !is_own(folder));
        let described = stream::iter(folders.take(MAX_OTHERS)).map(|folder| self.other(folder));
        Ok(described.buffered(LISTED_AT_ONCE).filter_map(ready).collect().await)
    }

    async fn other(&self, folder: Folder) -> Option<Described> {
        let canary_ms = self.last_canary_ms(folder).await.transpose()?;
        Some(self.describe(folder, canary_ms.ok()))
    }

    fn describe(&self, folder: Folder, canary_ms: Option<u64>) -> Described {
        let now_ms = self.context.time.earliest_ms();
        let idle_ms = canary_ms.map(|canary_ms| now_ms.saturating_sub(canary_ms));
        Described { folder: folder.to_string(), idle_ms }
    }

    /// When a cluster last showed that it uses `folder`, in Unix milliseconds. `None` if the folder
    /// does not exist.
    async fn last_canary_ms(&self, folder: Folder) -> Result<Option<u64>, Error> {
        // List only the folder's top level. It holds just the marker object, and the empty test
        // objects (canaries) that a running cluster stores regularly.
        let listed = self.in_time(self.store()?.list_top(&folder.to_string())).await?;
        Ok(listed.iter().map(|object| object.modified_ms).max())
    }

    /// Whether any object was written to this archive folder after `at_ms`.
    ///
    /// A running cluster regularly stores a test object, and `canary_ms` is the time of the last
    /// one, so comparing the two times is usually enough. If `canary_ms` is only shortly before
    /// `at_ms`, other objects may be newer, so the whole folder is listed.
    async fn is_written_after(
        &self,
        folder: Folder,
        canary_ms: u64,
        at_ms: u64,
    ) -> Result<bool, Error> {
        if !(at_ms.saturating_sub(CANARY_LAG_MS)..=at_ms).contains(&canary_ms) {
            return Ok(canary_ms > at_ms);
        }
        self.has_object(folder, |object| object.modified_ms > at_ms).await
    }

    /// Whether archived room data was written to the folder after `at_ms`, the time of its last
    /// periodic backup.
    ///
    /// The backup's own files and its test object (canary) are ignored, because they are always
    /// written after that time.
    async fn has_data_after(&self, folder: Folder, at_ms: u64) -> Result<bool, Error> {
        let is_data = |name: &str| ObjectId::parse(name).is_some_and(|id| !id.is_canary());
        self.has_object(folder, |object| object.modified_ms > at_ms && is_data(&object.name)).await
    }

    async fn has_object(
        &self,
        folder: Folder,
        matches: impl Fn(&Listed) -> bool,
    ) -> Result<bool, Error> {
        let objects = self.store()?.list(&folder.to_string());
        self.in_time(objects.try_any(|object| ready(matches(&object)))).await
    }

    async fn in_time<T>(
        &self,
        listing: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let late = || Error::Unreachable("the listing timed out".to_owned());
        // Check the deadline first, because `timeout_at` would start the request even after the
        // deadline.
        if self.deadline <= Instant::now() {
            return Err(late());
        }
        timeout_at(self.deadline, listing).await.map_err(|_| late())?
    }

    fn store(&self) -> Result<&Store, Error> {
        self.context.archive.as_ref().ok_or(Error::Missing)
    }
}

/// Logs the folders of other clusters once, and then waits until it is dropped.
pub(super) async fn log_others(backend: &dyn Backend, context: &Context) -> Infallible {
    while !knows_own_folders(backend, context) {
        sleep(POLL_INTERVAL).await;
    }
    let others = loop {
        match Folders::within(LOG_TIMEOUT, context).others(backend).await {
            Ok(others) => break others,
            // Retry without a warning, because the periodic check in `probe.rs` already reports the
            // outage of the storage.
            Err(_) if backend.uses_archive() => sleep(LOG_TIMEOUT).await,
            // Give up, because the storage of an unused archive may be gone for good.
            Err(_) => break Vec::new(),
        }
    };
    if !others.is_empty() {
        let names: Vec<_> = others.into_iter().map(|other| other.folder).collect();
        tracing::warn!(folders = %names.join(","),
            "the archive has folders of other clusters; if history is missing, check the data directory or log store");
    }
    pending().await
}

/// Whether this server can distinguish its own cluster's folders in the archive's storage from
/// other clusters'.
///
/// At first it may mistake its own for another's: a new folder exists in the storage before the
/// replicated log records it, and a starting server may not have caught up with the log.
fn knows_own_folders(backend: &dyn Backend, context: &Context) -> bool {
    let is_current = backend.is_in_contact();
    let database = &backend.state().database;
    database.has_archive_folder()
        || is_current && database.has_rules() && !is_in_use(database, context)
}

/// How much newer than a folder's last canary its other objects can be. A canary is an empty test
/// object, which a running archiver stores at least every minute.
const CANARY_LAG_MS: u64 = 120_000;
const MAX_OTHERS: usize = 256;
const LISTED_AT_ONCE: usize = 16;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const LOG_TIMEOUT: Duration = Duration::from_secs(30);
