//! Measures the latency of other clients while a server is drained of thousands of clients, and while those
//! reconnect.

use std::{ops::Range, process::Stdio, time::Duration};

use futures::{StreamExt as _, future::join_all, stream};
use rollcall_client::{Client, Room};
use rollcall_tests::{
    cluster::Cluster, command::Running, crowd::urls, http::Metrics, process::sockets_for,
    server::Keeps, setting, wire::eventually,
};
use tokio::{
    io::{AsyncReadExt as _, stdin},
    process::{Child, Command},
};

use crate::others::ask_now_and_then;

/// Drains the leader and restarts it. Returns the number of clients, the p99 before, and the relative p99 during
/// and after the drain.
pub(crate) async fn measure() -> Vec<f64> {
    sockets_for(CLIENTS, 1);
    let mut cluster = Cluster::direct(3, Keeps::OnDisk).await;
    let room = Metrics::of(cluster.server(1)).await.value("rollcall_connections_limit") as u64;
    let size = setting("ROLLCALL_DRAINED", CLIENTS).min(room - SPARE);
    let seeds = urls(&cluster);
    let parts = (0..size).step_by(PART as usize).map(|first| first..size.min(first + PART));
    let crowd = join_all(parts.map(|part| begin(&seeds, part))).await;
    let drained = cluster.leader().await;
    are_linked(&cluster, drained, size).await;
    let others = cluster.others(drained);
    ask_now_and_then(&cluster, &others, WARM).await;
    let before = ask_now_and_then(&cluster, &others, CALM).await;

    // Scale the duration so that a smaller crowd is drained at the same rate as the full one.
    let over = OVER * size as u32 / CLIENTS as u32;
    let (url, over_ms) = (cluster.url(drained), format!("{}ms", over.as_millis()));
    let command = Running::start(&["drain", "--over", &over_ms, "--server", &url]);
    let during = ask_now_and_then(&cluster, &others, over).await;
    assert_eq!(command.finished().await.code, Some(0), "it was drained");
    assert!(cluster.exited(drained).await.success(), "it ended well");

    cluster.restart(drained).await;
    let after = ask_now_and_then(&cluster, &others, over).await;
    are_linked(&cluster, drained, size).await;
    drop(crowd);
    vec![size as f64, before, during / before, after / before]
}

/// Starts a child process with a share of the clients, and waits until they have all joined. A single process may
/// not open enough sockets for all clients.
async fn begin(seeds: &[String], part: Range<u64>) -> Child {
    let program = std::env::current_exe().expect("a program knows its own path");
    let mut command = Command::new(program);
    command.args(["--crowd", &format!("{},{},{}", part.start, part.end, seeds.join(","))]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
    let mut process = command.spawn().expect("it runs already");
    let said = process.stdout.as_mut().expect("it is piped").read_u8().await;
    said.expect("all of them are served");
    process
}

/// The child process: keeps its clients idle in rooms of ten until standard input closes.
pub(crate) async fn be_there(who_and_where: &str) {
    sockets_for(PART, SOCKETS_EACH);
    let mut parts = who_and_where.split(',');
    let mut number = || parts.next().and_then(|it| it.parse().ok()).expect("a number");
    let people: Range<u64> = number()..number();
    let seeds: Vec<_> = parts.collect();
    let come = async |person: u64| {
        let client = loop {
            let client = Client::builder().servers(seeds.clone()).timeout(PATIENCE).connect().await;
            // Retry, because connecting may time out on a busy machine.
            if let Ok(client) = client {
                break client;
            }
        };
        let room = client.join(&format!("room-{}", person / 10), &format!("person-{person}"));
        let room = room.await.expect("it is let in");
        (client, room)
    };
    let there: Vec<(Client, Room)> =
        stream::iter(people).map(come).buffer_unordered(AT_ONCE).collect().await;
    rollcall_tests::say("");
    // A read error also ends the wait.
    let _ = stdin().read_u8().await;
    drop(there);
}

/// Waits until server `id` has at least `size` connections.
async fn are_linked(cluster: &Cluster, id: u64, size: u64) {
    eventually("all are linked", async || {
        let links = Metrics::of(cluster.server(id)).await.value("rollcall_connections") as u64;
        if links >= size { Ok(()) } else { Err(format!("{links} of {size}")) }
    })
    .await;
}

const CLIENTS: u64 = 20_000;
/// Clients per child process.
const PART: u64 = 5_000;
/// Each client connects to all three servers.
const SOCKETS_EACH: u64 = 3;
/// Connections left free on each server for other clients.
const SPARE: u64 = 100;
const AT_ONCE: usize = 8;
const PATIENCE: Duration = Duration::from_secs(60);
const WARM: Duration = Duration::from_secs(5);
const CALM: Duration = Duration::from_secs(20);
/// The duration of the drain, and of the reconnection phase after it.
const OVER: Duration = Duration::from_secs(60);
