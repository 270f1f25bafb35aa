//! Peer connections: one WebSocket per pair of servers, kept open while both run.
//!
//! The server with the higher id dials ([`dial`]) and the other accepts an HTTP upgrade
//! (`transport/http.rs`). A server that has just started also dials the higher ids, which may not
//! know its new address. A [`link`] then carries frames to and from the node, on the node's thread.
//! The replica interprets the frames and decides which servers may connect. The connections also
//! carry status reports (`backend/cluster/report.rs`) and [`unordered`] messages.

mod dial;
pub(crate) mod headers;
mod link;
mod unordered;
pub(super) mod upgrade;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rollcall_replica::Format;
use rollcall_replica::consensus::ids::{PeerLink, ProcessId};
use rollcall_replica::consensus::message::Frame;
use rollcall_replica::consensus::peer::CloseReason;
use rollcall_replica::handshake::{Introduction, LinkPolicy, Linked, Refusal};
use rollcall_shared::id::NodeId;
use rollcall_shared::time::Instant;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::Role;

use crate::backend::cluster::published::Published;
use crate::context::Context;
use crate::net::metered_stream::Metered;
use crate::net::stream::Stream;
use crate::runtime::clock;
use crate::telemetry::latency::Waiting;
use link::End;

/// An event that a peer connection sends to the node, the task that drives this server's replica.
#[derive(Debug)]
pub(crate) enum FromPeer {
    /// The connection is open. The node sends on it through `sender`.
    Up { peer: NodeId, link: PeerLink, format: Format, sender: PeerSender },
    /// Frames received from the peer, in order.
    Frames { peer: NodeId, link: PeerLink, frames: Vec<Frame> },
    /// Bytes have arrived without completing a frame.
    Receiving { peer: NodeId, link: PeerLink },
    /// The connection has closed.
    Down { peer: NodeId, link: PeerLink },
}

/// The handle through which the node (the task that drives the replica) sends on a peer connection.
/// Dropping the handle closes the connection: at once if nothing is queued, and after a short
/// timeout if the peer is not reading.
#[derive(Debug)]
pub(crate) struct PeerSender {
    /// The queue of outgoing messages.
    pub(crate) queue: mpsc::Sender<ToPeer>,
    /// Dropping this field tells the connection's task to close the connection, even while that
    /// task is blocked on the peer.
    _held: oneshot::Sender<Infallible>,
}

/// Creates a sender with the given capacity, and the receivers for the connection's task.
pub(crate) fn channel(
    capacity: usize,
) -> (PeerSender, mpsc::Receiver<ToPeer>, oneshot::Receiver<Infallible>) {
    let (to_link, queue) = mpsc::channel(capacity);
    let (held, sender_dropped) = oneshot::channel();
    (PeerSender { queue: to_link, _held: held }, queue, sender_dropped)
}

/// A command from the node to a peer connection.
#[derive(Debug)]
pub(crate) enum ToPeer {
    /// Frames to send, in order.
    Frames(Vec<Frame>),
    /// Close the connection after sending the queued frames.
    Close(CloseReason),
}

/// An incoming peer connection, passed on by the HTTP server.
#[derive(Debug)]
pub(crate) enum Arrival {
    /// A peer requests permission to connect.
    LinkRequest {
        /// The identity that the peer claims.
        from: Introduction,
        /// The server that the peer wants to reach.
        wanted: NodeId,
        /// The channel for the reply to the connecting peer: this server's identity, or the reason
        /// for refusing the connection.
        response: oneshot::Sender<Result<Introduction, Refusal>>,
    },
    /// An admitted peer has completed the WebSocket upgrade.
    Link {
        /// The identity that the peer claims.
        from: Introduction,
        /// The encoding version negotiated with the peer.
        format: Format,
        stream: Stream,
        /// Bytes already read from the stream.
        ahead: Bytes,
        /// The peer's address.
        address: SocketAddr,
    },
}

/// Capacity of the channel from the peer connections to the task that drives the replica. While the
/// channel is full, the connections stop reading from their sockets.
pub(crate) const FROM_PEERS: usize = 64;
/// Capacity of a peer connection's send queue, in batches of frames. While the socket is blocked,
/// the connection moves frames from this queue to its own backlog, so the queue fills only once
/// that backlog is full.
const TO_PEER: usize = 1024;
/// Capacity of the channel for incoming peer connections.
pub(crate) const ARRIVALS: usize = 16;
/// The advice that is added to the error when two servers have no format version in common.
const VERSION_ADVICE: &str = "upgrade the older server without skipping a release, or stop all \
                              servers and start them with one version";

