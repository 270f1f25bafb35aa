//! `rollcall dev`: runs a local cluster with one `rollcall serve` child process per server.
//!
//! A child exits when its standard input closes, so it cannot outlive this process, however this
//! process ends.

mod addresses;
mod pusher;

use std::ffi::OsString;
use std::io::Write as _;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use clap::{ArgMatches, Args};
use data_encoding::HEXLOWER;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use rollcall_client::Roots;
use rollcall_server::config;
use tempfile::{NamedTempFile, TempDir};
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

use super::client;
use super::signals::Signals;
use crate::output::failure::Failure;
use crate::settings::flags::{CommonArgs, GlobalArgs, Storage, default_data_dir};
use crate::settings::values;
use crate::{output, settings};
use addresses::Addresses;
use pusher::DevApp;

/// Run a local development cluster
///
/// Starts one process per server, on consecutive ports from --base-port. Prints each server's id,
/// process id and URL, then `ready` once all of them serve requests. The web console URL and the
/// settings for other commands go to standard error. A server that exits is not restarted, so you
/// can kill one to watch failover; when the last one exits, the command exits with status 1. Ctrl-C
/// stops the cluster.
///
/// Each server stores its state in a subdirectory of --data-dir. Without --data-dir or --in-memory,
/// a temporary directory is used and removed on exit. The servers share the subdirectory `archive`,
/// unless --archive is set. Tuning flags apply to every server. The room of the cursors example,
/// unordered-cursors, has unordered messages, unless unordered_transient is set or a room rule
/// matches the room.
#[derive(Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Dev {
    /// Start this many servers; if an even number is partitioned in half, the half with the leader
    /// stays available
    #[arg(long, value_name = "COUNT", default_value_t = 3,
          value_parser = values::cluster_size)]
    size: u16,
    /// Assign consecutive ports starting at this one; 0 picks free ports
    #[arg(long, value_name = "PORT", default_value_t = config::BASE_PORT,
          value_parser = values::base_port)]
    base_port: u16,
    /// Listen on this IP address; 0.0.0.0 exposes the cluster to the whole network. An IP:PORT
    /// value in the environment variable applies to `serve` and is ignored here
    #[arg(long, value_name = "IP", default_value_t = config::LISTEN.ip(),
          value_parser = values::ip_address)]
    listen: IpAddr,
    /// Serve TLS (https, wss) with a generated self-signed certificate, and print its path
    #[arg(long)]
    tls: bool,
    /// Serve a Pusher app with client events and channel counts enabled, and print its credentials.
    /// The secret is fixed on loopback and random otherwise
    #[arg(long)]
    pusher: bool,
    #[command(flatten)]
    storage: Storage,
    #[command(flatten)]
    common: CommonArgs,
}

/// The flags of `dev` that are passed on to its servers. `sets_unordered` is whether the
/// environment or the configuration file has a value for `unordered_transient`.
pub(crate) fn passed_flags(matches: &ArgMatches, sets_unordered: bool) -> Vec<OsString> {
    let mut keys = settings::keys_of::<CommonArgs>();
    keys.extend(settings::keys_of::<GlobalArgs>().into_iter().filter(|key| key != "config"));
    let mut flags = settings::flags(matches, &keys);
    // Developers often reset the PostgreSQL database whose transactions the cluster publishes (the
    // outbox). With this flag, the servers then delete their own copy of the data that the database
    // no longer has, without waiting for a confirmation.
    flags.push("--outbox-follow-resets".into());
    if !sets_unordered {
        // The live cursors example joins the room `unordered-cursors`. This flag makes that room's
        // transient messages unordered, which is faster.
        flags.push("--default-unordered-prefix=unordered-cursors/".into());
    }
    flags
}

