//! Servers whose memory or disk runs out: they warn first, refuse growth instead of being killed,
//! and restart.

mod growth;
mod limits;
mod restore;
mod visitors;

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use rollcall_tests::{
    api::{self, JSON},
    cluster::Cluster,
    command::run,
    disk::SmallDisk,
    http::{Metrics, get_as_operator},
    import::{entry, export_of, import},
    server::{Server, StorageMode, binary, new_directory, wrapped_command},
    tokens::sha256,
    wire::{Client, eventually},
};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::durability::assert_contains;

#[tokio::test]
async fn a_server_near_its_limit_refuses_only_growth_and_survives_a_restart() {
    let cgroup = Cgroup::new(LIMIT_MIB);
    let mut server = cgroup.start(&[]);
    server.wait_for_log("the memory budgets add up to").await;
    let message = json!({ "room": "chat", "data": "x".repeat(10_000) });
    for _ in 0..10 {
        post(&server, "/v1/messages", &message).await.unwrap();
    }

    let rooms = fill(&server).await;
    let metrics = Metrics::of(&server).await;
    assert_eq!(metrics.value("rollcall_memory_limit_bytes"), (LIMIT_MIB << 20) as f64);
    assert!(metrics.value(r#"rollcall_limited_total{limit="memory_guard"}"#) >= 1.0);
    let stored = metrics.value(r#"rollcall_state_bytes{prefix="*"}"#);
    assert!(stored > (LIMIT_MIB << 20) as f64 / 2.0, "refused at {stored} bytes");
    let status = status(&server).await;
    assert_eq!([&status["health"], &status["warnings"][0]["code"]], ["healthy", "low_memory"]);

    // These replacements exceed the free memory, so a restart could not hold all of them beside the
    // state.
    for room in 0..rooms / 2 {
        commit(&server, room, Some("b")).await.unwrap();
    }
    post(&server, "/v1/messages", &message).await.expect("the message evicts another");
    Client::new(&server).await.register("chat/ann", 1).await;

    server.restart();
    assert_eq!(first_letter(&server, rooms / 2 - 1).await, "b");
    assert_eq!(first_letter(&server, rooms - 1).await, "a");

    for room in 0..rooms / 2 {
        commit(&server, room, None).await.unwrap();
    }
    commit(&server, 0, Some("c")).await.expect("the deletions have made space");
    assert_eq!(self::status(&server).await["write_faults"], Value::Null);
}

#[tokio::test]
async fn a_deletion_or_a_higher_limit_lets_writes_resume() {
    let cgroup = Cgroup::new(LIMIT_MIB);
    let server = cgroup.start(&[]);
    let rooms = fill(&server).await;

    // A full server allows the size that its data had when it became full. That omits a write that
    // timed out on a slow disk and was applied later, so make it full again with none in flight.
    cgroup.resize(2 * LIMIT_MIB);
    wait_for_headline(&server, "Healthy").await;
    commit(&server, rooms, Some("a")).await.unwrap();
    cgroup.fit(&server, 0.805..0.82).await;
    wait_for_headline(&server, "Writes refused").await;

    // The history still holds the newest values, so their deletion frees nothing yet.
    commit(&server, rooms, None).await.unwrap();
    commit(&server, rooms, Some("b")).await.expect("it only takes the deleted values' place");
    let changes = json!([{ "room": "other", "key": "k", "set": "x".repeat(10_000) }]);
    let mut client = Client::new(&server).await;
    let error = client.refused("Commit", json!({ "changes": changes }), "overloaded").await;
    assert_eq!(error["reason"], "memory_full");

    cgroup.resize(2 * LIMIT_MIB);
    wait_for_headline(&server, "Healthy").await;
    commit(&server, rooms + 1, Some("a")).await.unwrap();
}

#[tokio::test]
async fn a_server_at_three_quarters_of_its_limit_admits_growth() {
    let cgroup = Cgroup::new(LIMIT_MIB);
    let server = cgroup.start(&[]);
    let rooms = fill(&server).await;

    cgroup.fit(&server, 0.735..0.76).await;
    let changes =
        json!([{ "room": format!("room{rooms}"), "key": "k", "set": "x".repeat(10_000) }]);
    post(&server, "/v1/commits", &json!({ "changes": changes })).await.unwrap();
}

#[tokio::test]
async fn a_full_server_replaces_and_deletes_archived_state() {
    // These rooms exceed the free memory, so their loads must displace others.
    const ARCHIVED: Range<u64> = 1000..1100;
    let directory = new_directory();
    let rules = directory.path().join("rules.toml");
    let set_budget = |size: &str| {
        let rule = "[[rooms]]\nprefix = ''\narchive_bytes = '1GiB'\nmessage_bytes = '4MiB'\n";
        fs::write(&rules, format!("{rule}room_state_bytes = '1MiB'\nstate_bytes = '{size}'"))
    };
    let cgroup = Cgroup::new(LIMIT_MIB);
    set_budget("4MiB").unwrap();
    let mut server = cgroup.start(&[&format!("--rooms={}", rules.display())]);
    for room in ARCHIVED {
        commit(&server, room, Some("a")).await.unwrap();
    }

    set_budget("256MiB").unwrap();
    server.restart();
    fill(&server).await;

    commit(&server, ARCHIVED.start, None).await.unwrap();
    for room in ARCHIVED.skip(1) {
        commit(&server, room, Some("b")).await.unwrap();
    }

    server.restart();
    assert_eq!(first_letter(&server, ARCHIVED.start + 1).await, "b");
    assert_eq!(first_letter(&server, 0).await, "a");
}

#[tokio::test]
async fn a_full_follower_applies_what_another_server_admits() {
    let mut cluster = Cluster::on_disk(3, &[]).await;
    let follower = cluster.others(cluster.leader().await)[0];
    cluster.server_mut(follower).fake_full_memory();
    cluster.restart(follower).await;
    cluster.wait_ready().await;
    let full = cluster.server(follower);
    let other = cluster.server(cluster.others(follower)[0]);

    assert_eq!(commit(full, 0, Some("a")).await.unwrap_err()["reason"], "memory_full");
    commit(other, 0, Some("b")).await.unwrap();
    assert_eq!(first_letter(full, 0).await, "b");
}

#[tokio::test]
async fn a_full_follower_frees_its_outdated_state_while_it_receives_a_snapshot() {
    const ROOMS: u64 = 40;
    let mut cluster = Cluster::on_disk(3, &["--journal-bytes=2MiB"]).await;
    for room in 0..ROOMS {
        commit(cluster.server(3), room, Some("a")).await.unwrap();
    }
    assert_eq!(first_letter(cluster.server(1), ROOMS - 1).await, "a");

    // For a follower that seems connected, the leader would keep entries and send no snapshot.
    cluster.isolate(1);
    cluster.kill9(1);
    for id in cluster.others(1) {
        eventually("server 1 is down", async || {
            let status = cluster.expect_status(id).await;
            if status["members"][0]["state"] == "down" { Ok(()) } else { Err(status.to_string()) }
        })
        .await;
    }

    for room in 0..8 {
        commit(cluster.server(3), room, Some("b")).await.unwrap();
    }
    cluster.server_mut(1).fake_full_memory();
    cluster.restart(1).await;
    let released = anonymous_bytes(cluster.server(1)) - (ROOMS * KEYS * 10_000 / 3) as f64;

    // The slow line keeps the transfer from ending.
    let leader = cluster.leader_among(&[2, 3]).await;
    tokio::join!(cluster.slow_down(1, leader, 100_000), async { cluster.heal() });
    Metrics::wait_for(cluster.server(1), "rollcall_memory_used_bytes", |used| used < released)
        .await;

    cluster.slow_down(1, leader, 1_000_000_000).await;
    assert_eq!(first_letter(cluster.server(1), 0).await, "b");
    assert_eq!(first_letter(cluster.server(1), ROOMS - 1).await, "a");
}

#[tokio::test]
async fn a_full_server_repeats_the_result_of_an_applied_write() {
    let mut server = Server::on_disk(&[]);
    let message = json!({ "room": "chat", "data": 1 });
    let commit = json!({ "messages": [message] });
    let send = async |server: &Server, key: &str, status| {
        let mut results = Vec::new();
        for (route, body) in [("messages", &message), ("commits", &commit)] {
            let headers = format!("{JSON}Idempotency-Key: {route}-{key}\r\n");
            let line = format!("POST /v1/{route}");
            results
                .push(api::send(server, &line, &headers, &body.to_string()).await.expect(status));
        }
        results
    };
    let mut first = Client::new(&server).await;
    let published = first.call_as(10, "Publish", message.clone()).await;
    let results = send(&server, "old", 200).await;

    server.fake_full_memory();
    server.restart();
    wait_for_headline(&server, "Writes refused").await;
    let mut client = Client::with_id(&server, first.id()).await;
    assert_eq!(client.call_as(10, "Publish", message.clone()).await, published);
    assert_eq!(send(&server, "old", 200).await, results);

    client.skip_ids_to(20);
    let mut errors = send(&server, "new", 503).await;
    errors.push(client.refused("Publish", message.clone(), "overloaded").await);
    assert!(errors.iter().all(|error| error["reason"] == "memory_full"), "{errors:?}");
}

#[tokio::test]
async fn a_full_server_revokes_tokens() {
    let token = format!("{} = {{ sub = 'ops', rights = {{ admin = true }} }}", sha256("ops"));
    let mut server = Server::with_auth(&format!("[auth.tokens]\n{token}"), &[], &[]);
    server.fake_full_memory();
    server.restart();
    server.wait_for_log("memory is nearly full").await;
    server.wait_for_log("allow at least 256 MiB").await;

    let headers = format!("{JSON}Authorization: Bearer ops\r\n");
    eventually("the revocation succeeds", async || {
        let body = r#"{"sub":"ann"}"#;
        let response = api::send(&server, "POST /v1/revocations", &headers, body).await;
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    })
    .await;
}

#[tokio::test]
async fn a_full_server_refuses_an_import() {
    let mut server = Server::start();
    server.fake_full_memory();
    server.restart();

    let refusals = r#"rollcall_limited_total{limit="memory_guard"}"#;
    let refused = eventually("the import is refused", async || {
        let metrics = Metrics::of(&server).await;
        let is_refused = metrics.has(refusals) && metrics.value(refusals) > 0.0;
        if is_refused { Ok(()) } else { Err("no refusal yet".to_owned()) }
    });
    // The command retries, so the test does not wait for its end.
    tokio::select! {
        () = refused => {}
        finished = import(&server, export_of(&[entry("a", "k", "v")]), &[], 1) => {
            assert_contains(&finished.stderr, &["memory_guard"]);
        }
    }
}

#[tokio::test]
async fn without_the_guard_a_server_only_warns() {
    let cgroup = Cgroup::new(LIMIT_MIB);
    let server = cgroup.start(&["--memory-guard=false"]);
    let mut room = 0;
    let limit = (LIMIT_MIB << 20) as f64;
    // The metric lags by up to a second, but the resident size does not.
    while anonymous_bytes(&server) < 0.84 * limit {
        commit(&server, room, Some("a")).await.unwrap();
        room += 1;
    }

    wait_for_headline(&server, "Low on memory").await;
    commit(&server, room, Some("a")).await.unwrap();
}

#[test]
fn check_config_names_settings_that_fit_the_limit() {
    let cgroup = Cgroup::new(256);
    let directory = new_directory();
    let check = |settings: &str| {
        fs::write(directory.path().join("rollcall.toml"), settings).unwrap();
        let mut command = wrapped_command(&binary(), directory.path(), &cgroup.wrapper());
        let output = command.args(["check-config", "rollcall.toml"]).output().unwrap();
        assert!(output.status.success() && output.stdout == b"ok\n", "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    };

    let warning = check("");
    assert_contains(&warning, &["1424 MiB", "the cgroup's memory limit of 256 MiB"]);
    let (_, advice) = warning.split_once("or set ").unwrap();
    let (settings, _) = advice.split_once(" (").unwrap();
    let fitted = check(&settings.replace(", ", "\n"));
    assert!(!fitted.contains("warning"), "{fitted}");
}

#[tokio::test]
async fn status_warns_before_the_disk_is_full_and_still_exits_with_0() {
    let disk = SmallDisk::new(64);
    let storage = StorageMode::In(disk.path().join("data"));
    let server = Server::with_storage(storage, &["--journal-bytes", "1MiB"]);
    wait_for_headline(&server, "Healthy").await;

    disk.fill(20 << 10);
    wait_for_headline(&server, "Low on disk space").await;
    let status = status(&server).await;
    assert_eq!([&status["health"], &status["warnings"][0]["code"]], ["healthy", "low_disk"]);
    let printed = run(&["status", "--server", &server.url()]).await;
    assert_eq!(printed.code, Some(0), "{printed:?}");
    assert_contains(&printed.stdout, &["warning", "MiB of disk space left"]);

    disk.free_space();
    wait_for_headline(&server, "Healthy").await;
}

/// Writes new rooms until the server refuses one, and returns their number.
async fn fill(server: &Server) -> u64 {
    for room in 0.. {
        if let Err(error) = commit(server, room, Some("a")).await {
            assert_eq!([&error["code"], &error["reason"]], ["overloaded", "memory_full"]);
            return room;
        }
        assert!(room * KEYS * 10_000 < LIMIT_MIB << 20, "the server refuses nothing");
    }
    unreachable!("the loop has no end")
}

/// Sets the values of a room to 10 kB of `letter`, or deletes them.
async fn commit(server: &Server, room: u64, letter: Option<&str>) -> Result<(), Value> {
    let change = |key: u64| {
        let mut change = json!({ "room": format!("room{room}"), "key": key.to_string() });
        match letter {
            Some(letter) => change["set"] = letter.repeat(10_000).into(),
            None => change["delete"] = true.into(),
        }
        change
    };
    let changes: Vec<_> = (0..KEYS).map(change).collect();
    post(server, "/v1/commits", &json!({ "changes": changes })).await
}

/// Returns the error if the memory is full. Repeats a write that waited too long for a snapshot.
async fn post(server: &Server, path: &str, body: &Value) -> Result<(), Value> {
    eventually("the write has a result", async || {
        let response = api::send(server, &format!("POST {path}"), JSON, &body.to_string()).await;
        match response.status {
            200 => Ok(Ok(())),
            503 if response.text().contains("memory_full") => Ok(Err(response.expect(503))),
            _ => Err(response.text()),
        }
    })
    .await
}

async fn first_letter(server: &Server, room: u64) -> String {
    eventually("the server is readable", async || {
        let page = api::send(server, &format!("GET /v1/state?room=room{room}"), "", "").await;
        if page.status != 200 {
            return Err(page.text());
        }
        Ok(page.expect(200)["entries"][0]["value"].as_str().unwrap()[..1].to_owned())
    })
    .await
}

async fn status(server: &Server) -> Value {
    serde_json::from_str(&get_as_operator(server, "/v1/status").await.text()).unwrap()
}

async fn wait_for_headline(server: &Server, headline: &str) {
    eventually(headline, async || {
        let status = status(server).await;
        let matches = status["why"].as_str().unwrap().starts_with(headline);
        if matches { Ok(()) } else { Err(status.to_string()) }
    })
    .await;
}

fn anonymous_bytes(server: &Server) -> f64 {
    status_bytes(server, "RssAnon:")
}

fn status_bytes(server: &Server, field: &str) -> f64 {
    let status = fs::read_to_string(format!("/proc/{}/status", server.pid())).unwrap();
    let (_, rest) = status.split_once(field).unwrap();
    rest.split_whitespace().next().unwrap().parse::<f64>().unwrap() * 1024.0
}

/// A memory limit for the processes that [`Self::wrapper`] starts. Drop it after them.
enum Cgroup {
    /// A child of this process's cgroup, which the kernel enforces.
    Child(PathBuf),
    /// Files that hide `/sys/fs/cgroup`. Version 2 allows no limited child beside this process.
    Files(TempDir),
}

impl Cgroup {
    fn new(mib: u64) -> Self {
        let directory = new_directory();
        let groups = fs::read_to_string("/proc/self/cgroup").unwrap();
        let own = groups.lines().find_map(|line| line.split_once(":memory:"));
        let name = directory.path().file_name().unwrap();
        let child =
            own.map(|(_, own)| Path::new(&format!("/sys/fs/cgroup/memory{own}")).join(name));

        let cgroup = match child.filter(|child| fs::create_dir(child).is_ok()) {
            Some(child) => Self::Child(child),
            None => Self::Files(directory),
        };
        cgroup.resize(mib);
        cgroup
    }

    fn unenforced(mib: u64) -> Self {
        let cgroup = Self::Files(new_directory());
        cgroup.resize(mib);
        cgroup
    }

    /// Moves the limit until the server uses this share of it. Writes would move the use in uneven
    /// steps.
    async fn fit(&self, server: &Server, shares: Range<f64>) {
        eventually("the server uses the share", async || {
            let metrics = Metrics::of(server).await;
            let used = metrics.value("rollcall_memory_used_bytes");
            let share = used / metrics.value("rollcall_memory_limit_bytes");
            if shares.contains(&share) {
                return Ok(());
            }
            self.resize(
                (used / shares.start.midpoint(shares.end) / f64::from(1 << 20)).round() as u64
            );
            Err(format!("it uses {share}"))
        })
        .await;
    }

    fn resize(&self, mib: u64) {
        let write = |file: PathBuf| fs::write(file, (mib << 20).to_string()).unwrap();
        match self {
            Self::Child(child) => write(child.join("memory.limit_in_bytes")),
            Self::Files(directory) => {
                fs::create_dir_all(directory.path().join("memory")).unwrap();
                write(directory.path().join("memory/memory.limit_in_bytes"));
                write(directory.path().join("memory.max"));
            }
        }
    }

    fn wrapper(&self) -> Vec<String> {
        let (prefix, script, path): (&[&str], _, &Path) = match self {
            Self::Child(child) => (&[], r#"echo $$ > "$0/cgroup.procs" && exec "$@""#, child),
            Self::Files(directory) => (
                &["unshare", "--mount"],
                r#"mount --bind "$0" /sys/fs/cgroup && exec "$@""#,
                directory.path(),
            ),
        };
        let words = [prefix, &["sh", "-c", script, path.to_str().unwrap()]].concat();
        words.into_iter().map(str::to_owned).collect()
    }

    fn start(&self, flags: &[&str]) -> Server {
        let mut server = Server::on_disk(&[&SCALED, flags].concat());
        server.wrap(self.wrapper());
        server.restart();
        server
    }

    /// Starts a server whose first start from this data directory is within the limit.
    fn start_in(&self, storage: StorageMode) -> Server {
        Server::wrapped(self.wrapper(), storage, &SCALED)
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        if let Self::Child(child) = self {
            let _ = fs::remove_dir(child);
        }
    }
}

const LIMIT: &str = "rollcall_memory_limit_bytes";
const LIMIT_MIB: u64 = 96;
/// The history of changes is the same share of [`LIMIT_MIB`] as the default is of 512 MiB.
const SCALED: [&str; 3] = ["--history-bytes=6MiB", "--room-message-bytes=64KiB", "--threads=2"];
/// The values per room.
const KEYS: u64 = 20;