/// The state of all peer connections.
struct Peers {
    published: Arc<Published>,
    /// How long a peer connection may be silent before it is considered dead.
    suspect: Duration,
    process: ProcessId,
    to_node: mpsc::Sender<FromPeer>,
    /// The servers for which a dialing task runs.
    dialled: RefCell<BTreeSet<NodeId>>,
    /// The peers that have dialled this server since its process started. Normally the server with
    /// the higher id dials. After a start, this server also dials the higher ids, which may not
    /// know its new address, until they are in this set.
    dialers: RefCell<BTreeSet<NodeId>>,
    /// The newest connection to each peer.
    table: RefCell<BTreeMap<NodeId, Rc<Current>>>,
    /// Peers whose loss has been logged. Further failures are logged at debug level until they
    /// reconnect.
    lost: RefCell<BTreeSet<NodeId>>,
    last_link: Cell<u64>,
}

/// An open peer connection.
struct Current {
    link: PeerLink,
    /// The server that opened the connection.
    dialer: NodeId,
    process: ProcessId,
    format: Format,
    /// When bytes were last received.
    last_received: Cell<Instant>,
    /// Whether a replication frame was received on this connection. If none was, the connection's
    /// loss is logged only at debug level.
    has_received_frame: Cell<bool>,
    /// The ping that is due or unanswered.
    ping: RefCell<Option<Waiting>>,
    /// Notified when a newer connection to the same peer replaces this one.
    replaced: Notify,
}

/// Dials and accepts peer connections until the node closes its channel.
pub(crate) async fn run(
    published: Arc<Published>,
    suspect: Duration,
    process: ProcessId,
    to_node: mpsc::Sender<FromPeer>,
    mut arrivals: mpsc::Receiver<Arrival>,
) {
    let node_channel = to_node.clone();
    let peers = Rc::new(Peers {
        published,
        suspect,
        process,
        to_node,
        dialled: RefCell::default(),
        dialers: RefCell::default(),
        table: RefCell::default(),
        lost: RefCell::default(),
        last_link: Cell::new(0),
    });
    loop {
        for (id, _) in peers.to_dial() {
            if peers.dialled.borrow_mut().insert(id) {
                tokio::task::spawn_local(dial::keep_connected(Rc::clone(&peers), id));
            }
        }
        tokio::select! {
            () = node_channel.closed() => return,
            () = peers.published.changed.notified() => {}
            Some(arrival) = arrivals.recv() => peers.handle_arrival(arrival),
        }
    }
}

impl Peers {
    fn context(&self) -> &Context {
        &self.published.context
    }

    /// The servers to dial, with each known address. Addresses from the replicated member list come
    /// first, then those from the `--member` flags.
    ///
    /// The flags are needed when servers have moved. The member list then has their old addresses,
    /// and cannot be updated until a quorum has connected.
    fn to_dial(&self) -> Vec<(NodeId, String)> {
        let (servers, policy) = (self.published.servers(), self.policy());
        let known = servers.listed().chain(&self.context().config.members);
        let (me, dialers) = (self.context().config.id, self.dialers.borrow());
        let dials = |id| policy.dials(id) || (id != me && !dialers.contains(&id));
        known.filter(|(id, url)| dials(*id) && !url.is_empty()).cloned().collect()
    }

    /// Whether this peer must be dialled. A peer that is in `--member` but not in the replicated
    /// member list is dialled only while there is no leader. Such a peer was either removed, or
    /// added in a membership change that this server missed.
    fn needs_link(&self, id: NodeId) -> bool {
        let is_listed = self.published.servers().listed().any(|(listed, _)| *listed == id);
        // A connection may already exist, because both servers can dial.
        self.linked(id).is_none() && (is_listed || !self.published.has_leader())
    }

    fn policy(&self) -> LinkPolicy {
        let members = self.published.servers().members.clone();
        LinkPolicy::new(self.context().config.id, members, self.suspect)
    }

    fn handle_arrival(self: &Rc<Self>, arrival: Arrival) {
        match arrival {
            Arrival::LinkRequest { from, wanted, response } => {
                let admitted = self.policy().admit(&from, wanted, self.linked(from.node));
                if let Err(refusal) = &admitted {
                    let text = format!("refused a connection from server {}: {refusal}", from.node);
                    self.refused(refusal.kind(), &text);
                }
                // Ignore a send error: the HTTP handler of the peer's request may have stopped
                // waiting.
                let _ = response.send(admitted.map(|()| self.introduction()));
            }
            Arrival::Link { from, format, stream, ahead, address } => {
                let peers = Rc::clone(self);
                tokio::task::spawn_local(async move {
                    let Ok(stream) = stream.attach() else { return };
                    let stream = Metered::new(stream, ahead);
                    let config = Some(link::config());
                    let socket = WebSocketStream::from_raw_socket(stream, Role::Server, config);
                    let dialer = from.node;
                    peers.serve(from, dialer, format, socket.await, address).await;
                });
            }
        }
    }