impl Dev {
    pub(crate) async fn run(self, mut passed: Vec<OsString>) -> Result<(), Failure> {
        // Handle signals before creating temporary files, so that a signal leaves none behind.
        let mut signals = Signals::listen()?;
        let addresses = Addresses::choose(self.listen, self.base_port, self.size, self.tls)?;
        let secret = new_secret()
            .map_err(|why| Failure::Refused(format!("cannot generate a cluster secret: {why}")))?;
        passed.extend(["--cluster-secret".into(), secret.path().into()]);
        if self.config().open_to_all {
            passed.push("--open-to-all".into());
        }
        // A server allows pages from local origins by default only if it requires no token, so list
        // those origins explicitly.
        if self.config().requires_token() {
            for host in ["localhost", "127.0.0.1", "[::1]"] {
                let flag = |scheme| format!("--allow-origin={scheme}://{host}:*").into();
                passed.extend(["http", "https"].map::<_, OsString>(flag));
            }
        }
        let certificate = self.tls.then(|| Certificate::make(addresses.names())).transpose()?;
        passed.extend(certificate.iter().flat_map(Certificate::flags));
        let app = self.pusher.then(|| DevApp::create(self.listen, &mut passed)).transpose()?;
        let location = DataLocation::choose(&self.storage)?;
        // A room rule (`--rooms`) may move rooms to the archive, which all servers must share.
        // Servers that run in memory have no data directory for it, so they get a temporary
        // directory.
        let has_rules = passed.iter().any(|it| it.as_encoded_bytes().starts_with(b"--rooms="));
        let scratch =
            (has_rules && location.root().is_none()).then(private_temp_dir).and_then(Result::ok);
        let root = location.root().or_else(|| scratch.as_ref().map(TempDir::path));
        if let Some(root) = root.filter(|_| self.config().archive().is_none()) {
            passed.extend(["--archive".into(), root.join("archive").into()]);
        }
        let mut cluster = Vec::new();
        for (id, address) in addresses.servers() {
            match Server::spawn(id, address, &addresses, &location, &passed) {
                Ok(server) => cluster.push(server),
                Err(error) => {
                    stop(cluster, &mut signals).await?;
                    return Err(Failure::Refused(format!("cannot start server {id}: {error}")));
                }
            }
        }
        match print_startup_lines(&mut cluster, &mut signals).await {
            Ok(true) => {}
            Ok(false) => return stop(cluster, &mut signals).await,
            Err(failure) => {
                stop(cluster, &mut signals).await?;
                return Err(failure);
            }
        }
        if let (Some(app), Some(server)) = (&app, cluster.first()) {
            output::line(app.credentials(server.address, self.tls))?;
        }
        // All servers have read the secret, so its file can be deleted.
        drop(secret);
        let roots = certificate.as_ref().map(|it| Roots::of_file(&it.cert())).unwrap_or_default();
        supervise(cluster, &addresses, &roots, &mut signals).await
    }

    /// The configuration that all servers of the development cluster share.
    pub(crate) fn config(&self) -> config::Config {
        let mut config = config::Config::default();
        self.common.clone().apply(&mut config);
        // Without an `[auth]` table, accept all clients. A server would otherwise refuse clients
        // that connect through the proxy of a bundler's development server. If Pusher apps are
        // configured, it would also refuse clients that use Rollcall's own protocol.
        config.open_to_all = config.auth.is_none();
        if !self.storage.in_memory {
            // Without `--data-dir`, the servers use a temporary directory, which does not exist
            // yet. Validation checks the default data directory instead, and assumes that it
            // contains no archive, like the new temporary directory.
            config.data_dir =
                Some(self.storage.data_dir.clone().unwrap_or_else(|| default_data_dir(config.id)));
        }
        config
    }
}

/// Prints each server's startup line, in order. Returns `false` if startup was interrupted.
async fn print_startup_lines(
    cluster: &mut [Server],
    signals: &mut Signals,
) -> Result<bool, Failure> {
    for server in cluster {
        let line = tokio::select! {
            line = server.lines.next_line() => line,
            () = signals.next() => return Ok(false),
        };
        let Ok(Some(line)) = line else {
            // The server has exited or is about to.
            let status = server.stop(FIRST_LINE_GRACE).await;
            return match status {
                Some(status) if status.success() => Ok(false),
                status => Err(server.failed(status)),
            };
        };
        output::line(&line)?;
    }
    Ok(true)
}

/// Generates the cluster secret in a temporary file that only this user can read. It is needed only
/// during startup.
fn new_secret() -> std::io::Result<NamedTempFile> {
    let mut random = [0_u8; 32];
    getrandom::fill(&mut random)?;
    let mut file = tempfile::Builder::new().prefix(PREFIX).suffix(".secret").tempfile()?;
    file.write_all(HEXLOWER.encode(&random).as_bytes())?;
    Ok(file)
}

/// A self-signed certificate and its key, in a private temporary directory that exists while the
/// servers run.
struct Certificate(TempDir);

