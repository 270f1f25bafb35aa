//! One server of the built-in cluster: the thread that owns the replicated state, its links to the other
//! servers, and what it keeps on disk. It is a [`crate::backend`].

mod backup;
pub mod data;
mod node;
mod peers;
mod published;
mod report;
mod rescue;
pub(crate) mod storage;

use std::io;
use std::path::Path;
use std::sync::Arc;

use axum::body::Body;
use futures::FutureExt as _;
use futures::future::{BoxFuture, LocalBoxFuture};
use hyper::Request;
use rollcall_replica::consensus::config::{Config as ConsensusConfig, Genesis, Members};
use rollcall_replica::consensus::ids::{Boot, ClusterId, ProcessId};
use rollcall_replica::consensus::journal::Stored;
use rollcall_replica::consensus::timings::Timings;
use rollcall_replica::directory::Bounds;
use rollcall_replica::{Compaction, MemberChange, Replica, Unchanged};
use rollcall_shared::id::{NodeId, Revision};
use tokio::sync::{mpsc, oneshot, watch};

use crate::backend::folder::{DiskFolder, lock_folder, look_at_folder};
use crate::backend::{Backend, Backup, CallPort, Calls, Cluster, Ends, Run, Source, State};
use crate::config::Config;
use crate::context::Context;
use crate::error::StartError;
use crate::net::PeerEndpoint;
use crate::net::remote::Remote;
use crate::net::reply::Reply;
use crate::runtime::clock;
use backup::Copied;
use node::{AskedChange, Node};
use peers::Arrival;
use published::Published;
pub use rescue::Remains;
use storage::{Disk, Memory, Opened, Storage};

/// A server of the cluster that does not run yet.
pub(crate) struct Member {
    published: Arc<Published>,
    backend: Arc<OfMember>,
    port: CallPort,
    replica: Replica,
    /// The folder, unless all is in memory.
    opened: Option<Opened>,
    arrivals: mpsc::Receiver<Arrival>,
    copies: mpsc::Receiver<oneshot::Sender<Copied>>,
    successions: mpsc::Receiver<oneshot::Sender<()>>,
    changes: mpsc::Receiver<AskedChange>,
}

impl Member {
    /// Opens the folder that the configuration names, or begins with nothing.
    pub(crate) fn open(context: Arc<Context>) -> Result<Self, StartError> {
        let (settings, seed) = replica_config(&context.config)?;
        let opened = match &context.config.data_dir {
            Some(path) => {
                Some(open_folder(path, &settings, context.config.tuning.journal_bytes, seed)?)
            }
            None => None,
        };
        let stored = opened.as_ref().map(|opened| opened.stored.clone());
        let stored = stored.unwrap_or_else(|| Stored::empty(context.config.id));
        let replica = Replica::new(clock::now(), settings, stored);
        let (to_links, arrivals) = mpsc::channel(peers::ARRIVALS);
        let (to_copy, copies) = mpsc::channel(node::COPIES);
        let (to_succeed, successions) = mpsc::channel(node::COPIES);
        let (to_change, changes) = mpsc::channel(node::COPIES);
        let published = Arc::new(Published::new(context, &replica));
        let shown = Arc::clone(&published);
        let (calls, port) = Calls::channel();
        let backend =
            OfMember { calls, published: shown, to_links, to_copy, to_succeed, to_change };
        let backend = Arc::new(backend);
        Ok(Self {
            published,
            backend,
            port,
            replica,
            opened,
            arrivals,
            copies,
            successions,
            changes,
        })
    }
}

impl Source for Member {
    fn peer_endpoint(&self) -> Arc<dyn PeerEndpoint> {
        Arc::<OfMember>::clone(&self.backend)
    }

    fn backend(&self) -> Arc<dyn Backend> {
        Arc::<OfMember>::clone(&self.backend)
    }

