//! Encodes the state of a running server as a backup, in the same form as one taken from a stopped server.

use rollcall_replica::Directory;
use rollcall_replica::consensus::ids::{ClusterId, Index};
use rollcall_storage::backup::{self, Backup as Head};
use tokio::sync::{mpsc, oneshot};

use crate::backend::Backup;
use crate::runtime::clock;

/// A point-in-time copy of the replicated state.
#[derive(Debug)]
pub(crate) struct Copied {
    /// The cluster incarnation, once known.
    pub(crate) cluster: Option<ClusterId>,
    /// The last log entry applied to this copy.
    pub(crate) applied: Index,
    pub(crate) directory: Directory,
}

/// Takes a backup of the node's current state. Returns `None` until the server belongs to a cluster.
pub(super) async fn take(copies: &mpsc::Sender<oneshot::Sender<Copied>>) -> Option<Backup> {
    let (to, copied) = oneshot::channel();
    // Sending or receiving fails only if the server is stopping.
    let _ = copies.send(to).await;
    let Copied { cluster, applied, directory } = copied.await.ok()?;
    let no_salt = |fault| tracing::error!("system random number generator failed: {fault}");
    let salt = getrandom::u64().map_err(no_salt).ok()?;
    let head = Head::of(cluster?, applied, &directory, clock::unix_millis());
    Some(Box::new(backup::encode(salt, &head, directory)))
}
