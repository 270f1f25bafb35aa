//! Tests of counts, read markers, reactions, imports and feeds whose rooms change.

use rollcall_tests::{
    proxy::{Network, Proxy},
    server::Server,
    wire::{Client, revision},
};
use serde_json::{Value, json};

use crate::{
    driver::{Driver, assert_fields},
    launch::Language,
    relay::{self, Frame},
};

scenarios!(
    counts_cover_more_rooms_than_one_request,
    unread_counts_follow_the_markers_of_all_devices,
    a_gap_leaves_counts_and_reactions_right,
    reactions_arrive_live_and_with_history,
    the_rooms_of_a_feed_change_without_a_gap,
    transient_messages_are_left_out_even_by_an_older_server,
    published_messages_can_be_imported_and_edited_by_their_author,
);

async fn counts_cover_more_rooms_than_one_request(language: Language) {
    let server = Server::with_long_timeouts();
    let mut app = Client::new(&server).await;
    let read = publish(&mut app, "r0", "bob").await;
    for room in ["r0", "r299", "r299", "r299"] {
        publish(&mut app, room, "bob").await;
    }
    let mut client = Driver::connect(language, &server.url()).await;
    let mut counts: Vec<_> =
        rooms(300).map(|room| json!({ "room": room, "after": read })).collect();
    let page = client.call("get_counts", json!({ "counts": counts, "max": 2 })).await;
    assert_eq!(page["revision"], read + 4);
    assert_fields(&page["rooms"][0], &json!({ "room": "r0", "count": 1, "last": read + 1 }));
    assert_fields(&page["rooms"][299], &json!({ "room": "r299", "count": 2, "at_least": true }));
    counts[280]["room"] = json!("a b");
    let error = client.fails("get_counts", json!({ "counts": counts }), "invalid_argument").await;
    assert_eq!(error["field"], "counts[280].room");
}

async fn unread_counts_follow_the_markers_of_all_devices(language: Language) {
    let server = Server::with_long_timeouts();
    let mut app = Client::new(&server).await;
    let mut sent = Vec::new();
    for _ in 0..4 {
        sent.push(publish(&mut app, "a", "bob").await);
    }
    let own = publish(&mut app, "b", "ann").await;
    let (mut phone, mut laptop) =
        (unread(language, &server.url()).await, unread(language, &server.url()).await);
    shows(&mut phone, "b", json!({ "count": 0, "marker": own })).await;
    shows(&mut phone, "a", json!({ "count": 3, "at_least": true })).await;

    // Both devices write at once, and the lower marker must not win.
    let mark = |revision: u64| json!({ "handle": "unread", "room": "a", "revision": revision });
    let calls = (
        phone.start("mark_read", mark(sent[1])).await,
        laptop.start("mark_read", mark(sent[0])).await,
    );
    phone.finish(calls.0).await;
    laptop.finish(calls.1).await;
    shows(&mut laptop, "a", json!({ "count": 2, "at_least": false, "marker": sent[1] })).await;
    app.call("DeleteMessage", json!({ "room": "a", "revision": sent[3] })).await;
    shows(&mut laptop, "a", json!({ "count": 1 })).await;
    app.call("Publish", json!({ "room": "b", "data": 1, "store": false })).await;
    let last = publish(&mut app, "a", "bob").await;
    shows(&mut laptop, "a", json!({ "count": 2 })).await;
    shows(&mut laptop, "b", json!({ "count": 0 })).await;
    laptop.call("mark_read", json!({ "handle": "unread", "room": "a" })).await;
    shows(&mut phone, "a", json!({ "count": 0, "marker": last })).await;

    publish(&mut app, "c", "bob").await;
    phone.call("add_rooms", json!({ "handle": "unread", "rooms": ["c"] })).await;
    shows(&mut phone, "c", json!({ "count": 1 })).await;
    let reply = publish(&mut app, "c", "ann").await;
    shows(&mut phone, "c", json!({ "count": 0, "marker": reply })).await;
    phone.call("leave", json!({ "handle": "unread" })).await;
    let state = app.call("GetState", json!({ "room": "read/ann" })).await;
    let markers: Vec<_> = (0..3).map(|at| state["entries"][at]["value"].clone()).collect();
    assert_eq!(markers, [last, own, reply]);
}

