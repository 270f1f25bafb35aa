//! What it costs to keep the state on disk.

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

/// Measures two sets of servers one after the other, the second one first in every other run.
async fn in_turn(run: usize, servers: &[Vec<String>], load: &str) -> [Found; 2] {
    for servers in servers {
        // So that all is in place.
        bench(servers, &format!("{load} --seconds 1")).await;
    }
    let mut found = [Found::default(); 2];
    for which in [run % 2, 1 - run % 2] {
        // Servers finish what they do after load.
        sleep(Duration::from_millis(500)).await;
        found[which] = bench(&servers[which], &format!("{load} --seconds 3")).await;
    }
    found
}

/// How long the disk takes to append 4 KiB and sync them (fdatasync), the median in milliseconds.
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

/// What requests feel of a snapshot with a million users, how much room it all takes, and how long a start
/// takes then.
pub(crate) async fn million_users() -> Vec<f64> {
    // Users outlive the links that registered them.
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

/// A server's data folder, at which is looked again and again.
#[derive(Debug)]
struct Folder {
    path: PathBuf,
    /// The most room it took, and the longest snapshot, bytes.
    most: u64,
    longest: u64,
}

impl Folder {
    /// Has numbers handed out until the journal is so long that a snapshot is begun.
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

    /// Waits until no snapshot is being written, and says which is there.
    async fn is_quiet(&mut self) -> Vec<String> {
        loop {
            let snapshots = self.snapshots();
            if snapshots.len() <= 1 {
                return snapshots;
            }
            sleep(POLL).await;
        }
    }

    /// The names of the snapshots in order: more than one while one is written.
    fn snapshots(&mut self) -> Vec<String> {
        let (mut snapshots, mut room) = (Vec::new(), 0);
        for entry in fs::read_dir(&self.path).expect("the server has a folder").flatten() {
            // A file may go at any time.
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
/// How often it is appended: 4 MiB.
const BLOCKS: usize = 1024;
