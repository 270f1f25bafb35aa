//! The list of steps: their order, groups and prerequisites. Running them is the parent module's job.

use super::integration::{
    IN_BROWSERS, NOT_ON_GATEWAYS, ON_ETCD_ONLY, integration_test, on_gateways, skip_args,
};
use crate::dev::PACKAGES;
use crate::process::{Result, Task};
use crate::workspace::Workspace;
use crate::{
    dev, dist, example, javascript, lint, macos, npm, packaged, python, search, site, smoke, tools,
    types, web,
};
use Group::{Browser, Clients, Lint, Package, Quick, Search, Storage};

/// A set of `cargo xtask test` steps that can run as one CI job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Group {
    /// Unit, protocol, CLI and cluster tests, and a short simulation
    Quick,
    /// Linters, documentation, licences and the macOS check
    Lint,
    /// The simulator and the model checker
    Search,
    /// The release build and its packages
    Package,
    /// Disk faults, gateways and monitoring
    Storage,
    /// The Rust, JavaScript and Python clients
    Clients,
    /// Tests in Chromium
    Browser,
}

/// One step of `cargo xtask test`: a check, a test or a preparation.
pub(super) struct Step {
    pub(super) name: String,
    /// The step's test group. Without one, the step runs only as a prerequisite of another step.
    pub(super) group: Option<Group>,
    /// Earlier steps without which this one cannot run or would test something stale.
    pub(super) needs: Vec<&'static str>,
    /// The tools that this test step installs if they are missing. They are announced before the tests run.
    pub(super) installs: Option<&'static str>,
    /// If set, the test step runs in the background, alongside later steps, at this nice value (CPU priority).
    pub(super) background: Option<u8>,
    pub(super) action: Box<dyn Fn(&Workspace) -> Result + Sync>,
}

impl Step {
    /// Runs this CPU-bound test step in the background, while other tests mostly wait for servers. If the step
    /// compiles in the `dev` profile, later steps wait for cargo's lock on the build directory.
    pub(super) fn in_background(self, nice: u8) -> Self {
        Self { background: Some(nice), ..self }
    }

    fn installing(self, what: &'static str) -> Self {
        Self { installs: Some(what), ..self }
    }
}

/// The nice value (CPU priority) of single-core background test steps. At a lower priority they would be the last
/// to finish.
const LOW: u8 = 10;
/// The nice value (CPU priority) of background test steps that can use all cores whenever they are free.
const LOWEST: u8 = 19;

/// The cargo flags that select the packages of [`PACKAGES`] and also the benchmarks.
const WITH_BENCH: &str = "--workspace --exclude xtask --exclude rollcall-client-wasm \
    --no-default-features --features test-support";

/// All steps of `cargo xtask test`, in order.
pub(super) fn plan(workspace: &Workspace) -> Vec<Step> {
    let mut steps = Vec::from(searches().map(|step| step.in_background(LOWEST)));
    steps.extend(installations());
    steps.push(call(Quick, "web", &["wasm target"], web::run));
    steps.push(
        call(Package, "dist", &["make", "web", "systemd", "flit"], dist::check::debian)
            .installing("cargo-deb (in target/tools)")
            .in_background(LOW),
    );
    steps.extend(builds(workspace));
    let on_debug_build = workspace.tests.iter().filter(|name| *name != "packages");
    let mut tests: Vec<_> = on_debug_build.map(|name| integration(name)).collect();
    tests.sort_by_key(|step| step.group.map(|group| group as u8));
    steps.extend(tests);
    steps.extend(with_gateways(workspace));
    steps.push(call(Clients, "dev smoke", &["web"], smoke::run));
    // Linters lock the `dev` build directory, so start them late. By then the release build needs only one core.
    steps.extend(lints().into_iter().map(|step| step.in_background(LOW)));
    // Rerun the `wire` tests on the release build. It is the only build with jemalloc, on which the memory limits
    // depend.
    steps.push(call(Package, "wire on release", &["build"], |workspace| {
        dev::build_release(workspace)?;
        integration_test(workspace, "wire")
            .env("ROLLCALL_BIN", workspace.binary("release").display().to_string())
            .run(&workspace.root)
    }));
    let needs = ["build", "chromium", "flit", "javascript", "pipx", "systemd", "virtualenv"];
    steps.push(call(Package, "test packages", &needs, test_packages));
    steps
}

/// Installs and runs the packages of the release build. They get their own directory, because the `dist` step may
/// still be writing to `target/dist`.
fn test_packages(workspace: &Workspace) -> Result {
    dev::build_release(workspace)?;
    let packages = workspace.root.join("target/packages");
    dist::pack(workspace, &workspace.binary("release"), &packages)?;
    integration_test(workspace, "packages")
        .env("ROLLCALL_PACKAGES", packages.display().to_string())
        .run(&workspace.root)
}

