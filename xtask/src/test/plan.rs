//! The list of steps: their order, groups, lanes and prerequisites.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::build::{Build, Scope};
use super::ci;
use super::gateways::{self, ETCD, POSTGRES};
use super::step::Group::{self, Browser, Clients, Lint, Package, Quick, Search, Storage};
use super::step::{Action, Lane, Step, call, task, tests};
use super::suite::{Server, Suite, UNITS};
use crate::example::Example;
use crate::process::{Result, Task};
use crate::workspace::Workspace;
use crate::yew_chat::{self, YewChat};
use crate::{
    containers, cross, dev, dist, example, javascript, lint, machine, npm, packaged, python,
    search, site, smoke, tools, types, web,
};

/// The steps that are left out when the optimized build is tested, because other steps then cover
/// them: `simulation` includes the seeds of the short simulation, and `test wire` already runs on
/// the optimized server.
const DEVELOPMENT_ONLY: [&str; 3] = ["build simulator", "short simulation", "wire on release"];

/// The cargo profile of the server that is shipped.
pub(super) const SHIPPED: &str = "release";

/// All steps of `cargo xtask test`, in order. `profile` is the cargo profile of the packages.
pub(super) fn plan(workspace: &Workspace, profile: &'static str, scope: Scope) -> Vec<Step> {
    let build = scope.build();
    let is_optimized = build == Build::Optimized;
    let optimized = Server::optimized(profile, scope);
    let server = if is_optimized || profile == SHIPPED { optimized } else { Server::UNOPTIMIZED };

    let mut steps = installations();
    steps.extend(container_tools());
    steps.extend(builds(profile, build).map(|step| step.on(Lane::Build)));
    steps.extend(searches(workspace, scope).map(|step| step.on(Lane::Search)));
    steps.extend(client_packages().map(|step| step.on(Lane::Tools)));
    let dist = move |workspace: &Workspace| dist::check::debian(workspace, profile);
    let needs = [optimized.step, "node", "systemd", "flit", "cargo-deb", "cargo-bundle-licenses"];
    steps.push(call(Package, "dist", &needs, dist).on(Lane::Package));
    let needs = ["dist", "debian image"];
    // Beside the suites, the emulator would get so little CPU time that a boot looks like a hang.
    steps.push(call(Package, "virtual machine", &needs, machine::run).on(Lane::Suites).slow());
    steps.push(call(Package, "crates", &[], dist::check::crates));
    steps.extend(checks(workspace));
    steps.extend(deployments(workspace, server));
    steps
        .extend(suites(workspace, optimized, server).into_iter().map(|step| step.on(Lane::Suites)));

    steps.retain(|step| !(is_optimized && DEVELOPMENT_ONLY.contains(&&*step.name)));
    if scope == Scope::Ci {
        ci::restrict(&mut steps);
    }
    steps
}

/// Makes the step `build` compile the test targets of these steps, in one run of cargo.
pub(super) fn build_for(steps: &mut [Step], build: Build) {
    let targets: BTreeSet<_> =
        steps.iter().flat_map(Step::suites).flat_map(Suite::targets).collect();
    let targets = targets.into_iter().collect::<Vec<_>>().join(" ");
    if let Some(step) = steps.iter_mut().find(|step| step.name == "build") {
        step.action = Action::Call(Box::new(move |workspace| build.compile(workspace, &targets)));
    }
}

/// Makes the step `optimized build` supply this server instead of building one.
pub(super) fn use_server(steps: &mut [Step], server: PathBuf) {
    if let Some(step) = steps.iter_mut().find(|step| step.name == "optimized build") {
        let install =
            move |workspace: &Workspace| dist::profile_guided::install(workspace, &server);
        step.action = Action::Call(Box::new(install));
    }
}

const OLDEST_POSTGRESQL: &str = "PostgreSQL 13 (micromamba, in target/tools)";
const OTHER_BROWSERS: &str =
    "firefox-esr, webkit2gtk-driver, xvfb (apt-get, as root); geckodriver (in target/tools)";
const DEBIAN_IMAGE: &str =
    "QEMU, socat, debootstrap (apt-get, as root); a Debian system and moto (in target)";

