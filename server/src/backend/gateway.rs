//! The [`crate::backend`] for a gateway: one of any number of servers that share a directory through a log in etcd
//! or PostgreSQL.
//!
//! The state machine in `rollcall_replica::gateway` makes the decisions. This module has its driver ([`node`]), its
//! published state ([`shown`]) and snapshot transfers between gateways ([`copies`]).

mod beginning;
mod checkpoint;
mod copies;
mod node;
mod resume;
mod rollback;
mod shown;
mod snapshots;

use std::io;
use std::sync::Arc;
use std::thread;

use axum::body::Body;
use futures::FutureExt as _;
use futures::future::{BoxFuture, LocalBoxFuture};
use hyper::Request;
use rollcall_log_store::{Entry as Said, Event, Log, Request as ToLog};
use rollcall_replica::Directory;
use rollcall_replica::Format;
use rollcall_replica::consensus::ids::Position;
use rollcall_replica::gateway::entry::{About, Entry};
use rollcall_replica::gateway::state::State as Agreed;
use rollcall_shared::id::NodeId;
use rollcall_storage::{Failed, gateway as stored};
use tokio::sync::{mpsc, oneshot};

use crate::backend::folder::{DiskFolder, FolderError, lock_folder};
use crate::backend::{Backend, Backup, CallPort, Calls, Cluster, Ends, Run, Source, State};
use crate::config::Config;
use crate::context::{Context, VERSION};
use crate::error::{LogError, StartError};
use crate::net::PeerEndpoint;
use crate::net::cluster_secret::ClusterSecret;
use crate::net::remote::Remote;
use crate::net::reply::Reply;
use beginning::{Base, Beginning, CatchUp};
use checkpoint::{Checkpoint, CheckpointFile};
use copies::Copies;
use node::Node;
pub use resume::resume_store;
pub use rollback::STORE_RESUMED;
use shown::Shown;

/// Checks that the credential files for the log store are usable, if a store is configured.
pub(crate) fn check(config: &Config) -> Result<(), LogError> {
    let Some(log) = &config.log else { return Ok(()) };
    beginning::settings(log, None)?.check().map_err(LogError::Open)
}

/// A gateway that has joined the log and holds a node id, with the state that it starts from.
pub(crate) struct Place {
    log: Log,
    base: Base,
    begins_with: Beginning,
    folder: Option<DiskFolder>,
    checkpoint: Checkpoint,
    checkpoint_file: Option<CheckpointFile>,
    joined: Position,
    to_log: mpsc::Sender<ToLog>,
    events: mpsc::Receiver<Event>,
    /// Completes when the log store thread exits.
    ended: oneshot::Receiver<()>,
}

impl Place {
    /// Joins the configured log and sets `config.id` to the assigned node id. Returns `None` if no log store is
    /// configured.
    pub(crate) async fn take(
        config: &mut Config,
        urls: &[String],
    ) -> Result<Option<Self>, StartError> {
        let Some(log) = &config.log else { return Ok(None) };
        let folder = config.data_dir.as_deref().map(lock_folder).transpose();
        let folder = folder.map_err(StartError::Folder)?;
        let restored = folder.as_ref().map(beginning::restored).transpose()?.flatten();
        let proposed = Base::new(config, restored.as_ref())?.encode();
        let settings = beginning::settings(log, folder.as_ref())?;
        loop {
            let log = rollcall_log_store::open(settings.clone(), proposed.clone())
                .await
                .map_err(LogError::Open)?;
            let joining = Self::join(log, config, urls, folder.clone(), restored.as_ref());
            if let Some(place) = Box::pin(joining).await? {
                return Ok(Some(place));
            }
        }
    }

