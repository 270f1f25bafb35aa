//! An HTTP connection to one server, and how long it may be reused.

use std::net::SocketAddr;
use std::time::Duration;

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::HOST;
use hyper::http::request;
use hyper::{HeaderMap, Response, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use rollcall_client::Roots;
use tokio::time::Instant;
use tokio_tungstenite::MaybeTlsStream;

use super::RequestError;
use crate::commands::unreachable::TlsRequired;

pub(super) struct Connection {
    uri: Uri,
    pub(super) peer: SocketAddr,
    sender: SendRequest<Full<Bytes>>,
    reusable_until: Instant,
}

impl Connection {
    pub(super) async fn open(roots: &Roots, server: &str) -> Result<Self, RequestError> {
        let uri: Uri = server.parse()?;
        let stream = roots.connect(&uri).await?;
        let peer = match &stream {
            MaybeTlsStream::Rustls(stream) => stream.get_ref().0.peer_addr()?,
            MaybeTlsStream::Plain(stream) => stream.peer_addr()?,
            _ => return Err("unsupported connection type".into()),
        };

        let (sender, connection) = handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        Ok(Self { uri, peer, sender, reusable_until: Instant::now() })
    }

    /// Sends a request to `path`, relative to the server's WebSocket URL. The response's body is
    /// not read yet.
    pub(super) async fn send(
        &mut self,
        request: request::Builder,
        path: &str,
        body: Bytes,
    ) -> Result<Response<Incoming>, RequestError> {
        let authority = self.uri.authority().ok_or("the URL has no host")?;
        let base_path = self.uri.path().strip_suffix("/ws").unwrap_or_default();
        let request = request.uri(format!("{base_path}{path}")).header(HOST, authority.as_str());

        let response = self.sender.send_request(request.body(Full::new(body))?).await?;
        if response.status() == StatusCode::TEMPORARY_REDIRECT {
            return Err(TlsRequired(authority.clone()).into());
        }
        self.reusable_until = Instant::now() + idle_limit(response.headers());
        Ok(response)
    }

    /// Waits until the last response has been read or dropped.
    pub(super) async fn is_reusable(&mut self) -> bool {
        Instant::now() < self.reusable_until && self.sender.ready().await.is_ok()
    }
}

/// How long a connection may stay idle after a response with these headers.
fn idle_limit(headers: &HeaderMap) -> Duration {
    let hint = headers.get("keep-alive").and_then(|value| value.to_str().ok()).unwrap_or_default();
    let seconds = hint.split(',').find_map(|part| part.trim().strip_prefix("timeout="));
    let Some(seconds) = seconds.and_then(|seconds| seconds.parse().ok()) else {
        return DEFAULT_IDLE;
    };
    Duration::from_secs(seconds).saturating_sub(MARGIN).min(MAX_IDLE)
}

/// How long an idle HTTP connection stays reusable if the server has announced no `Keep-Alive`
/// timeout. Many proxies close an idle connection after 5 s.
const DEFAULT_IDLE: Duration = Duration::from_secs(4);
/// The longest that an idle HTTP connection stays reusable, whatever the server has announced. A
/// load balancer may silently drop a connection that is idle for a minute.
const MAX_IDLE: Duration = Duration::from_secs(50);
/// Subtracted from the server's `Keep-Alive` timeout, so that a request has time to reach the
/// server before the server closes the idle connection.
const MARGIN: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_idle_limit_follows_the_server_for_at_most_50_s() {
        assert_eq!(idle_limit(&HeaderMap::new()).as_secs(), 4);
        for (hint, seconds) in [
            ("timeout=20", 19),
            ("max=100, timeout=5", 4),
            ("timeout=620", 50),
            ("timeout=0", 0),
            ("timeout=soon", 4),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert("keep-alive", hint.parse().unwrap());
            assert_eq!(idle_limit(&headers).as_secs(), seconds, "{hint}");
        }
    }
}
