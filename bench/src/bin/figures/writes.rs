//! Measures how a server's CPU time per write depends on the number of registered users.

use rollcall_tests::server::{Server, StorageMode};

use crate::users::{USERS_PER_SESSION, Workload, cost, register, run_workload};

/// Compares the cost of a write with 5,000 and with 1,000,000 registered users. The servers take turns under load.
pub(crate) async fn by_directory_size() -> Vec<f64> {
    // A long grace period keeps users registered after their connections close.
    let start = || Server::with_storage(StorageMode::Memory, &["--session-grace-ms", "3600000"]);
    let servers = [start(), start()];
    for (server, users) in servers.iter().zip([5_000, 1_000_000]) {
        register(server, 0..users, USERS_PER_SESSION).await;
    }
    let mut outcomes = [Vec::new(), Vec::new()];
    for round in 0..=ROUNDS {
        for (server, outcomes) in servers.iter().zip(&mut outcomes) {
            outcomes.push(run_workload(server, Workload::Churn, round).await);
        }
    }
    // The first round is a warm-up.
    let [few, many] = outcomes.map(|outcomes| cost(&outcomes[1..]));
    vec![few, many, many / few]
}

/// Measured rounds per server.
const ROUNDS: u64 = 5;
