//! Tests of rooms in the web console: the room list, members, history, live messages and sending a message.

use rollcall_tests::{server::Server, wire::Client};
use serde_json::json;

use crate::console::Console;

#[tokio::test]
async fn room_view_shows_members_and_messages() {
    let server = Server::with_long_timeouts();
    let mut bob = Client::new(&server).await;
    for name in ["general/bob", "general/below/carl", "dan"] {
        bob.register(name, 4711).await;
    }
    send_message(&mut bob, "general/bob", json!({ "text": "before you came" })).await;
    send_message(&mut bob, "general/below/carl", json!("elsewhere")).await;
    let console = Console::open("talk", &server).await;
    let page = &console.page;
    page.click("#rooms-toggle").await;
    let rooms = "return [...document.querySelectorAll('#room-list li')].map(line => line.innerText.replace(/\\s+/g, ' '))";
    page.wait_equal("the rooms", rooms, json!(["general 1 online", "general/below 1 online"]))
        .await;

    page.click("#room-list button").await;
    page.wait_equal("what was said", MESSAGES, json!(["bob: before you came"])).await;
    page.fill("#room-join [name=username]", "ann").await;
    page.click("#room-join [type=submit]").await;
    let members = "return document.getElementById('room-members').textContent";
    page.wait_equal("who is there", members, "2 online: bob and ann").await;
    bob.call("Subscribe", json!({ "usernames": ["general/ann"], "messages": 0 })).await;
    page.fill("#room-say [name=text]", "hello").await;
    page.click("#room-say [type=submit]").await;
    let received = bob.expect_push("Message").await;
    assert_eq!(received["data"], json!({ "text": "hello" }), "{received}");
    send_message(&mut bob, "general/bob", json!([1, "<b>"])).await;
    let all = json!(["bob: before you came", "ann: hello", "bob: [1,\"<b>\"]"]);
    page.wait_equal("all that was said, in its order", MESSAGES, all).await;

    page.click("#room-find").await;
    console
        .rows(&[
            ("general/ann", "default"),
            ("general/below/carl", "default"),
            ("general/bob", "default"),
        ])
        .await;
    page.assert_no_console_errors().await;
}

async fn send_message(client: &mut Client, username: &str, data: serde_json::Value) {
    client.call("SendMessage", json!({ "username": username, "data": data })).await;
}

const MESSAGES: &str = "return [...document.querySelectorAll('#said li')] \
    .map(line => `${line.querySelector('b').textContent}: ${line.querySelector('p').textContent}`)";
