//! Tests of the web console's login help and its Refusals view.

use rollcall_tests::{
    browser::Browser,
    http::{get, operator_key},
    server::{LONG_TIMEOUT_FLAGS, Server},
    tokens::table,
    wire::log_in,
};
use serde_json::json;

use crate::end_to_end::{accessibility::assert_accessible, console::texts, token::submit_token};

#[tokio::test]
async fn an_operator_logs_in_as_advised_and_finds_a_users_refusal() {
    let server = Server::with_auth(&table(&[("secret", "<i>ann")]), &[], LONG_TIMEOUT_FLAGS);
    let mut ann = log_in(&server, "secret").await;
    for _ in 0..2 {
        ann.refused("Publish", json!({ "room": "<i>news", "data": 1 }), "forbidden").await;
    }
    get(&server, "/v1/events?room=news&access_token=wrong").await;
    let page = &Browser::open("refusals-view", &server.http()).await;
    let advice = "return ['rollcall token', 'operator-key'].every(it => document.body.innerText.includes(it))";
    page.wait_true("the sources of a token", advice).await;
    assert_accessible(page, "with the login").await;
    submit_token(page, operator_key(&server).await.trim()).await;
    page.wait_true("the tab", "return document.getElementById('tab-refused').checkVisibility()")
        .await;
    page.click("#tab-refused").await;
    page.wait_true("the login", "return refused.innerText.includes('authentication over SSE')")
        .await;
    assert_accessible(page, "with refusals").await;

    page.fill("#refused-filter", ">ann").await;
    let rows = texts("#refused-list :is(.chip, strong, p, i)");
    let expected = format!(
        "forbidden|<i>ann|Publish over WebSocket · room <i>news · from 127.0.0.1 · server {} · 2 times",
        server.id()
    );
    page.wait_equal("the user's refusal", &rows, expected).await;
    page.click("#operator").await;
    page.wait_equal("no refusals after signing out", &rows, "").await;
}
