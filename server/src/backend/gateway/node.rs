//! The gateway's node: the task that owns the state machine, feeds it input from the shards and the
//! log store, publishes the state and routes the output.
//!
//! It makes no protocol decisions. Slow work, such as loading or saving a snapshot, runs on other
//! threads.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{FusedFuture as _, FutureExt as _};
use rollcall_log_store::{Event, Log, Request as StoreRequest};
use rollcall_replica::History;
use rollcall_replica::consensus::ids::{Index, Position};
use rollcall_replica::gateway::state::State as ReplicatedState;
use rollcall_replica::gateway::trimmer::{Finished, Trimmer};
use rollcall_replica::gateway::{Config, Gateway, Input, Output};
use rollcall_shared::id::NodeId;
use rollcall_shared::time::Instant;
use rollcall_storage::gateway as stored;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::checkpoint::CheckpointFile;
use super::format_switch::FormatSwitch;
use super::pending::Pending;
use super::published::{GatewayStatus, Published, UP_TO_DATE};
use super::startup::{Base, CatchUp, InitialState};
use super::{JoinedLog, entry_of, rollback, salt, snapshots, transfers};
use crate::backend::folder::DiskFolder;
use crate::backend::intake::{Intake, Passed};
use crate::backend::{Announcement, BATCHES, Batch, CallPort, Shards, State, StopResult, ToShard};
use crate::error::{LogError, RunError};
use crate::runtime::clock;
use crate::runtime::timer::Timer;

pub(super) struct Node {
    published: Arc<Published>,
    gateway: Gateway,
    /// When this gateway started. Its copy of the replicated state counts as up to date only once
    /// the log store has confirmed, after this time, that the copy is current.
    started: Instant,
    /// The copy of the replicated state that was last published to readers.
    state: Arc<State>,
    history: History<Announcement>,
    shards: Shards,
    intake: Intake,
    log: Log,
    /// Requests to the log store. `None` once this gateway has left.
    to_log: Option<mpsc::Sender<StoreRequest>>,
    events: mpsc::Receiver<Event>,
    log_ended: oneshot::Receiver<()>,
    base: Base,
    folder: Option<DiskFolder>,
    checkpoint_file: Option<CheckpointFile>,
    /// The log position and applied index that this gateway last wrote to its checkpoint file, and
    /// when.
    checkpointed: Option<((Position, Index), Instant)>,
    format_switch: FormatSwitch,
    trimmer: Trimmer,
    /// The queue of the maintenance thread, which starts with the first task.
    jobs: Option<mpsc::Sender<snapshots::Job>>,
    /// The running maintenance task on the log store, such as uploading a snapshot or trimming the
    /// log.
    maintenance: Pending<Finished>,
    /// The task that runs while the gateway is halted because the log store lost entries. It
    /// completes when the store is usable again.
    halt: Pending<()>,
    /// A snapshot being loaded from the store or another gateway.
    loading: Pending<Box<ReplicatedState>>,
    /// A gateway that has fallen behind tries to fetch a snapshot. If that fails, it continues to
    /// read the replicated log after this position. The field is set only if the log store still
    /// has all entries that this gateway lacks.
    fallback_after: Option<u64>,
    /// The local snapshot being written, which yields its log position.
    saving: Pending<Position>,
    /// The counts of applied commands and of log bytes read, as of the last local snapshot. `None`
    /// if a new snapshot is due at once.
    saved_at: Option<(u64, u64)>,
    /// The earliest time to retry a failed local snapshot that is needed to erase deleted messages
    /// from disk.
    retry_save_at: Instant,
    /// The channel for reporting why the gateway's task stopped. `None` after that report has been
    /// sent.
    stopped: Option<oneshot::Sender<StopResult>>,
}

/// The event that woke the gateway's main task.
enum WakeUp {
    Log(Option<Event>),
    Batches(Vec<Batch>),
    Loaded(Option<Box<ReplicatedState>>),
    Saved(Option<Position>),
    Maintained(Option<Finished>),
    Halted,
    Resumed,
    ClientsDrained,
    Snapshot(oneshot::Sender<ReplicatedState>),
    /// A wake-up that carries no data. Either a timer fired, or a write without a session arrived,
    /// or the queue to a shard has space again.
    Nothing,
    ShardsExited,
}

