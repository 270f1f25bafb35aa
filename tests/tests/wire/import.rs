//! Tests of `rollcall import`: what it keeps, what it refuses, webhooks, and resuming after a kill.

use std::fs;

use rollcall_tests::{
    api::{self, JSON},
    cluster::Cluster,
    command::{Running, run},
    import::{assert_exports, entry, export_of, import, message},
    server::{CONFIG, Server, new_directory},
    terminal::Terminal,
    webhooks::{Mode, Receiver, caught_up, status_when},
};
use serde_json::{Value, json};

fn with(mut record: Value, fields: &Value) -> Value {
    record.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    record
}

/// One record of each form, in the order of an export.
fn every_kind() -> Vec<Value> {
    let notification = json!({
        "type": "notification", "username": "server", "device": "default", "data": "Hi", "revision": 1,
        "sent_at_ms": 5, "published": true, "user": "ann",
    });
    let entries = [
        json!({ "key": "ann/read", "subject": "ann", "expires_at_ms": 99_999_999_999_999_u64 }),
        json!({ "key": "doc", "encoding": "base64" }),
    ];
    let messages = [
        json!({ "device": "phone", "event": "text", "data": { "text": "é\r\n\u{2028}" } }),
        json!({ "edit_revision": 1, "edited_by_author": true, "reactions": { "👍": ["cy", "bob"] } }),
        json!({ "published": true, "editable": true, "locked": true, "sent_at_ms": 2 }),
        json!({ "data": "AAE=", "encoding": "base64" }),
        json!({ "type": "direct", "to": "chat/bob", "recipients": ["bob"] }),
    ];
    let entries = entries.map(|fields| with(entry("chat", "", "AAE="), &fields));
    let messages = messages.map(|fields| with(message("chat", 9), &fields));
    [notification].into_iter().chain(entries).chain(messages).collect()
}

#[tokio::test]
async fn export_import_and_export_give_the_same_content() {
    let [first, second] = [Server::start(), Server::start()];
    let records = every_kind();
    let skipped = [
        with(entry("chat", "cursor", ""), &json!({ "ephemeral": true })),
        with(entry("chat", "lock", ""), &json!({ "expires_at_ms": 1 })),
        json!({ "type": "reaction", "room": "chat", "revision": 1, "key": "👍", "by": "ann" }),
        message(&format!("$pusher/1/cache-{}", "x".repeat(150)), 1),
        json!({ "type": "poll" }),
    ];
    let input = export_of(&[&records[..], &skipped].concat());
    let edited = format!("\u{feff}{}", input.replace('\n', "\r\n \r\n"));
    let printed = import(&first, edited, &[], 0).await;
    assert!(printed.stdout.starts_with("imported 6 messages and 2 state entries\n"), "{printed:?}");
    assert!(printed.stdout.contains("read markers") && printed.stdout.contains("Retention counts"));
    assert_eq!(printed.stderr.matches("warning: skipped 1 record").count(), 5, "{printed:?}");
    assert!(first.wait_for_log("importing records").await.contains(" at 127.0.0.1"));
    let again = import(&first, input, &["--append"], 0).await.stdout;
    assert!(again.starts_with("imported 0 messages") && again.contains("earlier run"), "{again}");
    assert!(again.contains("erase their room first"), "{again}");

    let directory = new_directory();
    let file = directory.path().join("all.jsonl");
    fs::write(&file, assert_exports(&first, &records).await).unwrap();
    let mut terminal =
        Terminal::start(&["import", file.to_str().unwrap(), "--server", &second.url()]);
    terminal.shows("imported 0 of 8 records").await;
    assert!(terminal.ended().await.1.success());
    assert_exports(&second, &records).await;
}

#[tokio::test]
async fn an_imported_reaction_keeps_its_spelling() {
    let server = Server::with_auth("[[rooms]]\nprefix = ''\nmembers_react = ['👍']", &[], &[]);
    let records = [with(message("chat", 1), &json!({ "reactions": { "👍\u{FE0F}": ["ann"] } }))];
    import(&server, export_of(&records), &[], 0).await;
    assert_exports(&server, &records).await;
}

