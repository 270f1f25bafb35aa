//! Looks for backups whose history this cluster may lack, for the fault `other_backups`. A start cannot refuse them all (A19).

use std::convert::Infallible;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use rollcall_replica::Database;
use rollcall_replica::archive::Folder;
use rollcall_replica::archiver::Seal;
use tokio::time::sleep;

use crate::backend::Backend;
use crate::context::Context;
use crate::stored_backups;

/// The highest seal of each folder, as last listed.
#[derive(Default)]
pub(crate) struct OtherBackups(Mutex<Vec<Seal>>);

impl OtherBackups {
    /// The folders to report. There are none until this server knows its own.
    pub(crate) fn folders(&self, database: &Database, context: &Context) -> Vec<Folder> {
        let own = database.archive_status();
        let Some(current) = own.folder else { return Vec::new() };
        let is_included = |seal: &&Seal| {
            if seal.id.folder == current {
                return !context.unchecked_start.get().is_some_and(|start| start.lacks(**seal));
            }
            // Only a restore dates an old folder. One that the cluster has left otherwise may be ahead of it.
            let old = own.old_folders.iter().find(|old| old.folder == seal.id.folder);
            old.and_then(|old| old.backup_at_ms).is_some_and(|at_ms| seal.id.taken_at_ms <= at_ms)
        };

        let seals = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let folders = seals.iter().filter(|seal| !is_included(seal)).map(|seal| seal.id.folder);
        folders.filter(|folder| !context.config.tuning.ignore_backups.contains(folder)).collect()
    }

    /// Runs until dropped.
    pub(super) async fn watch(&self, backend: &dyn Backend, context: &Context) -> Infallible {
        let tuning = &context.config.tuning;
        let (Some(store), Some(_)) = (&context.archive, tuning.backup_every_s) else {
            return std::future::pending().await;
        };

        loop {
            // The probe reports an outage.
            let Ok(seals) = stored_backups::find(store).await else {
                sleep(RETRY_INTERVAL).await;
                continue;
            };
            *self.0.lock().unwrap_or_else(PoisonError::into_inner) = seals;

            let is_quiet = self.folders(&backend.state().database, context).is_empty();
            let pause = if is_quiet { QUIET_INTERVAL } else { FAULT_INTERVAL };
            sleep(pause.min(tuning.erase_within() / 4)).await;
        }
    }
}

const QUIET_INTERVAL: Duration = Duration::from_secs(900);
const FAULT_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
