//! Tests of the web console's Pusher view.

use rollcall_tests::{
    http::operator_key,
    pusher::{Socket, app},
    server::{LONG_TIMEOUT_FLAGS, Server},
};
use serde_json::json;

use crate::end_to_end::{
    accessibility::assert_accessible,
    console::{Console, texts},
};

#[tokio::test]
async fn a_debug_app_opens_with_its_channels_events_and_refusals() {
    let server =
        Server::with_auth(&app(1, "debug = true\nclient_events = true"), &[], LONG_TIMEOUT_FLAGS);
    let mut socket = Socket::open(&server).await;
    socket.join("presence-a", Some(json!({ "user_id": "ann" }))).await;
    let page = &Console::open_at("pusher", &server, "").await.page;
    let channels = texts("#channels :is(strong, p)");
    page.wait_equal("the channels", &channels, "presence-a|1 subscription · 1 user").await;

    socket.whisper("presence-a", json!({ "a": "<img src=x>" })).await;
    let events = texts("#pusher-events :is(strong, code)");
    page.wait_equal("the event", &events, r#"client-note|{"a":"<img src=x>"}"#).await;
    socket.send("pusher:subscribe", json!({ "channel": "private-b", "auth": "key-1:00" })).await;
    let refusals = texts("#refusals :is(.chip, strong)");
    page.wait_equal("the refusal", &refusals, "signature|subscription").await;
    assert_accessible(page, "with a Pusher app").await;
    page.assert_no_console_errors().await;
}

#[tokio::test]
async fn another_app_is_listed_for_operators_beside_the_rooms() {
    let server = Server::with_auth(&app(1, ""), &[], LONG_TIMEOUT_FLAGS);
    let mut socket = Socket::open(&server).await;
    socket.join("private-a", None).await;
    let fragment = format!("#key={}", operator_key(&server).await.trim());
    let page = &Console::open_at("pusher-operator", &server, &fragment).await.page;
    page.wait_true("the tab", "return !document.getElementById('tab-pusher').hidden").await;
    page.wait_equal("the first view", &texts("[aria-current=page]"), "Rooms").await;
    page.click("#tab-pusher").await;
    page.wait_equal("the channels", &texts("#channels strong"), "private-a").await;
    page.assert_no_console_errors().await;
}
