//! The first connection, failover and the HTTP fallback.

use rollcall_tests::{
    browser::Browser, cluster::Cluster, nginx::Nginx, port::free_port, server::Server, wire::Client,
};
use serde_json::json;

use crate::browser_engines::tab::{LONG_GRACE, Tab, wait_until_left};

pub(crate) async fn the_page_of_the_readme_works(browser: &Browser) {
    let readme = include_str!("../../../README.md");
    let sample = readme.split("```").find_map(|block| block.strip_prefix("js\n"));
    let script = format!(
        "window.tab = {{ lines: [], get client() {{ return rollcall }} }};
         window.prompt = () => 'ann';
         console.log = (...words) => tab.lines.push(words.join(' '));
         {}",
        sample.expect("the README has a script")
    );
    let server = Server::with_long_timeouts();
    let tab = Tab::with_script(browser, &server, &script).await;
    browser.wait_equal("the output", "return tab.lines", json!(["ann hello"])).await;
    Client::new(&server).await.register("general/bob", 1).await;
    browser.wait_equal("the output", "return tab.lines[1]", "bob joined").await;
    tab.finish().await;
}

pub(crate) async fn a_frozen_and_a_killed_server_lose_no_message(browser: &Browser) {
    let mut cluster = Cluster::with(3, &[LONG_GRACE]).await;
    let tab = Tab::open(browser, cluster.server(1)).await;
    let primary = async || tab.run("return tab.client.welcome.node").await.as_u64().expect("an id");
    tab.run("await tab.join('a'); await tab.room.send('before')").await;

    let frozen = primary().await;
    cluster.stop(frozen).await;
    tab.run("await tab.room.send('frozen')").await;
    browser.wait_equal("the messages", "return tab.received", json!(["before", "frozen"])).await;
    cluster.cont(frozen);
    cluster.wait_ready().await;

    cluster.kill9(primary().await);
    tab.run("await tab.room.send('killed')").await;
    let all = json!(["before", "frozen", "killed"]);
    browser.wait_equal("the messages", "return tab.received", all).await;
    tab.finish().await;
}

pub(crate) async fn a_page_polls_where_websocket_is_blocked(browser: &Browser) {
    let port = free_port();
    let url = format!("ws://127.0.0.1:{port}/ws");
    let server = Server::advertised(&url, &[LONG_GRACE]);
    // By default, nginx drops the `Upgrade` header.
    let location = "location / { proxy_pass http://rollcall; }";
    let _proxy = Nginx::with_locations("/", location, port, &[server.address()]).await;
    let tab = Tab::open(browser, &server).await;
    tab.run(&format!("await tab.connect('{url}'); await tab.join('a')")).await;
    tab.assert_room_works().await;
    assert_eq!(tab.run("return tab.client.transport").await, "polling");
    tab.follow_link().await;
    wait_until_left(&server, "a/ann").await;
}
