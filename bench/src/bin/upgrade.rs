//! `cargo xtask upgrade`: performs a rolling upgrade and a partial rollback of a cluster while clients write, read,
//! subscribe, change room state and fill archived rooms. It then kills three leaders.
//!
//! This module orders the steps. [`Witness`] checks that no acknowledged write is lost and that no response or
//! event is wrong. `ROLLCALL_BIN` names the older binary, of release bccc726c or later, and the argument the newer one.

use std::{
    collections::BTreeMap,
    fs,
    path::Path,
    process::ExitCode,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use rollcall_tests::{
    cluster::Cluster,
    http::Metrics,
    print_line,
    roaming::{Notes, Roaming},
    seaweed::Seaweed,
    server::{binary, new_directory},
    wire::{Client, eventually, revision, succeeded},
    witness::Witness,
};
use serde_json::{Value, json};

/// The longest allowed gap between a client's acknowledged writes.
const MAX_WRITE_GAP: Duration = Duration::from_secs(1);

/// The pause between two appends, which keeps the member within the default rate limits.
const APPEND_INTERVAL: Duration = Duration::from_millis(50);

const SETTINGS: &str = "session_grace_ms = 60000

[[rooms]]
prefix = 'support/'
message_bytes = 8388608
data_bytes = 65536
members_send = 'transient'
unordered_transient = true

[[rooms]]
prefix = 'answers/'
members_write = 'all'

[[rooms]]
prefix = 'history/'
archive_bytes = 1073741824
message_bytes = 4194304
room_message_bytes = 4194304
";

const ARCHIVED_ROOMS: usize = 8;
/// This many messages of 8 kB fill the budget of the archived rooms one and a half times.
const FILLING_MESSAGES: usize = 750;

#[tokio::main]
async fn main() -> ExitCode {
    let (older, newer) =
        (binary(), std::env::args().nth(1).expect("`cargo xtask upgrade` names it"));
    let newer = Path::new(&newer);
    let folder = new_directory();
    let config = folder.path().join("rollcall.toml");
    fs::write(&config, SETTINGS).expect("the folder is writable");
    let bucket = Seaweed::start().await;
    let flags = [bucket.flags(), vec![format!("--config={}", config.display())]].concat();
    let mut cluster = Cluster::on_disk(3, &Vec::from_iter(flags.iter().map(String::as_str))).await;
    let mut chat = Chat::new(&cluster).await;
    chat.fill(&cluster).await;
    let mut history = Vec::new();
    let mut witness = Witness::start_with(cluster.endpoints(), false).await;
    let (member, is_done) = (Roaming::new(cluster.endpoints(), Notes::new()), Arc::default());
    let answer = tokio::spawn(stream_answer(member, Arc::clone(&is_done)));
    let chat = tokio::spawn(chat.write_until(Arc::clone(&is_done)));
    let steps = [
        (1, newer, "server 1 is upgraded"),
        (3, newer, "server 3 is upgraded, which led"),
        (3, &older, "server 3 goes back"),
        (1, &older, "server 1 goes back"),
        (1, newer, "server 1 is upgraded"),
        (2, newer, "server 2 is upgraded"),
        (3, newer, "server 3 is upgraded, the last one"),
    ];
    let mut longest = Duration::ZERO;
    for (id, version, step) in steps {
        witness.reset_longest_gap();
        cluster.replace(id, version).await;
        cluster.wait_admitted(id).await;
        witness.wait_for_progress(&[1, 2, 3]).await;
        let gap = witness.counts().longest_gap;
        print_line(format_args!("{step}: no write for {} ms", gap.as_millis()));
        longest = longest.max(gap);
        commit_and_edit(&cluster, id, history.len(), step).await;
        history.push(step);
        check_room(&cluster, &history).await;
        check_unordered(&cluster).await;
    }
    check_late_rollback(&mut cluster, &older, newer).await;
    for _ in 0..2 {
        kill_leader(&mut cluster, &mut witness).await;
    }
    check_room(&cluster, &history).await;
    is_done.store(true, Ordering::Relaxed);
    let (_member, appends) = answer.await.expect("every append succeeds");
    check_answer(&cluster, appends).await;
    let mut chat = chat.await.expect("every write succeeds");
    chat.fill(&cluster).await;
    kill_leader(&mut cluster, &mut witness).await;
    chat.check(&cluster).await;
    let counts = witness.finish(&[1, 2, 3]).await;
    print_line(format_args!("{counts:?}"));
    if longest > MAX_WRITE_GAP {
        print_line(format_args!(
            "a client waited for {} ms, and {} are allowed",
            longest.as_millis(),
            MAX_WRITE_GAP.as_millis()
        ));
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

async fn kill_leader(cluster: &mut Cluster, witness: &mut Witness) {
    let leader = cluster.leader().await;
    cluster.kill9(leader);
    witness.wait_for_progress(&cluster.others(leader)).await;
    cluster.restart(leader).await;
    cluster.wait_admitted(leader).await;
    print_line(format_args!("server {leader} was killed while it led"));
}

/// A back end that writes to the archived rooms, and the acknowledged messages of each by revision.
struct Chat {
    client: Roaming,
    rooms: [BTreeMap<u64, String>; ARCHIVED_ROOMS],
    writes: usize,
}

impl Chat {
    async fn new(cluster: &Cluster) -> Self {
        let limit = "rollcall_archive_limit_bytes{prefix=\"history/\"}";
        Metrics::wait_for(cluster.server(1), limit, |it| it > 0.0).await;
        let client = Roaming::new(cluster.endpoints(), Notes::new());
        Self { client, rooms: Default::default(), writes: 0 }
    }

    async fn call(&mut self, room: usize, kind: &str, mut payload: Value) -> Value {
        payload["room"] = format!("history/{room}").into();
        let reply = self.client.request_with_retries(kind, &payload).await;
        succeeded(kind, &reply.expect("the session lasts"))
    }

    async fn publish(&mut self, bytes: usize) {
        self.writes += 1;
        let (room, text) = (self.writes % ARCHIVED_ROOMS, format!("{:bytes$}", self.writes));
        let published = self.call(room, "Publish", json!({ "data": text })).await;
        self.rooms[room].insert(revision(&published), text);
    }

    async fn fill(&mut self, cluster: &Cluster) {
        for _ in 0..FILLING_MESSAGES {
            self.publish(8000).await;
        }
        let objects = Metrics::of(cluster.server(1)).await.value("rollcall_archive_objects");
        assert!(objects > 0.0, "nothing is archived");
        print_line(format_args!("the archive has {objects} objects"));
    }

    /// Publishes until `is_done`. Now and then, it edits one of a room's oldest messages and deletes the next.
    async fn write_until(mut self, is_done: Arc<AtomicBool>) -> Self {
        while !is_done.load(Ordering::Relaxed) {
            self.publish(2000).await;
            if self.writes.is_multiple_of(41) {
                let (room, text) = (self.writes % ARCHIVED_ROOMS, format!("edit {}", self.writes));
                let old: Vec<_> = self.rooms[room].keys().copied().skip(self.writes % 5).collect();
                self.call(room, "EditMessage", json!({ "revision": old[0], "data": text })).await;
                self.rooms[room].insert(old[0], text);
                self.call(room, "DeleteMessage", json!({ "revision": old[1] })).await;
                self.rooms[room].remove(&old[1]);
            }
            tokio::time::sleep(APPEND_INTERVAL).await;
        }
        self
    }

    /// Checks that every server has exactly the acknowledged messages.
    async fn check(&self, cluster: &Cluster) {
        for id in 1..=3 {
            let mut client = Client::new(cluster.server(id)).await;
            for (room, expected) in self.rooms.iter().enumerate() {
                let (mut expected, mut after, mut has_more) = (expected.iter(), 0, true);
                while has_more {
                    let request = json!({ "room": format!("history/{room}"), "after": after });
                    let page = client.call("GetMessages", request).await;
                    for message in page["messages"].as_array().into_iter().flatten() {
                        after = revision(message);
                        let next = expected.next();
                        let is_equal =
                            next.is_some_and(|it| *it.0 == after && message["data"] == *it.1);
                        assert!(is_equal, "server {id}: history/{room} differs at {after}");
                    }
                    assert!(page["truncated"].is_null(), "server {id}: history/{room} has a gap");
                    has_more = page["more"] == true;
                }
                assert!(expected.next().is_none(), "server {id}: history/{room} ends early");
            }
        }
        let count: usize = self.rooms.iter().map(BTreeMap::len).sum();
        let changed = self.writes - count;
        print_line(format_args!(
            "all have {count} messages, after {changed} edits and deletions each"
        ));
    }
}

/// Appends to one entry under an ephemeral lock until `is_done`, as a member that fails over between the servers.
/// The offset refuses an append after a lost or repeated one. Returns the client, whose session holds the lock, and the
/// number of appends.
async fn stream_answer(mut member: Roaming, is_done: Arc<AtomicBool>) -> (Roaming, usize) {
    let mut call = async |kind, payload: Value| {
        let reply = member.request_with_retries(kind, &payload).await.expect("the session lasts");
        succeeded(kind, &reply)
    };
    call("ConnectUser", json!({ "username": "answers/writer" })).await;
    let lock = json!({ "room": "answers", "key": "lock", "set": "writer", "ephemeral": true });
    let locked = call("Commit", json!({ "by": "writer", "changes": [lock] })).await;
    let held = [json!({ "room": "answers", "key": "lock", "revision": locked["revisions"][0] })];
    let mut appends = 0;
    while !is_done.load(Ordering::Relaxed) {
        let changes =
            [json!({ "room": "answers", "key": "text", "append": "x", "offset": appends })];
        call("Commit", json!({ "by": "writer", "conditions": held, "changes": changes })).await;
        appends += 1;
        tokio::time::sleep(APPEND_INTERVAL).await;
    }
    (member, appends)
}

/// Commits bytes with a lifetime and a message through server `id`, and edits the message to `text`.
async fn commit_and_edit(cluster: &Cluster, id: u64, number: usize, text: &str) {
    let mut client = Client::new(cluster.server(id)).await;
    let key = number.to_string();
    let change = json!({ "room": "support", "key": key, "set": "AP8=", "encoding": "base64", "ttl_s": 3600 });
    let messages = [json!({ "room": "support", "data": "x".repeat(60_000) })];
    let done = client.call("Commit", json!({ "changes": [change], "messages": messages })).await;
    let edit = json!({ "room": "support", "revision": done["revisions"][1], "data": text });
    client.call("EditMessage", edit).await;
}

/// Checks that every server has these edited messages with their entries, and applies the room's rule.
async fn check_room(cluster: &Cluster, history: &[&str]) {
    for id in 1..=3 {
        let mut client = Client::new(cluster.server(id)).await;
        let page = client.call("GetMessages", json!({ "room": "support" })).await;
        let texts = page["messages"].as_array().into_iter().flatten().map(|it| &it["data"]);
        assert!(texts.eq(history) && page["truncated"].is_null(), "server {id}: {page}");
        let page = client.call("GetState", json!({ "room": "support" })).await;
        let entries = page["entries"].as_array().into_iter().flatten();
        let intact = entries.filter(|it| it["value"] == "AP8=" && it["encoding"] == "base64");
        assert_eq!(intact.count(), history.len(), "server {id}: {page}");
        let username = format!("support/member-{id}");
        client.register(&username, 1).await;
        let stored = json!({ "username": username, "data": 1 });
        client.refused("SendMessage", stored, "forbidden").await;
        client.unregister(&username).await;
    }
}

/// Checks that a member's unordered message reaches a listener on each other server.
async fn check_unordered(cluster: &Cluster) {
    for (from, to) in [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)] {
        let mut sender = Client::new(cluster.server(from)).await;
        let mut listener = Client::new(cluster.server(to)).await;
        let filter = json!({ "room": "support", "messages": 0, "presence": false });
        listener.call("Subscribe", filter).await;
        sender.register("support/typist", 1).await;
        // Messages are lost until the sender's server has learned of the listener.
        eventually(&format!("server {to} receives from server {from}"), async || {
            let typing = json!({ "username": "support/typist", "data": 1, "store": false });
            assert_eq!(sender.call("SendMessage", typing).await["ordered"], false);
            listener.call("Ping", json!({})).await;
            listener.unread().next().map(drop).ok_or_else(|| "no message".to_owned())
        })
        .await;
        assert_eq!(listener.expect_push("Message").await["ordered"], false);
        sender.unregister("support/typist").await;
    }
}

/// Checks that the old version either reads the upgraded data or reports it as newer, never as corrupt.
async fn check_late_rollback(cluster: &mut Cluster, older: &Path, newer: &Path) {
    cluster.terminate(1);
    cluster.exited(1).await;
    let server = cluster.server_mut(1);
    server.set_binary(older);
    match server.starts_or_refuses().await {
        Ok(()) => print_line("the old version still reads the folder of server 1"),
        Err((_, error)) => {
            assert!(error.contains("newer version"), "{error}");
            print_line("the old version refuses the folder of server 1: a newer one wrote it");
        }
    }
    cluster.server_mut(1).set_binary(newer);
    cluster.restart(1).await;
    cluster.wait_admitted(1).await;
}

/// Checks that every server has the whole answer and its lock.
async fn check_answer(cluster: &Cluster, appends: usize) {
    for id in 1..=3 {
        let mut client = Client::new(cluster.server(id)).await;
        let page = client.call("GetState", json!({ "room": "answers" })).await;
        let values = [0, 1].map(|index| page["entries"][index]["value"].as_str());
        assert_eq!(values, [Some("writer"), Some(&"x".repeat(appends))], "server {id}");
    }
    print_line(format_args!("a member kept its lock for {appends} appends"));
}
