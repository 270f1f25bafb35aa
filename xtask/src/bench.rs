//! `cargo xtask bench NAME`: builds the release server, installs the competitors and runs one of
//! the benchmarks in `bench`.

use std::path::PathBuf;
use std::process::ExitCode;

use crate::process::{Args, Result, Task};
use crate::workspace::Workspace;
use crate::{dev, dist, figures, npm, tools, web};

/// Run a benchmark
///
/// Except for `figures` and `compare --write`, ROLLCALL_BIN names a server to use instead of
/// building one. `compare --write` builds the server as `dist` does.
#[derive(clap::Subcommand)]
pub(crate) enum Bench {
    /// Compare Rollcall with Socket.IO, NATS, Centrifugo, Sockudo and Redis
    #[command(disable_help_flag = true)]
    Compare(Args),
    /// Measure storage cost and capacity
    #[command(disable_help_flag = true)]
    Figures(Args),
    /// Compare the Socket.IO adapter with the Redis adapter
    #[command(disable_help_flag = true)]
    Adapter(Args),
    /// Compare the JavaScript client's CPU time per message with Socket.IO's
    Client {
        /// Compare with the unpacked npm package of another version in this directory instead
        package: Option<PathBuf>,
    },
    /// Measure a crowd of users through faults
    #[command(disable_help_flag = true)]
    Crowd(Args),
    /// Measure clients' pauses when a server fails
    #[command(disable_help_flag = true)]
    Failover(Args),
    /// Compare the delay of chat messages, keystrokes and pointers
    #[command(disable_help_flag = true)]
    Latency(Args),
    /// Measure overloaded servers and reconnect storms
    #[command(disable_help_flag = true)]
    Overload(Args),
}

impl Bench {
    pub(crate) fn run(self, workspace: &Workspace) -> Result<ExitCode> {
        match self {
            Self::Compare(Args { args }) => compare(workspace, args),
            Self::Figures(Args { args }) => figures::run(workspace, args, &[]),
            Self::Adapter(Args { args }) => scripts(workspace, "socket_io", args),
            Self::Client { package } => client(workspace, package),
            Self::Crowd(Args { args }) => crowd(workspace, args),
            Self::Failover(Args { args }) => failover(workspace, args),
            Self::Latency(Args { args }) => scripts(workspace, "latency", args),
            Self::Overload(Args { args }) => overload(workspace, args),
        }
    }
}

/// The Rollcall binary that a benchmark measures.
#[derive(Debug, PartialEq, Eq)]
enum Server {
    Existing(PathBuf),
    Plain,
    Shipped,
}

impl Server {
    /// Chooses the Rollcall binary that the `compare` benchmark measures. With `--write`, the
    /// results are published, so the binary must be built like the one in the release packages.
    fn to_compare(args: &[String], named: Option<PathBuf>) -> Self {
        if args.iter().any(|arg| arg == "--write") {
            return Self::Shipped;
        }
        named.map_or(Self::Plain, Self::Existing)
    }

    fn path(&self, workspace: &Workspace) -> Result<PathBuf> {
        match self {
            Self::Existing(path) => Ok(std::path::absolute(path)?),
            Self::Plain | Self::Shipped => Ok(workspace.binary("release")),
        }
    }

    fn build(&self, workspace: &Workspace) -> Result {
        match self {
            Self::Existing(_) => Ok(()),
            Self::Plain => dev::build_release(workspace),
            Self::Shipped => dist::profile_guided::build(workspace),
        }
    }
}

fn compare(workspace: &Workspace, args: Vec<String>) -> Result<ExitCode> {
    let server = Server::to_compare(&args, std::env::var_os("ROLLCALL_BIN").map(PathBuf::from));
    let mut program = figures::comparison(&server.path(workspace)?);
    if !args.iter().any(|arg| ["--help", "-h", "--list"].contains(&arg.as_str())) {
        // Build the browser client first. The server embeds whichever build of that client is the
        // latest, and the `page-load` workload measures the embedded client.
        web::run(workspace)?;
        server.build(workspace)?;
        for server in ["redis-server", "nats-server", "etcd"] {
            // A failed installation is not fatal: the benchmark reports missing products and
            // measures the rest.
            tools::server(workspace, "the comparison", server)
                .unwrap_or_else(|error| eprintln!("note: {error}"));
        }
        tools::chromium(workspace).unwrap_or_else(|error| eprintln!("note: {error}"));
        match packages(workspace) {
            Ok(dir) => program = program.env("BENCH_PACKAGES", dir.display().to_string()),
            Err(error) => eprintln!("note: {error}"),
        }
        let path = std::env::var("PATH").unwrap_or_default();
        program = program.env("PATH", format!("{path}:{}", tools::SERVERS));
    }
    program.args(args).status(&workspace.root)
}

/// Runs the `crowd` benchmark. Only the program that simulates the users is optimized, so that the
/// rest shares the build of the tests.
fn crowd(workspace: &Workspace, args: Vec<String>) -> Result<ExitCode> {
    Task::words(&format!("cargo build {} --bin crowd", dev::WITH_BENCH)).run(&workspace.root)?;
    let program = |path| workspace.target.join(path).display().to_string();
    let crowd = Task::new(program("debug/crowd")).args(args.clone());
    if args.iter().any(|arg| ["--help", "-h"].contains(&arg.as_str())) {
        return crowd.status(&workspace.root);
    }

    Task::words("cargo build --locked --profile search --package rollcall-bench")
        .args(["--no-default-features", "--bin", "crowd_users"])
        .run(&workspace.root)?;
    tools::postgresql(workspace)?;
    let packages = competitors(workspace)?.join("node_modules");
    with_servers(workspace, crowd)?
        .env("BENCH_USERS_BIN", program("search/crowd_users"))
        .env("BENCH_PACKAGES", packages.display().to_string())
        .status(&workspace.root)
}

