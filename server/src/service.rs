//! The service layer, which executes decoded client requests in the same way for every transport
//! and protocol.
//!
//! [`Service`] is shared by all threads, and each thread has a [`shard::Shard`]. Nothing here
//! parses or encodes, and all replicated state is behind [`crate::backend`].

mod advisories;
mod archived;
pub(crate) mod audit;
pub(crate) mod authorize;
mod batcher;
mod capacity;
pub(crate) mod disconnects;
pub(crate) mod error_texts;
pub(crate) mod heartbeat;
pub(crate) mod hub;
pub(crate) mod limits;
pub(crate) mod link;
pub(crate) mod links;
mod listeners;
pub(crate) mod listing;
pub(crate) mod login;
pub(crate) mod member_lists;
pub(crate) mod ops;
mod outage;
pub(crate) mod output;
mod reaction_view;
pub(crate) mod reads;
mod recent;
pub(crate) mod recovery;
pub(crate) mod reports;
pub(crate) mod request_rooms;
pub(crate) mod reserved;
pub(crate) mod scan;
mod schedule;
pub(crate) mod sessions;
pub(crate) mod shard;
mod shard_jobs;
mod topic;
pub(crate) mod url_choice;

pub(crate) use url_choice::url_at;

use std::hash::RandomState;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rollcall_shared::id::RoomName;
use rollcall_shared::wire::{Error, ErrorCode, RequestKind};
use tokio::sync::Semaphore;

use crate::archive::Archive;
use crate::backend::{Backend, State};
use crate::context::Context;
use crate::limits::quotas::Quotas;
use crate::operator_key::OperatorKey;
use advisories::Advisories;
use link::{Link, Ticket};
use listeners::Listeners;
use output::Response;
use reports::rankings::Rankings;
use shard_jobs::ShardJobs;

/// The service state shared by all shards.
pub(crate) struct Service {
    pub(crate) context: Arc<Context>,
    pub(crate) backend: Arc<dyn Backend>,
    /// Enforces the connection limit: each client connection holds a permit.
    pub(crate) links: Arc<Semaphore>,
    pub(crate) quotas: Arc<Quotas>,
    pub(crate) archive: Archive,
    /// Allows one rendering of the metrics at a time.
    pub(crate) scrapes: Arc<Semaphore>,
    /// The scans of the state that rank rooms for `/top/rooms`.
    pub(crate) usage_rankings: Rankings,
    /// The scans of the state that rank rooms for `/v1/state/rooms`.
    pub(crate) state_rankings: Rankings,
    /// The key that authenticates the user who runs this server.
    pub(crate) operator_key: OperatorKey,
    pub(crate) shards: ShardJobs,
    listeners: Listeners,
    advisories: Advisories,
    party_hasher: RandomState,
}

impl Service {
    pub(crate) fn new(context: Arc<Context>, backend: Arc<dyn Backend>) -> Arc<Self> {
        let links = Arc::new(Semaphore::new(context.config.tuning.max_connections));
        let operator_key = OperatorKey::new(context.config.data_dir.as_deref());
        let quotas = Quotas::new(&context.config.tuning);
        let scrapes = Arc::new(Semaphore::new(1));
        let archive = Archive::new(&context, &backend, &quotas);
        let shards = ShardJobs::default();
        Arc::new(Self {
            context,
            backend,
            links,
            quotas,
            archive,
            scrapes,
            usage_rankings: Rankings::default(),
            state_rankings: Rankings::default(),
            operator_key,
            shards,
            listeners: Listeners::default(),
            advisories: Advisories::default(),
            party_hasher: RandomState::new(),
        })
    }

    /// This server's latest state, if it may answer a linearizable read from that state at once.
    /// `None` means that the read must first wait for a read index request, as in Raft.
    pub(crate) fn readable(&self) -> Option<Arc<State>> {
        self.backend.is_readable().then(|| self.backend.state())
    }

    /// Whether new connections are accepted. False while the server drains or shuts down.
    pub(crate) fn is_accepting(&self) -> bool {
        !self.context.draining.load(Ordering::Relaxed)
    }

    /// Completes a request: counts its outcome and passes it to the connection's protocol.
    pub(crate) fn respond(&self, link: &Link, ticket: Ticket, result: Result<Response, Error>) {
        // The server may retry an HTTP request internally. The HTTP layer therefore updates the
        // request metrics itself, so that the request is counted only once.
        if link.sink.is_connection() {
            let error = result.as_ref().err().map(|error| error.code);
            self.context.metrics.answered(Some(ticket.kind), error, ticket.started.elapsed());
            self.count_request(link);
        }
        let rooms = link.state().trace.end_request(ticket.id);
        if let Err(error) = &result {
            let room = rooms.and_then(|rooms| rooms.refused(error));
            self.record_refusal(link, Some(ticket.kind), room, error);
        }
        link.sink.respond(link, ticket.id, result);
    }

    /// Records a connection's refused request for the console. `kind` is `None` if the request
    /// could not be parsed.
    pub(crate) fn record_refusal(
        &self,
        link: &Link,
        kind: Option<RequestKind>,
        room: Option<RoomName>,
        error: &Error,
    ) {
        // Skip a `Hello` whose token was refused, because the token check has already recorded that
        // refusal with a more exact cause.
        let is_recorded =
            kind == Some(RequestKind::Hello) && error.code == ErrorCode::Unauthenticated;
        if let Some(attempt) = link.attempt(kind, room).filter(|_| !is_recorded) {
            self.context.refusals.record_attempt(attempt, error);
        }
    }
}
