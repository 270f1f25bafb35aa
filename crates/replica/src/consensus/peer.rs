//! The links to the other servers: who is at their end, and whether it is still there.
//!
//! Owns what is true of any link whatever the roles at its ends; what belongs to a leadership is in
//! `leader`.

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
use crate::fault::{Fault, planted};

/// The most epochs by which another server may be ahead: more than there will be, and few enough
/// that no peer can use them up.
const EPOCH_LEAP: u64 = 1 << 32;

/// A link to another server.
#[derive(Clone, Debug)]
pub(super) struct Peer {
    pub(super) link: PeerLink,
    /// What both ends of it understand.
    format: Format,
    /// Who is there; none before its HELLO came.
    pub(super) hello: Option<Hello>,
    /// Whether it says that it is a voter, in HELLO or since.
    pub(super) voter: bool,
    /// Whether it has agreed to an election, so that a candidate can expect its promise (R8a).
    pub(super) agreed: bool,
    /// When something came last.
    pub(super) heard: Instant,
    /// When something was sent last.
    sent: Instant,
    /// How many messages came.
    received: u64,
    /// How many messages were given out to be sent.
    numbered: u64,
    /// The epoch in which the clients linked here were reported on this link (R32).
    pub(super) reported: Option<Epoch>,
}

/// Why a link between servers was closed by this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CloseReason {
    /// Nothing came for too long.
    Silent,
    /// This server has just learned which cluster it belongs to; its next HELLO says so (R26).
    Joined,
    /// The members of the cluster are others for the two servers, or were changed just now; the one that has older
    /// ones was told (R42).
    Members,
    /// The other server said what it must not.
    Violation(Violation),
}

/// What a correct server of the same cluster does not say.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Violation {
    /// A message was lost, doubled or out of order on the link.
    Order,
    /// Something came before HELLO, or HELLO came twice.
    Hello,
    /// It is not the server this link is to.
    Node,
    /// Its list of members or its timings are others.
    Settings,
    /// It belongs to another cluster, or to another life of this one.
    Cluster,
    /// It does not lead the epoch it speaks of.
    Leader,
    /// Part of a log that does not fit.
    Log,
    /// It acknowledged what it was not sent.
    Acknowledgement,
    /// What it has to be told came after its version (R38).
    Version,
}

