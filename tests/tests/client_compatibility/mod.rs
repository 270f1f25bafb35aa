//! The frozen TypeScript, React, Yjs, AI, Socket.IO, Python and HTTP programs of `tests/releases` work with the current
//! code, and so do the frozen clients.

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

const RELEASES: [&str; 7] =
    ["4d150c8", "6aee268", "f04dab1a", "bccc726c", "022eca23", "c6b93d70", "37bc7243"];
/// The releases whose Python and npm packages are frozen.
const PACKAGED: [&str; 4] = ["bccc726c", "022eca23", "c6b93d70", "37bc7243"];
const MODULE: &str = r#"{ "type": "module", "exports": "./index.js" }"#;

/// The name under which a project has the current npm package. A release's package is named after its commit.
const CURRENT: &str = "rollcall-client";

#[tokio::test]
async fn the_python_programs_work() {
    let programs = RELEASES.map(|release| (release, "program.py"));
    let workers = ["f04dab1a", "bccc726c", "022eca23", "c6b93d70", "37bc7243"]
        .map(|release| (release, "worker.py"));
    for (release, file) in programs.into_iter().chain(workers) {
        let (server, mut python) = (server_for(release), python(&format!("{release}/{file}")));
        assert_eq!(within(release, output(python.arg(server.url()))).await, "ok\n");
    }
}

#[tokio::test]
async fn the_released_python_packages_work() {
    for release in PACKAGED {
        let directory = new_directory();
        let package = path(&format!("tests/releases/{release}/python"));
        lay_out(&package, &directory.path().join("rollcall"));
        for file in ["program.py", "worker.py"] {
            let server = server_for(release);
            let mut python = python(&format!("{release}/{file}"));
            python.env("PYTHONPATH", directory.path()).arg(server.url());
            assert_eq!(within(file, output(&mut python)).await, "ok\n");
        }
    }
}

#[tokio::test]
async fn the_python_package_keeps_its_names_and_parameters() {
    for release in ["f04dab1a", "bccc726c", "022eca23", "c6b93d70", "37bc7243"] {
        assert_eq!(output(&mut python(&format!("{release}/signatures.py"))).await, "ok\n");
    }
}

#[tokio::test]
async fn the_http_back_ends_work() {
    for release in ["6aee268", "f04dab1a", "bccc726c", "022eca23", "c6b93d70", "37bc7243"] {
        // Set no timeout here. The Python script has its own, so that it always stops the server that it starts.
        let mut python = python(&format!("{release}/backend.py"));
        let directory = new_directory();
        assert_eq!(output(python.arg(binary()).current_dir(&directory)).await, "ok\n");
    }
}

#[tokio::test]
async fn the_typescript_programs_compile_and_work() {
    for release in ["4d150c8", "6aee268", "f04dab1a"] {
        // Create the test project inside the directory where the npm package is installed, so that it can import the
        // package.
        let project =
            tempfile::tempdir_in(packaged::folder()).expect("the step `packaged` has run");
        compile(project.path(), release, &["program.ts"], &[]).await;
        run(project.path(), release, "program.js", &[]).await;
        if release == "f04dab1a" {
            // The same program as a tab that has stayed open during an upgrade.
            install_bundle(release, &project.path().join("node_modules").join(CURRENT));
            run(project.path(), release, "program.js", &[]).await;
        }
    }
}

#[tokio::test]
async fn the_react_applications_compile_and_work() {
    for release in ["6aee268", "f04dab1a"] {
        let project = project_with_peer_dependencies();
        compile(project.path(), release, &["app.tsx"], &[]).await;
        run(project.path(), release, "render.mjs", &[]).await;
    }
}

#[tokio::test]
async fn the_yjs_editor_compiles_and_works() {
    let project = project_with_peer_dependencies();
    compile(project.path(), "f04dab1a", &["editor.ts"], &[]).await;
    run(project.path(), "f04dab1a", "editor.js", &[]).await;
}

#[tokio::test]
async fn the_programs_of_bccc726c_work_with_released_packages_and_the_current_one() {
    let project = project_of_bccc726c(&["program.ts", "backend.ts", "app.tsx"]).await;
    run(project.path(), "bccc726c", "render.mjs", &[]).await;
    for package in PACKAGED.into_iter().chain([CURRENT]) {
        for program in ["program.js", "backend.js"] {
            run(project.path(), "bccc726c", program, &[package]).await;
        }
    }
}

#[tokio::test]
async fn the_editor_of_bccc726c_works_between_released_packages_and_the_current_one() {
    let project = project_of_bccc726c(&["editor.ts"]).await;
    run_in_pairs(project.path(), "bccc726c", "editor.js", &PACKAGED).await;
}

#[tokio::test]
async fn the_ai_chat_of_bccc726c_works_between_released_packages_and_the_current_one() {
    let project = project_of_bccc726c(&["chat.ts"]).await;
    run_in_pairs(project.path(), "bccc726c", "chat.js", &PACKAGED).await;
}

/// Compiles these programs, and installs all released packages beside them.
async fn project_of_bccc726c(programs: &[&str]) -> TempDir {
    let project = project_with_peer_dependencies();
    let files = [&["check.ts"], programs].concat();
    // The declarations of the AI SDK need those of Node.js, which are not installed.
    compile(project.path(), "bccc726c", &files, &["--skipLibCheck"]).await;
    for package in PACKAGED {
        install_package(package, project.path());
    }
    project
}

#[tokio::test]
async fn the_programs_of_022eca23_work_with_its_package_and_the_current_one() {
    check_chat_programs("022eca23", &[]).await;
}

