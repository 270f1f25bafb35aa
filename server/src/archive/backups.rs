//! What this server knows about the cluster's periodic backups in the archive's storage, for the
//! status and the metrics.

use std::convert::Infallible;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rollcall_replica::archive::Folder;
use rollcall_replica::archiver::{IDLE_BACKUP_MS, Seal};
use rollcall_replica::directory::LastChange;
use tokio::time::{Instant, sleep};

use super::stored_backups;
use crate::backend::{ArchiveRole, Backend};
use crate::context::Context;
use crate::runtime::clock;
use crate::telemetry::throttled_log::throttled_warn;

#[derive(Default)]
pub(crate) struct Backups(Mutex<Known>);

#[derive(Default)]
struct Known {
    newest: Option<Seal>,
    /// A backup, and the latest time at which the cluster's state was still the same as in that
    /// backup, in Unix milliseconds.
    ///
    /// An idle cluster stores no new backup (A20), so without this time its last backup would be
    /// reported as overdue.
    unchanged: Option<(Seal, u64)>,
    /// The archive folder in which this server has found backups although `backup_every_s` is not
    /// set. Only the leader or coordinator looks for such leftover backups.
    leftover: Option<Folder>,
    /// The value of `backup_keep_s` that was stored with the earlier backups in the archive, or
    /// `None` until the archive has been listed. It applies if this server does not set
    /// `backup_keep_s`.
    recorded_keep_s: Option<u32>,
}

impl Backups {
    /// The age of the newest complete backup. If the cluster's state stayed unchanged after that
    /// backup was taken, the age counts from the last time that this was confirmed.
    pub(crate) fn age(&self) -> Option<Duration> {
        let known = self.known();
        let newest = known.newest?;
        let unchanged = known.unchanged.filter(|(seal, _)| *seal == newest);
        let at_ms = unchanged.map_or(newest.id.taken_at_ms, |(_, at_ms)| at_ms);
        // The absolute difference is used, because a backup that a wrong clock has dated in the
        // future would otherwise count as fresh until that date.
        Some(Duration::from_millis(clock::unix_millis().abs_diff(at_ms)))
    }

    /// The period whose writes would be lost if all servers lost their data now. It is the newest
    /// backup's age or, without a backup, the server's uptime. `None` if backups are off.
    pub(crate) fn exposure(&self, context: &Context) -> Option<Duration> {
        context.backup_every()?;
        Some(self.age().unwrap_or_else(|| clock::now().since(context.started)))
    }

    /// Whether three backups in a row are missing.
    pub(crate) fn is_overdue(&self, context: &Context) -> bool {
        let Some(every) = context.backup_every() else { return false };
        // A server that has just started does not know yet whether an old backup still has the
        // current state. So it reports no overdue backup during its first backup interval.
        clock::now().since(context.started) > every + GRACE
            && self.exposure(context).is_some_and(|exposure| exposure > 3 * every + GRACE)
    }

    pub(super) fn newest(&self) -> Option<Seal> {
        self.known().newest
    }

    /// For how many seconds a backup that is stored now is kept after a newer one has replaced it,
    /// or 0 if it is not kept.
    pub(crate) fn keep_s(&self, context: &Context) -> Option<u32> {
        context.config.tuning.backup_keep_s.or_else(|| self.known().recorded_keep_s)
    }

    pub(crate) fn leftover(&self) -> Option<Folder> {
        self.known().leftover
    }

    pub(super) fn note(&self, seal: Seal) {
        self.known().newest = Some(seal);
    }

    pub(super) fn confirm(&self, seal: Seal, at_ms: u64) {
        self.known().unchanged = Some((seal, at_ms));
    }

    /// Periodically lists the cluster's backups in the archive's storage. The caller must drop this
    /// future when the server's `ArchiveRole` changes.
    pub(super) async fn watch(
        &self,
        backend: &dyn Backend,
        context: &Context,
        role: ArchiveRole,
    ) -> Infallible {
        self.known().leftover = None;
        let tuning = &context.config.tuning;
        if context.backup_every().is_none() && role != ArchiveRole::Archiver {
            return std::future::pending().await;
        }

        let current = || backend.state().database.archive_probe().map(|probe| probe.folder);
        let follows = || backend.cluster().leader.is_some_and(|leader| leader != context.node());
        loop {
            let folder = current();
            let is_following = follows();
            if let Some(folder) = folder {
                let began_ms = clock::unix_millis();
                let listed = self.refresh(context, folder).await;
                if let Some(seal) = listed.filter(|_| is_following)
                    && seems_unchanged(backend, seal, began_ms).await
                {
                    self.confirm(seal, began_ms);
                }
            }

            let period = tuning.erase_within() / 4;
            let pause = match context.backup_every() {
                Some(every) if self.age().is_some() => every.min(LIST_INTERVAL),
                Some(every) => every.min(GRACE),
                None if self.leftover().is_some() => period.min(LIST_INTERVAL),
                None => period.max(LIST_INTERVAL),
            };
            let due = Instant::now() + pause;
            while Instant::now() < due && current() == folder && (is_following || !follows()) {
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Lists the backups in `folder` of the archive's storage. Returns the newest complete backup,
    /// or `None` if there is none or the listing fails.
    async fn refresh(&self, context: &Context, folder: Folder) -> Option<Seal> {
        let store = context.archive.as_ref()?;
        let before = self.known().newest;
        // A failed listing is ignored, because the periodic check in `probe.rs` already reports
        // outages of the storage. The last known backup stays, and its reported age grows.
        let catalog = stored_backups::catalog(store, folder).await.ok()?;

        let mut known = self.known();
        known.recorded_keep_s = Some(catalog.last_keep_s().unwrap_or(0));
        if context.backup_every().is_some() {
            // Use the listing's newest backup only if `known.newest` has not changed meanwhile. If
            // it has, this server has just completed a backup, which the listing may lack.
            if known.newest == before {
                known.newest = catalog.newest();
            }
        } else if catalog.is_empty() {
            known.leftover = None;
        } else if known.leftover.replace(folder).is_none() {
            throttled_warn!(context.throttled_log, "archive", "leftover", %folder,
                "the archive has leftover backups; set `backup_every_s` on every server, or delete them");
        }
        catalog.newest()
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether, as far as this follower can tell, the replicated state is unchanged since the backup
/// that `seal` identifies was taken.
///
/// A follower that started from a snapshot does not know whether the changes in that snapshot were
/// made before or after the backup. So this can wrongly return true although the backup lacks one
/// of them. Only the leader notices that case.
async fn seems_unchanged(backend: &dyn Backend, seal: Seal, now_ms: u64) -> bool {
    let Ok(directory) = backend.calls().directory().await else { return false };
    let lacks_change = matches!(directory.last_change(), LastChange::At(at) if at > seal.id.index);
    let is_recent = now_ms.abs_diff(seal.id.taken_at_ms) < IDLE_BACKUP_MS;
    is_recent && !lacks_change && seal.id.index <= directory.applied()
}

/// The time that a new leader gets to test the storage and store its first backup, before backups
/// are reported as overdue.
const GRACE: Duration = Duration::from_secs(10);
const LIST_INTERVAL: Duration = Duration::from_secs(60);
/// How often a server checks whether the cluster has switched to another archive folder, whose
/// backups it must then list.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
