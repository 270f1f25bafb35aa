//! A gateway behind a slow connection makes progress although its first reads time out.

use std::time::Duration;

use rollcall_log_store::{BATCH_BYTES_MAX, Entry, Event, Log, Request, Settings, open};
use rollcall_tests::{etcd::Etcd, log_store::LogStore, postgres::Postgres, slow_line::SlowLine};

use crate::log::{
    gateway::Gateway,
    order::{lasting, settings},
};

/// A read of 4 MiB would take longer than the highest timeout.
#[tokio::test]
async fn a_postgresql_read_that_times_out_is_repeated_with_fewer_entries() {
    let postgres = Postgres::start().await;
    let log = open_slowly(&postgres, 1, 250_000).await;
    let after = log.begins_at;
    postgres.execute(&format!(
        "INSERT INTO rollcall.entry SELECT 'it', n, NULL, repeat('x', 65536)::bytea \
         FROM generate_series({after} + 1, {after} + 100) n"
    ));

    let mut gateway = Gateway::run(log);
    gateway.send(Request::Follow { after }).await;
    let is_tenth = |event: &Event| matches!(event, Event::Entry { at, .. } if *at == after + 10);
    gateway.wait_for_event("the second read", is_tenth).await;
    assert!(gateway.entries().iter().take(10).map(|(at, _)| *at).eq(after + 1..=after + 10));
}

#[tokio::test]
async fn an_etcd_watch_gets_more_time_for_a_large_entry() {
    let etcd = Etcd::start(1).await;
    let log = open_slowly(&etcd, 3, 700_000).await;
    let mut writer = Gateway::run(open(settings(&etcd, "it"), vec![]).await.unwrap());
    writer.append(vec![7; BATCH_BYTES_MAX]).await;

    let after = log.begins_at;
    let mut gateway = Gateway::run(log);
    gateway.send(Request::Follow { after }).await;
    let is_batch = |event: &Event| matches!(event, Event::Entry { entry: Entry::Batch { .. }, .. });
    gateway.wait_for_event("the batch", is_batch).await;
}

#[tokio::test]
async fn etcd_lists_gateways_after_a_compaction_without_reading_the_newest_batch() {
    let etcd = Etcd::start(1).await;
    let log = open_slowly(&etcd, 3, 50_000).await;
    let mut writer = Gateway::run(open(settings(&etcd, "it"), vec![]).await.unwrap());
    writer.append(vec![7; BATCH_BYTES_MAX]).await;
    let after = writer.read_point(1).await;
    let (_ann, _) = Gateway::join(lasting(&etcd, "it"), "ann").await;
    etcd.trim_all().await;

    let mut gateway = Gateway::run(log);
    gateway.send(Request::Follow { after }).await;
    let has_ann = |event: &Event| {
        matches!(event, Event::Entry { entry: Entry::Members { gateways }, .. }
            if gateways.iter().any(|member| member.about == "ann"))
    };
    gateway.wait_for_event("the list of gateways", has_ann).await;
}

#[tokio::test]
async fn an_etcd_record_gets_more_time_with_each_attempt() {
    let etcd = Etcd::start(1).await;
    let log = open_slowly(&etcd, 3, 700_000).await;
    let value = vec![7; BATCH_BYTES_MAX];
    let direct = open(settings(&etcd, "it"), vec![]).await.unwrap();
    direct.records().put("chunk", &value).await.unwrap();
    assert!(log.records().get("chunk").await.unwrap().unwrap() == value);
}

/// Opens the log at several addresses, which all lead to one server over one slow line.
async fn open_slowly(store: &impl LogStore, addresses: usize, bytes_per_s: u32) -> Log {
    let line = SlowLine::new(Duration::ZERO, bytes_per_s);
    let target = store.members().parse().unwrap();
    let members: Vec<_> = (0..addresses).map(|_| line.open(target).to_string()).collect();
    let url = store.address("it").replace(&store.members(), &members.join(","));
    open(Settings::new(url.parse().unwrap()), vec![]).await.unwrap()
}
