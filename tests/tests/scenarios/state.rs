//! Room state: following it, conditional writes, appends, bytes and ephemeral keys.

use rollcall_tests::{
    import::{entry, export_of, import},
    server::{Server, send_signal},
    wire::Client,
};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::scenarios::{
    driver::{Driver, observer},
    launch::Language,
};

scenarios!(on every build:
    a_member_reads_follows_and_writes,
    a_conflict_names_its_cause_and_applies_nothing,
    a_commit_spans_rooms_without_a_subscription,
    an_increment_returns_the_new_value,
    an_ephemeral_key_ends_with_the_session_and_is_not_restored,
);
scenarios!(with hermes:
    a_large_state_is_complete_and_sorted_after_the_join,
    a_commit_is_shown_whole_with_one_event_per_key,
);
scenarios!(an_ephemeral_key_ends_when_its_member_leaves, an_open_room_shows_imported_state);

async fn a_member_reads_follows_and_writes(language: Language) {
    let server = Server::with_long_timeouts();
    let mut backend = Client::new(&server).await;
    let set = |key, value: Value| json!({ "room": "hall", "key": key, "set": value });
    let changes = [set("cards/2", Value::Null), set("cards/1", json!(1)), set("text", json!("é"))];
    backend.call("Commit", json!({ "changes": changes })).await;
    let mut client = join(language, &server).await;
    let cards = client.call("state_entries", json!({ "handle": "room", "prefix": "cards/" })).await;
    assert_eq!(cards, json!([["cards/1", 1], ["cards/2", null]]));

    let append = json!({ "handle": "room", "key": "text", "text": "!", "offset": 2 });
    let written = client.call("state_append", append).await;
    let event =
        json!({ "type": "state", "key": "text", "value": "é!", "append": "!", "by": "ann" });
    assert_eq!(client.expect("room", event).await["revision"], written["revision"]);
    let bytes = json!({ "$bytes": [0, 255] });
    client.call("state_set", json!({ "handle": "room", "key": "cards/1", "value": bytes })).await;
    client.call("state_delete", json!({ "handle": "room", "key": "cards/2" })).await;
    assert_eq!(client.entries("room").await, json!([["cards/1", bytes], ["text", "é!"]]));
    client.expect("room", json!({ "key": "cards/1", "value": bytes })).await;
    client.expect("room", json!({ "key": "cards/2", "deleted": true })).await;
    let stored = backend.call("GetState", json!({ "room": "hall" })).await;
    assert_eq!(stored["entries"][0]["value"], "AP8=");
}

async fn a_conflict_names_its_cause_and_applies_nothing(language: Language) {
    let server = Server::with_long_timeouts();
    let mut client = join(language, &server).await;
    let create = json!({ "handle": "room", "key": "n", "value": 1, "if_revision": 0 });
    client.call("state_set", create.clone()).await;
    let append =
        |key, offset| json!({ "handle": "room", "key": key, "text": "x", "offset": offset });
    let changes = json!([{ "key": "other", "set": 1 }, { "key": "n", "append": "x" }]);
    for (op, arguments, field) in [
        ("state_set", create, "conditions[0]"),
        ("state_append", append("text", 3), "changes[0].offset"),
        ("state_commit", json!({ "handle": "room", "changes": changes }), "changes[1].append"),
    ] {
        assert_eq!(client.fails(op, arguments, "conflict").await["field"], field);
    }
    assert_eq!(client.entries("room").await, json!([["n", 1]]));
}

async fn an_increment_returns_the_new_value(language: Language) {
    let server = Server::with_long_timeouts();
    let mut client = join(language, &server).await;
    let add = |key, by: i64| json!({ "handle": "room", "key": key, "by": by });
    assert_eq!(
        client.call("state_increment", json!({ "handle": "room", "key": "n" })).await["value"],
        1
    );
    client.expect("room", json!({ "type": "state", "key": "n", "value": 1, "by": "ann" })).await;
    assert_eq!(client.call("state_increment", add("n", -3)).await["value"], -2);
    let changes = json!([{ "key": "n", "increment": 2 }, { "key": "t", "set": "" }, { "key": "m", "increment": 9 }]);
    let committed =
        client.call("state_commit", json!({ "handle": "room", "changes": changes })).await;
    assert_eq!(committed["values"], json!([0, 9]));
    for arguments in [add("t", 1), add("m", (1 << 53) - 1)] {
        assert_eq!(
            client.fails("state_increment", arguments, "conflict").await["field"],
            "changes[0].increment"
        );
    }
    client.fails("state_increment", add("n", 1 << 53), "invalid_argument").await;
    assert_eq!(client.entries("room").await, json!([["m", 9], ["n", 0], ["t", ""]]));
}

