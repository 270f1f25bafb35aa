//! Measures the servers' CPU time per write, by directory size, number of unrelated subscriptions and cluster size.

use futures::future::join_all;
use rollcall_tests::{
    cluster::Cluster,
    server::{Server, StorageMode},
    wire::Client,
};
use serde_json::json;

use crate::users::{USERS_PER_SESSION, Workload, cost, register, run_workload};

/// Compares the cost of a write with 5,000 and with 1,000,000 registered users.
pub(crate) async fn by_directory_size() -> Vec<f64> {
    // A long grace period keeps users registered after their connections close.
    let start = || Server::with_storage(StorageMode::Memory, &["--session-grace-ms", "3600000"]);
    let servers = [start(), start()];
    for (server, users) in servers.iter().zip([5_000, 1_000_000]) {
        register(server, 0..users, USERS_PER_SESSION).await;
    }
    let [few, many] = in_turn([&[&servers[0]], &[&servers[1]]]).await;
    vec![few, many, many / few]
}

/// Compares the cost of a write with no subscriptions and with 10,000 that do not match it.
pub(crate) async fn with_unrelated_subscriptions() -> Vec<f64> {
    let servers = [
        Server::with_storage(StorageMode::Memory, &[]),
        Server::with_storage(StorageMode::Memory, &[]),
    ];
    let subscribe = async |number| {
        let mut client = Client::new(&servers[1]).await;
        for other in 0..SUBSCRIPTIONS / SUBSCRIBERS / 2 {
            let name = format!("nobody-{number}-{other}");
            client.call("Subscribe", json!({ "usernames": [name] })).await;
            client.call("Subscribe", json!({ "prefix": name })).await;
        }
        client
    };
    let _subscribers = join_all((0..SUBSCRIBERS).map(subscribe)).await;
    let [without, with] = in_turn([&[&servers[0]], &[&servers[1]]]).await;
    vec![without, with, with / without]
}

/// Measures the total CPU time per write in clusters of one, three and five servers.
pub(crate) async fn by_servers() -> Vec<f64> {
    let clusters = join_all([1, 3, 5].map(|size| Cluster::direct(size, StorageMode::Memory))).await;
    let all = |at: usize| (1..=[1, 3, 5][at]).map(|id| clusters[at].server(id)).collect::<Vec<_>>();
    let [one, three, five] = in_turn([&all(0), &all(1), &all(2)]).await;
    vec![one, three, five, (five - three) / (three - one)]
}

/// Returns each cluster's CPU time per write, in microseconds. The clusters take turns under load.
async fn in_turn<const N: usize>(clusters: [&[&Server]; N]) -> [f64; N] {
    let mut outcomes = clusters.map(|_| Vec::new());
    for round in 0..=ROUNDS {
        for (servers, outcomes) in clusters.iter().zip(&mut outcomes) {
            let outcome = run_workload(servers, Workload::Churn, round).await;
            // The first round is a warm-up.
            if round > 0 {
                outcomes.push(outcome);
            }
        }
    }
    outcomes.map(|outcomes| cost(&outcomes))
}

/// Measured rounds per cluster.
const ROUNDS: u64 = 5;
const SUBSCRIBERS: usize = 100;
/// The total over all subscribers.
const SUBSCRIPTIONS: usize = 10_000;
