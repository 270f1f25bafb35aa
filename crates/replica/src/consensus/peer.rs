//! Connections to the other servers: the HELLO handshake, message numbering and liveness.
//!
//! This state is independent of roles. Per-follower state is in `leader`.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::time::Duration;

use rollcall_shared::id::NodeId;
use rollcall_shared::time::Instant;

use super::ids::{Epoch, PeerLink};
use super::message::{Frame, Hello, Message};
use super::timers::Timer;
use super::timings::Timings;
use super::{Consensus, Output, Role};
use crate::Format;
use crate::clock::Offsets;
use crate::fault::{Fault, planted};

/// How many epochs a peer may be ahead. No real cluster gets this far, and the limit keeps a peer
/// from exhausting the epoch range.
const EPOCH_LEAP: u64 = 1 << 32;

/// How long a peer connection stays open while bytes keep arriving but complete no message (rule R3
/// of docs/internals/replication.md). A message of 256 KiB arrives in this time at 35 kbit/s.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(60);

/// A connection to another server.
#[derive(Clone, Debug)]
pub(super) struct Peer {
    pub(super) link: PeerLink,
    /// The newest format that both servers support.
    pub(super) format: Format,
    /// The peer's last clock reading on this connection.
    pub(super) clock: Option<Offsets>,
    /// The peer's handshake message (HELLO), or `None` until it arrives.
    pub(super) hello: Option<Hello>,
    /// Whether the peer has reported being a voter, in HELLO or a later acknowledgement.
    pub(super) voter: bool,
    /// Whether the peer has agreed that an election should be held, so that a candidate can expect
    /// its vote (rule R8a of docs/internals/replication.md).
    pub(super) agreed: bool,
    /// When the last message arrived from the peer.
    pub(super) last_received: Instant,
    /// When bytes last arrived, if any have since the last message.
    pub(super) receiving: Option<Instant>,
    /// When the last message was sent to the peer.
    sent: Instant,
    /// The number of messages received on this connection.
    received: u64,
    /// The number of messages emitted for sending on this connection.
    numbered: u64,
    /// The epoch in which this server last sent the leader its list of connected clients over this
    /// peer connection. Each epoch needs one report, before the first acknowledgement (R32).
    pub(super) reported: Option<Epoch>,
}

/// Why this server closed a peer connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CloseReason {
    /// Nothing arrived within the timeout.
    Silent,
    /// Bytes kept arriving, but completed no message within the timeout.
    Incomplete,
    /// This server has just learned which cluster it belongs to. It reconnects to announce the
    /// cluster's id in a new handshake message, HELLO (rule R26 of docs/internals/replication.md).
    Joined,
    /// The two servers have different member lists, or the list has just changed. The server with
    /// the older list has been sent the newer one (R42).
    Members,
    /// The peer violated the protocol.
    Violation(Violation),
}

/// A protocol violation: something that a correct server of the same cluster never sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Violation {
    /// A message was lost, duplicated or reordered on the connection.
    Order,
    /// A message arrived before the handshake message (HELLO), or HELLO arrived twice or without
    /// a member list.
    Hello,
    /// The peer's id is not the one expected on this connection.
    Node,
    /// The peer has a different member list or different timings.
    Settings,
    /// The peer belongs to another cluster, or to another incarnation of this one.
    Cluster,
    /// The peer is not the leader of the epoch in its message.
    Leader,
    /// The peer sent log data that is inconsistent with this server's log.
    Log,
    /// The peer acknowledged something that it was never sent.
    Acknowledgement,
    /// This server must send the peer a message that the peer's version of Rollcall is too old to
    /// decode.
    Version,
}

impl Violation {
    /// A one-word label for counting peer protocol violations by kind.
    #[must_use]
    pub const fn kind(self) -> &'static str {
        match self {
            Self::Order => "order",
            Self::Hello => "hello",
            Self::Node => "elsewhere",
            Self::Settings => "settings",
            Self::Cluster => "cluster",
            Self::Leader => "leader",
            Self::Log => "log",
            Self::Acknowledgement => "acknowledgement",
            Self::Version => "version",
        }
    }
}

