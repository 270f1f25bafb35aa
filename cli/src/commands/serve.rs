//! `rollcall serve`: runs one server until it is stopped.
//!
//! This module handles the flags, the startup line and signals. The server itself is in the
//! `rollcall-server` library.

mod exit;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io::Read as _;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use rollcall_io::units::Unit::Milliseconds;
use rollcall_server::config::{self, Config};
use rollcall_server::{Reloader, Server};
use rollcall_shared::id::NodeId;
use tokio::signal::unix::Signal;
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;

use self::exit::{run_failure, start_failure};
use super::signals::Signals;
use crate::output;
use crate::output::failure::Failure;
use crate::output::logging;
use crate::settings::flags::{CommonArgs, Storage, default_data_dir};
use crate::settings::values;

/// Run one server
///
/// Runs one server of a cluster in the foreground. WebSocket clients, the web console, the browser
/// client and the monitoring endpoints (/metrics, /healthz, /readyz) share one port. Once
/// listening, the server prints its id, process id and URL to standard output; logs go to standard
/// error. On Ctrl-C or SIGTERM it transfers leadership, tells its clients to fail over and exits; a
/// second signal stops it immediately. SIGHUP reloads tokens, keys, certificates, allowed origins,
/// webhooks, Pusher apps, room rules, admission control, the key of an AWS profile and the log
/// level.
///
/// State is stored in --data-dir, which is created if missing and belongs to one server. Writes are
/// acknowledged only once they are on disk, so they survive a power failure of all servers. With
/// --in-memory, a server loses its state when it exits.
///
/// To form a cluster of up to 7 servers, pass the same --member list to each. The list decides who
/// is a member only at the first start; use `rollcall member` to change the membership of a running
/// cluster.
///
/// A cluster is available while a majority of its servers are connected: 3 servers tolerate one
/// failure and 5 tolerate two. With an even number, exactly half are enough if they include the
/// current leader; the other half returns no_quorum. Of two servers, the leader can therefore
/// continue alone. The follower cannot, because it cannot distinguish a failed leader from a
/// network partition.
#[derive(Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Serve {
    /// Set this server's id, unique within its cluster
    #[arg(long, value_name = "ID", default_value_t = NodeId(1), value_parser = values::node_id)]
    pub(crate) id: NodeId,
    /// Name another server of the cluster to form or join, such as 2=ws://127.0.0.1:7102/peer;
    /// repeatable. Decides the membership only at the first start. All servers can use the same
    /// list: each ignores its own entry
    #[arg(long = "member", value_name = "ID=URL", value_parser = values::member)]
    members: Vec<(NodeId, String)>,
    #[command(flatten)]
    pub(crate) server: ServerArgs,
}

