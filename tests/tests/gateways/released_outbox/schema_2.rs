//! The outbox of release 2.1: its tables of schema 2, and its server's data in storage format 10.

use std::{fs, path::Path};

use rollcall_storage::backup;
use rollcall_tests::{
    be_patient,
    command::{run, run_with},
    postgres::Postgres,
    released::{data, lay_out, unpack},
    server::{Server, StorageMode, new_directory},
    wire::{Client, eventually},
};
use serde_json::json;

use super::{apply, messages, url, wait_for_message};
use crate::gateways::support::call;

/// The batch has message 6, which the cluster has applied, a value that its room refuses, and
/// message 7. Message 8, two parked calls, a join and a revocation wait.
#[tokio::test]
async fn the_calls_of_schema_2_arrive_once_and_its_records_are_kept() {
    let database = migrated("dump.sql.gz").await;
    // The recorded times of the retries are 100 years ahead.
    database.execute(
        "UPDATE rollcall_outbox.lanes SET retry_at = now();
         UPDATE rollcall_outbox.presence_changes SET retry_at = now()",
    );
    let home = new_directory();
    lay_out(&data("10").join("server"), &home.path().join("data"));
    lay_out(&data("10").join("archive"), &home.path().join("data/archive"));
    let server = serve(home.path(), &url(&database, "relay"));

    let mut client = Client::new(&server).await;
    let expected = json!([0, "x".repeat(20_000), 3, 4, 5, { "text": "manual" }, 6, 7, 8]);
    assert_eq!(json!(wait_for_message(&mut client, 8).await), expected);
    assert_eq!(messages(&mut client, json!({ "user": "ann" })).await, [3, 4, 6, 7, 8]);

    database.execute("SELECT rollcall_outbox.wait_for_delivery('1 min')");
    assert_eq!(messages(&mut client, json!({ "room": "docs/1" })).await, ["parked"]);
    let state = call(&mut client, "GetState", json!({ "room": "docs/1" })).await;
    assert_eq!(state["entries"][0]["key"], "parked");
    assert_eq!(state["entries"][1]["value"], "<1>".repeat(15_000));

    assert_rows(&database, "name", "refused", "caption-1 extra photo photo-1").await;
    assert_rows(&database, "key", "missing", "extra photo").await;
    assert_rows(&database, "name", "removed", "bid lost").await;
    // The recorded rows are dated 2127. If the server rewrote one, it would have today's date.
    let recorded = "presence WHERE online AND since > '2127-01-01'";
    assert_rows(&database, "name", recorded, "techs/ann techs/bob").await;

    run_with(&["backup", "backup", "--server", &server.url()], &[], home.path()).await;
    let bytes = fs::read(home.path().join("backup")).unwrap();
    let (_, directory) = backup::read("backup", &bytes).unwrap();
    assert!(directory.database().revocations().contains(&"eve".parse().unwrap()));
}

/// An empty database has lost everything that is marked. `docs/1` to `docs/3` and the first
/// messages of `docs/talk` are archived, so the sweep needs the marks of their stubs and objects.
#[tokio::test]
async fn a_sweep_finds_the_marks_in_a_restored_backup_of_format_10() {
    let database = migrated("schema.sql.gz").await;
    let home = new_directory();
    fs::write(home.path().join("backup"), unpack(&data("10").join("backup.gz"))).unwrap();
    let restore = ["restore", "backup", "--take-over", "--keep-tokens", "--data-dir=data"];
    let restored = run_with(&restore, &[], home.path()).await;
    assert_eq!(restored.code, Some(0), "{restored:?}");

    let server = serve(home.path(), &url(&database, "rollcall"));
    run(&["outbox", "hand-over", "--yes", "--server", &server.url()]).await;
    server.wait_for_log("outbox sweep finished").await;

    let counts = "(SELECT kind, count(*) FROM rollcall_outbox.removed GROUP BY kind) counts";
    let query = format!("SELECT kind || ' ' || count FROM {counts} ORDER BY kind");
    assert_eq!(database.execute(&query).trim(), "notify 2\npublish 8\nset 10");
}

/// A database with a recorded script of `outbox-2`, and then the current migration.
async fn migrated(script: &str) -> Postgres {
    be_patient();
    let database = Postgres::start().await;
    database.execute("CREATE ROLE web; CREATE ROLE relay LOGIN");
    apply(&database, &unpack(&data("10").with_file_name("outbox-2").join(script)));
    apply(&database, run(&["outbox", "sql"]).await.stdout.as_bytes());
    database
}

/// Starts a server with the recorded settings on the data directory `data` in `home`.
fn serve(home: &Path, url: &str) -> Server {
    let rules = home.join("rooms.toml");
    fs::write(&rules, unpack(&data("10").join("rooms.toml.gz"))).unwrap();

    let rules = format!("--rooms={}", rules.display());
    let flags =
        [&rules, "--outbox-url", url, "--outbox-presence=techs/", "--session-grace-ms=3600000"];
    Server::with_storage(StorageMode::In(home.join("data")), &flags)
}

/// Waits until the sorted values of a column are the words of `expected`.
async fn assert_rows(database: &Postgres, column: &str, table: &str, expected: &str) {
    let values = format!("string_agg({column}, ' ' ORDER BY {column})");
    let query = format!("SELECT {values} FROM rollcall_outbox.{table}");
    eventually(&query, async || {
        let found = database.execute(&query);
        if found.trim() == expected { Ok(()) } else { Err(found) }
    })
    .await;
}
