//! Tests that the limits on connections, requests and memory apply to polling clients.

use rollcall_tests::{
    http::{self, Connection, Metrics},
    server::{Server, StorageMode},
    wire::{Client, eventually},
};
use serde_json::json;

use super::{GAUGE, Polled, parts, post};

const TRUST: &str = "--trust-proxy=127.0.0.0/8";
const ANN: &str = "X-Forwarded-For: 203.0.113.7\r\n";

fn start(flags: &[&str]) -> Server {
    Server::with_storage(StorageMode::Memory, flags)
}

#[tokio::test]
async fn connections_and_waiting_polls_count_toward_max_connections() {
    let server = start(&["--max-connections=2"]);
    let mut link = Polled::open(&server, "").await;
    // A poll that finds the limit reached ends early, so it is repeated.
    let (via, body) = (link.via, link.body(25_000, b""));
    let polling = async {
        loop {
            parts(&post(via, "", &body).await);
        }
    };
    let is_full = eventually("the poll takes the second place", async || {
        let status = http::upgrade(&server, "").await.status;
        let metrics = Metrics::of(&server).await;
        let found = (status, metrics.value("rollcall_connections"));
        if found == (503, 1.0) { Ok(()) } else { Err(format!("{found:?}")) }
    });
    tokio::select! { () = is_full => {}, never = polling => never }
    eventually("the place is free again", async || match post(via, "", b"open").await.status {
        200 => Ok(()),
        status => Err(status.to_string()),
    })
    .await;
    assert_eq!(post(via, "", b"open").await.status, 503);
    assert_eq!(link.call("Ping", json!({})).await["type"], "Pong");
}

#[tokio::test]
async fn each_connection_counts_toward_its_address() {
    let server = start(&[TRUST, "--address-connections=2"]);
    let mut connection = Connection::open(&server).await;
    for expected in [200, 200, 429] {
        assert_eq!(connection.send("POST /ws", ANN, "open").await.status, expected);
    }
    let mut bob = Polled::open(&server, "X-Forwarded-For: 203.0.113.8\r\n").await;
    assert_eq!(bob.call("Hello", json!({})).await["payload"]["observed"]["ip"], "203.0.113.8");
}

#[tokio::test]
async fn waits_and_forwards_behind_a_proxy_count_toward_the_address() {
    let server = start(&[TRUST, "--address-connections=1"]);
    let link = Polled::open(&server, ANN).await;
    let elsewhere = format!("77.{} 0 0 0\n", "0".repeat(32)).into_bytes();
    for (headers, body, status) in [
        (ANN, link.body(0, b""), 200),
        (ANN, link.body(1, b""), 429),
        (ANN, elsewhere.clone(), 429),
        ("X-Forwarded-For: 203.0.113.8\r\n", elsewhere, 410),
    ] {
        assert_eq!(post(link.via, headers, &body).await.status, status);
    }
}

#[tokio::test]
async fn only_opens_and_refusals_count_as_requests() {
    let server = start(&[TRUST, "--address-requests-s=1"]);
    let link = Polled::open(&server, ANN).await;
    let unknown = format!("{}.{} 0 0 0\n", server.id(), "0".repeat(32));
    for body in [unknown.as_bytes(), b"open"] {
        eventually("the address is limited", async || {
            match post(link.via, ANN, body).await.status {
                429 => Ok(()),
                status => Err(status.to_string()),
            }
        })
        .await;
    }
    for _ in 0..10 {
        parts(&post(link.via, ANN, &link.body(0, b"")).await);
    }
}

#[tokio::test]
async fn unread_output_is_bounded_and_counts_toward_the_buffer_budget() {
    let server = start(&["--buffer-bytes=1MiB", "--link-queue-bytes=16MiB"]);
    let (mut slow, mut writer) = (Polled::open(&server, "").await, Client::new(&server).await);
    for _ in 0..64 {
        slow.call("Subscribe", json!({ "usernames": ["ann"] })).await;
    }
    // Each update is a little more output than a pipe holds.
    let mut port = 0;
    let mut update = async || {
        port += 1;
        let meta = json!({ "k": "x".repeat(1000) });
        let ann = json!({ "username": "ann", "ip": "192.0.2.1", "port": port, "meta": meta });
        writer.call("ConnectUser", ann).await;
    };
    update().await;
    eventually("the pipe is full", async || {
        let response = post(slow.via, "", &slow.body(0, b"")).await;
        let length = if response.status == 503 { 0 } else { parts(&response).2.len() };
        if length == 64 * 1024 { Ok(()) } else { Err(length.to_string()) }
    })
    .await;
    Metrics::wait_for(&server, "rollcall_buffered_bytes", |bytes| bytes >= 65_536.0).await;
    let limited = "rollcall_limited_total{limit=\"buffer_bytes\"}";
    eventually("the budget is exceeded", async || {
        update().await;
        let count = Metrics::of(&server).await.value(limited);
        if count > 0.0 { Ok(()) } else { Err("it is not".to_owned()) }
    })
    .await;
    Metrics::wait_for(&server, GAUGE, |count| count == 0.0).await;
    assert_eq!(post(slow.via, "", &slow.body(0, b"")).await.status, 410);
}