impl Node {
    pub(super) fn new(
        joined_log: JoinedLog,
        published: Arc<Published>,
        shards: Vec<ToShard>,
        calls: CallPort,
        stopped: oneshot::Sender<StopResult>,
    ) -> Self {
        let settings = &published.context.config;
        let config = Config {
            grace: settings.tuning.session_grace,
            bounds: settings.tuning.bounds(),
            messages: settings.tuning.messages(),
            timeout: Config::TIMEOUT,
            cutoff: Config::CUTOFF,
            trimmed_after: settings.tuning.store_retention,
            trimmed_after_bytes: Config::TRIMMED_AFTER_BYTES,
            erase_within: settings.tuning.erase_within(),
            apply_at_once: Config::APPLY_AT_ONCE,
        };
        let JoinedLog {
            log,
            base,
            initial,
            folder,
            checkpoint_file,
            joined,
            to_log,
            events,
            ended,
            ..
        } = joined_log;
        let InitialState { state: initial, source } = initial;
        let saved_at = Some((initial.directory.applied().0, 0));
        let after = initial.position.0;
        let started = clock::now();
        let mut gateway = Gateway::new(started, config, initial);
        gateway.handle(clock::now(), Input::Joined(joined));
        let predecessor = published.checkpoint().predecessor;
        let mut node = Self {
            format_switch: FormatSwitch::new(&log, &base, source, predecessor, &mut gateway),
            state: published.state(),
            history: published.state().start_history(&published.context.config),
            intake: Intake::new(calls, Config::CUTOFF),
            published,
            gateway,
            started,
            shards: Shards::new(shards),
            log,
            to_log: Some(to_log),
            events,
            log_ended: ended,
            base,
            folder,
            checkpoint_file,
            checkpointed: None,
            trimmer: Trimmer::default(),
            jobs: None,
            maintenance: Pending(None),
            halt: Pending(None),
            loading: Pending(None),
            fallback_after: (source == CatchUp::SnapshotOrLog).then_some(after),
            saving: Pending(None),
            saved_at,
            retry_save_at: started,
            stopped: Some(stopped),
        };
        match source {
            CatchUp::Log => node.send_to_log(StoreRequest::Follow { after }),
            CatchUp::Snapshot | CatchUp::SnapshotOrLog => node.feed(Input::Trimmed),
        }
        node
    }

    /// Runs until all shards have exited.
    pub(super) async fn run(
        mut self,
        mut requests: mpsc::Receiver<Batch>,
        mut clients: mpsc::Receiver<Infallible>,
        mut snapshot_requests: mpsc::Receiver<oneshot::Sender<ReplicatedState>>,
    ) {
        let mut timer = Timer::new();
        let mut snapshot_request = None;
        let log = self.log.clone();
        let mut halted = std::pin::pin!(log.halted().fuse());
        loop {
            let deadline = self.next_deadline();
            if let Some(deadline) = deadline {
                timer.set(deadline);
            }
            let behind = self.shards.is_behind();
            let has_capacity = self.has_capacity();
            let is_joined = self.to_log.is_some();
            let mut batches = Vec::new();
            let wake_up = tokio::select! {
                biased;
                _ = clients.recv(), if is_joined => WakeUp::ClientsDrained,
                () = &mut halted, if is_joined && !halted.is_terminated() => WakeUp::Halted,
                _ = self.halt.next() => WakeUp::Resumed,
                finished = self.maintenance.next() => WakeUp::Maintained(finished),
                // Snapshot requests are polled before log events and client input. On a busy
                // gateway those two are always ready, so a snapshot request would otherwise never
                // be served.
                Some(to) = snapshot_requests.recv(), if snapshot_request.is_none() => WakeUp::Snapshot(to),
                event = self.events.recv(), if is_joined && has_capacity => WakeUp::Log(event),
                loaded = self.loading.next() => WakeUp::Loaded(loaded),
                saved = self.saving.next() => WakeUp::Saved(saved),
                count = requests.recv_many(&mut batches, BATCHES), if !behind => {
                    if count == 0 { WakeUp::ShardsExited } else { WakeUp::Batches(batches) }
                }
                () = std::future::ready(()), if deadline.is_some_and(|it| it <= clock::now()) => {
                    WakeUp::Nothing
                }
                () = self.intake.ready(), if !behind => WakeUp::Nothing,
                () = self.shards.wait_for_space(), if behind => WakeUp::Nothing,
                () = timer.expiry(), if deadline.is_some() => WakeUp::Nothing,
            };
            self.gateway.set_date(clock::now(), clock::unix_millis());
            self.gateway.set_rules(self.published.context.access().rooms.clone());
            let mut inputs = 0;
            match wake_up {
                WakeUp::Log(Some(event)) => self.handle_event(event),
                WakeUp::Log(None) => panic!("the store client stopped unexpectedly"),
                WakeUp::Batches(batches) => {
                    inputs = batches.iter().map(Vec::len).sum();
                    self.feed_clients(batches);
                }
                WakeUp::Loaded(state) => self.loaded(state),
                WakeUp::Maintained(finished) => self.maintained(finished),
                WakeUp::Halted => self.halt(),
                WakeUp::Resumed => self.fail(rollback::STORE_RESUMED),
                WakeUp::Saved(Some(at)) => self.feed(Input::Saved(at)),
                WakeUp::Saved(None) => self.retry_save_at = clock::now() + RETRY_SAVE,
                WakeUp::ClientsDrained => self.leave().await,
                WakeUp::Snapshot(to) => snapshot_request = Some(to),
                WakeUp::Nothing => {}
                WakeUp::ShardsExited => return,
            }
            self.feed_due();
            self.finish_round(inputs);
            if self.gateway.is_between_entries() {
                if let Some(to) = snapshot_request.take() {
                    // Ignore a send error: the task that requested the snapshot may have stopped
                    // waiting.
                    let _ = to.send(self.gateway.state().clone());
                }
                self.save_if_due();
                self.maintain();
            }
            // Let the other tasks on this thread run.
            tokio::task::yield_now().await;
        }
    }

