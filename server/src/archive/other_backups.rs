//! Looks for backups in the archive that may hold history which this cluster lacks, and reports
//! them as the fault `other_backups`.
//!
//! A server that finds such backups when it starts refuses to run, so that it does not hide a loss
//! of data (A19). That check cannot find all of them, for example while the storage is down, so
//! this module keeps looking.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use rollcall_archive::Store;
use rollcall_replica::Database;
use rollcall_replica::archive::Folder;
use rollcall_replica::archiver::Seal;
use rollcall_replica::consensus::ids::ClusterId;
use tokio::time::sleep;

use super::stored_backups;
use crate::backend::Backend;
use crate::context::Context;

#[derive(Default)]
pub(crate) struct OtherBackups(Mutex<Listed>);

#[derive(Default)]
struct Listed {
    /// For each folder in the archive's storage, the backup that reaches furthest in the replicated
    /// log. A backup is identified by its *seal*, the object that marks it as complete.
    seals: Vec<Seal>,
    /// The folders that this cluster incarnation has used, including those that it left through
    /// `rollcall archive new-folder`.
    own_folders: BTreeSet<Folder>,
}

impl OtherBackups {
    /// The folders whose backups may have data that this cluster lacks. The list is empty until
    /// this server knows its own folder.
    pub(crate) fn folders(&self, database: &Database, context: &Context) -> Vec<Folder> {
        // A rehearsal (a test restore) reports no backups, because the original cluster still runs
        // and is expected to keep storing newer ones.
        if database.is_rehearsal() {
            return Vec::new();
        }

        let own = database.archive_status();
        let Some(current) = own.folder else { return Vec::new() };
        let listed = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_included = |seal: &&Seal| {
            if seal.id.folder == current || listed.own_folders.contains(&seal.id.folder) {
                return !context.unchecked_start.get().is_some_and(|start| start.lacks(**seal));
            }
            // A backup of an earlier cluster incarnation may have data that this cluster lacks.
            // That is ruled out only if this cluster was restored from that backup, or from a later
            // one in the same archive folder.
            let old = own.old_folders.iter().find(|old| old.folder == seal.id.folder);
            old.and_then(|old| old.backup_at_ms).is_some_and(|at_ms| seal.id.taken_at_ms <= at_ms)
        };

        let folders =
            listed.seals.iter().filter(|seal| !is_included(seal)).map(|seal| seal.id.folder);
        folders.filter(|folder| !context.config.tuning.ignore_backups.contains(folder)).collect()
    }

    /// Runs until dropped.
    pub(super) async fn watch(&self, backend: &dyn Backend, context: &Context) -> Infallible {
        let tuning = &context.config.tuning;
        let (Some(store), Some(_)) = (&context.archive, tuning.backup_every_s) else {
            return std::future::pending().await;
        };

        // Wait until this cluster has its own folder in the archive's storage. Before that, its
        // backups cannot be distinguished from those of other clusters.
        while backend.state().database.archive_probe().is_none() {
            sleep(POLL_INTERVAL).await;
        }

        loop {
            // A failed listing is retried without a warning, because the periodic check in
            // `probe.rs` reports outages of the storage.
            let Ok(seals) = stored_backups::find(store).await else {
                sleep(RETRY_INTERVAL).await;
                continue;
            };
            let own_folders = self.own_folders(backend, store, &seals).await;
            *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Listed { seals, own_folders };

            let is_quiet = self.folders(&backend.state().database, context).is_empty();
            let pause = if is_quiet { QUIET_INTERVAL } else { FAULT_INTERVAL };
            sleep(pause.min(tuning.erase_within() / 4)).await;
        }
    }

    /// The folders in the archive's storage that this cluster incarnation has written to: its
    /// current folder, and each earlier one that holds a backup with this cluster's id.
    async fn own_folders(
        &self,
        backend: &dyn Backend,
        store: &Store,
        seals: &[Seal],
    ) -> BTreeSet<Folder> {
        let status = backend.state().database.archive_status();
        let cluster = ClusterId(u64::from_str_radix(&backend.cluster().id, 16).unwrap_or_default());
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner).own_folders.clone();

        let mut own = BTreeSet::from_iter(status.folder);
        for old in status.old_folders.iter().filter(|old| old.backup_at_ms.is_none()) {
            let Some(seal) = seals.iter().find(|seal| seal.id.folder == old.folder) else {
                continue;
            };
            let is_own = known.contains(&old.folder)
                || stored_backups::is_of(store, *seal, cluster).await.unwrap_or(false);
            own.extend(is_own.then_some(old.folder));
        }
        own
    }
}

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const QUIET_INTERVAL: Duration = Duration::from_secs(900);
const FAULT_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
