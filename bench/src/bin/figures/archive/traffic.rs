//! The storage traffic and requests of chat in a distant bucket, and edits of old messages beside that chat.

use std::{
    thread,
    time::{Duration, Instant},
};

use futures::FutureExt as _;
use rollcall_tests::{
    api::{JSON, send},
    server::Server,
};
use tokio::time::sleep;

use super::bucket::{Bucket, counted_bytes};
use crate::{
    figure::{Figure, Row, row},
    link::Link,
    turns::{DATA_BYTES, data, scaled},
};

pub(crate) const SMALL: Figure = Figure {
    name: "segments-8-mib",
    description: "200 rooms of 8 MiB share a budget of 16 MiB, and receive 2,000 messages a second for 90 s. While that \
           continues, a back end edits 12 old messages, one a second and each in another room, without retries.",
    rows: &rows(15.0),
    measure: |_| chat(8 * MIB, false).boxed_local(),
};

pub(crate) const LARGE: Figure = Figure {
    name: "segments-80-mib",
    description: "The same with 80 MiB in each room, which needs 20 GB of space.",
    rows: &rows(15.0),
    measure: |_| chat(80 * MIB, false).boxed_local(),
};

pub(crate) const EXPIRING: Figure = Figure {
    name: "segments-expiring",
    description: "The same with rooms that are at their `room_message_bytes` of 8 MiB, so that each new message \
           evicts the oldest one.",
    rows: &rows(25.0),
    measure: |_| chat(8 * MIB, true).boxed_local(),
};

pub(crate) const CLUSTER: Figure = Figure {
    name: "segments-cluster",
    description: "Three servers with a budget of 16 MiB receive 2,000 messages a second in 200 rooms for 90 s, and \
           are then idle for two minutes. No sweep falls into that time.",
    rows: &[
        row("busy: traffic per million messages", "GB"),
        row("busy: PUT requests per million messages", ""),
        row("busy: GET requests per million messages", ""),
        row("busy: refused", "%").at_most(0.0),
        row("idle: traffic per hour", "MB"),
        row("idle: PUT requests per hour", ""),
        row("idle: GET requests per hour", ""),
    ],
    measure: |_| cluster().boxed_local(),
};

const fn rows(factor: f64) -> [Row; 7] {
    [
        row("traffic per payload byte", "").at_most(factor),
        row("traffic per counted byte", ""),
        row("PUT requests per 1,000 messages", ""),
        row("GET requests per 1,000 messages", ""),
        row("refused", "%").at_most(0.0),
        row("failed edits", "").at_most(0.0),
        row("slowest edit", "ms").at_most(1000.0),
    ]
}

async fn chat(room_bytes: u64, is_expiring: bool) -> Vec<f64> {
    let bucket = start(if is_expiring { room_bytes } else { 1024 * MIB }).await;
    let server = &bucket.serve(1).await[0];
    let mut link = Link::open(server);
    let (message_bytes, old) = fill(server, &mut link, room_bytes, is_expiring).await;
    let (sent, refused) = steady(&bucket, &mut link).await;
    let traffic = bucket.take_traffic();

    let background = thread::spawn(move || paced(&mut link, EDITS + 2));
    let (failed, slowest) = edit(server, &old).await;
    background.join().expect("the server responds");
    let stored = sent - refused;
    vec![
        traffic.bytes() / stored / DATA_BYTES as f64,
        traffic.bytes() / stored / message_bytes,
        1e3 * traffic.puts / stored,
        1e3 * traffic.gets / stored,
        100.0 * refused / sent,
        failed,
        slowest.as_secs_f64() * 1e3,
    ]
}

async fn cluster() -> Vec<f64> {
    let bucket = start(1024 * MIB).await;
    let servers = bucket.serve(3).await;
    let mut link = Link::open(&servers[0]);
    fill(&servers[0], &mut link, 0, false).await;
    let (sent, refused) = steady(&bucket, &mut link).await;
    let (busy, millions) = (bucket.take_traffic(), (sent - refused) / 1e6);
    sleep(Duration::from_secs(5)).await;
    bucket.take_traffic();
    sleep(Duration::from_secs(IDLE_S)).await;
    let (idle, hours) = (bucket.take_traffic(), IDLE_S as f64 / 3600.0);
    vec![
        busy.bytes() / 1e9 / millions,
        busy.puts / millions,
        busy.gets / millions,
        100.0 * refused / sent,
        idle.bytes() / 1e6 / hours,
        idle.puts / hours,
        idle.gets / hours,
    ]
}

