//! The node: the task that owns the [`Replica`], feeds it input from shards and peers, and routes
//! its output.
//!
//! The node makes no protocol decisions. Each round of its event loop feeds input to the replica,
//! stores the replica's records, makes the new state readable for the shards (the threads that
//! serve clients), sends output and sets the timer. Input that arrives meanwhile waits for the next
//! round. Each shard and peer connection gets one message per round. Peer input and timeouts come
//! first and client input is taken in bounded portions, so client load does not delay heartbeats or
//! acknowledgements.

mod round;
mod stalls;

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context as Task, Poll, Waker};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use rollcall_replica::clock::READ_INTERVAL;
use rollcall_replica::consensus::StopReason;
use rollcall_replica::consensus::ids::{Lsn, PeerLink};
use rollcall_replica::{Config, History, Input, MemberChange, Output, Relayed, Replica, Unchanged};
use rollcall_shared::id::NodeId;
use rollcall_shared::time::Instant;
use tokio::sync::{mpsc, oneshot, watch};

use crate::backend::cluster::backup::StateSnapshot;
use crate::backend::cluster::peers::{FromPeer, PeerSender, ToPeer};
use crate::backend::cluster::published::Published;
use crate::backend::cluster::storage::{Storage, StorageFailed};
use crate::backend::intake::{Intake, Passed};
use crate::backend::{
    Announcement, BATCHES, Batch, CallPort, Offer, Shards, State, StopResult, ToShard, founding,
};
use crate::config::InvalidConfig;
use crate::config::access::Access;
use crate::error::{RunError, STATE_FREED};
use crate::runtime::clock;
use crate::runtime::timer::Timer;
use round::Round;
use stalls::Stalls;

/// The node's input channels.
pub(crate) struct Inbox {
    /// Client inputs from the shards. The node exits once all shards have dropped their senders.
    pub(crate) shards: mpsc::Receiver<Batch>,
    /// Events from peer connections. Closed when this server stops taking part in the cluster.
    pub(crate) peers: mpsc::Receiver<FromPeer>,
    /// Closes during shutdown, once all clients have been notified and their requests answered.
    pub(crate) clients: mpsc::Receiver<Infallible>,
    /// Requests for a copy of the state.
    pub(crate) snapshot_requests: mpsc::Receiver<oneshot::Sender<StateSnapshot>>,
    /// Requests for a leadership transfer.
    pub(crate) handovers: mpsc::Receiver<oneshot::Sender<()>>,
    /// Requests for a membership change.
    pub(crate) changes: mpsc::Receiver<MemberChangeRequest>,
}

/// A membership change and the channel for its result. `Ok(true)` means that the change is already
/// in effect.
pub(crate) type MemberChangeRequest = (MemberChange, oneshot::Sender<Result<bool, Unchanged>>);

/// Capacity of each channel for operator requests to the node.
pub(crate) const OPERATOR_REQUESTS: usize = 4;

/// The task that drives the replica, and connects it to storage, peers and the shards.
pub(crate) struct Node {
    published: Arc<Published>,
    replica: Replica,
    /// The copy of the replicated state that was last published to readers.
    state: Arc<State>,
    history: History<Announcement>,
    storage: Box<dyn Storage>,
    shards: Shards,
    intake: Intake,
    peers: BTreeMap<NodeId, Peer>,
    /// Client inputs that have been received but not yet fed to the replica.
    waiting: VecDeque<Offer>,
    /// Whether a peer connection was dropped since the replica's output was last collected.
    dropped_link: bool,
    /// Whether the storage has failed. It is not polled after that.
    storage_failed: bool,
    /// The replica's counts of forwarded requests when they were last read, for computing metric
    /// increments.
    relayed: Relayed,
    stalls: Stalls,
    /// The wall-clock time that the replica last got, in Unix milliseconds.
    wall_ms: u64,
    /// Signals a reload of the configuration, which may change the room rules.
    access: watch::Receiver<Arc<Access>>,
    /// The check that the archive (the disk or object storage for backups and idle rooms) holds no
    /// backups.
    ///
    /// If it has some, this server has probably lost its data, and must not start a new, empty
    /// cluster. The check runs only while the replica waits for permission to start one.
    founding: BoxFuture<'static, Result<(), InvalidConfig>>,
    /// Callers waiting for a leadership transfer to succeed or fail.
    handovers: Vec<oneshot::Sender<()>>,
    /// The channel for reporting why the replica's task stopped. `None` after that report has been
    /// sent.
    stopped: Option<oneshot::Sender<StopResult>>,
}

