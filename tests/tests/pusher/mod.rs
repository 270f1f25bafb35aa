//! Unmodified Pusher SDKs against real servers. The assertions are in the scripts beside this file.
//!
//! Every SDK is pointed at loopback, with fallback transports and statistics off.

mod cluster;
mod script;

use std::{fs, process::Command};

use rollcall_tests::{
    browser::Browser,
    command::Running,
    foreign::Process,
    http::{Metrics, request},
    nginx::Nginx,
    server::{Server, free_port},
    site::Site,
    tokens::sha256,
    wire::eventually,
};
use serde_json::{Map, Value, json};

use script::{Script, tool};

#[tokio::test]
async fn pusher_js_and_the_node_sdk_support_every_feature() {
    let (server, settings) = start(&[]);
    Script::node("features.mjs", &settings).succeeds().await;
    // Both Pusher apps triggered an event on this channel, but only one has `history` enabled.
    for (app, stored) in [(1, Value::Null), (10, json!("own app"))] {
        let path = format!("/v1/messages?room=$pusher/{app}/news0");
        let response = request(&server, "GET", &path, "Authorization: Bearer reader\r\n").await;
        let page: Value = serde_json::from_slice(&response.body).unwrap();
        assert_eq!((response.status, &page["messages"][0]["event"]), (200, &stored));
    }
}

#[tokio::test]
async fn the_python_sdk_supports_every_feature() {
    let (_server, settings) = start(&[]);
    Script::node("python.mjs", &settings).succeeds().await;
}

#[tokio::test]
async fn pusher_js_waits_for_a_single_server_to_restart() {
    let (mut server, settings) = start(&[]);
    let mut script = Script::node("restart.mjs", &settings);
    script.on("stop the server", || server.terminate()).await;
    server.exited().await;
    script.on("start the server", || server.restart()).await;
    script.succeeds().await;
}

#[tokio::test]
async fn php_verifies_webhooks_and_the_sub_path_recipe_of_the_guide_works() {
    let (server, settings) = start(&[]);
    let webhook_port = settings["webhookPort"].as_u64().unwrap() as u16;
    let mut log = std::path::PathBuf::new();
    let php = Process::start(webhook_port, |directory| {
        log = directory.join("webhooks.log");
        fs::write(directory.join("index.php"), include_str!("backend.php")).unwrap();
        let mut command = Command::new("php");
        command.args(["-S", &format!("127.0.0.1:{webhook_port}"), "index.php"]);
        command
    });
    php.listens().await;
    let mut blocks = include_str!("../../../docs/guides/pusher.md").split("```");
    let recipe = blocks.find(|it| it.starts_with("nginx") && it.contains("/realtime/")).unwrap();
    let (port, locations) = (free_port(), recipe.split_once('\n').unwrap().1);
    let _nginx = Nginx::with_locations("/realtime/", locations, port, &[server.address()]).await;
    Script::node("sub_path.mjs", &json!({ "port": port })).succeeds().await;
    eventually("PHP accepts a webhook", async || {
        let accepted = fs::read_to_string(&log).unwrap_or_default();
        if accepted.contains("member_removed") { Ok(()) } else { Err(accepted) }
    })
    .await;
}

#[tokio::test]
async fn refused_http_requests_apply_nothing() {
    let (server, settings) = start(&[]);
    Script::node("refusals.mjs", &settings).succeeds().await;
    let sample = r#"rollcall_requests_total{type="Publish",outcome="too_large"}"#;
    assert_eq!(Metrics::of(&server).await.value(sample), 3.0);
    assert!(!server.wait_for_log("refused a Pusher API request").await.contains("secret-1"));
}

#[tokio::test]
async fn signed_requests_are_limited_by_app_and_others_by_address() {
    let (_server, settings) =
        start(&["--trust-proxy=127.0.0.1/32", "--address-requests-s=1", "--publish-messages-s=50"]);
    Script::node("limits.mjs", &settings).succeeds().await;
}

#[tokio::test]
async fn echo_and_pusher_js_run_in_chromium_with_the_credentials_of_dev() {
    let mut dev = Running::start(&["dev", "--pusher", "--size=1", "--base-port=0", "--in-memory"]);
    let mut printed = Map::new();
    while let line = dev.line().await
        && line != "ready"
    {
        printed.extend(line.split_once('=').map(|(name, value)| (name.to_owned(), value.into())));
    }
    let [id, key, secret, host, port, scheme] =
        ["APP_ID", "APP_KEY", "APP_SECRET", "HOST", "PORT", "SCHEME"]
            .map(|name| printed[&format!("PUSHER_{name}")].as_str().unwrap());
    assert_eq!((scheme, host), ("http", "127.0.0.1"));
    let settings = json!({ "port": port, "app": { "appId": id, "key": key, "secret": secret } });
    let mut script = Script::node("backend.mjs", &settings);
    let backend = script.line().await;
    let package = |file| fs::read_to_string(tool("javascript/node_modules").join(file)).unwrap();
    let files = vec![
        ("/index.html", "<!doctype html><script src=pusher.js></script><script type=module src=page.js></script>".to_owned()),
        ("/pusher.js", package("pusher-js/dist/web/pusher-with-encryption.min.js")),
        ("/echo.js", package("laravel-echo/dist/echo.js")),
        ("/page.js", include_str!("page.js").to_owned()),
    ];
    // The page's content security policy allows no other destination.
    let site = Site::serve(files, &[backend.clone(), format!("ws://{host}:{port}")]).await;
    let browser = Browser::open("echo", &site.url("/index.html")).await;
    browser.value(&format!("start('{key}', {port}, '{backend}')")).await;
    let expected = json!({
        "public": [{ "text": "é <b>" }], "toOthers": ["bob"], "notification": [{ "id": 1 }],
        "encrypted": [{ "pin": 1234 }], "cache": [{ "price": 2 }], "user": [{ "unread": 3 }],
        "here": [[{ "name": "ann" }]], "joining": [{ "name": "bob" }],
        "whisper": [{ "typing": true }], "leaving": [{ "name": "bob" }],
    });
    browser.wait_equal("the page receives every event", "return seen", expected).await;
    browser.assert_no_console_errors().await;
    browser.close().await;
    dev.interrupt();
    assert_eq!(dev.finished().await.code, Some(0));
}

/// Starts a server with the Pusher [`apps`], and returns it with the settings for a test script.
fn start(flags: &[&str]) -> (Server, Value) {
    let webhook_port = free_port();
    let reader = "{ sub = 'reader', rights = { watch = ['$pusher/*'] } }";
    let config = format!("{}\n[auth.tokens]\n{} = {reader}", apps(webhook_port), sha256("reader"));
    let server = Server::with_auth(&config, &[], flags);
    let settings = json!({ "port": server.address().port(), "webhookPort": webhook_port });
    (server, settings)
}

/// Two Pusher apps with different options. `support.mjs` derives their credentials from the app id.
fn apps(webhook_port: u16) -> String {
    let url = format!("http://127.0.0.1:{webhook_port}");
    format!(
        "[[pusher.apps]]
        id = '1'
        key = 'key-1'
        secret = 'secret-1'
        client_events = true
        webhooks = [{{ url = '{url}/all' }}, {{ url = '{url}/vacated', events = ['channel_vacated'] }}]

        [[pusher.apps]]
        id = '10'
        key = 'key-10'
        secret = 'secret-10'
        track_public = true
        history = true"
    )
}