fn installations() -> Vec<Step> {
    let install = |name, what, needs, function: fn(&Workspace) -> Result| Step {
        group: None,
        ..call(Quick, name, needs, function).installing(what)
    };
    vec![
        install("make", "gcc, make (apt-get, as root)", &[], tools::make),
        install("wasm target", "the wasm32 target (rustup)", &[], tools::wasm_target),
        install("chromium", "chromium, chromium-driver (apt-get, as root)", &[], tools::chromium),
        install("curl", "curl (apt-get, as root)", &[], tools::curl),
        install("node", "nodejs, npm (apt-get, as root)", &[], tools::node),
        install("strace", "strace, util-linux, mount (apt-get, as root)", &[], tools::strace),
        install("etcd", "etcd-server (apt-get, as root)", &[], tools::etcd),
        install("postgresql", "postgresql (apt-get, as root)", &[], tools::postgresql),
        install("pgbouncer", "pgbouncer, openssl (apt-get, as root)", &[], tools::pgbouncer),
        install("nats", "nats-server (apt-get, as root)", &[], tools::nats),
        install("seaweedfs", "SeaweedFS (micromamba, in target/tools)", &[], tools::seaweedfs),
        install("nginx", "nginx (apt-get, as root)", &[], tools::nginx),
        install("proxies", "caddy, haproxy (apt-get, as root)", &[], tools::proxies),
        install(
            "generator",
            "openapi-python-client from PyPI (in target/tools)",
            &[],
            tools::generator,
        ),
        install("go", "golang-go (apt-get, as root)", &[], tools::go),
        install("php", "php-cli (apt-get, as root)", &[], tools::php),
        install("prometheus", "prometheus (apt-get, as root)", &[], tools::prometheus),
        install("systemd", "systemd, for systemd-analyze (apt-get, as root)", &[], tools::systemd),
        install(
            "javascript",
            "the npm packages of xtask/package.json (in target/tools)",
            &["node"],
            javascript::install,
        ),
        install("editors", "editors (in target/tools)", &["node"], javascript::install_editors),
        install(
            "virtualenv",
            "python3-venv (apt-get, as root); websockets and linters from PyPI (in target/tools)",
            &[],
            |workspace| tools::python(workspace).map(drop),
        ),
        install(
            "schemathesis",
            "schemathesis from PyPI (in target/tools)",
            &[],
            tools::schemathesis,
        ),
        install("namespaces", "iproute2, util-linux (apt-get, as root)", &[], tools::namespaces),
        install("pipx", "pipx from PyPI (in target/tools)", &[], tools::pipx),
        install("flit", "flit_core from PyPI (in target/tools)", &[], |workspace| {
            tools::flit(workspace).map(drop)
        }),
        install("cargo-deny", "cargo-deny (in target/tools)", &[], tools::cargo_deny),
    ]
}

fn searches() -> [Step; 3] {
    [
        call(Search, "simulation", &[], |it| search::check_seeds(&it.root, &it.target)),
        task(Search, "checker", &[], search::test("exhaustive")),
        task(Search, "planted faults of simulation and checker", &[], search::test("planted")),
    ]
}

fn builds(workspace: &Workspace) -> Vec<Step> {
    let binary = workspace.binary("debug");
    let simulate = Task::new(binary.with_file_name("simulate").display().to_string());
    let cargo = |command: &str| {
        Task::words(&format!("cargo {command} {PACKAGES}"))
            .env("ROLLCALL_BIN", binary.display().to_string())
    };
    let planted = "test every_planted_fault --lib --features faults";
    let bench_units = format!("cargo test --locked {WITH_BENCH} --bin figures --bin compare");
    vec![
        task(Quick, "fmt", &[], Task::words("cargo fmt --all --check")),
        task(Quick, "build", &["make", "web"], cargo("build --lib --bins --examples --tests")),
        task(Quick, "units", &["build"], cargo("test --no-fail-fast --lib --bins --examples"))
            .in_background(LOW),
        task(Search, "planted faults of the server", &["make"], cargo(planted)),
        task(Quick, "short simulation", &["build"], simulate.args(["--seeds", "100"]))
            .in_background(LOW),
        task(Clients, "doc tests", &["build"], cargo("test --doc")),
        call(Clients, "client size", &["wasm target"], web::report_size),
        call(Clients, "npm", &["wasm target"], npm::run),
        call(Clients, "types", &["javascript", "npm"], types::run),
        call(Clients, "packaged", &["javascript", "npm"], packaged::run),
        call(Clients, "metro", &["packaged"], packaged::metro),
        call(Browser, "examples", &["node", "npm", "flit"], example::build_all)
            .installing("the dependencies of the examples from npm and PyPI (in target)"),
        call(Clients, "python", &["virtualenv"], python::run),
        task(Lint, "bench units", &["make", "web"], Task::words(&bench_units)),
        task(Lint, "xtask", &[], Task::words("cargo test --locked --package xtask")),
    ]
}