fn client(workspace: &Workspace, package: Option<PathBuf>) -> Result<ExitCode> {
    let package = package.map(std::path::absolute).transpose()?;
    scripts(workspace, "client", package.iter().map(|dir| dir.display().to_string()).collect())
}

fn failover(workspace: &Workspace, args: Vec<String>) -> Result<ExitCode> {
    tools::server(workspace, "the comparison", "nats-server")?;
    scripts(workspace, "failover", args)
}

fn overload(workspace: &Workspace, args: Vec<String>) -> Result<ExitCode> {
    tools::server(workspace, "the comparison", "nats-server")?;
    let node = node(workspace)?;
    packages(workspace)?;
    node.arg("bench/overload/main.mjs").args(args).status(&workspace.root)
}

/// Runs the Node.js benchmark in the directory `name` of `bench`.
fn scripts(workspace: &Workspace, name: &str, args: Vec<String>) -> Result<ExitCode> {
    let node = node(workspace)?;
    // The scripts import npm packages by name, so copy them next to the `node_modules` directory,
    // where Node.js looks for those packages.
    let packages = packages(workspace)?;
    for dir in SCRIPT_DIRS {
        web::sync_dir(&packages.with_file_name(dir), &read_scripts(workspace, dir)?)?;
    }
    node.arg("main.mjs").args(args).status(&packages.with_file_name(name))
}

/// Reads the JavaScript modules in the directory `dir` of `bench`.
fn read_scripts(workspace: &Workspace, dir: &str) -> Result<web::Files> {
    let mut files = web::Files::new();
    for entry in std::fs::read_dir(workspace.root.join("bench").join(dir))? {
        let entry = entry?;
        let path = entry.path();
        if path.extension().is_some_and(|extension| extension == "mjs") {
            files.insert(entry.file_name().to_string_lossy().into_owned(), std::fs::read(path)?);
        }
    }
    Ok(files)
}

/// Prepares Rollcall and Redis, and returns a Node.js command that finds them.
fn node(workspace: &Workspace) -> Result<Task> {
    with_servers(workspace, Task::words("node"))
}

/// Prepares Rollcall and Redis, and lets `program` find them.
fn with_servers(workspace: &Workspace, program: Task) -> Result<Task> {
    let server = if let Some(path) = std::env::var_os("ROLLCALL_BIN") {
        std::path::absolute(path)?
    } else {
        dev::build_release(workspace)?;
        workspace.binary("release")
    };
    tools::server(workspace, "the comparison", "redis-server")?;
    let path = std::env::var("PATH").unwrap_or_default();
    Ok(program
        .env("ROLLCALL_BIN", server.display().to_string())
        .env("PATH", format!("{path}:{}", tools::SERVERS)))
}

/// Installs the competitors from npm and our own package, and returns the `node_modules` directory.
fn packages(workspace: &Workspace) -> Result<PathBuf> {
    let dir = competitors(workspace)?;
    npm::run(workspace)?;
    npm::install(workspace, &dir)?;
    Ok(dir.join("node_modules"))
}

/// Installs the competitors from npm, and returns the directory that has their `node_modules`.
fn competitors(workspace: &Workspace) -> Result<PathBuf> {
    tools::node(workspace)?;
    let dir = workspace.root.join("target/tools/bench");
    std::fs::create_dir_all(&dir)?;
    Task::words("npm install --no-package-lock --ignore-scripts --no-audit --no-fund --prefix .")
        .args(PACKAGES.split_whitespace())
        .run(&dir)?;
    Ok(dir)
}

const SCRIPT_DIRS: [&str; 5] = ["client", "socket_io", "failover", "latency", "src/bin/compare"];

/// Later versions of `@y/websocket-server` need a prerelease of Yjs 14, and no longer include
/// LevelDB.
const PACKAGES: &str = "socket.io@4.8.4 socket.io-client@4.8.4 @socket.io/redis-adapter@8.3.0 redis@4.7.1 \
    yjs@13.6.33 ws@8.23.3 y-websocket@3.1.0 @y/websocket-server@0.1.1 @nats-io/nats-core@3.4.0 \
    @hocuspocus/server@4.7.0 @hocuspocus/provider@4.7.0 @hocuspocus/extension-database@4.7.0 \
    vite@8.3.8";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_published_comparison_measures_the_shipped_server() {
        let server = |arg: &str, named: Option<&str>| {
            Server::to_compare(&[arg.to_owned()], named.map(PathBuf::from))
        };

        assert_eq!(server("--write", None), Server::Shipped);
        assert_eq!(server("--write", Some("other")), Server::Shipped);
        assert_eq!(server("write", None), Server::Plain);
        assert_eq!(server("write", Some("other")), Server::Existing("other".into()));
    }

    /// No other test runs the benchmarks.
    #[test]
    fn the_scripts_of_every_benchmark_are_found() {
        let workspace = Workspace::load().unwrap();
        for dir in SCRIPT_DIRS {
            assert!(!read_scripts(&workspace, dir).unwrap().is_empty(), "{dir}");
        }
    }
}
