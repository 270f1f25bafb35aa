//! Encodes the state of a running server as a backup, in the same form as one taken from a stopped server.

use rollcall_replica::Directory;
use rollcall_replica::consensus::ids::{ClusterId, Index};
use rollcall_storage::backup::{self, Backup as Head};
use tokio::sync::{mpsc, oneshot};

use crate::backend::Backup;
use crate::runtime::clock;

/// A point-in-time copy of the replicated state.
#[derive(Debug)]
pub(crate) struct StateSnapshot {
    /// The cluster incarnation, once known.
    pub(crate) cluster: Option<ClusterId>,
    /// The last log entry applied to this copy.
    pub(crate) applied: Index,
    pub(crate) directory: Directory,
}

/// Takes a backup of the node's current state. Returns `None` until the server belongs to a cluster.
pub(super) async fn take(
    snapshot_requests: &mpsc::Sender<oneshot::Sender<StateSnapshot>>,
) -> Option<Backup> {
    let (to, snapshot) = oneshot::channel();
    // Sending or receiving fails only if the server is stopping.
    let _ = snapshot_requests.send(to).await;
    let StateSnapshot { cluster, applied, directory } = snapshot.await.ok()?;
    let log_error = |error| tracing::error!("system random number generator failed: {error}");
    let salt = getrandom::u64().map_err(log_error).ok()?;
    let head = Head::of(cluster?, applied, &directory, clock::unix_millis());
    Some(Box::new(backup::encode(salt, &head, directory)))
}
