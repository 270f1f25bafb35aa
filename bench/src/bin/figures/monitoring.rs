//! The latency of `/metrics` while web consoles list a server's rooms.

use std::time::{Duration, Instant};

use futures::{FutureExt as _, future::join_all};
use rollcall_tests::{
    crowd::waits::{millis, percentile},
    http::{operator_key, request},
    server::{Server, binary},
};
use tokio::time::sleep;

use crate::{
    figure::{Figure, row},
    link::Link,
    turns::{scaled, start},
    usage::CpuMeter,
};

pub(crate) const FIGURE: Figure = Figure {
    name: "metrics-consoles",
    description: "An in-memory server has a million rooms, each with a message and a state entry. /metrics is scraped \
           twice a second: alone, and then for 20 s beside the polls of two consoles that have just been opened.",
    rows: &[
        row("alone: median scrape", "ms"),
        row("beside consoles: median scrape", "ms"),
        row("beside consoles: slowest scrape", "ms"),
        row("slowest beside consoles / median alone", "").at_most(10.0),
        row("beside consoles: server CPU", "cores"),
    ],
    measure: |_| measure().boxed_local(),
};

/// A request that an operator's tool repeats.
struct Poll {
    path: &'static str,
    interval: Duration,
}

async fn measure() -> Vec<f64> {
    let server = start(&binary(), &["MESSAGE_BYTES=4GiB", "STATE_BYTES=4GiB"]);
    fill(&server);
    let usual = millis(percentile(&SCRAPE.repeat(&server, TIME / 4).await, 50));
    let cpu = CpuMeter::start(&[server.pid()]);
    let began = Instant::now();
    let consoles = CONSOLE.iter().chain(&CONSOLE).map(|poll| poll.repeat(&server, TIME));
    let (times, _) = tokio::join!(SCRAPE.repeat(&server, TIME), join_all(consoles));
    let cores = cpu.elapsed().div_duration_f64(began.elapsed());
    let slowest = millis(*times.iter().max().expect("there was a scrape"));
    vec![usual, millis(percentile(&times, 50)), slowest, slowest / usual, cores]
}

fn fill(server: &Server) {
    let commit = |first: u64| {
        let list = |fields| {
            let item = |number| format!(r#"{{"room":"room-{number:07}",{fields}}}"#);
            (first..first + ROOMS_PER_COMMIT).map(item).collect::<Vec<_>>().join(",")
        };
        let messages = list(r#""data":1"#);
        format!(r#"{{"messages":[{messages}],"changes":[{}]}}"#, list(r#""key":"k","set":1"#))
    };
    let commits = (0..scaled(1_000_000)).step_by(ROOMS_PER_COMMIT as usize).map(commit);
    Link::open(server).call_with_retries("Commit", commits, "Committed", 8);
}

impl Poll {
    /// Returns the time of each request.
    async fn repeat(&self, server: &Server, duration: Duration) -> Vec<Duration> {
        let headers = format!("Authorization: Bearer {}\r\n", operator_key(server).await);
        let began = Instant::now();
        let mut times = Vec::new();
        while began.elapsed() < duration {
            let sent = Instant::now();
            let response = request(server, "GET", self.path, &headers).await;
            times.push(sent.elapsed());
            assert_eq!(response.status, 200, "{}: {}", self.path, response.text());
            sleep(self.interval.saturating_sub(sent.elapsed())).await;
        }
        times
    }
}

const SCRAPE: Poll = Poll { path: "/metrics", interval: Duration::from_millis(500) };
/// The requests of the console's default view that visit every room.
const CONSOLE: [Poll; 2] = [
    Poll {
        path: "/top/rooms?by=members&prefix=&limit=200&shared=true",
        interval: Duration::from_secs(5),
    },
    Poll { path: "/v1/state/rooms?limit=1000&shared=true", interval: Duration::from_secs(1) },
];
const TIME: Duration = Duration::from_secs(20);
const ROOMS_PER_COMMIT: u64 = 50;
