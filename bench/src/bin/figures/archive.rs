//! The cost of the archive: memory, opening and loading a document, and joining one room among a million.

mod bucket;
pub(crate) mod chat;
pub(crate) mod long_room;
pub(crate) mod ownership;
pub(crate) mod traffic;

use std::{fs, ops::Range, path::Path, time::Instant};

use futures::FutureExt as _;
use rollcall_tests::{
    http::{Metrics, get_as_operator},
    server::{Server, StorageMode, binary, new_directory},
    wire::eventually,
};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{
    figure::{Figure, row},
    history::baseline,
    link::Link,
    turns::{bytes_per_write, compare, data, environment, scaled, take_turns},
    usage::memory_kib,
};

pub(crate) const MEMORY: Figure = Figure {
    name: "archive-memory",
    description: "An in-memory server with a budget of 16 MiB stores 100 times as much in documents of 50 kB. A server \
           without an archive fills the same budget once, and then receives as many writes, which overwrite its \
           documents and fill its log and its history of changes in the same way.",
    rows: &[
        row("with an archive", "MiB"),
        row("without, filled once", "MiB"),
        row("without, after as many writes", "MiB"),
        row("with, less 732 B per room / filled once", ""),
        row("with, less 732 B per room / after as many writes", "").at_most(1.25),
    ],
    measure: |_| memory().boxed_local(),
};

pub(crate) const ROOM_MEMORY: Figure = Figure {
    name: "archive-room-memory",
    description: "An in-memory server archives 200,000 rooms with one entry each. The result is the slope of its \
           resident memory. ROLLCALL_BASELINE_BIN is measured in the same way; release 0.6.0 has no filter of names.",
    rows: &[
        row("memory per archived room", "B").at_most(ROOM_BYTES),
        row("more than the baseline", "B").at_most(FILTER_BYTES),
    ],
    measure: |_| room_memory().boxed_local(),
};

pub(crate) const OPEN: Figure = Figure {
    name: "archive-open",
    description: "A client alternates between documents of 50 kB in memory and archived ones, and uses each once: it \
           subscribes until it has the whole state, or sets one small entry. The server is on disk, then in memory.",
    rows: &[
        row("opening in memory", "µs"),
        row("opening archived", "µs"),
        row("opening: archived / in memory", "").at_most(2.0),
        row("write in memory", "µs"),
        row("first write to archived", "µs"),
        row("write: archived / in memory", "").at_most(5.0),
        row("without a journal: write in memory", "µs"),
        row("without a journal: first write to archived", "µs"),
        row("without a journal: archived / in memory", ""),
    ],
    measure: |_| opening().boxed_local(),
};

pub(crate) const MILLION: Figure = Figure {
    name: "archive-million-rooms",
    description: "Two in-memory servers have 1,000 and 1,000,000 rooms with one message each, most of them archived. A \
           client joins archived rooms as the libraries do, by prefix and with history, reads a page and leaves. \
           The objects are in memory, because syncing a million files would take most of the time.",
    rows: &[
        row("among 1,000 rooms", "µs"),
        row("among 1,000,000 rooms", "µs"),
        row("1,000,000 / 1,000", "").at_most(1.5),
    ],
    measure: |_| million().boxed_local(),
};

/// A server without rate limits. Only rooms below `docs/` are archived.
struct Archiving {
    server: Server,
    _directory: TempDir,
}

impl Archiving {
    /// `budgets` has the keys of the rule for `docs/`. Without `has_directory`, an in-memory server keeps its objects in
    /// memory.
    async fn start(
        binary: &Path,
        storage: StorageMode,
        budgets: &str,
        has_directory: bool,
    ) -> Self {
        let directory = new_directory();
        let [rules, archive] = ["rules.toml", "archive"].map(|it| directory.path().join(it));
        let rule =
            format!("[[rooms]]\nprefix = 'docs/'\narchive_bytes = {}\n{budgets}", 1_u64 << 40);
        fs::write(&rules, rule).expect("the directory is writable");
        let mut server = Server::with_storage(storage, &[]);
        server.add_flags(&[&format!("--rooms={}", rules.display())]);
        if has_directory {
            server.add_flags(&[&format!("--archive={}", archive.display())]);
        }
        server.set_binary(binary);
        server.wrap(environment(&[]));
        server.restart();
        eventually("the rule applies", async || {
            let metrics = Metrics::of(&server).await;
            let has_rule = metrics.has("rollcall_archive_limit_bytes{prefix=\"docs/\"}");
            (has_rule && metrics.value("rollcall_available") > 0.0)
                .then_some(())
                .ok_or_else(|| server.log())
        })
        .await;
        Self { server, _directory: directory }
    }