async fn a_gap_leaves_counts_and_reactions_right(language: Language) {
    let network = Network::new();
    let (proxy, url, server) = forgetful_server(&network);
    let mut client = unread(language, &url).await;
    let listen = json!({ "handle": "feed", "room": "b", "reactions": true, "read": "on" });
    client.call("listen", listen).await;
    let mut app = Client::new(&server).await;
    let deleted = publish(&mut app, "a", "bob").await;
    shows(&mut client, "a", json!({ "count": 1 })).await;
    let sent = publish(&mut app, "b", "bob").await;
    let react = |by, on| json!({ "room": "b", "revision": sent, "by": by, "key": "+", "on": on });
    app.call("React", react("bob", true)).await;
    client.expect("feed", json!({ "type": "message" })).await;
    client.expect("feed", json!({ "type": "reacted" })).await;

    proxy.stall();
    app.call("DeleteMessage", json!({ "room": "a", "revision": deleted })).await;
    app.call("React", react("bob", false)).await;
    app.call("React", react("eve", true)).await;
    // This request gets no timely response, which makes the client replace the stalled connection.
    client.call("status", json!({})).await;
    client.expect("feed", json!({ "reacted": sent, "by": "bob", "on": false })).await;
    client.expect("feed", json!({ "reacted": sent, "by": "eve", "on": true })).await;
    shows(&mut client, "a", json!({ "count": 0 })).await;
}

async fn reactions_arrive_live_and_with_history(language: Language) {
    let server = Server::with_long_timeouts();
    let sent = publish(&mut Client::new(&server).await, "hall", "bob").await;
    let mut client = Driver::connect(language, &server.url()).await;
    client.join("room", json!({ "reactions": true, "read": "on" })).await;
    let own = json!({ "handle": "room", "revision": sent, "key": "👍" });
    let other = json!({ "room": "hall", "revision": sent, "by": "bob", "key": "👍" });
    for (op, fields, by) in
        [("react", &own, "ann"), ("react", &other, "bob"), ("unreact", &own, "ann")]
    {
        let revision = client.call(op, fields.clone()).await["revision"].take();
        let event = json!({ "type": "reacted", "reacted": sent, "by": by, "key": "👍", "on": op == "react", "revision": revision });
        client.expect("room", event).await;
    }
    let expected = json!({ "👍": ["bob"] });
    let page = client.call("history", json!({ "handle": "room" })).await;
    assert_eq!(page["messages"][0]["reactions"], expected);
    let listen = json!({ "handle": "feed", "room": ["hall"], "history": 1, "reactions": true });
    client.call("listen", listen).await;
    client.expect("feed", json!({ "reactions": expected })).await;
    let plain = client.call("get_messages", json!({ "room": "hall" })).await;
    assert!(plain["messages"][0]["reactions"].is_null());
    let empty = json!({ "handle": "room", "revision": sent, "key": "" });
    assert_eq!(client.fails("react", empty, "invalid_argument").await["field"], "key");
}

async fn the_rooms_of_a_feed_change_without_a_gap(language: Language) {
    let server = Server::with_long_timeouts();
    let mut app = Client::new(&server).await;
    let mut client = Driver::connect(language, &server.url()).await;
    let change = |rooms: Value| json!({ "handle": "feed", "rooms": rooms });
    let listen = json!({ "handle": "feed", "room": ["stays", "goes"], "history": 1 });
    client.call("listen", listen).await;
    let old = publish(&mut app, "r299", "bob").await;
    client.call("add_rooms", change(rooms(300).collect())).await;
    client.expect("feed", json!({ "room": "r299", "revision": old, "history": true })).await;

    let mut sent = vec![publish(&mut app, "stays", "bob").await];
    let removal = client.start("remove_rooms", change(json!(["goes", "r0"]))).await;
    sent.push(publish(&mut app, "stays", "bob").await);
    client.finish(removal).await;
    for room in ["goes", "r0"] {
        publish(&mut app, room, "bob").await;
    }
    sent.push(publish(&mut app, "stays", "bob").await);
    for revision in sent {
        client.expect("feed", json!({ "room": "stays", "revision": revision })).await;
    }
    publish(&mut app, "r1", "bob").await;
    client.expect("feed", json!({ "room": "r1" })).await;
    let error = client.fails("add_rooms", change(rooms(1100).collect()), "invalid_argument").await;
    assert_eq!(error["field"], "rooms");
}

