//! Refuses to start a server that stores periodic backups (`backup_every_s`) if the backups in the
//! archive have data that the server lacks.
//!
//! A server that had lost its disk would otherwise start empty, and hide the loss (rule A19 in
//! `docs/internals/archive.md`).

use std::time::Duration;

use rollcall_archive::{Error, Location, Store};
use rollcall_replica::Directory;
use rollcall_replica::archive::Folder;
use rollcall_replica::archiver::Seal;
use rollcall_replica::consensus::ids::ClusterId;
use rollcall_replica::consensus::journal::Stored;
use rollcall_storage::backup::last_state_while;
use tokio::time::{sleep, timeout};

use crate::archive::stored_backups::{self, UncheckedStart};
use crate::config::{Config, InvalidConfig, archive};
use crate::context::Context;
use crate::runtime::clock;

/// Whether a server with this stored state must first [`check`] the archive for backups, before it
/// may start a new, empty cluster.
pub(super) fn is_guarded(config: &Config, stored: &Stored) -> bool {
    config.tuning.backup_every_s.is_some()
        && stored.log.cluster().is_none()
        && stored.restored.is_none()
}

/// Waits until the archive can be listed, and fails if it has backups. Backups do not count if the
/// operator has named their folder (their subdirectory or key prefix in the archive) in the setting
/// `ignore_backups`.
pub(super) async fn check(config: &Config) -> Result<(), InvalidConfig> {
    let guard = Guard::open(config)?;
    guard.require_mount()?;
    let seals = persist(|| stored_backups::find(&guard.store)).await;
    guard.permit_empty(&seals)?;
    tracing::info!(location = %guard.location(), ignored = seals.len(), "no backup to restore; starting a new cluster");
    Ok(())
}

/// Compares a server that already has a log with the archive's backups, and fails if they show that
/// it has lost data.
pub(super) async fn check_log(context: &Context, stored: &Stored) -> Result<(), InvalidConfig> {
    let config = &context.config;
    let Some(cluster) = stored.log.cluster() else { return Ok(()) };
    if config.tuning.backup_every_s.is_none() {
        return Ok(());
    }

    let is_single = stored.members().is_some_and(|members| members.count() == 1);
    if let Some(state) = last_state_while(&stored.log, Directory::is_blank) {
        check_blank(config, cluster, &state).await.map_err(|mut refusal| {
            if is_single && !config.members.is_empty() {
                refusal.reason += ". If the other members are running, empty the data directory instead, so that \
                    this server joins them";
            }
            refusal
        })?;
    }
    // Check whether the data directory comes from an old disk image, which shows as a backup that
    // is newer than this server's log. Only a cluster of one server is checked, because a member of
    // a larger cluster may just be lagging behind the others.
    if is_single {
        check_image(context, cluster, stored).await?;
    }
    Ok(())
}

/// Like [`check`], but for an existing cluster that has [no data](Directory::is_blank). It fails if
/// the archive has backups, because the cluster has then probably replaced one that was lost. A
/// cluster that already uses this archive passes the check.
pub(super) async fn check_blank(
    config: &Config,
    cluster: ClusterId,
    state: &Directory,
) -> Result<(), InvalidConfig> {
    let guard = Guard::open(config)?;
    let store = &guard.store;
    let folder = state.database().archive_status().folder;
    let others = persist(|| async {
        if store
            .folders()
            .await?
            .iter()
            .any(|name| folder.is_some_and(|own| *name == own.to_string()))
        {
            return Ok(None);
        }
        let seals = stored_backups::find(store).await?;
        // A cluster stores its objects in its own folder (subdirectory) of the archive, but a
        // server that lags may not know that folder's name yet. So a backup with this cluster's id
        // also counts as proof that the cluster uses this archive.
        Ok(guard.first_of(cluster, &seals).await?.is_none().then_some(seals))
    });

    // A cluster that is only used for presence never stores data, so it looks empty at every start,
    // and each time the archive is searched for other clusters' backups. Such a cluster must be
    // able to restart while the archive is unreachable. So if its revision shows that it has been
    // in use, it waits only briefly for the search, and then starts without the result.
    let others = if folder.is_some() && state.revision() > state.first_revision() {
        timeout(PATIENCE, others).await.unwrap_or_default()
    } else {
        guard.require_mount()?;
        others.await
    };
    others.map_or(Ok(()), |seals| guard.permit_empty(&seals))
}