    /// Whether to read more of the log now. Reading pauses if memory is short while a snapshot is
    /// being written. The snapshot holds the old values until it is complete, so each entry that
    /// replaces a value would take additional memory.
    fn has_capacity(&self) -> bool {
        let holds_copy = self.saving.0.is_some() || self.maintenance.0.is_some();
        let must_wait = holds_copy && !self.published.context.memory.has_reserve(0);
        !self.gateway.is_backlog_full() && !must_wait
    }

    fn next_deadline(&self) -> Option<Instant> {
        let of_gate = self.intake.gate.poll_timeout().filter(|_| !self.shards.is_behind());
        self.gateway.poll_timeout().into_iter().chain(of_gate).min()
    }

    fn feed_clients(&mut self, batches: Vec<Batch>) {
        let context = &self.published.context;
        let offers = batches.into_iter().flatten();
        let access = context.access();
        self.intake.feed(clock::now(), &context.metrics, &access, offers, |passed| match passed {
            Passed::Input(input) => self.gateway.handle(clock::now(), Input::Client(input)),
            Passed::Call(started) => {
                self.gateway.call(clock::now(), started.id, started.call, started.token)
            }
            Passed::Advisory(node, advisory) => {
                self.gateway.handle(clock::now(), Input::Advisory(node, advisory));
            }
        });
    }

    /// Feeds pending input to the state machine: writes without a session, log store events and an
    /// expired timer.
    fn feed_due(&mut self) {
        if !self.shards.is_behind() {
            self.feed_clients(Vec::new());
        }
        while self.has_capacity()
            && let Ok(event) = self.events.try_recv()
        {
            self.handle_event(event);
        }
        self.feed_shared_outage();
        if self.gateway.poll_timeout().is_some_and(|deadline| deadline <= clock::now()) {
            self.gateway.handle_timeout(clock::now());
        }
    }

    /// If the other gateways cannot reach the log store either, passes that fact to the state
    /// machine, which then keeps the client connections open.
    ///
    /// This is skipped if the store has lost entries. The clients have then seen events that no
    /// longer exist, so their connections must close.
    fn feed_shared_outage(&mut self) {
        let is_confirmed = self.published.is_outage_confirmed.swap(false, Ordering::Relaxed);
        if !is_confirmed || self.halt.0.is_some() {
            return;
        }

        let text = "no gateway has the store; keeping client connections for up to three minutes";
        self.published.context.throttled_log.warn("outage", text);
        self.feed(Input::SharedOutage);
    }

    fn feed(&mut self, input: Input) {
        self.gateway.handle(clock::now(), input);
    }

