//! Tests of the `rollcall publish` command.

use rollcall_tests::{
    command::{run, run_with_stdin},
    server::Server,
    wire::Client,
};
use serde_json::{Value, json};

#[tokio::test]
async fn publishes_arguments_and_input_lines_without_presence_events() {
    let server = Server::start();
    let url = server.url();
    let mut reader = Client::new(&server).await;
    reader.call("Subscribe", json!({ "all": true, "messages": 0 })).await;
    reader.call("Subscribe", json!({ "user": "ann" })).await;
    let text = json!({ "text": "hi" });
    for (arguments, input, expected) in [
        (
            "hall hi --from ci --event build",
            "",
            json!({ "username": "hall/ci", "event": "build", "data": text }),
        ),
        ("hall --data [1] --no-store", "", json!({ "data": [1], "store": false })),
        ("hall", "\u{feff}hi\r\n", json!({ "username": "hall/server", "data": text })),
        ("--user ann hi", "", json!({ "user": "ann", "data": text })),
    ] {
        let command = format!("publish {arguments} --json --server {url}");
        let output = run_with_stdin(&command.split(' ').collect::<Vec<_>>(), input).await;
        assert_eq!(output.code, Some(0), "{}", output.stderr);
        let message = reader.expect_push("Message").await;
        for (field, value) in expected.as_object().expect("an object") {
            assert_eq!(message[field], *value, "{arguments}: {message}");
        }
        let printed: Value = serde_json::from_str(&output.stdout).expect("JSON");
        assert_eq!(printed, json!({ "revision": message["revision"] }));
    }
}

#[tokio::test]
async fn invalid_arguments_are_named() {
    let server = Server::start();
    for (arguments, culprit) in [
        ("--data 1", "ROOM"),
        ("hall/ hi", "ROOM"),
        ("hall hi --user ann", "--user"),
        ("hall --user ann --data 1", "--user"),
        ("hall --data {", "--data"),
        ("hall hi --from a/b", "from"),
    ] {
        let command = format!("publish {arguments} --server {}", server.url());
        let output = run(&command.split(' ').collect::<Vec<_>>()).await;
        assert_eq!(output.code, Some(2), "{arguments}: {}", output.stderr);
        assert!(output.stderr.contains(culprit), "{arguments}: {}", output.stderr);
    }
}