    fn introduction(&self) -> Introduction {
        self.policy().introduce(self.process)
    }

    /// Describes the current connection to a peer, if there is one: the id of the peer's process,
    /// and the time since bytes last arrived. These decide whether a new connection may replace it.
    fn linked(&self, node: NodeId) -> Option<Linked> {
        let table = self.table.borrow();
        let current = table.get(&node)?;
        let silence = clock::now().since(current.last_received.get());
        Some(Linked { process: current.process, silence })
    }

    /// Serves a peer connection until it closes.
    async fn serve(
        &self,
        other: Introduction,
        dialer: NodeId,
        format: Format,
        socket: WebSocketStream<Metered>,
        address: SocketAddr,
    ) -> End {
        let peer = other.node;
        let earlier = self.table.borrow().get(&peer).map(|it| it.dialer).zip(self.linked(peer));
        if earlier.is_some_and(|earlier| !self.policy().replaces(&other, dialer, earlier)) {
            return End::Replaced;
        }
        if dialer == peer {
            self.dialers.borrow_mut().insert(peer);
        }
        self.last_link.set(self.last_link.get() + 1);
        let link = PeerLink(self.last_link.get());
        let current = Rc::new(Current {
            link,
            dialer,
            process: other.process,
            format,
            last_received: Cell::new(clock::now()),
            has_received_frame: Cell::new(false),
            ping: RefCell::new(None),
            replaced: Notify::new(),
        });
        if let Some(old) = self.table.borrow_mut().insert(peer, Rc::clone(&current)) {
            old.replaced.notify_one();
        }
        self.context().metrics.peer_linked(peer);
        tracing::debug!(%peer, %address, "peer connected");
        let (sender, queue, sender_dropped) = channel(TO_PEER);
        // Sending fails if the replica's task has stopped. The unsent message holds the
        // connection's send queue, so dropping it closes the connection.
        let _ = self.to_node.send(FromPeer::Up { peer, link, format, sender }).await;
        let end = link::drive(self, peer, &current, socket, queue, sender_dropped).await;
        let is_current = self.table.borrow().get(&peer).is_some_and(|it| it.link == link);
        if is_current {
            self.table.borrow_mut().remove(&peer);
        }
        let _ = self.to_node.send(FromPeer::Down { peer, link }).await;
        self.log_close(peer, &current, &end);
        end
    }

    fn log_close(&self, peer: NodeId, current: &Current, end: &End) {
        let draining = self.context().draining.load(std::sync::atomic::Ordering::Relaxed);
        match end {
            End::Lost(why) if draining || !current.has_received_frame.get() => {
                tracing::debug!(%peer, "peer disconnected: {why}")
            }
            End::Lost(why) => {
                self.log_lost(peer, &format!("lost the connection to server {peer}: {why}"))
            }
            End::Replaced => tracing::debug!(%peer, "peer connection replaced by a newer one"),
            End::Closed(why @ (CloseReason::Joined | CloseReason::Members)) => {
                tracing::debug!(%peer, "closed the peer connection: {why}")
            }
            End::Closed(why @ (CloseReason::Silent | CloseReason::Incomplete)) => {
                self.log_lost(peer, &format!("closed the connection to server {peer}: {why}"));
            }
            End::Closed(why @ CloseReason::Violation(violation)) => {
                let text = format!("refused the connection to server {peer}: {why}");
                self.refused(violation.kind(), &text);
            }
            End::Garbage(what) => {
                let text = format!("refused the connection to server {peer}: {what}");
                self.refused("garbage", &text);
            }
            End::Refused(reason) => {
                self.refused("by_peer", &format!("server {peer} closed the connection: {reason}"));
            }
        }
    }

    fn log_lost(&self, peer: NodeId, text: &str) {
        if self.lost.borrow_mut().insert(peer) {
            tracing::info!(%peer, "{text}");
        } else {
            tracing::debug!(%peer, "{text}");
        }
    }

    /// Logs that a lost peer has reconnected. Called for the first frame on a new connection.
    fn log_reconnected(&self, peer: NodeId) {
        if self.lost.borrow_mut().remove(&peer) {
            tracing::info!(%peer, "server {peer} reconnected");
        }
    }

    /// Counts and logs a refused peer connection.
    fn refused(&self, reason: &'static str, text: &str) {
        self.context().metrics.peer_refused(reason);
        self.context().throttled_log.warn(reason, text);
    }
}
