//! Tests of the subjects' shares of a state budget, and of how an operator frees one.

use rollcall_tests::{
    http::{Metrics, get_as_operator},
    server::Server,
    wire::{Client, eventually},
};
use serde_json::{Value, json};

use super::{SECRET, STRICT, backend, http, log_in, member};

/// Starts a server whose members may write to the rooms below `d/`, which have a budget of `bytes`.
async fn start(bytes: usize, flags: &[&str]) -> Server {
    let rule = format!(
        "prefix = 'd/'\nmembers_write = 'all'\nroom_state_bytes = {bytes}\nstate_bytes = {bytes}"
    );
    let server =
        Server::with_auth(&format!("{STRICT}[[rooms]]\n{rule}\n"), &[("secret", SECRET)], flags);
    let mut app = log_in(&server, &backend()).await;
    eventually("the rule is replicated", async || {
        let rooms = app.call("Hello", json!({ "token": backend() })).await["features"].to_string();
        let has_rule = Metrics::of(&server).await.has("rollcall_state_limit_bytes{prefix=\"d/\"}");
        (has_rule && rooms.contains("edit_lock")).then_some(()).ok_or(rooms)
    })
    .await;
    server
}

async fn joined(server: &Server, token: &str, name: &str) -> Client {
    let mut client = log_in(server, token).await;
    client.register(name, 1).await;
    client
}

/// A commit that sets an entry of exactly 10,000 bytes.
fn entry(room: &str, key: u8, by: &str) -> Value {
    json!({ "by": by, "changes": [{ "room": room, "key": key.to_string(), "set": "x".repeat(9677) }] })
}

#[tokio::test]
async fn one_member_cannot_fill_a_budget_and_an_operator_can_free_its_share() {
    let server = start(100_000, &[]).await;
    let mut eve = joined(&server, &member("eve", &["d/eve", "d/more"]), "d/eve/eve").await;
    for key in 0..5 {
        eve.call("Commit", entry("d/eve", key, "eve")).await;
    }
    let mut second_tab = joined(&server, &member("eve", &["d/eve", "d/more"]), "d/more/eve").await;
    let error = second_tab.refused("Commit", entry("d/more", 0, "eve"), "too_large").await;
    assert!(error["message"].as_str().unwrap().contains("state_bytes"), "{error}");
    assert_eq!(
        Metrics::of(&server).await.value("rollcall_limited_total{limit=\"state_share\"}"),
        1.0
    );
    let mut ann = joined(&server, &member("ann", &["d/ann"]), "d/ann/ann").await;
    ann.call("Commit", entry("d/ann", 0, "ann")).await;
    let mut bot = joined(&server, &backend(), "d/ann/bot").await;
    for key in 1..5 {
        bot.call("Commit", entry("d/ann", key, "bot")).await;
    }

    let share = |subject, bytes| json!({ "subject": subject, "bytes": bytes, "prefix": "d/" });
    let usage = get_as_operator(&server, "/v1/state/rooms").await.expect(200);
    assert_eq!(usage["subjects"], json!([share("eve", 50_000), share("ann", 10_000)]));
    let usage = get_as_operator(&server, "/v1/state/rooms?subject=ann").await.expect(200);
    let room = json!({ "room": "d/ann", "entries": 5, "bytes": 50_000, "limit_bytes": 100_000, "subject_bytes": 10_000 });
    assert_eq!(
        (&usage["rooms"], &usage["subjects"]),
        (&json!([room]), &json!([share("ann", 10_000)]))
    );

    let cleared = http(&server, &backend(), "DELETE /v1/state?room=d/eve").await;
    assert_eq!(cleared, (200, json!({ "deleted": 5 })));
    let usage = get_as_operator(&server, "/v1/state/rooms").await.expect(200);
    assert_eq!(usage["subjects"], json!([share("ann", 10_000)]));
    ann.call("Commit", entry("d/ann", 5, "ann")).await;
}

#[tokio::test]
async fn clearing_takes_several_commits_and_waits_for_the_rate_limit() {
    let server = start(1_000_000, &["--publish-messages-s", "500"]).await;
    let mut app = log_in(&server, &backend()).await;
    let set = |key: String| json!({ "room": "d/1", "key": key, "set": 1 });
    let others = ["a", "b", "c"].map(|key| set(key.to_owned()));
    for keys in [0..600, 600..1100] {
        let changes: Vec<_> =
            keys.map(|key| set(format!("b/{key}"))).chain(others.clone()).collect();
        app.call("Commit", json!({ "changes": changes })).await;
    }
    let mut reader = log_in(&server, &member("ann", &["d/1"])).await;
    let page = reader.call("GetState", json!({ "room": "d/1", "limit": 1 })).await;
    let subscribe = json!({ "room": "d/1", "state": true, "since": page["revision"] });
    assert_eq!(reader.call("Subscribe", subscribe).await["recovered"], true);

    for (query, field) in [
        ("room=d/1&prefx=b/", "prefx"),
        ("room=d/1&prefix", "prefix"),
        ("room=d/1&prefix=", "prefix"),
        ("prefix=b/", "room"),
    ] {
        let (status, error) = http(&server, &backend(), &format!("DELETE /v1/state?{query}")).await;
        assert_eq!((status, &error["field"]), (400, &json!(field)));
    }
    for room in ["d/1", "d/empty"] {
        let request = format!("DELETE /v1/state?room={room}");
        assert_eq!(http(&server, &member("ann", &[room]), &request).await.0, 403);
    }
    let cleared = http(&server, &backend(), "DELETE /v1/state?room=d/1&prefix=b/").await;
    assert_eq!(cleared, (200, json!({ "deleted": 1100 })));
    let mut commits = 0;
    for _ in 0..1100 {
        let change = reader.expect_push("StateChanged").await;
        assert!(change["delete"] == true && change["key"].as_str().unwrap().starts_with("b/"));
        commits += u32::from(change["more"].is_null());
    }
    assert_eq!(commits, 3);
    let page = reader.call("GetState", json!({ "room": "d/1" })).await;
    assert_eq!(page["entries"].as_array().map(Vec::len), Some(3));
}
