//! The gateway's node: the task that owns the state machine, feeds it input from the shards and the log store,
//! publishes the state and routes the output.
//!
//! It makes no protocol decisions. Slow work, such as loading or saving a snapshot, runs on other threads.

use std::convert::Infallible;
use std::future::Future;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{FusedFuture as _, FutureExt as _};
use rollcall_log_store::{Event, Log, Request as ToLog};
use rollcall_replica::consensus::ids::{Index, Position};
use rollcall_replica::directory::Bounds;
use rollcall_replica::gateway::state::State as Agreed;
use rollcall_replica::gateway::trimmer::{Finished, Trimmer};
use rollcall_replica::gateway::{Config, Gateway, Input, Output};
use rollcall_shared::id::NodeId;
use rollcall_shared::time::Instant;
use rollcall_storage::gateway as stored;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::beginning::{Base, Beginning, CatchUp};
use super::checkpoint::CheckpointFile;
use super::shown::{Shown, Standing};
use super::{Place, copies, entry_of, rollback, salt, snapshots};
use crate::backend::folder::DiskFolder;
use crate::backend::{BATCHES, Batch, CallPort, Over, Shards, State, ToShard};
use crate::error::{LogError, RunError};
use crate::runtime::clock;
use crate::runtime::timer::Timer;

pub(super) struct Node {
    shown: Arc<Shown>,
    gateway: Gateway,
    /// The start time. Only a confirmation from the store after this time shows that the state is current.
    began: Instant,
    /// The last published state.
    state: Arc<State>,
    shards: Shards,
    calls: CallPort,
    log: Log,
    /// Requests to the log store. `None` once this gateway has left.
    to_log: Option<mpsc::Sender<ToLog>>,
    events: mpsc::Receiver<Event>,
    log_ended: oneshot::Receiver<()>,
    base: Base,
    folder: Option<DiskFolder>,
    checkpoint_file: Option<CheckpointFile>,
    /// The log position and applied index at the last checkpoint, and when it was taken.
    checkpointed: Option<((Position, Index), Instant)>,
    trimmer: Trimmer,
    /// The queue of the maintenance thread, which starts with the first task.
    jobs: Option<mpsc::Sender<snapshots::Job>>,
    /// The trimmer's running task.
    maintenance: Pending<Finished>,
    /// Runs while the gateway is halted by a rollback, and completes when the store is usable again.
    halt: Pending<()>,
    /// A snapshot being loaded from the store or another gateway.
    loading: Pending<Box<Agreed>>,
    /// The position from which to follow the log if no snapshot is available. Set only if the log has all missing
    /// entries.
    else_after: Option<u64>,
    /// The local snapshot being written, which yields its log position.
    keeping: Pending<Position>,
    /// The applied commands and the log bytes read at the last local snapshot. `None` if a new snapshot is due at
    /// once.
    kept_at: Option<(u64, u64)>,
    /// After a failed save, the earliest time for one that an erasure needs.
    retry_save_at: Instant,
    /// Reports why the node stopped. `None` once it has.
    over: Option<oneshot::Sender<Over>>,
}

/// The pending result of work on another thread.
struct Pending<T>(Option<oneshot::Receiver<T>>);

impl<T: Send + 'static> Pending<T> {
    /// Runs `work` on a new thread.
    fn begin<F: Future<Output = Option<T>>>(
        &mut self,
        name: &str,
        work: impl FnOnce() -> F + Send + 'static,
    ) {
        let (to, from) = oneshot::channel();
        let run = move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let done = runtime.ok().and_then(|runtime| runtime.block_on(work()));
            // The receiver may already have exited.
            done.map(|done| to.send(done));
        };
        // If the thread cannot be spawned, nothing is pending and the work can be started again.
        let begun = thread::Builder::new().name(name.to_owned()).spawn(run);
        self.0 = begun.is_ok().then_some(from);
    }

    /// Waits for the result. Returns `None` if the work failed, and never completes if nothing is pending.
    async fn next(&mut self) -> Option<T> {
        let Some(from) = &mut self.0 else { return std::future::pending().await };
        let came = from.await.ok();
        self.0 = None;
        came
    }
}

