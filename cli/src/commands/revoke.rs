//! `rollcall revoke`, `block` and `unblock`: each calls the HTTP API of the first server that can
//! serve it.

use std::time::Duration;

use clap::Args;
use http_body_util::BodyExt as _;
use hyper::Method;
use rollcall_shared::limits::{DEFAULT_REVOCATION_S, REVOCATION_S};
use serde_json::{Value, json};

use super::client::Operator;
use super::servers::{Effect, Servers, Setback, accept};
use super::status::uptime;
use crate::output;
use crate::output::escape::Escaped;
use crate::output::failure::Failure;
use crate::settings::flags::ClientArgs;
use crate::settings::values::{self, seconds};

/// Revoke all signed tokens issued to a subject so far
///
/// Every server closes the subject's connections and refuses its JWTs whose `iat` claim is missing
/// or earlier than the revocation. Tokens issued afterwards are valid, so withdraw the user's
/// access in your application first, or use `rollcall block`. Static tokens are not affected, so
/// the command fails if the subject has one. Pass a token with the `revoke_users`, `revoke` or
/// `admin` permission (--token), or run the command on a server's machine as the server's user.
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

/// Refuse all signed tokens of a subject, including future ones
///
/// Every server closes the subject's connections and refuses its JWTs until the block expires or is
/// lifted. Stolen tokens are then valid again, so run `rollcall revoke` before that. Static tokens
/// are not affected, so the command fails if the subject has one, and a server that verifies
/// no JWTs refuses the block. The command needs the same permission as `rollcall revoke`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "EXAMPLES\n  For one day:\n    rollcall block mallory --ttl-s 24h")]
pub(crate) struct Block {
    /// Block this token subject, which `rollcall who` shows
    #[arg(value_name = "SUB", value_parser = values::subject)]
    subject: String,
    /// End the block this many seconds from now, even if an earlier one was longer
    /// [default: 30 days]
    #[arg(long, value_name = "SECONDS", value_parser = seconds(1..=REVOCATION_S))]
    ttl_s: Option<u64>,
    #[command(flatten)]
    client: ClientArgs,
}

/// Lift the block of a subject
///
/// Every server accepts the subject's JWTs again, and its clients can reconnect. Revoked tokens
/// stay revoked. The command needs the same permission as `rollcall revoke`.
#[derive(Args, Clone, Debug)]
#[command(
    after_help = "EXAMPLES\n  Accept only new tokens:\n    rollcall revoke mallory\n    rollcall unblock mallory"
)]
pub(crate) struct Unblock {
    /// Lift the block of this token subject
    #[arg(value_name = "SUB", value_parser = values::subject)]
    subject: String,
    #[command(flatten)]
    client: ClientArgs,
}

impl Revoke {
    pub(crate) async fn run(self) -> Result<(), Failure> {
        let body = Some(body(&self.subject, self.ttl_s));
        let call = Call { path: "/v1/revocations", body, result: "issued_before" };
        let subject = Escaped::new(&self.subject);
        call.run(&self.client, |time| {
            format!("revoked the tokens of {subject} issued before Unix time {time}")
        })
        .await
    }
}

impl Block {
    pub(crate) async fn run(self) -> Result<(), Failure> {
        let body = Some(body(&self.subject, self.ttl_s));
        let call = Call { path: "/v1/blocks", body, result: "expires_at_ms" };
        let subject = Escaped::new(&self.subject);
        // A slash suggests that the operator has passed a username (`room/name`) instead of a token
        // subject. This is only a warning, because some identity providers put slashes in subjects.
        if self.subject.contains('/') {
            output::stderr_line(format_args!(
                "warning: {subject} has a slash, like a username; block the token subject that `rollcall who` shows"
            ));
        }
        let duration = uptime(Duration::from_secs(self.ttl_s.unwrap_or(DEFAULT_REVOCATION_S)));
        call.run(&self.client, |_| format!("blocked {subject} for {duration}")).await
    }
}

impl Unblock {
    pub(crate) async fn run(self) -> Result<(), Failure> {
        let encoded: String = self.subject.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let path = format!("/v1/blocks?sub={encoded}");
        let call = Call { path: &path, body: None, result: "lifted" };
        let subject = Escaped::new(&self.subject);
        call.run(&self.client, |lifted| match lifted.as_bool() {
            Some(true) => format!("lifted the block of {subject}"),
            _ => format!("{subject} has no block"),
        })
        .await
    }
}

/// A `POST` with a body, or a `DELETE` without one.
struct Call<'a> {
    path: &'a str,
    body: Option<String>,
    /// The response's field that proves success.
    result: &'static str,
}

impl Call<'_> {
    async fn run(
        &self,
        args: &ClientArgs,
        describe: impl Fn(&Value) -> String,
    ) -> Result<(), Failure> {
        let attempt = async |operator: &Operator| self.request(operator).await;
        let body =
            Servers::new(args).allow(SERVER_WAIT).request(Effect::Idempotent, attempt).await?;
        output::line(if args.json { body.to_string() } else { describe(&body[self.result]) })?;

        let Some(tokens) = body["static_tokens"].as_array() else { return Ok(()) };
        let names = tokens.iter().filter_map(Value::as_str);
        let names = Vec::from_iter(names.map(|name| format!("\"{}…\"", Escaped::new(name))));
        Err(Failure::Refused(format!(
            "the subject still has access, because only its JWTs are affected; remove the static \
             token {} from [auth.tokens] on every server",
            names.join(" and ")
        )))
    }

    async fn request(&self, operator: &Operator) -> Result<Value, Setback> {
        let response = match &self.body {
            Some(body) => operator.post(self.path, body.clone()).await?,
            None => operator.http_request(Method::DELETE, self.path).await?,
        };
        let body = accept(operator, response).await?.into_body();
        let body = body.collect().await.map_err(Setback::lost)?.to_bytes();
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        if body[self.result].is_null() {
            return Err(Setback::foreign(&operator.server));
        }
        Ok(body)
    }
}

fn body(subject: &str, ttl_s: Option<u64>) -> String {
    let mut body = json!({ "sub": subject });
    if let Some(ttl_s) = ttl_s {
        body["ttl_s"] = ttl_s.into();
    }
    body.to_string()
}

/// The longest time that a server delays a token revocation: it waits for the next whole second
/// before it commits one.
const SERVER_WAIT: Duration = Duration::from_secs(1);

const EXAMPLES: &str = "\
EXAMPLES
  On a server's machine, as the server's user:
    rollcall revoke mallory

  From another machine, for tokens that are valid for one hour:
    ROLLCALL_TOKEN=… rollcall revoke mallory --ttl-s 1h --server wss://rollcall.example";
