//! The archive's own thread. On the leader or coordinator, it runs the tasks that the [`Archiver`]
//! state machine requests, and makes no decisions itself.
//!
//! On every server, it also tests the archive's storage, records which archived objects are lost,
//! and removes unused objects from the cache.

use std::convert::Infallible;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use rollcall_archive::Error;
use rollcall_replica::archive::Condition;
use rollcall_replica::archiver::{
    Abandonment, Archiver, BackupTask, Notice, Reply, Servers, Task, Voter,
};
use rollcall_shared::wire::MemberState;
use tokio::time::{Instant, sleep, timeout};

use super::captures::Occasion;
use super::storage::Expected;
use super::{Archive, folders, is_in_use, losses, probe};
use crate::backend::{ArchiveRole, Backend, HAND_OVER_TIMEOUT};
use crate::context::{Context, VERSION};
use crate::runtime::clock;
use crate::telemetry::throttled_log::throttled_warn;

/// When this server's archiver last completed a sweep for unused objects, or else when the archiver
/// started, in monotonic milliseconds. It is 0 if this server runs no archiver.
#[derive(Default)]
pub(crate) struct Sweeps(AtomicU64);

impl Sweeps {
    pub(crate) fn age(&self) -> Option<Duration> {
        let at_ms = self.0.load(Ordering::Relaxed);
        (at_ms > 0).then(|| Duration::from_millis(clock::monotonic_millis().saturating_sub(at_ms)))
    }
}

/// Runs until dropped. Without an archive it only waits.
pub(crate) async fn run(archive: &Archive, backend: &dyn Backend, context: &Context) -> Infallible {
    tokio::select! {
        never = follow_roles(archive, backend, context) => never,
        never = losses::run(&archive.storage, backend) => never,
        never = archive.other_backups.watch(backend, context) => never,
    }
}

async fn follow_roles(archive: &Archive, backend: &dyn Backend, context: &Context) -> Infallible {
    let mut roles = backend.calls().archive_role();
    loop {
        let role = *roles.borrow_and_update();
        archive.sweeps.0.store(0, Ordering::Relaxed);
        archive.needs_reserve.store(false, Ordering::Relaxed);
        if role == ArchiveRole::Unused {
            archive.storage.set_access(None);
        }
        // Look in the storage for the data of other clusters even if the archive is configured but
        // no room rule uses it. This server may have lost its data directory, and with it the rules
        // that used the archive. Its earlier data then looks like another cluster's.
        let is_only_configured = role == ArchiveRole::Unused && context.config.archive().is_some();
        let logs_folders = role == ArchiveRole::Archiver || is_only_configured;
        tokio::select! {
            Ok(()) = roles.changed() => {}
            never = drive(archive, backend, context), if role == ArchiveRole::Archiver => match never {},
            never = super::rules::watch(backend, context), if role == ArchiveRole::Archiver => match never {},
            never = super::reductions::watch(&archive.estimates, backend, context), if role != ArchiveRole::Unused => match never {},
            never = probe::run(&archive.storage, backend, context), if role != ArchiveRole::Unused => match never {},
            never = folders::log_others(backend, context), if logs_folders => match never {},
            never = archive.backups.watch(backend, context, role) => match never {},
            never = expire(archive, backend, role) => match never {},
        }
    }
}

