//! Read points: the index that a server must have applied before it answers a read (R19).

use std::collections::BTreeSet;

use rollcall_shared::id::NodeId;
use rollcall_shared::time::Instant;

use super::ids::{Epoch, Index, ReadId};
use super::message::Message;
use super::quorum::commits;
use super::{Consensus, Output, Role};
use crate::fault::{Fault, planted};

/// The reads that are waiting for a read point (read index).
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Reads {
    waiting: BTreeSet<ReadId>,
    in_flight: Option<ReadPointRequest>,
    /// The id of the most recent read point (read index) request.
    number: u64,
}

/// A read point (read index) request in flight to the leader. It covers the reads that were waiting when it was
/// sent.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct ReadPointRequest {
    node: NodeId,
    epoch: Epoch,
    read: ReadId,
    serves: BTreeSet<ReadId>,
}

impl Reads {
    /// Requeues the request in flight if it was sent to `node`, whose connection has closed.
    pub(super) fn link_ended(&mut self, node: NodeId) {
        if self.in_flight.as_ref().is_some_and(|request| request.node == node) {
            self.requeue();
        }
    }

    /// Requeues the reads of the request in flight, which will get no response.
    pub(super) fn requeue(&mut self) {
        let serves = self.in_flight.take().map(|request| request.serves);
        self.waiting.extend(serves.into_iter().flatten());
    }
}

impl Consensus {
    /// Requests a read point (read index) for a read that has arrived. [`Output::ReadPoint`] delivers it as soon as
    /// possible. There is no timeout here: the read waits unless [`Consensus::forget_read`] cancels it.
    pub fn read(&mut self, now: Instant, read: ReadId) {
        self.now = now;
        match self.read_point(self.now) {
            Some(point) => self.outputs.push_back(Output::ReadPoint { read, point }),
            None => {
                self.reads.waiting.insert(read);
            }
        }
    }

    /// The number of read point (read index) requests that this server has sent to a leader.
    #[must_use]
    pub const fn read_point_requests(&self) -> u64 {
        self.reads.number
    }

    /// Cancels a read that no longer needs its read point (read index).
    pub fn forget_read(&mut self, read: ReadId) {
        self.reads.waiting.remove(&read);
        if let Some(request) = &mut self.reads.in_flight {
            request.serves.remove(&read);
        }
    }

    /// The read point (read index) at `now`, if this server holds a lease.
    #[must_use]
    pub fn read_point(&self, now: Instant) -> Option<Index> {
        self.read_lease(now).map(|(point, _)| point)
    }

    /// The read point (read index) at `now` under this server's own lease, and when that lease expires unless it is
    /// renewed (R17, R18).
    #[must_use]
    pub fn read_lease(&self, now: Instant) -> Option<(Index, Instant)> {
        // Serve no reads once the log ends with a membership change: the new members may already be committing
        // entries (R40).
        if self.is_closed() {
            return None;
        }
        if let Role::Leader(leader) = &self.role {
            if !self.holds_lease(now) {
                return None;
            }
            // If the leader is a commit quorum by itself, no other leader can be elected without its vote, so its
            // lease never expires (R2, R25).
            let alone = commits(&self.config.members, 1, true) && self.counts_itself();
            let end = if alone {
                Instant::from_micros(u64::MAX)
            } else {
                self.lease_end(now).unwrap_or(now)
            };
            return Some((self.commit.max(leader.init), end));
        }
        let lease = self.leases.read?;
        let current = (lease.epoch == self.stored.promised || planted(Fault::LeaseOutlivesPromise))
            && lease.epoch == self.stored.established;
        (current && now < lease.until).then(|| (self.stored.log.last(), lease.until))
    }

    /// Gives the waiting reads their read point (read index), or sends the leader one request for all of them.
    pub(super) fn request_read_point(&mut self) {
        self.answer_read_requests();
        let epoch = self.min_epoch();
        let leader = self.contact.filter(|contact| contact.leads).map(|contact| contact.with);
        // A read index request to a former leader, or from an earlier epoch, will get no response.
        let request = self.reads.in_flight.as_ref();
        if request.is_some_and(|request| Some(request.node) != leader || request.epoch != epoch) {
            self.reads.requeue();
        }
        if self.reads.waiting.is_empty() {
            return;
        }
        if let Some(point) = self.read_point(self.now) {
            for read in std::mem::take(&mut self.reads.waiting) {
                self.outputs.push_back(Output::ReadPoint { read, point });
            }
            return;
        }
        // A non-member serves no reads.
        let may_request = self.reads.in_flight.is_none() && self.is_member(self.config.me);
        let Some(node) = leader.filter(|_| may_request) else { return };
        if self.peers.get(&node).is_none_or(|peer| peer.hello.is_none()) {
            return;
        }
        self.reads.number += 1;
        let read = ReadId(self.reads.number);
        let serves = std::mem::take(&mut self.reads.waiting);
        self.reads.in_flight = Some(ReadPointRequest { node, epoch, read, serves });
        self.send(node, Message::Read { read });
    }

    pub(super) fn handle_read(&mut self, node: NodeId, read: ReadId) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(follower) = leader.followers.get_mut(&node)
        {
            follower.pending_read = Some(read);
        }
    }

    /// Responds to the followers' read point (read index) requests, if this server is a leader with a lease.
    fn answer_read_requests(&mut self) {
        let Role::Leader(leader) = &self.role else { return };
        if leader.followers.values().all(|follower| follower.pending_read.is_none()) {
            return;
        }
        let Some(point) = self.read_point(self.now) else { return };
        let Role::Leader(leader) = &mut self.role else { return };
        let epoch = leader.epoch;
        let take_pending = |(node, follower): (&NodeId, &mut super::leader::Progress)| {
            follower.pending_read.take().map(|read| (*node, read))
        };
        for (node, read) in leader.followers.iter_mut().filter_map(take_pending).collect::<Vec<_>>()
        {
            self.send(node, Message::ReadPoint { read, epoch, point });
        }
    }

    pub(super) fn handle_read_point(
        &mut self,
        node: NodeId,
        read: ReadId,
        _epoch: Epoch,
        point: Index,
    ) {
        let answered = |request: &ReadPointRequest| request.node == node && request.read == read;
        if !self.reads.in_flight.as_ref().is_some_and(answered) {
            return;
        }
        let serves = self.reads.in_flight.take().map(|request| request.serves);
        for read in serves.into_iter().flatten() {
            self.outputs.push_back(Output::ReadPoint { read, point });
        }
    }
}