    async fn with_state_bytes(storage: StorageMode, bytes: u64) -> Self {
        Self::start(&binary(), storage, &state_budgets(bytes), true).await
    }

    async fn wait_until_archived(&self, room: &str) {
        eventually("the room is archived", async || {
            let path = format!("/v1/rooms?usage=true&limit=1&prefix={room}/");
            let listing = get_as_operator(&self.server, &path).await.expect(200);
            let usage = &listing["rooms"][0]["usage"];
            usage["archived_bytes"].as_u64().ok_or_else(|| format!("{room}: {usage}"))
        })
        .await;
    }

    fn memory_mib(&self) -> f64 {
        memory_kib(&[self.server.pid()]).expect("the server runs") / 1024.0
    }
}

async fn memory() -> Vec<f64> {
    let budget = scaled(16 << 20).max(1 << 20);
    let fitting = budget / COUNTED_BYTES;
    let with = Archiving::with_state_bytes(StorageMode::Memory, budget).await;
    store(&mut Link::open(&with.server), "docs", 0..100 * fitting);
    let archived = with.memory_mib();
    drop(with);

    let without = Archiving::with_state_bytes(StorageMode::Memory, budget).await;
    let link = &mut Link::open(&without.server);
    store(link, "hot", 0..fitting);
    let once = without.memory_mib();
    (1..100).for_each(|_| store(link, "hot", 0..fitting));
    let overwritten = without.memory_mib();
    let net = archived - (100 * fitting) as f64 * ROOM_BYTES / f64::from(1 << 20);
    vec![archived, once, overwritten, net / once, net / overwritten]
}