/// Flags shared by `serve` and `gateway`.
#[derive(Args, Clone, Debug)]
pub(crate) struct ServerArgs {
    /// Listen on this IP address and port; port 0 picks a free port
    #[arg(long, value_name = "IP:PORT", default_value_t = config::LISTEN,
          value_parser = values::listen)]
    pub(super) listen: SocketAddr,
    /// Authenticate other servers with the shared secret in this file: one line of at least 32
    /// characters, plus a second line during rotation. Required if the cluster is reachable from
    /// other machines, including through a proxy
    #[arg(long, value_name = "FILE")]
    cluster_secret: Option<PathBuf>,
    /// Serve TLS (https, wss) on the same port with this certificate chain (PEM); reloaded when the
    /// file changes
    #[arg(long, value_name = "FILE")]
    tls_cert: Option<PathBuf>,
    /// Read the private key for --tls-cert from this file (PEM)
    #[arg(long, value_name = "FILE")]
    tls_key: Option<PathBuf>,
    /// Accept unauthenticated clients from other machines, through a proxy or beside Pusher apps,
    /// with every permission except `admin`
    #[arg(long)]
    open_to_all: bool,
    /// Also listen on this internal IP address and port, where /metrics needs no token. /peer is
    /// then served only there, except on gateways
    #[arg(long, value_name = "IP:PORT", value_parser = values::listen)]
    listen_inside: Option<SocketAddr>,
    /// Trust X-Forwarded-For from proxies in this network, such as 10.0.0.0/8; repeatable. The
    /// forwarded address is used for rate limits and `observed`; without the header, the proxy's
    /// own address is used
    #[arg(long = "trust-proxy", value_name = "CIDR", value_parser = values::network)]
    trust_proxies: Vec<config::IpNet>,
    /// Read the client's address from this header of a trusted proxy, such as X-Real-IP, instead of
    /// X-Forwarded-For. Clients from a trusted network are refused unless the header has exactly
    /// one IP address
    #[arg(long, value_name = "HEADER")]
    client_address_header: Option<String>,
    /// Advertise these WebSocket URLs to clients; repeatable. A client receives the URL that
    /// matches the host it connected to (otherwise the first), and the URL at the same list
    /// position for each other server [default: derived from --listen]
    #[arg(long, value_name = "URL[,URL…]", value_delimiter = ',',
          value_parser = config::websocket_url)]
    advertise: Vec<String>,
    /// Keep serving for this many milliseconds after a shutdown signal, while /readyz returns 503.
    /// Behind a load balancer, use its health check interval times its failure threshold
    #[arg(long, value_name = "MS", default_value = Milliseconds.format(config::SHUTDOWN_NOTICE_MS),
          value_parser = Milliseconds.parser(config::SHUTDOWN_NOTICE_MS_RANGE))]
    shutdown_notice_ms: u64,
    #[command(flatten)]
    storage: Storage,
    #[command(flatten)]
    common: CommonArgs,
    /// Exit when standard input closes, so that the server does not outlive its parent process
    #[arg(long, hide = true)]
    exit_with_stdin: bool,
}

/// The settings that a running server has read again after SIGHUP.
pub(crate) struct Reloaded {
    pub(crate) config: Config,
    pub(crate) log_filter: String,
    /// The keys that have changed since the start, and that a reload cannot apply.
    pub(crate) needing_restart: BTreeSet<String>,
}

impl Serve {
    pub(crate) fn config(&self) -> Config {
        let mut config = self.server.config(self.id, || default_data_dir(self.id));
        config.members.clone_from(&self.members);
        // The same member list may be given to every server, so remove this server's own entry. A
        // list with only this server is probably a mistake, so leave it for validation to check.
        if self.members.len() > 1 {
            config.members.retain(|(id, _)| *id != self.id);
        }
        config
    }
}

impl ServerArgs {
    /// Runs the server until it is stopped. On SIGHUP, `reload_settings` supplies the new
    /// configuration and log filter.
    pub(crate) async fn run(
        self,
        config: Config,
        file: Option<PathBuf>,
        reload_settings: impl Fn() -> Result<Reloaded, Failure> + Clone + Send + Sync + 'static,
    ) -> Result<(), Failure> {
        let exit_with_stdin = self.exit_with_stdin;
        let notice = Duration::from_millis(self.shutdown_notice_ms);
        let id = config.id;
        let is_gateway = config.log.is_some();
        let is_encrypted = config.tls_cert.is_some() || !config.trust_proxies.is_empty();
        let tokens_in_clear =
            config.requires_token() && !is_encrypted && !config.listen.ip().is_loopback();
        let clients = if config.requires_token() { "by token" } else { "open to all" };
        let mut signals = Signals::listen()?;
        let hang_ups = signals.take_sighup()?;
        let server = tokio::select! {
            server = Server::bind(config) => server.map_err(|error| start_failure(id, &error))?,
            // Startup must be interruptible, because a gateway may wait a long time for its log
            // store.
            () = signals.next() => {
                return Err(Failure::Refused("interrupted during startup".to_owned()));
            }
        };
        let id = server.id();
        log_start(&server, clients, tokens_in_clear);
        if let Some(rule) = even_cluster_note(server.members()) {
            tracing::info!(target: TARGET, "{rule}");
        }
        output::line(format_args!("server {id} pid {} {}", std::process::id(), server.url()))?;
        notify_systemd();

        let read = reload_settings.clone();
        server.reloader().set_source(file, move || {
            read().ok().map(|reloaded| (reloaded.config, reloaded.needing_restart))
        });
        let reloads = reload_on_sighup(hang_ups, server.reloader(), reload_settings);
        let mut reloads = std::pin::pin!(reloads);
        let (stop, stopped) = oneshot::channel();
        // The server also stops if the sending half of this channel is dropped.
        let run = server.run(async move { stopped.await.unwrap_or_default() });
        let mut run = std::pin::pin!(run);
        let mut stdin = exit_with_stdin.then(end_of_stdin);
        let mut stop = Some(stop);
        loop {
            tokio::select! {
                ended = &mut run => {
                    ended.map_err(|error| run_failure(id, is_gateway, &error))?;
                    tracing::info!(target: TARGET, "server stopped");
                    return Ok(());
                }
                () = signals.next() => {
                    let Some(stop) = stop.take() else {
                        return Err(Failure::Refused("shutdown forced by a second signal".to_owned()));
                    };
                    tracing::info!(target: TARGET, "shutting down; send a second signal to exit immediately");
                    let _ = stop.send(notice);
                }
                never = &mut reloads => match never {},
                () = wait(&mut stdin) => {
                    stdin = None;
                    if let Some(stop) = stop.take() {
                        tracing::info!(target: TARGET, "standard input closed; shutting down");
                        let _ = stop.send(Duration::ZERO);
                    }
                }
            }
        }
    }

