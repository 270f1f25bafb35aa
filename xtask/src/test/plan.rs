//! The list of steps: their order, groups, lanes and prerequisites.

use std::collections::BTreeSet;

use super::integration::{
    IN_BROWSERS, NOT_ON_GATEWAYS, ON_ETCD_ONLY, ON_RELEASE_ONLY, Server, cargo, integration_test,
    on_gateways, skip_args,
};
use super::step::Group::{self, Browser, Clients, Lint, Package, Quick, Search, Storage};
use super::step::{Lane, Step, call, task};
use crate::process::{Result, Task};
use crate::workspace::Workspace;
use crate::{
    cross, dev, dist, example, javascript, lint, npm, packaged, python, search, site, smoke, tools,
    types, web,
};

/// The cargo flags that select the packages of [`dev::PACKAGES`] and also the benchmarks.
const WITH_BENCH: &str = "--locked --workspace --exclude xtask --exclude rollcall-client-wasm \
    --no-default-features --features faults,test-support";

/// The steps that only a group or a filter selects. `simulation` repeats the seeds of the short one. The checks for other
/// systems compile every dependency once more, and test nothing that runs on Linux.
const NOT_IN_ALL: [&str; 4] = ["build simulator", "short simulation", "macos", "xtask on Windows"];

/// All steps of `cargo xtask test`, in order. `profile` is the cargo profile of the packages. Other steps share that
/// build only if `is_all`, because compiling it takes longer than it saves in any one suite.
pub(super) fn plan(workspace: &Workspace, profile: &'static str, is_all: bool) -> Vec<Step> {
    let optimized = Server::optimized(profile);
    let shared = if is_all { optimized } else { Server::UNOPTIMIZED };
    let mut steps = installations();
    steps.extend(searches().map(|step| step.on(Lane::Search)));
    steps.extend(builds(profile).map(|step| step.on(Lane::Build)));
    steps.extend(client_packages().map(|step| step.on(Lane::Tools)));
    let dist = move |workspace: &Workspace| dist::check::debian(workspace, profile);
    steps.push(
        call(Package, "dist", &[optimized.step, "systemd", "flit"], dist)
            .on(Lane::Package)
            .installing("cargo-deb (in target/tools)"),
    );
    steps.extend(checks(workspace));
    steps
        .extend(suites(workspace, optimized, shared).into_iter().map(|step| step.on(Lane::Suites)));
    steps.retain(|step| !(is_all && NOT_IN_ALL.contains(&&*step.name)));
    steps
}

/// Makes the step `build` compile the test targets of these steps and no others, in one run of cargo.
pub(super) fn build_for(steps: &mut [Step]) {
    let targets: BTreeSet<&str> =
        steps.iter().flat_map(|step| step.targets.iter().map(String::as_str)).collect();
    let targets = targets.into_iter().collect::<Vec<_>>().join(" ");
    let build = steps.iter_mut().find(|step| step.name == "build");
    let Some(build) = build.filter(|_| !targets.is_empty()) else { return };
    build.action = Box::new(move |workspace| {
        dev::build(workspace)?;
        cargo(workspace, &format!("test --no-run {targets}")).run(&workspace.root)
    });
}

