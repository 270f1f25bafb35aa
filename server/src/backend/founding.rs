//! Keeps a server with `backup_every_s` from founding an empty cluster beside backups, which would hide a loss (A19).

use std::time::Duration;

use rollcall_archive::Location;
use rollcall_replica::archive::Folder;
use rollcall_replica::consensus::journal::Stored;
use tokio::time::sleep;

use crate::config::{Config, InvalidConfig, archive};
use crate::stored_backups;

/// Whether a server that starts with this state must pass [`check`] before it bootstraps.
pub(super) fn is_guarded(config: &Config, stored: &Stored) -> bool {
    config.tuning.backup_every_s.is_some()
        && stored.log.cluster().is_none()
        && stored.restored.is_none()
}

/// Waits until the archive can be listed, and fails if it has backups that the operator has not named.
pub(super) async fn check(config: &Config) -> Result<(), InvalidConfig> {
    let store = archive::open(config)?.expect("backups need an archive");
    let location = store.location().expect("backups need an explicit archive");
    if let Some(reason) = archive::missing_mount(config, &store) {
        return Err(InvalidConfig { key: "archive", reason });
    }

    let mut pause = FIRST_PAUSE;
    let found = loop {
        match stored_backups::find(&store).await {
            Ok(found) => break found,
            Err(error) => tracing::warn!(%error,
                "cannot look for backups in the archive; waiting before starting a new cluster"),
        }
        sleep(pause).await;
        pause = LONGEST_PAUSE.min(2 * pause);
    };

    let folders: Vec<_> = found.iter().map(|seal| seal.id.folder).collect();
    if folders.iter().all(|folder| config.tuning.ignore_backups.contains(folder)) {
        tracing::info!(%location, ignored = folders.len(), "no backup to restore; starting a new cluster");
        return Ok(());
    }
    Err(refusal(config, location, &folders))
}

fn refusal(config: &Config, location: &Location, folders: &[Folder]) -> InvalidConfig {
    let names = folders.iter().map(Folder::to_string).collect::<Vec<_>>().join(",");
    let (empty, target) = match config.log {
        Some(_) => (
            "log store",
            "one gateway's empty --data-dir, give all gateways a new NAME in --store, and start that one first",
        ),
        None => ("data directory", "this server's --config, or its --id and --data-dir"),
    };
    let choice = if folders.len() > 1 { " --folder FOLDER" } else { "" };
    let reason = format!(
        "{location} has backups, but the {empty} is empty; check that it is the right one. If the data is lost, run \
         `rollcall restore {location}{choice}` with {target}. To start a new, empty \
         cluster instead, pass --ignore-backups {names}"
    );
    InvalidConfig { key: "archive", reason }
}

const FIRST_PAUSE: Duration = Duration::from_millis(500);
const LONGEST_PAUSE: Duration = Duration::from_secs(10);