impl fmt::Display for CloseReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Silent => "heartbeat timed out",
            Self::Incomplete => "no complete message for 60 s; check the network's bandwidth",
            Self::Joined => "this server joined the cluster and says so on a new link",
            Self::Members => "cluster membership changed",
            Self::Violation(violation) => match violation {
                Violation::Order => "a message was lost, duplicated or reordered",
                Violation::Hello => "HELLO is missing, incomplete or repeated",
                Violation::Node => "a different server responded; check the --member addresses",
                Violation::Settings => {
                    "member lists or timings differ; give all servers the same list and version"
                }
                Violation::Cluster => {
                    "the peer belongs to another cluster; check --member and --data-dir on both \
                     servers"
                }
                Violation::Leader => "the peer is not the leader of the epoch in its message",
                Violation::Log => "the peer sent inconsistent log entries",
                Violation::Acknowledgement => "the peer acknowledged data that was not sent",
                Violation::Version => {
                    "the peer's version is older than the cluster's format; upgrade that server"
                }
            },
        })
    }
}

impl Peer {
    /// Hashes this state for the model checker; see
    /// [`Consensus::digest`](super::Consensus::digest).
    pub(super) fn digest<H: Hasher>(&self, hasher: &mut H) {
        let hello = self.hello.as_ref();
        let hello = hello.map(|hello| (hello.boot, hello.process, hello.cluster, hello.voter));
        (hello, self.voter, self.reported).hash(hasher);
    }

    /// Allocates the sequence number of the next message on this connection.
    pub(super) const fn number_next(&mut self) -> u64 {
        let number = self.numbered;
        self.numbered += 1;
        number
    }
}

impl Consensus {
    pub(super) fn handle_link_up(&mut self, node: NodeId, link: PeerLink, format: Format) {
        if node == self.config.me {
            return;
        }

        self.drop_link(node);
        let peer = Peer {
            link,
            format,
            clock: None,
            hello: None,
            voter: false,
            agreed: false,
            last_received: self.now,
            receiving: None,
            sent: self.now,
            received: 0,
            numbered: 0,
            reported: None,
        };
        self.peers.insert(node, peer);

        // A single server needs no heartbeat timer until a peer connects.
        if !self.timers.is_set(Timer::Beat) {
            self.timers.set(Timer::Beat, self.now + self.config.timings.heartbeat);
        }
        if self.boot_is_durable() {
            self.send_hello(node);
        }
    }

    pub(super) fn handle_link_down(&mut self, node: NodeId, link: PeerLink) {
        if self.peers.get(&node).is_some_and(|peer| peer.link == link) {
            self.drop_link(node);
        }
    }

    /// Notes that bytes of an incomplete message are arriving, which postpones the connection's
    /// timeout. The bytes show nothing about the peer's role or log, so they postpone no other
    /// timeout (rules R3, R21 and R34 of docs/internals/replication.md).
    pub(super) fn handle_bytes(&mut self, node: NodeId, link: PeerLink) {
        if let Some(peer) = self.peers.get_mut(&node).filter(|peer| peer.link == link) {
            peer.receiving = Some(self.now);
        }
    }

    pub(super) fn handle_frame(&mut self, node: NodeId, link: PeerLink, frame: Frame) {
        let Some(peer) = self.peers.get_mut(&node).filter(|peer| peer.link == link) else {
            return;
        };

        let expected = peer.received;
        peer.received += 1;
        peer.last_received = self.now;
        peer.receiving = None;

        let has_hello = peer.hello.is_some();
        let theirs = peer.hello.as_ref().and_then(|hello| hello.cluster);
        let ours = self.stored.log.cluster();
        self.record_contact(node);

        let outcome = if frame.number != expected {
            Err(Violation::Order)
        } else if ours.zip(theirs).is_some_and(|(ours, theirs)| ours != theirs) {
            // The peer's cluster id differs from the one that this server has adopted since it
            // received the peer's HELLO (R26).
            Err(Violation::Cluster)
        } else if frame.message.epoch().0 > self.max_peer_epoch() {
            Err(Violation::Leader)
        } else {
            match frame.message {
                Message::Hello(hello) if !has_hello => self.handle_hello(node, hello),
                Message::Alive => Ok(()),
                // A clock reading directly follows the handshake message (HELLO). If that HELLO was
                // ignored because the member lists differ, the reading is ignored too, instead of
                // counting as a protocol violation.
                Message::Clock(_) if !has_hello => Ok(()),
                _ if !has_hello => Err(Violation::Hello),
                message => self.handle_message(node, message),
            }
        };

        if let Err(violation) = outcome {
            self.close_link(node, CloseReason::Violation(violation));
        }
    }

