//! Hostile input must not exhaust memory, crash the server or affect other clients.

use rollcall_tests::{
    raw::RawLink,
    server::Server,
    wire::{Client, failed},
};
use serde_json::{Value, json};

#[tokio::test]
async fn deeply_nested_json_is_malformed_and_the_connection_stays_open() {
    let server = Server::start();
    let mut client = Client::new(&server).await;
    for depth in [200, 20_000, 120_000] {
        client.send_text("[".repeat(depth)).await;
        assert_eq!(client.error_without_id().await["code"], "malformed");
        client.send_text("{\"a\":".repeat(depth / 5)).await;
        assert_eq!(client.error_without_id().await["code"], "malformed");
    }
    client.call("Ping", json!({})).await;
}

#[tokio::test]
async fn deep_nesting_in_an_unknown_field_is_ignored_or_refused() {
    let server = Server::start();
    let mut client = Client::anonymous(&server).await;
    for depth in [100, 60_000] {
        let (open, close) = ("[".repeat(depth), "]".repeat(depth));
        client.send_text(format!(r#"{{"type":"Ping","id":1,"x":{open}{close}}}"#)).await;
        let answer = client.next().await;
        let known = answer["type"] == "Pong" || answer["payload"]["code"] == "malformed";
        assert!(known, "{answer}");
    }
    client.call("Ping", json!({})).await;
}

#[tokio::test]
async fn deeply_nested_meta_does_not_break_subscribers() {
    let server = Server::start();
    let mut client = Client::anonymous(&server).await;
    let mut watcher = Client::new(&server).await;
    watcher.call("Subscribe", json!({ "all": true })).await;
    // 170 nesting levels fit into 1024 bytes but exceed the depth limit of common parsers.
    let meta = format!("{}{{}}{}", r#"{"a":"#.repeat(169), "}".repeat(169));
    let message = format!(
        r#"{{"type":"ConnectUser","id":1,"payload":{{"username":"ann","ip":"::1","port":1,"meta":{meta}}}}}"#
    );
    assert!(meta.len() <= 1024);
    client.send_text(message).await;
    let reply = client.reply(1).await;
    if reply["type"] == "Error" {
        assert_eq!(failed("invalid_argument", &reply)["field"], "meta");
    }
    client.skip_ids_to(1);
    // The subscriber uses an ordinary JSON parser, which must be able to read every event.
    client.register("bob", 1).await;
    while watcher.expect_push("UserConnected").await["username"] != "bob" {}
}

#[tokio::test]
async fn huge_number_is_an_invalid_argument_of_its_field() {
    let server = Server::start();
    let mut client = Client::anonymous(&server).await;
    let huge = ["1e308", "1e400", "-1e400", "123456789012345678901234567890", "0.1e-400"];
    for (id, number) in (1..).zip(huge) {
        let message = format!(
            r#"{{"type":"ConnectUser","id":{id},"payload":{{"username":"ann","ip":"::1","port":{number}}}}}"#
        );
        client.send_text(message).await;
        let error = failed("invalid_argument", &client.reply(id).await);
        assert_eq!(error["field"], "port", "{number} was answered {error}");
    }
    client.skip_ids_to(10);
    assert!(!client.is_online("ann").await);
}

#[tokio::test]
async fn user_input_in_errors_is_bounded_and_escaped() {
    let server = Server::start();
    let mut client = Client::anonymous(&server).await;
    let long = "\u{1b}[31m\n\"".repeat(10_000);
    let cases = [
        json!({ "type": long, "id": 1 }),
        json!({ "type": "ConnectUser", "id": 2, "payload": {"username": long, "ip": "::1", "port": 1} }),
        json!({ "type": "ConnectUser", "id": 3, "payload": {"username": "a", "ip": long, "port": 1} }),
        json!({ "type": "Ping", "id": 4, "origin": long }),
        json!({ "type": "GetUserAddress", "id": 5, "payload": {"usernames": [long]} }),
    ];
    for message in cases {
        client.send_text(message.to_string()).await;
        let reply = client.reply(message["id"].as_u64().expect("a number")).await;
        assert_eq!(reply["type"], "Error");
        let size = reply.to_string().len();
        assert!(size < 2048, "an error of {size} bytes");
    }
}

#[tokio::test]
async fn request_with_duplicate_fields_gets_a_response() {
    let server = Server::start();
    let mut client = Client::anonymous(&server).await;
    let texts = [
        r#"{"type":"Ping","type":"Ping","id":1}"#,
        r#"{"type":"Ping","id":1,"id":2}"#,
        r#"{"type":"GetSequenceNumber","id":3,"payload":{"count":1,"count":2}}"#,
        r#"{"type":"GetSequenceNumber","id":4,"payload":{},"payload":{"count":0}}"#,
    ];
    for text in texts {
        client.send_text(text).await;
        client.next().await;
    }
    client.skip_ids_to(10);
    client.call("Ping", json!({})).await;
}

/// A deterministic invalid request; `round` selects the kind of error.
fn garbage(round: u64) -> String {
    let big = "x".repeat(30_000);
    let port: [Value; 4] = [json!(0), json!(65536), json!("1"), json!(null)];
    match round % 8 {
        0 => "{\"type\":\"Ping\",".repeat(1000),
        1 => "[".repeat(100_000),
        2 => json!({ "type": big, "id": round + 1 }).to_string(),
        3 => json!({ "type": "ConnectUser", "id": round + 1, "payload": {
            "username": format!("user-{round}"), "ip": "::1", "port": port[round as usize / 8 % 4],
        }})
        .to_string(),
        4 => json!({ "type": "ConnectUser", "id": round + 1, "payload": {
            "username": format!("user-{round}"), "ip": "::1", "port": 1, "meta": {"k": big},
        }})
        .to_string(),
        5 => json!({ "type": "Welcome", "id": round + 1 }).to_string(),
        6 => json!({ "type": "GetUserAddress", "id": round + 1, "payload": {
            "usernames": vec!["user"; 1001],
        }})
        .to_string(),
        _ => json!({ "type": "Unsubscribe", "id": round + 1, "payload": {"subscription": round} })
            .to_string(),
    }
}

/// Sends invalid requests on one connection and checks that each gets an error.
async fn barrage(server: &Server, rounds: u64) {
    let mut client = Client::new(server).await;
    for round in 0..rounds {
        client.send_text(garbage(round)).await;
        let answer = client.next().await;
        assert_eq!(answer["type"], "Error", "{answer}");
    }
}

#[tokio::test]
async fn flood_of_bad_input_leaks_no_memory_and_affects_no_other_client() {
    let server = Server::with_long_timeouts();
    let mut watcher = Client::new(&server).await;
    let all = watcher.call("Subscribe", json!({ "all": true })).await["subscription"].take();
    let mut actor = Client::new(&server).await;
    // Meet the deadline for the first message before the flood.
    actor.call("Ping", json!({})).await;
    // Warm up, so that the server reaches its steady memory use.
    barrage(&server, 400).await;
    let before = server.resident_kib();
    for _ in 0..4 {
        tokio::join!(barrage(&server, 400), barrage(&server, 400));
        for _ in 0..20 {
            let mut link = RawLink::upgrade(&server).await;
            link.send(b"\x81\xFF\x7F\xFF\xFF\xFF\xFF\xFF\xFF\xFF garbage").await;
            link.close_code().await;
            let mut link = RawLink::connect(&server).await;
            link.send(b"\x16\x03\x01 this is not HTTP\r\n\r\n").await;
            drop(link);
        }
        let seen = watcher.pushes_until_marker(&all, &mut actor).await;
        assert!(seen.is_empty(), "{seen:?}");
    }
    let grown = server.resident_kib().saturating_sub(before);
    assert!(grown < 16 * 1024, "{grown} KiB more after the barrage");
    assert!(watcher.unread().next().is_none());
}
