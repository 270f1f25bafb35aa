//! Growth that no budget of state or messages counts: past visitors, webhook backlogs and users.

use rollcall_tests::http;
use rollcall_tests::webhooks::{HEALTHY, Mode, Receiver};
use rollcall_tests::wire::{log_in, settles};

use super::*;

#[tokio::test]
async fn low_memory_forgets_the_oldest_visitors_and_their_retries_apply_nothing_twice() {
    let mut server = Server::on_disk(&["--session-grace-ms=100"]);
    let mut visitors = Vec::new();
    for _ in 0..300 {
        let mut visitor = Client::new(&server).await;
        visitor.call("GetSequenceNumber", json!({})).await;
        visitors.push(visitor.id().to_owned());
    }
    Metrics::wait_for(&server, "rollcall_sessions", |live| live == 0.0).await;
    let is_remembered = async |server: &Server, id: &str| {
        let welcome = Client::with_id(server, id).await.call_as(9, "Hello", json!({})).await;
        // Without this field, a client must not resend its writes.
        welcome["results_since"].is_u64()
    };
    assert!(is_remembered(&server, &visitors.remove(0)).await);

    server.fake_full_memory();
    server.restart();
    let newest = visitors.pop().unwrap();
    // Each look reopens a session, so the next one is at another.
    let mut oldest = visitors.iter();
    settles("an old visitor is forgotten", async || {
        let id = oldest.next().expect("not all are remembered");
        if is_remembered(&server, id).await { Err(id.clone()) } else { Ok(()) }
    })
    .await;

    assert!(is_remembered(&server, &newest).await);
}

#[tokio::test]
async fn without_its_reserve_a_server_refuses_only_the_messages_that_enlarge_a_backlog() {
    let receiver = Receiver::start(Mode::Status(503));
    let config = format!("{}prefix = 'chat/'\n", receiver.table("app", &["message"]));
    // Without a history, only the backlog keeps a message.
    let mut server =
        Server::with_auth(&config, &[], &["--room-message-bytes=0", "--heartbeat-ms=120000"]);
    server.fake_full_memory();
    server.restart();
    let mut client = Client::new(&server).await;
    for name in ["chat/ann", "other/ann"] {
        client.register(name, 1).await;
    }
    let message = |name| json!({ "username": name, "data": "x".repeat(15_000) });

    settles("the backlog stops growing", async || {
        let reply = client.request("SendMessage", message("chat/ann")).await;
        if reply["payload"]["reason"] == "memory_full" { Ok(()) } else { Err(reply.to_string()) }
    })
    .await;
    assert_contains(&status(&server).await["why"].to_string(), &["undelivered webhook events"]);
    client.call("SendMessage", message("other/ann")).await;
    client.unregister("other/ann").await;

    receiver.set(HEALTHY);
    settles("messages resume", async || {
        let reply = client.request("SendMessage", message("chat/ann")).await;
        if reply["type"] == "Error" { Err(reply.to_string()) } else { Ok(()) }
    })
    .await;
}

#[tokio::test]
async fn without_its_reserve_a_server_refuses_new_users_but_serves_operators_and_leaves() {
    let cgroup = Cgroup::unenforced(LIMIT_MIB);
    let server = cgroup.start(&[]);
    let mut users = Vec::new();
    for number in 0..110 {
        let mut user = Client::new(&server).await;
        user.call("Hello", json!({})).await;
        user.register(&format!("chat/{number}"), 1).await;
        users.push(user);
    }
    fill(&server).await;
    Client::new(&server).await.call("Hello", json!({})).await;

    cgroup.fit(&server, 0.89..0.91).await;
    let mut late = Client::new(&server).await;
    let error = late.refused("Hello", json!({}), "overloaded").await;
    assert!(error["retry"] == true && error["reason"] != "memory_full", "{error}");
    late.expect_close(1013).await;
    assert_contains(&status(&server).await["why"].to_string(), &["New users are refused"]);
    assert_eq!(api::send(&server, "GET /v1/events?room=chat", "", "").await.status, 503);

    let join = json!({ "username": "another/0" });
    assert_eq!(users[0].refused("ConnectUser", join, "overloaded").await["reason"], "memory_full");
    users[0].call("Hello", json!({})).await;
    users[0].register("chat/0", 2).await;
    users[0].unregister("chat/0").await;
    log_in(&server, &http::operator_key(&server).await).await;
    commit(&server, 0, None).await.unwrap();

    cgroup.fit(&server, 0.95..0.99).await;
    assert_eq!(http::upgrade(&server, "").await.status, 503);
    cgroup.fit(&server, 0.735..0.76).await;
    Client::new(&server).await.call("Hello", json!({})).await;
}
