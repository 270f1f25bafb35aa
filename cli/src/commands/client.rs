//! Helpers for commands that contact a cluster: connecting, operator authentication, HTTP requests
//! and closing the session.

mod connection;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use http_body_util::BodyExt as _;
use hyper::body::{Bytes, Incoming};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE};
use hyper::http::request;
use hyper::{Method, Request, Response};
use rollcall_client::{Builder, Client, Code, Error, Roots};
use rollcall_server::operator_key::Question;
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::timeout;

use self::connection::Connection;
use super::signals::Signals;
pub(super) use super::unreachable::no_server_reachable;
use super::unreachable::{HEADLINE, TlsRequired};
use crate::output::failure::Failure;
use crate::settings::flags::ClientArgs;

/// Connects to the first server that accepts the client.
pub(super) async fn connect(args: &ClientArgs) -> Result<Client, Failure> {
    let builder = match &args.token {
        Some(token) => Client::builder().token(token),
        None => Client::builder(),
    };
    configure(args, builder).connect().await.map_err(|error| match error.code {
        Code::Unreachable => no_server_reachable(&args.servers, &error.message),
        _ => error.into(),
    })
}

/// Applies the connection flags other than `--token`.
pub(super) fn configure(args: &ClientArgs, builder: Builder) -> Builder {
    builder.servers(&args.servers).timeout(args.timeout_ms.0).roots(args.roots())
}

/// Replaces a [`no_server_reachable`] failure with a more exact one if a `ws://` URL in `servers`
/// leads to a running server that requires TLS.
///
/// To find out, it contacts those servers again, without a token. `failure` cannot show it, because
/// a command keeps only one server's error, usually from a port where nothing listens.
pub(crate) async fn diagnose(failure: Failure, servers: impl Iterator<Item = &String>) -> Failure {
    if !matches!(&failure, Failure::Unreachable(text) if text.starts_with(HEADLINE)) {
        return failure;
    }
    let roots = &Roots::default();
    let probes = servers.filter(|url| url.starts_with("ws:")).map(|url| async move {
        let response = timeout(HEALTH_TIMEOUT, get(roots, url, "/healthz")).await;
        let error = response.ok()?.err().filter(|error| error.is::<TlsRequired>())?;
        Some(Failure::Unreachable(format!("{HEADLINE} {url}: {error}")))
    });
    join_all(probes).await.into_iter().flatten().next().unwrap_or(failure)
}

/// The cause of a failed HTTP request.
pub(super) type RequestError = Box<dyn std::error::Error + Send + Sync>;

/// The cause of a failed operator request.
pub(super) enum OperatorError {
    Unreachable(RequestError),
    /// The server's operator key is not readable by this user on this machine.
    Key(Failure),
}

impl From<RequestError> for OperatorError {
    fn from(error: RequestError) -> Self {
        Self::Unreachable(error)
    }
}

/// A server URL and the operator credential for it, if there is one.
#[derive(Clone)]
pub(crate) struct Operator {
    pub(super) roots: Roots,
    pub(super) server: String,
    pub(super) token: Option<String>,
    /// The HTTP connection that the last call of `send_repeatable` used, kept for the next call.
    idle: Arc<Mutex<Option<Connection>>>,
}

/// Finds the operator credential for a server: `token` if given, or else the server's operator key
/// if it is readable on this machine. The caller limits the time.
pub(super) async fn operator(
    roots: &Roots,
    server: &str,
    token: Option<&str>,
) -> Result<Operator, OperatorError> {
    let named = |token| Operator::new(roots, server, token);
    if let Some(token) = token {
        return Ok(named(Some(token.to_owned())));
    }
    let challenge = Question::new().map_err(RequestError::from)?;
    let (at, response) =
        http_request(roots, server, challenge.request(), "/healthz", Bytes::new()).await?;
    let key = challenge.key(response.headers(), at).map_err(|cause| {
        OperatorError::Key(Failure::Refused(format!(
            "{server} requires a token with the `admin` permission; pass --token, or run this \
             command on the server's machine as the server's user: {cause}"
        )))
    })?;
    Ok(match key {
        Some(key) => Operator { server: by_address(server, at), ..named(Some(key)) },
        None => named(None),
    })
}

/// Replaces the URL's host name with the IP address that was reached, because the name could
/// resolve to a different address next time. A `wss://` URL keeps its name, since the certificate
/// authenticates the server.
fn by_address(server: &str, at: SocketAddr) -> String {
    let Some(rest) = server.strip_prefix("ws://") else { return server.to_owned() };
    format!("ws://{at}{}", rest.find('/').map_or("", |slash| &rest[slash..]))
}

impl Operator {
    pub(super) fn new(roots: &Roots, server: &str, token: Option<String>) -> Self {
        Self { roots: roots.clone(), server: server.to_owned(), token, idle: Arc::default() }
    }

    /// Sends an authenticated request on the connection of the previous one, whose response must
    /// have been read or dropped. The server may close that connection just then, so the caller
    /// must be able to repeat the request.
    pub(super) async fn send_repeatable(
        &self,
        request: request::Builder,
        path: &str,
        body: &str,
    ) -> Result<Response<Incoming>, RequestError> {
        let mut idle = self.idle.lock().await;
        let mut connection = if let Some(mut connection) = idle.take()
            && connection.is_reusable().await
        {
            connection
        } else {
            Connection::open(&self.roots, &self.server).await?
        };

        let request = with_token(request, self.token.as_deref());
        let response = connection.send(request, path, body.to_owned().into()).await?;
        *idle = Some(connection);
        Ok(response)
    }