async fn room_memory() -> Vec<f64> {
    let budget = scaled(4 << 20).max(128 << 10);
    let data = data();
    let commit = |number| {
        let room = room("docs", number);
        format!(r#"{{"changes":[{{"room":"{room}","key":"k","set":{data}}}]}}"#)
    };
    let measure = async |binary: &Path| {
        let archiving =
            Archiving::start(binary, StorageMode::Memory, &state_budgets(budget), true).await;
        bytes_per_write(&archiving.server, scaled(200_000), |link, numbers| {
            link.call_with_retries("Commit", numbers.map(commit), "Committed", SMALL_BATCH);
        })
    };
    let new = measure(&binary()).await;
    let Some(baseline) = baseline() else { return vec![new, f64::NAN] };
    vec![new, new - measure(&baseline).await]
}

fn state_budgets(bytes: u64) -> String {
    format!("state_bytes = {bytes}\nroom_state_bytes = 65536")
}

async fn opening() -> Vec<f64> {
    let mut values = Vec::new();
    for storage in [StorageMode::OnDisk, StorageMode::Memory] {
        // The budget has space for every document that is loaded, so no write waits for the archiver.
        let (each, is_on_disk) = (scaled(20), storage == StorageMode::OnDisk);
        let used = 22 * each;
        let archiving = Archiving::with_state_bytes(storage, 5 * used * COUNTED_BYTES).await;
        let link = &mut Link::open(&archiving.server);
        store(link, "hot", 0..used);
        store(link, "docs", 0..5 * used);
        archiving.wait_until_archived(&room("docs", used)).await;
        let mut next = [0, 0];
        let mut measure = |action: fn(&mut Link, &str)| {
            compare(take_turns(|at| {
                let (prefix, began) = (["hot", "docs"][at], Instant::now());
                (next[at]..next[at] + each).for_each(|number| action(link, &room(prefix, number)));
                next[at] += each;
                began.elapsed().as_secs_f64() * 1e6 / each as f64
            }))
        };
        if is_on_disk {
            values.extend(measure(open));
        }
        values.extend(measure(|link, room| {
            let commit = json!({ "changes": [{ "room": room, "key": "edit", "set": 1 }] });
            link.call_with_retries("Commit", [commit.to_string()].into_iter(), "Committed", 1);
        }));
    }
    values
}

async fn million() -> Vec<f64> {
    let (mut contestants, data) = (Vec::new(), data());
    for rooms in [1_000, scaled(1_000_000).max(1_000)] {
        let budgets = format!("message_bytes = {}\nroom_message_bytes = 8192", 16 * rooms);
        let archiving = Archiving::start(&binary(), StorageMode::Memory, &budgets, false).await;
        let mut link = Link::open(&archiving.server);
        let message = |number| format!(r#"{{"room":"{}","data":{data}}}"#, room("docs", number));
        link.call_with_retries("Publish", (0..rooms).map(message), "Published", SMALL_BATCH);
        let joined: Vec<_> = (0..100).map(|it| room("docs", it * rooms / 200)).collect();
        archiving.wait_until_archived(&joined[99]).await;
        contestants.push((archiving, joined));
    }
    let mut links = [0, 1].map(|at| Link::open(&contestants[at].0.server));
    compare(take_turns(|at| {
        let (joined, began) = (&contestants[at].1, Instant::now());
        joined.iter().for_each(|room| join(&mut links[at], room));
        began.elapsed().as_secs_f64() * 1e6 / joined.len() as f64
    }))
}

fn join(link: &mut Link, room: &str) {
    let name = format!("{room}/ann");
    let member = json!({ "username": name }).to_string();
    link.call("ConnectUser", &member, "Connected");
    let filter = json!({ "prefix": format!("{room}/"), "inbox": name, "messages": 50 });
    let mut read = |kind, payload: Value, response| {
        link.call_with_retries(kind, [payload.to_string()].into_iter(), response, 1);
        link.parse()
    };
    let subscribed = read("Subscribe", filter, "Subscribed");
    let page = read("GetMessages", json!({ "room": room }), "Messages");
    assert!([&subscribed, &page].iter().all(|it| it["messages"][0].is_object()), "{room} is empty");
    let subscription = json!({ "subscription": subscribed["subscription"] });
    link.call("Unsubscribe", &subscription.to_string(), "Unsubscribed");
    link.call("DisconnectUser", &member, "Disconnected");
}

/// Writes documents of 50 kB, in entries of about the size that the Yjs provider uses.
fn store(link: &mut Link, prefix: &str, numbers: Range<u64>) {
    let part = "x".repeat(DOCUMENT_BYTES / 4);
    let commit = |number| {
        let room = room(prefix, number);
        let changes =
            [0, 1, 2, 3].map(|key| format!(r#"{{"room":"{room}","key":"{key}","set":"{part}"}}"#));
        format!(r#"{{"changes":[{}]}}"#, changes.join(","))
    };
    link.call_with_retries("Commit", numbers.map(commit), "Committed", 16);
}

/// Subscribes to a document, receives all of it, and unsubscribes.
fn open(link: &mut Link, room: &str) {
    let filter = format!(r#"{{"room":"{room}","state":true,"presence":false}}"#);
    link.call_with_retries("Subscribe", [filter].into_iter(), "Subscribed", 1);
    let (subscription, before) = (link.parse()["subscription"].take(), link.received_bytes);
    while link.received_bytes - before < DOCUMENT_BYTES {
        link.expect("StateEntries");
    }
    link.send("Unsubscribe", [format!(r#"{{"subscription":{subscription}}}"#)]);
    link.expect("Unsubscribed");
}

fn room(prefix: &str, number: u64) -> String {
    format!("{prefix}/{number:07}")
}

const DOCUMENT_BYTES: usize = 50_000;
/// What a document counts in a budget.
const COUNTED_BYTES: u64 = 51_292;
/// The most memory that an archived room may take.
const ROOM_BYTES: f64 = 700.0 + FILTER_BYTES;
/// The most memory that the filter of an object's names may take.
const FILTER_BYTES: f64 = 32.0;
const SMALL_BATCH: usize = 50;
