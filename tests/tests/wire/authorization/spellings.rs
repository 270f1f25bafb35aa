//! Tests of the spelling in which a message stores a reaction's key.

use rollcall_tests::{
    server::{CONFIG, Server},
    wire::{Client, eventually, log_in, revision},
};
use serde_json::{Value, json};

use super::{SECRET, STRICT, backend, http, member};

fn config(keys: &[&str]) -> String {
    format!("{STRICT}[[rooms]]\nprefix = 'chat'\nmembers_react = {}\n", json!(keys))
}

/// A server whose rule lists `keys`, with a back end and the member `ann`.
struct Chat {
    server: Server,
    app: Client,
    ann: Client,
}

impl Chat {
    async fn start(keys: &[&str]) -> Self {
        let server = Server::with_auth(&config(keys), &[("secret", SECRET)], &[]);
        let app = log_in(&server, &backend()).await;
        let mut ann = log_in(&server, &member("ann", &["chat"])).await;
        ann.register("chat/ann", 1).await;
        Self { server, app, ann }
    }

    async fn publish(&mut self) -> u64 {
        revision(&self.app.call("Publish", json!({ "room": "chat", "data": 1 })).await)
    }

    async fn reactions(&mut self, message: u64) -> Value {
        let page = json!({ "room": "chat", "before": message + 1, "limit": 1, "reactions": true });
        self.app.call("GetMessages", page).await["messages"][0]["reactions"].take()
    }

    /// Lists `key` alone, and waits until new messages get its spelling.
    async fn relist(&mut self, key: &str) {
        self.server.rewrite(CONFIG, &config(&[key]));
        self.server.reload().await;
        eventually("the rule applies", async || {
            let message = self.publish().await;
            self.app.call("React", react(message, "app", &format!("\u{FE0F}{key}"))).await;
            let reactions = self.reactions(message).await;
            reactions.get(key).map(drop).ok_or_else(|| reactions.to_string())
        })
        .await;
    }
}

fn react(message: u64, by: &str, key: &str) -> Value {
    json!({ "room": "chat", "revision": message, "by": by, "key": key })
}

#[tokio::test]
async fn every_caller_adds_and_removes_a_listed_key_in_the_spelling_of_the_rule() {
    let mut chat = Chat::start(&["yes", "👍", "❤\u{FE0F}"]).await;
    chat.ann.call("Subscribe", json!({ "room": "chat", "reactions": true })).await;
    let message = chat.publish().await;
    for (sent, listed) in [("y\u{FE0F}es", "yes"), ("👍\u{FE0F}", "👍"), ("❤", "❤\u{FE0F}")]
    {
        for by in ["ann", "socket", "http"] {
            for on in [true, false] {
                let mut request = react(message, by, sent);
                request["on"] = on.into();
                if by == "http" {
                    let request = format!("POST /v1/reactions {request}");
                    assert_eq!(http(&chat.server, &backend(), &request).await.0, 200);
                } else {
                    let caller = if by == "ann" { &mut chat.ann } else { &mut chat.app };
                    caller.call("React", request).await;
                }
                let event = chat.ann.expect_push("MessageReacted").await;
                assert_eq!(
                    json!([event["by"], event["key"], event["on"]]),
                    json!([by, listed, on])
                );
                let expected = if on { json!({ listed: [by] }) } else { Value::Null };
                assert_eq!(chat.reactions(message).await, expected);
            }
        }
    }
}

#[tokio::test]
async fn a_message_keeps_its_spelling_and_a_retry_succeeds_after_the_rule_has_changed() {
    let mut chat = Chat::start(&["👍\u{FE0F}"]).await;
    let message = chat.publish().await;
    let addition = react(message, "ann", "👍");
    let mut removal = addition.clone();
    removal["on"] = false.into();
    chat.ann.call("React", addition.clone()).await;
    let removed = chat.ann.call("React", removal.clone()).await;
    let removal_id = chat.ann.last_id();
    let added = chat.ann.call("React", addition.clone()).await;
    let addition_id = chat.ann.last_id();

    chat.relist("👍").await;
    assert_eq!(chat.ann.call_as(removal_id, "React", removal).await, removed);
    let retried = chat.ann.call_as(addition_id, "React", addition).await;
    assert!(revision(&retried) >= revision(&added), "{retried}");
    chat.app.call("React", react(message, "bob", "👍")).await;
    assert_eq!(chat.reactions(message).await, json!({ "👍\u{FE0F}": ["ann", "bob"] }));

    // A different reaction with a used id is not applied, so it must not succeed.
    let other = chat.publish().await;
    chat.app.call("React", react(other, "bob", "👍")).await;
    let reused = chat.ann.request_as(addition_id, "React", react(other, "ann", "👍")).await;
    assert_eq!(reused["payload"]["field"], "id", "{reused}");
}