fn installations() -> Vec<Step> {
    let install = |name, what, needs, function: fn(&Workspace) -> Result| Step {
        group: None,
        ..call(Quick, name, needs, function).on(Lane::Tools).installing(what)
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
        install("azurite", "Azurite (in target/tools)", &["node"], javascript::install_azurite),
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

fn builds(profile: &'static str) -> [Step; 11] {
    let linted = |line: &str| lint::with_clippy(Task::words(&format!("cargo {line}")));
    let bench_units = format!("cargo test {WITH_BENCH} --bin figures --bin compare");
    let doc_tests = |it: &Workspace| cargo(it, "test --doc").run(&it.root);
    let optimized = move |it: &Workspace| dev::build_optimized(it, profile);
    [
        call(Quick, "web", &["wasm target"], web::run),
        task(Lint, "xtask tests and clippy", &[], linted("test --locked --package xtask")),
        call(Lint, "xtask on Windows", &[], cross::xtask_on_windows)
            .installing("the Windows target (rustup); Zig from PyPI (in target/tools)"),
        // This includes the hooks for planted faults. The optimized build and `macos` cover the code without them.
        task(Lint, "clippy", &["make"], linted(&format!("check {WITH_BENCH} --all-targets"))),
        call(Lint, "macos", &[], cross::macos)
            .installing("the macOS target (rustup); Zig from PyPI (in target/tools)"),
        task(Lint, "docs", &["make"], docs(linted(&format!("doc {WITH_BENCH}")))),
        call(Clients, "doc tests", &["make", "web"], doc_tests),
        task(Lint, "bench units", &["make", "web"], Task::words(&bench_units)),
        call(Package, "optimized build", &["make", "web"], optimized),
        call(Quick, "build simulator", &[], |it| cargo(it, "build --bin simulate").run(&it.root)),
        Step { group: None, ..call(Quick, "build", &["make", "web"], dev::build) },
    ]
}

fn docs(task: Task) -> Task {
    task.arg("--no-deps").env("RUSTDOCFLAGS", "-D warnings")
}

fn client_packages() -> [Step; 5] {
    [
        call(Clients, "npm", &["web"], npm::run),
        call(Clients, "packaged", &["javascript", "npm"], packaged::run),
        call(Clients, "metro", &["packaged"], packaged::metro),
        call(Browser, "examples", &["node", "npm", "flit"], example::build_all)
            .installing("the dependencies of the examples from npm and PyPI (in target)"),
        call(Clients, "python", &["virtualenv"], python::run),
    ]
}

fn checks(workspace: &Workspace) -> [Step; 11] {
    let wasm = |command| lint::with_clippy(web::cargo(command));
    let simulate = workspace.binary("debug").with_file_name("simulate").display().to_string();
    let simulate = Task::new(simulate).args(["--seeds", "100"]);
    [
        task(Quick, "fmt", &[], Task::words("cargo fmt --all --check")),
        call(Lint, "lint python", &["virtualenv"], lint::python),
        call(Lint, "deployment files", &["virtualenv"], dist::check::files)
            .installing("actionlint (in target/tools)"),
        call(Lint, "licences", &["cargo-deny"], tools::check_dependencies),
        call(Lint, "site", &[], site::run).installing("mdBook (in target/tools)"),
        call(Clients, "client size", &["web"], web::report_size),
        call(Clients, "types", &["javascript", "npm"], types::run),
        call(Lint, "lint javascript", &["javascript", "web", "npm"], lint::javascript),
        task(Quick, "short simulation", &["build simulator"], simulate),
        // These two lock the browser client's build directory, so they follow the steps that read it.
        task(Lint, "clippy wasm", &["wasm target"], wasm("check --package rollcall-shared")),
        task(Lint, "docs wasm", &["wasm target"], docs(wasm("doc"))),
    ]
}

/// The integration tests that use much CPU, busiest first, each with its group and prerequisites.
const BUSY: &[(&str, Group, &[&str])] = &[
    ("end_to_end", Browser, &["chromium", "packaged", "nginx"]),
    (
        "browser_apps",
        Browser,
        &["chromium", "javascript", "editors", "examples", "virtualenv", "postgresql", "nginx"],
    ),
    (
        "http_clients",
        Browser,
        &["chromium", "nginx", "proxies", "schemathesis", "javascript", "generator"],
    ),
    ("samples", Browser, &["chromium", "curl", "python", "nginx"]),
    (
        "pusher",
        Browser,
        &["chromium", "javascript", "virtualenv", "nginx", "php", "etcd", "postgresql"],
    ),
    ("backend", Clients, &["javascript", "npm", "virtualenv", "go", "php"]),
    ("npm", Clients, &["metro"]),
    ("client_compatibility", Clients, &["virtualenv", "packaged"]),
    ("short", Clients, &[]),
];

/// The integration tests that mostly wait, with the least busy last. A test in neither list is a quick one.
const WAITING: &[(&str, Group, &[&str])] = &[
    ("scenarios", Clients, &["virtualenv", "metro", "nginx"]),
    ("identity", Clients, &["virtualenv", "javascript"]),
    ("python", Clients, &["python"]),
    ("clients", Clients, &[]),
    ("archive", Storage, &["etcd", "seaweedfs", "azurite", "strace", "javascript", "npm"]),
    ("pods", Storage, &["namespaces", "postgresql", "nats"]),
    ("prometheus", Storage, &["etcd", "prometheus", "strace"]),
    ("durability", Storage, &["strace"]),
    ("log", Storage, &["etcd", "postgresql", "pgbouncer", "nats"]),
    ("gateways", Storage, &["etcd", "postgresql", "pgbouncer", "nats", "seaweedfs"]),
    ("cluster", Quick, &[]),
];

/// The suites, from the busiest to the one that waits most. Those in the middle start last. The listed ones use the
/// `shared` server; the others always use the unoptimized one, which has debug assertions.
fn suites(workspace: &Workspace, optimized: Server, shared: Server) -> Vec<Step> {
    let listed = |list: &[(&'static str, Group, &[&'static str])]| -> Vec<Step> {
        list.iter().map(|&(name, group, needs)| integration(name, group, needs, shared)).collect()
    };
    let is_listed = |name: &str| BUSY.iter().chain(WAITING).any(|it| it.0 == name);
    let quick = workspace.tests.iter().filter(|name| !is_listed(name) && *name != "packages");
    let mut steps = listed(BUSY);
    steps.extend(units(workspace));
    steps.extend(with_gateways(workspace, shared));
    steps.push(call(Clients, "dev smoke", &["build"], smoke::run));
    steps.extend(on_packages(workspace, optimized, shared == optimized));
    steps.extend(quick.map(|name| integration(name, Quick, &[], Server::UNOPTIMIZED)));
    steps.extend(listed(WAITING));
    steps
}

fn units(workspace: &Workspace) -> [Step; 2] {
    const TARGETS: &str = "--lib --bin=rollcall";
    let units = cargo(workspace, &format!("test --no-fail-fast {TARGETS} --"));
    let planted = "every_planted_fault";
    [
        task(Quick, "units", &["build"], units.clone().args(["--skip", planted]))
            .with_targets(TARGETS),
        task(Search, "planted faults of the server", &["build"], units.arg(planted))
            .with_targets(TARGETS),
    ]
}

fn integration(name: &str, group: Group, needs: &[&'static str], server: Server) -> Step {
    let (target, needs_s3) = (name.to_owned(), needs.contains(&"seaweedfs"));
    let needs = [&["build", server.step], needs].concat();
    call(group, &format!("test {name}"), &needs, move |workspace| {
        let s3 = (needs_s3 && !tools::has_seaweedfs(workspace)).then_some("s3::");
        let memory = ON_RELEASE_ONLY.into_iter().filter(|_| target == "wire");
        let skipped = skip_args(memory.chain(s3));
        integration_test(workspace, &target, server).arg("--").args(skipped).run(&workspace.root)
    })
    .with_targets(&format!("--test={name}"))
}

/// The tests of the optimized build. It is the only one with jemalloc, on which the memory limits of `wire` depend.
/// If the gateways run on that build, only the `wire` tests that they skip remain.
fn on_packages(workspace: &Workspace, server: Server, is_on_gateways: bool) -> [Step; 2] {
    let filters = not_on_gateways().filter(|_| is_on_gateways);
    let wire = integration_test(workspace, "wire", server).arg("--").args(filters);
    let packages = workspace.root.join(dist::check::PACKAGES).display().to_string();
    let packages = integration_test(workspace, "packages", Server::UNOPTIMIZED)
        .env("ROLLCALL_PACKAGES", packages);
    let needs = ["build", "dist", "chromium", "javascript", "pipx", "virtualenv"];
    [
        task(Package, "wire on release", &["build", server.step], wire).with_targets("--test=wire"),
        task(Package, "test packages", &needs, packages).with_targets("--test=packages"),
    ]
}

fn not_on_gateways() -> impl Iterator<Item = &'static str> {
    NOT_ON_GATEWAYS.map(|(name, _)| name).into_iter().chain(ON_RELEASE_ONLY)
}

/// The steps that rerun the tests of client-visible behavior on gateways.
fn with_gateways(workspace: &Workspace, server: Server) -> [Step; 3] {
    let not_on_gateways = skip_args(not_on_gateways());
    let not_on_postgres = [&not_on_gateways[..], &skip_args(ON_ETCD_ONLY)].concat();
    [
        task(
            Storage,
            "on gateways",
            &["build", server.step, "etcd"],
            on_gateways(workspace, server, "etcd", &["wire", "clients"], &not_on_gateways),
        )
        .with_targets("--test=wire --test=clients"),
        task(
            Browser,
            "pages on gateways",
            &["build", server.step, "etcd", "chromium", "packaged"],
            on_gateways(workspace, server, "etcd", &["end_to_end"], &IN_BROWSERS),
        )
        .with_targets("--test=end_to_end"),
        task(
            Storage,
            "on gateways to PostgreSQL",
            &["build", server.step, "postgresql"],
            on_gateways(workspace, server, "postgres", &["wire", "clients"], &not_on_postgres),
        )
        .with_targets("--test=wire --test=clients"),
    ]
}
