//! Exchanges clock readings between the members of a cluster. Consensus itself never uses them.
//!
//! A reading directly follows HELLO, so a new leader knows the clocks of all servers that voted for
//! it.

use std::time::Duration;

use rollcall_shared::id::NodeId;
use rollcall_shared::time::Instant;

use super::Consensus;
use super::message::Message;
use crate::clock::{Clock, Offsets, Reading, Survey, Witness};

#[derive(Clone, Debug, Default)]
pub(super) struct Clocks {
    clock: Clock,
    /// This server's clock reading as it was last sent to all peers.
    reported: Option<Offsets>,
    reported_at: Instant,
}

impl Consensus {
    pub(crate) const fn clock(&self) -> &Clock {
        &self.clocks.clock
    }

    pub(crate) fn set_date(&mut self, now: Instant, wall_ms: u64) {
        self.clocks.clock.set_wall(now, wall_ms);
        self.compare_clocks(now);
    }

    pub(super) fn handle_clock(&mut self, node: NodeId, reading: Reading) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.clock = Some(Offsets::new(self.now, reading));
        }
        self.compare_clocks(self.now);
    }

    pub(super) fn send_clock(&mut self, now: Instant, node: NodeId) {
        if let Some(own) = self.clock().offsets()
            && self.link_to(node).is_some()
        {
            self.send(node, Message::Clock(own.reading(now)));
        }
    }

    fn compare_clocks(&mut self, now: Instant) {
        let survey = self.survey();
        self.clocks.clock.agree(&survey);
        let Some(own) = self.clock().offsets() else { return };
        let is_due = now.since(self.clocks.reported_at) >= REPORT_INTERVAL
            || self.clocks.reported.is_none_or(|reported| own.differs_from(reported));
        if is_due && !self.stopped && self.boot_is_durable() {
            self.clocks.reported = Some(own);
            self.clocks.reported_at = now;
            for node in self.peers.keys().copied().collect::<Vec<_>>() {
                self.send_clock(now, node);
            }
        }
    }

    fn survey(&self) -> Survey {
        let members = &self.config.members;
        let peers = self.peers.iter();
        let peers = peers.filter(|(node, peer)| peer.hello.is_some() && members.contains(**node));
        let heard = peers.clone().filter(|(_, peer)| peer.clock.is_some());
        let others =
            peers.filter_map(|(node, peer)| Some(Witness { node: *node, offsets: peer.clock? }));
        Survey {
            me: self.config.me,
            others: others.collect(),
            members: members.count(),
            // Half of the members count as a quorum here, because a leader can commit with exactly
            // half of them.
            has_quorum: 2 * (heard.count() + 1) >= members.count(),
        }
    }
}

/// How often an unchanged reading is repeated.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