    /// Handles an event from the log store.
    fn handle_event(&mut self, event: Event) {
        self.published.record_event(&event);
        let input = match event {
            Event::Joined { node, at } if node == self.published.context.node() => {
                tracing::info!("gateway rejoined the log");
                Input::Joined(Position(at))
            }
            Event::Joined { node, .. } => return self.fail_with_lost_id(node),
            Event::Entry { at, entry } => match entry_of(entry) {
                Some(entry) => Input::Entry(Position(at), entry),
                None => return self.fail(&LogError::Unreadable.to_string()),
            },
            Event::Appended { number } => Input::Appended(number),
            Event::ReadPoint { ticket, at } => Input::ReadPoint { ticket, point: Position(at) },
            Event::Trimmed => Input::Trimmed,
            Event::Unreachable { why } => return tracing::warn!(error = %why, "store unavailable"),
            Event::Reachable => return tracing::info!("store available again"),
        };
        self.feed(input);
    }

    /// Ends an iteration of the event loop. It collects the state machine's output, makes the new
    /// replicated state readable for lookups, and only then passes responses and changes to the
    /// shards (the threads that serve clients).
    fn finish_round(&mut self, inputs: usize) {
        let mut due = self.shards.new_round();
        while let Some(output) = self.gateway.poll_output() {
            match output {
                Output::Client(output) => due.push_output(output),
                Output::Changed(change) => due.changed(change),
                Output::Installed { revision } => due.installed(revision),
                Output::Append(number, batch) => {
                    self.send_to_log(StoreRequest::Append { number, batch: Bytes::from(batch) });
                }
                Output::RequestReadPoint(ticket) => {
                    self.send_to_log(StoreRequest::ReadPoint { ticket })
                }
                Output::Trim(through) => self.trimmer.request(through),
                Output::Join => {
                    tracing::warn!("gateway lease lost; rejoining the log");
                    self.send_to_log(StoreRequest::Join { about: self.about() });
                }
                Output::Diverged => tracing::error!(
                    "state differs from the coordinator's (a bug or incompatible versions); refusing requests until it is reloaded"
                ),
                Output::Load => self.load(),
                Output::Stop(_) => self.fail(&LogError::Unreadable.to_string()),
            }
        }
        let current_as_of = self.gateway.current_as_of();
        let max_age = UP_TO_DATE.max(self.gateway.read_timeout());
        let is_recent = current_as_of > self.started && clock::now().since(current_as_of) < max_age;
        let is_up_to_date = is_recent && self.halt.0.is_none() && !self.gateway.awaits_clocks();
        self.checkpoint(is_up_to_date);
        let replicated = self.gateway.state();
        let changed =
            due.next_state(&self.state, &mut self.history, replicated.directory.database());
        if let Some(changed) = &changed {
            self.state = Arc::clone(changed);
        }
        self.published.context.time.publish(self.gateway.clock());
        self.published.publish(changed, &self.gateway);
        self.published.publish_status(GatewayStatus::new(&self.gateway, is_up_to_date));
        let sessions = replicated.directory.live_sessions();
        let metrics = &self.published.context.metrics;
        metrics.applied(inputs, sessions);
        self.published.context.set_postponing(self.gateway.is_postponing(clock::now()));
        if due.cut_off {
            metrics.was_cut_off();
            self.published.context.announce_cut_off();
            tracing::warn!(code = 4002, "store unavailable; closing client connections");
        }
        self.format_switch.drive(&mut self.gateway, &self.published.format_wait);
        self.intake.finish_round(&mut due);
        self.shards.deliver(&self.state, due, self.stopped.is_none());
        self.log.set_read_delay(self.shards.read_delay());
        crate::archive::rules::log_lowered(self.gateway.take_lowered());
        let is_rehearsal = self.gateway.state().directory.database().is_rehearsal();
        self.published.context.set_rehearsal(is_rehearsal);
        self.intake.calls.publish(
            &self.gateway.state().directory,
            self.stopped.is_some() && self.gateway.sends_webhooks(),
        );
        self.intake.complete_calls(|| self.gateway.poll_called());
        if self.stopped.is_none() {
            self.intake.close();
        }
    }

