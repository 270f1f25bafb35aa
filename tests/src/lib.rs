//! What the tests need to drive Rollcall from outside: processes, clients and a model to compare with.
//!
//! Owns no expectation about Rollcall beyond the shape of a message; what must hold is in `tests/`.
//! Nothing here uses the code under test, except [`crowd`]: the clients speak the protocol on their own.

pub mod api;
pub mod attack;
pub mod browser;
pub mod chance;
pub mod cluster;
pub mod command;
pub mod crowd;
pub mod disk;
pub mod etcd;
pub mod fault;
pub mod foreign;
pub mod http;
pub mod keeper;
pub mod model;
pub mod nginx;
pub mod packaged;
pub mod postgres;
pub mod process;
pub mod prometheus;
pub mod proxy;
pub mod pusher;
pub mod raw;
pub mod released;
pub mod roaming;
pub mod schema;
pub mod server;
pub mod site;
pub mod slow_line;
pub mod strace;
pub mod terminal;
pub mod tls;
pub mod tokens;
pub mod webhooks;
pub mod wire;
pub mod witness;

use std::{
    fmt::Display,
    hash::{BuildHasher, Hasher},
    io::Write as _,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use tokio::signal::unix::{SignalKind, signal};

/// How long anything that is due may take on a busy machine before a test gives up.
pub const PATIENCE: Duration = Duration::from_secs(20);

/// The most that one message may have, in bytes (contract, section 2).
pub const MESSAGE_BYTES_MAX: usize = 256 * 1024;

/// A client id nobody else has.
pub fn random_client_id() -> String {
    let random = || std::hash::RandomState::new().build_hasher().finish();
    format!("{:016x}{:016x}", random(), random())
}

/// Microseconds since 1970.
pub fn unix_us() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).expect("it is after 1970");
    u64::try_from(since.as_micros()).expect("it is not that late")
}

/// For the command line: `part`, if one of these names has it.
///
/// # Errors
/// None has; the error lists them.
pub fn part_of_one(part: &str, names: &[&str]) -> Result<String, String> {
    match names.iter().any(|name| name.contains(part)) {
        true => Ok(part.to_owned()),
        false => Err(format!("there are {}", names.join(", "))),
    }
}

/// Waits until somebody wants the program to end.
pub async fn interrupted() {
    let [mut interrupt, mut terminate] = [SignalKind::interrupt(), SignalKind::terminate()]
        .map(|kind| signal(kind).expect("every system has these signals"));
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
}

/// Writes a line for whoever reads; when nobody does any more, all is said.
pub fn say(line: impl Display) {
    if writeln!(std::io::stdout().lock(), "{line}").is_err() {
        std::process::exit(0);
    }
}

/// A number from the environment, for tests that have a longer form.
pub fn setting(name: &str, otherwise: u64) -> u64 {
    match std::env::var(name) {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("{name} is no number: {text:?}")),
        Err(_) => otherwise,
    }
}

/// How often to repeat what an ordinary run repeats so often: `ROLLCALL_HUNT` says how many times as often.
pub fn rounds(usual: usize) -> usize {
    usual * usize::try_from(setting("ROLLCALL_HUNT", 1)).expect("a small number")
}
