//! Sends an import's requests. All of them can be repeated, so a temporary failure moves on to the
//! next server.

use std::fmt::Display;
use std::time::Duration;

use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::header::CONTENT_TYPE;
use hyper::{Request, Response};
use rollcall_server::export::Line;
use rollcall_server::import::{Existing, RoomKey};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use crate::commands::client::{self, Operator};
use crate::commands::servers::{Cause, Effect, Retry, Servers, Setback, accept};
use crate::output::failure::Failure;
use crate::output::progress::Progress;
use crate::settings::flags::ClientArgs;

pub(super) struct Remote<'a> {
    args: &'a ClientArgs,
    servers: Servers,
}

impl<'a> Remote<'a> {
    pub(super) fn new(args: &'a ClientArgs) -> Self {
        let servers =
            Servers::new(args).limit(time_limit(args)).retry(Retry::OnceReached(RETRY_TIME));
        Self { args, servers }
    }

    pub(super) async fn post<T: DeserializeOwned>(
        &mut self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, Failure> {
        let read = async |response| {
            let body = client::short_body(response).await.unwrap_or_default();
            serde_json::from_slice(&body).map_err(invalid)
        };
        self.request(path, body, read).await
    }

    /// Reads the messages of some rooms, including the archived ones.
    pub(super) async fn existing(&mut self, rooms: &[&RoomKey]) -> Result<Existing, Failure> {
        let limit = time_limit(self.args);
        let read = async |response: Response<_>| read_existing(response.into_body(), limit).await;
        self.request("/import/existing", &rooms, read).await
    }

    async fn request<T>(
        &mut self,
        path: &str,
        body: &impl Serialize,
        read: impl AsyncFn(Response<Incoming>) -> Result<T, Setback>,
    ) -> Result<T, Failure> {
        let body = serde_json::to_string(body).expect("the keys are strings");
        let start = async |operator: &Operator| attempt(operator, path, &body).await;
        Ok(self.servers.stream(Effect::Idempotent, start, read).await?)
    }
}

fn time_limit(args: &ClientArgs) -> Duration {
    args.timeout_ms.0.max(SHORTEST_TIMEOUT)
}

async fn attempt(
    operator: &Operator,
    path: &str,
    body: &str,
) -> Result<Response<Incoming>, Setback> {
    let request = Request::post(path).header(CONTENT_TYPE, "application/json");
    let response = operator.send_repeatable(request, path, body).await?;
    accept(operator, response).await.map_err(|setback| {
        if setback.cause == Cause::Refused && setback.retry_after.is_none() {
            Setback { cause: Cause::Final, ..setback }
        } else {
            setback
        }
    })
}

/// Reads the messages that the cluster already has. Fails unless the response reaches its end line,
/// because the import would store a missed message twice.
async fn read_existing(mut body: Incoming, limit: Duration) -> Result<Existing, Setback> {
    let mut existing = Existing::default();
    let mut progress = Progress::new();
    let mut line = Vec::new();
    while let Ok(Some(Ok(frame))) = timeout(limit, body.frame()).await {
        for piece in frame.into_data().unwrap_or_default().split_inclusive(|byte| *byte == b'\n') {
            line.extend_from_slice(piece);
            if !line.ends_with(b"\n") {
                continue;
            }
            match Line::parse(str::from_utf8(&line).map_err(invalid)?).map_err(invalid)? {
                Line::Message(record) => existing.add(&record.message),
                Line::Progress(so_far) => {
                    progress.show(format_args!("read {} existing messages", so_far.scanned));
                }
                Line::Error(cause) => return Err(Setback::new(Cause::Final, cause)),
                Line::End(_) => return Ok(existing),
                _ => {}
            }
            line.clear();
        }
    }
    Err(invalid("it ended early"))
}

fn invalid(cause: impl Display) -> Setback {
    Setback::lost(format!("invalid response: {cause}"))
}

/// How long one request is repeated.
const RETRY_TIME: Duration = Duration::from_secs(60);
/// The lower bound on the timeout of an import's request. Before a server responds, it may have to
/// wait for a leader, and for the storage that holds old messages (the archive).
const SHORTEST_TIMEOUT: Duration = Duration::from_secs(10);
