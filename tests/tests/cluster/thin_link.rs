//! A follower catches up over a connection on which one message takes longer than `suspect` (R3).

use std::time::Duration;

use rollcall_tests::{
    cluster::Cluster,
    http::get,
    server::new_directory,
    slow_line::SlowLine,
    wire::{Client, settles},
};
use serde_json::{Value, json};

use crate::cluster::crashes::write_all;

/// At this rate, even a TLS record of 16 KiB takes longer than `suspect`.
const BYTES_PER_S: u32 = 32_000;
/// Takes 5 s on the thin link.
const BACKLOG_BYTES: u64 = 160_000;
const MESSAGE_BYTES: u64 = 10_000;

async fn wait_for_health(cluster: &Cluster, health: &str, words: &str) {
    for id in cluster.running() {
        settles(health, async || {
            let status = get(cluster.server(id), "/v1/status").await.text();
            let status: Value = serde_json::from_str(&status).expect("the status is JSON");
            let why = status["why"].as_str().unwrap_or_default();
            let is_expected = status["health"] == health && why.contains(words);
            if is_expected { Ok(()) } else { Err(format!("server {id}: {status}")) }
        })
        .await;
    }
}

#[tokio::test]
async fn a_follower_catches_up_over_a_thin_link_and_degrades_the_health_meanwhile() {
    let directory = new_directory();
    let secret = directory.path().join("secret");
    std::fs::write(&secret, "5c1d0f7e6a8b49b2a7c3e1d2f4a5b6c7").unwrap();
    let mut cluster = Cluster::on_disk(3, &["--cluster-secret", secret.to_str().unwrap()]).await;
    let late = cluster.others(cluster.leader().await)[0];
    let others = cluster.others(late);
    cluster.wait_voting(late).await;
    let lines = [(); 2].map(|()| SlowLine::new(Duration::ZERO, BYTES_PER_S));
    for (other, line) in others.iter().zip(&lines) {
        cluster.reconnect_over(*other, late, line).await;
    }
    cluster.kill9(late);
    let mut writer = Client::new(cluster.server(others[0])).await;
    let publish = |_| json!({ "room": "a", "data": "x".repeat(MESSAGE_BYTES as usize) });
    write_all(&mut writer, "Publish", (BACKLOG_BYTES / MESSAGE_BYTES) as usize, publish).await;

    let carried = || lines.iter().map(|line| line.downloaded() + line.uploaded()).sum::<u64>();
    let mut replaced = carried();
    cluster.restart(late).await;
    // The follower stays behind until every server has reported it.
    let keep_behind = async {
        loop {
            replaced += MESSAGE_BYTES;
            let has_carried =
                || (carried() >= replaced).then_some(()).ok_or_else(|| cluster.log(late));
            settles("the link carries a message", async || has_carried()).await;
            write_all(&mut writer, "Publish", 1, publish).await;
        }
    };
    let catching_up = format!("Server {late} is catching up");
    tokio::select! {
        () = keep_behind => {}
        () = wait_for_health(&cluster, "degraded", &catching_up) => {}
    }
    wait_for_health(&cluster, "healthy", "3 of 3").await;
}
