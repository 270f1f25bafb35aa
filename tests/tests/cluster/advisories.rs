//! Advisories between real servers (R31b). The state machines' tests cover what follows from them.

use rollcall_tests::{
    cluster::Cluster,
    http,
    wire::{Client, eventually},
};
use serde_json::json;

/// The slower heartbeat exceeds the tests' default of two minutes.
const FLAGS: &[&str] = &[
    "--session-grace-ms=100",
    "--max-heartbeat-ms=240s",
    "--log",
    "info,rollcall_server::service::advisories=debug",
];

#[tokio::test]
async fn a_slow_heartbeat_keeps_the_session_of_a_frozen_server_and_every_status_says_so() {
    let mut cluster = Cluster::with(3, FLAGS).await;
    let frozen = cluster.others(cluster.leader().await)[0];
    let others = cluster.others(frozen);
    let mut ann = Client::new(cluster.server(frozen)).await;
    let welcome = ann.call("Hello", json!({ "heartbeat_ms": 240_000 })).await;
    for id in &others {
        cluster.server(*id).wait_for_log("heartbeat_s: 240").await;
    }

    cluster.stop(frozen).await;
    for id in &others {
        eventually("the status reports the postponement", async || {
            let status = http::get_as_operator(cluster.server(*id), "/v1/status").await.text();
            if status.contains("expiry_postponed") { Ok(()) } else { Err(status) }
        })
        .await;
    }

    let mut ann = Client::with_id(cluster.server(others[0]), ann.id()).await;
    eventually("the session resumes", async || {
        let reply = ann.request("Hello", json!({ "session": welcome["session"] })).await;
        if reply["payload"]["resumed"] == true { Ok(()) } else { Err(reply.to_string()) }
    })
    .await;
}

#[tokio::test]
async fn a_drain_is_announced_to_the_other_servers() {
    let cluster = Cluster::with(3, FLAGS).await;
    let draining = cluster.server(1);
    // A server without clients would exit before its announcement is certain to have arrived.
    let mut clients = Vec::new();
    for _ in 0..3 {
        clients.push(Client::new(draining).await);
    }

    let key = format!("Authorization: Bearer {}\r\n", http::operator_key(draining).await);
    let response = http::request(draining, "POST", "/drain?over_ms=600000", &key).await;
    assert!(response.status < 300, "{}", response.text());
    for id in cluster.others(1) {
        cluster.server(id).wait_for_log("is_closing: true").await;
    }
}

#[tokio::test]
async fn a_slow_shutdown_is_announced() {
    let cluster = Cluster::with(3, FLAGS).await;
    let stopping = cluster.server(1);
    // The server waits for this client's side of the closing handshake.
    let mut silent = Client::new(stopping).await;
    silent.call("Hello", json!({})).await;

    stopping.terminate();
    // It may exit before the others have its advisory, so only its own copy is certain.
    stopping.wait_for_log("is_closing: true").await;
}
