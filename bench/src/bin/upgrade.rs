//! `cargo xtask upgrade`: performs a rolling upgrade and a partial rollback of a cluster while clients write, read
//! and subscribe.
//!
//! This module orders the steps. [`Witness`] checks that no acknowledged write is lost and that no response or
//! event is wrong.

use std::{path::Path, process::ExitCode, time::Duration};

use rollcall_tests::{cluster::Cluster, say, server::binary, witness::Witness};

/// The longest allowed gap between a client's acknowledged writes.
const LONGEST: Duration = Duration::from_secs(1);

#[tokio::main]
async fn main() -> ExitCode {
    let (older, newer) =
        (binary(), std::env::args().nth(1).expect("`cargo xtask upgrade` names it"));
    let newer = Path::new(&newer);
    let mut cluster = Cluster::on_disk(3, &[]).await;
    let mut witness = Witness::start_without_messages(cluster.places()).await;
    let steps = [
        (1, newer, "server 1 is upgraded"),
        (3, newer, "server 3 is upgraded, which led"),
        (3, &older, "server 3 goes back"),
        (1, &older, "server 1 goes back"),
        (1, newer, "server 1 is upgraded"),
        (2, newer, "server 2 is upgraded"),
        (3, newer, "server 3 is upgraded, the last one"),
    ];
    let mut longest = Duration::ZERO;
    for (id, version, what) in steps {
        witness.forget_gaps();
        cluster.replace(id, version).await;
        cluster.is_admitted(id).await;
        witness.goes_on(&[1, 2, 3]).await;
        let gap = witness.counts().longest_gap;
        say(format_args!("{what}: no write for {} ms", gap.as_millis()));
        longest = longest.max(gap);
    }
    // The old version must either read the upgraded data or report it as newer, never as corrupt.
    cluster.terminate(1);
    cluster.exited(1).await;
    let server = cluster.server_mut(1);
    server.become_build(&older);
    match server.starts_or_refuses().await {
        Ok(()) => say("the old version still reads the folder of server 1"),
        Err((_, why)) => {
            assert!(why.contains("newer version"), "{why}");
            say("the old version refuses the folder of server 1: a newer one wrote it");
        }
    }
    cluster.server_mut(1).become_build(newer);
    cluster.restart(1).await;
    cluster.is_admitted(1).await;
    let counts = witness.finish(&[1, 2, 3]).await;
    say(format_args!("{counts:?}"));
    if longest > LONGEST {
        say(format_args!(
            "a client waited for {} ms, and {} are allowed",
            longest.as_millis(),
            LONGEST.as_millis()
        ));
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}
