//! Tests of moving the replicated state between the built-in cluster and etcd by backup and
//! restore. Also tests snapshot transfer between gateways.

use std::path::Path;

use rollcall_tests::{
    command::run_with,
    etcd::Etcd,
    server::{Server, StorageMode, new_directory},
    wire::{Client, eventually},
};
use serde_json::json;

use crate::gateways::{
    ALL, client_per_gateway, gateways,
    support::{FENCED, becomes_ready, spawn, start},
    wait_until_not_ready,
};

async fn run_ok(folder: &Path, arguments: &[&str]) {
    let finished = run_with(arguments, &[], folder).await;
    assert_eq!(finished.code, Some(0), "{arguments:?}: {}", finished.stderr);
}

/// Waits until a newly started server knows `ann`, and returns its next sequence number.
async fn next_number(server: &Server) -> u64 {
    let mut client = Client::new(server).await;
    eventually("the server has the restored user", async || {
        let reply = client.request("GetUserAddress", json!({ "usernames": ["ann"] })).await;
        let known = &reply["payload"]["users"][0]["addresses"][0]["port"];
        if *known == 7 { Ok(()) } else { Err(reply.to_string()) }
    })
    .await;
    client.call("GetSequenceNumber", json!({})).await["first"].as_u64().expect("a number")
}

#[tokio::test]
async fn a_backup_moves_a_directory_to_an_etcd_and_back() {
    let folder = new_directory();
    let folder = folder.path();
    let server = Server::with_long_timeouts();
    let mut client = Client::new(&server).await;
    client.register("ann", 7).await;
    let first = client.call("GetSequenceNumber", json!({ "count": 5 })).await["first"].clone();
    run_ok(folder, &["backup", "one", "--server", &server.url()]).await;
    run_ok(
        folder,
        &["restore", "--take-over", "--keep-tokens", "one", "--data-dir", "for-gateway"],
    )
    .await;

    let etcd = Etcd::start(1).await;
    let data = StorageMode::In(folder.join("for-gateway"));
    let gateway = start(&etcd.address("it"), data, &[]).await;
    // A later gateway gets the restored state from the first gateway, not from the log.
    let other = start(&etcd.address("it"), StorageMode::Memory, &[]).await;
    let number = next_number(&other).await;
    assert!(Some(number) >= first.as_u64().map(|first| first + 5), "{number} after {first}");
    assert!(next_number(&gateway).await > number);

    run_ok(folder, &["backup", "two", "--server", &gateway.url()]).await;
    run_ok(folder, &["restore", "--take-over", "--keep-tokens", "two", "--data-dir", "for-server"])
        .await;
    let server = Server::with_storage(StorageMode::In(folder.join("for-server")), &[]);
    assert!(next_number(&server).await > number + 1);
}

/// Before each restart the log is compacted, so the gateway depends on its own data directory.
#[tokio::test]
async fn new_gateway_gets_a_snapshot_and_keeps_it_across_restarts() {
    let etcd = Etcd::start(1).await;
    let store = etcd.address("it");
    let first = start(&store, StorageMode::Memory, &[]).await;
    let mut client = Client::new(&first).await;
    client.register("ann", 7).await;
    for _ in 0..1_100 {
        client.call("GetSequenceNumber", json!({})).await;
    }
    let mut other = start(&store, StorageMode::OnDisk, &[]).await;
    first.wait_for_log("sending a snapshot to another gateway").await;
    let mut number = next_number(&other).await;
    drop(first);
    for _ in 0..2 {
        other.terminate();
        other.exited().await;
        etcd.compact().await;
        other.begin_restart();
        becomes_ready(&mut other).await;
        let next = next_number(&other).await;
        assert!(next > number, "{next} after {number}");
        number = next;
    }
}

/// A stopped gateway stays listed until its lease ends, and its port still accepts connections.
#[tokio::test]
async fn new_gateway_replays_the_log_instead_of_downloading_from_a_silent_one() {
    let etcd = Etcd::start(1).await;
    let store = etcd.address("it");
    let first = start(&store, StorageMode::Memory, &[]).await;
    let mut client = Client::new(&first).await;
    client.register("ann", 7).await;
    for _ in 0..1_100 {
        client.call("GetSequenceNumber", json!({})).await;
    }

    first.stop().await;
    let other = start(&store, StorageMode::Memory, &[]).await;
    assert!(next_number(&other).await > 1_100);
    assert!(!other.log().contains("cannot load a snapshot"), "{}", other.log());
}

/// The restored state is not in the log, so a gateway that receives it from a peer must persist it.
#[tokio::test]
async fn gateway_persists_a_snapshot_received_from_another_gateway() {
    let folder = new_directory();
    let folder = folder.path();
    let server = Server::with_long_timeouts();
    let mut client = Client::new(&server).await;
    client.register("ann", 7).await;
    run_ok(folder, &["backup", "one", "--server", &server.url()]).await;
    run_ok(
        folder,
        &["restore", "--take-over", "--keep-tokens", "one", "--data-dir", "for-gateway"],
    )
    .await;

    let etcd = Etcd::start(1).await;
    let data = StorageMode::In(folder.join("for-gateway"));
    let first = start(&etcd.address("it"), data, &[]).await;
    let mut other = start(&etcd.address("it"), StorageMode::OnDisk, &[]).await;
    next_number(&other).await;
    let saved_path = other.data_dir().join("gateway");
    eventually("the state is saved", async || match saved_path.exists() {
        true => Ok(()),
        false => Err(format!("there is no {}", saved_path.display())),
    })
    .await;
    drop(first);
    other.begin_restart();
    becomes_ready(&mut other).await;
    next_number(&other).await;
}

/// After the log store has lost entries, an operator can restore a newer Rollcall backup instead of
/// running `rollcall resume`.
#[tokio::test]
async fn backup_recovers_a_directory_after_an_etcd_rollback() {
    let folder = new_directory();
    let folder = folder.path();
    let mut etcd = Etcd::start(1).await;
    let cluster = gateways(&etcd, StorageMode::Memory).await;
    let copy = etcd.backup().await;
    let mut ann = Client::new(cluster.server(1)).await;
    ann.register("ann", 7).await;
    run_ok(folder, &["backup", "it", "--server", &cluster.url(2)]).await;
    // Issue sequence numbers that the backup does not include.
    let first = ann.call("GetSequenceNumber", json!({ "count": 5 })).await["first"].as_u64();
    let clients = client_per_gateway(&cluster).await;
    etcd.restore(&copy).await;
    for (id, mut client) in ALL.into_iter().zip(clients) {
        cluster.server(id).wait_for_log(FENCED).await;
        wait_until_not_ready(cluster.server(id)).await;
        client.expect_close(4002).await;
    }

    run_ok(folder, &["restore", "--take-over", "--keep-tokens", "it", "--data-dir", "anew"]).await;
    drop(cluster);
    spawn(&etcd.address("it"), StorageMode::Memory, &[]).wait_for_log(FENCED).await;
    let data = StorageMode::In(folder.join("anew"));
    let gateway = start(&etcd.address("anew"), data, &[]).await;
    assert!(next_number(&gateway).await >= first.expect("a number") + 5);
    let mut again = Client::with_id(&gateway, ann.id()).await;
    again.skip_ids_to(ann.last_id());
    // Only the session that registered ann may unregister her, so the session was restored too.
    again.unregister("ann").await;
}