    /// Starts what writes to the disk, too.
    fn start(self: Box<Self>, ends: Ends) -> io::Result<Run> {
        let Self {
            published, replica, opened, arrivals, copies, successions, changes, port, ..
        } = *self;
        let storage: Box<dyn Storage> = match opened {
            Some(opened) => Box::new(Disk::start(opened, published.context.metrics.storage())?),
            None => Box::<Memory>::default(),
        };
        let (to_node, from_peers) = mpsc::channel(peers::FROM_PEERS);
        let consensus = replica.consensus().config();
        let (process, suspect) = (consensus.process, consensus.timings.suspect);
        Ok(Box::new(move || {
            let Ends { requests, shards, clients, over } = ends;
            let links = peers::run(Arc::clone(&published), suspect, process, to_node, arrivals);
            let (of_shards, peers) = (requests, from_peers);
            let inbox =
                node::Inbox { shards: of_shards, peers, clients, copies, successions, changes };
            let node = Node::new(published, replica, storage, shards, port, over).run(inbox);
            // On one thread: what has come from other servers is read before a deadline is judged that it
            // would have met.
            async move { _ = tokio::join!(links, node) }.boxed_local()
        }))
    }
}

/// What the front sees of a member.
struct OfMember {
    calls: Calls,
    published: Arc<Published>,
    /// Where the links to other servers are made.
    to_links: mpsc::Sender<Arrival>,
    /// Where to ask for a copy of all of the state.
    to_copy: mpsc::Sender<oneshot::Sender<Copied>>,
    /// Where to ask for another leader.
    to_succeed: mpsc::Sender<oneshot::Sender<()>>,
    /// Where to ask for other members.
    to_change: mpsc::Sender<AskedChange>,
}

impl Backend for OfMember {
    fn calls(&self) -> &Calls {
        &self.calls
    }

    fn state(&self) -> Arc<State> {
        self.published.state()
    }

    fn is_readable(&self) -> bool {
        self.published.is_readable()
    }

    fn cluster(&self) -> Cluster {
        self.published.cluster()
    }

    fn hand_over(&self) -> BoxFuture<'_, ()> {
        let (to, done) = oneshot::channel();
        // Where the node has ended there is nothing left to hand over.
        let asked = async {
            if self.to_succeed.send(to).await.is_ok() {
                done.await.unwrap_or_default()
            }
        };
        asked.boxed()
    }

    fn change_members(
        &self,
        change: MemberChange,
    ) -> BoxFuture<'_, Option<Result<bool, Unchanged>>> {
        let (to, done) = oneshot::channel();
        let asked = async {
            if let MemberChange::Add(id, url) = &change {
                self.published.invite(*id, url.clone());
            }
            self.to_change.send((change, to)).await.ok()?;
            done.await.ok()
        };
        asked.boxed()
    }

    fn member_changes(&self) -> Option<watch::Receiver<()>> {
        Some(self.published.news.subscribe())
    }

    fn backup(&self) -> BoxFuture<'_, Option<Backup>> {
        backup::take(&self.to_copy).boxed()
    }
}

impl PeerEndpoint for OfMember {
    fn link_server(&self, request: Request<Body>, remote: Remote) -> LocalBoxFuture<'_, Reply> {
        peers::upgrade::server(request, remote, &self.published.context, &self.to_links)
            .boxed_local()
    }
}

/// Looks whether a server with this configuration can use its folder, and changes nothing in it.
pub(crate) fn check_folder(config: &Config) -> Result<(), StartError> {
    let Some(path) = &config.data_dir else { return Ok(()) };
    let folder = look_at_folder(path).map_err(StartError::Folder)?;
    if config.log.is_some() {
        return Ok(());
    }
    let (settings, _) = replica_config(config)?;
    folder.map_or(Ok(()), |folder| read_folder(path, folder, &settings.consensus).map(drop))
}

/// Opens the folder of a server.
fn open_folder(
    path: &Path,
    settings: &rollcall_replica::Config,
    journal_bytes: u64,
    seed: u64,
) -> Result<Opened, StartError> {
    let folder = lock_folder(path).map_err(StartError::Folder)?;
    let read = read_folder(path, folder, &settings.consensus)?;
    if let Some(hint) = other_members(read.stored(), &settings.consensus.members) {
        tracing::info!("{hint}");
    }
    read.open(journal_bytes, seed).map_err(|fault| StartError::Storage(path.to_owned(), fault))
}

