//! Feeds of several rooms, cursors of handles, paging, edits, and the history after a gap.

use rollcall_tests::{
    server::{LONG_TIMEOUT_FLAGS, Server},
    tokens::{self, Issuer},
    wire::Client,
};
use serde_json::{Value, json};

use crate::scenarios::{
    backend::{NO_REPLAY, ProxiedServer, delete, edit, fill, publish},
    driver::{Driver, assert_fields},
    launch::Language,
};

scenarios!(with hermes:
    a_token_supplies_the_name_and_owns_its_notifications,
    an_edit_reaches_readers_and_the_history,
);
scenarios!(
    several_rooms_resume_as_one_stream,
    evicted_history_is_reported_as_truncated,
    deletions_and_edits_during_a_gap_are_delivered,
);

async fn several_rooms_resume_as_one_stream(language: Language) {
    let server = Server::with_long_timeouts();
    let mut backend = Client::new(&server).await;
    let mut client = Driver::connect(language, &server.url()).await;
    let mut listen = json!({ "handle": "old", "room": ["a", "b/c"], "user": "ann" });
    client.call("listen", listen.clone()).await;
    publish(&mut backend, "a", 0).await;
    client.expect("old", json!({ "room": "a", "name": "server", "data": 0 })).await;
    listen["since"] = position(&mut client, "old").await["cursor"].take();
    listen["handle"] = json!("new");
    drop(client);
    let messages = [("room", "b/c"), ("room", "a"), ("user", "ann"), ("room", "b/c")];
    let messages = messages.map(|(field, name)| json!({ field: name, "data": name }));
    for message in &messages {
        backend.call("Publish", message.clone()).await;
    }
    let mut client = Driver::connect(language, &server.url()).await;
    client.call("listen", listen).await;
    for message in messages {
        client.expect("new", message).await;
    }
    assert_fields(&position(&mut client, "new").await, &json!({ "recovered": true }));
}

async fn a_token_supplies_the_name_and_owns_its_notifications(language: Language) {
    let issuer = Issuer::new("reading");
    let keys = [("keys.json", &*tokens::keys(&[&issuer]))];
    let server = Server::with_auth("[auth]\nkeys = 'keys.json'\n", &keys, &[]);
    let rights = json!({ "register": ["*"], "watch": ["*"], "publish_users": ["*"] });
    let token =
        issuer.sign(&json!({ "sub": "eve", "exp": tokens::now() + 600, "rollcall": rights }));
    let options = json!({ "servers": [server.url()], "token": token, "lazy": true });
    let mut client = Driver::connect_with(language, options).await;
    client.call("join", json!({ "handle": "room", "room": "hall" })).await;
    assert_eq!(client.members("room").await, json!({ "eve": null }));

    let first = client.call("publish", json!({ "user": "eve", "data": 1 })).await;
    let second = client.call("publish", json!({ "user": "eve", "data": 2 })).await;
    let page = client.call("get_messages", json!({ "user": "eve", "after": 0, "limit": 1 })).await;
    assert_eq!((&page["messages"][0]["data"], &page["more"]), (&json!(1), &json!(true)));
    client.call("notifications", json!({ "handle": "mine", "since": first, "read": "on" })).await;
    client.expect("mine", json!({ "data": 2 })).await;
    client.call("delete", json!({ "user": "eve", "revision": second })).await;
    client.expect("mine", json!({ "type": "deleted", "user": "eve", "deleted": second })).await;
}

async fn evicted_history_is_reported_as_truncated(language: Language) {
    let server = Server::with(&[LONG_TIMEOUT_FLAGS, &["--room-message-bytes", "65536"]].concat());
    let mut backend = Client::new(&server).await;
    let mut client = Driver::connect(language, &server.url()).await;
    client.call("listen", json!({ "handle": "early", "room": "hall", "read": "none" })).await;
    let since = position(&mut client, "early").await["cursor"].take();
    for _ in 0..10 {
        publish(&mut backend, "hall", "x".repeat(10_000)).await;
    }
    for (history, truncated) in [(2, false), (10, true)] {
        let [room, feed] = ["room", "feed"].map(|kind| format!("{kind}-{history}"));
        client.join(&room, json!({ "history": history, "exact": true, "read": "none" })).await;
        let listen = json!({ "handle": feed, "room": "hall", "history": history, "read": "none" });
        client.call("listen", listen).await;
        for handle in [room, feed] {
            let expected = json!({ "truncated": truncated, "recovered": null });
            assert_fields(&position(&mut client, &handle).await, &expected);
        }
    }
    let page = client.call("history", json!({ "handle": "room-10" })).await;
    assert_fields(&page, &json!({ "more": false, "truncated": true }));
    client.call("listen", json!({ "handle": "late", "room": "hall", "since": since })).await;
    let resumed = position(&mut client, "late").await;
    assert_eq!([&resumed["truncated"], &resumed["recovered"]], [true, false]);
}

async fn an_edit_reaches_readers_and_the_history(language: Language) {
    let server = Server::with(&["--data-bytes", "131072"]);
    let mut client = Driver::connect(language, &server.url()).await;
    client.join("room", json!({ "read": "on" })).await;
    let long = "x".repeat(100_000);
    client.send("room", long.clone()).await;
    let sent = client.expect("room", json!({ "data": long })).await["revision"].take();
    let bytes = json!({ "$bytes": [1, 2, 3] });
    let edit = json!({ "room": "hall", "revision": sent, "data": bytes });
    let revision = client.call("edit_message", edit).await["revision"].take();
    let event = json!({ "type": "edited", "edited": sent, "data": bytes, "revision": revision });
    client.expect("room", event).await;
    let page = client.call("history", json!({ "handle": "room" })).await;
    assert_fields(&page["messages"][0], &json!({ "data": bytes, "edit_revision": revision }));
}

async fn deletions_and_edits_during_a_gap_are_delivered(language: Language) {
    let server = ProxiedServer::with(&[NO_REPLAY]);
    let mut backend = server.backend().await;
    let mut client = server.connect(language).await;
    client.listen("feed", "hall", json!({ "read": "on" })).await;
    let sent = fill(&mut backend, "hall", 0..3).await;
    for data in 0..3 {
        client.expect("feed", json!({ "data": data })).await;
    }
    let writes = async {
        delete(&mut backend, "hall", sent[0]).await;
        edit(&mut backend, "hall", sent[2], "new").await;
    };
    server.outage(&mut client, writes).await;
    client.client_event("resync").await;
    client.expect("feed", json!({ "type": "deleted", "deleted": sent[0] })).await;
    client.expect("feed", json!({ "type": "edited", "edited": sent[2], "data": "new" })).await;
}

pub(crate) async fn position(client: &mut Driver, handle: &str) -> Value {
    client.call("position", json!({ "handle": handle })).await
}
