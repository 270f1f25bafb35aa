//! Tests that lists keep summaries of reactions current.

use serde_json::{Value, json};

use crate::scenarios::{
    backend::{NO_REPLAY, ProxiedServer, publish},
    driver::Driver,
    launch::Language,
};

scenarios!(summaries_follow_reactions_live_and_after_a_gap);

async fn summaries_follow_reactions_live_and_after_a_gap(language: Language) {
    let server = ProxiedServer::with(&[NO_REPLAY]);
    let mut app = server.backend().await;
    let sent = publish(&mut app, "hall", 0).await;
    let react =
        |by, key, on| json!({ "room": "hall", "revision": sent, "by": by, "key": key, "on": on });
    for by in ["b", "c", "d", "e", "ann"] {
        app.call("React", react(by, "👍", true)).await;
    }
    let mut client = Driver::connect(language, &server.url).await;
    client.join("member", json!({ "history": 1, "reactions": "summary", "read": "list" })).await;
    let listen = json!({ "handle": "reader", "room": "hall", "reactions": "summary", "by": "ann", "read": "list" });
    client.call("listen", listen).await;
    client.call("list_newest", json!({ "handle": "reader", "limit": 1 })).await;
    shows(&mut client, json!({ "👍": { "count": 5, "own": true, "names": ["b", "c", "d"] } }))
        .await;

    // With its selector, this key is longer than 32 bytes.
    let kiss = "👩🏻\u{200D}❤\u{FE0F}\u{200D}💋\u{200D}👨🏿";
    for (op, key) in [("unreact", "👍\u{FE0F}"), ("react", kiss)] {
        client.call(op, json!({ "handle": "member", "revision": sent, "key": key })).await;
    }
    app.call("React", react("c", "👍", false)).await;
    app.call("React", react("c", kiss, true)).await;
    let live = json!({
        "👍": { "count": 3, "names": ["b", "d"] },
        kiss.replace('\u{FE0F}', ""): { "count": 2, "own": true, "names": ["ann", "c"] },
    });
    shows(&mut client, live).await;

    let writes = async {
        app.call("React", react("ann", kiss, false)).await;
        app.call("React", react("c", kiss, false)).await;
        app.call("React", react("ann", "👍", true)).await;
        app.call("React", react("f", "constructor", true)).await;
    };
    server.outage(&mut client, writes).await;
    let repaired = json!({
        "👍": { "count": 4, "own": true, "names": ["b", "d", "e"] },
        "constructor": { "count": 1, "names": ["f"] },
    });
    shows(&mut client, repaired).await;
}

async fn shows(client: &mut Driver, summary: Value) {
    for handle in ["member", "reader"] {
        client.wait_for_view(handle, "list_view", |view| view["reactions"][0] == summary).await;
    }
}
