//! Tests of clients on a network with high latency and low bandwidth, using large responses, frequent updates and
//! bursts of messages.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use rollcall_tests::{
    cluster::Cluster,
    proxy::{Network, Proxy},
    slow_line::SlowLine,
};
use serde_json::json;

use crate::{
    driver::{Driver, assert_fields, bob, observer, send_as_bob},
    launch::Language,
};

scenarios!(
    history_is_downloaded_once = downloads_history(50_000),
    download_outlasts_the_timeout = downloads_history(20_000),
);
scenarios!(frequent_updates_end_with_the_last_value, rate_limited_sends_keep_their_order);

async fn downloads_history(language: Language, bytes_per_s: u32) {
    let setup = Setup::start(100, bytes_per_s).await;
    let mut bob = bob(setup.cluster.server(1)).await;
    let texts: Vec<_> = (0..50).map(|number| format!("{number:x>2500}")).collect();
    for text in &texts {
        send_as_bob(&mut bob, text.as_str()).await;
    }
    let options = json!({ "servers": [setup.url], "timeout_ms": 5000 });
    let mut client = Driver::connect_with(language, options).await;
    client.join("room", json!({ "history": 50 })).await;
    for text in texts {
        client.expect("room", json!({ "data": text, "history": true })).await;
    }
    client.send("room", "live").await;
    client.expect("room", json!({ "data": "live", "history": false })).await;
    let bytes = setup.line.downloaded();
    assert!((125_000..160_000).contains(&bytes), "downloaded {bytes} bytes for 125,000 of text");
}

async fn frequent_updates_end_with_the_last_value(language: Language) {
    let setup = Setup::start(80, 1_000_000).await;
    let mut client = Driver::connect(language, &setup.url).await;
    client.join("room", json!({ "read": "none" })).await;
    let mut observer = observer(setup.cluster.server(1)).await;
    // At one update per round trip, these 300 updates would take 24 s and most would time out.
    let (began, mut pace) = (Instant::now(), tokio::time::interval(Duration::from_millis(10)));
    let mut calls = Vec::new();
    for i in 0..300 {
        pace.tick().await;
        calls.push(client.start("update", json!({ "handle": "room", "meta": { "i": i } })).await);
    }
    // A slow client takes more round trips to start the calls. It has started all when it answers this local one.
    let round_trips = async {
        client.members("room").await;
        began.elapsed().as_millis() as usize / 80
    };
    // The observer answers the server's pings only while it reads.
    let read = async {
        let mut seen = Vec::new();
        while seen.last() != Some(&299) {
            let update = observer.expect_push("UserUpdated").await;
            seen.push(update["meta"]["i"].as_u64().expect("a number"));
        }
        seen
    };
    let (round_trips, seen) = tokio::join!(round_trips, read);
    let is_merged = seen.len() < 150.max(round_trips + 4);
    assert!(seen.is_sorted() && is_merged, "updates were reordered or queued: {seen:?}");
    for call in calls {
        client.finish(call).await;
    }
    client.send("room", "end").await;
    observer.expect_push("Message").await;
}

async fn rate_limited_sends_keep_their_order(language: Language) {
    let setup = Setup::start(80, 1_000_000).await;
    let mut client = Driver::connect(language, &setup.url).await;
    client.join("room", json!({ "read": "none" })).await;
    let mut observer = observer(setup.cluster.server(1)).await;
    let mut calls = Vec::new();
    // The default rate limit is 50/s with a burst of 200.
    for i in 0..300 {
        calls.push(client.start("send", json!({ "handle": "room", "data": i })).await);
    }
    calls.push(client.start("leave", json!({ "handle": "room" })).await);
    // The observer answers the server's pings only while it reads, so it reads first.
    for i in 0..300 {
        assert_fields(&observer.expect_push("Message").await, &json!({ "data": i }));
    }
    observer.expect_push("UserDisconnected").await;
    for call in calls {
        client.finish(call).await;
    }
}

/// Three servers whose advertised URLs all go through one slow network link.
struct Setup {
    cluster: Cluster,
    line: SlowLine,
    url: String,
    _proxies: (Network, [Proxy; 3]),
}

impl Setup {
    async fn start(round_trip_ms: u64, bytes_per_s: u32) -> Self {
        let line = SlowLine::new(Duration::from_millis(round_trip_ms), bytes_per_s);
        // The proxies provide addresses to advertise before the servers have started.
        let network = Network::new();
        let proxies = [(); 3].map(|()| network.open());
        let urls = proxies.iter().map(|proxy| format!("ws://{}/ws", line.open(proxy.address())));
        let urls: BTreeMap<_, _> = (1..).zip(urls).collect();
        let cluster = Cluster::advertised(3, &urls, &[]).await;
        for (proxy, place) in proxies.iter().zip(cluster.endpoints()) {
            proxy.set_target(place.address);
        }
        Self { cluster, line, url: urls[&1].clone(), _proxies: (network, proxies) }
    }
}
