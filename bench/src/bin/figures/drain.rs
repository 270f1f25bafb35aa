//! Measures the latency of other clients while a server is drained of thousands of clients, and while those
//! reconnect.

use std::{ops::Range, process::Stdio, time::Duration};

use futures::{StreamExt as _, future::join_all, stream};
use rollcall_client::{Client, Room};
use rollcall_tests::{
    cluster::Cluster, command::Running, crowd::urls, http::Metrics, process::sockets_for,
    server::StorageMode, setting, wire::eventually,
};
use tokio::{
    io::{AsyncReadExt as _, stdin},
    process::{Child, Command},
};

use crate::probe::probe_p99;

/// Drains the leader and restarts it. Returns the number of clients, the p99 before, and the relative p99 during
/// and after the drain.
pub(crate) async fn measure() -> Vec<f64> {
    sockets_for(CLIENTS, 1);
    let mut cluster = Cluster::direct(3, StorageMode::OnDisk).await;
    let room = Metrics::of(cluster.server(1)).await.value("rollcall_connections_limit") as u64;
    let size = setting("ROLLCALL_DRAINED", CLIENTS).min(room - SPARE);
    let seeds = urls(&cluster);
    let parts = (0..size)
        .step_by(CLIENTS_PER_PROCESS as usize)
        .map(|first| first..size.min(first + CLIENTS_PER_PROCESS));
    let crowd = join_all(parts.map(|part| spawn_crowd(&seeds, part))).await;
    let drained = cluster.leader().await;
    wait_for_connections(&cluster, drained, size).await;
    let others = cluster.others(drained);
    probe_p99(&cluster, &others, WARM_UP).await;
    let before = probe_p99(&cluster, &others, BASELINE_TIME).await;

    // Scale the duration so that a smaller crowd is drained at the same rate as the full one.
    let over = DRAIN_TIME * size as u32 / CLIENTS as u32;
    let (url, over_ms) = (cluster.url(drained), format!("{}ms", over.as_millis()));
    let command = Running::start(&["drain", "--over", &over_ms, "--server", &url]);
    let during = probe_p99(&cluster, &others, over).await;
    assert_eq!(command.finished().await.code, Some(0), "it was drained");
    assert!(cluster.exited(drained).await.success(), "it ended well");

    cluster.restart(drained).await;
    let after = probe_p99(&cluster, &others, over).await;
    wait_for_connections(&cluster, drained, size).await;
    drop(crowd);
    vec![size as f64, before, during / before, after / before]
}

/// Starts a child process with a share of the clients, and waits until they have all joined. A single process may
/// not open enough sockets for all clients.
async fn spawn_crowd(seeds: &[String], part: Range<u64>) -> Child {
    let program = std::env::current_exe().expect("a program knows its own path");
    let mut command = Command::new(program);
    command.args(["--crowd", &format!("{},{},{}", part.start, part.end, seeds.join(","))]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
    let mut process = command.spawn().expect("it runs already");
    let ready = process.stdout.as_mut().expect("it is piped").read_u8().await;
    ready.expect("all of them are served");
    process
}

/// The child process: keeps its clients idle in rooms of ten until standard input closes.
pub(crate) async fn run_crowd(spec: &str) {
    sockets_for(CLIENTS_PER_PROCESS, SOCKETS_EACH);
    let mut parts = spec.split(',');
    let mut number = || parts.next().and_then(|it| it.parse().ok()).expect("a number");
    let people: Range<u64> = number()..number();
    let seeds: Vec<_> = parts.collect();
    let connect_and_join = async |person: u64| {
        let client = loop {
            let client =
                Client::builder().servers(seeds.clone()).timeout(CONNECT_TIMEOUT).connect().await;
            // Retry, because connecting may time out on a busy machine.
            if let Ok(client) = client {
                break client;
            }
        };
        let room = client.join(&format!("room-{}", person / 10), &format!("person-{person}"));
        let room = room.await.expect("it is let in");
        (client, room)
    };
    let members: Vec<(Client, Room)> = stream::iter(people)
        .map(connect_and_join)
        .buffer_unordered(CONCURRENT_JOINS)
        .collect()
        .await;
    rollcall_tests::print_line("");
    // A read error also ends the wait.
    let _ = stdin().read_u8().await;
    drop(members);
}

/// Waits until server `id` has at least `size` connections.
async fn wait_for_connections(cluster: &Cluster, id: u64, size: u64) {
    eventually("all are linked", async || {
        let links = Metrics::of(cluster.server(id)).await.value("rollcall_connections") as u64;
        if links >= size { Ok(()) } else { Err(format!("{links} of {size}")) }
    })
    .await;
}

const CLIENTS: u64 = 20_000;
/// Clients per child process.
const CLIENTS_PER_PROCESS: u64 = 5_000;
/// Each client connects to all three servers.
const SOCKETS_EACH: u64 = 3;
/// Connections left free on each server for other clients.
const SPARE: u64 = 100;
const CONCURRENT_JOINS: usize = 8;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);
const WARM_UP: Duration = Duration::from_secs(5);
const BASELINE_TIME: Duration = Duration::from_secs(20);
/// The duration of the drain, and of the reconnection phase after it.
const DRAIN_TIME: Duration = Duration::from_secs(60);
