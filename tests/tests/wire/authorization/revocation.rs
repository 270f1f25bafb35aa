//! Revocation across servers and restarts, by HTTP and `rollcall revoke`.

use rollcall_tests::{
    api::Events,
    cluster::Cluster,
    command::run,
    server::{Server, new_directory},
    tokens::now,
    wire::{Client, eventually},
};
use serde_json::json;
use tempfile::TempDir;

use super::{
    SECRET, STRICT, backend, bearer, http, log_in, member, revoke, send, sign, strict_server, token,
};

async fn cluster() -> (Cluster, TempDir) {
    let directory = new_directory();
    let [secret, auth] = ["secret", "auth.toml"].map(|name| directory.path().join(name));
    std::fs::write(&secret, SECRET).unwrap();
    std::fs::write(&auth, STRICT.replace("'secret'", &format!("'{}'", secret.display()))).unwrap();
    let flags = ["--auth", auth.to_str().unwrap(), "--session-grace-ms", "600000"];
    (Cluster::on_disk(3, &flags).await, directory)
}

async fn assert_revoked(server: &Server, token: &str) {
    let mut client = Client::new(server).await;
    client.refused_field("Hello", json!({ "token": token }), "unauthenticated", "iat").await;
    client.expect_close(4100).await;
    let (status, error) = http(server, token, "GET /v1/messages?room=team").await;
    assert_eq!((status, &error["field"]), (401, &json!("iat")));
}

#[tokio::test]
async fn a_removed_member_is_cut_off_everywhere_and_resumes_the_other_rooms() {
    let (mut cluster, _files) = cluster().await;
    let old = member("ann", &["team", "lobby"]);
    let mut app = log_in(cluster.server(1), &backend()).await;
    let mut ann = Client::new(cluster.server(2)).await;
    let session = ann.call("Hello", json!({ "token": old })).await["session"].take();
    ann.register("team/ann", 1).await;
    let since = ann.register("lobby/ann", 1).await;
    let mut readers = Vec::new();
    for server in [1, 2, 3].map(|id| cluster.server(id)) {
        let mut socket = log_in(server, &old).await;
        socket.call("Subscribe", json!({ "room": "team", "messages": 0 })).await;
        let mut stream = Events::open(server, "room=team", &bearer(&old)).await;
        stream.expect("Subscribed").await;
        readers.push((server, socket, stream));
    }
    app.call("Subscribe", json!({ "all": true })).await;

    let started = now();
    let issued_before = revoke(cluster.server(3), &json!({ "sub": "ann" })).await;
    assert!(started < issued_before && issued_before <= now());
    let new = member("ann", &["lobby"]);
    for room in ["team", "lobby"] {
        app.call("Publish", json!({ "room": room, "data": "afterwards" })).await;
    }
    for (server, mut socket, mut stream) in readers {
        assert_revoked(server, &old).await;
        socket.expect_close(4100).await;
        assert_eq!(socket.unread().count(), 0);
        assert!(stream.event().await.is_none());
    }
    ann.expect_close(4100).await;

    let mut ann = Client::with_id(cluster.server(3), ann.id()).await;
    ann.skip_ids_to(10);
    assert_eq!(
        ann.call("Hello", json!({ "token": new, "session": session })).await["resumed"],
        true
    );
    assert!(!app.is_online("team/ann").await);
    let resume = |room| json!({ "room": room, "messages": 0, "since": since });
    ann.refused("Subscribe", resume("team"), "forbidden").await;
    assert_eq!(ann.call("Subscribe", resume("lobby")).await["recovered"], true);
    assert_eq!(ann.expect_push("Message").await["data"], "afterwards");
    app.register("marker", 1).await;
    let left = app.expect_push("UserDisconnected").await;
    assert_eq!((&left["username"], &left["reason"]), (&json!("team/ann"), &json!("expired")));
    assert_eq!(app.expect_push("UserConnected").await["username"], "marker");

    cluster.restart_all(&[1, 2, 3]).await;
    cluster.wait_ready().await;
    log_in(cluster.server(2), &new).await;
    assert_revoked(cluster.server(2), &old).await;
}

