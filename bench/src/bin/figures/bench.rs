//! The load generator: `rollcall bench`, as users have it.

use std::process::Stdio;

use rollcall_tests::server::{binary, new_directory, wrapped_command};
use serde_json::Value;
use tokio::process::Command;

/// What a run of it found; times in milliseconds.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Found {
    pub(crate) per_second: f64,
    pub(crate) p50: f64,
    pub(crate) p99: f64,
}

/// Runs it with these flags; links go to these servers in turn. It ends when this is dropped.
pub(crate) async fn bench(servers: &[String], flags: &str) -> Found {
    let directory = new_directory();
    let mut command = Command::from(wrapped_command(&binary(), directory.path(), &[]));
    command.args(["bench", "--json"]).args(flags.split(' '));
    servers.iter().for_each(|url| _ = command.args(["--server", url]));
    let output = command.stdin(Stdio::null()).kill_on_drop(true).output().await;
    let output = output.expect("the rollcall binary starts");
    let found = serde_json::from_slice(&output.stdout).unwrap_or(Value::Null);
    let number = |value: &Value| value.as_f64().filter(|_| output.status.success());
    let number = |value| {
        number(value).unwrap_or_else(|| panic!("{}", String::from_utf8_lossy(&output.stderr)))
    };
    let latency = |name| number(&found["latency_us"][name]) / 1e3;
    Found { per_second: number(&found["per_second"]), p50: latency("p50"), p99: latency("p99") }
}

/// Many clients that want numbers: 64 links with 16 requests under way on each, which is the default.
pub(crate) const NUMBERS: &str = "--workload sequence";
/// As many whose users come and go.
pub(crate) const USERS: &str = "--workload connect";
/// One client that waits for each number.
pub(crate) const ONE_CLIENT: &str = "--workload sequence --connections 1 --in-flight 1";
