//! The cost of room state: writing, appending, reading, resuming and memory.

use futures::FutureExt as _;
use rollcall_tests::{
    cluster::Cluster,
    server::{StorageMode, binary},
};
use serde_json::json;

use crate::{
    figure::{Figure, row},
    history::replay,
    link::Link,
    turns::{
        DATA_BYTES, bytes_per_write, compare, cpu_us, data, environment, metric, publish, scaled,
        start, take_turns,
    },
};

pub(crate) const COST: Figure = Figure {
    name: "rooms-state",
    description: "A client of the leader of three on-disk servers alternates between two workloads: storing messages \
           and setting keys in 1,000 rooms; appending to small and to large values; resuming a small and a large \
           room in which one key changed; subscribing to 10 keys of a small and a large room. It also reads 20 \
           answers that 100 appends built each. CPU time is that of all servers.",
    rows: &[
        row("CPU per stored message", "µs"),
        row("CPU per set", "µs"),
        row("set / message", "").at_most(1.3),
        row("1 kB value: CPU per append", "µs"),
        row("100 kB value: CPU per append", "µs"),
        row("100 kB / 1 kB", "").at_most(SAME),
        row("100 keys: CPU per resume", "µs"),
        row("10,000 keys: CPU per resume", "µs"),
        row("10,000 / 100", "").at_most(SAME),
        row("100 other keys: CPU per subscription to 10 keys", "µs"),
        row("20,000 other keys: CPU per subscription to 10 keys", "µs"),
        row("20,000 / 100 other keys", "").at_most(1.5),
        row("20 answers of 10 kB: bytes received / text", "").at_most(1.2),
    ],
    measure: |_| cost().boxed_local(),
};

pub(crate) const MEMORY: Figure = Figure {
    name: "rooms-state-memory",
    description: "An in-memory server stores a million entries in 1,000 rooms. The result is the slope of its \
           resident memory.",
    rows: &[
        row("memory per entry, beyond its key and value", "B"),
        row("memory / bytes counted in the budget", ""),
    ],
    measure: |_| memory().boxed_local(),
};

async fn cost() -> Vec<f64> {
    let mut cluster = Cluster::direct(3, StorageMode::OnDisk).await;
    for id in 1..=3 {
        cluster.server_mut(id).wrap(environment(&[]));
    }
    cluster.restart_all(&[1, 2, 3]).await;
    cluster.wait_ready().await;
    let leader = cluster.server(cluster.leader().await);
    let (link, pids) = (&mut Link::open(leader), [1, 2, 3].map(|id| cluster.server(id).pid()));
    let costs = [sets, appends, resumes, prefixes].map(|measure| measure(link, &pids));
    [costs.concat(), vec![answers(link)]].concat()
}

fn sets(link: &mut Link, pids: &[u32]) -> Vec<f64> {
    let (rooms, each) = (scaled(1_000), scaled(5_000));
    compare(take_turns(|at| {
        cpu_us(pids, each, || match at {
            0 => publish(link, 0..each, rooms),
            _ => set(link, "room", 0..each, rooms),
        })
    }))
}