/// The handle through which the node (the task that drives the replica) uses a peer connection.
struct Peer {
    link: PeerLink,
    sender: PeerSender,
}

/// The event that woke the node (the task that drives the replica).
enum Event {
    Peers(Vec<FromPeer>),
    Batches(Vec<Batch>),
    Stored(Result<Lsn, StorageFailed>),
    ClientsDrained,
    Snapshot(oneshot::Sender<StateSnapshot>),
    HandOver(oneshot::Sender<()>),
    Change(MemberChangeRequest),
    Reloaded,
    Founding(Result<(), InvalidConfig>),
    /// A wake-up that carries no data. Either a timer fired, or a write without a session arrived,
    /// or the queue to a shard has space again.
    Nothing,
    ShardsExited,
}

impl Node {
    pub(crate) fn new(
        published: Arc<Published>,
        mut replica: Replica,
        storage: Box<dyn Storage>,
        shards: Vec<ToShard>,
        calls: CallPort,
        stopped: oneshot::Sender<StopResult>,
    ) -> Self {
        let access = published.context.access_changes();
        replica.set_rules(access.borrow().rooms.clone());

        let context = Arc::clone(&published.context);
        Self {
            access,
            founding: async move { founding::check(&context.config).await }.fuse().boxed(),
            state: published.state(),
            history: published.state().start_history(&published.context.config),
            intake: Intake::new(calls, Config::TIMEOUT),
            published,
            replica,
            storage,
            shards: Shards::new(shards),
            peers: BTreeMap::new(),
            waiting: VecDeque::new(),
            dropped_link: false,
            storage_failed: false,
            relayed: Relayed::default(),
            stalls: Stalls::new(clock::now()),
            wall_ms: 0,
            handovers: Vec::new(),
            stopped: Some(stopped),
        }
    }

    /// Passes the wall-clock time and the free memory to the replica. It does so at most once per
    /// millisecond, because each new wall-clock time makes the replica compare all servers' clocks.
    fn refresh_date(&mut self) {
        let wall_ms = clock::unix_millis();
        if std::mem::replace(&mut self.wall_ms, wall_ms) != wall_ms {
            self.replica.set_date(clock::now(), wall_ms);
            self.replica.set_headroom(self.published.context.memory.headroom());
        }
    }

    /// Runs until all shards have exited.
    pub(crate) async fn run(mut self, mut inbox: Inbox) {
        self.refresh_date();
        self.finish_rounds(0);

        let mut clients_gone = false;
        let mut timer = Timer::new();
        loop {
            let event = self.next(&mut inbox, &mut timer, clients_gone).await;
            self.stalls.handle_wakeup(clock::now(), self.replica.poll_timeout());
            if self.is_overdue() {
                // A timeout is overdue. Let the peer connections on this thread read first, because
                // a message that has already arrived may cancel it.
                tokio::task::yield_now().await;
            }
            self.refresh_date();

            match event {
                Event::Peers(events) => self.feed_peers(events),
                Event::Batches(batches) => self.waiting.extend(batches.into_iter().flatten()),
                Event::Stored(stored) => self.feed_stored(stored),
                Event::ClientsDrained => {
                    clients_gone = true;
                    self.replica.handle(clock::now(), Input::Shutdown);
                }
                Event::Snapshot(to) => {
                    // Ignore a send error: the task that requested the snapshot may have stopped
                    // waiting.
                    let _ = to.send(self.snapshot());
                }
                Event::HandOver(to) => {
                    self.handovers.push(to);
                    self.replica.handle(clock::now(), Input::HandOver);
                }
                Event::Change((change, to)) => {
                    let done = self.replica.change_members(clock::now(), &change);
                    if done == Err(Unchanged::HandsOver) {
                        self.replica.handle(clock::now(), Input::HandOver);
                    }
                    // Ignore a send error: the task that requested the membership change may have
                    // stopped waiting.
                    let _ = to.send(done);
                }
                Event::Reloaded => self.replica.set_rules(self.access.borrow().rooms.clone()),
                Event::Founding(verdict) => self.handle_founding(verdict),
                Event::Nothing => {}
                Event::ShardsExited => return,
            }

            // Peer input and timeouts come first, so that client load cannot delay them.
            let more =
                std::iter::from_fn(|| inbox.peers.try_recv().ok()).take(PEER_EVENTS_PER_ROUND);
            self.feed_peers(more.collect());
            if self.is_overdue() {
                self.replica.handle_timeout(clock::now());
            }

            if self.waiting.len() > FEW_CLIENT_INPUTS || self.intake.gate.has_work() {
                // Send pending output to peers before starting on a large amount of client work.
                self.finish_rounds(0);
                tokio::task::yield_now().await;
            }
            let inputs = self.feed_clients(&mut inbox.shards);
            self.finish_rounds(inputs);

            while self.replica.is_falling_behind() {
                // The replica applies a backlog of log entries in portions. Yield between them, so
                // that the shard on this thread can process the changes of the previous portion.
                tokio::task::yield_now().await;
                self.finish_rounds(0);
            }

            if !self.handovers.is_empty() && self.has_handed_over() {
                // Ignore send errors: a task that requested the leadership transfer may have
                // stopped waiting.
                for to in self.handovers.drain(..) {
                    let _ = to.send(());
                }
            }
            if self.stopped.is_none() {
                // `stopped` is `None` once the node has reported that the replica has stopped. This
                // server then takes no further part in the cluster, so it accepts no more peer
                // input.
                inbox.peers.close();
            }
        }
    }