async fn transient_messages_are_left_out_even_by_an_older_server(language: Language) {
    let (server, mut client) = relay::connect(language, |mut frame| {
        if let Frame::ToServer(request) = &mut frame
            && request["type"] == "Subscribe"
        {
            assert_eq!(request["payload"]["transient"], false);
            request["payload"]["transient"] = json!(true);
        }
        vec![frame]
    })
    .await;
    client.call("listen", json!({ "handle": "feed", "room": ["a"], "transient": false })).await;
    let mut app = Client::new(&server).await;
    for store in [false, true] {
        app.call("Publish", json!({ "room": "a", "data": store, "store": store })).await;
    }
    client.expect("feed", json!({ "data": true })).await;
}

async fn published_messages_can_be_imported_and_edited_by_their_author(language: Language) {
    let config = "[[rooms]]\nprefix = 'hall'\nmembers_edit = true\n[auth.tokens]\n";
    let grants = [("ann", "rooms"), ("app", "publish")].map(|(name, right)| {
        let hash = rollcall_tests::tokens::sha256(name);
        format!("{hash:?} = {{ sub = {name:?}, rights = {{ {right} = ['hall'] }} }}\n")
    });
    let server = Server::with_auth(&[config, &grants.concat()].concat(), &[], &[]);
    let log_in = |token| json!({ "servers": [server.url()], "token": token });
    let mut app = Driver::connect_with(language, log_in("app")).await;
    let mut ann = Driver::connect_with(language, log_in("ann")).await;
    ann.join("room", json!({ "read": "on" })).await;
    let time = 1_300_000_000_000_u64;
    let message = json!({ "room": "hall", "from": "ann", "data": 1, "editable": true, "original_sent_at_ms": time });
    let sent = app.call("publish", message.clone()).await;
    app.call("commit", json!({ "messages": [message] })).await;
    for _ in 0..2 {
        ann.expect("room", json!({ "editable": true, "sent_at_ms": time })).await;
    }
    ann.call("edit_message", json!({ "room": "hall", "revision": sent, "data": 2 })).await;
    ann.expect("room", json!({ "edited": sent, "edited_by_author": true })).await;
}

/// A server that cannot replay changes, behind a proxy, and its URL.
fn forgetful_server(network: &Network) -> (Proxy, String, Server) {
    let proxy = network.open();
    let url = format!("ws://{}/ws", proxy.address());
    let server = Server::advertised(&url, &["--history-changes", "0", "--heartbeat-ms", "120000"]);
    proxy.set_target(server.address());
    (proxy, url, server)
}

/// A device of `ann` that counts up to 3 messages in the rooms `a` and `b`.
async fn unread(language: Language, url: &str) -> Driver {
    let mut client = Driver::connect(language, url).await;
    let options = json!({ "handle": "unread", "rooms": ["a", "b"], "markers": "read/ann", "as": "ann", "max": 3 });
    client.call("unread", options).await;
    client
}

/// Waits until a room's current count has these fields.
async fn shows(client: &mut Driver, room: &str, fields: Value) {
    loop {
        let counts = client.call("unread_counts", json!({ "handle": "unread" })).await;
        let mut expected = fields.as_object().expect("fields are an object").iter();
        if expected.all(|(name, value)| counts[room][name] == *value) {
            return;
        }
        client.expect("unread", json!({ "type": "change" })).await;
    }
}

async fn publish(app: &mut Client, room: &str, from: &str) -> u64 {
    revision(&app.call("Publish", json!({ "room": room, "from": from, "data": 1 })).await)
}

fn rooms(count: usize) -> impl Iterator<Item = String> {
    (0..count).map(|at| format!("r{at}"))
}