#[tokio::test]
async fn a_refused_input_changes_nothing() {
    let server =
        Server::with_auth("[[rooms]]\nprefix = 'small/'\nroom_message_bytes = 4096", &[], &[]);
    let mut stored = vec![entry("used", "k", ""), message("used", 1)];
    import(&server, export_of(&stored), &[], 0).await;
    // Each fault follows more than one batch of valid records.
    let valid = [entry("a", "1", &"x".repeat(100_000)), entry("a", "2", &"x".repeat(100_000))];
    let after_valid = |records: &[Value]| export_of(&[&valid[..], records].concat());
    let changed = |fields| after_valid(&[with(message("a", 1), &fields)]);
    let whole = after_valid(&[]);
    for (input, cause) in [
        (String::new(), "the input is empty"),
        ("rollcall\0".to_owned(), "export --backup"),
        (message("a", 1).to_string(), "line 1: an export starts with"),
        (whole.trim_end().rsplit_once('\n').unwrap().0.to_owned(), "cut off"),
        (format!("\n{}", &whole[..whole.len() - 9]), "line 5: invalid JSON"),
        (whole.replace(r#""messages":0"#, r#""messages":1"#), "line 4: the totals"),
        (whole.repeat(2), "line 5: this line is not part"),
        (changed(json!({ "reactions": { "👍": ["a\tb"] } })), "line 4: reactions"),
        (changed(json!({ "encoding": "base64" })), "line 4: data is not"),
        (after_valid(&[entry("a", "1", "")]), "line 4: key \"1\" of room a appears twice"),
        (
            after_valid(&vec![message("small", 1); 10]),
            "room small does not fit: room_message_bytes",
        ),
        (after_valid(&[message("used", 2)]), "room used already has data"),
    ] {
        let error = import(&server, input, &[], 1).await.stderr;
        assert!(error.contains(cause) && error.contains("Nothing was changed"), "{cause}: {error}");
    }
    let error = import(&server, b"\n\"caf\xe9\"", &[], 1).await.stderr;
    assert!(error.contains("line 2 of the input: it is not UTF-8"), "{error}");
    let error =
        import(&server, after_valid(&[entry("used", "l", "")]), &["--append"], 1).await.stderr;
    assert!(error.contains("room used already has state"), "{error}");
    assert!(run(&["export", "--room", "used/"]).await.stderr.contains("final slash"));
    for route in ["positions", "check", "batch"] {
        let response = api::send(&server, &format!("POST /import/{route}"), JSON, "[]").await;
        assert_eq!(response.status, 401, "{route}");
    }
    stored.push(message("used", 2));
    import(&server, export_of(&stored[2..]), &["--append"], 0).await;
    assert_exports(&server, &stored).await;
}

#[tokio::test]
async fn a_killed_import_resumes_on_another_server_and_webhooks_fire_only_on_request() {
    let receiver = Receiver::start(Mode::Down);
    let directory = new_directory();
    let [config, file] = [CONFIG, "in.jsonl"].map(|it| directory.path().join(it));
    let webhook = receiver.table("app", &["message"]);
    // The room has no space for a repeated batch, and one batch fills over half of the backlog.
    fs::write(&config, format!("room_message_bytes = 300000\n{webhook}backlog_bytes = 300000"))
        .unwrap();
    let records: Vec<_> = (0..600).map(|number| message("chat", number)).collect();
    fs::write(&file, export_of(&records)).unwrap();
    let mut cluster = Cluster::with(3, &["--config", config.to_str().unwrap()]).await;
    let leader = cluster.leader().await;
    caught_up(cluster.server(leader), "app").await;
    let follower = cluster.others(leader)[0];
    let servers = format!("{},{}", cluster.url(follower), cluster.url(leader));
    let command = ["import", file.to_str().unwrap(), "--json", "--server", &servers];

    let waiting = Running::start(&[&command[..], &["--send-webhooks"]].concat());
    status_when(cluster.server(leader), "app", |it| it["backlog_events"] == 500).await;
    drop(waiting);
    cluster.kill9(follower);
    let resumed = run(&command).await;
    let report =
        json!({ "messages": 100, "state_entries": 0, "imported_earlier": 500, "skipped": {} });
    assert_eq!(resumed.stdout.trim(), report.to_string(), "{}", resumed.stderr);
    assert_exports(cluster.server(leader), &records).await;
    let status = status_when(cluster.server(leader), "app", |_| true).await;
    assert_eq!(status["backlog_events"], 500, "{status}");
}