async fn drive(archive: &Archive, backend: &dyn Backend, context: &Context) -> Infallible {
    // `RandomState` is seeded by the operating system.
    let seed = RandomState::new().hash_one(context.node());
    let tuning = &context.config.tuning;
    let mut archiver = Archiver::new(seed, tuning.erase_within())
        .with_backups(context.backup_every())
        .with_retention(tuning.backup_keep_s);
    let (mut tasks, started_ms) = (FuturesUnordered::new(), clock::monotonic_millis());
    let mut servers_due = Instant::now();
    loop {
        if servers_due <= Instant::now() {
            archiver.set_servers(servers(backend, context));
            servers_due = Instant::now() + SERVERS_INTERVAL;
        }
        let state = backend.state();
        archiver.set_date(context.time.date());
        archiver.set_shortage(context.memory.shortage());
        archiver.set_spare_memory(spare_memory(archive, context));
        archiver.set_surplus(context.memory.surplus(state.database.stored_bytes()));
        while let Some((id, task)) = archiver.poll(clock::monotonic_millis(), &state.database) {
            let expected =
                if archiver.is_recheck(id) { Expected::Unreadable } else { Expected::Success };
            tasks.push(async move { (id, execute(archive, backend, task, expected).await) });
        }
        archive.needs_reserve.store(archiver.needs_reserve(), Ordering::Relaxed);
        archive.final_backup.relay(&mut archiver);
        let is_used = is_in_use(&state.database, context);
        drop(state);
        while let Some(notice) = archiver.poll_notice() {
            log(context, &notice);
            match notice {
                Notice::Damaged(archived) => {
                    archive.storage.losses.note(&archived, Condition::Lost)
                }
                Notice::Unreadable(archived) => {
                    archive.storage.losses.note(&archived, Condition::Unreadable)
                }
                Notice::Resigned => _ = timeout(HAND_OVER_TIMEOUT, backend.hand_over()).await,
                Notice::BackedUp(seal) => archive.backups.note(seal),
                Notice::BackupUnchanged(seal, at_ms) => archive.backups.confirm(seal, at_ms),
                _ => {}
            }
        }
        // If the archive was turned off, store 0, so that the metric for the time since unused
        // objects were last deleted stays at 0. The operator may have removed the storage, and the
        // deletions that then fail must not raise an alert.
        let swept_at_ms = if is_used { archiver.swept_at_ms().unwrap_or(started_ms) } else { 0 };
        archive.sweeps.0.store(swept_at_ms, Ordering::Relaxed);
        tokio::select! {
            Some((id, reply)) = tasks.next() => archiver.handle(id, reply),
            () = sleep(if is_used { POLL_INTERVAL } else { UNUSED_POLL_INTERVAL }) => {}
        }
    }
}

/// The memory that a backup may use. A periodic backup must leave enough for the clients. The final
/// backup at shutdown runs after they have gone, so it may also use the memory that the server
/// otherwise keeps in reserve.
fn spare_memory(archive: &Archive, context: &Context) -> u64 {
    let memory = &context.memory;
    if archive.final_backup.is_requested() { memory.reserve() } else { memory.spare() }
}

fn servers(backend: &dyn Backend, context: &Context) -> Servers {
    let members = backend.cluster().members.into_iter().map(|it| it.status);
    let others: Vec<_> = members.filter(|it| it.node != context.node()).collect();
    let are_mixed = others.iter().any(|it| it.version.as_ref().is_some_and(|it| it != VERSION));
    let others =
        others.iter().map(|it| Voter { node: it.node, is_up: it.state == MemberState::Up });
    Servers { own: Some(context.node()), others: others.collect(), are_mixed }
}

async fn execute(
    archive: &Archive,
    backend: &dyn Backend,
    task: Task,
    expected: Expected,
) -> Reply {
    let storage = &archive.storage;
    let reply = match task {
        Task::Get(name) => {
            storage.read(&name, expected).await.map(|bytes| Reply::Bytes(bytes.into()))
        }
        Task::Put(name, bytes) => storage.put(&name, bytes.into()).await.map(|()| Reply::Done),
        Task::Delete(name) => storage.delete(&name).await.map(|()| Reply::Done),
        Task::List(folder) => storage.list(folder).await,
        Task::Backup(BackupTask::List(folder)) => {
            storage.list_backups(folder).await.map(Reply::Backups)
        }
        Task::Backup(BackupTask::ListCanaries(folder)) => {
            storage.list_canaries(folder).await.map(Reply::Listed)
        }
        Task::Backup(BackupTask::ReadObjects(seal)) => {
            Ok(storage.objects_of(seal).await.map_or(Reply::Failed, Reply::Listed))
        }
        Task::Backup(BackupTask::Capture) => {
            let salt = RandomState::new().hash_one(());
            let is_final = archive.final_backup.is_requested();
            let occasion = if is_final { Occasion::Stop } else { Occasion::Interval };
            let backup = archive.captures.take(backend, occasion, archive.backups.newest()).await;
            Ok(backup.map_or(Reply::Failed, |backup| Reply::Captured(backup.into_capture(salt))))
        }
        Task::Call(call) => {
            Ok(backend.calls().call(call).await.map_or(Reply::Failed, Reply::Called))
        }
    };
    reply.unwrap_or_else(|error| {
        if matches!(error, Error::Missing) { Reply::Missing } else { Reply::Failed }
    })
}