    #[cfg(test)]
    pub(crate) const fn storage(&self) -> &Storage {
        &self.storage
    }

    pub(crate) fn config(&self, id: NodeId, default_dir: impl FnOnce() -> PathBuf) -> Config {
        let mut config = Config::new(id, self.listen);
        let Storage { in_memory, data_dir } = self.storage.clone();
        config.data_dir = (!in_memory).then(|| data_dir.unwrap_or_else(default_dir));
        config.commit = env!("ROLLCALL_COMMIT");
        config.cluster_secret.clone_from(&self.cluster_secret);
        config.tls_cert.clone_from(&self.tls_cert);
        config.tls_key.clone_from(&self.tls_key);
        config.open_to_all = self.open_to_all;
        config.listen_inside = self.listen_inside;
        config.trust_proxies.clone_from(&self.trust_proxies);
        config.advertise.clone_from(&self.advertise);
        self.common.clone().apply(&mut config);
        config.set_client_address_header(self.client_address_header.clone());
        config
    }
}

/// Reloads the configuration on each SIGHUP. A helper thread reads the files, because a hanging
/// file system would otherwise block the calling thread, which also accepts connections.
async fn reload_on_sighup(
    mut hang_ups: Signal,
    reloader: Reloader,
    settings: impl Fn() -> Result<Reloaded, Failure> + Clone + Send + 'static,
) -> Infallible {
    loop {
        hang_ups.recv().await;
        let reloader = reloader.clone();
        let settings = settings.clone();
        let reload = move || {
            let reloaded = settings().map_err(|why| why.to_string())?;
            reloader.reload(&reloaded.config).map(|()| reloaded).map_err(|why| why.to_string())
        };
        match spawn_blocking(reload).await.expect("a panic ends the process") {
            Ok(Reloaded { log_filter, needing_restart, .. }) => {
                logging::set_filter(&log_filter);
                if !needing_restart.is_empty() {
                    let settings = Vec::from_iter(needing_restart).join(",");
                    tracing::warn!(target: TARGET, %settings, "changed settings need a restart");
                }
                tracing::info!(target: TARGET, "configuration reloaded (tokens, keys, certificates, origins, webhooks, \
                    Pusher apps, room rules, admission control, AWS profile, log level); other settings require a restart");
            }
            Err(why) => tracing::error!(target: TARGET, error = %why, "{RELOAD_FAILED}"),
        }
    }
}