    /// Writes to the checkpoint file how far this gateway has applied the log, before any client
    /// sees that state. If the log store later loses those entries, the file reveals the loss.
    fn checkpoint(&mut self, is_up_to_date: bool) {
        let (state, now) = (self.gateway.state(), clock::now());
        let progress = (state.position, state.directory.applied());
        let is_due = self.checkpointed.is_none_or(|(before, at)| {
            before != progress || is_up_to_date && now.since(at) >= CHECKPOINT_EVERY
        });
        if !is_due {
            return;
        }
        self.checkpointed = Some((progress, now));
        let mut checkpoint = self.published.checkpoint();
        checkpoint.next_number = checkpoint.next_number.max(state.directory.next_number());
        (checkpoint.time_ms, checkpoint.evidence) = (clock::unix_millis(), self.log.evidence());
        if let Some(Err(error)) = self.checkpoint_file.as_ref().map(|file| file.write(&checkpoint))
        {
            let message = format!("cannot write the checkpoint file: {error}");
            self.published.context.throttled_log.warn("checkpoint", &message);
        }
    }

    /// Blocks the log store for all gateways after the store has lost entries. All further requests
    /// to the log then fail, so no client is served.
    fn halt(&mut self) {
        self.published.context.metrics.store.rolled_back.set(1);
        let (log, base) = (self.log.clone(), self.base.clone());
        let mut checkpoint = self.published.checkpoint().clone();
        checkpoint.evidence = log.evidence();
        self.halt.spawn("fence", move || async move {
            rollback::wait_until_usable(&log, &base, &[checkpoint]).await;
            Some(())
        });
    }

    /// Starts the snapshot upload or log trim that is due in the log store.
    fn maintain(&mut self) {
        if self.halt.0.is_some() || self.to_log.is_none() {
            return;
        }
        let Some(task) = self.trimmer.poll(&self.gateway) else { return };
        let jobs = self.jobs.get_or_insert_with(|| {
            let (log, base, published) =
                (self.log.clone(), self.base.clone(), Arc::clone(&self.published));
            let (sender, jobs) = mpsc::channel(1);
            Pending(None).spawn("maintenance", move || async move {
                snapshots::work(jobs, &log, &base, &published.context.metrics.store).await;
                Some(())
            });
            sender
        });
        let (result, finished) = oneshot::channel();
        self.maintenance.0 = Some(finished);
        // If the maintenance thread did not start, this task fails and the next task tries to start
        // it again.
        if jobs.try_send((task, self.gateway.state().clone(), result)).is_err() {
            self.jobs = None;
        }
    }

    fn maintained(&mut self, finished: Option<Finished>) {
        self.trimmer.handle(&mut self.gateway, finished.unwrap_or(Finished::Failed));
    }

    /// The description (format version, client URLs and software version) that this gateway
    /// publishes on joining.
    fn about(&self) -> Vec<u8> {
        let token = self.published.broker.as_ref().map(|broker| broker.token);
        super::about(&self.published.context.urls, token)
    }

    fn send_to_log(&self, request: StoreRequest) {
        let Some(to_log) = &self.to_log else { return };
        self.published.record_request(&request);
        // The channel to the log store is never full, because it has space for one request of each
        // kind.
        let is_full = matches!(to_log.try_send(request), Err(mpsc::error::TrySendError::Full(_)));
        assert!(!is_full, "only one request of each kind is in flight");
    }

    /// Starts fetching a snapshot of the replicated state, in the background, from the log store or
    /// another gateway.
    fn load(&mut self) {
        let (log, published, base) =
            (self.log.clone(), Arc::clone(&self.published), self.base.clone());
        let (position, is_needed) = (self.gateway.state().position, self.fallback_after.is_none());
        self.loading.spawn("load", move || async move {
            transfers::fetch(&log, &base, position, is_needed, &published.context)
                .await
                .map(Box::new)
        });
    }

    fn loaded(&mut self, state: Option<Box<ReplicatedState>>) {
        match (state, self.fallback_after.take()) {
            (Some(state), _) => self.install(*state),
            (None, Some(after)) => self.send_to_log(StoreRequest::Follow { after }),
            (None, None) => self.load(),
        }
    }

    /// Installs a loaded snapshot and follows the log from its position.
    fn install(&mut self, state: ReplicatedState) {
        let follow = StoreRequest::Follow { after: state.position.0 };
        if self.gateway.install(state) {
            // Save the loaded snapshot to this gateway's disk at once. The log store may already
            // have deleted the entries that the snapshot covers. The state would then exist only on
            // the other gateways and in this one's memory, and could be lost if the others failed.
            self.saved_at = None;
            self.send_to_log(follow);
        }
    }