async fn start(room_message_bytes: u64) -> Bucket {
    let budget = scaled(16 * MIB);
    Bucket::start(&format!("message_bytes = {budget}\nroom_message_bytes = {room_message_bytes}"))
        .await
}

/// Fills one room after the other, mostly with large messages, which is quicker. Returns the counted bytes of a short
/// message, and the revision of an old message in each room.
///
/// The messages that will expire or be merged during the measurement are short. The rooms differ by up to one segment, so
/// that their segments close at different times.
async fn fill(
    server: &Server,
    link: &mut Link,
    room_bytes: u64,
    is_expiring: bool,
) -> (f64, Vec<u64>) {
    let (rooms, short, large) = (scaled(ROOMS), data(), format!(r#""{}""#, "x".repeat(16_000)));
    let mut publish = |number, data: &str, count| {
        let message = format!(r#"{{"room":"{}","data":{data}}}"#, room(number));
        let messages = std::iter::repeat_n(message, count as usize);
        link.call_with_retries("Publish", messages, "Published", 50);
        link.parse()["revision"].as_u64().expect("the last response has a revision")
    };
    publish(0, &short, 1);
    let short_bytes = counted_bytes(server, &room(0)).await;
    let shorts = |bytes: u64| bytes / short_bytes as u64;
    let mut old = Vec::new();
    for number in 0..rooms {
        let (oldest, segment) = if is_expiring { (3 * MIB / 2, MIB / 2) } else { (0, MIB) };
        old.push(publish(number, &short, shorts(oldest) + 1));
        publish(number, &large, room_bytes.saturating_sub(oldest + segment) / 16_400);
        publish(number, &short, shorts(segment + segment * number / rooms));
    }
    (short_bytes, old)
}

/// Runs the chat behind the delay, and returns the numbers of sent and refused messages. The bucket's counts start after a
/// warm-up, which replaces the content of the budget.
async fn steady(bucket: &Bucket, link: &mut Link) -> (f64, f64) {
    bucket.settle().await;
    bucket.move_away();
    paced(link, 30);
    bucket.take_traffic();
    paced(link, 90)
}

/// Publishes to the rooms in turn, without retries. After a slow response, it sends all messages that are due at once.
fn paced(link: &mut Link, seconds: u64) -> (f64, f64) {
    let (rate, rooms, data) = (scaled(MESSAGES_PER_S), scaled(ROOMS), data());
    let message = |number| format!(r#"{{"room":"{}","data":{data}}}"#, room(number % rooms));
    let (began, mut sent, mut refused) = (Instant::now(), 0, 0);
    while sent < rate * seconds {
        thread::sleep(Duration::from_millis(10));
        let due = (began.elapsed().as_millis() as u64 * rate / 1000).min(rate * seconds);
        let due = due.min(sent + MAX_BATCH);
        refused += link.count_refusals("Publish", (sent..due).map(message), "Published");
        sent = due;
    }
    (sent as f64, refused as f64)
}

/// Returns the number of failed edits, and the longest time of one.
async fn edit(server: &Server, revisions: &[u64]) -> (f64, Duration) {
    let (mut failed, mut slowest) = (0.0, Duration::ZERO);
    for (room, revision) in (0..EDITS).map(room).zip(revisions) {
        let (request, began) =
            (format!("PATCH /v1/messages/{revision}?room={room}"), Instant::now());
        let response = send(server, &request, JSON, r#"{"data":"edited"}"#).await;
        failed += f64::from(response.status != 200);
        slowest = slowest.max(began.elapsed());
        sleep(Duration::from_secs(1).saturating_sub(began.elapsed())).await;
    }
    (failed, slowest)
}

fn room(number: u64) -> String {
    format!("chat/{number:03}")
}

const MIB: u64 = 1 << 20;
const ROOMS: u64 = 200;
const MESSAGES_PER_S: u64 = 2000;
const MAX_BATCH: u64 = 500;
const EDITS: u64 = 12;
const IDLE_S: u64 = 120;