    /// The highest epoch accepted in a peer's message.
    fn max_peer_epoch(&self) -> u64 {
        let known = self.stored.promised.max(self.config.members.first_epoch());
        known.0.saturating_add(EPOCH_LEAP)
    }

    /// The number of messages received from `node` on the current connection, which is also the
    /// next expected sequence number.
    #[must_use]
    pub fn received_from(&self, node: NodeId) -> u64 {
        self.peers.get(&node).map_or(0, |peer| peer.received)
    }

    /// Sends HELLO on every connection that was waiting for this server's random disk id (boot id)
    /// to become durable.
    pub(super) fn send_hello_to_all(&mut self) {
        for node in self.peers.keys().copied().collect::<Vec<_>>() {
            self.send_hello(node);
        }
    }

    fn send_hello(&mut self, node: NodeId) {
        let Some(boot) = self.stored.boot else { return };

        let hello = Hello {
            node: self.config.me,
            boot,
            process: self.config.process,
            // Send the cluster id even before it is durable here: a server that has copied any data
            // must not appear empty to its peers (R26).
            cluster: self.stored.log.cluster(),
            voter: self.is_voter(),
            settings: self.settings,
            promised: self.stored.promised,
            members: Some(self.config.members.clone()),
        };

        self.send(node, Message::Hello(hello));
        self.send_clock(self.now, node);
    }

    fn handle_hello(&mut self, node: NodeId, hello: Hello) -> Result<(), Violation> {
        if hello.node != node {
            return Err(Violation::Node);
        }
        let ours = self.stored.log.cluster();
        if ours.zip(hello.cluster).is_some_and(|(ours, theirs)| ours != theirs) {
            return Err(Violation::Cluster);
        }
        if !self.compare_members(&hello)? {
            return Ok(());
        }
        if hello.settings != self.settings {
            return Err(Violation::Settings);
        }
        if hello.promised.0 > self.max_peer_epoch() {
            return Err(Violation::Leader);
        }

        self.election.seen = self.election.seen.max(hello.promised);
        self.silences.missing.remove(&node);
        let is_peer_empty = hello.cluster.is_none();
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.voter = hello.voter;
            peer.hello = Some(hello);
        }

        if is_peer_empty && self.is_voter() {
            self.offer_init(node);
        }
        self.try_bootstrap();

