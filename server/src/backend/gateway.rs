//! The [`crate::backend`] for a gateway: one of any number of servers that replicate their state
//! through a shared log in etcd or PostgreSQL.
//!
//! The state machine in `rollcall_replica::gateway` makes the decisions. This module has its driver
//! ([`node`]), its published state ([`published`]) and snapshot transfers between gateways
//! ([`snapshot_requests`]).

pub(crate) mod broker;
mod checkpoint;
mod format_switch;
mod node;
mod node_id;
mod pending;
mod published;
mod resume;
mod rollback;
mod snapshots;
mod startup;
mod store_waits;
mod transfers;

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

use axum::body::Body;
use futures::FutureExt as _;
use futures::future::{BoxFuture, LocalBoxFuture};
use hyper::Request;
use rollcall_log_store::{Entry as StoreEntry, Event, Log, Request as StoreRequest, Settings};
use rollcall_replica::Directory;
use rollcall_replica::Format;
use rollcall_replica::consensus::ids::Position;
use rollcall_replica::gateway::entry::{Entry, GatewayInfo, Unreadable};
use rollcall_replica::gateway::format_switch::Wait;
use rollcall_replica::gateway::state::State as ReplicatedState;
use rollcall_shared::id::NodeId;
use rollcall_storage::{Failed, gateway as stored};
use tokio::sync::{mpsc, oneshot, watch};

use crate::backend::folder::{DiskFolder, FolderError, lock_folder};
use crate::backend::relay::Relay;
use crate::backend::{
    Backend, Backup, CallPort, Calls, Channels, Cluster, Run, Source, State, founding,
};
use crate::config::Config;
use crate::context::{Context, VERSION};
use crate::error::{LogError, StartError};
use crate::memory::Memory;
use crate::net::PeerEndpoint;
use crate::net::cluster_secret::ClusterSecret;
use crate::net::remote::Remote;
use crate::net::reply::Reply;
use broker::{Broker, Token};
use checkpoint::{Checkpoint, CheckpointFile};
use node::Node;
use published::Published;
pub use resume::resume_store;
pub use rollback::STORE_RESUMED;
use snapshots::Manifest;
use startup::{Base, CatchUp, InitialState};
use transfers::Transfers;

/// Checks that the credential files for the log store are usable, if a store is configured.
pub(crate) fn check(config: &Config) -> Result<(), LogError> {
    let Some(log) = &config.log else { return Ok(()) };
    startup::settings(log, None)?.check().map_err(LogError::Open)
}

/// A gateway that has registered in the log store (etcd or PostgreSQL) and was assigned a node id,
/// with the replicated state that it starts from.
pub(crate) struct JoinedLog {
    log: Log,
    base: Base,
    initial: InitialState,
    folder: Option<DiskFolder>,
    checkpoint: Checkpoint,
    checkpoint_file: Option<CheckpointFile>,
    joined: Position,
    /// Identifies this process to the other gateways on the message broker that carries unordered
    /// messages. `None` if no broker is configured.
    token: Option<Token>,
    to_log: mpsc::Sender<StoreRequest>,
    events: mpsc::Receiver<Event>,
    /// Completes when the log store thread exits.
    ended: oneshot::Receiver<()>,
}

impl JoinedLog {
    /// Joins the configured log and sets `config.id` to the assigned node id. Returns `None` if no
    /// log store is configured.
    pub(crate) async fn acquire(
        config: &mut Config,
        urls: &[String],
    ) -> Result<Option<Self>, StartError> {
        let Some(log) = &config.log else { return Ok(None) };
        let folder = config.data_dir.as_deref().map(lock_folder).transpose();
        let folder = folder.map_err(StartError::Folder)?;
        broker::check(config).map_err(StartError::Config)?;
        let token = config.tuning.broker.url.is_some().then(Token::random).transpose();
        let token = token.map_err(StartError::Randomness)?;
        let restored = folder.as_ref().map(startup::restored).transpose()?.flatten();
        let proposed = Base::new(config, restored.as_ref())?.encode();
        let settings = startup::settings(log, folder.as_ref())?;
        if config.tuning.backup_every_s.is_some() && restored.is_none() {
            Box::pin(check_founding(config, &settings)).await?;
        }
        loop {
            let log = rollcall_log_store::open(settings.clone(), proposed.clone())
                .await
                .map_err(LogError::Open)?;
            let joining = Self::join(log, config, urls, token, folder.clone(), restored.as_ref());
            if let Some(joined_log) = Box::pin(joining).await? {
                return Ok(Some(joined_log));
            }
        }
    }