fn lints() -> Vec<Step> {
    // Disable incremental compilation: in a one-off run, writing its cache takes more time than it saves.
    let cargo = |line: &str| Task::words(&format!("cargo {line}")).env("CARGO_INCREMENTAL", "0");
    let clippy = |what: &str| cargo(&format!("clippy --locked {what} -- -D warnings"));
    let wasm = web::cargo("clippy --package rollcall-shared").args(["--", "-D", "warnings"]);
    let docs = |task: Task| task.arg("--no-deps").env("RUSTDOCFLAGS", "-D warnings");
    // Run clippy with the fault injection feature enabled. The `macos` test step covers the code with that feature
    // disabled.
    let packages = format!("{WITH_BENCH} --features faults");
    vec![
        task(Lint, "clippy", &["make"], clippy(&format!("{packages} --all-targets"))),
        task(Lint, "clippy xtask", &[], clippy("--package xtask --all-targets")),
        task(Lint, "clippy wasm", &["wasm target"], wasm),
        call(Lint, "macos", &[], macos::run)
            .installing("the macOS target (rustup); Zig from PyPI (in target/tools)"),
        task(Lint, "docs", &["make"], docs(cargo(&format!("doc --locked {packages}")))),
        task(Lint, "docs wasm", &["wasm target"], docs(web::cargo("doc"))),
        call(Lint, "lint python", &["virtualenv"], lint::python),
        call(Lint, "lint javascript", &["javascript", "web", "npm"], lint::javascript),
        call(Lint, "deployment files", &["virtualenv"], dist::check::files)
            .installing("actionlint (in target/tools)"),
        call(Lint, "licences", &["cargo-deny"], tools::check_dependencies),
        call(Lint, "site", &[], site::run).installing("mdBook (in target/tools)"),
    ]
}

fn integration(name: &str) -> Step {
    let (group, needs): (_, &[_]) = match name {
        "browser_apps" => (
            Browser,
            &["chromium", "javascript", "editors", "examples", "virtualenv", "postgresql"],
        ),
        "end_to_end" => (Browser, &["chromium", "packaged", "nginx"]),
        "http_clients" => {
            (Browser, &["chromium", "nginx", "proxies", "schemathesis", "javascript", "generator"])
        }
        "pusher" => (
            Browser,
            &["chromium", "javascript", "virtualenv", "nginx", "php", "etcd", "postgresql"],
        ),
        "samples" => (Browser, &["chromium", "curl", "python", "nginx"]),
        "backend" => (Clients, &["javascript", "npm", "virtualenv", "go", "php"]),
        "clients" | "short" => (Clients, &[]),
        "identity" => (Clients, &["virtualenv", "javascript"]),
        "npm" => (Clients, &["metro"]),
        "python" => (Clients, &["python"]),
        "client_compatibility" => (Clients, &["virtualenv", "packaged"]),
        "scenarios" => (Clients, &["virtualenv", "metro", "nginx"]),
        "gateways" | "log" => (Storage, &["etcd", "postgresql", "pgbouncer", "nats"]),
        "prometheus" => (Storage, &["etcd", "prometheus", "strace"]),
        "pods" => (Storage, &["namespaces", "postgresql", "nats"]),
        "archive" => (Storage, &["etcd", "seaweedfs", "strace", "javascript", "npm"]),
        "durability" => (Storage, &["strace"]),
        _ => (Quick, &[]),
    };
    let target = name.to_owned();
    call(group, &format!("test {name}"), &[&["build"], needs].concat(), move |workspace| {
        let lacks_s3 = target == "archive" && !tools::has_seaweedfs(workspace);
        let skipped = lacks_s3.then_some(["--", "--skip", "s3::"]);
        integration_test(workspace, &target)
            .args(skipped.into_iter().flatten())
            .run(&workspace.root)
    })
}

/// The steps that rerun the tests of client-visible behavior on gateways.
fn with_gateways(workspace: &Workspace) -> [Step; 3] {
    let not_on_gateways = skip_args(NOT_ON_GATEWAYS.map(|(name, _)| name));
    let not_on_postgres = [&not_on_gateways[..], &skip_args(ON_ETCD_ONLY)].concat();
    [
        task(
            Storage,
            "on gateways",
            &["build", "etcd"],
            on_gateways(workspace, "etcd", &["wire", "clients"], &not_on_gateways),
        ),
        task(
            Browser,
            "pages on gateways",
            &["build", "etcd", "chromium", "packaged"],
            on_gateways(workspace, "etcd", &["end_to_end"], &IN_BROWSERS),
        ),
        task(
            Storage,
            "on gateways to PostgreSQL",
            &["build", "postgresql"],
            on_gateways(workspace, "postgres", &["wire", "clients"], &not_on_postgres),
        ),
    ]
}

fn task(group: Group, name: &str, needs: &[&'static str], task: Task) -> Step {
    call(group, name, needs, move |workspace| task.run(&workspace.root))
}

pub(super) fn call(
    group: Group,
    name: &str,
    needs: &[&'static str],
    action: impl Fn(&Workspace) -> Result + Sync + 'static,
) -> Step {
    Step {
        name: name.to_owned(),
        group: Some(group),
        needs: needs.to_vec(),
        installs: None,
        background: None,
        action: Box::new(action),
    }
}
