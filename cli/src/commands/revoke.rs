//! `rollcall revoke`: calls `POST /v1/revocations` on the first server that can serve it.

use std::time::Duration;

use clap::Args;
use http_body_util::BodyExt as _;
use hyper::StatusCode;
use rollcall_shared::limits::REVOCATION_S;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::client::{self, OperatorError, RequestError};
use crate::output;
use crate::output::escape::Escaped;
use crate::output::failure::Failure;
use crate::settings::flags::ClientArgs;
use crate::settings::values::{self, seconds};

/// Revoke all signed tokens issued to a subject so far
///
/// Every server closes the subject's connections and refuses its JWTs whose `iat` claim is missing or earlier than
/// the revocation. Tokens issued afterwards are valid, so withdraw the user's access in your application first.
/// Static tokens are not affected. Pass a token with the `revoke` or `admin` permission (--token), or run the
/// command on a server's machine as the server's user.
#[derive(Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Revoke {
    /// Revoke the tokens of this subject
    #[arg(value_name = "SUB", value_parser = values::subject)]
    subject: String,
    /// Refuse the tokens for this many seconds; use at least their lifetime [default: 30 days]
    #[arg(long, value_name = "SECONDS", value_parser = seconds(1..=REVOCATION_S))]
    ttl_s: Option<u64>,
    #[command(flatten)]
    client: ClientArgs,
}

impl Revoke {
    pub(crate) async fn run(self) -> Result<(), Failure> {
        let (mut refusal, mut cause) = (None, String::new());
        // Repeating a revocation is harmless, so any failure moves on to the next server.
        for server in &self.client.servers {
            match timeout(self.client.timeout_ms.0 + SERVER_WAIT, self.request(server)).await {
                Ok(Ok(Ok(revoked))) => return self.print(&revoked),
                Ok(Ok(Err(failure)) | Err(OperatorError::Key(failure))) => refusal = Some(failure),
                Ok(Err(OperatorError::Unreachable(error))) => cause = error.to_string(),
                Err(_) => "timed out".clone_into(&mut cause),
            }
        }
        Err(refusal.unwrap_or_else(|| client::no_server_reachable(&self.client.servers, &cause)))
    }

    async fn request(&self, server: &str) -> Result<Result<Value, Failure>, OperatorError> {
        let mut body = json!({ "sub": self.subject });
        if let Some(ttl_s) = self.ttl_s {
            body["ttl_s"] = ttl_s.into();
        }
        let roots = self.client.roots();
        let operator = client::operator(&roots, server, self.client.token.as_deref()).await?;
        let response = operator.post(&roots, "/v1/revocations", body.to_string()).await?;
        let status = response.status();
        let body = response.into_body().collect().await.map_err(RequestError::from)?.to_bytes();
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        if status == StatusCode::OK && body["issued_before"].is_u64() {
            return Ok(Ok(body));
        }
        let cause = body["message"].as_str().unwrap_or("check that it runs version 0.2 or later");
        Ok(Err(Failure::Refused(format!("{server} returned {status}: {}", Escaped::new(cause)))))
    }

    fn print(&self, revoked: &Value) -> Result<(), Failure> {
        if self.client.json {
            return output::line(revoked);
        }
        let (subject, time) = (Escaped::new(&self.subject), &revoked["issued_before"]);
        output::line(format_args!("revoked the tokens of {subject} issued before Unix time {time}"))
    }
}

/// The longest time that a server delays a token revocation: it waits for the next whole second before it commits
/// one.
const SERVER_WAIT: Duration = Duration::from_secs(1);

const EXAMPLES: &str = "\
EXAMPLES
  On a server's machine, as the server's user:
    rollcall revoke mallory

  From another machine, for tokens that are valid for one hour:
    ROLLCALL_TOKEN=… rollcall revoke mallory --ttl-s 1h --server wss://rollcall.example";
