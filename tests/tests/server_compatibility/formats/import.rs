//! `rollcall import` reads the export files of releases.

use rollcall_tests::{
    import::{assert_exports, import},
    released::{data, unpack},
    server::Server,
};
use serde_json::{Value, json};

#[tokio::test]
async fn an_export_of_format_8_is_imported_whole() {
    is_imported_whole("8", 212).await;
}

#[tokio::test]
async fn an_export_of_format_9_is_imported_whole() {
    is_imported_whole("9", 181).await;
}

async fn is_imported_whole(format: &str, count: usize) {
    let export = String::from_utf8(unpack(&data(format).join("export.jsonl.gz"))).unwrap();
    let lines: Vec<Value> =
        export.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let mut records = lines[1..lines.len() - 1].to_vec();
    // The release skipped these records too.
    let is_pusher =
        |record: &Value| record["room"].as_str().is_some_and(|room| room.starts_with('$'));
    records.retain(|record| record["ephemeral"] != true && !is_pusher(record));
    assert_eq!(records.len(), count);
    for record in &mut records {
        for field in ["revision", "edit_revision"] {
            if let Some(revision) = record.get_mut(field) {
                *revision = json!(1);
            }
        }
    }
    let server = Server::start();
    import(&server, export, &[], 0).await;
    assert_exports(&server, &records).await;
}