async fn a_commit_spans_rooms_without_a_subscription(language: Language) {
    let server = Server::with_long_timeouts();
    let mut observer = observer(&server).await;
    let mut client = Driver::connect(language, &server.url()).await;
    let change = |room, key| json!({ "room": room, "key": key, "set": key });
    let commit = json!({
        "conditions": [{ "room": "a", "key": "x", "revision": 0 }],
        "changes": [change("a", "x"), change("a", "y"), change("b", "z")],
        "messages": [{ "room": "c", "data": "done" }],
    });
    let revisions = client.call("commit", commit).await["revisions"].take();
    assert_eq!(observer.expect_push("Message").await["revision"], revisions[3]);
    let page = client.call("get_state", json!({ "room": "a", "after": "x" })).await;
    assert_eq!(page["entries"], json!([{ "key": "y", "value": "y", "revision": revisions[1] }]));
}

async fn an_ephemeral_key_ends_with_the_session_and_is_not_restored(language: Language) {
    let server = Server::with(&["--heartbeat-ms", "1000", "--session-grace-ms", "1000"]);
    let mut client = join(language, &server).await;
    let lock = json!({ "handle": "room", "key": "lock", "value": "ann", "ephemeral": true });
    client.call("state_set", lock).await;
    let mut observer = observer(&server).await;
    send_signal(client.pid(), Signal::STOP);
    observer.expect_push("UserDisconnected").await;
    send_signal(client.pid(), Signal::CONT);
    observer.expect_push("UserConnected").await;
    client.call("state_set", json!({ "handle": "room", "key": "awake", "value": true })).await;
    assert_eq!(client.entries("room").await, json!([["awake", true]]));
}

async fn an_ephemeral_key_ends_when_its_member_leaves(language: Language) {
    let server = Server::with_long_timeouts();
    let mut client = join(language, &server).await;
    client.listen("feed", "hall", json!({ "state": true, "read": "on" })).await;
    let lock =
        json!({ "handle": "room", "key": "lock", "value": 1, "if_revision": 0, "ephemeral": true });
    client.call("state_set", lock.clone()).await;
    client.call("leave", json!({ "handle": "room" })).await;
    for deleted in [false, true] {
        client.expect("feed", json!({ "key": "lock", "deleted": deleted })).await;
    }
    client.fails("state_set", lock, "not_owner").await;
    client.join("again", json!({ "state": true })).await;
    assert_eq!(client.entries("again").await, json!([]));
}

async fn a_large_state_is_complete_and_sorted_after_the_join(language: Language) {
    let server = Server::with_long_timeouts();
    let mut keys = vec!["__proto__".to_owned()];
    keys.extend((0..500).map(|number| format!("cards/{number:03}")));
    // UTF-16 would order these the other way round.
    keys.extend(["\u{ffff}", "\u{10000}"].map(str::to_owned));
    let value = "x".repeat(100);
    let changes: Value =
        keys.iter().map(|key| json!({ "room": "hall", "key": key, "set": value })).collect();
    Client::new(&server).await.call("Commit", json!({ "changes": changes })).await;
    let mut client = join(language, &server).await;
    let expected: Value = keys.iter().map(|key| json!([key, value])).collect();
    assert_eq!(client.entries("room").await, expected);
}

async fn a_commit_is_shown_whole_with_one_event_per_key(language: Language) {
    let server = Server::with_long_timeouts();
    let mut client = Driver::connect(language, &server.url()).await;
    client.listen("feed", ["a", "b"], json!({ "state": true, "read": "none" })).await;
    client.call("state_of", json!({ "handle": "feed", "room": "a" })).await;
    client.call("read", json!({ "handle": "feed", "read": "on", "entries_of": "a" })).await;
    let changes = json!([
        { "key": "x", "append": "1" },
        { "room": "b", "key": "y", "set": 1 },
        { "key": "x", "append": "2" },
        { "key": "z", "set": 2 },
    ]);
    client.call("state_commit", json!({ "handle": "a", "changes": changes })).await;
    for expected in [
        json!({ "room": "a", "key": "x", "value": "12", "append": "12", "more": true }),
        json!({ "room": "b", "key": "y", "value": 1, "append": null, "more": true }),
        json!({ "room": "a", "key": "z", "value": 2, "append": null, "more": false }),
    ] {
        let event = client.expect("feed", expected).await;
        // In Rust, the state does not follow the stream.
        if language != Language::Rust {
            assert_eq!(event["entries"], json!([["x", "12"], ["z", 2]]));
        }
    }
}

async fn an_open_room_shows_imported_state(language: Language) {
    let server = Server::with_long_timeouts();
    import(&server, export_of(&[entry("hall", "a", "bug"), entry("hall", "b", "bug")]), &[], 0)
        .await;
    let mut client = join(language, &server).await;
    let saved = export_of(&[entry("hall", "a", "milk"), entry("hall", "c", "tea")]);
    import(&server, saved, &["--replace-state", "--yes"], 0).await;
    // A write returns once the handle shows it, and with it every earlier change.
    client.call("state_set", json!({ "handle": "room", "key": "d", "value": 1 })).await;
    assert_eq!(client.entries("room").await, json!([["a", "milk"], ["c", "tea"], ["d", 1]]));
}

async fn join(language: Language, server: &Server) -> Driver {
    let mut client = Driver::connect(language, &server.url()).await;
    client.join("room", json!({ "state": true, "read": "on" })).await;
    client
}