        // Send the new peer the announcement or request that the other peers already have.
        match &self.role {
            Role::Leader(_) => self.greet_follower(node),
            Role::Candidate(_) => self.send_prepare(node),
            Role::Proposer(proposer) => {
                let round = proposer.round;
                self.send(node, Message::Propose { round });
            }
            Role::Follower(_) => {}
        }
        Ok(())
    }

    /// Sends a keepalive on idle peer connections, and closes those that have timed out.
    pub(super) fn maintain_links(&mut self) {
        let timeout = self.timeout();
        for node in self.peers.keys().copied().collect::<Vec<_>>() {
            let Some(peer) = self.peers.get(&node) else { continue };
            if self.now.since(peer.receiving.unwrap_or(peer.last_received)) >= timeout {
                self.record_timeout(node);
                self.close_link(node, CloseReason::Silent);
            } else if self.now.since(peer.last_received) >= MESSAGE_TIMEOUT {
                self.close_link(node, CloseReason::Incomplete);
            } else if self.now.since(peer.sent) + self.config.timings.heartbeat > Timings::ALIVE
                && self.boot_is_durable()
            {
                // Send the keepalive now, because it would be overdue at the next check, which is
                // one heartbeat away.
                self.send(node, Message::Alive);
            }
        }

        self.report_lost();
    }

    /// Closes all peer connections, so that the handshake (HELLO) on the new ones announces this
    /// server's new cluster id or member list (R26, R42). The server still counts as in contact
    /// with its leader, unless the leader stays silent afterwards.
    pub(super) fn close_all_links(&mut self, why: CloseReason) {
        let contact = self.contact.take();
        for node in self.peers.keys().copied().collect::<Vec<_>>() {
            self.close_link(node, why);
        }

        if contact.is_some() {
            self.contact = contact;
            self.await_contact();
        }
    }

    pub(super) fn close_link(&mut self, node: NodeId, why: CloseReason) {
        if let Some(peer) = self.peers.get(&node) {
            let link = peer.link;
            self.outputs.push_back(Output::Close { peer: node, link, why });
            self.drop_link(node);
        }
    }

    /// Discards a peer connection and its state.
    ///
    /// The record of which log entries the peer has received, and of the read leases granted over
    /// the connection, starts afresh on the next one (R13, R18). Both servers keep the progress of
    /// a snapshot transfer.
    fn drop_link(&mut self, node: NodeId) {
        let Some(peer) = self.peers.remove(&node) else { return };
        self.outputs.push_back(Output::Unlinked { peer: node, link: peer.link });
        if peer.hello.is_some() {
            self.silences.missing.insert(node, peer.last_received);
        }

        self.reads.link_ended(node);
        if let Role::Leader(leader) = &mut self.role
            && !planted(Fault::ReceiptOutlivesLink)
        {
            leader.followers.remove(&node);
        }
        self.transfers.offers.link_ended(node, self.stored.log.last());
        self.abandon_source(node);

        if self.contact.is_some_and(|contact| contact.with == node) {
            self.silences.leader_loss = Some(self.loss_reason(node));
            self.lose_contact();
        }
    }

    /// Sends `message` to `node` if it is connected.
    pub(super) fn send(&mut self, node: NodeId, message: Message) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        peer.sent = self.now;

        // The message's sequence number on the connection is a placeholder here. `poll_output`
        // assigns the real one.
        let frame = Frame { number: 0, message };
        self.outputs.push_back(Output::Send { peer: node, link: peer.link, frame });
    }

    /// The connected servers whose handshake message (HELLO) has arrived.
    pub(super) fn connected_peers(&self) -> Vec<NodeId> {
        let greeted = self.peers.iter().filter(|(_, peer)| peer.hello.is_some());
        greeted.map(|(node, _)| *node).collect()
    }

    /// The format (encoding version) that is required to encode this server's whole replicated log.
    #[must_use]
    pub const fn format(&self) -> Format {
        self.stored.log.format()
    }

    /// The newest format (encoding version) that all members support. It is `None` unless all are
    /// connected, because each connection negotiates its format (rule R38 of
    /// docs/internals/replication.md).
    #[must_use]
    pub fn common_format(&self) -> Option<Format> {
        if planted(Fault::FormatBeforeAll) {
            return Some(Format::NEWEST);
        }

        let others = self.config.members.ids().filter(|id| *id != self.config.me);
        let connected = |id| self.peers.get(&id).filter(|peer| peer.hello.is_some());
        others
            .map(|id| Some(connected(id)?.format))
            .try_fold(Format::NEWEST, |common, format| Some(common.min(format?)))
    }

    /// The connection to `node`, if there is one.
    pub(crate) fn link_to(&self, node: NodeId) -> Option<PeerLink> {
        self.peers.get(&node).map(|peer| peer.link)
    }

    /// The time since the last message from `node`, if it is connected.
    #[must_use]
    pub fn silence(&self, now: Instant, node: NodeId) -> Option<Duration> {
        let peer = self.peers.get(&node).filter(|peer| peer.hello.is_some())?;
        Some(now.since(peer.last_received))
    }
}
