//! Middleware that runs before a handler: rate limits and authentication.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::IntoResponse as _;
use hyper::header::{HeaderMap, HeaderName};
use rollcall_shared::wire::{Error, ErrorCode, RequestKind};

use super::error::ApiError;
use super::exchange::{Api, Exchange, Operator};
use super::operators::{self, Privilege};
use super::query::Query;
use super::{client_address, coding, counted, handshake, token};
use crate::auth::{Cause, Grant};
use crate::net::reply::Reply;
use crate::net::upgrade::values;
use crate::service::ops::caller::Caller;
use crate::service::url_choice::UrlChoice;
use crate::service::{Service, error_texts, login};
use crate::telemetry::requests::{AUTHENTICATION, Arrival, Attempt, Transport};
use crate::telemetry::user::User;

pub(super) async fn api(
    State(kind): State<RequestKind>,
    exchange: Exchange,
    request: Request,
    next: Next,
) -> Reply {
    let handler = |api, mut request: Request| {
        request.extensions_mut().insert::<Api>(api);
        next.run(request)
    };
    call_api(kind, exchange, request, handler).await
}

/// Applies the rate limit to an HTTP API request, authenticates it and passes it to `handler`. The
/// request is also counted in the metrics, under the type `kind`.
pub(super) async fn call_api<F: Future<Output = Reply>>(
    kind: RequestKind,
    exchange: Exchange,
    request: Request,
    handler: impl FnOnce(Api, Request) -> F,
) -> Reply {
    let started = Instant::now();
    let service = exchange.service();
    let from = operators::address(request.headers(), &exchange.remote, service);
    // Publishing has its own rate limit, so only rejected attempts count against the IP address's
    // request limit.
    let charged = match kind {
        RequestKind::Publish | RequestKind::Commit => {
            service.quotas.may_try_publish(from).map_err(|wait| limited(service, wait))
        }
        _ => charge(&exchange, &request),
    };
    let arrival =
        if kind == RequestKind::Subscribe { Transport::Sse } else { Transport::Http }.at(from);
    let caller = match charged {
        Ok(()) => authenticate(&exchange, request.headers(), kind, arrival).await,
        Err(error) => Err(error),
    };
    let subject = caller.as_ref().ok().and_then(|it| it.grant.as_ref()?.subject.clone());
    // Do not record a refused token for the console again. The token check has already done so,
    // with a more exact cause.
    let is_recorded = caller.as_ref().is_err_and(|it| it.code == ErrorCode::Unauthenticated);
    let uri = request.uri().clone();
    let rooms = Arc::<OnceLock<_>>::default();
    let reply = match caller {
        Ok(mut caller) => {
            caller.wait_s = preferred_wait_s(request.headers());
            let api = Api { exchange: exchange.clone(), caller, rooms: Arc::clone(&rooms) };
            // A request for message counts (`GetMessages`) is a read although it uses `POST`, which
            // it does because its list of rooms does not fit into a URL.
            let is_read = request.method().is_safe() || kind == RequestKind::GetMessages;
            let reader = is_read.then(|| api.clone());
            let accepts_gzip = is_read && coding::accepts(request.headers(), "gzip");
            let handler = handler(api, request);
            match reader {
                Some(api) => counted::reply(&api, api.charge(handler).await, accepts_gzip).await,
                None => handler.await,
            }
        }
        Err(error) => ApiError::from(error).into_response(),
    };
    let error = reply.extensions().get::<Error>();
    if let Some(error) = error.filter(|_| !is_recorded) {
        let in_query = || Query(&uri).name("room").ok()?;
        let room = rooms.get().map_or_else(in_query, |rooms| rooms.refused(error));
        let user = User { subject: subject.clone(), member: None };
        let attempt = Attempt { arrival, action: kind.as_str(), user, room };
        service.context.refusals.record_attempt(attempt, error);
    }
    let error = error.map(|error| error.code);
    // A commit conflict does not count as an invalid request. It is a normal result, and the commit
    // was already charged to the publishing rate limit.
    let is_invalid = error.is_some_and(|code| !code.is_retryable() && code != ErrorCode::Conflict);
    if matches!(kind, RequestKind::Publish | RequestKind::Commit) && is_invalid {
        service.quotas.publish_failed(from);
    }
    // An accepted event stream is counted in the request metrics later, when it subscribes.
    if kind != RequestKind::Subscribe || error.is_some() {
        service.context.metrics.answered(Some(kind), error, started.elapsed());
        service.context.top.count_request(subject.as_ref(), from);
    }
    reply
}

/// Reads `Prefer: wait=N` (RFC 7240). A preference that is not understood is ignored.
fn preferred_wait_s(headers: &HeaderMap) -> Option<u8> {
    let prefer = HeaderName::from_static("prefer");
    values(headers, &prefer).find_map(|it| it.strip_prefix("wait=")?.parse().ok())
}