    /// Waits for the next event. While a shard's queue is full, client input is paused, but peer
    /// input and timers are not.
    async fn next(&mut self, inbox: &mut Inbox, timer: &mut Timer, clients_gone: bool) -> Event {
        let now = clock::now();
        self.intake.gate.handle_busy(now, self.stalls.round_duration(now));
        self.stalls.handle_round_end(now);
        self.stalls.log(&self.published.context.throttled_log, &self.replica);

        let Self {
            replica,
            storage,
            shards,
            intake,
            waiting,
            storage_failed,
            access,
            founding,
            ..
        } = self;
        let behind = shards.is_behind();
        // During an overload, writes wait in an admission queue, `gate`. While the queue to a shard
        // (a thread that serves clients) is full, the node takes no writes from `gate`. So ignore
        // `gate`'s deadline, which would stay overdue and wake this loop again and again.
        let gate_deadline = if behind { None } else { intake.gate.poll_timeout() };
        let deadlines = [replica.poll_timeout(), gate_deadline];
        // Even an idle replica needs the wall clock once per `READ_INTERVAL`.
        timer.set(deadlines.into_iter().flatten().fold(now + READ_INTERVAL, Instant::min));

        let mut peers = Vec::new();
        let mut batches = Vec::new();
        tokio::select! {
            biased;
            _ = inbox.clients.recv(), if !clients_gone => Event::ClientsDrained,
            Ok(()) = access.changed() => Event::Reloaded,
            verdict = founding, if replica.consensus().awaits_bootstrap() => Event::Founding(verdict),
            count = inbox.peers.recv_many(&mut peers, PEER_EVENTS_PER_ROUND), if !inbox.peers.is_closed() => {
                if count == 0 { Event::Nothing } else { Event::Peers(peers) }
            }
            stored = std::future::poll_fn(|task| storage.poll_stored(task)),
                if !*storage_failed => Event::Stored(stored),
            // Input is left over from the previous round, so start the next one at once.
            () = std::future::ready(()), if !behind && !waiting.is_empty() => {
                Event::Batches(batches)
            }
            count = inbox.shards.recv_many(&mut batches, BATCHES), if !behind => {
                if count == 0 { Event::ShardsExited } else { Event::Batches(batches) }
            }
            Some(to) = inbox.snapshot_requests.recv() => Event::Snapshot(to),
            Some(to) = inbox.handovers.recv() => Event::HandOver(to),
            Some(request) = inbox.changes.recv() => Event::Change(request),
            () = intake.ready(), if !behind => Event::Nothing,
            () = shards.wait_for_space(), if behind => Event::Nothing,
            () = timer.expiry() => Event::Nothing,
        }
    }

