//! Stores and data directories of release 4d150c8. `tests/data/format-3/gateway/README.md` describes them.

use std::{fs, io::Read as _, path::Path};

use flate2::read::GzDecoder;
use rollcall_tests::{
    etcd::Etcd,
    http::Metrics,
    postgres::Postgres,
    server::{Keeps, Server, new_directory},
    wire::Client,
};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::{
    FENCED, SNAPSHOT_WRITTEN, TRIM_SOON, TRIMS, becomes_positive, call, spawn, start, take_numbers,
    try_resume,
};

fn unpack(name: &str) -> Vec<u8> {
    let path =
        Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("data/format-3/gateway/{name}.gz"));
    let mut bytes = Vec::new();
    GzDecoder::new(fs::File::open(path).unwrap()).read_to_end(&mut bytes).unwrap();
    bytes
}

fn data_directory(kind: &str) -> (TempDir, Keeps) {
    let directory = new_directory();
    for file in ["gateway", "place"] {
        fs::write(directory.path().join(file), unpack(&format!("{kind}/data/{file}"))).unwrap();
    }
    let keeps = Keeps::In(directory.path().to_owned());
    (directory, keeps)
}

async fn released_postgres() -> Postgres {
    let postgres = Postgres::start().await;
    postgres.execute(str::from_utf8(&unpack("postgres/store.sql")).unwrap());
    // The recorded gateway's port may belong to another process here.
    postgres.execute("UPDATE rollcall.gateway SET about = ''");
    postgres
}

/// Writes each recorded key at its original revision.
async fn released_etcd() -> Etcd {
    let etcd = Etcd::start(1).await;
    let dump: Value = serde_json::from_slice(&unpack("etcd/store.json")).unwrap();
    let number = |text: &Value| text.as_str().unwrap().parse::<u64>().unwrap();
    let mut events = dump["events"].as_array().unwrap().clone();
    events.extend(dump["kvs"].as_array().unwrap().iter().map(|pair| json!({ "kv": pair })));
    events.sort_by_key(|event| number(&event["kv"]["mod_revision"]));
    let mut revision = 1;
    for event in &events {
        let pair = &event["kv"];
        for _ in revision + 1..number(&pair["mod_revision"]) {
            etcd.ask(0, "kv/put", &json!({ "key": "AQ==" })).await;
        }
        let method = if event["type"] == "DELETE" { "kv/deleterange" } else { "kv/put" };
        let done =
            etcd.ask(0, method, &json!({ "key": pair["key"], "value": pair["value"] })).await;
        revision = number(&done["header"]["revision"]);
        assert_eq!(revision, number(&pair["mod_revision"]));
    }
    etcd.ask(0, "kv/compaction", &json!({ "revision": dump["compacted"] })).await;
    // The lease of the killed gateway expires.
    for event in events.iter().filter(|event| event["kv"]["lease"].is_string()) {
        etcd.ask(0, "kv/deleterange", &json!({ "key": event["kv"]["key"] })).await;
    }
    etcd
}

async fn has_recorded_state(gateway: &Server, next_number: u64) {
    let mut client = Client::new(gateway).await;
    let room = call(&mut client, "Subscribe", json!({ "prefix": "room/", "messages": 10 })).await;
    let messages: Vec<_> =
        room["messages"].as_array().unwrap().iter().map(|it| &it["data"]).collect();
    assert_eq!(messages, ["before the trim", "after the trim"]);
    let users = room["users"].as_array().unwrap().iter();
    let mut ports: Vec<_> =
        users.filter_map(|user| user["addresses"][0]["port"].as_u64()).collect();
    ports.sort_unstable();
    assert_eq!(ports, (1000..1020).chain(2000..2005).collect::<Vec<_>>());
    assert_eq!(take_numbers(gateway, 1).await, next_number);
}

async fn migrates(kind: &str, store: &str) {
    let refused = try_resume(store, &["--force"]).await;
    assert!(refused.stderr.contains("no snapshot for the trimmed part"), "{refused:?}");
    let (_directory, data) = data_directory(kind);
    let upgraded = start(store, data, &[]).await;
    has_recorded_state(&upgraded, 1011).await;
    upgraded.says(SNAPSHOT_WRITTEN).await;
    assert!(Metrics::of(&upgraded).await.has("rollcall_log_behind_seconds"));
    drop(upgraded);
    has_recorded_state(&start(store, Keeps::OnDisk, &[]).await, 1012).await;
}

#[tokio::test]
async fn a_trimmed_etcd_needs_the_old_data_directory_only_once() {
    let etcd = released_etcd().await;
    migrates("etcd", &etcd.address("it")).await;
}

#[tokio::test]
async fn a_trimmed_postgresql_needs_the_old_data_directory_only_once() {
    let postgres = released_postgres().await;
    migrates("postgres", &postgres.address("it")).await;
}

#[tokio::test]
async fn a_data_directory_without_a_checkpoint_detects_a_shorter_log() {
    let (postgres, (_directory, data)) = (released_postgres().await, data_directory("postgres"));
    postgres.execute("DELETE FROM rollcall.entry; UPDATE rollcall.directory SET newest = 1");
    spawn(&postgres.address("it"), data, &[]).says(FENCED).await;
}

#[tokio::test]
async fn a_failed_trim_is_counted_and_retried() {
    let (postgres, (_directory, data)) = (released_postgres().await, data_directory("postgres"));
    postgres.execute(
        "CREATE FUNCTION deny() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'not today'; END $$;
         CREATE TRIGGER deny BEFORE DELETE ON rollcall.entry EXECUTE FUNCTION deny()",
    );
    let gateway = start(&postgres.address("it"), data, TRIM_SOON).await;
    becomes_positive(&gateway, "rollcall_store_trim_failures_total").await;
    assert!(gateway.says("log trim failed").await.contains("not today"));
    postgres.execute("DROP TRIGGER deny ON rollcall.entry");
    becomes_positive(&gateway, TRIMS).await;
}