fn install(
    name: &str,
    what: &'static str,
    needs: &[&'static str],
    function: fn(&Workspace) -> Result,
) -> Step {
    Step { group: None, ..call(Quick, name, needs, function).on(Lane::Tools).installing(what) }
}

fn container_tools() -> [Step; 3] {
    let podman = "podman and its network tools (apt-get, as root); Docker Compose (micromamba)";
    let kubernetes = "the Kubernetes control plane and kubectl (micromamba, in target/tools)";
    [
        install("helm", "Helm (micromamba, in target/tools)", &[], tools::helm),
        install("podman", podman, &[], tools::podman),
        install("control plane", kubernetes, &[], tools::control_plane),
    ]
}

fn installations() -> Vec<Step> {
    vec![
        install("make", "gcc, make (apt-get, as root)", &[], tools::make),
        install("wasm target", "the wasm32 target (rustup)", &[], tools::wasm_target),
        install("nextest", "cargo-nextest (in target/tools)", &[], tools::nextest),
        install("chromium", "chromium, chromium-driver (apt-get, as root)", &[], tools::chromium),
        install("firefox and webkit", OTHER_BROWSERS, &[], tools::other_browsers),
        install("curl", "curl (apt-get, as root)", &[], tools::curl),
        install("node", "nodejs, npm (apt-get, as root)", &[], tools::node),
        install("strace", "strace, util-linux, mount (apt-get, as root)", &[], tools::strace),
        install("etcd", "etcd-server (apt-get, as root)", &[], tools::etcd),
        install("postgresql", "postgresql (apt-get, as root)", &[], tools::postgresql),
        install("postgresql 13", OLDEST_POSTGRESQL, &[], tools::oldest_postgresql),
        install("pgbouncer", "pgbouncer, openssl (apt-get, as root)", &[], tools::pgbouncer),
        install("nats", "nats-server (apt-get, as root)", &[], tools::nats),
        install("seaweedfs", "SeaweedFS (micromamba, in target/tools)", &[], tools::seaweedfs),
        install("dart", "the Dart SDK (micromamba, in target/tools)", &[], tools::dart),
        install("nginx", "nginx (apt-get, as root)", &[], tools::nginx),
        install("proxies", "caddy, haproxy (apt-get, as root; micromamba)", &[], tools::proxies),
        install("tinyproxy", "tinyproxy-bin (apt-get, as root)", &[], tools::tinyproxy),
        install(
            "generator",
            "Java, Go, validator.v2 (apt-get, as root); OpenAPI generators (in target/tools)",
            &[],
            tools::generator,
        ),
        install("go", "golang-go (apt-get, as root)", &[], tools::go),
        install("php", "php-cli (apt-get, as root)", &[], tools::php),
        install("action cable", "ruby-actioncable (apt-get, as root)", &[], tools::action_cable),
        install("prometheus", "prometheus (apt-get, as root)", &[], tools::prometheus),
        install("systemd", "systemd, for systemd-analyze (apt-get, as root)", &[], tools::systemd),
        install(
            "javascript",
            "the npm packages of xtask/package.json (in target/tools)",
            &["node"],
            javascript::install,
        )
        .writing(["target/tools/javascript/node_modules"]),
        install("editors", "editors (in target/tools)", &["node"], javascript::install_editors)
            .writing(["target/tools/editors/node_modules"]),
        install("azurite", "Azurite (in target/tools)", &["node"], javascript::install_azurite)
            .writing(["target/tools/azurite/node_modules"]),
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
        install("debian image", DEBIAN_IMAGE, &[], machine::image),
        install("pipx", "pipx from PyPI (in target/tools)", &[], tools::pipx),
        install("flit", "flit_core from PyPI (in target/tools)", &[], |workspace| {
            tools::flit(workspace).map(drop)
        }),
        install("cargo-deny", "cargo-deny (in target/tools)", &[], tools::cargo_deny),
        install("cargo-deb", "cargo-deb (in target/tools)", &[], tools::cargo_deb),
        install(
            "cargo-bundle-licenses",
            "cargo-bundle-licenses (in target/tools)",
            &[],
            tools::cargo_bundle_licenses,
        ),
    ]
}

/// The steps of the simulator and the model checker. They use the optimized build if the run has
/// one, and otherwise a build of their own without the server.
fn searches(workspace: &Workspace, scope: Scope) -> [Step; 3] {
    let build = scope.build();
    let cargo = |command| match build {
        Build::Optimized => build.cargo(workspace, command),
        // `cargo run` selects only one package, so it would recompile `replica` instead of reusing
        // the tests' build.
        Build::Development => search::cargo(command, &search::PACKAGES),
    };
    let (needs, simulate): (&[_], _) = if build == Build::Optimized {
        (&["web", "build"], build.program(workspace, "simulate"))
    } else {
        (&[], workspace.target.join("search/simulate"))
    };
    let compile = cargo("build").args(["--bin", "simulate"]);
    let test = |target| search::test(cargo("test"), target);
    let seeds = if scope == Scope::Ci { 1000 } else { 4000 };
    let checker = test("exhaustive").args((scope == Scope::Ci).then_some("--skip=slowest"));
    [
        call(Search, "simulation", needs, move |workspace| {
            compile.run(&workspace.root)?;
            search::check_seeds(&simulate, seeds).run(&workspace.root)
        }),
        task(Search, "checker", needs, checker),
        task(Search, "planted faults of simulation and checker", needs, test("planted")),
    ]
}

fn builds(profile: &'static str, build: Build) -> [Step; 12] {
    let xtask = lint::with_clippy(Task::words("cargo test --locked --package xtask"));
    let cargo = move |line| move |it: &Workspace| build.cargo(it, line).run(&it.root);
    let bench_units = move |it: &Workspace| {
        build.cargo_with_bench(it, "test --bin figures --bin compare").run(&it.root)
    };
    let optimized = move |it: &Workspace| match profile {
        SHIPPED => dist::profile_guided::build(it),
        _ => Build::Optimized.cargo(it, "build --bin rollcall").run(&it.root),
    };
    [
        call(Quick, "web", &["wasm target"], web::run).writing(["target/web/client/rollcall.js"]),
        task(Lint, "xtask tests and clippy", &["nextest"], xtask),
        call(Lint, "xtask on Windows", &[], cross::xtask_on_windows)
            .installing("the Windows target (rustup); Zig from PyPI (in target/tools)"),
        call(Lint, "macos", &["make"], cross::macos)
            .installing("the macOS target (rustup); Zig from PyPI (in target/tools)"),
        call(Lint, "tests on macOS", &["make"], cross::tests_on_macos)
            .installing("the macOS target (rustup); Zig from PyPI (in target/tools)"),
        call(Lint, "docs", &["make"], move |workspace| build.document(workspace)),
        call(Group::Server, "build simulator", &[], cargo("build --bin simulate")),
        // This step does not require `web`, because unit tests do not need it. If another step
        // does, `web` comes first in this lane anyway.
        Step { group: None, ..call(Quick, "build", &["make"], dev::build).slow() },
        call(Package, "optimized build", &["make", "web"], optimized).slow(),
        call(Lint, "clippy", &["make", "web"], move |workspace| build.lint(workspace)),
        call(Clients, "doc tests", &["make", "web"], cargo("test --doc")),
        call(Lint, "bench units", &["make", "web"], bench_units),
    ]
}

fn client_packages() -> [Step; 8] {
    [
        call(Clients, "npm", &["node", "web"], npm::run)
            .installing("polywasm and esbuild (in target/tools)")
            .writing(["target/npm/rollcall-client/package.json"]),
        call(Clients, "packaged", &["javascript", "npm"], packaged::run)
            .writing(["target/packaged/node_modules"]),
        call(Clients, "bundles", &["packaged"], packaged::bundles)
            .writing(["target/packaged/dist"]),
        call(Clients, "metro", &["packaged"], packaged::metro).writing(["target/packaged/hermes"]),
        call(Lint, "ai example types", &["javascript", "npm"], example::check_ai_chat)
            .writing([example::AI_PROJECT]),
        call(Browser, "examples", &["node", "npm", "flit"], example::build_all)
            .writing(example::outputs())
            .installing("the dependencies of the examples from npm and PyPI (in target)"),
        call(Browser, "dispatch example", &["node", "flit"], |it| Example::Dispatch.build(it))
            .installing("Django from PyPI, and htmx from npm (in target)"),
        call(Browser, "yew chat", &["wasm target"], |it| YewChat::default().run(it)),
    ]
}

fn checks(workspace: &Workspace) -> [Step; 13] {
    let wasm = |command| lint::with_clippy(web::cargo(command));
    let simulate = workspace.binary("debug").with_file_name("simulate").display().to_string();
    let simulate = Task::new(simulate).args(["--seeds", "100"]);
    [
        task(Lint, "fmt", &[], Task::words("cargo fmt --all --check")),
        call(Lint, "lint python", &["virtualenv"], lint::python),
        call(Lint, "deployment files", &["virtualenv", "node"], dist::check::files)
            .installing("actionlint (in target/tools)"),
        call(Lint, "licences", &["cargo-deny"], tools::check_dependencies),
        call(Lint, "site", &[], site::run).installing("mdBook (in target/tools)"),
        call(Clients, "client size", &["web"], web::report_size),
        call(Clients, "types", &["javascript", "npm"], types::run),
        call(Lint, "lint javascript", &["javascript", "web", "npm"], lint::javascript),
        call(Lint, "browser versions", &["javascript", "web"], lint::browser_versions),
        task(Group::Server, "short simulation", &["build simulator"], simulate),
        call(Lint, "clippy yew", &["wasm target"], yew_chat::lint),
        // These two lock the browser client's build directory, so they follow the steps that read
        // it.
        task(Lint, "clippy wasm", &["wasm target"], wasm("check --package rollcall-shared")),
        task(Lint, "docs wasm", &["wasm target"], lint::docs(wasm("doc"))),
    ]
}

/// The steps of `tests/containers`.
fn deployments(workspace: &Workspace, server: Server) -> [Step; 3] {
    let step = |name, tools: &[&'static str], run: fn(&Workspace, &Path) -> Result| {
        let binary = workspace.binary(server.directory);
        let needs = [&["web", server.step, "virtualenv"], tools].concat();
        call(Storage, name, &needs, move |workspace| run(workspace, &binary))
    };
    let services = ["namespaces", "postgresql", "nats", "seaweedfs"];
    let docker = [&services[..], &["podman"]].concat();
    let kubernetes = [&services[..], &["etcd", "helm", "control plane"]].concat();
    [
        step("chart", &["helm"], containers::chart),
        step("containers", &docker, containers::docker).on(Lane::Suites),
        step("kubernetes", &kubernetes, containers::kubernetes).on(Lane::Suites),
    ]
}

/// The integration tests with their groups and prerequisites. One that is not listed needs only the
/// server.
const SUITES: &[(&str, Group, &[&str])] = &[
    ("basics", Quick, &[]),
    ("tidy", Quick, &[]),
    ("end_to_end", Browser, &["chromium", "packaged", "bundles", "nginx"]),
    (
        "browser_apps",
        Browser,
        &[
            "chromium",
            "javascript",
            "editors",
            "npm",
            "ai example types",
            "examples",
            "yew chat",
            "virtualenv",
            "postgresql",
            "nginx",
        ],
    ),
    (
        "elements",
        Browser,
        &["chromium", "javascript", "postgresql", "dispatch example", "action cable"],
    ),
    (
        "http_clients",
        Browser,
        &["chromium", "nginx", "proxies", "schemathesis", "javascript", "generator"],
    ),
    ("browser_engines", Browser, &["chromium", "firefox and webkit", "nginx"]),
    ("dart_web", Browser, &["chromium", "dart"]),
    ("samples", Browser, &["chromium", "curl", "virtualenv", "nginx", "prometheus"]),
    (
        "pusher",
        Browser,
        &["chromium", "javascript", "virtualenv", "nginx", "php", "etcd", "postgresql"],
    ),
    ("backend", Clients, &["javascript", "npm", "virtualenv", "go", "php"]),
    ("npm", Clients, &["packaged", "bundles", "metro"]),
    ("client_compatibility", Clients, &["virtualenv", "packaged"]),
    ("short", Clients, &[]),
    ("scenarios", Clients, &["virtualenv", "packaged", "metro", "nginx"]),
    ("identity", Clients, &["virtualenv", "javascript"]),
    ("python", Clients, &["virtualenv", "tinyproxy"]),
    ("clients", Clients, &["dart"]),
    (
        "archive",
        Storage,
        &["etcd", "postgresql", "seaweedfs", "azurite", "strace", "javascript", "npm"],
    ),
    ("pods", Storage, &["namespaces", "postgresql", "nats", "strace"]),
    ("prometheus", Storage, &["etcd", "prometheus", "strace"]),
    ("durability", Storage, &["strace"]),
    ("log", Storage, &["etcd", "postgresql", "pgbouncer", "nats"]),
    (
        "gateways",
        Storage,
        &["etcd", "postgresql", "postgresql 13", "pgbouncer", "nats", "seaweedfs"],
    ),
    ("packages", Package, &["dist", "chromium", "javascript", "pipx", "virtualenv"]),
];

/// The steps that run in real time. Those with the most prerequisites come last.
fn suites(workspace: &Workspace, optimized: Server, server: Server) -> Vec<Step> {
    let binary = (server != Server::UNOPTIMIZED).then(|| workspace.binary(server.directory));
    let smoke = move |workspace: &Workspace| smoke::run(workspace, binary.as_deref());
    let mut steps = vec![
        call(Clients, "python units", &["virtualenv"], python::run),
        call(Clients, "dev smoke", &["web", server.step], smoke),
        tests(Package, "wire on release", &[], optimized, suite(workspace, "wire", optimized)),
    ];
    steps.extend(on_gateways(workspace, server));
    steps.extend(units(server));
    steps.extend(workspace.tests.keys().map(|name| integration(workspace, name, server)));
    steps
}

fn units(server: Server) -> [Step; 2] {
    const PLANTED: &str = "service::shard::tests::costs::every_planted_fault";
    let others = Suite { skipped: vec![PLANTED], ..Suite::all(UNITS) };
    let planted = Suite { prefixes: vec![PLANTED], ..Suite::all(UNITS) };
    [
        tests(Quick, UNITS, &[], server, others),
        tests(Search, "planted faults of the server", &[], server, planted),
    ]
}

fn integration(workspace: &Workspace, name: &str, server: Server) -> Step {
    let listed = SUITES.iter().find(|(suite, ..)| *suite == name);
    let &(_, group, needs) = listed.unwrap_or(&("", Group::Server, &[]));
    tests(group, &format!("test {name}"), needs, server, suite(workspace, name, server))
}

fn suite(workspace: &Workspace, name: &str, server: Server) -> Suite {
    let mut suite = Suite::integration(workspace, name);
    if name == "wire" && server == Server::UNOPTIMIZED {
        suite.skipped.extend(ON_RELEASE_ONLY);
    }
    // These tests step the server's clock through the feature `faults`, which is not shipped.
    if name == "archive" && server.directory == SHIPPED {
        suite.skipped.push("clocks::");
    }
    suite
}

/// The `wire` tests that measure a server's memory. That depends on the allocator, so only the
/// optimized build runs them.
const ON_RELEASE_ONLY: [&str; 4] = [
    "bad_input::flood_of_bad_input_leaks_no_memory",
    "limits::idle_connection_uses_little_memory",
    "memory::a_member_keeps_at_most",
    "memory::tls_adds_only",
];

fn on_gateways(workspace: &Workspace, server: Server) -> [Step; 5] {
    let step = |group, name, store, needs: &[&'static str]| {
        let suite = gateways::restrict(suite(workspace, name, server));
        let server = Server { store: Some(store), ..server };
        tests(group, &format!("{name} on gateways to {store}"), needs, server, suite)
    };
    [
        step(Storage, "wire", POSTGRES, &["postgresql"]),
        step(Storage, "clients", POSTGRES, &["postgresql", "dart"]),
        step(Storage, "wire", ETCD, &["etcd"]),
        step(Storage, "clients", ETCD, &["etcd", "dart"]),
        step(Browser, "end_to_end", ETCD, &["etcd", "chromium", "packaged"]),
    ]
}
