//! The seam between the service, which speaks with clients, and what it serves them from.
//!
//! What clients want goes in, one batch for each wake-up of a shard; answers and the steps of the state come
//! out, a [`Delivery`] at a time. What the service may look at by itself is [`Backend`]. A server of the
//! built-in cluster is one ([`crate::backend::cluster`]); the service's own tests have a smaller one (`in_memory.rs`).

mod announcement;
mod calls;
pub(crate) mod cluster;
pub(crate) mod folder;
pub(crate) mod gateway;
#[cfg(test)]
pub(crate) mod in_memory;
mod shard_queue;
mod shards;

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, LocalBoxFuture};
use rollcall_replica::directory::Bounds;
use rollcall_replica::history::Kept as _;
use rollcall_replica::{
    ClientInput, ClientOutput, Directory, History, LinkId, MemberChange, ReadId, Unchanged, Users,
};
use rollcall_shared::id::{NodeId, Revision};
use rollcall_shared::wire::{MemberStatus, Role};
use tokio::sync::{mpsc, oneshot, watch};

pub(crate) use announcement::Announcement;
use calls::CallPort;
pub(crate) use calls::{Calls, WebhookView};
pub(crate) use shards::{Due, Shards};

use crate::config::Config;
use crate::error::RunError;
use crate::net::PeerEndpoint;

/// What a shard sends: all inputs of one wake-up.
pub(crate) type Batch = Vec<ClientInput>;

/// The state, and what led to it lately; a copy costs a few pointers.
#[derive(Clone, Debug)]
pub(crate) struct State {
    pub(crate) users: Users,
    pub(crate) history: History<Announcement>,
}

impl State {
    /// A state of which it is not known how it came about.
    pub(crate) fn new(users: Users, config: &Config) -> Self {
        let history = History::new(
            users.revision(),
            config.tuning.history_changes,
            config.tuning.history_bytes,
        );
        Self { users, history }
    }

    /// A state without anybody.
    pub(crate) fn empty(config: &Config) -> Self {
        Self::new(Directory::new(Revision(0), Bounds::default()).users().clone(), config)
    }

    /// Goes on to the state that these steps led to.
    pub(crate) fn advance(&mut self, steps: &[Step], users: Users) {
        for step in steps {
            match step {
                Step::Changed(announcement) => self.history.push(announcement.clone()),
                Step::Installed(revision) => self.history.begin_anew(*revision),
            }
        }
        self.users = users;
    }
}

/// Whether a shard must be told of changes as they come: without subscribers it is not woken for them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Follows(Arc<AtomicBool>);

impl Follows {
    /// The shard must be told of all that is not in the state which the backend shows after this; whether that is
    /// new.
    pub(crate) fn begin(&self) -> bool {
        let is_new = !self.0.swap(true, Ordering::SeqCst);
        fence(Ordering::SeqCst);
        is_new
    }

    pub(crate) fn end(&self) {
        self.0.store(false, Ordering::SeqCst);
    }

    /// Whether it must be told of what the backend has just shown.
    pub(crate) fn is_on(&self) -> bool {
        fence(Ordering::SeqCst);
        self.0.load(Ordering::SeqCst)
    }
}

/// The way to a shard.
pub(crate) struct ToShard {
    pub(crate) deliveries: mpsc::Sender<Delivery>,
    pub(crate) follows: Follows,
}

/// What a shard receives: the state after a round, or several, and what that means for its links.
#[derive(Debug)]
pub(crate) struct Delivery {
    /// The state after the rounds.
    pub(crate) state: Arc<State>,
    /// The steps that led to it, for every shard alike; one part for each round. None where the shard follows
    /// nothing.
    pub(crate) steps: Vec<Arc<[Step]>>,
    /// Answers to the shard's links and reads, in order.
    pub(crate) outputs: Vec<ClientOutput>,
    /// Whether nothing is answered any more.
    pub(crate) over: bool,
}

/// A step from one state to the next.
#[derive(Clone, Debug)]
pub(crate) enum Step {
    /// One change.
    Changed(Announcement),
    /// The state is another one, at this revision, without the changes that led to it.
    Installed(Revision),
}

impl Step {
    /// Of the state after it.
    pub(crate) fn revision(&self) -> Revision {
        match self {
            Self::Changed(announcement) => announcement.change().revision,
            Self::Installed(revision) => *revision,
        }
    }

    /// About how much work and memory it is, in changes of who is there.
    pub(crate) fn weight(&self) -> usize {
        match self {
            Self::Changed(announcement) => 1 + announcement.memory_bytes() / LIGHT_BYTES,
            Self::Installed(_) => 1,
        }
    }
}

/// A change of who is there has less.
const LIGHT_BYTES: usize = 4096;

