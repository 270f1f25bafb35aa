//! `GET /top`, `GET /top/rooms` and `rollcall top`: the subjects and rooms that cause load.

use rollcall_tests::{
    api::{Events, JSON, publish, send},
    cluster::Cluster,
    command::run,
    http::{fetch, get, get_as_operator, operator_key, request},
    pusher::{Socket, app, trigger_target},
    server::{LONG_TIMEOUT_FLAGS, Server},
    terminal::Terminal,
    tokens::sha256,
    wire::{Client, eventually, log_in, settles},
};
use serde_json::{Value, json};

/// Starts a server on which each subject's token is its name.
fn start() -> Server {
    let rights = "{ rooms = ['a', 'b'], publish = ['*'] }";
    let token = |name| format!("'{}' = {{ sub = '{name}', rights = {rights} }}\n", sha256(name));
    let tokens = ["ann", "bob", "eve", "shop"].map(token).concat();
    let config = format!("[auth.tokens]\n{tokens}{}", app(1, "client_events = true"));
    Server::with_auth(&config, &[], LONG_TIMEOUT_FLAGS)
}

fn bearer(token: &str) -> String {
    format!("Authorization: Bearer {token}\r\n")
}

async fn top(server: &Server) -> Value {
    get_as_operator(server, "/top").await.expect(200)
}

/// Each row's name, requests, written bytes and deliveries.
fn lines(rows: &Value) -> Vec<String> {
    let fields = ["name", "requests", "written_bytes", "deliveries"];
    let line = |row: &Value| fields.map(|it| row[it].to_string()).join(" ").replace('"', "");
    rows.as_array().unwrap().iter().map(line).collect()
}

#[tokio::test]
async fn websockets_http_and_event_streams_count_for_their_subjects_and_rooms() {
    let server = start();
    let mut ann = log_in(&server, "ann").await;
    let joined = ann.call("ConnectUser", json!({ "username": "a/ann" })).await;
    let mut bob = Events::open(&server, "room=a", &bearer("bob")).await;
    bob.expect("Subscribed").await;
    ann.call("SendMessage", json!({ "username": "a/ann", "data": 12345 })).await;
    let batch = ["a", "b", "a"].map(|room| json!({ "room": room, "data": 10 }));
    publish(&server, &bearer("shop"), &json!({ "messages": batch })).await.expect(200);
    let change = json!({ "room": "b", "key": "key", "set": 1 });
    let commit = json!({ "changes": [change] }).to_string();
    send(&server, "POST /v1/commits", &(bearer("shop") + JSON), &commit).await.expect(200);
    // Bob receives the three messages live, and Ann as a replay.
    ann.call("Subscribe", json!({ "room": "a", "messages": 0, "since": joined["revision"] })).await;
    for _ in 0..3 {
        bob.event().await.unwrap();
        ann.push().await;
    }
    let mut eve = log_in(&server, "eve").await;
    for _ in 0..5 {
        eve.call("GetMessages", json!({ "room": "b" })).await;
        request(&server, "GET", "/v1/messages?room=b", &bearer("eve")).await.expect(200);
    }
    eve.refused("GetMessages", json!({ "room": "private" }), "forbidden").await;

    let found = top(&server).await;
    assert_eq!(lines(&found["subjects"]), ["eve 12 0 0", "ann 4 5 3", "shop 2 10 0", "bob 1 0 3"]);
    assert_eq!(lines(&found["rooms"]), ["b 12 6 0", "a 5 9 6"]);
}

#[tokio::test]
async fn pusher_sockets_count_for_their_address_and_triggers_for_their_app() {
    let server = start();
    let mut socket = Socket::open(&server).await;
    socket.join("a", None).await;
    let target = trigger_target(1, "07d3d9f2ef82be6f4547d406123c6b38");
    let body = r#"{"name":"a","channel":"a","data":""}"#;
    assert_eq!(fetch(server.address(), &format!("POST {target}"), "", body).await.status, 200);
    socket.frame().await;
    let found = top(&server).await;
    assert_eq!(lines(&found["subjects"]), ["$pusher/1 1 2 0", "127.0.0.1 1 0 1"]);
    assert_eq!(found["subjects"][1]["anonymous"], true);
    assert_eq!(lines(&found["rooms"]), ["$pusher/1/a 2 2 1"]);
}

#[tokio::test]
async fn the_routes_need_an_operator_and_valid_parameters() {
    let server = start();
    for path in ["/top", "/top/rooms"] {
        assert_eq!(get(&server, path).await.status, 401);
        assert_eq!(request(&server, "GET", path, &bearer("ann")).await.status, 401);
    }
    for query in ["?limit=0", "?limit=101", "?limit=x", "/rooms?limit=1001", "/rooms?by=name"] {
        get_as_operator(&server, &format!("/top{query}")).await.expect(400);
    }
}