    /// Joins the shared log as a gateway. Returns `None` if the log must be reopened because the
    /// store had lost entries.
    async fn join(
        mut log: Log,
        config: &mut Config,
        urls: &[String],
        token: Option<Token>,
        folder: Option<DiskFolder>,
        restored: Option<&Directory>,
    ) -> Result<Option<Self>, StartError> {
        let base = Base::of(&log)?;
        let mut initial = InitialState::find(&base, log.begins_at, folder.as_ref(), restored)?;
        let mut checkpoint = Checkpoint::of_state(&log, &base, &initial.state);
        let secret =
            ClusterSecret::load(config.cluster_secret.as_deref()).map_err(StartError::Secret)?;
        let mut known = transfers::checkpoints(&log, &base, urls, secret.as_ref()).await;
        known.extend(folder.as_ref().and_then(|folder| checkpoint.take_over(folder)));
        known.push(checkpoint.clone());
        if !rollback::verify(&log, &base, &known).await.unwrap_or(false) {
            rollback::wait_until_usable(&log, &base, &known).await;
            return Ok(None);
        }
        Box::pin(check_blank(config, &log, &base, &initial)).await?;
        known.retain(|known| known.directory == checkpoint.directory);
        // A checkpoint records how far a gateway has seen the log, and reveals it if the log store
        // later loses those entries. Use only the last two checkpoints in `known`, where this
        // gateway's own come last. Each one adds conditions to etcd transactions, so using those of
        // all peers could exceed etcd's limit on the size of a transaction.
        for known in known.iter().rev().take(2) {
            log.adopt(&known.evidence);
            checkpoint.next_number = checkpoint.next_number.max(known.next_number);
        }
        log.set_fence(rollback::fence(&base));
        checkpoint.evidence = log.evidence();
        let mut checkpoint_file = None;
        if let Some(folder) = &folder {
            if restored.is_some() {
                store_restored(folder, &base, &initial.state)?;
            }
            let file = CheckpointFile::create(folder, &checkpoint).map(Some);
            let path = folder.path().join(checkpoint::FILE);
            checkpoint_file =
                file.map_err(|error| StartError::Folder(FolderError::Unusable(path, error)))?;
        }
        if !folder.as_ref().is_some_and(|it| it.path().join(startup::LEASE_FILE).exists()) {
            log.preferred_node = Box::pin(node_id::preferred(&log, &base, urls)).await;
        }
        let (to_log, requests) = mpsc::channel(REQUESTS);
        let (to_node, mut events) = mpsc::channel(EVENTS);
        let ended = run_log(log.clone(), requests, to_node).map_err(StartError::Thread)?;
        let join = StoreRequest::Join { about: about(urls, token) };
        to_log.send(join).await.map_err(|_| LogError::Ended)?;
        let (node, at) = tokio::select! {
            joined = wait_until_joined(&mut events) => joined?,
            () = log.halted() => return Ok(None),
        };
        let missing = at.saturating_sub(initial.state.position.0);
        if !Memory::new(&config.tuning).headroom().fits_copy {
            if let Ok(Some(manifest)) = Manifest::find(&mut log.records(), &base).await {
                initial.free_if_outdated(manifest.position, &base);
            }
        } else if initial.source == CatchUp::Log
            && missing > MAX_REPLAYED_ENTRIES
            && log.gateways().await.is_ok_and(|it| it.len() > 1)
        {
            initial.source = CatchUp::SnapshotOrLog;
        }
        config.id = node;
        Ok(Some(Self {
            log,
            base,
            initial,
            folder,
            checkpoint,
            checkpoint_file,
            joined: Position(at),
            token,
            to_log,
            events,
            ended,
        }))
    }
}

/// Saves the state that was restored from a backup as this gateway's local snapshot.
fn store_restored(
    folder: &DiskFolder,
    base: &Base,
    state: &ReplicatedState,
) -> Result<(), StartError> {
    stored::store(folder, salt()?, base.directory(), state)
        .map_err(|error: Failed| StartError::Storage(folder.path().to_owned(), error.into()))?;
    Ok(())
}

/// Returns once the store has a log, or the archive's backups allow this gateway to create one. It
/// keeps checking the store, because another gateway may create the log at any time.
async fn check_founding(config: &Config, settings: &Settings) -> Result<(), StartError> {
    let mut check = founding::check(config).boxed();
    let mut refusal = None;
    while rollcall_log_store::open_existing(settings.clone())
        .await
        .map_err(LogError::Open)?
        .is_none()
    {
        if let Some(refusal) = refusal {
            return Err(StartError::Config(refusal));
        }
        match tokio::time::timeout(LOG_POLL_INTERVAL, &mut check).await {
            Ok(Ok(())) => break,
            Ok(Err(error)) => refusal = Some(error),
            Err(_) => {}
        }
    }
    Ok(())
}

