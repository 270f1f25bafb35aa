//! What whoever keeps a log has to be able to do: etcd or PostgreSQL.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
    time::Duration,
};

use bytes::Bytes;
use rollcall_shared::id::NodeId;
use tokio::sync::{mpsc::Sender, watch};

use crate::{interface::Event, reached::Reached};

/// Why work does not get through, by its kind.
pub(crate) type Troubles = watch::Sender<BTreeMap<&'static str, String>>;

/// Who keeps the log of one directory.
pub(crate) trait Engine: Clone + Debug {
    type Client: Client;

    /// Speaks with it for one kind of work, which never waits for another one.
    fn client(&self, work: &'static str) -> Self::Client;

    fn troubles(&self) -> &Troubles;

    fn reached(&self) -> &Reached;
}

/// What can be asked for. It goes on until it is done, whatever breaks, unless something else is said.
pub(crate) trait Client {
    /// Appends a batch, perhaps twice.
    async fn append(&mut self, batch: Bytes);

    /// A position that no batch is behind which is there now; 0 where there is none.
    async fn newest(&mut self) -> u64;

    /// Tells what comes after a position, without a gap and each entry once. Returns where that has been trimmed.
    async fn tell(&mut self, after: u64, events: &Sender<Event>);

    /// Takes a place for as long as its lease, which is known as soon as there may be one. Returns its number, this one if
    /// it is free, and the position of the entry. Nothing, where it has to be tried again.
    async fn join(
        &mut self,
        about: &[u8],
        node: Option<NodeId>,
        duration: Duration,
        lease: &mut Option<i64>,
    ) -> Option<(NodeId, u64)>;

    /// Gives a sign of life, which counts for so long: whether the place was still there.
    async fn keep(&mut self, lease: i64, duration: Duration) -> bool;

    /// Gives the place back, if it is there. Tries it for a moment only, and returns whether it is done.
    async fn leave(&mut self, lease: i64) -> bool;
}

/// The number that a gateway had last, or the smallest one that is free.
pub(crate) fn free_number(taken: &BTreeSet<NodeId>, last: Option<NodeId>) -> NodeId {
    let mut numbers = last.into_iter().chain((1..).map(NodeId));
    let free = numbers.find(|node| !taken.contains(node));
    free.expect("there are fewer gateways than numbers")
}
