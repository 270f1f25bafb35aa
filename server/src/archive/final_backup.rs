//! The backup that the last server takes before it stops (A21 of docs/internals/archive.md).

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rollcall_replica::archiver::Archiver;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::Archive;
use crate::backend::Backend;
use crate::context::Context;

#[derive(Default)]
pub(crate) struct FinalBackup {
    is_planned: AtomicBool,
    is_requested: AtomicBool,
    stored: Notify,
}

impl FinalBackup {
    /// Whether the server is stopping and may take a final backup. If so, its backend, which holds
    /// the replicated state, keeps running after the clients' connections have closed.
    pub(crate) fn is_planned(&self) -> bool {
        self.is_planned.load(Ordering::Relaxed)
    }

    /// Whether the final backup should be taken now, because this server is the last one and its
    /// clients are gone.
    pub(super) fn is_requested(&self) -> bool {
        self.is_requested.load(Ordering::Relaxed)
    }

    /// Passes a request for the final backup to the archiver, and wakes the waiting shutdown once
    /// the backup is stored. Call it after each poll of the archiver.
    pub(super) fn relay(&self, archiver: &mut Archiver) {
        if self.is_requested() {
            archiver.request_final_backup();
        }
        if archiver.has_final_backup() {
            self.stored.notify_one();
        }
    }
}

impl Archive {
    /// Plans a final backup if this stopping server may turn out to be the last one running. Every
    /// gateway plans one, because the other gateways may exit during its shutdown.
    pub(crate) fn plan_final_backup(&self, backend: &dyn Backend, context: &Context) {
        let is_founded = !backend.cluster().id.is_empty();
        if context.backup_every().is_none() || !is_founded {
            return;
        }

        if context.config.log.is_some() || is_alone(backend, context) {
            self.final_backup.is_planned.store(true, Ordering::Relaxed);
        } else {
            tracing::info!(last_backup_age = %self.backup_age(), "{OMITTED}");
        }
    }

    /// Requests the final backup and waits for it, unless other gateways keep running. The caller
    /// must have stopped responding to clients, so that the backup has every acknowledged write,
    /// and must keep the archive's driver running.
    pub(crate) async fn take_final_backup(&self, backend: &dyn Backend, context: &Context) {
        let began = Instant::now();
        while !is_alone(backend, context) {
            let is_coordinator = backend.cluster().leader == Some(context.node());
            if !is_coordinator && began.elapsed() >= SUCCESSION_TIMEOUT {
                return tracing::info!(last_backup_age = %self.backup_age(), "{OMITTED}");
            }
            if began.elapsed() >= OTHERS_TIMEOUT {
                return tracing::warn!(last_backup_age = %self.backup_age(),
                    "{OMITTED}; if they are stopping too, keep the log store, which may have newer writes");
            }
            sleep(POLL_INTERVAL).await;
        }

        // If the storage is known to fail, give up early. The operator is probably restarting to
        // correct its settings, and that must not cause a long outage.
        let is_stalled = backend.state().database.archive_faults().is_stalled;
        let patience = if is_stalled { STALLED_TIMEOUT } else { TIMEOUT };
        // This is logged beforehand, because a second signal or the supervisor may end the process
        // before the result is known.
        tracing::info!(last_backup_age = %self.backup_age(), "storing a final backup");
        self.final_backup.is_requested.store(true, Ordering::Relaxed);

        if timeout(patience, self.final_backup.stored.notified()).await.is_ok() {
            tracing::info!("the last backup has every acknowledged write");
        } else {
            tracing::error!(last_backup_age = %self.backup_age(),
                "cannot store a final backup; keep the data directory or log store, which may have newer writes");
        }
    }

    fn backup_age(&self) -> String {
        self.backups.age().map_or_else(|| "none".to_owned(), |age| format!("{}s", age.as_secs()))
    }
}

fn is_alone(backend: &dyn Backend, context: &Context) -> bool {
    matches!(&backend.cluster().members[..], [only] if only.status.node == context.node())
}

const OMITTED: &str = "stopping without a final backup, because there are other servers";
/// How long a stopping server waits for its final backup. The stop timeouts of the service
/// definitions in `packaging/` must be 10 s longer, which leaves the server time to close its
/// connections and to end its participation in the replicated log.
const TIMEOUT: Duration = Duration::from_secs(30);
const STALLED_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a stopping coordinator waits for the other gateways to exit, before it gives up its
/// final backup. With a slow log store, a gateway takes up to 2.4 s to release its lease.
const OTHERS_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a stopping gateway waits to become the coordinator. Only the coordinator takes the
/// final backup, and the previous one may have just exited.
///
/// If the coordinator is still running and is stopping too, it waits for this gateway to exit. Its
/// final backup is then delayed by this time.
const SUCCESSION_TIMEOUT: Duration = Duration::from_millis(300);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