/// Refuses to start if the log has no data while the archive has another cluster's backups.
///
/// If the log cannot be replayed for this check, the start continues, and the status later reports
/// those backups as the fault `other_backups`.
async fn check_blank(
    config: &Config,
    log: &Log,
    base: &Base,
    initial: &InitialState,
) -> Result<(), StartError> {
    if config.tuning.backup_every_s.is_none() || !initial.state.directory.is_blank() {
        return Ok(());
    }

    // Stop the replay at the first entry that stores data, which shows that the log is not empty.
    // The gateway replays the whole log later in its start anyway.
    let replay_while_blank = |state: &mut ReplicatedState, at, entry| {
        state.replay(at, entry)?;
        state.directory.is_blank().then_some(()).ok_or(Unreadable)
    };
    let mut state = initial.state.clone();
    if resume::catch_up_with(log, &mut state, replay_while_blank).await.is_err() {
        return Ok(());
    }
    let checked = founding::check_blank(config, base.directory(), &state.directory).await;
    checked.map_err(StartError::Config)
}

async fn wait_until_joined(events: &mut mpsc::Receiver<Event>) -> Result<(NodeId, u64), LogError> {
    loop {
        match events.recv().await.ok_or(LogError::Ended)? {
            Event::Joined { node, at } => return Ok((node, at)),
            Event::Unreachable { why } => tracing::warn!(error = %why, "cannot join the log yet"),
            _ => {}
        }
    }
}

/// Converts a log store entry for the state machine. Returns `None` if a newer version wrote it.
fn entry_of(entry: StoreEntry) -> Option<Entry> {
    Some(match entry {
        StoreEntry::Joined { node, about } => {
            Entry::Joined { node, about: serde_json::from_slice(&about).ok()? }
        }
        StoreEntry::Gone { node } => Entry::Gone { node },
        StoreEntry::Members { gateways } => {
            let about = |it: &[u8]| serde_json::from_slice(it).ok();
            let members = gateways
                .into_iter()
                .map(|it| Some((it.node, Position(it.joined_at), about(&it.about)?)));
            Entry::Members(members.collect::<Option<_>>()?)
        }
        StoreEntry::Batch { bytes } => Entry::Batch(bytes.into()),
    })
}

/// A random salt for encoding a snapshot or backup.
fn salt() -> Result<u64, StartError> {
    getrandom::u64().map_err(StartError::Randomness)
}

/// The encoded description that a gateway publishes on joining: its format, client URLs and
/// version.
fn about(urls: &[String], token: Option<Token>) -> Vec<u8> {
    let version = token.map_or_else(|| VERSION.to_owned(), |token| token.append_to(VERSION));
    let about = GatewayInfo { format: Format::NEWEST, urls: urls.to_vec(), version };
    serde_json::to_vec(&about).expect("texts become JSON")
}

/// Runs the log store client on its own thread, so that nothing delays its lease renewals.
fn run_log(
    log: Log,
    requests: mpsc::Receiver<StoreRequest>,
    events: mpsc::Sender<Event>,
) -> io::Result<oneshot::Receiver<()>> {
    let (ended, has_ended) = oneshot::channel::<()>();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    thread::Builder::new().name("log".into()).spawn(move || {
        // Keep the channel's sender on this thread. Dropping it signals the thread's exit, even
        // after a panic.
        let _ended = ended;
        runtime.block_on(log.run(requests, events));
        // Do not wait for a pending DNS lookup or file write.
        runtime.shutdown_background();
    })?;
    Ok(has_ended)
}

/// A gateway that has joined the log but not started.
pub(crate) struct Gateway {
    joined_log: JoinedLog,
    published: Arc<Published>,
    backend: Arc<GatewayHandle>,
    port: CallPort,
    snapshot_requests: mpsc::Receiver<oneshot::Sender<ReplicatedState>>,
}

impl Gateway {
    pub(crate) fn new(context: Arc<Context>, joined_log: JoinedLog) -> Self {
        if let Some(warning) = broker::warning(&context.config, &context.access().rooms) {
            tracing::warn!("{warning}");
        }
        let broker = joined_log.token.map(|token| Broker::new(Arc::clone(&context), token));
        let (checkpoint, state) = (joined_log.checkpoint.clone(), &joined_log.initial.state);
        let published = Arc::new(Published::new(context, checkpoint, state, broker));
        let (to_snapshot, snapshot_requests) = mpsc::channel(SNAPSHOT_REQUESTS);
        let transfers = Transfers { to_node: to_snapshot, key: joined_log.base.key.clone() };
        let (calls, mut port) = Calls::channel();
        port.configure(&published.context.config);
        let backend = GatewayHandle {
            calls,
            published: Arc::clone(&published),
            snapshot_requests: transfers,
        };
        Self { joined_log, published, backend: Arc::new(backend), port, snapshot_requests }
    }
}