    /// Sends an authenticated HTTP request to `path`, relative to the server's WebSocket URL.
    pub(super) async fn http_request(
        &self,
        method: Method,
        path: &str,
    ) -> Result<Response<Incoming>, RequestError> {
        let request = with_token(Request::builder().method(method), self.token.as_deref());
        Ok(http_request(&self.roots, &self.server, request, path, Bytes::new()).await?.1)
    }

    /// Sends an authenticated POST request with a JSON body to `path`, relative to the server's
    /// WebSocket URL.
    pub(super) async fn post(
        &self,
        path: &str,
        json: String,
    ) -> Result<Response<Incoming>, RequestError> {
        let request = Request::post(path).header(CONTENT_TYPE, "application/json");
        let request = with_token(request, self.token.as_deref());
        Ok(http_request(&self.roots, &self.server, request, path, json.into()).await?.1)
    }
}

/// Finds the operator credential for a server and sends an HTTP request with it.
pub(super) async fn request_as_operator(
    args: &ClientArgs,
    server: &str,
    method: Method,
    path: &str,
) -> Result<Response<Incoming>, OperatorError> {
    let roots = args.roots();
    let operator = operator(&roots, server, args.token.as_deref()).await?;
    Ok(operator.http_request(method, path).await?)
}

/// Sends an unauthenticated GET request to `path`, relative to the server's WebSocket URL. Returns
/// once the headers arrive.
pub(super) async fn get(
    roots: &Roots,
    server: &str,
    path: &str,
) -> Result<Response<Incoming>, RequestError> {
    Ok(http_request(roots, server, Request::builder(), path, Bytes::new()).await?.1)
}

fn with_token(request: request::Builder, token: Option<&str>) -> request::Builder {
    match token {
        Some(token) => request.header(AUTHORIZATION, format!("Bearer {}", token.trim())),
        None => request,
    }
}

/// Sends an HTTP request on a new connection. Returns the server's socket address and the response,
/// whose body is not read yet.
async fn http_request(
    roots: &Roots,
    server: &str,
    request: request::Builder,
    path: &str,
    body: Bytes,
) -> Result<(SocketAddr, Response<Incoming>), RequestError> {
    let mut connection = Connection::open(roots, server).await?;
    Ok((connection.peer, connection.send(request, path, body).await?))
}

/// The timeout for a request whose response only improves a printed message, such as the `/healthz`
/// request that finds out whether a seemingly unreachable server requires TLS.
pub(super) const HEALTH_TIMEOUT: Duration = Duration::from_secs(2);

/// Converts an HTTP error response into a failure that quotes its status and its message or plain
/// text.
pub(super) async fn refusal(server: &str, response: Response<Incoming>) -> Failure {
    let status = response.status();
    let text = short_body(response).await.unwrap_or_default();
    let error: Value = serde_json::from_slice(&text).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let message = error["message"].as_str().unwrap_or(&text).trim();
    let code = error["code"].as_str().map(|code| format!(" ({code})")).unwrap_or_default();
    Failure::Refused(format!("{server} returned {status}: {message}{code}"))
}

/// Reads a body that a server sends together with its headers. Returns `None` if it fails or
/// stalls.
pub(super) async fn short_body(response: Response<Incoming>) -> Option<Bytes> {
    Some(timeout(BODY_TIMEOUT, response.into_body().collect()).await.ok()?.ok()?.to_bytes())
}

const BODY_TIMEOUT: Duration = Duration::from_secs(5);

/// Closes the session, which removes its registrations. Another signal aborts the wait.
pub(super) async fn leave(cluster: &Client, signals: &mut Signals) {
    tokio::select! {
        () = cluster.close() => {}
        () = signals.next() => {}
    }
}

/// The failure that explains why the session closed unexpectedly.
pub(super) async fn close_reason(cluster: &Client) -> Failure {
    match cluster.ping().await {
        Err(error) => error.into(),
        Ok(()) => Failure::Refused("the session is closed".to_owned()),
    }
}

/// The client's current server in the format of a message's `origin` field, such as `server/1`.
pub(super) fn origin(cluster: &Client) -> Option<String> {
    cluster.welcome().map(|welcome| format!("server/{}", welcome.node))
}

impl From<Error> for Failure {
    /// Distinguishes unreachable servers and timeouts from requests that a server refused.
    fn from(error: Error) -> Self {
        let code = error.code.as_str();
        let text = match (&error.field, error.message.is_empty()) {
            (_, true) => code.to_owned(),
            // Omit `field` for an `unauthenticated` error. There it holds the cause, which the
            // error message already states.
            (Some(field), _) if code != "unauthenticated" => {
                format!("{} ({code}, in {field})", error.message)
            }
            _ => format!("{} ({code})", error.message),
        };
        match code {
            "unreachable" | "timeout" => Self::Unreachable(text),
            "unauthenticated" => Self::Refused(format!("{text}; check --token or ROLLCALL_TOKEN")),
            "no_quorum" => Self::Refused(format!("{text}; run `rollcall status` for details")),
            _ => Self::Refused(text),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn by_address_pins_the_ip_unless_the_url_uses_tls() {
        let at = "127.0.0.1:7101".parse().unwrap();
        assert_eq!(by_address("ws://localhost:7101/ws", at), "ws://127.0.0.1:7101/ws");
        assert_eq!(by_address("ws://localhost:7101", at), "ws://127.0.0.1:7101");
        assert_eq!(by_address("wss://localhost:7101/ws", at), "wss://localhost:7101/ws");
    }
}
