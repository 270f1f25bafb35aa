//! Classifies the failure of a request on one server.

use std::fmt::Display;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::header::CACHE_CONTROL;
use hyper::{Response, StatusCode};

use crate::commands::client::{self, Operator, RequestError};
use crate::output::failure::Failure;

/// A failed attempt.
pub(crate) struct Setback {
    pub(crate) cause: Cause,
    pub(crate) text: String,
    pub(crate) may_be_applied: bool,
    /// The least pause before the same server may succeed, or `None` if waiting does not help.
    pub(crate) retry_after: Option<Duration>,
}

/// Why an attempt failed. A later variant explains more, and is reported instead of an earlier one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cause {
    /// The request was not sent.
    Unreachable,
    /// The server lacks the route.
    TooOld,
    /// The server refused the credential, as each server on another machine does without a token.
    Denied,
    UnreadableKey,
    /// No valid response arrived.
    Lost,
    Refused,
    /// Every server would refuse the request.
    Final,
}

impl Setback {
    pub(crate) fn new(cause: Cause, text: impl Display) -> Self {
        Self { cause, text: text.to_string(), may_be_applied: false, retry_after: None }
    }

    pub(crate) fn unreachable(error: impl Display) -> Self {
        Self { retry_after: Some(Duration::ZERO), ..Self::new(Cause::Unreachable, error) }
    }

    pub(crate) fn lost(error: impl Display) -> Self {
        Self { cause: Cause::Lost, may_be_applied: true, ..Self::unreachable(error) }
    }

    /// Interprets an error response.
    pub(crate) async fn of(operator: &Operator, response: Response<Incoming>) -> Self {
        let status = response.status();
        let cause = match status {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Cause::Denied,
            StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => Cause::TooOld,
            StatusCode::CONFLICT => Cause::Final,
            _ => Cause::Refused,
        };
        // A server's own 503 has this header, and permits a repeat. A proxy may fail after forwarding the request.
        let is_declined = status == StatusCode::SERVICE_UNAVAILABLE
            && response.headers().get(CACHE_CONTROL).is_some_and(|value| value == "no-store");
        Self {
            cause,
            text: client::refusal(&operator.server, response).await.to_string(),
            may_be_applied: status.is_server_error() && !is_declined,
            retry_after: matches!(status.as_u16(), 408 | 429 | 502..=504).then_some(Duration::ZERO),
        }
    }

    pub(super) const fn is_silence(&self) -> bool {
        matches!(self.cause, Cause::Unreachable | Cause::Lost)
    }

    /// Of equal causes, the newest refusal is reported, but the first connection error, because the later default URLs
    /// often have no server.
    pub(super) fn replaces(&self, earlier: &Self) -> bool {
        self.cause > earlier.cause || self.cause == earlier.cause && !self.is_silence()
    }

    /// Completes a connection error of `server` with advice.
    pub(super) fn at(mut self, server: &str, all: &[String]) -> Self {
        if self.is_silence() {
            self.text =
                client::no_server_reachable(all, &format!("{server}: {}", self.text)).to_string();
        }
        self
    }
}

/// Passes on a successful response. `too_old` follows the URL in the error for a server that lacks the route.
pub(crate) async fn accept(
    operator: &Operator,
    response: Response<Incoming>,
    too_old: &str,
) -> Result<Response<Incoming>, Setback> {
    if response.status().is_success() {
        return Ok(response);
    }
    let mut setback = Setback::of(operator, response).await;
    if setback.cause == Cause::TooOld {
        setback.text = format!("{} {too_old}", operator.server);
    }
    Err(setback)
}

impl From<RequestError> for Setback {
    /// An HTTP error occurs only after connecting, so the server may have received the request.
    fn from(error: RequestError) -> Self {
        if error.is::<hyper::Error>() { Self::lost(error) } else { Self::unreachable(error) }
    }
}

impl From<Setback> for Failure {
    fn from(setback: Setback) -> Self {
        if setback.is_silence() {
            Self::Unreachable(setback.text)
        } else {
            Self::Refused(setback.text)
        }
    }
}