impl Source for Gateway {
    fn peer_endpoint(&self) -> Arc<dyn PeerEndpoint> {
        Arc::<GatewayHandle>::clone(&self.backend)
    }

    fn backend(&self) -> Arc<dyn Backend> {
        Arc::<GatewayHandle>::clone(&self.backend)
    }

    fn start(self: Box<Self>, channels: Channels) -> io::Result<Run> {
        if let Some(broker) = &self.published.broker {
            broker.start(&self.joined_log.base)?;
        }
        Ok(Box::new(move || {
            let Self { joined_log, published, snapshot_requests, port, .. } = *self;
            Node::new(joined_log, published, channels.shards, port, channels.stopped)
                .run(channels.requests, channels.clients, snapshot_requests)
                .boxed_local()
        }))
    }
}

/// The handle through which the code that serves client and HTTP requests reaches the gateway's
/// main task, which owns the replicated state.
struct GatewayHandle {
    calls: Calls,
    published: Arc<Published>,
    snapshot_requests: Transfers,
}

impl Backend for GatewayHandle {
    fn calls(&self) -> &Calls {
        &self.calls
    }

    fn state(&self) -> Arc<State> {
        self.published.state()
    }

    /// Always false: other gateways may have newer entries, so every lookup must first ask the log
    /// store for its latest position.
    fn is_readable(&self) -> bool {
        false
    }

    fn relay(&self) -> Option<&Arc<Relay>> {
        self.published.broker.as_ref().map(|broker| &broker.relay)
    }

    fn can_relay(&self) -> bool {
        self.published.broker.as_ref().is_some_and(Broker::is_in_use)
    }

    fn is_in_contact(&self) -> bool {
        self.published.is_up_to_date()
    }

    fn store_silence(&self) -> Duration {
        self.published.store_silence()
    }

    fn confirm_shared_outage(&self) {
        self.published.is_outage_confirmed.store(true, Ordering::Relaxed);
    }

    fn is_starting(&self) -> bool {
        self.published.awaits_clocks()
    }

    fn started(&self) -> BoxFuture<'_, ()> {
        self.published.clocks_compared().boxed()
    }

    fn patience(&self, waited: Duration) -> Duration {
        self.published.patience(waited)
    }

    fn cluster(&self) -> Cluster {
        self.published.cluster()
    }

    fn direct_urls(&self, node: NodeId) -> Option<Vec<String>> {
        self.published.direct_urls(node)
    }

    fn peer_key(&self) -> Option<&str> {
        Some(&self.snapshot_requests.key)
    }

    fn format_wait(&self) -> Option<Wait> {
        self.published.format_wait.get()
    }

    fn end_format_wait(&self) {
        self.published.format_wait.request_end();
    }

    /// Does nothing, because gateways have no leadership to transfer.
    fn hand_over(&self) -> BoxFuture<'_, ()> {
        std::future::ready(()).boxed()
    }

    fn member_changes(&self) -> Option<watch::Receiver<()>> {
        Some(self.published.server_list_changes.subscribe())
    }

    fn backup(&self) -> BoxFuture<'_, Option<Backup>> {
        self.snapshot_requests.backup(self.published.directory()).boxed()
    }
}

impl PeerEndpoint for GatewayHandle {
    fn link_server(&self, request: Request<Body>, remote: Remote) -> LocalBoxFuture<'_, Reply> {
        self.snapshot_requests.serve(request, remote, &self.published).boxed_local()
    }
}

/// While a starting gateway searches the archive for backups, it checks at this interval whether
/// another gateway has created the log.
const LOG_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Capacity of the request channel to the log store. Most kinds of request have only one in flight.
const REQUESTS: usize = 64;
/// A starting gateway that is more than this many log entries behind prefers loading a snapshot to
/// replaying the entries. Under heavy load, a cluster writes this many in a few seconds.
const MAX_REPLAYED_ENTRIES: u64 = 1_000;
/// Capacity of the event channel from the log store to the node. An event holds up to 1 MiB.
const EVENTS: usize = 16;
/// Capacity of the channel for snapshot requests to the node.
const SNAPSHOT_REQUESTS: usize = 4;
