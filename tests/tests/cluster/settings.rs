//! Changing cluster-wide settings with a rolling restart.

use rollcall_tests::{
    cluster::Cluster,
    wire::{Client, eventually, failed},
    witness::Witness,
};
use serde_json::json;

#[tokio::test]
async fn rolling_restart_changes_cluster_settings() {
    let mut cluster = Cluster::on_disk(3, &[]).await;
    let mut witness = Witness::start(cluster.endpoints()).await;
    // Restart the leader first, so that a server with the old settings leads for a while, and later one with the
    // new settings.
    let leader = cluster.leader().await;
    let turn: Vec<_> = std::iter::once(leader).chain(cluster.others(leader)).collect();
    for id in turn {
        cluster
            .restart_with(id, &["--session-grace-ms", "54321", "--max-registrations", "3"])
            .await;
        // If servers refused a peer with different settings, this server could not rejoin, and the next restart
        // would lose the quorum.
        cluster.wait_admitted(id).await;
        witness.wait_for_progress(&[1, 2, 3]).await;
    }
    for id in cluster.running() {
        eventually("the new settings count", async || {
            let mut client = Client::new(cluster.server(id)).await;
            match client.call("Hello", json!({})).await["session_grace_ms"].as_u64() {
                Some(54_321) => Ok(()),
                other => Err(format!("{other:?} at server {id}")),
            }
        })
        .await;
        // The background workload's three registrations already reach the new registration limit.
        let mut client = Client::new(cluster.server(id)).await;
        let payload = json!({ "username": "one-more", "ip": "192.0.2.1", "port": 1 });
        failed("overloaded", &client.request("ConnectUser", payload).await);
    }
    witness.finish(&[1, 2, 3]).await;
}