/// The reason for a wake-up of the node.
enum Happened {
    Log(Option<Event>),
    Batches(Vec<Batch>),
    Loaded(Option<Box<Agreed>>),
    Kept(Option<Position>),
    Maintained(Option<Finished>),
    Halted,
    Resumed,
    ClientsToldToGo,
    Copy(oneshot::Sender<Agreed>),
    /// A timer fired, a call arrived, or a shard's queue has space again.
    Nothing,
    Over,
}

impl Node {
    pub(super) fn new(
        place: Place,
        shown: Arc<Shown>,
        shards: Vec<ToShard>,
        calls: CallPort,
        over: oneshot::Sender<Over>,
    ) -> Self {
        let settings = &shown.context.config;
        let config = Config {
            grace: settings.tuning.session_grace,
            bounds: Bounds {
                registrations: settings.tuning.max_registrations,
                ..Bounds::default()
            },
            messages: settings.tuning.messages(),
            patience: Config::PATIENCE,
            cutoff: Config::CUTOFF,
            trimmed_after: settings.tuning.store_retention,
            trimmed_after_bytes: Config::TRIMMED_AFTER_BYTES,
            erase_within: settings.tuning.erase_within(),
            apply_at_once: Config::APPLY_AT_ONCE,
        };
        let Place {
            log,
            base,
            begins_with,
            folder,
            checkpoint_file,
            joined,
            to_log,
            events,
            ended,
            ..
        } = place;
        let Beginning { state: begins_with, source } = begins_with;
        let kept_at = Some((begins_with.directory.applied().0, 0));
        let after = begins_with.position.0;
        let began = clock::now();
        let mut gateway = Gateway::new(began, config, begins_with);
        gateway.handle(clock::now(), Input::Joined(joined));
        let mut node = Self {
            state: shown.state(),
            shown,
            gateway,
            began,
            shards: Shards::new(shards),
            calls,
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
            else_after: (source == CatchUp::CopyOrLog).then_some(after),
            keeping: Pending(None),
            kept_at,
            retry_save_at: began,
            over: Some(over),
        };
        match source {
            CatchUp::Log => node.ask_log(ToLog::Follow { after }),
            CatchUp::Copy | CatchUp::CopyOrLog => node.feed(Input::Trimmed),
        }
        node
    }

    /// Runs until all shards have exited.
    pub(super) async fn run(
        mut self,
        mut requests: mpsc::Receiver<Batch>,
        mut clients: mpsc::Receiver<Infallible>,
        mut copies: mpsc::Receiver<oneshot::Sender<Agreed>>,
    ) {
        let mut timer = Timer::new();
        let mut copy = None;
        let log = self.log.clone();
        let mut halted = std::pin::pin!(log.halted().fuse());
        loop {
            let deadline = self.gateway.poll_timeout();
            if let Some(deadline) = deadline {
                timer.set(deadline);
            }
            let behind = self.shards.is_behind();
            let (has_room, is_here) = (self.gateway.backlog() < BACKLOG, self.to_log.is_some());
            let mut batches = Vec::new();
            let happened = tokio::select! {
                biased;
                _ = clients.recv(), if is_here => Happened::ClientsToldToGo,
                () = &mut halted, if is_here && !halted.is_terminated() => Happened::Halted,
                _ = self.halt.next() => Happened::Resumed,
                finished = self.maintenance.next() => Happened::Maintained(finished),
                event = self.events.recv(), if is_here && has_room => Happened::Log(event),
                loaded = self.loading.next() => Happened::Loaded(loaded),
                kept = self.keeping.next() => Happened::Kept(kept),
                count = requests.recv_many(&mut batches, BATCHES), if !behind => {
                    if count == 0 { Happened::Over } else { Happened::Batches(batches) }
                }
                () = std::future::ready(()), if deadline.is_some_and(|it| it <= clock::now()) => {
                    Happened::Nothing
                }
                Some(to) = copies.recv(), if copy.is_none() => Happened::Copy(to),
                () = self.calls.ready(), if !behind => Happened::Nothing,
                () = self.shards.room(), if behind => Happened::Nothing,
                () = timer.rings(), if deadline.is_some() => Happened::Nothing,
            };
            self.gateway.set_date(clock::unix_millis());
            let mut inputs = 0;
            match happened {
                Happened::Log(Some(event)) => self.hear(event),
                Happened::Log(None) => panic!("the store client stopped unexpectedly"),
                Happened::Batches(batches) => {
                    for input in batches.into_iter().flatten() {
                        self.feed(Input::Client(input));
                        inputs += 1;
                    }
                }
                Happened::Loaded(state) => self.loaded(state),
                Happened::Maintained(finished) => self.maintained(finished),
                Happened::Halted => self.halt(),
                Happened::Resumed => self.fail(rollback::STORE_RESUMED),
                Happened::Kept(Some(at)) => self.feed(Input::Kept(at)),
                Happened::Kept(None) => self.retry_save_at = clock::now() + RETRY_SAVE,
                Happened::ClientsToldToGo => self.leave().await,
                Happened::Copy(to) => copy = Some(to),
                Happened::Nothing => {}
                Happened::Over => return,
            }
            self.feed_due();
            self.finish_round(inputs);
            if self.gateway.is_between_entries() {
                if let Some(to) = copy.take() {
                    // The requester may have stopped waiting.
                    let _ = to.send(self.gateway.state().clone());
                }
                self.keep();
                self.maintain();
            }
            // Let the other tasks on this thread run.
            tokio::task::yield_now().await;
        }
    }