impl Violation {
    /// One word for it, for counting.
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
            Self::Joined => "this server joined the cluster and says so on a new link",
            Self::Members => "cluster membership changed",
            Self::Violation(violation) => match violation {
                Violation::Order => "a message was lost, duplicated or reordered",
                Violation::Hello => "HELLO is missing or repeated",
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
    /// See [`Consensus::digest`](super::Consensus::digest).
    pub(super) fn digest<H: Hasher>(&self, hasher: &mut H) {
        let hello = self.hello.as_ref();
        let hello = hello.map(|hello| (hello.boot, hello.process, hello.cluster, hello.voter));
        (hello, self.voter, self.reported).hash(hasher);
    }

    /// The number of the next message on this link.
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
            hello: None,
            voter: false,
            agreed: false,
            heard: self.now,
            sent: self.now,
            received: 0,
            numbered: 0,
            reported: None,
        };
        self.peers.insert(node, peer);
        // A server alone has nothing to tend, until a new one comes.
        if !self.timers.is_set(Timer::Beat) {
            self.timers.set(Timer::Beat, self.now + self.config.timings.heartbeat);
        }
        if self.boot_is_durable() {
            self.say_hello(node);
        }
    }

    pub(super) fn handle_link_down(&mut self, node: NodeId, link: PeerLink) {
        if self.peers.get(&node).is_some_and(|peer| peer.link == link) {
            self.drop_link(node);
        }
    }

    pub(super) fn handle_frame(&mut self, node: NodeId, link: PeerLink, frame: Frame) {
        let Some(peer) = self.peers.get_mut(&node).filter(|peer| peer.link == link) else {
            return;
        };
        let expected = peer.received;
        peer.received += 1;
        peer.heard = self.now;
        let known = peer.hello.is_some();
        let theirs = peer.hello.as_ref().and_then(|hello| hello.cluster);
        let ours = self.stored.log.cluster();
        self.hear(node);
        let outcome = if frame.number != expected {
            Err(Violation::Order)
        } else if ours.zip(theirs).is_some_and(|(ours, theirs)| ours != theirs) {
            // This server has joined a cluster since, and not that one (R26).
            Err(Violation::Cluster)
        } else if frame.message.epoch().0 > self.most_epochs() {
            Err(Violation::Leader)
        } else {
            match frame.message {
                Message::Hello(hello) if !known => self.handle_hello(node, hello),
                Message::Alive => Ok(()),
                _ if !known => Err(Violation::Hello),
                message => self.handle_message(node, message),
            }
        };
        if let Err(violation) = outcome {
            self.close_link(node, CloseReason::Violation(violation));
        }
    }

    /// The highest epoch that another server may speak of.
    fn most_epochs(&self) -> u64 {
        let known = self.stored.promised.max(self.config.members.first_epoch());
        known.0.saturating_add(EPOCH_LEAP)
    }

    /// How many messages came from `node` on the link of now: the number of the next one.
    #[must_use]
    pub fn received_from(&self, node: NodeId) -> u64 {
        self.peers.get(&node).map_or(0, |peer| peer.received)
    }

    /// Sends HELLO on every link that waited for this server's boot to be stored.
    pub(super) fn say_hello_to_all(&mut self) {
        for node in self.peers.keys().copied().collect::<Vec<_>>() {
            self.say_hello(node);
        }
    }

    fn say_hello(&mut self, node: NodeId) {
        let Some(boot) = self.stored.boot else { return };
        let can_say = self.peers.get(&node).is_some_and(|peer| peer.format >= Format(3));
        let members = can_say.then(|| self.config.members.clone());
        let hello = Hello {
            node: self.config.me,
            boot,
            process: self.config.process,
            // Even before it is durable: who has copied anything is not empty (R26).
            cluster: self.stored.log.cluster(),
            voter: self.is_voter(),
            settings: self.settings,
            promised: self.stored.promised,
            members,
        };
        self.send(node, Message::Hello(hello));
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
        if hello.promised.0 > self.most_epochs() {
            return Err(Violation::Leader);
        }
        self.election.seen = self.election.seen.max(hello.promised);
        let empty = hello.cluster.is_none();
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.voter = hello.voter;
            peer.hello = Some(hello);
        }
        if empty && self.is_voter() {
            self.offer_beginning(node);
        }
        self.try_first_start();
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

    /// Looks after the links: a sign of life where nothing else was said, an end where nothing came.
    pub(super) fn tend_links(&mut self) {
        let patience = self.patience();
        for node in self.peers.keys().copied().collect::<Vec<_>>() {
            let Some(peer) = self.peers.get(&node) else { continue };
            if self.now.since(peer.heard) >= patience {
                self.give_up(node);
                self.close_link(node, CloseReason::Silent);
            } else if self.now.since(peer.sent) + self.config.timings.heartbeat > Timings::ALIVE
                && self.boot_is_durable()
            {
                self.send(node, Message::Alive);
            }
        }
    }

    /// Closes the links to all, so that the next HELLO says what is new (R26, R42). That says nothing of
    /// the leader: it is suspected when nothing is heard of it on the next link either.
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

    /// Forgets a link and all that belongs to it: what was received and who holds a grant on it is
    /// reported anew on the next one (R13, R18). What was copied of a snapshot stays, at both ends.
    fn drop_link(&mut self, node: NodeId) {
        let Some(peer) = self.peers.remove(&node) else { return };
        self.outputs.push_back(Output::Unlinked { peer: node, link: peer.link });
        self.reads.link_ended(node);
        if let Role::Leader(leader) = &mut self.role
            && !planted(Fault::ReceiptOutlivesLink)
        {
            leader.followers.remove(&node);
        }
        self.copies.offers.link_ended(node, self.stored.log.last());
        self.abandon_source(node);
        if self.contact.is_some_and(|contact| contact.with == node) {
            self.silences.doubt = Some(self.why_gone(node));
            self.lose_contact();
        }
    }

    /// Sends `message` on the link to `node`, if there is one.
    pub(super) fn send(&mut self, node: NodeId, message: Message) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        let frame = Frame { number: 0, message };
        peer.sent = self.now;
        self.outputs.push_back(Output::Send { peer: node, link: peer.link, frame });
    }

    /// The servers that are linked and have said who they are.
    pub(super) fn linked(&self) -> Vec<NodeId> {
        let known = self.peers.iter().filter(|(_, peer)| peer.hello.is_some());
        known.map(|(node, _)| *node).collect()
    }

    /// The format in which all that its log says can be said (R38).
    #[must_use]
    pub const fn format(&self) -> Format {
        self.stored.log.format()
    }

    /// The newest format that all servers understand, where all are linked (R38).
    #[must_use]
    pub fn common_format(&self) -> Option<Format> {
        if planted(Fault::FormatBeforeAll) {
            return Some(Format::NEWEST);
        }
        let others = self.config.members.ids().filter(|id| *id != self.config.me);
        let known = |id| self.peers.get(&id).filter(|peer| peer.hello.is_some());
        others.map(|id| Some(known(id)?.format)).try_fold(Format::NEWEST, |a, b| Some(a.min(b?)))
    }

    /// The connection to `node`, if it can carry messages of this format.
    pub(crate) fn link_with_format(&self, node: NodeId, format: Format) -> Option<PeerLink> {
        self.peers.get(&node).filter(|peer| peer.format >= format).map(|peer| peer.link)
    }

    /// How long `node` has been silent, if it is linked.
    #[must_use]
    pub fn silence(&self, now: Instant, node: NodeId) -> Option<Duration> {
        let peer = self.peers.get(&node).filter(|peer| peer.hello.is_some())?;
        Some(now.since(peer.heard))
    }
}
