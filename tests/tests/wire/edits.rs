//! Tests of edits and bytes, by WebSocket, HTTP, Server-Sent Events and webhooks.

use rollcall_tests::{
    api::{self, Events, JSON},
    http::Response,
    server::Server,
    webhooks::{Mode, Receiver},
    wire::{Client, revision},
};
use serde_json::{Value, json};

use crate::wire::publishing::column;

async fn patch(server: &Server, target: &str, body: &Value) -> Response {
    api::send(server, &format!("PATCH /v1/messages/{target}"), JSON, &body.to_string()).await
}

async fn publish(client: &mut Client, data: &str) -> u64 {
    revision(&client.call("Publish", json!({ "room": "a", "data": data })).await)
}

#[tokio::test]
async fn an_edit_replaces_a_message_in_place_and_reaches_only_readers_that_opt_in() {
    let server = Server::start();
    let (mut writer, mut released) = (Client::new(&server).await, Client::new(&server).await);
    let features = writer.call("Hello", json!({})).await["features"].take();
    for feature in ["read_rooms", "edit", "bytes"] {
        assert!(features.as_array().unwrap().contains(&json!(feature)), "{features}");
    }
    let first = publish(&mut writer, "old").await;
    let since = publish(&mut writer, "second").await;
    let mut history = writer.call("GetMessages", json!({ "room": "a" })).await;
    writer.call("Subscribe", json!({ "room": "a", "edits": true })).await;
    released.call("Subscribe", json!({ "room": "a", "messages": 0, "deletions": true })).await;
    let mut stream = Events::open(&server, "room=a&edits=true", "").await;
    let mut released_stream = Events::open(&server, "room=a", "").await;

    let edit = json!({ "room": "a", "revision": first, "data": "new" });
    let edited = writer.call("EditMessage", edit.clone()).await;
    assert_eq!(writer.call_as(writer.last_id(), "EditMessage", edit).await, edited);
    history["messages"][0]["data"] = json!("new");
    history["messages"][0]["edit_revision"] = edited["revision"].clone();
    assert_eq!(writer.call("GetMessages", json!({ "room": "a" })).await, history);
    let event = json!({ "subscription": 1, "room": "a", "edited": first, "data": "new", "revision": since + 1 });
    assert_eq!(writer.expect_push("MessageEdited").await, event);
    stream.expect("Subscribed").await;
    assert_eq!(stream.expect("MessageEdited").await.data, event);

    publish(&mut writer, "last").await;
    assert_eq!(released.expect_push("Message").await["data"], "last");
    released_stream.expect("Subscribed").await;
    assert_eq!(released_stream.expect("Message").await.data["data"], "last");
    for edits in [true, false] {
        let mut resumed = Client::new(&server).await;
        resumed
            .call(
                "Subscribe",
                json!({ "room": "a", "messages": 0, "since": since, "edits": edits }),
            )
            .await;
        if edits {
            assert_eq!(resumed.expect_push("MessageEdited").await, event);
        }
        assert_eq!(resumed.expect_push("Message").await["data"], "last");
    }
}

#[tokio::test]
async fn a_resume_replays_no_content_that_was_edited_away_or_deleted() {
    let server = Server::start();
    let mut client = Client::new(&server).await;
    let since = client.register("other", 1).await;
    let (kept, deleted) =
        (publish(&mut client, "secret").await, publish(&mut client, "secret").await);
    for (message, data) in [(kept, "secret"), (deleted, "secret"), (kept, "public")] {
        patch(&server, &format!("{message}?room=a"), &json!({ "data": data })).await.expect(200);
    }
    client.call("DeleteMessage", json!({ "room": "a", "revision": deleted })).await;
    let resume =
        json!({ "room": "a", "messages": 0, "since": since, "edits": true, "deletions": true });
    client.call("Subscribe", resume).await;
    for kind in ["Message", "MessageEdited", "MessageEdited"] {
        assert_eq!(client.expect_push(kind).await["data"], "public");
    }
    client.expect_push("MessageDeleted").await;
}

#[tokio::test]
async fn an_invalid_edit_names_its_field_and_changes_nothing() {
    let server = Server::start();
    let mut client = Client::new(&server).await;
    client.register("a/ann", 1).await;
    let direct =
        client.call("SendMessage", json!({ "username": "a/ann", "to": "a/ann", "data": 1 })).await;
    let sent = publish(&mut client, "old").await;
    let target = format!("{sent}?room=a");
    for (target, body, status, field) in [
        (&format!("{sent}?room=b"), json!({ "data": 1 }), 404, "revision"),
        (&format!("{}?room=a", revision(&direct)), json!({ "data": 1 }), 404, "revision"),
        (&sent.to_string(), json!({ "data": 1 }), 400, "room"),
        (&target, json!({}), 400, "data"),
        (&target, json!({ "data": 1, "event": "e" }), 400, "event"),
        (&target, json!({ "data": "A", "encoding": "base64" }), 400, "data"),
        (&target, json!({ "data": "00", "encoding": "hex" }), 400, "encoding"),
        (&target, json!({ "data": "x".repeat(16_384) }), 413, "data"),
    ] {
        assert_eq!(patch(&server, target, &body).await.expect(status)["field"], field);
    }
    let page = client.call("GetMessages", json!({ "room": "a" })).await;
    assert_eq!(column(&page["messages"], "data"), json!(["old"]));
}

#[tokio::test]
async fn bytes_keep_their_encoding_wherever_data_travels() {
    let receiver = Receiver::start(Mode::Status(200));
    let server =
        Server::with_auth(&receiver.table("app", &["message", "message.edited"]), &[], &[]);
    let mut client = Client::new(&server).await;
    client.register("a/ann", 1).await;
    client.call("Subscribe", json!({ "room": "a", "messages": 0, "edits": true })).await;
    let bytes = json!({ "room": "a", "data": "AP8=", "encoding": "base64" });
    let send = json!({ "username": "a/ann", "data": "AP8=", "encoding": "base64" });
    let first = revision(&client.call("SendMessage", send).await);
    client.call("Publish", bytes.clone()).await;
    let mut batch =
        json!({ "messages": [bytes, { "room": "a", "data": "-_-_", "encoding": "base64" }] });
    assert_eq!(api::publish(&server, "", &batch).await.expect(400)["field"], "messages[1].data");
    batch["messages"][1] = json!({ "room": "a", "data": "text" });
    api::publish(&server, "", &batch).await.expect(200);
    let to_bytes = json!({ "data": "AA==", "encoding": "base64" });
    patch(&server, &format!("{}?room=a", first + 3), &to_bytes).await.expect(200);
    let to_text =
        client.call("EditMessage", json!({ "room": "a", "revision": first, "data": 1 })).await;

    let hooks = receiver.events_through(revision(&to_text)).await;
    let encodings = json!(["base64", "base64", "base64", null, "base64", null]);
    assert_eq!(column(&json!(hooks), "encoding"), encodings);
    for mut hook in hooks {
        let kind = hook.as_object_mut().unwrap().remove("type").unwrap();
        hook["subscription"] = json!(1);
        assert_eq!(
            client.expect_push(if kind == "message" { "Message" } else { "MessageEdited" }).await,
            hook
        );
    }
    let page = client.call("GetMessages", json!({ "room": "a" })).await;
    assert_eq!(column(&page["messages"], "encoding"), json!([null, "base64", "base64", "base64"]));
}
