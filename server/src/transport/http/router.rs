//! All HTTP routes. A route requires authentication unless it is added as public.

use std::convert::Infallible;
use std::sync::LazyLock;

use axum::Router;
use axum::body::Body;
use axum::middleware::{from_fn, from_fn_with_state};
use axum::response::IntoResponse as _;
use axum::routing::{MethodRouter, any, delete, get, patch, post};
use futures::FutureExt as _;
use hyper::header::{ORIGIN, SEC_WEBSOCKET_KEY, UPGRADE};
use hyper::{Method, Request};
use rollcall_shared::wire::RequestKind as Kind;
use tower_service::Service as _;

use super::destructive::{self, Scope};
use super::exchange::Exchange;
use super::{
    archive, backup, cors, drain, error, events, files, guards, handshake, members, messages,
    monitoring, operators, polling, pusher, pusher_console, pusher_socket, refusals, revocations,
    rooms, sequence, state, survey, token, top, upgrade, users, webhooks, who,
};
use crate::limits::handshakes::Lane;
use crate::net::remote::Channel;
use crate::net::reply::Reply;
use crate::protocol::pusher::rest::Route;

/// The routes that pages of other origins may call.
fn cross_origin_routes() -> Routes {
    Routes(Router::new())
        .route(MESSAGES, Kind::Publish, post(messages::publish))
        .route(MESSAGES, Kind::GetMessages, get(messages::history))
        .route(
            "/v1/messages/{revision}",
            Kind::DeleteMessage,
            destructive(Scope::SINGLE, delete(messages::delete)),
        )
        .route(
            "/v1/messages/{revision}",
            Kind::EditMessage,
            destructive(Scope::WRITE, patch(messages::edit)),
        )
        .route("/v1/reactions", Kind::React, post(messages::react))
        .route("/v1/counts", Kind::GetMessages, post(rooms::count))
        .route("/v1/commits", Kind::Commit, destructive(Scope::WRITE, post(state::commit)))
        .route("/v1/state", Kind::GetState, get(state::read))
        .route("/v1/state", Kind::Commit, destructive(Scope::CLEAR, delete(state::clear)))
        .route("/v1/rooms", Kind::GetRooms, get(rooms::list))
        .route("/v1/presence", Kind::GetUserAddress, get(rooms::members))
        .route("/v1/sequence", Kind::GetSequenceNumber, post(sequence::allocate))
        .route(
            "/v1/revocations",
            Kind::EndSession,
            destructive(Scope::REVOCATION, post(revocations::create)),
        )
        .route(
            "/v1/blocks",
            Kind::EndSession,
            destructive(Scope::REVOCATION, post(revocations::block)),
        )
        .route(
            "/v1/blocks",
            Kind::EndSession,
            destructive(Scope::CONNECTIONS, delete(revocations::unblock)),
        )
        .stream("/v1/events", get(events::open))
        .handshake("/", post(polling::serve))
        .handshake("/ws", post(polling::serve))
        .files("/client/{*file}")
        .with_cors()
}

fn routes() -> Routes {
    cross_origin_routes()
        .route("/v1/users/", Kind::GetUserAddress, get(users::look_up))
        .route("/v1/users/{*name}", Kind::GetUserAddress, get(users::look_up))
        .route("/pusher/apps", Kind::GetStatus, get(pusher_console::apps))
        .route("/pusher/apps/{id}", Kind::GetStatus, get(pusher_console::app))
        .operator("/v1/export", get(super::export::serve))
        .operator("/archive/limits", get(super::reductions::list))
        .operator(
            "/archive/limits/apply",
            destructive(Scope::ARCHIVE, post(super::reductions::apply)),
        )
        .operator("/archive/verify", post(archive::verify))
        .operator("/archive/recover", destructive(Scope::ARCHIVE, post(archive::recover)))
        .operator("/archive/discard", destructive(Scope::ARCHIVE, post(archive::discard)))
        .operator("/archive/new-folder", destructive(Scope::SINGLE, post(super::new_folder::leave)))
        .operator("/backup", get(backup::serve))
        .operator("/drain", destructive(Scope::SINGLE, post(drain::begin)))
        .operator("/import/positions", post(super::import::positions))
        .operator("/import/existing", post(super::import::existing))
        .operator("/import/check", post(super::import::check))
        .operator("/import/batch", destructive(Scope::WRITE, post(super::import::batch)))
        .operator(members::PATH, destructive(Scope::SINGLE, post(members::change)))
        .operator("/outbox/hand-over", destructive(Scope::CLEAR, post(super::outbox::hand_over)))
        .operator("/refusals", get(refusals::list))
        .operator("/who", get(who::describe))
        .operator("/top", get(top::load))
        .operator("/upgrade/finish", destructive(Scope::CLEAR, post(super::finish_upgrade::finish)))
        .operator("/v1/erasures", destructive(Scope::ERASURE, post(super::erasures::create)))
        .operator("/webhooks/skip", destructive(Scope::SINGLE, post(webhooks::skip)))
        .internal("/archive", get(archive::status))
        .internal(operators::METRICS, get(monitoring::metrics))
        .internal("/top/rooms", get(top::rooms))
        .internal("/v1/state/rooms", get(state::largest_rooms))
        .public("/v1/status", get(monitoring::status))
        .public("/readyz", get(monitoring::ready))
        .public(guards::HEALTH, get(monitoring::health))
        .public(guards::HEALTH_ALIAS, get(monitoring::health))
        .handshake("/", get(upgrade::client_or_console))
        .handshake("/ws", get(upgrade::client))
        .handshake("/app/{key}", any(pusher_socket::open))
        .handshake(PEER, get(upgrade::peer).post(polling::serve_forwarded).put(survey::report))
        .handshake("/apps/{*route}", any(pusher::serve))
        .handshake("/users/{*route}", any(pusher::serve))
}

