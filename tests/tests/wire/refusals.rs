//! `GET /refusals`: the recently refused requests and logins that operators can list.

use rollcall_tests::{
    api::{JSON, send},
    http::{get, get_as_operator, request, upgrade},
    server::{LONG_TIMEOUT_FLAGS, Server},
    tokens::{Issuer, keys, now},
    wire::{Client, log_in},
};
use serde_json::{Value, json};

use crate::wire::who::rows;

fn start() -> (Server, Issuer) {
    let issuer = Issuer::new("k1");
    let (auth, keys) = ("[auth]\nkeys = 'keys.json'\n", keys(&[&issuer]));
    (Server::with_auth(auth, &[("keys.json", &keys)], LONG_TIMEOUT_FLAGS), issuer)
}

fn member(issuer: &Issuer, subject: &str) -> String {
    issuer.sign(&json!({ "sub": subject, "exp": now() + 600, "rollcall": { "rooms": ["own"] } }))
}

/// The response's text, and a summary of each refusal.
async fn list(server: &Server) -> (String, Vec<String>) {
    let text = get_as_operator(server, "/refusals").await.text();
    let body: Value = serde_json::from_str(&text).unwrap();
    let fields = ["transport", "action", "reason", "subject", "count"];
    let summary = |it: &Value| fields.map(|name| it[name].to_string()).join(" ").replace('"', "");
    (text, body["refusals"].as_array().unwrap().iter().map(summary).collect())
}

#[tokio::test]
async fn operators_see_the_refusals_of_every_transport_with_their_subject() {
    let (server, issuer) = start();
    let token = member(&issuer, "ann");
    let bearer = format!("Authorization: Bearer {token}\r\n");
    let mut ann = log_in(&server, &token).await;
    ann.call("GetState", json!({ "room": "own" })).await;
    ann.refused("Unsubscribe", json!({ "subscription": 7 }), "not_found").await;
    ann.refused("GetState", json!({ "room": "other" }), "forbidden").await;
    for path in ["/v1/state?room=other", "/v1/events?room=other"] {
        assert_eq!(request(&server, "GET", path, &bearer).await.status, 403);
    }
    assert_eq!(upgrade(&server, "Origin: https://app.example\r\n").await.status, 403);
    assert_eq!(request(&server, "GET", "/refusals", &bearer).await.status, 401);
    assert_eq!(get(&server, "/refusals").await.status, 401);
    let (text, found) = list(&server).await;
    let expected = [
        "websocket GetState forbidden ann 1",
        "http GetState forbidden ann 1",
        "sse Subscribe forbidden ann 1",
        "websocket connection forbidden null 1",
        "http operator_request forbidden ann 1",
    ];
    assert_eq!(found, expected);
    assert!(text.contains("https://app.example"), "{text}");
}

#[tokio::test]
async fn a_refused_login_has_its_cause_and_only_a_verified_subject_but_no_token() {
    let (server, issuer) = start();
    let expired = issuer.sign(&json!({ "sub": "ann", "exp": now() - 600 }));
    let mut client = Client::new(&server).await;
    client.request("Hello", json!({ "token": ["hunter2"] })).await;
    client.refused("Hello", json!({ "token": expired }), "unauthenticated").await;
    request(&server, "GET", "/v1/rooms", "Authorization: Bearer hunter2\r\n").await;
    let foreign = member(&Issuer::new("k2"), "bob");
    get(&server, &format!("/v1/events?room=own&access_token={foreign}")).await;
    let bearer = format!("Authorization: Bearer {}\r\n", member(&issuer, "eve"));
    request(&server, "GET", "/v1/events?room=own?access_token=hunter2", &bearer).await;
    let (text, found) = list(&server).await;
    let expected = [
        "websocket Hello invalid_argument null 1",
        "websocket authentication unauthenticated ann 1",
        "http authentication unauthenticated null 1",
        "sse authentication unauthenticated null 1",
        "sse Subscribe forbidden eve 1",
    ];
    assert_eq!(found, expected);
    assert!(text.contains("token has expired"), "{text}");
    for secret in expired.split('.').chain(foreign.split('.')).chain(["hunter2"]) {
        assert!(!text.contains(secret), "{text}");
    }
}

#[tokio::test]
async fn repeats_are_counted_and_a_noisy_user_evicts_only_its_own_refusals() {
    let (server, issuer) = start();
    for (subject, rooms) in [("ann", vec![0; 3]), ("bob", (0..150).collect())] {
        let mut client = log_in(&server, &member(&issuer, subject)).await;
        for room in rooms {
            client.refused("GetState", json!({ "room": format!("r{room}") }), "forbidden").await;
        }
    }
    let (text, found) = list(&server).await;
    assert_eq!((found.len(), &*found[0]), (100, "websocket GetState forbidden ann 3"), "{text}");
}

#[tokio::test]
async fn a_refusal_names_its_room() {
    let (server, issuer) = start();
    let token = member(&issuer, "ann");
    let mut ann = log_in(&server, &token).await;
    ann.refused("ConnectUser", json!({ "username": "a/ann" }), "forbidden").await;
    ann.refused("Subscribe", json!({ "rooms": ["own", "b"] }), "forbidden").await;
    // Only the replicated state refuses this one.
    ann.refused("SendMessage", json!({ "username": "own/ann", "data": 1 }), "not_owner").await;
    ann.refused("GetSequenceNumber", json!({}), "forbidden").await;
    let headers = format!("Authorization: Bearer {token}\r\n{JSON}");
    let condition = |room| json!({ "room": room, "key": "k", "revision": 0 });
    let message = json!({ "room": "d", "data": 1 });
    let commit = json!({ "conditions": [condition("own"), condition("c")], "messages": [message] });
    send(&server, "POST /v1/commits", &headers, &commit.to_string()).await.expect(403);
    send(&server, "POST /v1/messages", &headers, &message.to_string()).await.expect(403);
    let list = get_as_operator(&server, "/refusals").await.expect(200);
    assert_eq!(rows(&list["refusals"], "room"), ["a", "b", "own", "null", "c", "d"]);
    server.wait_for_log(r#"ann at 127.0.0.1: Publish room="d""#).await;
}
