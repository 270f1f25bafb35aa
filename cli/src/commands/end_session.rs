//! `rollcall end-session`: lets an operator terminate the sessions of an online user.

use clap::Args;
use rollcall_shared::id::{Device, Username};
use rollcall_shared::json;

use super::client;
use crate::output;
use crate::output::failure::Failure;
use crate::settings::flags::ClientArgs;
use crate::settings::values;

/// Terminate a user's sessions
///
/// Terminates every session that has registered a device of this user. The connections are closed, the clients do
/// not reconnect automatically, and all their registrations expire. The user's token is not revoked. Pass a token
/// with the `admin` permission (--token), or run the command on a server's machine as the server's user.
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
        let cluster = client::connect_as_operator(self.client).await?;
        let ended = cluster.end_session(&self.username, self.device).await?;
        cluster.close().await;
        if json {
            return output::line(json::text(&ended));
        }
        output::line(format_args!("ended the session of {}", ended.username))
    }
}

const EXAMPLES: &str = "\
EXAMPLES
  On a server's machine, as the server's user (with TLS, use wss://localhost:7101):
    rollcall end-session mallory --server ws://127.0.0.1:7101

  From another machine, with an admin token:
    ROLLCALL_TOKEN=… rollcall end-session mallory --server wss://rollcall.example";
