//! The sole owner of the [`Replica`]: a thread that feeds it what the shards and the links to other
//! servers bring, and hands out what is due to them.
//!
//! Owns no decision: feed, store, publish, send, arm the timer. What arrived while one round was handled
//! is the next round, and each shard and each link hears of a round in one message. The other servers and
//! the time come first in it, and of the clients' work no more is taken than is done in a moment: so
//! heartbeats and acknowledgements do not wait for it, however many clients come at once.

mod round;
mod stalls;

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context as Task, Poll, Waker};

use rollcall_replica::consensus::StopReason;
use rollcall_replica::consensus::ids::{Lsn, PeerLink};
use rollcall_replica::{ClientInput, Input, MemberChange, Output, Relayed, Replica, Unchanged};
use rollcall_shared::id::NodeId;
use rollcall_shared::time::Instant;
use tokio::sync::{mpsc, oneshot};

use crate::backend::cluster::backup::Copied;
use crate::backend::cluster::peers::{FromPeer, Outbox, ToPeer};
use crate::backend::cluster::published::Published;
use crate::backend::cluster::storage::{Storage, StorageFailed};
use crate::backend::{BATCHES, Batch, CallPort, Over, Shards, State, ToShard};
use crate::error::RunError;
use crate::runtime::clock;
use crate::runtime::timer::Timer;
use round::Round;
use stalls::Stalls;

/// What the node hears.
pub(crate) struct Inbox {
    /// From the shards. When all of them have ended, so does the node.
    pub(crate) shards: mpsc::Receiver<Batch>,
    /// From the links to other servers; closed when this server takes no part any more.
    pub(crate) peers: mpsc::Receiver<FromPeer>,
    /// Ends when the clients of a server that shuts down have been told and answered.
    pub(crate) clients: mpsc::Receiver<Infallible>,
    /// From those who want a copy of the state.
    pub(crate) copies: mpsc::Receiver<oneshot::Sender<Copied>>,
    /// From those who want another server to lead.
    pub(crate) successions: mpsc::Receiver<oneshot::Sender<()>>,
    /// From those who want the members changed.
    pub(crate) changes: mpsc::Receiver<AskedChange>,
}

/// A change of the members, and who waits for what becomes of it: whether all is so already.
pub(crate) type AskedChange = (MemberChange, oneshot::Sender<Result<bool, Unchanged>>);

/// The most requests of operators of one kind on their way to the node.
pub(crate) const COPIES: usize = 4;

/// The replica and those it speaks to.
pub(crate) struct Node {
    published: Arc<Published>,
    replica: Replica,
    /// What was published last.
    state: Arc<State>,
    storage: Box<dyn Storage>,
    shards: Shards,
    calls: CallPort,
    peers: BTreeMap<NodeId, Peer>,
    /// What came from the shards and had no turn yet.
    waiting: VecDeque<ClientInput>,
    /// Whether a link was given up since the last round.
    gave_up: bool,
    /// Whether the storage has failed: it is asked nothing any more.
    storage_failed: bool,
    /// What the replica had passed on at the last round.
    relayed: Relayed,
    stalls: Stalls,
    /// Told when another server leads, or none took over.
    successions: Vec<oneshot::Sender<()>>,
    /// Told why the server ends, once.
    over: Option<oneshot::Sender<Over>>,
}

/// The link to another server.
struct Peer {
    link: PeerLink,
    outbox: Outbox,
}

/// What happened.
enum Event {
    Peers(Vec<FromPeer>),
    Batches(Vec<Batch>),
    Stored(Result<Lsn, StorageFailed>),
    ClientsToldToGo,
    Copy(oneshot::Sender<Copied>),
    HandOver(oneshot::Sender<()>),
    Change(AskedChange),
    /// Time passed, or a shard has room.
    Nothing,
    /// All shards have ended.
    Over,
}

impl Node {
    pub(crate) fn new(
        published: Arc<Published>,
        replica: Replica,
        storage: Box<dyn Storage>,
        shards: Vec<ToShard>,
        calls: CallPort,
        over: oneshot::Sender<Over>,
    ) -> Self {
        Self {
            state: published.state(),
            published,
            replica,
            storage,
            shards: Shards::new(shards),
            calls,
            peers: BTreeMap::new(),
            waiting: VecDeque::new(),
            gave_up: false,
            storage_failed: false,
            relayed: Relayed::default(),
            stalls: Stalls::new(clock::now()),
            successions: Vec::new(),
            over: Some(over),
        }
    }