/// Reads the folder of a server, and looks whether it is that of this one.
fn read_folder(
    path: &Path,
    folder: DiskFolder,
    consensus: &ConsensusConfig,
) -> Result<storage::Read, StartError> {
    let failed = |fault| StartError::Storage(path.to_owned(), fault);
    let read = storage::read(folder, consensus.me).map_err(failed)?;
    let stored = read.stored();
    let first = consensus.members.ids().next().filter(|first| *first != consensus.me);
    if let Some(first) = first.filter(|_| stored.restored.is_some()) {
        return Err(StartError::RestoredElsewhere(path.to_owned(), first));
    }
    if stored.readmitted && consensus.members.count() == 1 {
        return Err(StartError::NobodyToCopyFrom(path.to_owned()));
    }
    // They are named at the first start; later the log counts, and says where each is once they were changed. Who has
    // no vote yet may still join them.
    let unknown = stored.members().filter(|found| {
        let known = |id| consensus.members.contains(id) || found.number() > 0;
        !found.ids().all(known) || (stored.voter && !found.contains(consensus.me))
    });
    match unknown {
        Some(found) => {
            let ids = found.ids().rev().collect();
            Err(StartError::OtherMembers(path.to_owned(), consensus.me, ids))
        }
        None => Ok(read),
    }
}

/// What a folder says of the members where a server with this configuration is told something else.
pub(crate) fn hint_of_folder(config: &Config) -> Option<String> {
    let folder = look_at_folder(config.data_dir.as_ref()?).ok()??;
    let (settings, _) = replica_config(config).ok()?;
    let read = storage::read(folder, config.id).ok()?;
    other_members(read.stored(), &settings.consensus.members)
}

/// The servers that count where `told` names others, or other places.
fn other_members(stored: &Stored, told: &Members) -> Option<String> {
    let found = stored.members()?;
    let same = |(id, url): &(NodeId, String)| {
        let is_at = |at: &String| at == url || at.is_empty() || url.is_empty();
        told.servers().iter().any(|(it, at)| it == id && is_at(at))
    };
    if found.count() == told.count() && found.servers().iter().all(same) {
        return None;
    }
    let servers = found.servers().iter().rev().map(|(id, url)| match url.as_str() {
        "" => id.to_string(),
        url => format!("{id} at {url}"),
    });
    let servers = servers.collect::<Vec<_>>().join(", ");
    Some(format!(
        "--member differs from the stored member list ({servers}): the stored list decides membership, and both addresses are tried; update --member, or change the list with `rollcall member`"
    ))
}

/// What the replica is told at its start, and a random number besides.
fn replica_config(config: &Config) -> Result<(rollcall_replica::Config, u64), StartError> {
    let random = || getrandom::u64().map_err(StartError::Randomness);
    let me = config.id;
    // Where the others reach this one is theirs to know.
    let members = config.members.iter().cloned().chain([(me, String::new())]);
    let members = Members::of(members.collect());
    let members = members.expect("a configuration without faults names each server once");
    let consensus = ConsensusConfig {
        me,
        members,
        timings: Timings { grace: config.tuning.session_grace, ..Timings::default() },
        bounds: Bounds { registrations: config.tuning.max_registrations, sessions: MAX_SESSIONS },
        process: ProcessId(random()?),
        new_boot: Boot(random()?),
        genesis: Genesis {
            cluster: ClusterId(random()?),
            // Above every revision of an earlier life: none made a million changes a second.
            first_revision: Revision(clock::unix_millis() << 10),
        },
        seed: random()?,
        piece_bytes: ConsensusConfig::PIECE_BYTES,
    };
    let config = rollcall_replica::Config {
        consensus,
        patience: rollcall_replica::Config::PATIENCE,
        snapshot_every: rollcall_replica::Config::SNAPSHOT_EVERY,
        compaction: Compaction {
            // The snapshot that the storage writes is then at most one segment old.
            bytes: Compaction::default().bytes.min(config.tuning.journal_bytes / 4),
            erase_within: config.tuning.erase_within(),
        },
        apply_at_once: rollcall_replica::Config::APPLY_AT_ONCE,
        messages: config.tuning.messages(),
    };
    Ok((config, random()?))
}

/// The replica of a server that has nothing stored.
#[cfg(test)]
pub(crate) fn start_replica(config: &Config) -> Result<Replica, StartError> {
    let (settings, _) = replica_config(config)?;
    Ok(Replica::new(clock::now(), settings, Stored::empty(config.id)))
}

/// The most live sessions of the cluster.
const MAX_SESSIONS: usize = 1_000_000;
