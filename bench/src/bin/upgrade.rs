//! `cargo xtask upgrade`: performs a rolling upgrade and a partial rollback of a cluster while clients write, read
//! and subscribe.
//!
//! This module orders the steps. [`Witness`] checks that no acknowledged write is lost and that no response or
//! event is wrong.

use std::{path::Path, process::ExitCode, time::Duration};

use rollcall_tests::{cluster::Cluster, print_line, server::binary, witness::Witness};

/// The longest allowed gap between a client's acknowledged writes.
const MAX_WRITE_GAP: Duration = Duration::from_secs(1);

#[tokio::main]
async fn main() -> ExitCode {
    let (older, newer) =
        (binary(), std::env::args().nth(1).expect("`cargo xtask upgrade` names it"));
    let newer = Path::new(&newer);
    let mut cluster = Cluster::on_disk(3, &[]).await;
    let mut witness = Witness::start_without_messages(cluster.endpoints()).await;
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
    for (id, version, step) in steps {
        witness.reset_longest_gap();
        cluster.replace(id, version).await;
        cluster.wait_admitted(id).await;
        witness.wait_for_progress(&[1, 2, 3]).await;
        let gap = witness.counts().longest_gap;
        print_line(format_args!("{step}: no write for {} ms", gap.as_millis()));
        longest = longest.max(gap);
    }
    // The old version must either read the upgraded data or report it as newer, never as corrupt.
    cluster.terminate(1);
    cluster.exited(1).await;
    let server = cluster.server_mut(1);
    server.set_binary(&older);
    match server.starts_or_refuses().await {
        Ok(()) => print_line("the old version still reads the folder of server 1"),
        Err((_, error)) => {
            assert!(error.contains("newer version"), "{error}");
            print_line("the old version refuses the folder of server 1: a newer one wrote it");
        }
    }
    cluster.server_mut(1).set_binary(newer);
    cluster.restart(1).await;
    cluster.wait_admitted(1).await;
    let counts = witness.finish(&[1, 2, 3]).await;
    print_line(format_args!("{counts:?}"));
    if longest > MAX_WRITE_GAP {
        print_line(format_args!(
            "a client waited for {} ms, and {} are allowed",
            longest.as_millis(),
            MAX_WRITE_GAP.as_millis()
        ));
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}
