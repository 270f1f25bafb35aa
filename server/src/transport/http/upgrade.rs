//! The WebSocket handshake for clients, with its connection limits and origin check.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::body::Body;
use hyper::header::{HeaderMap, HeaderValue, ORIGIN, SEC_WEBSOCKET_PROTOCOL, UPGRADE};
use hyper::http::uri::Uri;
use hyper::{Request, StatusCode};
use rollcall_shared::wire::{Error, ErrorCode, SUBPROTOCOL};
use send_wrapper::SendWrapper;

use super::error::ApiError;
use super::exchange::Exchange;
use super::{client_address, download, files, operators};
use crate::config::{leads_here, origin_matches};
use crate::context::Context;
use crate::net::remote::Remote;
use crate::net::reply::{Reply, text};
use crate::net::upgrade::{handshake_key, switching, upgraded, values};
use crate::service::Service;
use crate::service::url_choice::UrlChoice;
use crate::telemetry::requests::{CONNECTION, Transport};
use crate::transport::placement::{Admission, Purpose, Upgraded};

/// Serves `/`: a WebSocket upgrade, so that a URL without a path also connects, or else the
/// console.
pub(super) async fn client_or_console(exchange: Exchange, request: Request<Body>) -> Reply {
    if request.headers().contains_key(UPGRADE) {
        client(exchange, request).await
    } else {
        files::serve(exchange, request).await
    }
}

/// Passes a peer server's connection request to the backend. If an internal listener is configured,
/// peers must use it. Gateways (servers with an external log store) are the exception, and also
/// accept peers on the public listener.
pub(super) async fn peer(exchange: Exchange, request: Request<Body>) -> Reply {
    let config = &exchange.service().context.config;
    if !exchange.remote.is_inside && config.listen_inside.is_some() && config.log.is_none() {
        return files::serve(exchange, request).await;
    }
    let peers = Arc::clone(&exchange.host.peers);
    let reply = SendWrapper::new(peers.link_server(request, exchange.remote)).await;
    // Status 200 means that this server is a gateway, and is sending the peer a snapshot of its
    // state. That may be of any size, so it has no time limit while the peer keeps reading.
    if reply.status() == StatusCode::OK { download::while_advancing(reply) } else { reply }
}

/// Upgrades a client's request, or responds with the reason for refusing it.
pub(super) async fn client(
    Exchange { remote, host, .. }: Exchange,
    request: Request<Body>,
) -> Reply {
    let service = &host.shard.service;
    let context = &service.context;
    let key = match handshake_key(&request) {
        Ok(key) => key,
        Err(reply) => return *reply,
    };
    if let Err(error) = check_origin(request.headers(), &remote, Transport::WebSocket, service) {
        return ApiError::from(error).into_text();
    }
    // Compare the WebSocket subprotocol exactly. Unlike many HTTP header values, its name is
    // case-sensitive, and clients check that the response names one which they offered.
    let offered = values(request.headers(), &SEC_WEBSOCKET_PROTOCOL).any(|it| it == SUBPROTOCOL);
    if request.headers().contains_key(SEC_WEBSOCKET_PROTOCOL) && !offered {
        let message = format!("unsupported subprotocol; use {SUBPROTOCOL}\n");
        return text(StatusCode::BAD_REQUEST, message);
    }
    let admitted = service.admit_socket().and_then(|()| admit(request.headers(), &remote, service));
    let admission = match admitted {
        Ok(admission) => admission,
        Err(error) => {
            let from =
                Transport::WebSocket.at(operators::address(request.headers(), &remote, service));
            context.refusals.record(from, CONNECTION, None, &error);
            return ApiError::from(error).into_text();
        }
    };
    let mut reply = switching(key);
    if offered {
        let headers = reply.headers_mut();
        headers.insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(SUBPROTOCOL));
    }
    let purpose = Purpose::WebSocket(UrlChoice::new(remote.local, context, request.headers()));
    tokio::task::spawn_local(async move {
        let Some((stream, ahead)) = upgraded(request, admission.peer).await else { return };
        drop(remote);
        let link = Upgraded::new(stream, ahead, purpose, admission);
        link.place(&host.shard, host.first.as_ref()).await;
    });
    reply
}

/// Checks that the server may accept another WebSocket or event stream within its connection
/// limits.
pub(super) fn admit(
    headers: &HeaderMap,
    remote: &Remote,
    service: &Service,
) -> Result<Admission, Error> {
    let context = &service.context;
    client_address::require_direct(headers, context)?;
    if !service.is_accepting() {
        return Err(Error::new(ErrorCode::Overloaded, "shutting down"));
    }
    let slot = Arc::clone(&service.links).try_acquire_owned().map_err(|_| full(context))?;
    client_address::require_named(headers, remote.peer, context)?;
    let Some(peer) = client_address::client(headers, remote.peer, &context.config) else {
        let message = "invalid X-Forwarded-For header; the proxy must send IP addresses";
        return Err(Error::in_field("X-Forwarded-For", message));
    };
    check_proxy_settings(headers, remote.peer.ip(), context);
    let mut permit = Arc::clone(&remote.permit);
    // A trusted proxy's connection was not counted against any address's connection limit when it
    // was accepted. Count it now that the request has named the client's address.
    if permit.is_none() {
        permit = Arc::new(service.quotas.admit_connection(peer.ip()).map_err(|()| {
            context.metrics.limited("address_connections");
            Error::new(ErrorCode::RateLimited, "too many connections from your address")
        })?);
    }
    Ok(Admission { peer, _slot: slot, permit })
}