    /// Feeds peer events to the replica.
    ///
    /// The clock is read after the events were received, as it is for client input. The process can
    /// be paused at any point, and an earlier timestamp would make input that arrived during the
    /// pause look older than it is. That would break two rules of `docs/internals/replication.md`:
    ///
    /// A read could be answered under a lease that had expired before the read arrived, and so miss
    /// newer writes (rule R19).
    ///
    /// A server that acknowledges a heartbeat promises to support the leader's lease for the
    /// duration `hold` from now (rule R16). Counted from an earlier time, that promise would end
    /// too soon.
    fn feed_peers(&mut self, events: Vec<FromPeer>) {
        let now = clock::now();
        for event in events {
            self.feed_peer(now, event);
        }
    }

    /// Lets the replica start a new, empty cluster, or stops the server if the archive has backups
    /// that should be restored instead.
    fn handle_founding(&mut self, verdict: Result<(), InvalidConfig>) {
        let Err(refusal) = verdict else {
            return self.replica.handle(clock::now(), Input::PermitBootstrap);
        };

        if let Some(stopped) = self.stopped.take() {
            // Report the refusal as `RunError::Log`, the only variant that carries free text.
            // `RunError` is public and exhaustive, so a new variant would break callers. A send
            // error is ignored, because the receiver may have exited.
            let _ = stopped.send(Err(RunError::Log(refusal.to_string())));
        }
        self.replica.handle(clock::now(), Input::Shutdown);
    }

    fn is_overdue(&self) -> bool {
        self.replica.poll_timeout().is_some_and(|deadline| deadline <= clock::now())
    }

    /// Passes at most `CLIENT_INPUTS_PER_ROUND` client inputs from the shards (the threads that
    /// serve clients) to the replica. Returns how many it has passed.
    fn feed_clients(&mut self, shards: &mut mpsc::Receiver<Batch>) -> usize {
        if self.shards.is_behind() {
            return 0;
        }

        while self.waiting.len() < CLIENT_INPUTS_PER_ROUND {
            let Ok(batch) = shards.try_recv() else { break };
            self.waiting.extend(batch);
        }

        let now = clock::now();
        let count = self.waiting.len().min(CLIENT_INPUTS_PER_ROUND);
        let context = &self.published.context;
        let offers = self.waiting.drain(..count);
        self.intake.feed(now, &context.metrics, &context.access(), offers, |passed| match passed {
            Passed::Input(input) => self.replica.handle(now, Input::Client(input)),
            Passed::Call(started) => {
                self.replica.call(now, started.id, started.call, started.token)
            }
            Passed::Advisory(node, advisory) => {
                self.replica.handle(now, Input::Advisory(node, advisory));
            }
        });
        count
    }

    fn feed_peer(&mut self, now: Instant, event: FromPeer) {
        match event {
            FromPeer::Up { peer, link, format, sender } => {
                self.peers.insert(peer, Peer { link, sender });
                self.replica.handle(now, Input::PeerUp { peer, link, format });
            }
            FromPeer::Frames { peer, link, frames } => {
                for frame in frames {
                    self.replica.handle(now, Input::Received { peer, link, frame });
                }
            }
            FromPeer::Receiving { peer, link } => {
                self.replica.handle(now, Input::Receiving { peer, link });
            }
            FromPeer::Down { peer, link } => {
                // A newer connection may already have replaced this one.
                if self.peers.get(&peer).is_some_and(|current| current.link == link) {
                    self.peers.remove(&peer);
                }
                self.replica.handle(now, Input::PeerDown { peer, link });
            }
        }
    }

    /// Whether a leadership transfer has finished, successfully or not.
    fn has_handed_over(&self) -> bool {
        let consensus = self.replica.consensus();
        match consensus.leader() {
            Some(leader) if leader == consensus.me() => !consensus.is_handing_over(),
            leader => leader.is_some(),
        }
    }

