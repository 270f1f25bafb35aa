//! `rollcall end-session`: lets an operator terminate the sessions of an online user.

use std::time::Duration;

use clap::Args;
use rollcall_client::Client;
use rollcall_shared::id::{Device, Username};
use rollcall_shared::json;

use super::client::{self, Operator};
use super::servers::{Cause, Effect, Servers, Setback};
use crate::output;
use crate::output::failure::Failure;
use crate::settings::flags::ClientArgs;
use crate::settings::values;

/// Terminate a user's sessions
///
/// Terminates every session that has registered a device of this user. The connections are closed,
/// the clients do not reconnect automatically, and all their registrations expire. The user's token
/// is not revoked. Pass a token with the `admin` permission (--token), or run the command on a
/// server's machine as the server's user.
#[derive(Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct EndSession {
    /// Terminate the sessions of this user
    #[arg(value_name = "NAME", value_parser = values::username)]
    username: Username,
    /// Terminate only the session that registered this device [default: all devices]
    #[arg(long, value_name = "DEVICE", value_parser = values::device)]
    device: Option<Device>,
    #[command(flatten)]
    client: ClientArgs,
}

impl EndSession {
    pub(crate) async fn run(self) -> Result<(), Failure> {
        let json = self.client.json;
        let connect = async |operator: &Operator| self.connect(operator).await;
        let cluster =
            Servers::new(&self.client).allow(CLIENT_MARGIN).request(Effect::Read, connect).await?;
        super::signals::announce("the session may or may not have been ended");
        // The client library retries with the same request id, so the request is applied once. A
        // retry therefore cannot also end a session that the user has started in the meantime.
        let ended = cluster.end_session(&self.username, self.device).await?;
        cluster.close().await;
        if json {
            return output::line(json::text(&ended));
        }
        output::line(format_args!("ended the session of {}", ended.username))
    }

    async fn connect(&self, operator: &Operator) -> Result<Client, Setback> {
        let Operator { server, token, .. } = operator;
        let Some(token) = token else {
            let text = format!(
                "{server} requires a token with the `admin` permission (forbidden); pass --token, or run this \
                 command on the server's machine as the server's user"
            );
            return Err(Setback::new(Cause::Denied, text));
        };
        let mut args = self.client.clone();
        let builder = if args.token.is_some() {
            args.servers.sort_by_key(|url| url != server);
            Client::builder().token(token)
        } else {
            // Without `--token`, the credential is this server's operator key. Restrict the client
            // to this server, so that the key is not sent to another one.
            args.servers = vec![server.clone()];
            Client::builder().key(token.clone())
        };
        client::configure(&args, builder).connect().await.map_err(|error| match error.into() {
            Failure::Unreachable(text) => Setback::unreachable(text),
            refusal => Setback::new(Cause::Refused, refusal),
        })
    }
}

/// Extra time for each connection attempt beyond `--timeout`. The client library's timeout then
/// fires before this command's, which is better because the library's error names the cause.
const CLIENT_MARGIN: Duration = Duration::from_secs(1);

const EXAMPLES: &str = "\
EXAMPLES
  On a server's machine, as the server's user (with TLS, use its certificate's name):
    rollcall end-session mallory --server ws://127.0.0.1:7101

  From another machine, with an admin token:
    ROLLCALL_TOKEN=… rollcall end-session mallory --server wss://rollcall.example";
