//! The latency and the failures of messages on gateways whose store has a slow disk.

use std::time::Duration;

use futures::{FutureExt as _, future::join_all};
use rollcall_client::Client;
use rollcall_tests::{
    cluster::Cluster, etcd::Etcd, log_store::LogStore, postgres::Postgres, server::StorageMode,
    strace,
};
use tokio::time::{Instant, sleep_until};

use crate::{
    figure::{Figure, row},
    report::median,
};

pub(crate) const FIGURE: Figure = Figure {
    name: "store-slow-disk",
    description: "strace delays every fsync of the store by 200 ms. Three gateways have one client each, with default \
           settings. Together, the clients send 24 messages a second for 30 s, without waiting for responses.",
    rows: &[
        row("etcd: failed sends", "%").at_most(0.0),
        row("etcd: median send", "ms"),
        row("etcd: slowest send", "ms"),
        row("three etcd members: failed sends", "%").at_most(0.0),
        row("three etcd members: median send", "ms"),
        row("three etcd members: slowest send", "ms"),
        row("PostgreSQL: failed sends", "%").at_most(0.0),
        row("PostgreSQL: median send", "ms"),
        row("PostgreSQL: slowest send", "ms"),
    ],
    measure: |_| measure().boxed_local(),
};

async fn measure() -> Vec<f64> {
    let slow_disk = strace::injecting("fsync,fdatasync", "delay_enter=200000");
    let mut rows = Vec::new();
    for members in [1, 3] {
        rows.extend(send_messages(&Etcd::syncing(members, &slow_disk).await).await);
    }
    rows.extend(send_messages(&Postgres::syncing(&slow_disk).await).await);
    rows
}

async fn send_messages(store: &impl LogStore) -> [f64; 3] {
    let cluster = Cluster::of_gateways(&vec![store.address("it"); 3], StorageMode::Memory).await;
    let mut rooms = Vec::new();
    for id in 1..=3 {
        let client = Client::builder().servers([cluster.url(id)]).connect().await;
        let client = client.expect("the client connects");
        let room = client.join(&format!("room-{id}"), "ann").await.expect("the client joins");
        rooms.push(room);
    }
    let began = Instant::now();
    let sends = (0..SENDS).zip(rooms.iter().cycle()).map(|(number, room)| async move {
        let due = began + Duration::from_secs(1) * number / SENDS_PER_S;
        sleep_until(due).await;
        let result = room.send(number).await;
        (result.is_err(), due.elapsed().as_secs_f64() * 1e3)
    });
    let (failures, mut times_ms): (Vec<_>, Vec<_>) = join_all(sends).await.into_iter().unzip();
    times_ms.sort_by(f64::total_cmp);
    let failed = failures.into_iter().filter(|has_failed| *has_failed).count();
    [100.0 * failed as f64 / f64::from(SENDS), median(&times_ms), times_ms[times_ms.len() - 1]]
}

const SENDS_PER_S: u32 = 24;
const SENDS: u32 = 30 * SENDS_PER_S;
