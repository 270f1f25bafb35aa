//! The start of a connection: detects plain HTTP, client TLS or peer TLS, and performs the handshake.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use hyper::header::{HOST, HeaderValue, LOCATION, UPGRADE};
use hyper::http::uri::{Authority, PathAndQuery};
use hyper::{Request, StatusCode};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::rustls::server::Acceptor;

use crate::context::Context;
use crate::net::cluster_secret::PROTOCOL;
use crate::net::remote::Channel;
use crate::net::reply::{Reply, text};
use crate::net::stream::{Socket, Stream};

/// Accepts a connection as plain text or TLS. Returns `None` if the handshake fails.
pub(super) async fn accept(
    stream: TcpStream,
    peer: SocketAddr,
    context: &Context,
) -> Option<(Stream, Channel)> {
    let plain = |stream| Some((Stream::Plain(Socket::new(stream)), Channel::Plain));
    let for_clients = context.access().tls.clone();
    if for_clients.is_none() && context.cluster_secret.is_none() {
        return plain(stream);
    }
    if !timeout(context.config.tuning.first_message, starts_with_tls(&stream)).await.ok()? {
        return plain(stream);
    }
    let mut is_server = false;
    let handshake = async {
        let socket = Socket::for_tls_handshake(stream, UNTRUSTED_BYTES);
        let mut started = LazyConfigAcceptor::new(Acceptor::default(), socket).await?;
        let offered = started.client_hello().alpn();
        is_server = offered.is_some_and(|mut offered| offered.any(|protocol| protocol == PROTOCOL));
        match (&context.cluster_secret, &for_clients) {
            (Some(secret), _) if is_server => {
                secret.accept(started).await.map(|stream| (stream, Channel::Peer))
            }
            (_, Some(tls)) if !is_server => {
                started.io.trust();
                let stream = started.into_stream(Arc::clone(tls)).await?;
                Ok((Stream::Tls(Box::new(stream.into())), Channel::Tls))
            }
            _ if is_server => Err(io::Error::other("this server has no --cluster-secret")),
            _ => Err(io::Error::other("TLS for clients requires --tls-cert")),
        }
    };
    let accepted = timeout(HANDSHAKE_TIMEOUT, handshake).await;
    match accepted.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
        Ok(accepted) => Some(accepted),
        // Clients that reject the certificate and port scanners are routine, so log only at debug level.
        Err(error) if for_clients.is_some() && !is_server => {
            tracing::debug!(%peer, "TLS handshake with a client failed: {error}");
            None
        }
        Err(error) => {
            context.metrics.peer_refused("secret");
            let why = format!("refused TLS from {}: {error}", peer.ip());
            context.throttled_log.warn("secret", &why);
            None
        }
    }
}

/// Waits for the first byte and returns whether it starts a TLS handshake.
async fn starts_with_tls(stream: &TcpStream) -> bool {
    let mut first = [0];
    // A closed connection is detected by the next read.
    matches!(stream.peek(&mut first).await, Ok(1)) && first == [TLS_HANDSHAKE]
}

/// The response to a plain request when TLS is required: a redirect to `https`, or 400 for a WebSocket upgrade.
pub(super) fn redirect_to_tls(request: &Request<Body>) -> Reply {
    let advice = "TLS is required: connect to https:// or wss://\n";
    let host = request.headers().get(HOST).and_then(|host| host.to_str().ok());
    let host = host.and_then(|host| host.parse::<Authority>().ok());
    let location = host.filter(|_| !request.headers().contains_key(UPGRADE)).and_then(|host| {
        let path = request.uri().path_and_query().map_or("/", PathAndQuery::as_str);
        HeaderValue::try_from(format!("https://{host}{path}")).ok()
    });
    let Some(location) = location else { return text(StatusCode::BAD_REQUEST, advice) };
    let mut reply = text(StatusCode::TEMPORARY_REDIRECT, advice);
    reply.headers_mut().insert(LOCATION, location);
    reply
}

/// The first byte of a TLS handshake. No HTTP request starts with it.
const TLS_HANDSHAKE: u8 = 22;
/// The input limit for an unauthenticated TLS handshake: twice what browsers send by that point.
const UNTRUSTED_BYTES: u32 = 4096;
/// Timeout for the TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
