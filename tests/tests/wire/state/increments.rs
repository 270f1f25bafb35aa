//! Tests of the change `increment`, by WebSocket and HTTP.

use rollcall_tests::{
    api::Events,
    cluster::Cluster,
    http::get,
    server::{Server, new_directory},
    webhooks::{HEALTHY, Receiver},
    wire::{Client, eventually},
};
use serde_json::{Value, json};

use super::{change, post, set};
use crate::wire::publishing::column;

const MAX: i64 = (1 << 53) - 1;

fn increment(key: &str, by: impl Into<Value>) -> Value {
    json!({ "room": "a", "key": key, "increment": by.into() })
}

fn commit(changes: impl Into<Value>) -> Value {
    json!({ "changes": changes.into() })
}

/// Connects once the cluster supports increments.
async fn connect(server: &Server) -> Client {
    let mut client = Client::new(server).await;
    eventually("the feature is listed", async || {
        let features = client.call("Hello", json!({})).await["features"].to_string();
        features.contains("\"increment\"").then_some(()).ok_or(features)
    })
    .await;
    client
}

async fn values(server: &Server) -> Value {
    column(&get(server, "/v1/state?room=a").await.expect(200)["entries"], "value")
}

#[tokio::test]
async fn twenty_voters_need_twenty_commits() {
    let server = Server::start();
    let mut voters = Vec::new();
    for _ in 0..20 {
        voters.push(connect(&server).await);
    }
    for voter in &mut voters {
        voter.submit("Commit", commit([increment("votes", 1)])).await;
    }
    let mut seen = Vec::new();
    for voter in &mut voters {
        seen.push(voter.reply(voter.last_id()).await["payload"]["values"][0].as_i64());
    }
    seen.sort_unstable();
    assert_eq!(seen, (1..=20).map(Some).collect::<Vec<_>>());
    assert_eq!(values(&server).await, json!([20]));
}

#[tokio::test]
async fn subscribers_and_webhooks_receive_a_set() {
    let (receiver, config) = (Receiver::start(HEALTHY), new_directory());
    let file = config.path().join("webhooks.toml");
    std::fs::write(&file, receiver.table("app", &["state.changed"])).unwrap();
    let server = Server::on_disk(&["--config", file.to_str().unwrap()]);
    let mut client = connect(&server).await;
    client.call("Subscribe", json!({ "room": "a", "state": true })).await;
    client.expect_push("StateEntries").await;
    let mut stream = Events::open(&server, "room=a&state=true", "").await;
    stream.expect("Subscribed").await;
    stream.expect("StateEntries").await;

    let body = commit([increment("n", 2), set("a", "n", 10), increment("n", -11)]);
    let committed = post(&server, "", &body).await.expect(200);
    assert_eq!(committed["values"], json!([2, -1]));
    let hooked = receiver.events_through(committed["revisions"][2].as_u64().unwrap()).await;
    assert_eq!(hooked.len(), 3);
    for (hooked, value) in hooked.into_iter().zip([2, 10, -1]) {
        let pushed = client.expect_push("StateChanged").await;
        for event in [hooked, pushed, stream.expect("StateChanged").await.data] {
            assert_eq!((&event["set"], event.get("increment")), (&json!(value), None), "{event}");
        }
    }
}

#[tokio::test]
async fn a_crash_keeps_the_result() {
    let mut server = Server::on_disk(&[]);
    connect(&server).await;
    let (body, key) = (commit([increment("n", 2), increment("n", -3)]), "Idempotency-Key: one\r\n");
    let committed = post(&server, key, &body).await.expect(200);
    assert_eq!(committed["values"], json!([2, -1]));
    server.kill9();
    server.restart();
    connect(&server).await;
    assert_eq!(post(&server, key, &body).await.expect(200), committed);
    assert_eq!(values(&server).await, json!([-1]));
}

#[tokio::test]
async fn a_retry_on_another_server_returns_the_first_value() {
    let cluster = Cluster::start(3).await;
    let (body, key) = (commit([increment("n", 1)]), "Idempotency-Key: one\r\n");
    let mut client = connect(cluster.server(1)).await;
    connect(cluster.server(2)).await;
    connect(cluster.server(3)).await;
    let by_socket = client.call("Commit", body.clone()).await;
    let by_http = post(cluster.server(2), key, &body).await.expect(200);
    assert_eq!([&by_socket["values"], &by_http["values"]], [&json!([1]), &json!([2])]);
    post(cluster.server(1), "", &body).await.expect(200);
    let mut again = Client::with_id(cluster.server(2), client.id()).await;
    assert_eq!(again.call_as(client.last_id(), "Commit", body.clone()).await, by_socket);
    assert_eq!(post(cluster.server(3), key, &body).await.expect(200), by_http);
    assert_eq!(values(cluster.server(1)).await, json!([3]));
}

#[tokio::test]
async fn another_type_or_an_overflow_is_a_conflict() {
    let server = Server::start();
    let mut client = connect(&server).await;
    let types = [
        json!("1"),
        json!(null),
        json!(true),
        json!([1]),
        json!(1.5),
        json!(MAX + 1),
        json!(1e300),
    ];
    for (value, by) in
        types.map(|it| (it, -1)).into_iter().chain([(json!(MAX), 1), (json!(-1), -MAX)])
    {
        change(&mut client, [set("a", "n", value.clone())]).await;
        let body = commit([increment("other", 1), increment("n", by)]);
        assert_eq!(post(&server, "", &body).await.expect(409)["field"], "changes[1].increment");
        client.refused_field("Commit", body, "conflict", "changes[1].increment").await;
        assert_eq!(values(&server).await, json!([value]));
    }
    for (value, by, sum) in
        [(json!(2.0), 1, 3), (json!(0), MAX, MAX), (json!(0), -MAX, -MAX), (json!(7), 0, 7)]
    {
        let committed =
            client.call("Commit", commit([set("a", "n", value), increment("n", by)])).await;
        assert_eq!(committed["values"], json!([sum]));
    }
}

#[tokio::test]
async fn an_invalid_increment_is_named_and_applies_nothing() {
    let server = Server::start();
    let mut client = connect(&server).await;
    let with = |field: &str, value: Value| json!({ "room": "a", "key": "n", "increment": 1, field: value });
    let amounts = [
        json!("1"),
        json!(1.5),
        json!(true),
        json!([1]),
        json!(MAX + 1),
        json!(-MAX - 1),
        json!(u64::MAX),
    ];
    let amounts = amounts.map(|it| (increment("n", it), "increment"));
    for (change, field) in amounts.into_iter().chain([
        (with("set", json!(null)), "increment"),
        (with("append", json!("")), "increment"),
        (with("delete", json!(true)), "increment"),
        (with("ttl_s", json!(1)), "ttl_s"),
        (with("offset", json!(0)), "offset"),
        (with("ephemeral", json!(true)), "ephemeral"),
        (with("encoding", json!("base64")), "encoding"),
    ]) {
        let (body, field) =
            (commit([increment("other", 1), change]), format!("changes[1].{field}"));
        assert_eq!(post(&server, "", &body).await.expect(400)["field"], field);
        client.refused_field("Commit", body, "invalid_argument", &field).await;
    }
    client
        .refused_field(
            "Commit",
            commit(vec![increment("n", 1); 101]),
            "invalid_argument",
            "changes",
        )
        .await;
    assert_eq!(values(&server).await, json!([]));
    assert_eq!(
        client.call("Commit", commit(vec![increment("n", 1); 100])).await["values"][99],
        100
    );
}