/// Warns if `--trust-proxy` and the request disagree about whether `ip` is a proxy.
fn check_proxy_settings(headers: &HeaderMap, ip: IpAddr, context: &Context) {
    let ip = ip.to_canonical();
    let header = client_address::header(&context.config);
    let problem = match (context.config.trusts_proxy(ip), headers.contains_key(header)) {
        (true, false) => format!(
            "trusted proxy sent no {header}, so its clients all count as its own address; \
             configure the proxy to set the header"
        ),
        (false, true) => format!(
            "ignoring {header} from an untrusted address; if it is your proxy, add it to \
             --trust-proxy"
        ),
        _ => return,
    };
    context.throttled_log.warn("proxy", &format!("{problem}: address={ip}"));
}

/// Logs and counts a connection over `max_connections`, and returns its error.
fn full(context: &Context) -> Error {
    let max = context.config.tuning.max_connections;
    let warning = format!(
        "connection limit of {max} reached; refusing new clients. Raise max_connections or the \
         limit of open files"
    );
    context.throttled_log.warn("full", &warning);
    context.metrics.limited("max_connections");
    Error::new(ErrorCode::Overloaded, "connection limit reached; try another server")
}

/// Refuses and logs a request from a page whose origin is not allowed.
pub(super) fn check_origin(
    headers: &HeaderMap,
    remote: &Remote,
    transport: Transport,
    service: &Service,
) -> Result<(), Error> {
    if origin_allowed(headers, remote.local, service) {
        return Ok(());
    }
    let origin = headers.get(ORIGIN).map(HeaderValue::as_bytes).unwrap_or_default().escape_ascii();
    let is_null = headers.get(ORIGIN).is_some_and(|it| it == "null");
    let note = if is_null { " (a local file, or a sandboxed frame of any site)" } else { "" };
    let why = format!("refused origin {origin}{note}; allow it with --allow-origin");
    service.context.throttled_log.warn("origin", &why);
    let from = transport.at(operators::address(headers, remote, service));
    service.context.refusals.record(from, CONNECTION, None, &Error::new(ErrorCode::Forbidden, why));
    let error = Error::in_field("Origin", "origin not allowed; see --allow-origin");
    Err(error.code(ErrorCode::Forbidden))
}

/// Whether the request's `Origin` is allowed. Clients other than browsers send none.
///
/// The origin is not compared with the `Host` header, because after DNS rebinding both name the
/// attacker's domain.
fn origin_allowed(headers: &HeaderMap, local: SocketAddr, service: &Service) -> bool {
    let mut origins = headers.get_all(ORIGIN).iter();
    let Some(origin) = origins.next() else { return true };
    if origins.next().is_some() {
        return false;
    }
    let Ok(origin) = origin.to_str() else { return false };
    let context = &service.context;
    let listed = context.access().allow_origins.iter().any(|it| origin_matches(origin, it));
    // Any member's console is allowed, because it fails over to another server when its own is
    // lost.
    let own = service.console_origins(local).any(|it| it == origin);
    listed || own || operators::trusts_local_pages(headers, service) && is_loopback_origin(origin)
}

fn is_loopback_origin(origin: &str) -> bool {
    let Ok(uri) = origin.parse::<Uri>() else { return false };
    // An origin is a scheme, a host and a port: no user, no path.
    if origin.contains('@') || uri.path_and_query().is_some_and(|path| path != "/") {
        return false;
    }
    matches!(uri.scheme_str(), Some("http" | "https")) && leads_here(&uri)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::in_memory::{ADVERTISED_URL, InMemory};
    use crate::config::Config;

    #[test]
    fn urls_reported_by_peers_are_not_allowed_origins() {
        let context = Arc::new(Context::new(Config::default(), Vec::new()).unwrap());
        let service = Service::new(context, InMemory::new(true));
        assert_eq!(service.backend.cluster().members[0].urls, [ADVERTISED_URL]);
        let allowed = |origin: &'static str| {
            let headers = HeaderMap::from_iter([(ORIGIN, HeaderValue::from_static(origin))]);
            origin_allowed(&headers, service.context.config.listen, &service)
        };
        assert!(allowed("http://told.example:7101") && !allowed("http://said.example"));
    }

    #[test]
    fn an_allowed_origin_may_leave_the_port_open() {
        for good in ["http://10.0.0.7:5173", "http://10.0.0.7", "HTTP://10.0.0.7:1"] {
            assert!(origin_matches(good, "http://10.0.0.7:*"), "{good}");
        }
        let others =
            ["http://10.0.0.77:1", "http://10.0.0.7:x", "https://10.0.0.7:1", "http://1", ""];
        for bad in others {
            assert!(!origin_matches(bad, "http://10.0.0.7:*"), "{bad}");
        }
        assert!(!origin_matches("http://10.0.0.7:5173", "http://10.0.0.7"));
    }

    #[test]
    fn loopback_origins_are_names_of_this_machine() {
        for good in
            ["http://localhost:8080", "http://127.0.0.1", "https://[::1]:9", "http://127.3.2.1"]
        {
            assert!(is_loopback_origin(good), "{good}");
        }
        for bad in [
            "null",
            "http://localhost.evil.example",
            "http://10.0.0.1",
            "file://",
            "x",
            "http://user@localhost",
            "http://localhost/x",
        ] {
            assert!(!is_loopback_origin(bad), "{bad}");
        }
    }
}
