//! The frozen TypeScript, React, Yjs, Python and HTTP programs of `tests/releases` work with the current code, and so do
//! the frozen browser clients.

use std::{
    fs,
    path::{Path, PathBuf},
};

use rollcall_tests::{
    packaged,
    released::lay_out,
    server::{Server, binary, new_directory},
    wire::within,
};
use tempfile::TempDir;
use tokio::process::Command;

const RELEASES: [&str; 3] = ["4d150c8", "6aee268", "f04dab1a"];
const MODULE: &str = r#"{ "type": "module", "exports": "./index.js" }"#;

#[tokio::test]
async fn the_python_programs_work() {
    let programs = RELEASES.map(|release| (release, "program.py"));
    for (release, file) in programs.into_iter().chain([("f04dab1a", "worker.py")]) {
        let (server, mut python) = (server_for(release), python(&format!("{release}/{file}")));
        assert_eq!(within(release, output(python.arg(server.url()))).await, "ok\n");
    }
}

#[tokio::test]
async fn the_python_package_keeps_its_names_and_parameters() {
    assert_eq!(output(&mut python("f04dab1a/signatures.py")).await, "ok\n");
}

#[tokio::test]
async fn the_http_back_ends_work() {
    for program in ["6aee268/backend.py", "f04dab1a/backend.py"] {
        // Set no timeout here. The Python script has its own, so that it always stops the server that it starts.
        let (mut python, directory) = (python(program), new_directory());
        assert_eq!(output(python.arg(binary()).current_dir(&directory)).await, "ok\n");
    }
}

#[tokio::test]
async fn the_typescript_programs_compile_and_work() {
    for release in RELEASES {
        // Create the test project inside the directory where the npm package is installed, so that it can import the
        // package.
        let project =
            tempfile::tempdir_in(packaged::folder()).expect("the step `packaged` has run");
        compile(project.path(), release, "program.ts").await;
        run(project.path(), release, "program.js").await;
        if release == "f04dab1a" {
            // The same program as a tab that has stayed open during an upgrade.
            let package = project.path().join("node_modules/rollcall-client");
            lay_out(&path("client-wasm/released/f04dab1a"), &package);
            fs::write(package.join("package.json"), MODULE).expect("writable");
            fs::write(package.join("index.js"), include_str!("bundle.mjs")).expect("writable");
            run(project.path(), release, "program.js").await;
        }
    }
}

#[tokio::test]
async fn the_react_applications_compile_and_work() {
    for release in ["6aee268", "f04dab1a"] {
        let project = project_with_peer_dependencies();
        let render = include_str!("render.mjs");
        fs::write(project.path().join("render.mjs"), render).expect("writable");
        compile(project.path(), release, "app.tsx").await;
        run(project.path(), release, "render.mjs").await;
    }
}

#[tokio::test]
async fn the_yjs_editor_compiles_and_works() {
    let project = project_with_peer_dependencies();
    compile(project.path(), "f04dab1a", "editor.ts").await;
    run(project.path(), "f04dab1a", "editor.js").await;
}

/// Creates a project inside the directory where React and Yjs are installed, so that both the project and its copy of
/// the npm package can import them.
fn project_with_peer_dependencies() -> TempDir {
    let project = tempfile::tempdir_in(path("target/tools/javascript"))
        .expect("the step `javascript` has run");
    let package = project.path().join("node_modules/rollcall-client");
    fs::create_dir_all(&package).expect("writable");
    let mut copy = std::process::Command::new("cp");
    let copied = copy.arg("-R").arg(path("target/npm/rollcall-client/.")).arg(package).status();
    assert!(copied.expect("cp starts").success(), "the package was built");
    fs::write(project.path().join("package.json"), MODULE).expect("writable");
    project
}

#[tokio::test]
async fn the_released_browser_client_shares_a_room_with_newer_features() {
    let project = new_directory();
    lay_out(&path("client-wasm/released/6aee268"), project.path());
    fs::write(project.path().join("package.json"), MODULE).expect("writable");
    fs::write(project.path().join("room.mjs"), include_str!("shared_room.mjs")).expect("writable");
    let server = Server::with_auth(
        "[[rooms]]\nprefix = 'hall/'\ndata_bytes = 131072\nunordered_transient = true\n",
        &[],
        &[],
    );
    let mut node = node(project.path());
    assert_eq!(within("the program", output(node.args(["room.mjs", &server.url()]))).await, "ok\n");
    server.wait_for_log("a client before version 0.3 subscribed").await;
}

/// Starts a server with the configuration that the release's programs expect.
fn server_for(release: &str) -> Server {
    let config = fs::read_to_string(path(&format!("tests/releases/{release}/rollcall.toml")));
    config.map_or_else(|_| Server::start(), |config| Server::with_auth(&config, &[], &[]))
}

fn python(program: &str) -> Command {
    let mut python = Command::new(path("target/tools/python/bin/python"));
    python.arg("-B").arg(path("tests/releases").join(program));
    python.env("PYTHONPATH", path("client-python/src"));
    python
}

fn node(project: &Path) -> Command {
    let runtimes = fs::read(packaged::folder().join("runtimes.json")).expect("readable");
    let runtimes: serde_json::Value = serde_json::from_slice(&runtimes).expect("JSON");
    let mut node = Command::new(runtimes["node"][0].as_str().expect("the path of Node.js"));
    node.current_dir(project);
    node
}

async fn compile(project: &Path, release: &str, file: &str) {
    fs::copy(path(&format!("tests/releases/{release}/{file}")), project.join(file))
        .expect("writable");
    let tsc = path("target/tools/javascript/node_modules/typescript/bin/tsc");
    let options = "--strict --target es2022 --module nodenext --jsx react-jsx".split(' ');
    output(node(project).arg(tsc).args(options).arg(file)).await;
}

async fn run(project: &Path, release: &str, file: &str) {
    let server = server_for(release);
    assert_eq!(within(file, output(node(project).args([file, &server.url()]))).await, "ok\n");
}

fn path(relative: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(relative)
}

async fn output(command: &mut Command) -> String {
    let output = command.kill_on_drop(true).output().await.expect("the program starts");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("UTF-8")
}
