//! Measures the cost of storing the state on disk.

use std::{
    fs,
    os::unix::fs::{FileExt as _, MetadataExt as _},
    path::PathBuf,
    time::Duration,
};

use rollcall_tests::{
    cluster::Cluster,
    http::Metrics,
    roaming::Place,
    server::{Keeps, Server},
};
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::{
    bench::{Found, NUMBERS, ONE_CLIENT, USERS, bench},
    client::first_answer,
    outage::ms,
};

/// Compares a server on disk with one in memory: sequence numbers, joins and leaves, and the latency of one client.
pub(crate) async fn against_memory(run: usize) -> Vec<f64> {
    let clusters =
        [Cluster::direct(1, Keeps::Memory).await, Cluster::direct(1, Keeps::OnDisk).await];
    let servers = clusters.each_ref().map(|cluster| vec![cluster.url(1)]);
    let mut values = Vec::new();
    for load in [NUMBERS, USERS] {
        let [memory, disk] = in_turn(run, &servers, load).await.map(|found| found.per_second);
        values.extend([memory, disk, disk / memory]);
    }
    let [memory, disk] = in_turn(run, &servers, ONE_CLIENT).await.map(|found| found.p50);
    let appended = append();
    values.extend([memory, disk, appended, disk / (memory + appended)]);
    values
}

/// Runs a load against each of two clusters, reversing their order in every other run.
async fn in_turn(run: usize, servers: &[Vec<String>], load: &str) -> [Found; 2] {
    for servers in servers {
        // Warm up.
        bench(servers, &format!("{load} --seconds 1")).await;
    }
    let mut found = [Found::default(); 2];
    for which in [run % 2, 1 - run % 2] {
        // Let the servers finish background work from the previous load.
        sleep(Duration::from_millis(500)).await;
        found[which] = bench(&servers[which], &format!("{load} --seconds 3")).await;
    }
    found
}

/// The median time to append 4 KiB to a file and `fdatasync` it, in milliseconds.
fn append() -> f64 {
    let file = tempfile::tempfile().expect("the folder is writable");
    file.write_all_at(&[0; BLOCKS * BLOCK], 0).expect("the disk has room");
    file.sync_all().expect("the disk takes it");
    let mut took = Vec::new();
    for block in 0..BLOCKS {
        let begun = Instant::now();
        file.write_all_at(&[1; BLOCK], (block * BLOCK) as u64).expect("the disk has room");
        file.sync_data().expect("the disk takes it");
        took.push(begun.elapsed());
    }
    took.sort_unstable();
    ms(took[BLOCKS / 2])
}

/// With a million users, measures the effect of a snapshot on request latency, the peak disk usage and the restart
/// time.
pub(crate) async fn million_users() -> Vec<f64> {
    // A long grace period keeps users registered after their connections close.
    let mut server = Server::keeping(Keeps::OnDisk, &["--session-grace-ms", "3600000"]);
    let servers = [server.url()];
    bench(&servers, "--workload lookup --users 1000000 --connections 128 --seconds 1").await;
    let mut folder = Folder { path: server.data_dir(), most: 0, longest: 0 };
    let mut values = Vec::new();
    for load in [NUMBERS, ONE_CLIENT] {
        let load = format!("{load} --seconds 1");
        folder.snapshot_begins(&servers).await;
        let with = bench(&servers, &load).await.p99;
        let without = loop {
            let last = folder.is_quiet().await;
            let found = bench(&servers, &load).await;
            if folder.snapshots() == last {
                break found.p99;
            }
        };
        values.extend([without, with, with / without]);
    }
    folder.snapshot_begins(&servers).await;
    values.push(folder.most as f64 / (4 * folder.longest.max(64 << 20) + (32 << 20)) as f64);
    server.kill9();
    let begun = Instant::now();
    server.begin_again();
    let place = Place { id: server.id(), address: server.address() };
    first_answer(place, "GetUserAddress", &json!({ "usernames": ["nobody"] })).await;
    values.push(ms(begun.elapsed()));
    let users = Metrics::of(&server).await.value("rollcall_directory_users");
    assert!(users >= 1e6, "only {users} users are there");
    values
}

/// Polls a server's data directory for snapshots and disk usage.
#[derive(Debug)]
struct Folder {
    path: PathBuf,
    /// The peak disk usage of the directory, in bytes. The next field is the size of the largest snapshot.
    most: u64,
    longest: u64,
}

impl Folder {
    /// Requests sequence numbers until the journal is long enough to trigger a snapshot.
    async fn snapshot_begins(&mut self, servers: &[String]) {
        let last = self.is_quiet().await;
        let begins = async {
            while self.snapshots().last() <= last.last() {
                sleep(POLL).await;
            }
        };
        tokio::select! {
            _ = bench(servers, "--workload sequence --seconds 300") => panic!("no snapshot came"),
            () = begins => {}
        }
    }

    /// Waits until no snapshot is being written, and returns the name of the existing one, if any.
    async fn is_quiet(&mut self) -> Vec<String> {
        loop {
            let snapshots = self.snapshots();
            if snapshots.len() <= 1 {
                return snapshots;
            }
            sleep(POLL).await;
        }
    }

    /// Returns the sorted names of the snapshot files and updates the peak sizes. There are several files while a
    /// snapshot is being written.
    fn snapshots(&mut self) -> Vec<String> {
        let (mut snapshots, mut room) = (Vec::new(), 0);
        for entry in fs::read_dir(&self.path).expect("the server has a folder").flatten() {
            // The server may delete a file at any time.
            let Ok(metadata) = entry.metadata() else { continue };
            room += metadata.blocks() * 512;
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.starts_with("snapshot-") {
                self.longest = self.longest.max(metadata.len());
                snapshots.push(name);
            }
        }
        self.most = self.most.max(room);
        snapshots.sort_unstable();
        snapshots
    }
}

const POLL: Duration = Duration::from_millis(5);
const BLOCK: usize = 4096;
/// The number of appended blocks, 4 MiB in total.
const BLOCKS: usize = 1024;