fn appends(link: &mut Link, pids: &[u32]) -> Vec<f64> {
    let (values, each) = (scaled(100), scaled(3_000));
    let append = |at: usize, value: u64, text: &str| {
        format!(r#"{{"changes":[{{"room":"text-{at}-{value}","key":"a","append":"{text}"}}]}}"#)
    };
    // Each stored string grows by 660 bytes during the benchmark, so these initial sizes make its mean size 1 KB or 100
    // KB.
    for (at, bytes) in [670, 99_670].into_iter().enumerate() {
        let part = "x".repeat(bytes / 10);
        let parts = (0..10 * values).map(|number| append(at, number % values, &part));
        link.call_all("Commit", parts, "Committed");
    }
    compare(take_turns(|at| {
        let appends = (0..each).map(|number| append(at, number % values, "ab"));
        cpu_us(pids, each, || link.call_all("Commit", appends, "Committed"))
    }))
}

fn resumes(link: &mut Link, pids: &[u32]) -> Vec<f64> {
    let (rooms, each) = ([("few", 100), ("many", scaled(10_000))], scaled(100));
    for (prefix, keys) in rooms {
        set(link, prefix, 0..keys, 1);
    }
    let since =
        link.call("Publish", r#"{"room":"other","data":0}"#, "Published")["revision"].take();
    let requests = rooms.map(|(prefix, _)| {
        set(link, prefix, 0..1, 1);
        let room = format!("{prefix}-000000");
        [json!({ "room": room, "state": true, "presence": false, "since": since }).to_string()]
    });
    compare(take_turns(|at| {
        cpu_us(pids, each, || (0..each).for_each(|_| replay(link, &requests[at], 1)))
    }))
}

fn prefixes(link: &mut Link, pids: &[u32]) -> Vec<f64> {
    let requests = [("small", 100), ("large", scaled(20_000))].map(|(room, others)| {
        let keys = (0..others).map(|it| format!("likes/{it}"));
        let keys = keys.chain((0..10).map(|it| format!("read/{it}")));
        let commit =
            |key| json!({ "changes": [{ "room": room, "key": key, "set": 1 }] }).to_string();
        link.call_all("Commit", keys.map(commit), "Committed");
        json!({ "room": room, "state": true, "presence": false, "state_prefixes": ["read/"] })
            .to_string()
    });
    let each = scaled(100);
    let mut subscribe = |request: &str| {
        let number = link.call("Subscribe", request, "Subscribed")["subscription"].take();
        assert_eq!(link.payload("StateEntries")["entries"].as_array().map(Vec::len), Some(10));
        link.call("Unsubscribe", &json!({ "subscription": number }).to_string(), "Unsubscribed");
    };
    compare(take_turns(|at| {
        cpu_us(pids, each, || (0..each).for_each(|_| subscribe(&requests[at])))
    }))
}

/// Builds long texts in room state by appending, then subscribes. Returns the bytes that the subscriber receives per
/// byte of text.
fn answers(link: &mut Link) -> f64 {
    let text = format!("{}Say \"yes\".\n", "Some words. ".repeat(8).split_at(89).0);
    let append = |number| {
        let change =
            json!({ "room": "answers", "key": format!("answer/{}", number % 20), "append": text });
        json!({ "changes": [change] }).to_string()
    };
    link.call_all("Commit", (0..2_000).map(append), "Committed");
    let (before, mut text_bytes) = (link.received_bytes, 0);
    link.call("Subscribe", r#"{"room":"answers","state":true,"presence":false}"#, "Subscribed");
    loop {
        let part = link.payload("StateEntries");
        let entries = part["entries"].as_array().expect("a part has entries");
        text_bytes +=
            entries.iter().filter_map(|it| it["value"].as_str()).map(str::len).sum::<usize>();
        if part["more"] != true {
            assert_eq!(text_bytes, 200_000);
            return (link.received_bytes - before) as f64 / text_bytes as f64;
        }
    }
}

async fn memory() -> Vec<f64> {
    let server = start(&binary(), &["STATE_BYTES=1073741824"]);
    let entries = scaled(1_000_000);
    let bytes = bytes_per_write(&server, entries, |link, numbers| {
        set(link, "room", numbers, scaled(1_000))
    });
    let counted = metric(&server, "rollcall_state_bytes").await / entries as f64;
    vec![bytes - (KEY_BYTES + DATA_BYTES) as f64, bytes / counted]
}

/// Sets one room state key for each of `numbers`, each in its own commit, round robin in `rooms` rooms.
fn set(link: &mut Link, prefix: &str, numbers: impl Iterator<Item = u64>, rooms: u64) {
    let data = data();
    let commit = |number: u64| {
        let entry =
            format!(r#""room":"{prefix}-{:06}","key":"{number:0KEY_BYTES$}""#, number % rooms);
        format!(r#"{{"changes":[{{{entry},"set":{data}}}]}}"#)
    };
    link.call_all("Commit", numbers.map(commit), "Committed");
}

const KEY_BYTES: usize = 12;
/// The largest ratio at which two costs count as equal.
const SAME: f64 = 1.1;
