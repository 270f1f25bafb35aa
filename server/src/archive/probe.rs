//! Checks on every server that the archive's storage is *current*, which means that it is this
//! cluster's storage and not an outdated copy. The result goes to the replicated log.
//!
//! The archiver regularly stores a *canary*, an empty object with a random name, which an outdated
//! copy lacks. Each server also reports whether it can read a new canary. That report is its *vote*
//! on whether it uses the same storage as the archiver.

use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use rollcall_replica::archive::Probe;
use tokio::time::{Instant, sleep, timeout};

use super::{Storage, is_in_use};
use crate::backend::Backend;
use crate::context::Context;
use crate::telemetry::throttled_log::throttled_warn;

/// Runs until dropped.
pub(super) async fn run(storage: &Storage, backend: &dyn Backend, context: &Context) -> Infallible {
    let current = || {
        let database = &backend.state().database;
        if is_in_use(database, context) { database.archive_probe() } else { None }
    };
    let question = |probe: Option<Probe>| probe.map(|it| (it.folder, it.pending));
    loop {
        let probe = current();
        let is_settled = if let Some(probe) = probe {
            check(storage, backend, context, probe).await
        } else {
            storage.set_access(None);
            true
        };
        let due = Instant::now() + if is_settled { PROBE_INTERVAL } else { RETRY_INTERVAL };
        while Instant::now() < due && question(current()) == question(probe) {
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Checks the storage once and reports the result to the replicated log. Returns true if the
/// storage is this cluster's up-to-date one, and the log has recorded that.
async fn check(storage: &Storage, backend: &dyn Backend, context: &Context, probe: Probe) -> bool {
    let report = async |access: Result<(), String>, sees_pending| {
        let is_current = access.is_ok();
        storage.set_access(Some(access));
        let call =
            backend.state().database.report_probe(context.node(), probe, is_current, sees_pending);
        let Some(call) = call else { return is_current };
        backend.calls().call(call).await.is_ok() && is_current
    };
    let mut read = pin!(read(storage, probe));
    // A request to storage that hangs fails only much later. So report the storage as unreachable
    // after `PATIENCE`, and keep waiting for the real result.
    let (access, sees_pending) = if let Ok(result) = timeout(PATIENCE, &mut read).await {
        result
    } else {
        let error = format!("no response within {} s", PATIENCE.as_secs());
        let (_, result) = tokio::join!(biased; report(Err(error.clone()), false), async {
            throttled_warn!(context.throttled_log, "archive", "silence", %error,
                "archive storage is not responding");
            read.await
        });
        result
    };
    report(access, sees_pending).await
}

/// Checks that the storage is this cluster's and not an outdated copy.
///
/// The archiver regularly stores a new test object (canary), and each server reports whether it can
/// read it. The returned boolean is whether this server has found such a pending canary.
async fn read(storage: &Storage, probe: Probe) -> (Result<(), String>, bool) {
    let access = storage.check(probe).await;
    let Some(pending) = probe.pending.filter(|_| access.is_ok()) else { return (access, false) };
    match storage.get(&pending.to_string()).await {
        Ok(_) => (access, true),
        Err(rollcall_archive::Error::Missing) => (access, false),
        // Report a failed request as an error, and not as a missing test object (canary). A missing
        // one would tell the archiver that this server uses different storage.
        Err(error) => (Err(error.to_string()), false),
    }
}

const PROBE_INTERVAL: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How often a server looks in the replicated state for a reason to check the archive's storage at
/// once: the cluster has switched to a new folder there, or the archiver has stored a new test
/// object (canary) that each server must try to read.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a probe may take before the storage counts as unreachable.
const PATIENCE: Duration = Duration::from_secs(3);