/// Serves a request on the current thread.
pub(super) async fn route(
    exchange: Exchange,
    mut request: Request<Body>,
) -> Result<Reply, Infallible> {
    static ROUTER: LazyLock<Router> = LazyLock::new(|| {
        let router = routes().0.method_not_allowed_fallback(error::wrong_method);
        router.fallback(files::serve).with_state(())
    });
    // Peers are not redirected to TLS, because servers on one machine connect to each other without
    // it.
    let needs_tls = exchange.remote.channel == Channel::Plain && request.uri().path() != PEER;
    if needs_tls && exchange.service().context.access().tls.is_some() {
        return Ok(handshake::redirect_to_tls(&request));
    }
    if request.headers().contains_key(SEC_WEBSOCKET_KEY) {
        let lane = handshake::lane_of(exchange.remote.is_inside);
        let lane = lane_of_upgrade(request.uri().path(), lane);
        if let Err(refusal) = handshake::turn(&exchange, lane, request.headers()).await {
            return Ok(error::ApiError::from(refusal).into_text());
        }
    }
    let may_write = !request.method().is_safe() || request.headers().contains_key(UPGRADE);
    if may_write && request.uri().path() != PEER {
        let service = exchange.service();
        service.context.webhooks.before_write(&*service.backend).await;
    }

    let has_token_header = request.headers().contains_key(token::HEADER);
    let mut reply = if is_back_end_publish(&request) {
        let publish = |api, request| messages::publish(api, request).map(|it| it.into_response());
        // Boxed, so that connections that never publish do not allocate this large future.
        Box::pin(guards::call_api(Kind::Publish, exchange, request, publish)).await
    } else {
        request.extensions_mut().insert(exchange);
        error::format_allow(ROUTER.clone().call(request).await?)
    };
    if has_token_header {
        token::adapt_refusal(&mut reply);
    }
    Ok(reply)
}

/// Whether a request publishes messages and needs no CORS handling. Back ends send these at high
/// rates, so they skip the router, whose boxed layers cost more than parsing the message.
fn is_back_end_publish(request: &Request<Body>) -> bool {
    request.method() == Method::POST
        && request.uri().path() == MESSAGES
        && !request.headers().contains_key(ORIGIN)
}

/// The queue (`Lane`) in which a WebSocket handshake waits for its turn. Other servers of the
/// cluster have their own queue. Clients use `lane`, the queue of the listener that accepted them.
pub(super) fn lane_of_upgrade(path: &str, lane: Lane) -> Lane {
    if path == PEER { Lane::Peer } else { lane }
}

/// Whether a request publishes messages, triggers Pusher events or commits room state.
pub(super) fn is_publish<B>(request: &Request<B>) -> bool {
    let path = request.uri().path();
    let is_trigger = || Route::parse(path).is_some_and(|(_, route)| route.kind() == Kind::Publish);
    request.method() == Method::POST && (matches!(path, MESSAGES | "/v1/commits") || is_trigger())
}

/// Marks a handler that deletes or overwrites data.
///
/// Its requests are refused if they have unknown input that looks like a restriction, such as a dry
/// run, because ignoring that would destroy more than intended.
fn destructive(scope: Scope, handler: MethodRouter) -> MethodRouter {
    handler.route_layer(from_fn_with_state(scope, destructive::guard))
}

struct Routes(Router);

impl Routes {
    /// An application route: rate-limited, authenticated, and counted as a request of type `kind`.
    fn route(self, path: &str, kind: Kind, handler: MethodRouter) -> Self {
        Self(self.0.route(path, handler.route_layer(from_fn_with_state(kind, guards::api))))
    }

    /// Adds an authenticated API route for server-sent events, adapted to the browser's
    /// `EventSource`.
    fn stream(self, path: &str, handler: MethodRouter) -> Self {
        let guarded = handler.route_layer(from_fn_with_state(Kind::Subscribe, guards::api));
        Self(self.0.route(path, guarded.route_layer(from_fn(events::for_event_source))))
    }

    /// Adds a route for embedded files, which need no authentication.
    fn files(self, path: &str) -> Self {
        Self(self.0.route(path, any(files::serve)))
    }

    /// Adds CORS handling, which checks the allowed origins, to the routes added so far.
    fn with_cors(self) -> Self {
        let router = self.0.method_not_allowed_fallback(error::wrong_method);
        Self(router.route_layer(from_fn(cors::apply)))
    }

    /// Adds a route that requires the `admin` permission or the operator key.
    fn operator(self, path: &str, handler: MethodRouter) -> Self {
        self.public(path, handler.route_layer(from_fn(guards::operator)))
    }

    /// Adds a route that requires operator credentials, except on the internal listener.
    fn internal(self, path: &str, handler: MethodRouter) -> Self {
        self.public(path, handler.route_layer(from_fn(guards::internal)))
    }

    /// Adds a route that is rate-limited but needs no authentication.
    fn public(self, path: &str, handler: MethodRouter) -> Self {
        Self(self.0.route(path, handler.route_layer(from_fn(guards::rate_limit))))
    }

    /// Adds a route for the handshake of another protocol, which has its own authentication and
    /// limits.
    fn handshake(self, path: &str, handler: MethodRouter) -> Self {
        Self(self.0.route(path, handler))
    }
}

const MESSAGES: &str = "/v1/messages";
const PEER: &str = "/peer";
