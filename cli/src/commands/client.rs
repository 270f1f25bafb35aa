//! What the commands that talk to a cluster share: the ways there and the way out.

use std::net::SocketAddr;
use std::time::Duration;

use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use hyper::http::request;
use hyper::{Method, Request, Response, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use rollcall_client::{Builder, Client, Code, Error, Roots};
use rollcall_server::operator_key::Question;
use tokio::time::timeout;
use tokio_tungstenite::MaybeTlsStream;

use super::signals::Signals;
use crate::output::failure::Failure;
use crate::settings::flags::ClientArgs;

/// Connects to the first server that welcomes a client.
pub(super) async fn connect(args: &ClientArgs) -> Result<Client, Failure> {
    match &args.token {
        Some(token) => begin(args, Client::builder().token(token)).await,
        None => begin(args, Client::builder()).await,
    }
}

/// Connects with the token of an operator; without one, to the first server whose key is here to be read, which no other
/// server is shown.
pub(super) async fn connect_as_operator(mut args: ClientArgs) -> Result<Client, Failure> {
    if args.token.is_some() {
        return connect(&args).await;
    }
    let roots = args.roots();
    for server in &args.servers {
        match operator(&roots, server, None).await {
            Ok(Operator { server, token: Some(token) }) => {
                args.servers = vec![server];
                return begin(&args, Client::builder().key(token)).await;
            }
            Err(OperatorFault::Key(fault)) => return Err(fault),
            Ok(_) | Err(OperatorFault::Unreachable(_)) => {}
        }
    }
    // The server that answers refuses, and says which right is missing.
    connect(&args).await
}

async fn begin(args: &ClientArgs, builder: Builder) -> Result<Client, Failure> {
    let builder = builder.servers(&args.servers).timeout(args.timeout_ms.0).roots(args.roots());
    builder.connect().await.map_err(|error| match error.code {
        Code::Unreachable => nobody_answers(&args.servers, &error.message),
        _ => error.into(),
    })
}

/// What to do where none of the servers is there, and what happened last.
pub(super) fn nobody_answers(servers: &[String], why: &str) -> Failure {
    let why = why.trim_start_matches("no server could be reached").trim_start_matches(": ");
    let why = if why.is_empty() { String::new() } else { format!(" ({why})") };
    let servers = servers.join(", ");
    Failure::Unreachable(format!(
        "cannot reach a server at {servers}; start one with `rollcall dev` or set \
         ROLLCALL_SERVER{why}"
    ))
}

/// Why a request came to nothing.
pub(super) type Fault = Box<dyn std::error::Error + Send + Sync>;

/// Why an operator's request came to nothing.
pub(super) enum OperatorFault {
    Unreachable(Fault),
    /// The key of the server cannot be read here.
    Key(Failure),
}

impl From<Fault> for OperatorFault {
    fn from(error: Fault) -> Self {
        Self::Unreachable(error)
    }
}

/// A server, and what makes this user an operator there, if anything does.
pub(super) struct Operator {
    pub(super) server: String,
    pub(super) token: Option<String>,
}

/// Finds what makes this user an operator of a server: this token, or without one its key, if that is here to be read.
pub(super) async fn operator(
    roots: &Roots,
    server: &str,
    token: Option<&str>,
) -> Result<Operator, OperatorFault> {
    let named = |token| Operator { server: server.to_owned(), token };
    if let Some(token) = token {
        return Ok(named(Some(token.to_owned())));
    }
    let question = Question::new().map_err(Fault::from)?;
    let asked = timeout(PATIENCE, ask(roots, server, question.request(), "/healthz", Bytes::new()));
    let (at, answer) = asked.await.map_err(|_| Fault::from("timed out"))??;
    let key = question.key(answer.headers(), at).map_err(|why| {
        OperatorFault::Key(Failure::Refused(format!(
            "{server} requires a token with the `admin` permission; pass --token, or run this \
             command on the server's machine as the server's user: {why}"
        )))
    })?;
    Ok(match key {
        Some(key) => Operator { server: by_address(server, at), token: Some(key) },
        None => named(None),
    })
}

/// The URL of a server by the address that it was reached at, as its name may lead to another program the next time.
/// Within TLS the name stays: the certificate is for it, and vouches for who is there.
fn by_address(server: &str, at: SocketAddr) -> String {
    let Some(rest) = server.strip_prefix("ws://") else { return server.to_owned() };
    format!("ws://{at}{}", rest.find('/').map_or("", |slash| &rest[slash..]))
}

impl Operator {
    /// Asks the server for a path beside its WebSocket URL.
    pub(super) async fn ask(
        &self,
        roots: &Roots,
        method: Method,
        path: &str,
    ) -> Result<Response<Incoming>, Fault> {
        let request = with_token(Request::builder().method(method), self.token.as_deref());
        Ok(ask(roots, &self.server, request, path, Bytes::new()).await?.1)
    }

    /// Posts JSON to such a path.
    pub(super) async fn post(
        &self,
        roots: &Roots,
        path: &str,
        json: String,
    ) -> Result<Response<Incoming>, Fault> {
        let request = Request::post(path).header(CONTENT_TYPE, "application/json");
        let request = with_token(request, self.token.as_deref());
        Ok(ask(roots, &self.server, request, path, json.into()).await?.1)
    }
}

/// Asks a server as an operator does.
pub(super) async fn ask_as_operator(
    args: &ClientArgs,
    server: &str,
    method: Method,
    path: &str,
) -> Result<Response<Incoming>, OperatorFault> {
    let roots = args.roots();
    let operator = operator(&roots, server, args.token.as_deref()).await?;
    Ok(operator.ask(&roots, method, path).await?)
}

/// Asks the server with this WebSocket URL for a path beside it; its answer begins to come.
pub(super) async fn get(
    roots: &Roots,
    server: &str,
    path: &str,
) -> Result<Response<Incoming>, Fault> {
    Ok(ask(roots, server, Request::builder(), path, Bytes::new()).await?.1)
}

fn with_token(request: request::Builder, token: Option<&str>) -> request::Builder {
    match token {
        Some(token) => request.header(AUTHORIZATION, format!("Bearer {}", token.trim())),
        None => request,
    }
}

/// Where the answer comes from, and its beginning.
async fn ask(
    roots: &Roots,
    server: &str,
    request: request::Builder,
    path: &str,
    body: Bytes,
) -> Result<(SocketAddr, Response<Incoming>), Fault> {
    let uri: Uri = server.parse()?;
    let authority = uri.authority().ok_or("the URL has no host")?;
    let stream = roots.connect(&uri).await?;
    let at = match &stream {
        MaybeTlsStream::Rustls(stream) => stream.get_ref().0.peer_addr()?,
        MaybeTlsStream::Plain(stream) => stream.peer_addr()?,
        _ => return Err("unsupported connection type".into()),
    };
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    let folder = uri.path().strip_suffix("/ws").unwrap_or_default();
    let request = request.uri(format!("{folder}{path}")).header(HOST, authority.as_str());
    let answer = sender.send_request(request.body(Full::new(body))?).await?;
    if answer.status() == StatusCode::TEMPORARY_REDIRECT {
        return Err(format!("the server requires TLS; use wss://{authority}").into());
    }
    Ok((at, answer))
}

/// How long a server may take to say that it is there.
const PATIENCE: Duration = Duration::from_secs(2);

/// What a server says that refuses something.
pub(super) async fn refusal(server: &str, answer: Response<Incoming>) -> Failure {
    let status = answer.status();
    let said = answer.into_body().collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    Failure::Refused(format!(
        "{server} returned {status}: {}",
        String::from_utf8_lossy(&said).trim()
    ))
}

/// The answer of a call, or nothing if the user asked to end before it came.
pub(super) async fn unless_ended<T, E: Into<Failure>>(
    call: impl Future<Output = Result<T, E>>,
    signals: &mut Signals,
) -> Result<Option<T>, Failure> {
    tokio::select! {
        answer = call => answer.map(Some).map_err(Into::into),
        () = signals.next() => Ok(None),
    }
}

/// Says goodbye, which ends what the client holds; a further signal leaves without.
pub(super) async fn leave(cluster: &Client, signals: &mut Signals) {
    tokio::select! {
        () = cluster.close() => {}
        () = signals.next() => {}
    }
}

/// Why a session has ended by itself.
pub(super) async fn ending(cluster: &Client) -> Failure {
    match cluster.ping().await {
        Err(error) => error.into(),
        Ok(()) => Failure::Refused("the session is closed".to_owned()),
    }
}

/// The server that serves the client, in a message's words.
pub(super) fn origin(cluster: &Client) -> Option<String> {
    cluster.welcome().map(|welcome| format!("server/{}", welcome.node))
}

impl From<Error> for Failure {
    /// What reached no server, or got no answer, is told from what a server refused.
    fn from(error: Error) -> Self {
        let code = error.code.as_str();
        let text = match (&error.field, error.message.is_empty()) {
            (_, true) => code.to_owned(),
            // With `unauthenticated`, the field is a cause, which the message already names.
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
    fn a_server_that_proved_its_key_is_asked_again_at_the_same_address() {
        let at = "127.0.0.1:7101".parse().unwrap();
        assert_eq!(by_address("ws://localhost:7101/ws", at), "ws://127.0.0.1:7101/ws");
        assert_eq!(by_address("ws://localhost:7101", at), "ws://127.0.0.1:7101");
        assert_eq!(by_address("wss://localhost:7101/ws", at), "wss://localhost:7101/ws");
    }
}
