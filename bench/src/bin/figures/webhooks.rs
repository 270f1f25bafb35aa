//! The cost of webhooks: write throughput with a healthy endpoint, and memory with a dead one.

use futures::FutureExt as _;
use rollcall_tests::{
    cluster::Cluster,
    crowd::urls,
    server::{StorageMode, new_directory},
    setting,
    webhooks::{Mode, Receiver, caught_up, status_when},
};

use crate::{
    bench::{PRESENCE_LOAD, bench},
    figure::{Figure, row},
};

pub(crate) const HEALTHY: Figure = Figure {
    name: "webhook-healthy",
    description: "Two clusters of three servers on disk take turns under `rollcall bench --workload connect`. One of \
           them delivers every join and leave to a webhook receiver on the same machine.",
    rows: &[
        row("writes without a webhook", "/s"),
        row("writes with a webhook", "/s"),
        row("with / without", "").at_least(0.85),
        row("largest lag at the end of a turn", "ms"),
    ],
    measure: |_| healthy().boxed_local(),
};

pub(crate) const DEAD: Figure = Figure {
    name: "webhook-dead",
    description: "The same load while the receiver refuses connections, until the backlog has dropped as many events as \
           it holds. Memory is the mean resident size of a cluster's servers. ROLLCALL_BACKLOG_MIB sets the \
           limit (default 64).",
    rows: &[
        row("memory without a webhook", "MiB"),
        row("memory with a dead webhook", "MiB"),
        row("difference / backlog limit", "").at_most(1.0),
        row("writes: with / without", ""),
    ],
    measure: |_| dead().boxed_local(),
};

async fn healthy() -> Vec<f64> {
    let receiver = Receiver::start(Mode::Discard);
    let [plain, hooked] = clusters(&receiver.table("app", EVENTS)).await;
    let (mut without, mut with, mut lag) = (0.0, 0.0, 0.0_f64);
    for _ in 0..TURNS {
        without += load(&plain).await / f64::from(TURNS);
        with += load(&hooked).await / f64::from(TURNS);
        let status = status_when(hooked.server(1), "app", |_| true).await;
        lag = lag.max(status["lag_ms"].as_f64().expect("a number"));
        assert_eq!(caught_up(hooked.server(1), "app").await["dropped_events"], 0);
    }
    vec![without, with, with / without, lag]
}

async fn dead() -> Vec<f64> {
    let (receiver, limit_mib) = (Receiver::start(Mode::Down), setting("ROLLCALL_BACKLOG_MIB", 64));
    let table = format!("{}backlog_bytes = {}", receiver.table("app", EVENTS), limit_mib << 20);
    let [plain, hooked] = clusters(&table).await;
    let (mut plain_writes, mut hooked_writes) = (0.0, 0.0);
    loop {
        plain_writes += load(&plain).await;
        hooked_writes += load(&hooked).await;
        let status = status_when(hooked.server(1), "app", |_| true).await;
        if status["dropped_events"].as_u64() > status["backlog_events"].as_u64() {
            break;
        }
    }
    let [without, with] = [&plain, &hooked].map(|cluster| {
        (1..=3).map(|id| cluster.server(id).resident_kib()).sum::<u64>() as f64 / 3.0 / 1024.0
    });
    vec![without, with, (with - without) / limit_mib as f64, hooked_writes / plain_writes]
}

/// Starts two clusters: one without webhooks, and one with this TOML table of webhooks.
async fn clusters(table: &str) -> [Cluster; 2] {
    let directory = new_directory();
    let file = directory.path().join("webhooks.toml");
    std::fs::write(&file, table).expect("the directory is writable");
    let mut hooked = Cluster::direct(3, StorageMode::OnDisk).await;
    for id in 1..=3 {
        hooked.server_mut(id).add_flags(&[&format!("--webhooks={}", file.display())]);
    }
    hooked.restart_all(&[1, 2, 3]).await;
    hooked.wait_ready().await;
    caught_up(hooked.server(1), "app").await;
    [Cluster::direct(3, StorageMode::OnDisk).await, hooked]
}

/// Runs a presence workload for two seconds and returns the writes per second.
async fn load(cluster: &Cluster) -> f64 {
    bench(&urls(cluster), &format!("{PRESENCE_LOAD} --seconds 2")).await.per_second
}

const EVENTS: &[&str] = &["user.connected", "user.updated", "user.disconnected"];
const TURNS: u32 = 4;