    fn snapshot(&self) -> StateSnapshot {
        StateSnapshot {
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
        // Dropping a peer connection can make the replica produce more output, so repeat until none
        // is dropped.
        while std::mem::take(&mut self.dropped_link) {
            self.finish_round(0);
        }
    }

    /// Collects the replica's output, makes the new state readable for lookups, and only then sends
    /// the output. A lookup therefore never returns older data than a client or peer has already
    /// received (rule R19 in `docs/internals/replication.md`).
    fn finish_round(&mut self, inputs: usize) {
        let mut round = Round::new(self.shards.new_round());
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

            // Stop here if the replica has a backlog of log entries to apply. It applies one
            // portion each time it is polled, so polling it again would put a second portion's
            // changes into this iteration of the event loop.
            if self.storage_failed || self.replica.is_behind() {
                break;
            }
            match self.storage.poll_stored(&mut Task::from_waker(Waker::noop())) {
                Poll::Ready(stored) => self.feed_stored(stored),
                Poll::Pending => break,
            }
        }

        // Publish the new state to the shards. No output may be sent to a client or peer before
        // that is done, or a later lookup could return older data than that output.
        if let Some(members) = round.members.take() {
            self.published.set_members(&members);
        }
        let now = clock::now();
        let changed =
            round.to_shards.next_state(&self.state, &mut self.history, self.replica.database());
        if let Some(changed) = &changed {
            self.state = Arc::clone(changed);
        }
        self.published.context.time.publish(self.replica.clock());
        self.published.publish(&self.replica, now, changed);

        self.count_relayed();
        let sessions = self.replica.live_sessions();
        self.published.context.metrics.applied(inputs, sessions);
        self.published.context.set_postponing(self.replica.is_postponing(now));

        self.send(std::mem::take(&mut round.to_peers));
        self.intake.gate.set_echo_age(now.since(self.replica.consensus().confirmed(now)));
        self.intake.finish_round(&mut round.to_shards);
        self.deliver(round);
        crate::archive::rules::log_lowered(self.replica.take_lowered());

        self.published.context.set_rehearsal(self.replica.database().is_rehearsal());
        self.intake.calls.publish(
            self.replica.directory(),
            self.stopped.is_some() && self.replica.sends_webhooks(),
        );
        self.intake.complete_calls(|| self.replica.poll_called());
        if self.stopped.is_none() {
            self.intake.close();
        }
    }

    fn count_relayed(&mut self) {
        let total = self.replica.relayed();
        let before = std::mem::replace(&mut self.relayed, total);
        if total != before {
            self.published.context.metrics.relayed(Relayed {
                writes: total.writes - before.writes,
                sessions: total.sessions - before.sessions,
                reads: total.reads - before.reads,
            });
        }
    }

    /// Queues output on the peer connections. A connection whose queue is full is dropped; the
    /// protocol requests the lost data again on the next one.
    fn send(&mut self, outputs: Vec<(NodeId, PeerLink, ToPeer)>) {
        for (node, link, message) in outputs {
            let Some(peer) = self.peers.get(&node).filter(|peer| peer.link == link) else {
                continue;
            };

            let closes = matches!(message, ToPeer::Close(_));
            let is_queued = peer.sender.queue.try_send(message).is_ok();
            if closes || !is_queued {
                self.peers.remove(&node);
            }
            if !is_queued {
                self.dropped_link = true;
                self.replica.handle(clock::now(), Input::PeerDown { peer: node, link });
            }
        }
    }

    /// Passes the responses and state changes of one event loop iteration to the shards (the
    /// threads that serve clients). If the replica has stopped, this also reports the reason.
    fn deliver(&mut self, round: Round) {
        if let Some(why) = round.stop {
            self.peers.clear();
            if let Some(stopped) = self.stopped.take() {
                // Ignore a send error: the task that waits for the stop reason may already have
                // exited.
                let _ = stopped.send(match why {
                    StopReason::Shutdown => Ok(()),
                    StopReason::Superseded => Err(RunError::Superseded),
                    StopReason::Removed => Err(RunError::Removed),
                    StopReason::Storage => Err(RunError::Storage),
                    StopReason::Freed => Err(RunError::Log(STATE_FREED.to_owned())),
                });
            }
        }

        if round.to_shards.cut_off {
            self.published.context.metrics.was_cut_off();
            tracing::warn!("leader unreachable; closing client connections");
        }

        self.shards.deliver(&self.state, round.to_shards, round.stop.is_some());
    }
}

/// The most client inputs processed in one event loop iteration, about 1 to 2 ms of work.
const CLIENT_INPUTS_PER_ROUND: usize = 1_024;
/// Up to this many client inputs are handled without first flushing output to peers.
const FEW_CLIENT_INPUTS: usize = 64;
/// Maximum peer events taken from the channel at once.
const PEER_EVENTS_PER_ROUND: usize = 64;

#[cfg(test)]
mod tests;