/// What answers the shards, and does not run yet.
pub(crate) trait Source: Send {
    /// What the service may look at.
    fn backend(&self) -> Arc<dyn Backend>;

    /// The handler for connections from other servers.
    fn peer_endpoint(&self) -> Arc<dyn PeerEndpoint>;

    /// Starts what has threads of its own. The rest runs as the future that is made by what is returned, on the
    /// thread that makes it.
    fn start(self: Box<Self>, ends: Ends) -> io::Result<Run>;
}

/// Makes a future, which stays on this thread.
pub(crate) type Run = Box<dyn FnOnce() -> LocalBoxFuture<'static, ()> + Send>;

/// How it ended: well, if it was asked to.
pub(crate) type Over = Result<(), RunError>;

/// The other ends of what a running one needs.
pub(crate) struct Ends {
    /// What the shards want. When all of them have ended, so does the server.
    pub(crate) requests: mpsc::Receiver<Batch>,
    /// What is due to each shard.
    pub(crate) shards: Vec<ToShard>,
    /// Ends when the clients of a server that shuts down have been told and answered.
    pub(crate) clients: mpsc::Receiver<Infallible>,
    /// Told when nothing is answered any more.
    pub(crate) over: oneshot::Sender<Over>,
}

/// What the service may look at without asking.
pub(crate) trait Backend: Send + Sync {
    /// The newest state. Nobody was told of anything that is not in it.
    fn state(&self) -> Arc<State>;

    /// The channel for writes outside a session.
    fn calls(&self) -> &Calls;

    /// Whether that state answers a lookup that has just arrived.
    fn is_readable(&self) -> bool;

    /// Where the cluster stands.
    fn cluster(&self) -> Cluster;

    /// Lets another server lead, if this one does. Ready when one does, or nobody took over.
    fn hand_over(&self) -> BoxFuture<'_, ()>;

    /// Changes the servers of the cluster. Whether all is so already; none where they are not a cluster.
    fn change_members(&self, _: MemberChange) -> BoxFuture<'_, Option<Result<bool, Unchanged>>> {
        std::future::ready(None).boxed()
    }

    /// Tells when clients are to hear of other servers; none where these never change while it runs.
    fn member_changes(&self) -> Option<watch::Receiver<()>> {
        None
    }

    /// A backup of all that was acknowledged before a read that has just been answered; none while that
    /// is not known.
    fn backup(&self) -> BoxFuture<'_, Option<Backup>>;
}

/// The parts of a backup, in order.
pub(crate) type Backup = Box<dyn Iterator<Item = Vec<u8>> + Send>;

/// Where the cluster stands, as this server sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cluster {
    /// This life of the cluster, as clients see it; empty while it is not known.
    pub(crate) id: String,
    /// What this server is within it.
    pub(crate) role: Role,
    /// The leader, while known.
    pub(crate) leader: Option<NodeId>,
    pub(crate) epoch: u64,
    /// The last entry of the log that is known to be committed.
    pub(crate) commit: u64,
    pub(crate) session_grace_ms: u64,
    /// How much clients may add to the directory.
    pub(crate) bounds: Bounds,
    /// Whether this server answers lookups now.
    pub(crate) readable: bool,
    /// How long ago it knew that it had read all of a log that others keep; nothing where the servers keep it.
    pub(crate) behind: Duration,
    /// To how many of its servers a client keeps links; all, but where there are very many.
    pub(crate) linked: usize,
    /// Its servers, in the order of their ids.
    pub(crate) members: Vec<Member>,
    /// Where servers reach each other, as operators have said: empty where they do not.
    pub(crate) peer_urls: Vec<String>,
}

/// A server of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    /// Where clients reach it; none of this server where they see it under the address they came to.
    pub(crate) urls: Vec<String>,
    /// All else, without a URL.
    pub(crate) status: MemberStatus,
}

/// How long the node may take to hand over what it leads: more than the replica allows itself.
pub(crate) const HAND_OVER: Duration = Duration::from_secs(2);
/// The most batches on their way to the backend; a shard waits when there are more.
pub(crate) const BATCHES: usize = 64;
/// The most deliveries on their way to a shard; further ones are made one.
pub(crate) const DELIVERIES: usize = 256;

/// The shard of a link or a read: the number above these bits of its id.
pub(crate) const SHARD_SHIFT: u32 = 40;

/// The shard that `link` belongs to.
pub(crate) const fn shard_of(link: LinkId) -> usize {
    (link.0 >> SHARD_SHIFT) as usize
}

/// The shard that `read` belongs to.
pub(crate) const fn shard_of_read(read: ReadId) -> usize {
    (read.0 >> SHARD_SHIFT) as usize
}
