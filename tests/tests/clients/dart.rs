//! `client-dart`, and the example of 1.0 that users have copied.
//! The module `ports` runs the package through failures.
//!
//! `cargo xtask test` skips this module if it cannot install Dart.

use std::{fs, path::Path};

use rollcall_tests::{
    program::{Program, optional_tool},
    server::{Server, new_directory},
};
use serde_json::json;
use tokio::{process::Command, time::timeout};

use super::ports::{self, Driver, START_TIMEOUT};

#[tokio::test]
async fn the_package_passes_its_tests_in_simulated_time() {
    run(dart().arg(format!("{PACKAGE}/test/simulated.dart"))).await;
}

#[tokio::test]
async fn every_call_of_the_package_works_on_a_server() {
    let flags = ["--heartbeat-ms=60000", "--max-heartbeat-ms=120000", "--first-message-ms=120000"];
    let server = Server::with(&flags);
    run(dart().args([format!("{PACKAGE}/test/live.dart"), server.url()])).await;
}

#[tokio::test]
async fn the_package_is_formatted_and_passes_the_analyzer() {
    run(tool().args(["format", "--output=none", "--set-exit-if-changed", PACKAGE, EXAMPLE])).await;

    // `pub get` writes files that the other tests would read half-written.
    let directory = new_directory();
    run(Command::new("cp").args(["-R", PACKAGE]).arg(directory.path())).await;
    let copy = directory.path().join("client-dart");
    run(tool().args(["pub", "get", "--offline"]).current_dir(&copy)).await;
    run(tool().args(["analyze", "--fatal-infos"]).current_dir(&copy)).await;
}

#[tokio::test]
async fn the_manuals_program_runs_with_the_package_from_git() {
    let server = Server::with_long_timeouts();
    let repository = new_directory();
    run(Command::new("cp").args(["-R", PACKAGE]).arg(repository.path())).await;
    for line in ["init", "add .", "-c user.name=test -c user.email=test@localhost commit -m test"] {
        run(git(repository.path()).args(line.split(' '))).await;
    }

    let app = new_directory();
    let dependencies = sample("yaml").replace("GIT_URL", &repository.path().display().to_string());
    let pubspec = format!("name: app\nenvironment:\n  sdk: ^3.8.0\n{dependencies}");
    let program = sample("dart").replace("ws://127.0.0.1:7101/ws", &server.url());
    fs::write(app.path().join("pubspec.yaml"), pubspec).expect("the file is writable");
    fs::write(app.path().join("main.dart"), program).expect("the file is writable");
    let mut get = tool();
    get.args(["pub", "get", "--offline"]).env("PUB_CACHE", app.path().join("cache"));
    run(get.current_dir(app.path())).await;

    let mut program = Program::start(dart().arg("main.dart").current_dir(app.path()));
    let line =
        timeout(START_TIMEOUT, program.next_line()).await.expect("the program prints in time");
    assert_eq!(line.as_deref(), Some(sample("text").trim()));
    program.child.kill().await.expect("the program can be killed");
}

#[tokio::test]
async fn the_example_loses_and_doubles_nothing_through_failures() {
    ports::run_through_failures(&Driver::dart(EXAMPLE)).await;
}

#[tokio::test]
async fn the_example_enters_a_large_room_on_a_slow_line() {
    ports::networks::enter_a_large_room_on_a_slow_line(&Driver::dart(EXAMPLE)).await;
}

#[tokio::test]
async fn without_authentication_the_example_needs_a_name() {
    let server = Server::with_long_timeouts();
    let port = server.address().port();
    let ports = json!({ port.to_string(): port });
    for (name, expected) in
        [(Some("ann"), json!(["ann"])), (None, json!("no_name: no token subject; pass memberName"))]
    {
        let mut ann = Driver::dart(EXAMPLE).start(&server.url(), &ports, name).await;
        assert_eq!(ann.request("token unused").await["value"], expected);
    }
}

async fn run(command: &mut Command) {
    let output = timeout(START_TIMEOUT, command.kill_on_drop(true).output()).await;
    let output = output.expect("the program ends in time").expect("the program starts");
    let printed = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&printed));
}

/// The first code block of the package's page in this language.
fn sample(language: &str) -> &'static str {
    let page = include_str!("../../../docs/clients/dart.md");
    let (_, rest) = page.split_once(&format!("```{language}\n")).expect("the page has the sample");
    rest.split_once("```").expect("the block ends").0
}

/// Ignores the user's settings, which could ask for a signature.
fn git(directory: &Path) -> Command {
    let mut command = Command::new("git");
    command.current_dir(directory).env("GIT_CONFIG_GLOBAL", "/dev/null");
    command
}

fn dart() -> Command {
    Command::new(optional_tool("dart", "dart"))
}

fn tool() -> Command {
    let mut command = dart();
    command.arg("--suppress-analytics");
    command
}

const PACKAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../client-dart");
const EXAMPLE: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/clients/dart/example_driver.dart");