#[tokio::test]
async fn an_erasure_clears_the_counts_of_its_user() {
    let server = start();
    for name in ["ann", "bob"] {
        publish(&server, &bearer(name), &json!({ "room": "a", "data": 1 })).await.expect(200);
    }
    let headers = bearer(&operator_key(&server).await) + JSON;
    let report = fetch(server.address(), "POST /v1/erasures", &headers, r#"{"user":"ann"}"#).await;
    assert!(report.text().contains(r#""done":true"#), "{}", report.text());
    assert_eq!(lines(&top(&server).await["subjects"]), ["bob 1 1 0"]);
}

#[tokio::test]
async fn the_command_adds_up_all_servers() {
    let cluster = Cluster::start(3).await;
    for id in [1, 2, 3] {
        // A read counts even if an election refuses it.
        let mut client = Client::new(cluster.server(id)).await;
        client.request("GetState", json!({ "room": "a" })).await;
    }
    let found = eventually("all servers report", async || {
        let printed = run(&["top", "--json", "--server", &cluster.url(1)]).await;
        let is_complete = printed.stdout.matches(r#""status":"ok""#).count() == 3;
        if is_complete { Ok(printed.stdout) } else { Err(format!("{printed:?}")) }
    });
    let found: Value = serde_json::from_str(&found.await).unwrap();
    assert_eq!(lines(&found["rooms"]), ["a 3 0 0"]);
}

#[tokio::test]
async fn the_command_refreshes_only_on_a_terminal() {
    let server = start();
    let arguments = ["top", "--server", &server.url()];
    let terminal = Terminal::start(&arguments);
    terminal.shows("no load").await;
    publish(&server, &bearer("shop"), &json!({ "room": "a", "data": 1 })).await.expect(200);
    terminal.shows("shop").await;
    let piped = run(&arguments).await;
    assert!(piped.code == Some(0) && piped.stdout.contains("\nshop "), "{piped:?}");
}

#[tokio::test]
async fn active_rooms_are_found_beyond_the_first_page_of_names() {
    let server = Server::with_long_timeouts();
    let numbers: Vec<_> = (0..1100).chain([1050, 1050, 7]).collect();
    for batch in numbers.chunks(100) {
        let message = |number| json!({ "room": format!("r{number:04}"), "data": 1 });
        let messages: Vec<_> = batch.iter().map(message).collect();
        publish(&server, "", &json!({ "messages": messages })).await.expect(200);
    }
    let mut member = Client::new(&server).await;
    member.register("r1010/ann", 1).await;
    for (query, expected, more) in [
        ("limit=3", json!(["r1010", "r0007", "r1050"]), true),
        ("limit=3&by=messages", json!(["r1050", "r0007", "r1010"]), true),
        ("limit=2&by=members&prefix=r1", json!(["r1010", "r1050"]), true),
        ("limit=1&prefix=r0007", json!(["r0007"]), false),
    ] {
        let page = get_as_operator(&server, &format!("/top/rooms?{query}")).await.expect(200);
        let rooms = page["rooms"].as_array().unwrap();
        assert_eq!(rooms.iter().map(|it| it["room"].clone()).collect::<Value>(), expected);
        assert_eq!(page["more"], more, "{query}");
        let shared = get_as_operator(&server, &format!("/top/rooms?{query}&shared=true")).await;
        assert_eq!(shared.expect(200), page);
    }
}

#[tokio::test]
async fn a_shared_ranking_has_an_age_and_other_callers_get_a_fresh_one() {
    let server = Server::with_long_timeouts();
    let mut client = Client::new(&server).await;
    for (room, path) in [("a", "/top/rooms?limit=1"), ("bb", "/v1/state/rooms?limit=1")] {
        let shared = async || get_as_operator(&server, &format!("{path}&shared=true")).await;
        assert!(shared().await.header("age").unwrap().parse::<u64>().is_ok());
        client
            .call("Commit", json!({ "changes": [{ "room": room, "key": "k", "set": room }] }))
            .await;
        let fresh = get_as_operator(&server, path).await;
        assert_eq!(fresh.header("age"), None);
        assert_eq!(fresh.expect(200)["rooms"][0]["room"], room);
        settles("the shared ranking is refreshed", async || {
            let page = shared().await.expect(200);
            if page["rooms"][0]["room"] == room { Ok(()) } else { Err(page.to_string()) }
        })
        .await;
    }
}
