//! `rollcall finish-upgrade`: ends the gateways' wait for older ones that have left.

use std::time::Duration;

use clap::Args;
use hyper::{Method, StatusCode};
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};

use super::client::{self, OperatorError};
use crate::output;
use crate::output::failure::Failure;
use crate::settings::flags::ClientArgs;

/// Switch gateways to the new storage format without waiting
///
/// After an upgrade, gateways wait an hour for each gateway of an older release that has left, unless a newer one
/// has started from its data directory. `rollcall status` lists them. This command ends that wait, and returns when
/// the format has switched. That cannot be undone: older gateways can no longer start. It is refused while one is
/// running.
///
/// Pass a token with the `admin` permission (--token), or run the command on an upgraded gateway's machine as the
/// gateway's user.
#[derive(Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct FinishUpgrade {
    #[command(flatten)]
    client: ClientArgs,
}

impl FinishUpgrade {
    pub(crate) async fn run(self) -> Result<(), Failure> {
        let args = &self.client;
        let mut refusal = None;
        let mut cause = String::new();
        // Repeating the request is harmless, so any failure moves on to the next server.
        for server in &args.servers {
            match self.finish(server).await {
                Ok(Ok(body)) if args.json => return output::line(body),
                Ok(Ok(body)) => {
                    return output::line(format_args!("the storage format is {}", body["format"]));
                }
                // A gateway of an older release lacks the route, which explains less than any other refusal.
                Ok(Err(Refusal::NoRoute)) => _ = refusal.get_or_insert_with(|| too_old(server)),
                Ok(Err(Refusal::Other(failure))) | Err(OperatorError::Key(failure)) => {
                    refusal = Some(failure);
                }
                Err(OperatorError::Unreachable(error)) => cause = error.to_string(),
            }
        }
        Err(refusal.unwrap_or_else(|| client::no_server_reachable(&args.servers, &cause)))
    }

    /// Repeats the request until the format has switched, and returns the last response's body.
    async fn finish(&self, server: &str) -> Result<Result<Value, Refusal>, OperatorError> {
        let limit = self.client.timeout_ms.0;
        let timed_out = || OperatorError::Unreachable("timed out".into());
        let deadline = Instant::now() + limit + SWITCH_TIME;
        while Instant::now() < deadline {
            let request = client::request_as_operator(&self.client, server, Method::POST, PATH);
            let response = timeout(limit, request).await.map_err(|_| timed_out())??;
            match response.status() {
                StatusCode::ACCEPTED => sleep(POLL_INTERVAL).await,
                StatusCode::OK => {
                    let body = client::short_body(response).await.ok_or_else(timed_out)?;
                    let body = serde_json::from_slice(&body);
                    return Ok(Ok(body.map_err(client::RequestError::from)?));
                }
                StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => {
                    return Ok(Err(Refusal::NoRoute));
                }
                _ => return Ok(Err(Refusal::Other(client::refusal(server, response).await))),
            }
        }
        let message =
            "the wait has ended, but the format has not switched yet; run `rollcall status`";
        Ok(Err(Refusal::Other(Failure::Refused(message.to_owned()))))
    }
}

enum Refusal {
    NoRoute,
    Other(Failure),
}

fn too_old(server: &str) -> Failure {
    Failure::Refused(format!(
        "{server} runs an older release; upgrade it, or name another --server"
    ))
}

const PATH: &str = "/upgrade/finish";
/// How long the coordinator takes to learn of the request and switch, on a prompt store.
const SWITCH_TIME: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

const EXAMPLES: &str = "\
EXAMPLES
  After replacing gateways that have no data directory:
    ROLLCALL_TOKEN=… rollcall finish-upgrade --server wss://rollcall.example";