impl Certificate {
    fn make(names: Vec<String>) -> Result<Self, Failure> {
        let failed = |error: &dyn std::fmt::Display| {
            Failure::Refused(format!("cannot generate a certificate: {error}"))
        };
        let made = rcgen::generate_simple_self_signed(names).map_err(|error| failed(&error))?;
        let dir = Self(private_temp_dir().map_err(|error| failed(&error))?);
        std::fs::write(dir.cert(), made.cert.pem()).map_err(|error| failed(&error))?;
        std::fs::write(dir.key(), made.key_pair.serialize_pem()).map_err(|error| failed(&error))?;
        output::stderr_line(format_args!(
            "for other terminals: export ROLLCALL_CA={}",
            dir.cert().display()
        ));
        Ok(dir)
    }

    fn cert(&self) -> PathBuf {
        self.0.path().join("cert.pem")
    }

    fn key(&self) -> PathBuf {
        self.0.path().join("key.pem")
    }

    fn flags(&self) -> [OsString; 4] {
        ["--tls-cert".into(), self.cert().into(), "--tls-key".into(), self.key().into()]
    }
}

/// Creates a temporary directory that only this user can access.
fn private_temp_dir() -> std::io::Result<TempDir> {
    let private = std::fs::Permissions::from_mode(0o700);
    tempfile::Builder::new().prefix(PREFIX).permissions(private).tempdir()
}

/// The name prefix of all temporary files and directories.
const PREFIX: &str = "rollcall-dev-";

/// Where the servers store their state.
enum DataLocation {
    Memory,
    /// State is stored in one subdirectory per server, under this directory.
    Directory(PathBuf),
    /// State is stored in one subdirectory per server, under a temporary directory that is removed
    /// on exit.
    Temporary(TempDir),
}

impl DataLocation {
    fn choose(storage: &Storage) -> Result<Self, Failure> {
        if let Some(dir) = &storage.data_dir {
            return Ok(Self::Directory(dir.clone()));
        }
        if storage.in_memory {
            return Ok(Self::Memory);
        }
        let dir = private_temp_dir().map_err(|error| {
            Failure::Refused(format!("cannot create a temporary directory: {error}"))
        })?;
        output::stderr_line(format_args!("data: {} (removed on exit)", dir.path().display()));
        Ok(Self::Temporary(dir))
    }

    fn root(&self) -> Option<&Path> {
        match self {
            Self::Memory => None,
            Self::Directory(path) => Some(path),
            Self::Temporary(dir) => Some(dir.path()),
        }
    }
}

struct Server {
    id: u64,
    address: SocketAddr,
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
    /// Closing this pipe makes the server exit.
    stdin: Option<ChildStdin>,
}

impl Server {
    fn spawn(
        id: u64,
        address: SocketAddr,
        addresses: &Addresses,
        location: &DataLocation,
        passed: &[OsString],
    ) -> std::io::Result<Self> {
        let mut child = spawn(id, addresses, location, passed)?;
        let (stdin, stdout) = (child.stdin.take(), child.stdout.take());
        let stdout = stdout.expect("standard output is piped");
        let lines = BufReader::new(stdout).lines();
        Ok(Self { id, address, child, lines, stdin })
    }

    /// Closes the server's standard input to stop it, and kills it if it has not exited after
    /// `grace`.
    async fn stop(&mut self, grace: Duration) -> Option<ExitStatus> {
        self.stdin = None;
        if let Ok(status) = tokio::time::timeout(grace, self.child.wait()).await {
            return status.ok();
        }
        output::stderr_line(format_args!("server {} did not stop in time and was killed", self.id));
        // An error means that the process has already exited.
        let _ = self.child.start_kill();
        self.child.wait().await.ok()
    }

    fn failed(&self, status: Option<ExitStatus>) -> Failure {
        let status_text = status.map_or_else(|| "?".to_owned(), |status| status.to_string());
        let text = format!(
            "server {} did not start ({status_text}); see its error above. To use other ports, set \
             --base-port",
            self.id
        );
        match status.and_then(|status| status.code()) {
            Some(2) => Failure::Usage(text),
            _ => Failure::Refused(text),
        }
    }
}

/// Starts one `rollcall serve` process.
fn spawn(
    id: u64,
    addresses: &Addresses,
    location: &DataLocation,
    passed: &[OsString],
) -> std::io::Result<Child> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["serve", "--exit-with-stdin"]).arg(format!("--id={id}"));
    match location.root().map(|root| root.join(id.to_string())) {
        Some(dir) => command.arg("--data-dir").arg(dir),
        None => command.arg("--in-memory"),
    };
    command.args(addresses.flags(id));
    command.args(passed).stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
    // The child gets all its settings as flags. `FLAGS_ONLY` keeps it from reading further settings
    // from environment variables, which may be meant for another server. The variables are not
    // removed, because a flag can name one in place of a file (`env:NAME`).
    command.env(settings::variables::FLAGS_ONLY, "true");
    // Use a separate process group, so that Ctrl-C reaches only this process, which then stops the
    // servers in an orderly way.
    command.process_group(0);
    command.spawn()
}