    /// Writes a local snapshot if enough has been applied since the last one.
    fn save_if_due(&mut self) {
        let state = self.gateway.state();
        let (applied, bytes_read) = (state.directory.applied().0, self.gateway.bytes_read());
        if self.folder.is_none() {
            // A gateway without a data directory has nowhere to write a snapshot, and its state
            // only has to last as long as the process. So report the current position as saved.
            let position = state.position;
            return self.feed(Input::Saved(position));
        }
        let is_due = self.saved_at.is_none_or(|(commands, bytes)| {
            applied >= commands + SAVE_EVERY || bytes_read >= bytes + SAVE_EVERY_BYTES
        });
        let is_erasing = self.gateway.must_save() && clock::now() >= self.retry_save_at;
        if (is_due || is_erasing) && self.saving.0.is_none() {
            self.save();
        }
    }

    fn save(&mut self) {
        let Some(folder) = self.folder.clone() else { return };
        let Some(checkpoint) = self.checkpoint_file.clone() else { return };
        let (state, directory) = (self.gateway.state().clone(), self.base.directory());
        self.saved_at = Some((state.directory.applied().0, self.gateway.bytes_read()));
        self.saving.spawn("snapshot", move || async move {
            if let Err(error) = checkpoint.sync(&folder) {
                tracing::error!(%error, "cannot sync the checkpoint file");
                return None;
            }
            match stored::store(&folder, salt().ok()?, directory, &state) {
                Ok(()) => Some(state.position),
                Err(why) => {
                    tracing::error!(error = %why, "cannot write the local snapshot");
                    None
                }
            }
        });
    }

    /// Releases the lease, so that other gateways need not wait for it to expire, and saves the
    /// state.
    async fn leave(&mut self) {
        // Catch up with the log before shutting down, because entries that this gateway has not
        // read may be trimmed before it restarts.
        let _ = timeout(SHUTDOWN_TIMEOUT, self.catch_up()).await;
        self.to_log = None;
        let _ = timeout(SHUTDOWN_TIMEOUT, &mut self.log_ended).await;
        // Finish applying the current log entry, unless a snapshot is being loaded and will replace
        // this state.
        while !self.gateway.is_between_entries() && self.loading.0.is_none() {
            self.finish_round(0);
        }
        self.wait_for_save().await;
        if self.gateway.state().position > self.gateway.saved_position() && self.loading.0.is_none()
        {
            self.save();
            self.wait_for_save().await;
        }
        self.end(Ok(()));
    }

    /// Waits for the local snapshot that is being written, if any.
    async fn wait_for_save(&mut self) {
        if self.saving.0.is_some()
            && let Some(at) = self.saving.next().await
        {
            self.feed(Input::Saved(at));
        }
    }

    /// Reads and applies all entries that are currently in the log.
    async fn catch_up(&mut self) {
        let started = clock::now();
        while self.gateway.current_as_of() <= started || !self.gateway.is_settled() {
            if self.gateway.is_behind() {
                tokio::task::yield_now().await;
            } else {
                match timeout(TICK, self.events.recv()).await {
                    Ok(Some(event)) => self.handle_event(event),
                    Ok(None) => return,
                    Err(_) => self.gateway.handle_timeout(clock::now()),
                }
            }
            self.finish_round(0);
        }
    }

    fn fail_with_lost_id(&mut self, node: NodeId) {
        self.fail(&format!("another gateway took this node id while the lease was expired (next free id: {node}); restart this gateway"));
    }

    fn fail(&mut self, reason: &str) {
        self.end(Err(RunError::Log(reason.to_owned())));
    }

    fn end(&mut self, result: StopResult) {
        self.to_log = None;
        if let Some(stopped) = self.stopped.take() {
            // Ignore a send error: the task that waits for the stop reason may already have exited.
            let _ = stopped.send(result);
        }
    }
}

/// How often an idle gateway updates the time in its checkpoint.
const CHECKPOINT_EVERY: Duration = Duration::from_secs(60);
/// A gateway writes a local snapshot each time it has applied this many commands from the log.
const SAVE_EVERY: u64 = 32_768;
/// A gateway writes a local snapshot at the latest after reading this many bytes of log. The log
/// store must retain those entries until the gateway has saved them.
const SAVE_EVERY_BYTES: u64 = 128 << 20;
/// The delay before retrying a failed save of the state.
const RETRY_SAVE: Duration = Duration::from_secs(10);
/// How often timeouts are handled while catching up during shutdown.
const TICK: Duration = Duration::from_millis(50);
/// Shutdown timeout for catching up with the log, and again for releasing the lease.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