#[tokio::test]
async fn the_programs_of_c6b93d70_work_with_its_package_and_the_current_one() {
    check_chat_programs("c6b93d70", &[]).await;
}

#[tokio::test]
async fn the_programs_of_37bc7243_work_with_its_package_and_the_current_one() {
    check_chat_programs("37bc7243", &["types.ts"]).await;
}

/// Runs the TypeScript programs of a release from 022eca23 on.
async fn check_chat_programs(release: &str, only_compiled: &[&str]) {
    let directory = project_with_peer_dependencies();
    let project = directory.path();
    let files = ["check.ts", "program.ts", "backend.ts", "adapter.ts", "app.tsx"];
    compile(project, release, &[&files[..], only_compiled].concat(), &["--skipLibCheck"]).await;
    install_package(release, project);

    run(project, release, "render.mjs", &[]).await;
    for package in [CURRENT, release] {
        for program in ["program.js", "backend.js"] {
            run(project, release, program, &[package]).await;
        }
    }
    run_in_pairs(project, release, "adapter.js", &[release]).await;
}

/// This program declares `AppTypes`, which would apply to any other program in its project.
#[tokio::test]
async fn the_react_native_program_compiles_and_works() {
    let project = project_with_peer_dependencies();
    compile(project.path(), "bccc726c", &["check.ts", "native.ts"], &[]).await;
    run(project.path(), "bccc726c", "native.js", &[]).await;
}

/// Creates a project inside the directory where React, Yjs and the AI SDK are installed, so that both the project and
/// its copy of the npm package can import them.
fn project_with_peer_dependencies() -> TempDir {
    let project = tempfile::tempdir_in(path("target/tools/javascript"))
        .expect("the step `javascript` has run");
    copy(&path("target/npm/rollcall-client"), &project.path().join("node_modules").join(CURRENT));
    fs::write(project.path().join("package.json"), MODULE).expect("writable");
    fs::write(project.path().join("render.mjs"), include_str!("render.mjs")).expect("writable");
    project
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("writable");
    for entry in fs::read_dir(from).expect("the package was built") {
        let entry = entry.expect("readable");
        if entry.path().is_dir() {
            copy(&entry.path(), &to.join(entry.file_name()));
        } else {
            fs::copy(entry.path(), to.join(entry.file_name())).expect("writable");
        }
    }
}

fn install_package(release: &str, project: &Path) {
    let package = project.join("node_modules").join(release);
    install_bundle(release, &package);
    lay_out(&path(&format!("tests/releases/{release}/javascript")), &package);
}

/// Writes an npm package whose main entry is the release's browser bundle. Any other module is an entry too.
fn install_bundle(release: &str, package: &Path) {
    let manifest = r#"{
        "type": "module",
        "exports": { ".": "./index.js", "./socket.io": "./socket_io.js", "./*": "./*.js" }
    }"#;
    lay_out(&path("client-wasm/released").join(release), package);
    fs::write(package.join("package.json"), manifest).expect("writable");
    fs::write(package.join("index.js"), include_str!("bundle.mjs")).expect("writable");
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

#[tokio::test]
async fn a_released_client_drops_the_messages_of_an_erased_room() {
    let project = new_directory();
    install_bundle("022eca23", project.path());
    fs::write(project.path().join("room.mjs"), include_str!("erased_room.mjs")).expect("writable");
    let server = Server::start();
    let mut node = node(project.path());
    node.args(["room.mjs", &server.url(), &rollcall_tests::http::operator_key(&server).await]);
    assert_eq!(within("the program", output(&mut node)).await, "ok\n");
}

/// Starts a server with the configuration that the release's programs expect.
fn server_for(release: &str) -> Server {
    let read = |file| fs::read_to_string(path(&format!("tests/releases/{release}/{file}")));
    let Ok(config) = read("rollcall.toml") else { return Server::start() };
    Server::with_auth(&config, &[("secret.txt", &read("secret.txt").unwrap_or_default())], &[])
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

async fn compile(project: &Path, release: &str, files: &[&str], flags: &[&str]) {
    for file in files {
        fs::copy(path(&format!("tests/releases/{release}/{file}")), project.join(file))
            .expect("writable");
    }
    let tsc = path("target/tools/javascript/node_modules/typescript/bin/tsc");
    let options =
        "--strict --skipDefaultLibCheck --target es2022 --module nodenext --jsx react-jsx"
            .split(' ');
    output(node(project).arg(tsc).args(options).args(flags).args(files)).await;
}

async fn run(project: &Path, release: &str, file: &str, packages: &[&str]) {
    let (server, mut node) = (server_for(release), node(project));
    node.args([file, &server.url()]).args(packages);
    assert_eq!(within(&format!("{file} {packages:?}"), output(&mut node)).await, "ok\n");
}

/// Runs a program that takes two packages: the current one twice, and beside each of `released` in both orders.
async fn run_in_pairs(project: &Path, release: &str, file: &str, released: &[&str]) {
    let mixed = released.iter().flat_map(|&package| [[CURRENT, package], [package, CURRENT]]);
    // One at a time, because programs that compete for the CPU use up each other's timeout.
    for packages in mixed.chain([[CURRENT, CURRENT]]) {
        run(project, release, file, &packages).await;
    }
}

fn path(relative: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(relative)
}

async fn output(command: &mut Command) -> String {
    let output = command.kill_on_drop(true).output().await.expect("the program starts");
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).expect("UTF-8")
}
