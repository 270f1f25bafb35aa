//! The extractors that give a handler its connection, its caller and its thread's shard.
//!
//! axum requires handlers to be `Send`, but a connection is only ever polled on its own thread.
//! [`SendWrapper`] checks that at run time.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};

use axum::extract::FromRequestParts;
use hyper::StatusCode;
use hyper::http::request::Parts;
use rollcall_shared::wire::decode::normalize;
use rollcall_shared::wire::{Error, Request};
use send_wrapper::SendWrapper;

use super::error::ApiError;
use crate::auth::Grant;
use crate::limits::handshakes::Handshakes;
use crate::net::PeerEndpoint;
use crate::net::remote::Remote;
use crate::net::reply::{Reply, in_json, json_text};
use crate::service::Service;
use crate::service::ops::caller::Caller;
use crate::service::output::Response;
use crate::service::request_rooms::RequestRooms;
use crate::service::shard::Shard;
use crate::transport::placement::FirstShard;

/// What the HTTP connections of one thread share.
pub(crate) struct Host {
    pub(crate) shard: Rc<Shard>,
    pub(crate) first: Option<FirstShard>,
    pub(crate) peers: Arc<dyn PeerEndpoint>,
    pub(crate) handshakes: Handshakes,
}

impl Host {
    pub(crate) fn new(
        shard: Rc<Shard>,
        first: Option<FirstShard>,
        peers: Arc<dyn PeerEndpoint>,
    ) -> Rc<Self> {
        let waiting = shard.context().metrics.handshakes_waiting.clone();
        let handshakes = Handshakes::new(waiting, Rc::clone(&shard.links.hellos));
        Rc::new(Self { shard, first, peers, handshakes })
    }

    pub(crate) async fn give_turns(&self) -> Infallible {
        // Several handshakes per round keep peers waiting in the listen backlog. A cluster's quorum
        // depends on those, and a gateway that is behind its store needs the CPU time to catch up.
        // Without admission control, late sessions would not slow the turns down again.
        let context = self.shard.context();
        let may_hurry = || {
            context.config.log.is_some()
                && self.shard.service.backend.is_in_contact()
                && context.access().controls_admission()
        };
        self.handshakes.run(may_hurry).await
    }
}

/// The context of any HTTP request: its remote end and the state of the thread that serves it.
#[derive(Clone)]
pub(super) struct Exchange {
    pub(super) remote: Remote,
    pub(super) host: SendWrapper<Rc<Host>>,
    /// Whether this is the first request of a connection that has waited for its turn already.
    pub(super) had_turn: bool,
}

impl Exchange {
    pub(super) fn new(remote: Remote, host: Rc<Host>, request_number: u64) -> Self {
        let had_turn = request_number == 1 && remote.had_turn;
        Self { remote, host: SendWrapper::new(host), had_turn }
    }

    pub(super) fn service(&self) -> &Arc<Service> {
        &self.host.shard.service
    }

    pub(super) fn check_token<'a>(
        &'a self,
        grant: &'a Grant,
    ) -> impl Future<Output = Result<(), Error>> + Send {
        SendWrapper::new(self.host.shard.check_token(grant))
    }

    pub(super) fn is_readable(&self) -> impl Future<Output = bool> + Send + use<> {
        self.host.shard.is_readable()
    }
}

/// The context of an authenticated request.
#[derive(Clone)]
pub(super) struct Api {
    pub(super) exchange: Exchange,
    pub(super) caller: Caller,
    /// The rooms that the handler has found in the request, for the record of a refusal.
    pub(super) rooms: Arc<OnceLock<RequestRooms>>,
}

impl Api {
    pub(super) fn new(exchange: Exchange, caller: Caller) -> Self {
        Self { exchange, caller, rooms: Arc::default() }
    }

    pub(super) fn note_rooms(&self, rooms: Option<RequestRooms>) {
        if let Some(rooms) = rooms {
            self.rooms.get_or_init(|| rooms);
        }
    }

    /// Runs a service operation on this thread.
    pub(super) fn run<'a, F: Future>(
        &'a self,
        operation: impl FnOnce(&'a Caller, &'a Shard) -> F,
    ) -> SendWrapper<F> {
        SendWrapper::new(operation(&self.caller, &self.exchange.host.shard))
    }

    /// Charges the time in which a read's handler decodes and encodes to the caller's turns.
    pub(super) async fn charge(&self, handler: impl Future<Output = Reply>) -> Reply {
        let mut handler = pin!(handler);
        poll_fn(|cx| {
            let turns = &self.exchange.host.shard.hub.turns;
            turns.measure(self.caller.party(), || handler.as_mut().poll(cx))
        })
        .await
    }

    pub(super) fn call(
        &self,
        request: Request,
    ) -> impl Future<Output = Result<Response, Error>> + Send {
        self.note_rooms(RequestRooms::of(&request));
        self.run(|caller, shard| async { caller.call(shard, normalize(request)?).await })
    }
}

/// Builds a 200 response whose JSON body is the payload of the service's response.
pub(super) fn ok(response: Response) -> Result<Reply, ApiError> {
    Ok(match response {
        Response::Messages(it) => in_json(StatusCode::OK, &it),
        Response::State(it) => in_json(StatusCode::OK, &it),
        Response::Rooms(it) => in_json(StatusCode::OK, &it),
        Response::Members(it) => in_json(StatusCode::OK, &it),
        Response::Written(it) => {
            let mut body = String::new();
            it.write(&mut body);
            json_text(StatusCode::OK, body)
        }
        _ => return Err(ApiError::unexpected()),
    })
}

/// An authenticated operator's name and address, for the log.
#[derive(Clone)]
pub(super) struct Operator(pub(super) String);

/// Extracts a value that middleware has attached to the request. A handler behind the wrong
/// middleware fails instead of running.
macro_rules! from_extensions {
    ($($type:ty),*) => {$(
        impl<S: Sync> FromRequestParts<S> for $type {
            type Rejection = StatusCode;

            async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, StatusCode> {
                parts.extensions.get().cloned().ok_or(StatusCode::INTERNAL_SERVER_ERROR)
            }
        }
    )*};
}

from_extensions!(Exchange, Api, Operator);
