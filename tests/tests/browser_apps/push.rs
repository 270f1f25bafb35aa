//! `examples/push`: the notifier between a real server and a mock push service.

use std::{fs, net::Ipv4Addr};

use rollcall_tests::{
    api, http,
    program::Program,
    server::{Server, free_port, new_directory},
    webhooks::{HEALTHY, Mode, Receiver, Request, SECRET},
    wire::{Client, revision},
};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::outbox::python;

#[tokio::test]
async fn only_offline_users_with_unread_messages_are_notified() {
    let app = App::start("");
    let mut notifier = app.notifier().await;
    let mut client = Client::new(&app.server).await;
    client.register("online/bob", 1).await;
    let first = app.publish("general").await;
    prints(
        &mut notifier,
        &["general/ann: nothing new", "general/bob: online", "general/cat: sent"],
    )
    .await;

    // A user who goes offline without reading may have lost the connection before the message was sent.
    client.unregister("online/bob").await;
    prints(&mut notifier, &["general/bob: sent"]).await;

    client.register("online/bob", 1).await;
    app.mark_read("cat", first).await;
    let second = app.publish("general").await;
    prints(&mut notifier, &["general/bob: online", "general/cat: sent"]).await;
    app.mark_read("bob", second).await;
    prints(&mut notifier, &["general/bob: nothing new"]).await;
    let expected = ["cat", "bob", "cat"].map(|user| notification(user, "general", 1));
    assert_eq!(app.pushes().await, expected);
}

#[tokio::test]
async fn a_failed_push_is_retried_and_a_repeated_or_unsigned_webhook_sends_none() {
    let app = App::start("");
    let mut notifier = app.notifier().await;
    app.service.set(Mode::Status(503));
    app.publish("alerts").await;
    prints(&mut notifier, &["alerts/dan: push service returned 503"]).await;
    app.service.set(Mode::Down);
    prints(&mut notifier, &["alerts/dan: failed"]).await;
    notifier.child.kill().await.expect("the notifier was started");
    app.service.set(HEALTHY);
    let mut notifier = app.notifier().await;
    prints(&mut notifier, &["alerts/dan: sent"]).await;
    let key =
        async |mode| app.service.requests(mode, 1).await[0].headers["idempotency-key"].clone();
    assert_eq!(key(Mode::Status(503)).await, key(HEALTHY).await);

    let webhook = app.recorder.requests(HEALTHY, 1).await.remove(0);
    let body = String::from_utf8_lossy(&webhook.body);
    assert_eq!(app.deliver(&webhook, &body).await, 204);
    assert_eq!(app.deliver(&webhook, &body.replace("alerts", "general")).await, 401);

    // Members are handled in order, so a push for either request would precede this one.
    app.publish("news").await;
    assert_eq!(notifier.line().await, "news/eve: sent");
    app.publish("alerts").await;
    assert_eq!(notifier.line().await, "alerts/dan: sent");
    let expected = [("dan", "alerts", 1), ("eve", "news", 1), ("dan", "alerts", 2)];
    assert_eq!(app.pushes().await, expected.map(|it| notification(it.0, it.1, it.2)));
}

#[tokio::test]
async fn a_message_lost_in_a_gap_is_notified_and_status_410_is_final() {
    let app = App::start("backlog_bytes = 4096\n");
    app.publish("news").await;
    let filler = json!({ "room": "other", "data": "x".repeat(8000) });
    api::publish(&app.server, "", &filler).await.expect(200);
    app.service.set(Mode::Status(410));
    let mut notifier = app.notifier().await;
    prints(&mut notifier, &["alerts/dan: nothing new", "news/eve: push service returned 410"])
        .await;

    let pending = "import sqlite3, sys\nprint(sqlite3.connect(sys.argv[1]).execute(\
                   'SELECT count(*) FROM members WHERE latest > handled AND attempts').fetchone()[0])";
    let database = app.directory.path().join("push.db");
    assert_eq!(Program::start(python().args(["-c", pending]).arg(database)).line().await, "0");
}

struct App {
    server: Server,
    service: Receiver,
    /// A second endpoint with the notifier's secret, whose requests the test can deliver again.
    recorder: Receiver,
    port: u16,
    directory: TempDir,
}

impl App {
    /// `settings` are added to the example's webhook endpoint.
    fn start(settings: &str) -> Self {
        let (service, recorder) = (Receiver::start(HEALTHY), Receiver::start(HEALTHY));
        let (port, directory) = (free_port(), new_directory());
        fs::write(directory.path().join("secret"), SECRET).expect("the file is writable");
        let example = include_str!("../../../examples/push/rollcall.toml");
        let config = example.replace("8080", &port.to_string())
            + settings
            + &recorder.table("recorder", &["message"]);
        let files = [("webhook.secret", SECRET)];
        let server = Server::with_auth(&config, &files, &["--heartbeat-ms", "120000"]);
        Self { server, service, recorder, port, directory }
    }

    async fn notifier(&self) -> Program {
        let mut command = python();
        command.args(["../push/notifier.py", &format!("http://{}/push", self.service.address())]);
        command.args(["--servers", &self.server.http(), "--port", &self.port.to_string()]);
        command.arg("--database").arg(self.directory.path().join("push.db"));
        command.arg("--secret-file").arg(self.directory.path().join("secret"));
        for member in ["general/ann", "general/bob", "general/cat", "alerts/dan", "news/eve"] {
            command.arg("--member").args(member.split('/'));
        }
        let mut notifier = Program::start(&mut command);
        prints(&mut notifier, &["listening"]).await;
        notifier
    }

    async fn publish(&self, room: &str) -> u64 {
        let message = json!({ "room": room, "from": "ann", "data": "hello" });
        revision(&api::publish(&self.server, "", &message).await.expect(200))
    }

    async fn mark_read(&self, user: &str, revision: u64) {
        let change = json!({ "room": format!("read/{user}"), "key": "general", "set": revision });
        let body = json!({ "changes": [change] }).to_string();
        api::send(&self.server, "POST /v1/commits", api::JSON, &body).await.expect(200);
    }

    /// Sends `body` to the notifier with the signature of a recorded webhook, and returns the status.
    async fn deliver(&self, webhook: &Request, body: &str) -> u16 {
        let headers = ["webhook-id", "webhook-timestamp", "webhook-signature"].map(|name| {
            format!("{name}: {}\r\n", webhook.headers[name].to_str().expect("the header is text"))
        });
        let address = (Ipv4Addr::LOCALHOST, self.port).into();
        http::fetch(address, "POST /", &headers.concat(), body).await.status
    }

    /// The notifications that the push service has accepted so far.
    async fn pushes(&self) -> Vec<Value> {
        self.service.requests(HEALTHY, 0).await.iter().map(Request::json).collect()
    }
}

/// Reads the notifier's output until a line has started with each of these texts, in any order.
async fn prints(notifier: &mut Program, expected: &[&str]) {
    let mut missing = expected.to_vec();
    while !missing.is_empty() {
        let line = notifier.line().await;
        missing.retain(|start| !line.starts_with(start));
    }
}

fn notification(user: &str, room: &str, unread: u64) -> Value {
    json!({ "user": user, "room": room, "unread": unread })
}
