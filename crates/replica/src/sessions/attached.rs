//! The leader's session tracking: which servers keep each session alive, when unattached sessions expire, and which
//! connections still wait for a session (R30–R33).
//!
//! The replica decides what to append to the log.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use rollcall_shared::id::NodeId;
use rollcall_shared::time::Instant;

use super::Identity;
use super::timers::Timers;
use crate::LinkId;
use crate::consensus::ids::{Epoch, Index, PeerLink};
use crate::fault::{Fault, planted};

/// The delays before an unattached session expires.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Waits {
    /// How long a session outlives its last connection.
    pub(crate) grace: Duration,
    /// The extra delay while another server may have unreported connections. Zero for a single server.
    pub(crate) unheard: Duration,
}

/// A leader's session attachments and timers in one epoch.
#[derive(Clone, Debug)]
pub(crate) struct Attached {
    epoch: Epoch,
    waits: Waits,
    /// When the leader settled or last lost a peer connection, whichever is later. For a while after either,
    /// another server may have unreported client connections (R31).
    quiet_since: Option<Instant>,
    servers: BTreeMap<Identity, BTreeSet<NodeId>>,
    timers: Timers,
    owed: VecDeque<Owed>,
    opening: BTreeMap<Index, Owed>,
}

/// A client connection that waits for its session (R30).
#[derive(Clone, Debug)]
pub(crate) struct Owed {
    /// The server that has the client connection.
    pub(crate) node: NodeId,
    /// The peer connection on which the request arrived, or `None` for the leader's own client. The response must
    /// use only this connection: after a restart, the same `LinkId` may belong to another client.
    pub(crate) on: Option<PeerLink>,
    /// The client connection's id on that server.
    pub(crate) link: LinkId,
    /// The connection's client id and principal.
    pub(crate) who: Identity,
    /// The leader's last log index when the request arrived, which must be applied before responding.
    pub(crate) after: Index,
}

impl Attached {
    pub(crate) fn new(epoch: Epoch, waits: Waits) -> Self {
        Self {
            epoch,
            waits,
            quiet_since: None,
            servers: BTreeMap::new(),
            timers: Timers::default(),
            owed: VecDeque::new(),
            opening: BTreeMap::new(),
        }
    }

    pub(crate) const fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Attaches a client to the requesting server, stops its expiry timer and queues the response.
    pub(crate) fn attach(&mut self, owed: Owed) {
        if !planted(Fault::ExpiryOfAttached) {
            self.timers.stop(&owed.who);
        }
        self.servers.entry(owed.who.clone()).or_default().insert(owed.node);
        self.owed.push_back(owed);
    }

    /// Records that the client's last connection to `node` has closed, and cancels its pending responses there. If
    /// every server has reported its connections, the timer needs no extra delay.
    pub(crate) fn detach(
        &mut self,
        now: Instant,
        node: NodeId,
        who: &Identity,
        live: bool,
        all_told: bool,
    ) {
        let cancelled = |owed: &Owed| owed.node == node && owed.who == *who;
        self.owed.retain(|owed| !cancelled(owed));
        self.opening.retain(|_, owed| !cancelled(owed));
        let Some(servers) = self.servers.get_mut(who) else { return };
        servers.remove(&node);
        if servers.is_empty() {
            self.servers.remove(who);
            if live && all_told {
                self.timers.set(now + self.waits.grace, who.clone());
            } else if live {
                self.start_timer(now, who.clone());
            }
        }
    }

    /// Detaches all clients from `node` after its peer connection closed. Returns those left unattached; the caller
    /// starts timers for the live ones.
    pub(crate) fn server_lost(&mut self, now: Instant, node: NodeId) -> Vec<Identity> {
        if self.quiet_since.is_some() {
            self.quiet_since = Some(now);
        }
        self.owed.retain(|owed| owed.node != node);
        self.opening.retain(|_, owed| owed.node != node);
        let mut alone = Vec::new();
        self.servers.retain(|who, servers| {
            if servers.remove(&node) && servers.is_empty() {
                alone.push(who.clone());
            }
            !servers.is_empty()
        });
        alone
    }

    /// Starts a timer for every live, unattached session when the leader settles (R32).
    pub(crate) fn settled(&mut self, now: Instant, live: impl Iterator<Item = Identity>) {
        self.quiet_since = Some(now);
        for who in live {
            if !self.is_attached(&who) {
                self.start_timer(now, who);
            }
        }
    }

    pub(crate) fn servers_of(&self, who: &Identity) -> BTreeSet<NodeId> {
        self.servers.get(who).cloned().unwrap_or_default()
    }

    /// The other servers that have a client in common with `node`.
    pub(crate) fn servers_sharing_clients(&self, node: NodeId) -> BTreeSet<NodeId> {
        let shared = self.servers.values().filter(|servers| servers.contains(&node));
        shared.flatten().copied().filter(|other| *other != node).collect()
    }

    pub(crate) fn is_attached(&self, who: &Identity) -> bool {
        self.servers.contains_key(who)
    }

    /// Starts or restarts the expiry timer of a live, unattached session.
    pub(crate) fn start_timer(&mut self, now: Instant, who: Identity) {
        let quiet = self.quiet_since.is_some_and(|since| now.since(since) >= self.waits.unheard);
        let unheard = if quiet { Duration::ZERO } else { self.waits.unheard };
        self.timers.set(now + self.waits.grace + unheard, who);
    }

    /// The expiry timers of unattached sessions.
    pub(crate) const fn timers(&self) -> &Timers {
        &self.timers
    }

    pub(crate) const fn timers_mut(&mut self) -> &mut Timers {
        &mut self.timers
    }

    /// The next session request that can be answered from the state at index `applied`.
    pub(crate) fn poll_owed(&mut self, applied: Index) -> Option<Owed> {
        // A leader's log only grows, so the queue is sorted by `after`.
        self.owed.pop_front_if(|owed| owed.after <= applied)
    }

    /// Records that the entry at `index` opens a session for a waiting connection.
    pub(crate) fn opening(&mut self, index: Index, owed: Owed) {
        self.opening.insert(index, owed);
    }

    /// Takes the connection that waits for the `Open` entry at `index`, if it is still waiting.
    pub(crate) fn opened(&mut self, index: Index) -> Option<Owed> {
        self.opening.remove(&index)
    }

    /// Puts a session request that could not be handled back at the front of the queue.
    pub(crate) fn owe_again(&mut self, owed: Owed) {
        self.owed.push_front(owed);
    }
}

#[cfg(test)]
mod tests;
