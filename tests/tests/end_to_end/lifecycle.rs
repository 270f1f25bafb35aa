//! The browser page lifecycle: hidden pages with throttled timers, frozen pages and the back/forward cache.
//!
//! Headless Chromium does all of this by itself unless chromedriver disables it (see `Browser::open_everyday`).
//! Windows are minimised and pages frozen through the DevTools protocol, and each test verifies in the page that
//! its timers are slow or stopped. Throttling to once a minute takes five minutes to begin, so it is tested with an
//! injected clock in `shared/src/session/tests/links.rs`.
//!
//! Chromium 156 answers a server's pings for a frozen page, and closes the page's sockets when it resumes.

use rollcall_tests::{cluster::Cluster, server::Server};
use serde_json::json;

use crate::life::Life;

#[tokio::test]
async fn hidden_page_with_throttled_timers_misses_no_event() {
    // The heartbeat interval is shorter than the throttled timer period of one second.
    let server = Server::with(&["--heartbeat-ms", "900"]);
    let mut life = Life::begin("hidden", &server, &[server.url()]).await;
    life.page.hide().await;
    life.page.wait_true("slow timers", SLOW).await;
    life.others_come_and_go(&server).await;
    life.has_heard_all().await;
    let gaps = "return life.seen.gaps.length";
    let gaps = life.page.value(gaps).await.as_u64().expect("a length is a number");
    let several = format!("return life.seen.gaps.length >= {gaps} + 5");
    life.page.wait_true("several heartbeats", &several).await;
    life.goes_on(&server).await;
    life.page
        .assert_equal("hidden", life.page.value("return document.hidden").await, json!(true))
        .await;
    life.page.wait_true("slow timers all the time", SLOW).await;
    life.page.show().await;
    life.goes_on(&server).await;
    let states = life.page.value("return life.seen.states").await;
    life.page.assert_equal("states that the link went through", states, json!([])).await;
}

#[tokio::test]
async fn hidden_page_with_throttled_timers_fails_over() {
    let mut cluster = Cluster::start(3).await;
    let mut life = Life::of_cluster("hidden-killed", &cluster).await;
    life.page.hide().await;
    life.page.wait_true("slow timers", SLOW).await;
    let primary = primary(&life, &cluster).await;
    cluster.kill9(primary);
    let other = cluster.leader().await;
    life.others_come_and_go(cluster.server(other)).await;
    life.has_heard_all().await;
    life.goes_on(cluster.server(other)).await;
    life.page.show().await;
    life.goes_on(cluster.server(other)).await;
}

#[tokio::test]
async fn frozen_page_resumes_without_a_gap_after_its_server_was_killed() {
    let mut cluster = Cluster::start(3).await;
    let mut life = Life::of_cluster("frozen", &cluster).await;
    let primary = primary(&life, &cluster).await;
    life.page.hide().await;
    life.page.freeze().await;
    cluster.kill9(primary);
    let other = cluster.leader().await;
    life.others_come_and_go(cluster.server(other)).await;
    cluster.restart(primary).await;
    cluster.is_admitted(primary).await;
    life.others_come_and_go(cluster.server(primary)).await;
    life.page.wait_true("a page that stands still", "return life.still() > 2500").await;
    life.has_heard_nothing().await;
    life.page.thaw().await;
    life.was_told("resume").await;
    life.page.show().await;
    life.has_heard_all().await;
    life.goes_on(cluster.server(other)).await;
}

#[tokio::test]
async fn a_page_that_is_frozen_for_long_keeps_its_registration() {
    let server = Server::with(&["--heartbeat-ms", "300", "--session-grace-ms", "4000"]);
    let mut life = Life::begin("frozen-long", &server, &[server.url()]).await;
    life.page.hide().await;
    life.page.freeze().await;
    life.others_come_and_go(&server).await;
    // Three heartbeat intervals plus the grace period, and half a second of margin.
    life.page.wait_true("a page that stands still", "return life.still() > 5400").await;
    life.has_heard_nothing().await;
    life.is_registered(&server).await;
    life.page.thaw().await;
    life.page.show().await;
    life.has_heard_all().await;
    life.goes_on(&server).await;
}

#[tokio::test]
async fn page_resumes_after_navigating_away_and_back() {
    let cluster = Cluster::start(3).await;
    let mut life = Life::of_cluster("left", &cluster).await;
    life.leave().await;
    life.others_come_and_go(cluster.server(1)).await;
    life.page.back().await;
    if life.page.value(NOT_KEPT).await == true {
        // The browser reloaded the page instead of caching it, so expect the behaviour of a reload.
        life.registers_as_before().await;
        return life.is_registered(cluster.server(1)).await;
    }
    life.was_told("pageshow again").await;
    life.has_heard_all().await;
    life.goes_on(cluster.server(1)).await;
}

#[tokio::test]
async fn next_page_of_a_site_takes_over_the_previous_pages_session() {
    let cluster = Cluster::start(3).await;
    let life = Life::of_cluster("turned", &cluster).await;
    let client = "return life.rollcall.welcome.client";
    let before = life.page.value(client).await;
    life.page.value("window.life = undefined").await;
    // The previous page is cached and holds the lock on the client id until the next page requests it.
    life.turn().await;
    life.registers_as_before().await;
    let after = life.page.value(client).await;
    life.page.assert_equal("the client's id", &after, &before).await;
    life.page.back().await;
    life.registers_as_before().await;
    life.page.wait_equal("the client's id", client, before).await;
    life.is_registered(cluster.server(1)).await;
}

/// The server of the page's current primary connection.
async fn primary(life: &Life, cluster: &Cluster) -> u64 {
    let script = "return (await life.rollcall.getStatus()).node";
    let primary = life.page.value(script).await.as_u64().expect("a server's id is a number");
    assert!(cluster.running().contains(&primary), "server {primary} does not run");
    primary
}

/// A script that returns whether an open WebSocket kept the page out of the back/forward cache. Chromium caches
/// such pages from version 149.
const NOT_KEPT: &str = "const [{ notRestoredReasons: why }] = performance.getEntriesByType('navigation'); \
    return why?.reasons?.some(({ reason }) => reason === 'websocket') ?? false";

/// A script that returns whether the last three 100 ms timers each took about a second.
const SLOW: &str =
    "return life.seen.gaps.length > 3 && life.seen.gaps.slice(-3).every((gap) => gap > 900)";