/// Fails if the archive has a backup with a later log index than the last entry in this server's
/// replicated log. In a cluster of one server, that means that the data directory comes from an old
/// disk image.
async fn check_image(
    context: &Context,
    cluster: ClusterId,
    stored: &Stored,
) -> Result<(), InvalidConfig> {
    let guard = Guard::open(&context.config)?;
    let last = stored.log.last();
    let is_ahead = |seal: &Seal| seal.id.index > last && !guard.ignores(seal.id.folder);
    let listing = timeout(PATIENCE, persist(|| stored_backups::find(&guard.store)));
    let mut seals = listing.await.unwrap_or_default();
    // The check is conclusive only if backups were found and none is ahead of the log. An empty
    // listing proves nothing, because the storage may be unreachable or unmounted. The server then
    // starts anyway, and the comparison is repeated after the start.
    if !seals.is_empty() && !seals.iter().any(is_ahead) {
        return Ok(());
    }
    context.unchecked_start.get_or_init(|| UncheckedStart { last, at_ms: clock::unix_millis() });

    seals.retain(is_ahead);
    let search = timeout(PATIENCE, persist(|| guard.first_of(cluster, &seals)));
    let ahead = search.await.unwrap_or_default();
    let Some(Seal { id, .. }) = ahead else { return Ok(()) };

    let location = guard.location();
    let folder = id.folder;
    let reason = format!(
        "{location} has a backup of this server that is ahead of the data directory (entry {} against {}), as after \
         a return to an old disk image. To continue from the backup, run `rollcall restore {location} --folder \
         {folder}` with --check, then `rollcall readmit --outdated`, and then that restore with --take-over and \
         --keep-tokens or --revoke-tokens, each with this server's \
         --config, or its --id and --data-dir. To give up the newer writes and repeat their sequence numbers instead, \
         pass --ignore-backups {folder}",
        id.index.0, last.0
    );
    Err(InvalidConfig { key: "archive", reason })
}

/// The archive of a starting server.
struct Guard<'a> {
    config: &'a Config,
    store: Store,
}

impl<'a> Guard<'a> {
    fn open(config: &'a Config) -> Result<Self, InvalidConfig> {
        Ok(Self { config, store: archive::open(config)?.expect("backups need an archive") })
    }

    fn location(&self) -> &Location {
        self.store.location().expect("backups need an explicit archive")
    }

    fn ignores(&self, folder: Folder) -> bool {
        self.config.tuning.ignore_backups.contains(&folder)
    }

    fn require_mount(&self) -> Result<(), InvalidConfig> {
        let reason = archive::missing_mount(self.config, &self.store);
        reason.map_or(Ok(()), |reason| Err(InvalidConfig { key: "archive", reason }))
    }

    async fn first_of(&self, cluster: ClusterId, seals: &[Seal]) -> Result<Option<Seal>, Error> {
        for seal in seals.iter().filter(|seal| !self.ignores(seal.id.folder)) {
            if stored_backups::is_of(&self.store, *seal, cluster).await? {
                return Ok(Some(*seal));
            }
        }
        Ok(None)
    }

    fn permit_empty(&self, seals: &[Seal]) -> Result<(), InvalidConfig> {
        let folders: Vec<_> = seals.iter().map(|seal| seal.id.folder).collect();
        if folders.iter().all(|folder| self.ignores(*folder)) {
            return Ok(());
        }
        Err(refusal(self.config, self.location(), &folders))
    }
}

/// Repeats a request until it succeeds.
async fn persist<T, F: Future<Output = Result<T, Error>>>(request: impl Fn() -> F) -> T {
    let mut pause = FIRST_PAUSE;
    loop {
        match request().await {
            Ok(found) => return found,
            Err(error) => tracing::warn!(%error,
                "cannot look for backups in the archive; waiting before the start. The bucket must exist and be reachable"),
        }
        sleep(pause).await;
        pause = LONGEST_PAUSE.min(2 * pause);
    }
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
         `rollcall restore {location}{choice} --take-over --keep-tokens` (or --revoke-tokens TTL) with \
         {target}. To start a new, empty \
         cluster instead, pass --ignore-backups {names}"
    );
    InvalidConfig { key: "archive", reason }
}

const FIRST_PAUSE: Duration = Duration::from_millis(500);
const LONGEST_PAUSE: Duration = Duration::from_secs(10);
/// How long a server that has data waits for the archive.
const PATIENCE: Duration = Duration::from_secs(5);
