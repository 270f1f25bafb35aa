//! Measures the cost of message retention and fan-out, and the effect of a busy room on unrelated clients.

use std::{
    fs,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::future::join_all;
use rollcall_tests::{
    cluster::Cluster,
    roaming::ServerEndpoint,
    server::{Server, StorageMode},
    wire::Client,
};
use rustix::process::setpriority_process;
use serde_json::json;
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep},
};

use crate::{bench::bench, client::request_until_served, outage::ms, probe::probe_p99};

/// Roughly the maximum message size.
const TEXT_BYTES: usize = 16_000;
/// The number of messages that fill a room's history. `ROOMS` full rooms reach the total retention limit.
const MESSAGES_PER_ROOM: usize = 66;
const ROOMS: usize = 66;
/// Messages per sender, just within the burst of the rate limit.
const BURST: usize = 198;
const SENDERS: usize = 50;
/// The duration of each latency measurement.
const TIME: Duration = Duration::from_secs(4);
const BURST_LIMIT: u64 = 200;
const ROOM_SIZES: [u32; 3] = [10, 1000, 9000];
const SECONDS: f64 = 5.0;
const SHUTDOWN: Duration = Duration::from_secs(1);

/// Measures the memory, disk usage and restart time of a server with no retained messages, and then with a full
/// history.
pub(crate) async fn retention() -> Vec<f64> {
    let mut server = Server::with_storage(StorageMode::OnDisk, &["--session-grace-ms", "3600000"]);
    let mut values = footprint_and_restart(&mut server).await;
    let text = "x".repeat(TEXT_BYTES);
    let senders = (0..ROOMS * MESSAGES_PER_ROOM / BURST).map(|sender| {
        let (server, text) = (&server, &text);
        async move {
            let mut client = Client::new(server).await;
            for n in 0..BURST {
                let name = format!("room-{}/ann", (sender * BURST + n) / MESSAGES_PER_ROOM);
                if n % MESSAGES_PER_ROOM == 0 {
                    client.register(&name, 1).await;
                }
                client.call("SendMessage", json!({ "username": name, "data": text })).await;
            }
        }
    });
    join_all(senders).await;
    values.extend(footprint_and_restart(&mut server).await);
    values
}

/// Returns the server's memory (MiB), the size of its data directory (MiB), and the time from a restart after
/// SIGKILL to the first response (ms).
async fn footprint_and_restart(server: &mut Server) -> Vec<f64> {
    let memory = server.resident_kib() as f64 / 1024.0;
    let dir = bytes_of(&server.data_dir()) as f64 / f64::from(1 << 20);
    server.kill9();
    let started = Instant::now();
    server.begin_restart();
    let endpoint = ServerEndpoint { id: server.id(), address: server.address() };
    request_until_served(endpoint, "GetUserAddress", &json!({ "usernames": ["nobody"] })).await;
    vec![memory, dir, ms(started.elapsed())]
}

fn bytes_of(dir: &Path) -> u64 {
    let files = fs::read_dir(dir).expect("the server has a folder").flatten();
    files.filter_map(|file| Some(file.metadata().ok()?.len())).sum()
}

/// Measures the latency of unrelated clients, and counts leader changes, while many clients publish to one room at
/// the rate limit. The senders run at the lowest CPU priority, as if they had their own machines.
pub(crate) async fn busy_room() -> Vec<f64> {
    let cluster = Cluster::direct(3, StorageMode::Memory).await;
    probe_p99(&cluster, &[1, 2, 3], TIME).await;
    let baseline = probe_p99(&cluster, &[1, 2, 3], TIME).await;
    let epoch = async || cluster.status(1).await.expect("it answers")["epoch"].as_u64();
    let (before, sent) = (epoch().await, Arc::new(AtomicU64::new(0)));
    let mut sender_runtime = tokio::runtime::Builder::new_multi_thread();
    // Lowering the priority needs no privileges.
    sender_runtime.worker_threads(2).on_thread_start(|| _ = setpriority_process(None, 19));
    let sender_runtime = sender_runtime.enable_all().build().expect("there are threads");
    for sender in 0..SENDERS {
        let mut client = Client::new(cluster.server(sender as u64 % 3 + 1)).await;
        let name = format!("hall/speaker-{sender}");
        client.register(&name, 1).await;
        sender_runtime.spawn(send_forever(client, name, Arc::clone(&sent)));
    }
    let first = probe_p99(&cluster, &[1, 2, 3], TIME).await;
    // Wait until the senders have used up their bursts and are held to the sustained rate.
    while sent.load(Ordering::Relaxed) < BURST_LIMIT * SENDERS as u64 {
        sleep(Duration::from_millis(10)).await;
    }
    let (started, until_then) = (Instant::now(), sent.load(Ordering::Relaxed));
    let later = probe_p99(&cluster, &[1, 2, 3], TIME).await;
    let rate = (sent.load(Ordering::Relaxed) - until_then) as f64 / started.elapsed().as_secs_f64();
    // Stop the senders before the servers, because an unanswered request would end this program.
    let ended = spawn_blocking(move || sender_runtime.shutdown_timeout(SHUTDOWN)).await;
    ended.expect("to end a runtime does not fail");
    let changes = epoch().await.zip(before).map_or(f64::NAN, |(now, before)| (now - before) as f64);
    vec![baseline, first / baseline, rate, later, later / baseline, changes]
}

/// Sends messages of the maximum size, each as soon as the previous one is acknowledged.
async fn send_forever(mut client: Client, name: String, sent: Arc<AtomicU64>) {
    let text = "x".repeat(TEXT_BYTES);
    loop {
        client.call("SendMessage", json!({ "username": name, "data": text })).await;
        sent.fetch_add(1, Ordering::Relaxed);
    }
}

/// Measures the CPU time per delivered message for each room size, and compares it with that of a presence event.
pub(crate) async fn fan_out() -> Vec<f64> {
    let mut values = Vec::new();
    for members in ROOM_SIZES {
        let server = Server::with_storage(StorageMode::Memory, &[]);
        let servers = [server.url()];
        let flags = format!("--connections {members} --in-flight 1 --seconds {SECONDS}");
        let mut costs = Vec::new();
        for workload in ["fanout", "chat"] {
            let before = server.cpu_time();
            let run = bench(&servers, &format!("--workload {workload} {flags}")).await;
            let cpu_us = (server.cpu_time() - before).as_secs_f64() * 1e6;
            costs.push((run.per_second, cpu_us / (run.per_second * SECONDS)));
        }
        let [(_, change), (deliveries, message)] = costs[..] else { unreachable!("there are two") };
        values.extend([deliveries, message, message / change]);
    }
    values
}
