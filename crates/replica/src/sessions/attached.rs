//! The leader's session tracking: which servers have a connection of each session, how long a
//! session without a connection lasts, and which connections still wait for a session (R30–R33 of
//! docs/internals/replication.md).
//!
//! This module only keeps the records. `Replica` decides what to append to the log.

mod waiting;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rollcall_shared::id::NodeId;
use rollcall_shared::time::Instant;

use super::Identity;
use crate::LinkId;
use crate::consensus::ids::{Epoch, Index, PeerLink};
use waiting::Waiting;

/// The delays before a session without a connection expires.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Waits {
    /// How long a session outlives its last connection.
    pub(crate) grace: Duration,
    /// The extra delay before a session expires while another server may have client connections
    /// that it has not reported. Zero for a single server.
    pub(crate) cutoff_wait: Duration,
}

/// The leader's record, for one epoch, of the servers that each client is connected to.
#[derive(Clone, Debug)]
pub(crate) struct Attached {
    epoch: Epoch,
    waits: Waits,
    /// The later of two times: when this leader's log first reached a quorum, and when it last lost
    /// a peer connection. For a while afterwards, another server may have client connections that
    /// the leader does not know about (R31).
    quiet_since: Option<Instant>,
    servers: BTreeMap<Identity, BTreeSet<NodeId>>,
    /// The connections' requests for their sessions that wait to be answered. The `i64` keys only
    /// keep them in order.
    pending: Waiting<i64, (NodeId, Identity), PendingAttach>,
    opening: Waiting<Index, (NodeId, Identity), PendingAttach>,
}

/// A client connection that waits for its session (R30).
#[derive(Clone, Debug)]
pub(crate) struct PendingAttach {
    /// The server that has the client connection.
    pub(crate) node: NodeId,
    /// The peer connection on which the request arrived, or `None` for the leader's own client. The
    /// response must use only this connection: after a restart, the same `LinkId` may belong to
    /// another client.
    pub(crate) on: Option<PeerLink>,
    /// The client connection's id on the server that holds it.
    pub(crate) link: LinkId,
    /// The connection's client id and principal.
    pub(crate) identity: Identity,
    /// The leader's last log index when the request arrived, which must be applied before
    /// responding.
    pub(crate) after: Index,
    /// When the request arrived.
    pub(crate) arrived: Instant,
}

impl PendingAttach {
    fn owner(&self) -> (NodeId, Identity) {
        (self.node, self.identity.clone())
    }
}

impl Attached {
    pub(crate) fn new(epoch: Epoch, waits: Waits) -> Self {
        Self {
            epoch,
            waits,
            quiet_since: None,
            servers: BTreeMap::new(),
            pending: Waiting::new(),
            opening: Waiting::new(),
        }
    }

    pub(crate) const fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Records that a client is connected to the requesting server, and queues the response.
    pub(crate) fn attach(&mut self, pending: PendingAttach) {
        self.servers.entry(pending.identity.clone()).or_default().insert(pending.node);
        let back = self.pending.last_key().map_or(0, |last| last + 1);
        self.pending.insert(back, pending.owner(), pending);
    }

    /// Records that the client's last connection to server `node` has closed, and cancels the
    /// client's pending session requests from that server. Returns whether it was the client's last
    /// connection to any server.
    pub(crate) fn detach(&mut self, node: NodeId, identity: &Identity) -> bool {
        let owner = (node, identity.clone());
        self.pending.remove_owner(&owner);
        self.opening.remove_owner(&owner);

        let Some(servers) = self.servers.get_mut(identity) else { return false };
        servers.remove(&node);
        servers.is_empty() && self.servers.remove(identity).is_some()
    }

    /// Records that no client is connected through server `node` any more, because its peer
    /// connection closed. Returns the clients that now have no connection at all. The caller starts
    /// expiry timers for their live sessions.
    pub(crate) fn server_lost(&mut self, now: Instant, node: NodeId) -> Vec<Identity> {
        if self.quiet_since.is_some() {
            self.quiet_since = Some(now);
        }
        self.pending.retain_owners(|(server, _)| *server != node);
        self.opening.retain_owners(|(server, _)| *server != node);
        let mut unattached = Vec::new();
        self.servers.retain(|identity, servers| {
            if servers.remove(&node) && servers.is_empty() {
                unattached.push(identity.clone());
            }
            !servers.is_empty()
        });
        unattached
    }

    /// Records that this leader's log has reached a quorum (R32).
    pub(crate) const fn settled(&mut self, now: Instant) {
        self.quiet_since = Some(now);
    }

    pub(crate) const fn has_settled(&self) -> bool {
        self.quiet_since.is_some()
    }

    pub(crate) fn servers_of(&self, identity: &Identity) -> BTreeSet<NodeId> {
        self.servers.get(identity).cloned().unwrap_or_default()
    }

    /// The other servers that have a client in common with `node`.
    pub(crate) fn servers_sharing_clients(&self, node: NodeId) -> BTreeSet<NodeId> {
        let shared = self.servers.values().filter(|servers| servers.contains(&node));
        shared.flatten().copied().filter(|other| *other != node).collect()
    }

    pub(crate) fn is_attached(&self, identity: &Identity) -> bool {
        self.servers.contains_key(identity)
    }

    /// When a session that loses its last connection at `now` expires: after the grace period, plus
    /// `cutoff_wait` if the client may still have a connection that the leader does not know about.
    ///
    /// That is ruled out if every server has reported its client connections (`all_reported`), or
    /// once `cutoff_wait` has passed since `quiet_since`.
    pub(crate) fn deadline(&self, now: Instant, all_reported: bool) -> Instant {
        let Waits { grace, cutoff_wait } = self.waits;
        let is_quiet = self.quiet_since.is_some_and(|since| now.since(since) >= cutoff_wait);
        if is_quiet || all_reported { now + grace } else { now + grace + cutoff_wait }
    }

    /// Takes the oldest request of a connection for its session, if the leader can answer it now.
    ///
    /// That needs two things. The log entries that preceded the request must be applied, and
    /// `applied` is the last applied index. And `is_confirmed` must return true for the request's
    /// arrival time, which means that this server is known to have still been the leader then.
    pub(crate) fn poll_pending(
        &mut self,
        applied: Index,
        is_confirmed: impl Fn(Instant) -> bool,
    ) -> Option<PendingAttach> {
        // Each request waits for the log index `after`. A leader's log only grows, so the queue is
        // already sorted by that index.
        let (front, pending) = self.pending.first()?;
        let is_due = pending.after <= applied && is_confirmed(pending.arrived);
        if is_due { self.pending.remove(front) } else { None }
    }

    /// Records that the log entry at `index` will open the session that the connection `pending`
    /// waits for. The connection is answered once that entry is applied.
    pub(crate) fn opening(&mut self, index: Index, pending: PendingAttach) {
        self.opening.insert(index, pending.owner(), pending);
    }

    /// Takes the connection that waits for the `Open` entry at `index`, if it is still waiting.
    pub(crate) fn opened(&mut self, index: Index) -> Option<PendingAttach> {
        self.opening.remove(index)
    }

    /// Puts a session request that could not be handled back at the front of the queue.
    pub(crate) fn requeue(&mut self, pending: PendingAttach) {
        let front = self.pending.first().map_or(0, |(first, _)| first - 1);
        self.pending.insert(front, pending.owner(), pending);
    }
}

#[cfg(test)]
mod tests;
