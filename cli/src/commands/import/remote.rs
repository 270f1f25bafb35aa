//! Sends an import's requests. All of them can be repeated, so a temporary failure moves on to the next server.

use std::fmt::Display;
use std::time::{Duration, Instant};

use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::{Response, StatusCode};
use rollcall_client::Roots;
use rollcall_server::export::Line;
use rollcall_server::import::{Existing, RoomKey};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{sleep, timeout};

use crate::commands::client::{self, Operator, OperatorError};
use crate::output::failure::Failure;
use crate::output::progress::Progress;
use crate::settings::flags::ClientArgs;

pub(super) struct Remote<'a> {
    args: &'a ClientArgs,
    roots: Roots,
    /// The position of the current server in `args`.
    at: usize,
    /// The credential with which the last request succeeded.
    operator: Option<Operator>,
    /// Whether any server has responded, so that an outage is not a wrong address.
    has_reached: bool,
}

/// Why an attempt failed.
enum Setback {
    Unreachable(String),
    /// Another server may accept the request.
    Unusable(Failure),
    TooOld,
    Temporary(Failure),
    Final(Failure),
}

impl<'a> Remote<'a> {
    pub(super) fn new(args: &'a ClientArgs) -> Self {
        Self { args, roots: args.roots(), at: 0, operator: None, has_reached: false }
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
        let limit = self.timeout();
        let read = async |response: Response<_>| read_existing(response.into_body(), limit).await;
        self.request("/import/existing", &rooms, read).await
    }

    fn timeout(&self) -> Duration {
        self.args.timeout_ms.0.max(SHORTEST_TIMEOUT)
    }

    async fn request<T>(
        &mut self,
        path: &str,
        body: &impl Serialize,
        read: impl AsyncFn(Response<Incoming>) -> Result<T, Setback>,
    ) -> Result<T, Failure> {
        let body = serde_json::to_string(body).expect("the keys are strings");
        let servers = &self.args.servers;
        let limit = self.timeout();
        let deadline = Instant::now() + RETRY_TIME;
        let mut pause = FIRST_PAUSE;
        loop {
            let mut refusal = None;
            let mut cause = String::new();
            let mut too_old = 0;
            for _ in servers {
                let attempt = async {
                    let response = timeout(limit, self.attempt(path, body.clone())).await;
                    read(response.map_err(|_| Setback::Unreachable("timed out".to_owned()))??).await
                };
                match attempt.await {
                    Ok(response) => return Ok(response),
                    Err(Setback::Final(failure)) => return Err(failure),
                    Err(Setback::Temporary(failure)) => refusal = Some(failure),
                    Err(Setback::Unusable(failure)) => refusal = refusal.or(Some(failure)),
                    Err(Setback::TooOld) => too_old += 1,
                    Err(Setback::Unreachable(error)) => cause = error,
                }
                self.operator = None;
                self.at = (self.at + 1) % servers.len();
            }
            let outdated = || Failure::Refused(TOO_OLD.to_owned());
            let refusal = refusal.or_else(|| (too_old > 0).then(outdated));
            if !self.has_reached || too_old == servers.len() || Instant::now() >= deadline {
                return Err(refusal.unwrap_or_else(|| client::no_server_reachable(servers, &cause)));
            }
            sleep(pause).await;
            pause = LONGEST_PAUSE.min(2 * pause);
        }
    }

    async fn attempt(&mut self, path: &str, body: String) -> Result<Response<Incoming>, Setback> {
        let server = &self.args.servers[self.at];
        let is_reused = self.operator.is_some();
        let operator = match self.operator.take() {
            Some(operator) => operator,
            None => client::operator(&self.roots, server, self.args.token.as_deref()).await?,
        };
        let response = operator.post(&self.roots, path, body).await.map_err(OperatorError::from)?;
        let status = response.status();
        if status == StatusCode::NOT_FOUND || status == StatusCode::METHOD_NOT_ALLOWED {
            return Err(Setback::TooOld);
        }
        if status == StatusCode::UNAUTHORIZED && operator.token.is_none() {
            return Err(Setback::Unusable(client::refusal(server, response).await));
        }
        self.has_reached = true;
        if !status.is_success() {
            let failure = client::refusal(server, response).await;
            if status == StatusCode::BAD_REQUEST && failure.to_string().contains("unknown field") {
                return Err(Setback::TooOld);
            }
            // A restarted server has a new operator key.
            let is_temporary = matches!(status.as_u16(), 408 | 429 | 502..=504)
                || is_reused && status == StatusCode::UNAUTHORIZED;
            return Err(if is_temporary {
                Setback::Temporary(failure)
            } else {
                Setback::Final(failure)
            });
        }
        self.operator = Some(operator);
        Ok(response)
    }
}

/// Only a response with its last line counts, because a missed message would be stored twice.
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
                Line::Error(cause) => return Err(Setback::Final(Failure::Refused(cause))),
                Line::End(_) => return Ok(existing),
                _ => {}
            }
            line.clear();
        }
    }
    Err(invalid("it ended early"))
}

fn invalid(cause: impl Display) -> Setback {
    Setback::Unreachable(format!("invalid response: {cause}"))
}

impl From<OperatorError> for Setback {
    fn from(error: OperatorError) -> Self {
        match error {
            OperatorError::Unreachable(cause) => Self::Unreachable(cause.to_string()),
            OperatorError::Key(failure) => Self::Unusable(failure),
        }
    }
}

const TOO_OLD: &str = "a server is too old for this import; upgrade every server first";
/// How long one request is repeated.
const RETRY_TIME: Duration = Duration::from_secs(60);
/// A server may wait for a leader and for the archive before it responds.
const SHORTEST_TIMEOUT: Duration = Duration::from_secs(10);
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
