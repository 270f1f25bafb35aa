//! The outbox of release 2.0: its tables in `tests/data` are delivered after an upgrade, and its
//! program in `tests/releases` still works.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use rollcall_tests::{
    be_patient,
    command::run,
    frozen,
    postgres::{self, Postgres},
    released::{lay_out, unpack},
    server::{Server, StorageMode, binary, new_directory},
    wire::{Client, eventually},
};
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use tokio::{process::Command, time::timeout};

use crate::gateways::support::call;

mod schema_2;

/// Message 1 was delivered. The batch has message 2, which the cluster has applied, a transaction
/// that was too large for 2.0, and message 3. Messages 4 and 5 wait.
#[tokio::test]
async fn the_calls_of_schema_1_arrive_once_and_its_refusal_is_kept() {
    be_patient();
    let database = Postgres::start().await;
    database.execute("CREATE ROLE web; CREATE ROLE relay LOGIN");
    apply(&database, &unpack(&recorded("dump.sql.gz")));
    let refusal = database.execute(REFUSED);
    assert_eq!(refusal.lines().count(), 2, "{refusal}");

    let migration = run(&["outbox", "sql"]).await;
    assert_eq!(migration.code, Some(0), "{}", migration.stderr);
    apply(&database, migration.stdout.as_bytes());
    let directory = new_directory();
    lay_out(&recorded("server"), directory.path());
    let storage = StorageMode::In(directory.path().to_owned());
    let server = Server::with_storage(storage, &[&relay_flag(&database)]);

    let mut client = Client::new(&server).await;
    wait_for_message(&mut client, 5).await;
    database.execute("SET ROLE web; SELECT rollcall_outbox.publish('lot', 'bid', '6')");
    let expected = json!([1, 2, 0, "x".repeat(20_000), 3, 4, 5, 6]);
    assert_eq!(json!(wait_for_message(&mut client, 6).await), expected);
    assert_eq!(messages(&mut client, json!({ "user": "ann" })).await, [2, 3, 4]);

    let state = call(&mut client, "GetState", json!({ "room": "lot" })).await;
    let entries = state["entries"].as_array().unwrap().iter();
    let entries: Value =
        entries.map(|entry| (entry["key"].as_str().unwrap(), entry["value"].clone())).collect();
    assert_eq!(entries, json!({ "price": 5, "seller": "bob", "title": "Clock" }));

    assert_eq!(database.execute(REFUSED), refusal);
}

/// 2.0 has set `title` and `seller`, and no waiting call changes them.
#[tokio::test]
async fn the_switch_marks_the_keys_that_equal_the_database_and_creates_none() {
    be_patient();
    let database = Postgres::start().await;
    database.execute("CREATE ROLE web; CREATE ROLE relay LOGIN");
    apply(&database, &unpack(&recorded("dump.sql.gz")));
    apply(&database, run(&["outbox", "sql"]).await.stdout.as_bytes());
    database.execute(
        "UPDATE rollcall_outbox.state SET value = '0' WHERE key = 'title';
         INSERT INTO rollcall_outbox.state VALUES ('lot', 'erased', '1', NULL)",
    );

    let directory = new_directory();
    lay_out(&recorded("server"), directory.path());
    let storage = StorageMode::In(directory.path().to_owned());
    let server = Server::with_storage(storage, &[&relay_flag(&database)]);
    let mut client = Client::new(&server).await;
    wait_for_message(&mut client, 5).await;
    server.wait_for_log("outbox keys marked").await;
    let keys = async |client: &mut Client| {
        let state = call(client, "GetState", json!({ "room": "lot" })).await;
        state["entries"].as_array().unwrap().iter().map(|it| it["key"].clone()).collect::<Vec<_>>()
    };
    assert_eq!(keys(&mut client).await, ["price", "seller", "title"]);

    database.execute("TRUNCATE rollcall_outbox.state");
    run(&["outbox", "hand-over", "--yes", "--server", &server.url()]).await;
    server.wait_for_log("outbox sweep finished").await;
    assert_eq!(keys(&mut client).await, ["title"]);
}

#[tokio::test]
async fn only_the_first_migration_extends_the_grants() {
    be_patient();
    let database = Postgres::start().await;
    database.execute("CREATE ROLE web; CREATE ROLE relay LOGIN");
    apply(&database, &unpack(&recorded("dump.sql.gz")));
    database.execute("GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA rollcall_outbox TO web");
    let migration = run(&["outbox", "sql"]).await.stdout;
    let may_revoke =
        "SELECT has_function_privilege('web', 'rollcall_outbox.revoke'::regproc, 'EXECUTE')";

    apply(&database, migration.as_bytes());
    assert_eq!(database.execute(may_revoke).trim(), "t");

    database.execute("REVOKE EXECUTE ON FUNCTION rollcall_outbox.revoke FROM web");
    apply(&database, migration.as_bytes());
    assert_eq!(database.execute(may_revoke).trim(), "f");
}

#[tokio::test]
async fn the_released_application_works() {
    be_patient();
    let database = Postgres::start().await;
    let server = Server::on_disk(&[&relay_flag(&database)]);
    let directory = new_directory();

    let mut shell = Command::new("sh");
    shell.arg(frozen::path("outbox/application.sh")).current_dir(&directory).kill_on_drop(true);
    shell.env("ROLLCALL_BIN", binary()).env("ROLLCALL_SERVER", server.url());
    shell.env("PSQL", postgres::folder().join("psql"));
    shell.env("DATABASE_URL", url(&database, "rollcall"));

    let output = timeout(Duration::from_mins(5), shell.output()).await;
    let output = output.expect("the script ends").expect("sh starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    // A new cluster starts with a refill, which marks the keys instead.
    server.wait_for_log("outbox keys marked").await;
}

fn recorded(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("data/outbox-1").join(name)
}

/// Runs a script from a file, because a dump has commands of psql, which may run as another user.
fn apply(database: &Postgres, script: &[u8]) {
    let file = NamedTempFile::new().unwrap();
    fs::write(&file, script).unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o644)).unwrap();
    database.execute(&format!("\\include {}", file.path().display()));
}

fn url(database: &Postgres, role: &str) -> String {
    format!("postgresql://{role}@{}/postgres", database.members())
}

fn relay_flag(database: &Postgres) -> String {
    format!("--outbox-url={}", url(database, "relay"))
}

/// Returns the room's messages once they include `number`.
async fn wait_for_message(client: &mut Client, number: u64) -> Vec<Value> {
    eventually(&format!("message {number} arrives"), async || {
        let found = messages(client, json!({ "room": "lot" })).await;
        if found.contains(&json!(number)) { Ok(found) } else { Err(format!("{found:?}")) }
    })
    .await
}

async fn messages(client: &mut Client, request: Value) -> Vec<Value> {
    let page = call(client, "GetMessages", request).await;
    page["messages"].as_array().unwrap().iter().map(|message| message["data"].clone()).collect()
}

const REFUSED: &str = "SELECT id, refused_at, reason, tx, kind, target, name, md5(data::text)
    FROM rollcall_outbox.refused ORDER BY id";
