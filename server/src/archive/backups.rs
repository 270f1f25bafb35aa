//! What this server knows about the backups in the cluster's folder, for the status and the metrics.

use std::convert::Infallible;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rollcall_replica::archive::Folder;
use rollcall_replica::archiver::Seal;
use tokio::time::{Instant, sleep};

use crate::backend::{ArchiveRole, Backend};
use crate::context::Context;
use crate::runtime::clock;
use crate::stored_backups;
use crate::telemetry::throttled_log::throttled_warn;

#[derive(Default)]
pub(crate) struct Backups(Mutex<Known>);

#[derive(Default)]
struct Known {
    newest: Option<Seal>,
    /// The folder in which this server, as an archiver without `backup_every_s`, has found backups.
    leftover: Option<Folder>,
}

impl Backups {
    /// The age of the newest complete backup.
    pub(crate) fn age(&self) -> Option<Duration> {
        let taken_at_ms = self.known().newest?.id.taken_at_ms;
        // A backup that a wrong clock has dated in the future must not count as recent until then.
        Some(Duration::from_millis(clock::unix_millis().abs_diff(taken_at_ms)))
    }

    /// That age or, without a backup, the server's uptime. `None` if backups are off.
    pub(crate) fn exposure(&self, context: &Context) -> Option<Duration> {
        context.config.tuning.backup_every()?;
        Some(self.age().unwrap_or_else(|| clock::now().since(context.started)))
    }

    /// Whether three backups in a row are missing.
    pub(crate) fn is_overdue(&self, context: &Context) -> bool {
        let Some(every) = context.config.tuning.backup_every() else { return false };
        self.exposure(context).is_some_and(|exposure| exposure > 3 * every + GRACE)
    }

    pub(crate) fn leftover(&self) -> Option<Folder> {
        self.known().leftover
    }

    pub(super) fn note(&self, seal: Seal) {
        self.known().newest = Some(seal);
    }

    /// Lists the folder's backups until it is dropped, which it must be when the role changes.
    pub(super) async fn watch(
        &self,
        backend: &dyn Backend,
        context: &Context,
        role: ArchiveRole,
    ) -> Infallible {
        self.known().leftover = None;
        let tuning = &context.config.tuning;
        if tuning.backup_every_s.is_none() && role != ArchiveRole::Archiver {
            return std::future::pending().await;
        }

        let current = || backend.state().database.archive_probe().map(|probe| probe.folder);
        loop {
            let folder = current();
            if let Some(folder) = folder {
                self.refresh(context, folder).await;
            }

            let period = tuning.erase_within() / 4;
            let pause = match tuning.backup_every() {
                Some(every) if self.age().is_some() => every.min(LIST_INTERVAL),
                Some(every) => every.min(GRACE),
                None if self.leftover().is_some() => period.min(LIST_INTERVAL),
                None => period.max(LIST_INTERVAL),
            };
            let due = Instant::now() + pause;
            while Instant::now() < due && current() == folder {
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    async fn refresh(&self, context: &Context, folder: Folder) {
        let Some(store) = &context.archive else { return };
        let before = self.known().newest;
        // The probe reports an outage, and the known backup ages meanwhile.
        let Ok(catalog) = stored_backups::catalog(store, folder).await else { return };

        let mut known = self.known();
        if context.config.tuning.backup_every_s.is_some() {
            // The archiver may have completed a backup since the listing.
            if known.newest == before {
                known.newest = catalog.newest();
            }
        } else if catalog.is_empty() {
            known.leftover = None;
        } else if known.leftover.replace(folder).is_none() {
            throttled_warn!(context.throttled_log, "archive", "leftover", %folder,
                "the archive has leftover backups; set `backup_every_s` on every server, or delete them");
        }
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The time that a new leader gets for its claim and its first backup.
const GRACE: Duration = Duration::from_secs(10);
const LIST_INTERVAL: Duration = Duration::from_secs(60);
/// How often a server looks for a new folder.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