    /// Runs until every shard has ended.
    pub(crate) async fn run(mut self, mut inbox: Inbox) {
        self.finish_rounds(0);
        let mut clients_gone = false;
        let mut timer = Timer::new();
        loop {
            let event = self.next(&mut inbox, &mut timer, clients_gone).await;
            self.stalls.handle_wakeup(clock::now(), self.replica.poll_timeout());
            if self.is_overdue() {
                // The links to other servers, on the same thread, read what has come: before a deadline is
                // judged that it would have met.
                tokio::task::yield_now().await;
            }
            self.replica.set_date(clock::unix_millis());
            match event {
                Event::Peers(events) => self.feed_peers(events),
                Event::Batches(batches) => self.waiting.extend(batches.into_iter().flatten()),
                Event::Stored(stored) => self.feed_stored(stored),
                Event::ClientsToldToGo => {
                    clients_gone = true;
                    self.replica.handle(clock::now(), Input::Shutdown);
                }
                Event::Copy(to) => {
                    // Whoever asked may have gone.
                    let _ = to.send(self.copy());
                }
                Event::HandOver(to) => {
                    self.successions.push(to);
                    self.replica.handle(clock::now(), Input::HandOver);
                }
                Event::Change((change, to)) => {
                    let done = self.replica.change_members(clock::now(), &change);
                    if done == Err(Unchanged::HandsOver) {
                        self.replica.handle(clock::now(), Input::HandOver);
                    }
                    // Whoever asked may have gone.
                    let _ = to.send(done);
                }
                Event::Nothing => {}
                Event::Over => return,
            }
            let more = std::iter::from_fn(|| inbox.peers.try_recv().ok()).take(FROM_PEERS);
            self.feed_peers(more.collect());
            if self.is_overdue() {
                self.replica.handle_timeout(clock::now());
            }
            if self.waiting.len() > FEW {
                // Others hear from this server before it works for its clients.
                self.finish_rounds(0);
                tokio::task::yield_now().await;
            }
            let inputs = self.feed_clients(&mut inbox.shards);
            self.finish_rounds(inputs);
            if !self.successions.is_empty() && self.has_handed_over() {
                // Whoever asked may have gone.
                for to in self.successions.drain(..) {
                    let _ = to.send(());
                }
            }
            if self.over.is_none() {
                inbox.peers.close();
            }
        }
    }

    /// Waits until something happens. While a shard is behind, no more of the clients is taken in;
    /// the other servers and the time go on.
    async fn next(&mut self, inbox: &mut Inbox, timer: &mut Timer, clients_gone: bool) -> Event {
        self.stalls.handle_round_end(clock::now());
        self.stalls.log(&self.published.context.throttled_log, &self.replica);
        let Self { replica, storage, shards, calls, waiting, storage_failed, .. } = self;
        let deadline = replica.poll_timeout();
        if let Some(deadline) = deadline {
            timer.set(deadline);
        }
        let behind = shards.is_behind();
        let (mut peers, mut batches) = (Vec::new(), Vec::new());
        tokio::select! {
            biased;
            _ = inbox.clients.recv(), if !clients_gone => Event::ClientsToldToGo,
            count = inbox.peers.recv_many(&mut peers, FROM_PEERS), if !inbox.peers.is_closed() => {
                if count == 0 { Event::Nothing } else { Event::Peers(peers) }
            }
            stored = std::future::poll_fn(|task| storage.poll_stored(task)),
                if !*storage_failed => Event::Stored(stored),
            () = std::future::ready(()), if !behind && !waiting.is_empty() => {
                Event::Batches(batches)
            }
            count = inbox.shards.recv_many(&mut batches, BATCHES), if !behind => {
                if count == 0 { Event::Over } else { Event::Batches(batches) }
            }
            Some(to) = inbox.copies.recv() => Event::Copy(to),
            Some(to) = inbox.successions.recv() => Event::HandOver(to),
            Some(asked) = inbox.changes.recv() => Event::Change(asked),
            () = calls.ready(), if !behind => Event::Nothing,
            () = shards.room(), if behind => Event::Nothing,
            () = timer.rings(), if deadline.is_some() => Event::Nothing,
        }
    }

    /// Feeds what came from other servers.
    ///
    /// The clock is read when all of it is there, and not before, as for clients: a process can be
    /// stopped at any point, and what arrived meanwhile must not be taken for as old as what the clock
    /// showed then. A read would be answered under a lease that has ended (R19), and a heartbeat
    /// acknowledged for too short a time (R16).
    fn feed_peers(&mut self, events: Vec<FromPeer>) {
        let now = clock::now();
        for event in events {
            self.feed_peer(now, event);
        }
    }

    fn is_overdue(&self) -> bool {
        self.replica.poll_timeout().is_some_and(|deadline| deadline <= clock::now())
    }

    /// Feeds what came from clients, as much as is done in a moment; how many inputs that was.
    fn feed_clients(&mut self, shards: &mut mpsc::Receiver<Batch>) -> usize {
        if self.shards.is_behind() {
            return 0;
        }
        while self.waiting.len() < OF_CLIENTS {
            let Ok(batch) = shards.try_recv() else { break };
            self.waiting.extend(batch);
        }
        let now = clock::now();
        self.calls.feed(|id, call, token| self.replica.call(now, id, call, token));
        let count = self.waiting.len().min(OF_CLIENTS);
        for input in self.waiting.drain(..count) {
            self.replica.handle(now, Input::Client(input));
        }
        count
    }