/// Reports when the cluster is ready and when a server exits. Returns after a signal has stopped
/// the cluster, or when no server is left.
async fn supervise(
    mut cluster: Vec<Server>,
    addresses: &Addresses,
    roots: &Roots,
    signals: &mut Signals,
) -> Result<(), Failure> {
    let (mut announced, mut warned) = (false, false);
    let warn_at = tokio::time::Instant::now() + READY_WARNING_DELAY;
    while !cluster.is_empty() {
        let urls: Vec<String> =
            cluster.iter().map(|server| addresses.url(server.address)).collect();
        let exited = {
            let mut ends: FuturesUnordered<_> = cluster
                .iter_mut()
                .map(|server| async { (server.id, server.child.wait().await) })
                .collect();
            tokio::select! {
                Some(ended) = ends.next() => Some(ended),
                () = wait_until_ready(roots, &urls), if !announced => {
                    announced = true;
                    output::line("ready")?;
                    None
                }
                () = tokio::time::sleep_until(warn_at), if !announced && !warned => {
                    warned = true;
                    output::stderr_line(format_args!("no leader has been elected yet; see the server logs above"));
                    None
                }
                () = signals.next() => {
                    drop(ends);
                    return stop(cluster, signals).await;
                }
            }
        };
        if let Some((exited, status)) = exited {
            let status = status.map_or_else(|error| error.to_string(), |it| it.to_string());
            output::stderr_line(format_args!(
                "server {exited} exited ({status}) and will not be restarted"
            ));
            cluster.retain(|server| server.id != exited);
        } else if announced && let Some(server) = cluster.first() {
            for hint in addresses.hints() {
                output::stderr_line(hint);
            }
            let (scheme, console) = (if addresses.tls { "https" } else { "http" }, server.address);
            // The operator key in the URL enables the console's administrative views and actions.
            let url = addresses.url(console);
            let operator =
                tokio::time::timeout(client::HEALTH_TIMEOUT, client::operator(roots, &url, None));
            let key = operator
                .await
                .ok()
                .and_then(|found| found.ok()?.token)
                .map_or_else(String::new, |key| format!("#key={key}"));
            output::stderr_line(format_args!(
                "console: {scheme}://{console}/{key} (Ctrl-C stops the cluster)"
            ));
        }
    }
    Err(Failure::Refused("all servers have exited".to_owned()))
}

/// Waits until all these servers are ready to answer lookups.
async fn wait_until_ready(roots: &Roots, servers: &[String]) {
    for server in servers {
        // Poll `/readyz` until it succeeds. One request can take a while, because the server
        // responds slowly while it has no leader.
        while !client::get(roots, server, "/readyz")
            .await
            .is_ok_and(|response| response.status().is_success())
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Stops all servers, killing those that do not exit in time. Another signal kills them
/// immediately.
async fn stop(mut cluster: Vec<Server>, signals: &mut Signals) -> Result<(), Failure> {
    let mut ends: FuturesUnordered<_> =
        cluster.iter_mut().map(|server| server.stop(STOP_TIMEOUT)).collect();
    let all = async { while ends.next().await.is_some() {} };
    tokio::select! {
        () = all => {}
        // Dropping the remaining servers kills them.
        () = signals.next() => {}
    }
    Ok(())
}

/// How long a server may take to shut down gracefully.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for a leader before printing a warning.
const READY_WARNING_DELAY: Duration = Duration::from_secs(10);
/// The interval for polling `/readyz`.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long to wait for a server to exit after it failed to print its startup line.
const FIRST_LINE_GRACE: Duration = Duration::from_secs(2);

const EXAMPLES: &str = "\
EXAMPLES
  Run three servers on ports 7101 to 7103, with the console at http://127.0.0.1:7101/:
    rollcall dev

  Run a single server:
    rollcall dev --size 1

  Develop with Pusher SDKs or Laravel Echo:
    rollcall dev --pusher

  Keep the state between runs:
    rollcall dev --data-dir rollcall-data

  Accept a phone on the same network (prints the URL to open):
    rollcall dev --listen 0.0.0.0

  Use other ports, and expire registrations one second after their client disconnects:
    rollcall dev --base-port 7201 --session-grace-ms 1s";
