//! Imports more than fits in memory, and brings an archived room back from a backup.

use rollcall_tests::{
    api::{JSON, send},
    http::Metrics,
    import::{assert_exports, entry, export_of, import, message},
    wire::{Client, eventually},
};
use serde_json::json;

use crate::rooms::{Site, document, wait_ready};

#[tokio::test]
async fn a_room_larger_than_its_memory_comes_back_from_a_backup() {
    let site = Site::new();
    let server = site.serve("data", &[]).await;
    // The messages take ten times their budget, and the documents twice theirs.
    let mut records = vec![entry("chat", "topic", "Lunch")];
    records.extend((0..1600).map(|number| message("chat", number)));
    records[2]["reactions"] = json!({ "👍": ["bob"] });
    records[3]["edit_revision"] = json!(1);
    let text = "x".repeat(12_000);
    records.extend((0..44).map(|at| entry(&document(at / 4), &(at % 4).to_string(), &text)));
    import(&server, export_of(&records), &[], 0).await;
    Metrics::wait_for(&server, "rollcall_archive_objects", |it| it >= 10.0).await;

    // Archived messages count toward the room's limit, and archived state is state.
    let newer: Vec<_> = (2000..3100).map(|number| message("chat", number)).collect();
    let error = import(&server, export_of(&newer), &["--append"], 1).await.stderr;
    assert!(error.contains("room chat does not fit: room_message_bytes"), "{error}");
    let input = export_of(&[entry(&document(0), "new", "")]);
    assert!(import(&server, input, &["--append"], 1).await.stderr.contains("already has state"));

    // The room has no space for second copies of these.
    let printed = import(&server, export_of(&records[1..1601]), &["--append"], 0).await.stdout;
    assert!(printed.contains("skipped 1600 messages"), "{printed}");
    records.retain(|record| record["key"] != "3");
    import(&server, export_of(&records), &["--replace-state", "--all-rooms", "--yes"], 0).await;

    site.ask(&server, "backup yesterday.backup", 0).await;
    site.ask(&server, "erase --room chat --yes", 0).await;
    let room = site.run("export --backup yesterday.backup --room chat", 0).await.stdout;
    import(&server, room, &[], 0).await;
    assert_exports(&server, &records).await;
}

#[tokio::test]
async fn the_largest_message_with_96_kib_of_reactions_is_archived_exported_and_erased() {
    let site = Site::new();
    let rule = "[[rooms]]\nprefix = ''\narchive_bytes = '1GiB'\nmessage_bytes = '256KiB'";
    std::fs::write(site.path("rules.toml"), rule).unwrap();
    let mut server = site.serve("data", &[]).await;
    let mut names: Vec<_> = (0..2520).map(|it| format!("{it:036}")).collect();
    let mut records = [message("chat", 0), message("chat", 1)];
    records[0]["data"] = json!("x".repeat(128 * 1024 - 2));
    records[0]["reactions"] = json!({ "👍": names[..2519] });
    records[1]["reactions"] = json!({ "👍": names });
    import(&server, export_of(&records), &[], 0).await;
    Metrics::wait_for(&server, "rollcall_archive_objects", |it| it >= 1.0).await;
    let request = json!({ "room": "chat", "after": 0, "reactions": true });
    let page = Client::new(&server).await.call("GetMessages", request).await;
    assert_eq!(page["messages"][0]["reactions"], records[0]["reactions"]);

    let react = async |by: &str| {
        let body = json!({ "room": "chat", "revision": page["messages"][0]["revision"], "by": by, "key": "👍" });
        // The lifted message does not fit beside the other one, which is too new to be archived.
        eventually("the archiver has caught up", async || {
            let response = send(&server, "POST /v1/reactions", JSON, &body.to_string()).await;
            if response.text().contains("archive_pending") {
                Err(response.text())
            } else {
                Ok(response)
            }
        })
        .await
    };
    react(&names[2519]).await.expect(200);
    let error = react(&"z".repeat(36)).await.expect(413).to_string();
    assert!(error.contains("96 KiB") && !error.contains("remove"), "{error}");
    site.ask(&server, &format!("erase --user {} --yes", names.remove(2000)), 0).await;
    server.restart();
    wait_ready(&server).await;
    for record in &mut records {
        record["reactions"] = json!({ "👍": names });
    }
    assert_exports(&server, &records).await;
}