    /// Feeds waiting calls, log store events and an expired timer to the state machine.
    fn feed_due(&mut self) {
        if !self.shards.is_behind() {
            self.calls.feed(|id, call, token| self.gateway.call(clock::now(), id, call, token));
        }
        while let Ok(event) = self.events.try_recv() {
            self.hear(event);
            if self.gateway.backlog() >= BACKLOG {
                break;
            }
        }
        if self.gateway.poll_timeout().is_some_and(|deadline| deadline <= clock::now()) {
            self.gateway.handle_timeout(clock::now());
        }
    }

    fn feed(&mut self, input: Input) {
        self.gateway.handle(clock::now(), input);
    }

    /// Handles an event from the log store.
    fn hear(&mut self, event: Event) {
        let input = match event {
            Event::Joined { node, at } if node == self.shown.context.node() => {
                tracing::info!("gateway rejoined the log");
                Input::Joined(Position(at))
            }
            Event::Joined { node, .. } => return self.end_as_another(node),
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

    /// Collects the state machine's output and publishes the state before delivering anything to the shards.
    fn finish_round(&mut self, inputs: usize) {
        let mut due = self.shards.due();
        while let Some(output) = self.gateway.poll_output() {
            match output {
                Output::Client(output) => due.tell(output),
                Output::Changed(change) => due.changed(change),
                Output::Installed { revision } => due.installed(revision),
                Output::Append(number, batch) => {
                    self.ask_log(ToLog::Append { number, batch: Bytes::from(batch) });
                }
                Output::AskReadPoint(ticket) => self.ask_log(ToLog::ReadPoint { ticket }),
                Output::Trim(through) => self.trimmer.request(through),
                Output::Join => {
                    tracing::warn!("gateway lease lost; rejoining the log");
                    self.ask_log(ToLog::Join { about: self.about() });
                }
                Output::Differs => tracing::error!(
                    "state differs from the coordinator's (a bug or incompatible versions); refusing requests until it is reloaded"
                ),
                Output::Load => self.load(),
                Output::Stop(_) => self.fail(&LogError::Unreadable.to_string()),
            }
        }
        let heard = self.gateway.heard();
        let is_recent = heard > self.began && clock::now().since(heard) < UP_TO_DATE;
        let is_up_to_date = is_recent && self.halt.0.is_none();
        self.checkpoint(is_up_to_date);
        let agreed = self.gateway.state();
        let changed = due.lead_from(&self.state, agreed.directory.users());
        if let Some(changed) = &changed {
            self.state = Arc::clone(changed);
        }
        self.shown.show(changed, agreed.position, heard);
        self.shown.stands(Standing::new(agreed, is_up_to_date));
        let sessions = agreed.directory.live_sessions();
        let metrics = &self.shown.context.metrics;
        metrics.applied(inputs, sessions);
        if due.cut_off {
            metrics.was_cut_off();
            tracing::warn!(code = 4002, "store unavailable; closing client connections");
        }
        self.shards.deliver(&self.state, due, self.over.is_none());
        self.calls.publish(
            &self.gateway.state().directory,
            self.over.is_some() && self.gateway.sends_webhooks(),
        );
        self.calls.complete(|| self.gateway.poll_called());
        if self.over.is_none() {
            self.calls.close();
        }
    }

    /// Records the evidence for the applied state, before any client sees that state.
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
        let mut checkpoint = self.shown.checkpoint();
        checkpoint.next_number = checkpoint.next_number.max(state.directory.next_number());
        (checkpoint.time_ms, checkpoint.evidence) = (clock::unix_millis(), self.log.evidence());
        if let Some(Err(error)) = self.checkpoint_file.as_mut().map(|file| file.write(&checkpoint))
        {
            let message = format!("cannot write the checkpoint file: {error}");
            self.shown.context.throttled_log.warn("checkpoint", &message);
        }
    }

    /// Fences the store after a rollback. The log answers no further request, so no client is served.
    fn halt(&mut self) {
        self.shown.context.metrics.store.rolled_back.set(1);
        let (log, base) = (self.log.clone(), self.base.clone());
        let mut checkpoint = self.shown.checkpoint().clone();
        checkpoint.evidence = log.evidence();
        self.halt.begin("fence", move || async move {
            rollback::wait_until_usable(&log, &base, &[checkpoint]).await;
            Some(())
        });
    }

    /// Starts the snapshot or trim that is due.
    fn maintain(&mut self) {
        if self.halt.0.is_some() || self.to_log.is_none() {
            return;
        }
        let Some(task) = self.trimmer.poll(&self.gateway) else { return };
        let jobs = self.jobs.get_or_insert_with(|| {
            let (log, base, shown) = (self.log.clone(), self.base.clone(), Arc::clone(&self.shown));
            let (sender, jobs) = mpsc::channel(1);
            Pending(None).begin("maintenance", move || async move {
                snapshots::work(jobs, &log, &base, &shown.context.metrics.store).await;
                Some(())
            });
            sender
        });
        let (result, finished) = oneshot::channel();
        self.maintenance.0 = Some(finished);
        // If the thread did not start, the task fails and the next one starts it again.
        if jobs.try_send((task, self.gateway.state().clone(), result)).is_err() {
            self.jobs = None;
        }
    }

    fn maintained(&mut self, finished: Option<Finished>) {
        self.trimmer.handle(&mut self.gateway, finished.unwrap_or(Finished::Failed));
    }

    /// The description that this gateway publishes on joining.
    fn about(&self) -> Vec<u8> {
        super::about(&self.shown.context.urls)
    }

    fn ask_log(&self, request: ToLog) {
        let Some(to_log) = &self.to_log else { return };
        // The channel has space for one request of each kind.
        let is_full = matches!(to_log.try_send(request), Err(mpsc::error::TrySendError::Full(_)));
        assert!(!is_full, "only one request of each kind is in flight");
    }

    /// Fetches the state from the store or another gateway.
    fn load(&mut self) {
        let (log, shown, base) = (self.log.clone(), Arc::clone(&self.shown), self.base.clone());
        let (position, is_needed) = (self.gateway.state().position, self.else_after.is_none());
        self.loading.begin("load", move || async move {
            copies::fetch(&log, &base, position, is_needed, &shown.context).await.map(Box::new)
        });
    }

    fn loaded(&mut self, state: Option<Box<Agreed>>) {
        match (state, self.else_after.take()) {
            (Some(state), _) => self.install(*state),
            (None, Some(after)) => self.ask_log(ToLog::Follow { after }),
            (None, None) => self.load(),
        }
    }

    /// Installs a loaded snapshot and follows the log from its position.
    fn install(&mut self, state: Agreed) {
        let follow = ToLog::Follow { after: state.position.0 };
        if self.gateway.install(state) {
            // Save the state locally at once. The log may no longer have its entries, so it would be lost with the
            // other gateways.
            self.kept_at = None;
            self.ask_log(follow);
        }
    }

    /// Writes a local snapshot if enough has been applied since the last one.
    fn keep(&mut self) {
        let state = self.gateway.state();
        let (applied, told) = (state.directory.applied().0, self.gateway.told());
        if self.folder.is_none() {
            // Without a data directory the state only has to last as long as the process, so it counts as saved.
            let position = state.position;
            return self.feed(Input::Kept(position));
        }
        let is_due = self.kept_at.is_none_or(|(commands, bytes)| {
            applied >= commands + KEEP_EVERY || told >= bytes + KEEP_EVERY_BYTES
        });
        let is_erasing = self.gateway.must_save() && clock::now() >= self.retry_save_at;
        if (is_due || is_erasing) && self.keeping.0.is_none() {
            self.write_down();
        }
    }

    fn write_down(&mut self) {
        let Some(folder) = self.folder.clone() else { return };
        let (state, directory) = (self.gateway.state().clone(), self.base.directory());
        self.kept_at = Some((state.directory.applied().0, self.gateway.told()));
        self.keeping.begin("keeper", move || async move {
            if let Err(error) = CheckpointFile::sync(&folder) {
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

    /// Releases the lease, so that other gateways need not wait for it to expire, and saves the state.
    async fn leave(&mut self) {
        // Catch up first, because the missing entries may be trimmed before this gateway restarts.
        let _ = timeout(GOODBYE, self.catch_up()).await;
        self.to_log = None;
        let _ = timeout(GOODBYE, &mut self.log_ended).await;
        // Finish the current entry, unless a snapshot is being loaded and this state is obsolete.
        while !self.gateway.is_between_entries() && self.loading.0.is_none() {
            self.finish_round(0);
        }
        self.is_kept().await;
        if self.gateway.state().position > self.gateway.kept() && self.loading.0.is_none() {
            self.write_down();
            self.is_kept().await;
        }
        self.end(Ok(()));
    }

    /// Waits for the local snapshot that is being written, if any.
    async fn is_kept(&mut self) {
        if self.keeping.0.is_some()
            && let Some(at) = self.keeping.next().await
        {
            self.feed(Input::Kept(at));
        }
    }

    /// Reads and applies all entries that are currently in the log.
    async fn catch_up(&mut self) {
        let began = clock::now();
        while self.gateway.heard() <= began || !self.gateway.is_settled() {
            match timeout(TICK, self.events.recv()).await {
                Ok(Some(event)) => self.hear(event),
                Ok(None) => return,
                Err(_) => self.gateway.handle_timeout(clock::now()),
            }
            self.finish_round(0);
        }
    }

    fn end_as_another(&mut self, node: NodeId) {
        self.fail(&format!("another gateway took this node id while the lease was expired (next free id: {node}); restart this gateway"));
    }

    fn fail(&mut self, reason: &str) {
        self.end(Err(RunError::Log(reason.to_owned())));
    }

    fn end(&mut self, how: Over) {
        self.to_log = None;
        if let Some(over) = self.over.take() {
            // The receiver may already have exited.
            let _ = over.send(how);
        }
    }
}

/// How often an idle gateway updates the time in its checkpoint.
const CHECKPOINT_EVERY: Duration = Duration::from_secs(60);
/// Reading from the log store pauses while this many entries wait to be applied.
const BACKLOG: usize = 16;
/// A local snapshot is written after this many commands.
const KEEP_EVERY: u64 = 32_768;
/// A local snapshot is also written after this many log bytes, because the store must retain them until then.
const KEEP_EVERY_BYTES: u64 = 128 << 20;
/// The pause after a failed save.
const RETRY_SAVE: Duration = Duration::from_secs(10);
/// A gateway counts as up to date for this long after its state was last confirmed as current.
const UP_TO_DATE: Duration = Duration::from_secs(2);
/// How often timeouts are handled while catching up during shutdown.
const TICK: Duration = Duration::from_millis(50);
/// Shutdown timeout for catching up with the log, and again for releasing the lease.
const GOODBYE: Duration = Duration::from_secs(1);
