//! `rollcall drain`: gradually disconnects a server's clients and shuts it down without interrupting service.

use std::slice;
use std::time::Duration;

use clap::Args;
use hyper::{Method, StatusCode};
use rollcall_server::health::Checkup;
use rollcall_shared::json;
use rollcall_shared::message::{self, MemberState, Role};
use tokio::time::{sleep, timeout};

use super::client::{Fault, Operator, OperatorFault};
use super::signals::Signals;
use super::{client, status};
use crate::output;
use crate::output::counted;
use crate::output::failure::Failure;
use crate::settings::flags::ClientArgs;
use crate::settings::values::{self, Timeout};

/// Disconnect clients gradually, then shut the server down
///
/// The server immediately fails /readyz, rejects new clients and, if it is the leader, transfers leadership. It
/// then closes its connections evenly over --over and exits with status 0. Its clients fail over to the other
/// servers and avoid this one for the same duration. The command prints progress until the server exits; Ctrl-C
/// stops only the command. If the server is already draining, the command only prints progress.
///
/// Only the first server in --server is drained. Pass a token with the `admin` permission (--token), or run the
/// command on the server's machine as the server's user.
#[derive(Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Drain {
    /// Spread the disconnects over this duration, such as 60s, 500ms, 2m or a number of seconds
    #[arg(long = "over", value_name = "TIME", value_parser = values::timeout, default_value = "60s")]
    over_ms: Timeout,
    #[command(flatten)]
    client: ClientArgs,
}

impl Drain {
    pub(crate) async fn run(self) -> Result<(), Failure> {
        let (server, patience) = (self.client.servers[0].clone(), self.client.timeout_ms.0);
        let late = |_| client::nobody_answers(slice::from_ref(&server), "timed out");
        let (operator, is_new, begun) =
            timeout(patience, self.begin(&server)).await.map_err(late)??;
        let mut signals = Signals::listen()?;
        let node = begun.status.node;
        if self.client.json {
            output::line(json::text(&begun))?;
        }
        if !is_new {
            output::aside(format_args!("server {node} is already draining"));
        }
        if let Some(loss) = loss(&begun.status) {
            output::aside(format_args!("warning: {loss}"));
        }
        let (mut now, roots) = (Some(begun), self.client.roots());
        let (mut silent, mut said) = (0, String::new());
        while silent < SURELY {
            let left = now.as_ref().and_then(|now| now.status.ends_in_ms);
            if let (Some(now), Some(left)) = (&now, left) {
                let text = progress(&now.status, left);
                if text != said {
                    output::aside(&text);
                    said = text;
                }
            }
            let is_empty = now.as_ref().is_some_and(|now| now.status.connections == Some(0));
            // A server without connections may exit at once, so poll at the shortest interval.
            let left = left.filter(|_| !is_empty);
            let pause = Duration::from_millis(left.unwrap_or(0)) / 10;
            tokio::select! {
                () = sleep(pause.clamp(SOON, LATER)) => {}
                () = signals.next() => {
                    output::aside(format_args!("server {node} continues to drain and will exit when done"));
                    return Ok(());
                }
            }
            let asked = status::check(&roots, &operator.server, operator.token.as_deref());
            now = timeout(patience, asked).await.ok().and_then(Result::ok);
            match &now {
                // The server is no longer draining, so it has already restarted.
                Some(now) if now.status.ends_in_ms.is_none() => break,
                Some(_) => silent = 0,
                None => silent += 1,
            }
        }
        if self.client.json {
            Ok(())
        } else {
            output::line(format_args!("server {node} has stopped"))
        }
    }

    /// Starts the drain. Returns the operator credential, whether this request started the drain, and the server's
    /// status.
    async fn begin(&self, server: &str) -> Result<(Operator, bool, Checkup), Failure> {
        let path = format!("/drain?over_ms={}", self.over_ms.0.as_millis());
        let roots = self.client.roots();
        let unreachable =
            |why: Fault| client::nobody_answers(&[server.to_owned()], &why.to_string());
        let operator = client::operator(&roots, server, self.client.token.as_deref()).await;
        let operator = operator.map_err(|fault| match fault {
            OperatorFault::Key(fault) => fault,
            OperatorFault::Unreachable(why) => unreachable(why),
        })?;
        let answer = operator.ask(&roots, Method::POST, &path).await.map_err(unreachable)?;
        let is_new = answer.status() == StatusCode::ACCEPTED;
        if !answer.status().is_success() {
            return Err(client::refusal(server, answer).await);
        }
        Ok((operator, is_new, status::read(answer).await.map_err(unreachable)?))
    }
}

fn progress(status: &message::Status, left_ms: u64) -> String {
    let links = status
        .connections
        .map_or_else(String::new, |links| counted(links, "connection") + " left, ");
    format!("server {}: {links}{} s to go", status.node, left_ms.div_ceil(1000))
}

/// A warning if the cluster will be unavailable once this server stops.
fn loss(status: &message::Status) -> Option<String> {
    let serves = |member: &&message::MemberStatus| {
        member.node != status.node
            && member.state == MemberState::Up
            && member.role != Some(Role::Blank)
    };
    let (all, others) = (status.members.len(), status.members.iter().filter(serves).count());
    match (all, others) {
        (1, _) => {
            Some("this is the only server: the service is unavailable until it restarts".to_owned())
        }
        // Exactly half of the servers is enough, because that half has the leader.
        _ if 2 * others < all => Some(format!(
            "only {others} of {all} servers remain, which is not a quorum: the cluster is \
             unavailable until another server returns"
        )),
        _ => None,
    }
}

/// The number of consecutive failed polls after which the server counts as stopped.
const SURELY: u32 = 2;
/// The shortest interval between status polls. The next constant is the longest.
const SOON: Duration = Duration::from_millis(50);
const LATER: Duration = Duration::from_secs(5);

const EXAMPLES: &str = "\
EXAMPLES
  Drain over one minute before an upgrade:
    rollcall drain --server ws://127.0.0.1:7101

  Drain quickly from another machine, with an admin token:
    ROLLCALL_TOKEN=… rollcall drain --over 5s --server wss://rollcall-2.example";

#[cfg(test)]
mod tests {
    use rollcall_shared::json::Json as _;

    use super::*;

    fn status(others: &[&str]) -> message::Status {
        let member =
            |(node, rest): (usize, &&str)| format!(r#",{{"node":{node},"url":"",{rest}}}"#);
        let others: String = (2..).zip(others).map(member).collect();
        let text = format!(
            r#"{{"node":1,"cluster":"","role":"leader","leader":1,"epoch":1,"readable":true,"commit":1,"revision":1,
            "members":[{{"node":1,"url":"","state":"up","role":"leader"}}{others}]}}"#
        );
        message::Status::read(&text).unwrap()
    }

    #[test]
    fn draining_warns_if_no_quorum_remains() {
        let [up, blank, down] = [
            r#""state":"up","role":"follower""#,
            r#""state":"up","role":"blank""#,
            r#""state":"down""#,
        ];
        for well in [&[up][..], &[up, up], &[up, up, down, down, up]] {
            assert_eq!(loss(&status(well)), None, "{well:?}");
        }
        assert!(loss(&status(&[])).unwrap().contains("the only server"));
        for few in [&[down][..], &[up, down], &[up, blank]] {
            assert!(loss(&status(few)).unwrap().contains("not a quorum"), "{few:?}");
        }
    }

    #[test]
    fn progress_rounds_up_to_whole_seconds() {
        let status = message::Status { connections: Some(1), ..status(&[]) };
        assert_eq!(progress(&status, 1_001), "server 1: 1 connection left, 2 s to go");
    }
}