pub(super) async fn operator(exchange: Exchange, mut request: Request, next: Next) -> Reply {
    let (remote, service) = (&exchange.remote, exchange.service());
    let from = operators::address(request.headers(), remote, service);
    if super::members::is_forwarded(request.uri(), remote) {
        request.extensions_mut().insert(Operator(format!("the server at {from}")));
        return next.run(request).await;
    }
    let login = match token::find(request.headers()) {
        None => Ok(None),
        found => service.log_in_when_keys_arrive(Transport::Http.at(from), found, false).await,
    };
    let grant = match login {
        Ok(Some(grant)) if grant.rights.admin => grant,
        other => return operators::unauthorized(&request, remote, service, other),
    };
    if let Err(error) = exchange.check_token(&grant).await {
        return ApiError::from(error).into_response();
    }
    request.extensions_mut().insert(Operator(format!("{} at {from}", grant.name())));
    next.run(request).await
}

pub(super) async fn internal(exchange: Exchange, request: Request, next: Next) -> Reply {
    let (remote, service) = (&exchange.remote, exchange.service());
    let is_scrape = request.uri().path() == operators::METRICS;
    let grant = match operators::privilege(request.headers(), remote, service) {
        Privilege::Reader => return next.run(request).await,
        Privilege::Operator(grant) => grant,
        Privilege::Public(Ok(Some(grant))) if is_scrape && grant.rights.metrics => grant,
        Privilege::Public(login) => {
            return operators::unauthorized(&request, remote, service, login);
        }
    };
    if let Err(error) = exchange.check_token(&grant).await {
        return ApiError::from(error).into_response();
    }
    next.run(request).await
}

pub(super) async fn rate_limit(
    exchange: Exchange,
    request: Request,
    next: Next,
) -> Result<Reply, ApiError> {
    charge(&exchange, &request)?;
    let (headers, context) = (request.headers(), &exchange.service().context);
    // Validate the header with the client's address only if the request has it. Health checks and
    // operators connect from the trusted proxy's network too, but directly, and so lack the header.
    if headers.contains_key(client_address::header(&context.config)) {
        client_address::require_named(headers, exchange.remote.peer, context)?;
    }
    Ok(next.run(request).await)
}

/// Charges a request to its address, since it may cost a signature check or a round trip to the
/// leader.
fn charge(exchange: &Exchange, request: &Request) -> Result<(), Error> {
    let service = exchange.service();
    let from = operators::address(request.headers(), &exchange.remote, service);
    let charged = match request.uri().path() {
        HEALTH | HEALTH_ALIAS => service.quotas.charge_health_check(from),
        _ => service.quotas.charge_request(from),
    };
    charged.map_err(|wait| limited(service, wait))
}

pub(super) fn limited(service: &Service, wait: Duration) -> Error {
    service.context.metrics.limited("requests");
    error_texts::rate_limited("address_requests_s", wait)
}

/// Authenticates an HTTP request. This server may not have applied a revocation yet, so the token
/// is checked again later: for a read against a state that includes every acknowledged write, and
/// for a write when its log entry is applied.
async fn authenticate(
    exchange: &Exchange,
    headers: &HeaderMap,
    kind: RequestKind,
    from: Arrival,
) -> Result<Caller, Error> {
    let (remote, service) = (&exchange.remote, exchange.service());
    client_address::require_direct(headers, &service.context)?;
    client_address::require_named(headers, remote.peer, &service.context)?;
    if kind == RequestKind::Subscribe {
        handshake::turn(exchange, handshake::lane_of(remote.is_inside), headers).await?;
    }
    let grant = service.log_in_when_keys_arrive(from, token::find(headers), false).await?;
    let may_be_public =
        matches!(kind, RequestKind::GetMessages | RequestKind::GetState | RequestKind::Subscribe);
    if !may_be_public && grant.as_ref().is_some_and(Grant::is_anonymous) {
        let explained = Error::new(ErrorCode::Unauthenticated, "no token was sent");
        service.context.refusals.record(from, AUTHENTICATION, None, &explained);
        return Err(login::refusal(Cause::Invalid));
    }
    // If the request has no token, checking its `Host` header is the only way to detect a DNS
    // rebinding attack.
    if grant.is_none() && !operators::is_known_host(headers, service) {
        return Err(Error::new(ErrorCode::Forbidden, error_texts::OTHER_HOST));
    }
    let url_choice = UrlChoice::new(remote.local, &service.context, headers);
    Ok(Caller {
        address: SocketAddr::new(from.address, remote.peer.port()),
        url_choice,
        grant,
        app: None,
        wait_s: None,
    })
}

/// The path of the liveness check, which has its own rate limit.
pub(super) const HEALTH: &str = "/healthz";
/// A second path for the liveness check, because some platforms reserve paths that end in `z`.
pub(super) const HEALTH_ALIAS: &str = "/health";