#[tokio::test]
async fn a_server_that_missed_the_revocation_accepts_nothing() {
    let (mut cluster, _files) = cluster().await;
    let old = member("ann", &["team"]);
    let mut fresh = Client::new(cluster.server(3)).await;
    let mut reader = log_in(cluster.server(3), &old).await;
    reader.call("Subscribe", json!({ "room": "team", "messages": 0 })).await;
    cluster.stop(3).await;
    let mut app = log_in(cluster.server(1), &backend()).await;
    revoke(cluster.server(1), &json!({ "sub": "ann" })).await;
    app.call("Publish", json!({ "room": "team", "data": 1 })).await;
    let hello = fresh.submit("Hello", json!({ "token": old })).await;
    reader.submit("GetMessages", json!({ "room": "team" })).await;
    reader.submit("ConnectUser", json!({ "username": "team/ann" })).await;
    cluster.cont(3);
    let reply = fresh.reply_unless_closed(hello).await;
    assert!(reply.as_ref().is_none_or(|it| it["type"] == "Error"), "{reply:?}");
    reader.close_code().await;
    assert_eq!(reader.unread().find(|it| it["type"] != "Error"), None);
    // A later write through the same server commits after the join.
    cluster.wait_ready().await;
    log_in(cluster.server(3), &backend()).await.register("marker", 1).await;
    assert!(!app.is_online("team/ann").await);
}

#[tokio::test]
async fn a_revocation_lasts_for_its_longest_ttl() {
    let server = strict_server();
    let without_iat = |subject| sign(&json!({ "sub": subject, "exp": now() + 600 }));
    revoke(&server, &json!({ "sub": "ann" })).await;
    for subject in ["ann", "bob"] {
        revoke(&server, &json!({ "sub": subject, "ttl_s": 1 })).await;
    }
    eventually("bob's revocation expires", async || {
        let (status, _) =
            http(&server, &without_iat("bob"), "GET /v1/messages?room=scores/1").await;
        if status == 200 { Ok(()) } else { Err(status.to_string()) }
    })
    .await;
    assert_revoked(&server, &without_iat("ann")).await;
    server.says("claim `iat` is missing").await;
}

#[tokio::test]
async fn an_invalid_revocation_names_its_field_and_revokes_nothing() {
    let (server, ann) = (strict_server(), member("ann", &[]));
    for (body, field) in [
        (json!({}), "sub"),
        (json!({ "sub": "" }), "sub"),
        (json!({ "sub": "ann", "ttl_s": 0 }), "ttl_s"),
        (json!({ "sub": "ann", "ttl_s": -1 }), "ttl_s"),
        (json!({ "sub": "ann", "ttl_s": 1_u64 << 52 }), "ttl_s"),
        (json!({ "sub": "ann", "ttl": 5 }), "ttl"),
    ] {
        let (status, error) =
            http(&server, &backend(), &format!("POST /v1/revocations {body}")).await;
        assert_eq!((status, &error["field"]), (400, &json!(field)), "{body}");
    }
    log_in(&server, &ann).await;
    assert_eq!(http(&Server::start(), "", r#"POST /v1/revocations {"sub": "ann"}"#).await.0, 403);
}

#[tokio::test]
async fn the_command_revokes_as_an_operator() {
    let (server, admin) = (strict_server(), token("42", &json!({ "admin": true })));
    let command = ["revoke", "42", "--server", &server.url(), "--token", &member("bob", &[])];
    let refused = run(&command).await;
    assert!(refused.code == Some(1) && refused.stderr.contains("`revoke`"), "{refused:?}");
    assert_eq!(send(&server, &admin, "GET /backup").await.status, 200);
    let done = run(&command[..4]).await;
    assert!(done.stdout.starts_with("revoked the tokens of 42"), "{done:?}");
    assert_eq!(send(&server, &admin, "GET /backup").await.status, 401);
}