    fn feed_peer(&mut self, now: Instant, event: FromPeer) {
        match event {
            FromPeer::Up { peer, link, format, outbox } => {
                self.peers.insert(peer, Peer { link, outbox });
                self.replica.handle(now, Input::PeerUp { peer, link, format });
            }
            FromPeer::Frames { peer, link, frames } => {
                for frame in frames {
                    self.replica.handle(now, Input::Received { peer, link, frame });
                }
            }
            FromPeer::Down { peer, link } => {
                if self.peers.get(&peer).is_some_and(|it| it.link == link) {
                    self.peers.remove(&peer);
                }
                self.replica.handle(now, Input::PeerDown { peer, link });
            }
        }
    }

    /// Whether another server leads, or none took over.
    fn has_handed_over(&self) -> bool {
        let consensus = self.replica.consensus();
        match consensus.leader() {
            Some(leader) if leader == consensus.me() => !consensus.is_handing_over(),
            leader => leader.is_some(),
        }
    }

    fn copy(&self) -> Copied {
        Copied {
            cluster: self.replica.consensus().cluster(),
            applied: self.replica.applied(),
            directory: self.replica.directory().clone(),
        }
    }

    fn feed_stored(&mut self, stored: Result<Lsn, StorageFailed>) {
        let input = match stored {
            Ok(through) => {
                self.stalls.handle_stored(through);
                Input::Stored { through }
            }
            Err(StorageFailed) => {
                self.storage_failed = true;
                Input::StorageFailed
            }
        };
        self.replica.handle(clock::now(), input);
    }

    fn finish_rounds(&mut self, inputs: usize) {
        self.finish_round(inputs);
        // A link that was given up meanwhile may mean more.
        while std::mem::take(&mut self.gave_up) {
            self.finish_round(0);
        }
    }

    /// Takes all that is due, shows the state to everybody, and only then lets anything leave: no
    /// lookup, on any shard, is behind what anybody was told (R19).
    fn finish_round(&mut self, inputs: usize) {
        let mut round = Round::new(self.shards.due());
        loop {
            while let Some(output) = self.replica.poll_output() {
                match output {
                    Output::Store(record) => {
                        self.stalls.handle_store();
                        self.storage.store(record);
                    }
                    output => round.take(output),
                }
            }
            if self.storage_failed {
                break;
            }
            match self.storage.poll_stored(&mut Task::from_waker(Waker::noop())) {
                Poll::Ready(stored) => self.feed_stored(stored),
                Poll::Pending => break,
            }
        }
        if let Some(members) = round.members.take() {
            self.published.set_members(&members);
        }
        let now = clock::now();
        let changed = round.due.lead_from(&self.state, self.replica.users());
        if let Some(changed) = &changed {
            self.state = Arc::clone(changed);
        }
        self.published.publish(&self.replica, now, changed);
        self.count_relayed();
        let sessions = self.replica.live_sessions();
        self.published.context.metrics.applied(inputs, sessions);
        self.send(std::mem::take(&mut round.to_peers));
        self.deliver(round);
        self.calls.publish(
            self.replica.directory(),
            self.over.is_some() && self.replica.sends_webhooks(),
        );
        self.calls.complete(|| self.replica.poll_called());
        if self.over.is_none() {
            self.calls.close();
        }
    }

    fn count_relayed(&mut self) {
        let now = self.replica.relayed();
        let before = std::mem::replace(&mut self.relayed, now);
        if now != before {
            self.published.context.metrics.relayed(Relayed {
                writes: now.writes - before.writes,
                sessions: now.sessions - before.sessions,
                reads: now.reads - before.reads,
            });
        }
    }

    /// Sends each link what is due to it. One that takes nothing any more is given up: whatever it
    /// carried is asked for anew on the next.
    fn send(&mut self, due: Vec<(NodeId, PeerLink, ToPeer)>) {
        for (node, link, message) in due {
            let Some(peer) = self.peers.get(&node).filter(|peer| peer.link == link) else {
                continue;
            };
            let closes = matches!(message, ToPeer::Close(_));
            let taken = peer.outbox.due.try_send(message).is_ok();
            if closes || !taken {
                self.peers.remove(&node);
            }
            if !taken {
                self.gave_up = true;
                self.replica.handle(clock::now(), Input::PeerDown { peer: node, link });
            }
        }
    }

    fn deliver(&mut self, round: Round) {
        if let Some(why) = round.stop {
            self.peers.clear();
            if let Some(over) = self.over.take() {
                // Whoever waits for it has ended by itself.
                let _ = over.send(match why {
                    StopReason::Shutdown => Ok(()),
                    StopReason::Superseded => Err(RunError::Superseded),
                    StopReason::Removed => Err(RunError::Removed),
                    StopReason::Storage => Err(RunError::Storage),
                });
            }
        }
        if round.due.cut_off {
            self.published.context.metrics.was_cut_off();
            tracing::warn!("leader unreachable; closing client connections");
        }
        self.shards.deliver(&self.state, round.due, round.stop.is_some());
    }
}

/// The most inputs of clients in one round: a millisecond's work or two.
const OF_CLIENTS: usize = 1_024;
/// So few inputs of clients hold up nobody.
const FEW: usize = 64;
/// The most batches of other servers in one round.
const FROM_PEERS: usize = 64;

#[cfg(test)]
mod tests;
