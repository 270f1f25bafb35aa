//! Members that join with `presence: false`.

use rollcall_tests::{
    server::{Server, send_signal},
    wire::Client,
};
use rustix::process::Signal;
use serde_json::json;

use crate::scenarios::{
    app::App,
    backend::{NO_REPLAY, ProxiedServer, set},
    driver::{Driver, observer, send_as_bob},
    launch::Language,
};

scenarios!(
    a_member_receives_everything_except_presence,
    a_takeover_ends_the_handle,
    a_lost_registration_ends_the_handle,
);

async fn a_member_receives_everything_except_presence(language: Language) {
    let server = ProxiedServer::with(&[NO_REPLAY]);
    let mut bob = server.backend().await;
    bob.register("hall/bob", 1).await;
    let mut client = server.connect(language).await;
    client.join("room", json!({ "presence": false, "state": true, "read": "on" })).await;
    assert_eq!(client.members("room").await, json!({}));
    let counts = client.call("get_counts", json!({ "counts": [{ "room": "hall" }] })).await;
    assert_eq!(counts["rooms"][0]["members"], 2);

    // Each expected event must be the next one, so none of these may arrive.
    bob.register("hall/cat", 1).await;
    bob.unregister("hall/cat").await;
    client.call("update", json!({ "handle": "room", "meta": { "away": true } })).await;
    client.send("room", "own").await;
    client.expect("room", json!({ "data": "own", "own": true })).await;
    client.call("state_set", json!({ "handle": "room", "key": "poll", "value": 1 })).await;
    client.expect("room", json!({ "type": "state", "value": 1 })).await;
    bob.call("SendMessage", json!({ "username": "hall/bob", "to": "hall/ann", "data": "direct" }))
        .await;
    client.expect("room", json!({ "data": "direct" })).await;

    // The snapshot after a gap has no members either.
    let writes = async {
        bob.register("hall/dan", 1).await;
        set(&mut bob, "hall", "poll", 2).await;
    };
    server.outage(&mut client, writes).await;
    client.expect("room", json!({ "type": "state", "value": 2 })).await;
    send_as_bob(&mut bob, "later").await;
    client.expect("room", json!({ "data": "later" })).await;
    assert_eq!(client.members("room").await, json!({}));

    // The option belongs to the handle, and not to the shared registration.
    client.join("host", json!({})).await;
    assert_eq!(client.members("host").await["ann"], json!({ "away": true }));
}

async fn a_takeover_ends_the_handle(language: Language) {
    let app = App::start(1).await;
    let mut other = Client::new(app.cluster.server(1)).await;
    other.call("Hello", json!({ "token": app.token("ann", &json!({ "rooms": ["hall"] })) })).await;
    other.call("Subscribe", json!({ "room": "hall" })).await;
    let mut client = app.log_in(language, &["hall"]).await;
    client.join("room", json!({ "presence": false })).await;
    let joined = other.expect_push("UserConnected").await;
    other.call("ConnectUser", json!({ "username": "hall/ann", "device": joined["device"] })).await;
    client.expect("room", json!({ "type": "end", "code": "not_owner" })).await;
}

async fn a_lost_registration_ends_the_handle(language: Language) {
    let server = Server::with(&["--heartbeat-ms", "1000", "--session-grace-ms", "1000"]);
    let mut client = Driver::connect(language, &server.url()).await;
    client.join("room", json!({ "presence": false })).await;
    let mut other = observer(&server).await;
    send_signal(client.pid(), Signal::STOP);
    other.expect_push("UserDisconnected").await;
    other.register("hall/ann", 1).await;
    send_signal(client.pid(), Signal::CONT);
    // Reading answers the server's heartbeats, so that the new holder keeps the name.
    tokio::select! {
        _ = client.expect("room", json!({ "type": "end", "code": "username_taken" })) => {}
        () = async { loop { other.expect_push("UserConnected").await; } } => {}
    }
}
