//! Tests with servers whose round trips outlast the leader's lease (R19).

use std::time::Duration;

use futures::future::join_all;
use rollcall_tests::{cluster::Cluster, http::Metrics, slow_line::SlowLine, wire::eventually};
use serde_json::json;

use crate::cluster::requests::{LONG_GRACE, port_of, request_with_retries};

#[tokio::test]
async fn servers_200_ms_apart_serve_everything() {
    let mut cluster = Cluster::on_disk(3, &[]).await;
    for (one, other) in [(1, 2), (1, 3), (2, 3)] {
        let line = SlowLine::new(Duration::from_millis(200), 10_000_000);
        cluster.reconnect_over(one, other, &line).await;
    }
    // The new setting reaches `Welcome` although no server ever holds a lease again.
    for id in 1..=3 {
        cluster.restart_with(id, LONG_GRACE).await;
    }
    join_all((1..=3).map(async |id| {
        let name = format!("user-{id}");
        let user = json!({ "username": name, "ip": "192.0.2.1", "port": id });
        request_with_retries(&cluster, &[id], &name, 1, "ConnectUser", user).await;
        assert_eq!(port_of(cluster.server(id % 3 + 1), &name).await, Some(id));
        eventually("the leader's setting applies", async || {
            let welcome = request_with_retries(&cluster, &[id], &name, 2, "Hello", json!({})).await;
            (welcome["session_grace_ms"] == 120_000)
                .then_some(())
                .ok_or_else(|| welcome.to_string())
        })
        .await;
        cluster.wait_ready_of(id).await;
        Metrics::wait_for(cluster.server(id), "rollcall_available", |value| value == 1.0).await;
        assert_eq!(Metrics::of(cluster.server(id)).await.value("rollcall_read_lease"), 0.0);
    }))
    .await;
    eventually("a leader logs why it hands over", async || {
        let logs: String = (1..=3).map(|id| cluster.log(id)).collect();
        logs.contains("peers respond too slowly for a lease").then_some(()).ok_or(logs)
    })
    .await;
}
