//! Sends the HTTP API requests of `rollcall state`, and repeats them until `--timeout` ends.

use std::fmt::Write as _;
use std::time::Duration;

use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::header::CONTENT_TYPE;
use hyper::http::request::Builder;
use hyper::{Request, Response, StatusCode};
use rollcall_shared::json::{Json, Object, exact};
use rollcall_shared::wire::Committed;
use rollcall_shared::wire::error_reason::PARTLY_APPLIED;
use serde_json::Value;

use crate::commands::client::Operator;
use crate::commands::servers::{Cause, Credential, Effect, NO_ROUTE, Retry, Servers, Setback};
use crate::output::failure::Failure;
use crate::settings::flags::ClientArgs;

/// The servers of a cluster, and which one gets the next request.
pub(super) struct Api {
    pub(super) args: ClientArgs,
    pub(super) servers: Servers,
}

impl Api {
    pub(super) fn new(args: ClientArgs) -> Self {
        let total = args.timeout_ms.0.min(MAX_RETRYING);
        // Divide the total timeout by the number of servers to get the time for one attempt, so
        // that a hung server leaves time to try the others again.
        let share = (total / args.servers.len() as u32).max(MIN_ATTEMPT).min(total);
        let servers = Servers::new(&args)
            .credential(Credential::Anonymous)
            .limit(share)
            .retry(Retry::For(total));
        Self { args, servers }
    }

    pub(super) async fn get<T: Json>(&mut self, path: &str, result: &str) -> Result<T, Failure> {
        let attempt = async |operator: &Operator| {
            read(send(operator, Request::builder(), path, "").await?, result).await
        };
        Ok(self.servers.request(Effect::Read, attempt).await?)
    }

    pub(super) async fn commit(&mut self, body: &str) -> Result<Committed, Setback> {
        self.write("POST", "/v1/commits", body, "revisions").await
    }

    /// Sends a write with an idempotency key, so that a commit is applied at most once.
    pub(super) async fn write<T: Json>(
        &mut self,
        method: &str,
        path: &str,
        body: &str,
        result: &str,
    ) -> Result<T, Setback> {
        let random = || {
            getrandom::u64().map_err(|why| {
                Setback::new(Cause::Refused, format!("cannot create an idempotency key: {why}"))
            })
        };
        let key = format!("{:016x}{:016x}", random()?, random()?);
        let attempt = async |operator: &Operator| {
            let request =
                Request::builder().method(method).header(CONTENT_TYPE, "application/json");
            read(send(operator, request.header("idempotency-key", &key), path, body).await?, result)
                .await
        };
        self.servers.request(Effect::Keyed(MAX_RETRYING), attempt).await
    }
}

/// Sends one attempt, and returns a successful response without reading its body.
pub(super) async fn send(
    operator: &Operator,
    request: Builder,
    path: &str,
    body: &str,
) -> Result<Response<Incoming>, Setback> {
    let response = operator.send_repeatable(request, path, body).await?;
    let status = response.status();
    if status == StatusCode::OK {
        return Ok(response);
    }
    let body = text(response).await?;
    Err(refusal(operator, status, &body))
}

/// Interprets an error response. One without a `code` comes from a proxy.
pub(super) fn refusal(operator: &Operator, status: StatusCode, body: &str) -> Setback {
    let error: Value = serde_json::from_str(body).unwrap_or_default();
    let text = match ["message", "code", "field"].map(|name| error[name].as_str()) {
        [Some(message), Some(code @ "unauthenticated"), _] => {
            format!("{message} ({code}); check --token or ROLLCALL_TOKEN")
        }
        [Some(message), Some(code), Some(field)] => format!("{message} ({code}, in {field})"),
        [Some(message), Some(code), None] if status != StatusCode::NOT_FOUND => {
            format!("{message} ({code})")
        }
        _ if matches!(status, StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED) => {
            format!("{} {NO_ROUTE}", operator.server)
        }
        _ => format!("{} returned {status}", operator.server),
    };
    let is_of_proxy = error["code"].is_null() && status.is_server_error();
    let is_temporary = is_of_proxy || error["retry"] == true || status == StatusCode::NOT_FOUND;
    let wait = Duration::from_millis(error["retry_after_ms"].as_u64().unwrap_or(0));
    let cause = match status {
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Cause::Denied,
        StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => Cause::Foreign,
        _ if is_temporary => Cause::Refused,
        _ => Cause::Final,
    };
    Setback {
        cause,
        text,
        retry_after: is_temporary.then_some(wait),
        may_be_applied: is_of_proxy
            || error["code"] == "outcome_unknown"
            || (is_temporary && error["reason"] == PARTLY_APPLIED),
    }
}

/// Parses a response, which must have the field that `result` names. Parsing alone would accept
/// another program's JSON, because a missing list counts as empty.
async fn read<T: Json>(response: Response<Incoming>, result: &str) -> Result<T, Setback> {
    let body = text(response).await?;
    let has_result = Object::read(&body).is_ok_and(|fields| fields.text(result).is_some());
    let parsed = T::read(&body).ok().filter(|_| has_result && exact::validate(&body).is_ok());
    parsed.ok_or_else(|| Setback::lost("the response is not from a Rollcall server"))
}

pub(super) async fn text(response: Response<Incoming>) -> Result<String, Setback> {
    let body = response.into_body().collect().await.map_err(Setback::lost)?;
    Ok(String::from_utf8_lossy(&body.to_bytes()).into_owned())
}

/// Encodes `&name=value` for a query, or nothing if the value is empty.
pub(crate) fn parameter((name, value): (&str, &str)) -> String {
    let mut text = if value.is_empty() { String::new() } else { format!("&{name}=") };
    for byte in value.bytes() {
        if byte.is_ascii_alphanumeric() {
            text.push(byte.into());
        } else {
            let _ = write!(text, "%{byte:02X}");
        }
    }
    text
}

const MIN_ATTEMPT: Duration = Duration::from_secs(1);
/// Retries must end well within the 10 minutes for which servers remember an idempotency key.
const MAX_RETRYING: Duration = Duration::from_secs(300);