/// Logs the listen addresses, with warnings about insecure settings.
fn log_start(server: &Server, clients: &str, tokens_in_clear: bool) {
    let max_connections = server.max_connections();
    tracing::info!(
        target: TARGET, address = %server.local_addr(), url = server.url(), max_connections, clients, "listening"
    );
    if let Some(inside) = server.inside_addr() {
        tracing::info!(target: TARGET, address = %inside, "listening on the internal address");
        if inside.ip().is_unspecified() {
            tracing::warn!(target: TARGET, address = %inside, "/metrics is exposed without a token on all interfaces");
        }
    }
    if tokens_in_clear {
        tracing::warn!(
            target: TARGET, "tokens are sent unencrypted; enable TLS with --tls-cert, or declare a TLS proxy \
             with --trust-proxy"
        );
    }
}

/// Notifies systemd of readiness. Without this, `systemctl start` times out and reports a failure.
fn notify_systemd() {
    if let Some(socket) = std::env::var_os("NOTIFY_SOCKET") {
        let sent = std::os::unix::net::UnixDatagram::unbound()
            .and_then(|from| from.send_to(b"READY=1", socket));
        if let Err(error) = sent {
            tracing::warn!(target: TARGET, %error, "cannot notify systemd of readiness");
        }
    }
}

/// For a cluster with an even number of servers, a log message that explains its fault tolerance.
fn even_cluster_note(members: usize) -> Option<String> {
    match members {
        2 => Some(
            "cluster of 2 servers: the leader can continue alone, but without the leader the \
             follower returns no_quorum. Use 3 servers to tolerate the failure of any one"
                .to_owned(),
        ),
        even if even.is_multiple_of(2) => Some(format!(
            "cluster of {even} servers, an even number: in a partition into two halves, the one \
             with the current leader stays available and the other returns no_quorum; {} \
             servers tolerate as many failures",
            even - 1
        )),
        _ => None,
    }
}

/// Resolves when standard input closes. The blocking reads run on a dedicated thread.
fn end_of_stdin() -> oneshot::Receiver<()> {
    let (sender, receiver) = oneshot::channel();
    std::thread::spawn(move || {
        let mut stdin = std::io::stdin().lock();
        let mut buffer = [0; 64];
        // A read error also counts as the end of the input.
        while matches!(stdin.read(&mut buffer), Ok(1..)) {}
        // Sending fails if the server has already stopped.
        let _ = sender.send(());
    });
    receiver
}

async fn wait(end: &mut Option<oneshot::Receiver<()>>) {
    match end {
        Some(end) => {
            let _ = end.await;
        }
        None => std::future::pending().await,
    }
}

const RELOAD_FAILED: &str = "configuration reload failed; keeping previous settings";

const EXAMPLES: &str = "\
EXAMPLES
  Run on the default port, with the state in ./rollcall-data/1:
    rollcall serve

  Run without persistence:
    rollcall serve --in-memory

  Run one of three servers on this machine (start the other two likewise):
    rollcall serve --id 1 --listen 127.0.0.1:7101 \\
      --member 2=ws://127.0.0.1:7102/peer --member 3=ws://127.0.0.1:7103/peer

  Accept remote clients, with [auth] in a configuration file and JSON logs:
    rollcall serve --id 1 --listen 0.0.0.0:7101 --data-dir /var/lib/rollcall \\
      --advertise ws://rollcall.example:7101/ws --config rollcall.toml --log-format json

  Serve browsers through a TLS proxy and internal services directly:
    rollcall serve --id 1 --listen 10.0.0.1:7101 --config rollcall.toml \\
      --advertise wss://rollcall-1.example --advertise ws://10.0.0.1:7101";

/// The `target` of log lines, which operators use in `--log` filters.
const TARGET: &str = "rollcall::serve";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_even_cluster_sizes_get_a_fault_tolerance_note() {
        for odd in [1, 3, 5, 7] {
            assert_eq!(even_cluster_note(odd), None);
        }
        assert!(even_cluster_note(2).unwrap().contains("the leader can continue alone"));
        let six = even_cluster_note(6).unwrap();
        assert!(
            six.contains("the one with the current leader") && six.contains("5 servers"),
            "{six}"
        );
    }
}