fn log(context: &Context, notice: &Notice) {
    let log = &context.throttled_log;
    match notice {
        Notice::Damaged(archived) => {
            context.metrics.archive.damaged.inc();
            throttled_warn!(log, "archive_object", archived.room.as_str(), room = %archived.room,
                object = %archived.id(), "cannot read an archived object; run `rollcall archive verify`");
        }
        Notice::Flooded(room) => {
            context.metrics.archive.floods.inc();
            throttled_warn!(log, "archive_flood", room.as_str(), %room,
                "a room grows fast enough to displace its history within a day; stop the sender, or raise `room_message_bytes`");
        }
        Notice::SharedFolder(object) => tracing::error!(%object,
            "a copy of this cluster uses the same archive folder; moving to a new folder, run `rollcall archive verify`"),
        Notice::MarkerUnreadable(folder) => throttled_warn!(log, "archive", "marker", %folder,
            "cannot read the archive's marker; check the `archive` setting"),
        Notice::Resigning => tracing::warn!(
            "cannot prove the archive's storage current; handing over to another server, check the `archive` setting"
        ),
        Notice::BackedUp(seal) => tracing::debug!(seal = seal.name(), "backup stored"),
        Notice::BackupAbandoned(Abandonment::Stalled) => throttled_warn!(
            log,
            "archive",
            "stalled",
            "a backup's upload has stalled; starting again, check the storage's permissions and free space"
        ),
        Notice::BackupAbandoned(Abandonment::Memory) => throttled_warn!(
            log,
            "archive",
            "memory",
            "a backup has run out of memory; starting again, and refusing writes if it needs their memory"
        ),
        Notice::BackupDamaged => throttled_warn!(
            log,
            "archive",
            "backup",
            "the storage has lost or changed a part of a new backup; keeping the previous backup"
        ),
        Notice::BackupOutranked => throttled_warn!(
            log,
            "archive",
            "outranked",
            "the archive has a backup that is ahead of this server; if this repeats, run `rollcall archive new-folder`"
        ),
        Notice::ListRebuilt(seal) => {
            tracing::info!(seal = seal.name(), "rebuilt the object list of a kept backup");
        }
        Notice::BackupUnreadable(seal) => throttled_warn!(
            log,
            "archive",
            "kept",
            seal = seal.name(),
            "cannot read a kept backup or its object list, so sweeps delete nothing; if this repeats while the storage works, recover its files or delete its seal"
        ),
        Notice::BackupUnchanged(..) => {}
        // These two notices need no log line here. An unreadable object is logged elsewhere, once a
        // second read has failed too. `Resigned` means that this server gives up the role of leader
        // or coordinator because it cannot confirm that its archive storage is up to date. That was
        // already logged for the earlier `Notice::Resigning`.
        Notice::Unreadable(_) | Notice::Resigned => {}
    }
}

async fn expire(archive: &Archive, backend: &dyn Backend, role: ArchiveRole) -> Infallible {
    while role != ArchiveRole::Unused || archive.fetcher.bytes() > 0 {
        sleep(EXPIRY_INTERVAL).await;
        archive.fetcher.expire();
        archive.budgets.sample(&backend.state().database);
    }
    std::future::pending().await
}

/// How often an idle archiver looks at the replicated state. It polls, because waking it after
/// every change would cost the replication thread more time.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How often the archiver looks at the state after the archive was turned off. Its only remaining
/// work is then to delete unused objects.
const UNUSED_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How often the archiver learns which servers are up.
const SERVERS_INTERVAL: Duration = Duration::from_millis(100);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);
