//! The cost of room history: eviction among many rooms, memory and resuming.

use std::{
    env,
    path::{self, Path, PathBuf},
};

use futures::FutureExt as _;
use rollcall_tests::server::binary;
use serde_json::json;

use crate::{
    figure::{Figure, row},
    link::Link,
    turns::{
        DATA_BYTES, bytes_per_write, compare, cpu_us, metric, publish, scaled, start, take_turns,
    },
};

pub(crate) const EVICTION: Figure = Figure {
    name: "rooms-eviction",
    description: "Two in-memory servers with a full message budget take turns storing messages, round robin in 1,000 \
           or in 100,000 rooms.",
    rows: &[
        row("1,000 rooms: CPU per message", "µs"),
        row("100,000 rooms: CPU per message", "µs"),
        row("100,000 / 1,000", "").at_most(1.2),
    ],
    measure: |_| eviction().boxed_local(),
};

pub(crate) const MEMORY: Figure = Figure {
    name: "rooms-message-memory",
    description: "An in-memory server retains a million messages in 1,000 rooms. The result is the slope of its \
           resident memory. ROLLCALL_BASELINE_BIN is measured in the same way.",
    rows: &[
        row("memory per message, beyond its data", "B"),
        row("memory / bytes counted in the budget", ""),
        row("baseline: memory per message, beyond its data", "B"),
        row("this build / baseline", "").at_most(1.0),
    ],
    measure: |_| memory().boxed_local(),
};

pub(crate) const RESUME: Figure = Figure {
    name: "rooms-resume",
    description: "A client of an in-memory server resumes 100 rooms that each have 5 new messages, and unsubscribes: \
           in turns with a subscription per room, and with one for all rooms.",
    rows: &[
        row("100 subscriptions: CPU", "µs"),
        row("one subscription: CPU", "µs"),
        row("one / 100", "").at_most(1.0),
    ],
    measure: |_| async { resume() }.boxed_local(),
};

async fn eviction() -> Vec<f64> {
    let (budget, filled, each) = (scaled(64 << 20), scaled(300_000), scaled(10_000));
    let mut contestants = Vec::new();
    for rooms in [scaled(1_000), scaled(100_000)] {
        let server = start(&binary(), &[&format!("MESSAGE_BYTES={budget}")]);
        let mut link = Link::open(&server);
        publish(&mut link, 0..filled, rooms);
        let bytes = metric(&server, "rollcall_messages_bytes").await;
        assert!(bytes > 0.99 * budget as f64, "the history has only {bytes} bytes");
        contestants.push((server, link, rooms, filled));
    }
    compare(take_turns(|at| {
        let (server, link, rooms, published) = &mut contestants[at];
        *published += each;
        cpu_us(&[server.pid()], each, || publish(link, *published - each..*published, *rooms))
    }))
}

async fn memory() -> Vec<f64> {
    let measure = async |binary: &Path| {
        let server = start(binary, &["MESSAGE_BYTES=1073741824"]);
        let messages = scaled(1_000_000);
        let bytes = bytes_per_write(&server, messages, |link, numbers| {
            publish(link, numbers, scaled(1_000))
        });
        let counted = metric(&server, "rollcall_messages_bytes").await / messages as f64;
        (bytes - DATA_BYTES as f64, bytes / counted)
    };
    let (new, share) = measure(&binary()).await;
    let old = match baseline() {
        Some(baseline) => measure(&baseline).await.0,
        None => f64::NAN,
    };
    vec![new, share, old, new / old]
}

fn resume() -> Vec<f64> {
    let server = start(&binary(), &[]);
    let (mut link, resumes) = (Link::open(&server), scaled(40));
    let first = link.call("Publish", r#"{"room":"other","data":0}"#, "Published");
    publish(&mut link, 0..MISSED, RESUMED_ROOMS);
    let rooms: Vec<_> = (0..RESUMED_ROOMS).map(|room| format!("room-{room:06}")).collect();
    let request = |field: &str, rooms| {
        json!({ field: rooms, "messages": 0, "presence": false, "since": first["revision"] })
            .to_string()
    };
    let requests = [
        rooms.iter().map(|room| request("room", json!(room))).collect(),
        vec![request("rooms", json!(rooms))],
    ];
    compare(take_turns(|at| {
        let work = || (0..resumes).for_each(|_| replay(&mut link, &requests[at], MISSED));
        cpu_us(&[server.pid()], resumes, work)
    }))
}

/// Sends these `Subscribe` payloads, which must all resume without a gap, receives `events` events in total, and
/// unsubscribes.
pub(crate) fn replay(link: &mut Link, requests: &[String], events: u64) {
    let mut subscriptions = Vec::new();
    for _ in 0..link.send("Subscribe", requests) + events {
        if link.receive("Subscribed") {
            let response = link.parse();
            assert_eq!(response["recovered"], true, "{response}");
            subscriptions.push(format!(r#"{{"subscription":{}}}"#, response["subscription"]));
        }
    }
    link.call_all("Unsubscribe", subscriptions.into_iter(), "Unsubscribed");
}

/// The baseline server binary to compare with. Without one, the result rows that need it have no value.
pub(crate) fn baseline() -> Option<PathBuf> {
    let file = env::var_os("ROLLCALL_BASELINE_BIN")?;
    Some(path::absolute(file).expect("ROLLCALL_BASELINE_BIN is a path"))
}

const RESUMED_ROOMS: u64 = 100;
/// The number of messages that a resuming subscription receives in the benchmark, in all rooms together.
const MISSED: u64 = 5 * RESUMED_ROOMS;