    /// Joins the log. Returns `None` if the log must be opened again after a rollback.
    async fn join(
        log: Log,
        config: &mut Config,
        urls: &[String],
        folder: Option<DiskFolder>,
        restored: Option<&Directory>,
    ) -> Result<Option<Self>, StartError> {
        let base = Base::of(&log)?;
        let mut begins_with = Beginning::find(&base, log.begins_at, folder.as_ref(), restored)?;
        let mut checkpoint = Checkpoint::of_state(&log, &base, &begins_with.state);
        let secret =
            ClusterSecret::load(config.cluster_secret.as_deref()).map_err(StartError::Secret)?;
        let mut known = copies::checkpoints(&log, &base, urls, secret.as_ref()).await;
        known.extend(folder.as_ref().and_then(Checkpoint::load));
        known.push(checkpoint.clone());
        if !rollback::verify(&log, &base, &known).await.unwrap_or(false) {
            rollback::wait_until_usable(&log, &base, &known).await;
            return Ok(None);
        }
        known.retain(|known| known.directory == checkpoint.directory);
        // This gateway's own checkpoints come last. Those of all peers together could exceed etcd's limit on conditions.
        for known in known.iter().rev().take(2) {
            log.adopt(&known.evidence);
            checkpoint.next_number = checkpoint.next_number.max(known.next_number);
        }
        log.set_fence(rollback::fence(&base));
        checkpoint.evidence = log.evidence();
        let mut checkpoint_file = None;
        if let Some(folder) = &folder {
            let fault = |fault: Failed| StartError::Storage(folder.path().to_owned(), fault.into());
            if restored.is_some() {
                // The restored state becomes this gateway's local snapshot.
                stored::store(folder, salt()?, base.directory(), &begins_with.state)
                    .map_err(fault)?;
            }
            let file = CheckpointFile::open(folder)
                .and_then(|file| checkpoint_file.insert(file).write(&checkpoint));
            let path = folder.path().join(checkpoint::FILE);
            file.map_err(|error| StartError::Folder(FolderError::Unusable(path, error)))?;
        }
        let (to_log, requests) = mpsc::channel(REQUESTS);
        let (to_node, mut events) = mpsc::channel(EVENTS);
        let ended = run_log(log.clone(), requests, to_node).map_err(StartError::Thread)?;
        to_log.send(ToLog::Join { about: about(urls) }).await.map_err(|_| LogError::Ended)?;
        let (node, at) = tokio::select! {
            joined = wait_until_joined(&mut events) => joined?,
            () = log.halted() => return Ok(None),
        };
        let lacks = at.saturating_sub(begins_with.state.position.0);
        if begins_with.source == CatchUp::Log
            && lacks > FAR
            && log.gateways().await.is_ok_and(|it| it.len() > 1)
        {
            begins_with.source = CatchUp::CopyOrLog;
        }
        config.id = node;
        let joined = Position(at);
        Ok(Some(Self {
            log,
            base,
            begins_with,
            folder,
            checkpoint,
            checkpoint_file,
            joined,
            to_log,
            events,
            ended,
        }))
    }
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
fn entry_of(said: Said) -> Option<Entry> {
    Some(match said {
        Said::Joined { node, about } => {
            Entry::Joined { node, about: serde_json::from_slice(&about).ok()? }
        }
        Said::Gone { node } => Entry::Gone { node },
        Said::There { gateways } => {
            let about = |it: &[u8]| serde_json::from_slice(it).ok();
            let there = gateways
                .into_iter()
                .map(|it| Some((it.node, Position(it.joined_at), about(&it.about)?)));
            Entry::There(there.collect::<Option<_>>()?)
        }
        Said::Batch { bytes } => Entry::Batch(bytes.into()),
    })
}

/// A random salt for encoding a snapshot or backup.
fn salt() -> Result<u64, StartError> {
    getrandom::u64().map_err(StartError::Randomness)
}

/// The encoded description that a gateway publishes on joining: its format, client URLs and version.
fn about(urls: &[String]) -> Vec<u8> {
    let version = VERSION.to_owned();
    let about = About { format: Format::NEWEST, urls: urls.to_vec(), version };
    serde_json::to_vec(&about).expect("texts become JSON")
}

/// Runs the log store client on its own thread, so that nothing delays its lease renewals.
fn run_log(
    log: Log,
    requests: mpsc::Receiver<ToLog>,
    events: mpsc::Sender<Event>,
) -> io::Result<oneshot::Receiver<()>> {
    let (ended, has_ended) = oneshot::channel::<()>();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    thread::Builder::new().name("log".into()).spawn(move || {
        // Dropped when the thread exits, even by a panic.
        let _ended = ended;
        runtime.block_on(log.run(requests, events));
    })?;
    Ok(has_ended)
}

/// A gateway that has joined the log but not started.
pub(crate) struct Gateway {
    place: Place,
    shown: Arc<Shown>,
    backend: Arc<OfGateway>,
    port: CallPort,
    copies: mpsc::Receiver<oneshot::Sender<Agreed>>,
}

impl Gateway {
    pub(crate) fn new(context: Arc<Context>, place: Place) -> Self {
        let shown = Shown::new(context, place.checkpoint.clone(), &place.begins_with.state);
        let shown = Arc::new(shown);
        let (to_copy, copies) = mpsc::channel(COPIES);
        let copies_to = Copies { to_node: to_copy, key: place.base.key.clone() };
        let (calls, port) = Calls::channel();
        let backend = OfGateway { calls, shown: Arc::clone(&shown), copies: copies_to };
        Self { place, shown, backend: Arc::new(backend), port, copies }
    }
}

impl Source for Gateway {
    fn peer_endpoint(&self) -> Arc<dyn PeerEndpoint> {
        Arc::<OfGateway>::clone(&self.backend)
    }

    fn backend(&self) -> Arc<dyn Backend> {
        Arc::<OfGateway>::clone(&self.backend)
    }

    fn start(self: Box<Self>, ends: Ends) -> io::Result<Run> {
        Ok(Box::new(move || {
            let Self { place, shown, copies, port, .. } = *self;
            Node::new(place, shown, ends.shards, port, ends.over)
                .run(ends.requests, ends.clients, copies)
                .boxed_local()
        }))
    }
}

/// The handle through which the service and the HTTP server reach a gateway's node.
struct OfGateway {
    calls: Calls,
    shown: Arc<Shown>,
    copies: Copies,
}

impl Backend for OfGateway {
    fn calls(&self) -> &Calls {
        &self.calls
    }

    fn state(&self) -> Arc<State> {
        self.shown.state()
    }

    /// Always false: other gateways may have newer entries, so every lookup needs a read point from the store.
    fn is_readable(&self) -> bool {
        false
    }

    fn cluster(&self) -> Cluster {
        self.shown.cluster()
    }

    /// Does nothing, because gateways have no leadership to transfer.
    fn hand_over(&self) -> BoxFuture<'_, ()> {
        std::future::ready(()).boxed()
    }

    fn backup(&self) -> BoxFuture<'_, Option<Backup>> {
        self.copies.backup(self.shown.directory()).boxed()
    }
}

impl PeerEndpoint for OfGateway {
    fn link_server(&self, request: Request<Body>, remote: Remote) -> LocalBoxFuture<'_, Reply> {
        self.copies.serve(request, remote, &self.shown).boxed_local()
    }
}

/// Capacity of the request channel to the log store. Most kinds of request have only one in flight.
const REQUESTS: usize = 64;
/// A starting gateway further behind than this many entries prefers a snapshot. That is a few seconds of a busy
/// directory.
const FAR: u64 = 1_000;
/// Capacity of the event channel from the log store to the node.
const EVENTS: usize = 64;
/// Capacity of the channel for snapshot requests to the node.
const COPIES: usize = 4;
