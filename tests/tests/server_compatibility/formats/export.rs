//! `rollcall export --backup` has the data that each release served when it wrote its backup.

use rollcall_tests::{
    command::{Finished, run_with},
    released::{data, unpack},
    server::new_directory,
};
use serde_json::Value;

async fn export(format: &str, file: &str) -> Finished {
    let home = new_directory();
    std::fs::write(home.path().join("backup"), unpack(&data(format).join(file))).unwrap();
    run_with(&["export", "--backup", "backup"], &[], home.path()).await
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

#[tokio::test]
async fn the_backups_of_every_format_are_exported_with_their_recorded_data() {
    for format in ["1", "2", "2-extended", "3", "4", "5", "6", "7", "8", "9"] {
        let done = export(format, "backup.gz").await;
        assert_eq!(done.code, Some(0), "format {format}: {}", done.stderr);
        assert!(!done.stdout.contains("ann-early"), "format {format} reveals a client id");
        let lines: Vec<Value> =
            done.stdout.lines().map(|it| serde_json::from_str(it).unwrap()).collect();
        assert_eq!(lines.last().unwrap()["type"], "end");
        // Earlier formats have neither messages nor state.
        if format >= "3" {
            assert_recorded(format, &lines);
        }
    }
}

fn assert_recorded(format: &str, lines: &[Value]) {
    let recording = unpack(&data(format).join("backup.json.gz"));
    let recording: Value = serde_json::from_slice(&recording).unwrap();
    let reads = recording["reads"].as_object().into_iter().flat_map(|it| it.values());
    let pages = reads.chain(list(&recording["subscriptions"])).chain([&recording]);
    let items: Vec<_> =
        pages.flat_map(|it| list(&it["messages"]).chain(list(&it["entries"]))).collect();
    assert!(!items.is_empty(), "format {format}");
    for item in items {
        let has_fields = |line: &&Value| {
            item.as_object().unwrap().iter().all(|(name, value)| line[name] == *value)
        };
        assert_eq!(lines.iter().filter(has_fields).count(), 1, "format {format}: {item}");
    }
}

#[tokio::test]
async fn a_rescued_state_is_not_exported_without_its_archived_rooms() {
    let failed = export("7", "rescued.gz").await;
    assert_eq!(failed.code, Some(1));
    assert!(failed.stderr.contains("lacks the archived data of room"), "{}", failed.stderr);
}
