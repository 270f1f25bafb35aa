//! Tests of applications that read a room much later than its messages arrive.

use rollcall_tests::{server::Server, wire::Client};
use serde_json::json;

use crate::scenarios::{
    backend::{OVERFLOW, delete, edit, fill, publish},
    driver::Driver,
    launch::Language,
    reading::position,
};

scenarios!(
    late_iterator_gets_every_message = reads_late("iterate"),
    late_handler_gets_every_message = reads_late("on"),
);
// In Rust, each handler has a stream of its own.
scenarios!(on [served, python]:
    an_unread_iterator_neither_stalls_handlers_nor_loses_events,
    state_and_presence_stay_current_while_messages_are_unread,
);
scenarios!(on [served, hermes, python]: messages_that_wait_for_a_handler_are_amended);

async fn reads_late(language: Language, read: &str) {
    let server = Server::with(&["--session-messages-s", "1000", "--heartbeat-ms", "120000"]);
    let mut backend = Client::new(&server).await;
    fill(&mut backend, "hall", 0..1000).await;
    let mut client = Driver::connect(language, &server.url()).await;
    let options = json!({ "handle": "feed", "room": "hall", "history": 1000, "read": "none" });
    client.call("listen", options).await;
    client.call("listen", json!({ "handle": "prompt", "room": "hall" })).await;
    fill(&mut backend, "hall", 1000..1100).await;
    for i in 1000..1100 {
        client.expect("prompt", json!({ "data": i })).await;
    }
    client.call("read", json!({ "handle": "feed", "read": read })).await;
    for i in 0..1100 {
        client.expect("feed", json!({ "data": i, "history": i < 1000, "lost": false })).await;
    }
    for i in 1100..1103 {
        fill(&mut backend, "hall", i..i + 1).await;
        client.expect("feed", json!({ "data": i, "lost": false })).await;
    }
}

async fn an_unread_iterator_neither_stalls_handlers_nor_loses_events(language: Language) {
    let server = Server::with_long_timeouts();
    let mut client = Driver::connect(language, &server.url()).await;
    client.join("room", json!({ "read": "on" })).await;
    fill(&mut Client::new(&server).await, "hall", 0..OVERFLOW).await;
    expect_all(&mut client).await;
    client.read("room", "iterate").await;
    expect_all(&mut client).await;
    expect_no_repeat(&mut client).await;
}

async fn state_and_presence_stay_current_while_messages_are_unread(language: Language) {
    let server = Server::with_long_timeouts();
    let mut backend = Client::new(&server).await;
    let mut client = Driver::connect(language, &server.url()).await;
    client.join("room", json!({ "state": true, "read": "none" })).await;
    client.add_handlers(language, "room", &["joined"]).await;
    let append = |text: &str| json!({ "handle": "room", "key": "text", "text": text });
    let joined = json!({ "type": "joined", "name": "bob" });
    client.call("state_append", append("a")).await;
    fill(&mut backend, "hall", 0..OVERFLOW).await;
    backend.register("hall/bob", 1).await;
    client.expect("room", joined.clone()).await;
    client.call("state_append", append("b")).await;
    assert_eq!(client.entries("room").await, json!([["text", "ab"]]));

    client.add_handlers(language, "room", &["message"]).await;
    client.call("state_append", append("c")).await;
    expect_all(&mut client).await;
    client.read("room", "iterate").await;
    expect_all(&mut client).await;
    client.expect("room", joined).await;
    client.call("state_append", append("d")).await;
    assert_eq!(client.entries("room").await, json!([["text", "abcd"]]));
    expect_no_repeat(&mut client).await;
}

async fn messages_that_wait_for_a_handler_are_amended(language: Language) {
    let server = Server::with_long_timeouts();
    let mut backend = Client::new(&server).await;
    let mut client = Driver::connect(language, &server.url()).await;
    client.listen("feed", "hall", json!({ "state": true, "read": "none" })).await;
    let start = position(&mut client, "feed").await;
    client.add_handlers(language, "feed", &["deleted"]).await;
    backend.call("Publish", json!({ "room": "hall", "data": "transient", "store": false })).await;
    let sent = fill(&mut backend, "hall", 0..OVERFLOW).await;
    delete(&mut backend, "hall", sent[0]).await;
    edit(&mut backend, "hall", sent[1], "edited").await;
    client.expect("feed", json!({ "deleted": sent[0] })).await;
    client.catch_up("feed").await;
    // In Python, the cursor follows the handlers of any type.
    if language == Language::JavaScript {
        assert_eq!(position(&mut client, "feed").await, start);
    }
    client.add_handlers(language, "feed", &["message", "edited"]).await;
    publish(&mut backend, "hall", "live").await;
    // Only JavaScript also applies changes from beyond its buffer to the messages in it.
    let first = if language == Language::JavaScript {
        vec![json!("edited")]
    } else {
        vec![json!(0), json!(1)]
    };
    for data in first.into_iter().chain((2..OVERFLOW).map(Into::into)) {
        client.expect("feed", json!({ "data": data })).await;
    }
    client.expect("feed", json!({ "deleted": sent[0] })).await;
    client.expect("feed", json!({ "edited": sent[1], "data": "edited" })).await;
    client.expect("feed", json!({ "data": "live" })).await;
}

async fn expect_all(client: &mut Driver) {
    for data in 0..OVERFLOW {
        client.expect("room", json!({ "data": data, "lost": false })).await;
    }
}

/// Asserts that a new message is the next event of both the handlers and the iterator.
async fn expect_no_repeat(client: &mut Driver) {
    client.send("room", "last").await;
    for _ in 0..2 {
        client.expect("room", json!({ "data": "last" })).await;
    }
}
