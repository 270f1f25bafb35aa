//! A server's lifecycle: binding its ports, accepting connections, reloading and shutting down.
//!
//! The caller's thread accepts connections. Everything else runs on other threads ([`threads`]).

mod config_changes;
mod threads;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::thread;
use std::time::Duration;

use futures::future::select_all;
use rollcall_shared::id::NodeId;
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::{mpsc, watch};
use tokio::task::spawn_blocking;

use self::threads::{Started, Threads};
use crate::backend::Source;
use crate::backend::cluster::{self, Member};
use crate::backend::gateway::{self, Gateway};
use crate::config::access::Access;
use crate::config::watch::Loaded;
use crate::config::{Config, archive};
use crate::context::{ConfigSource, Context};
use crate::error::{RunError, StartError, first};
use crate::limits::connections::{self, ConnectionSlots};
use crate::memory::{Memory, budgets};
use crate::net::cluster_secret::ClusterSecret;
use crate::net::outbound_files;
use crate::outbox::Outbox;
use crate::runtime::clock;
use crate::service::Service;
use crate::service::url_at;
use crate::transport::placement::{Connection, NewConnection};
use crate::webhooks;

/// A server that is bound to its port and ready to run.
pub struct Server {
    listeners: Vec<Listener>,
    local: SocketAddr,
    context: Arc<Context>,
    service: Arc<Service>,
    source: Box<dyn Source>,
}

/// A handle for reloading a running server's configuration.
#[derive(Clone)]
pub struct Reloader(Arc<Context>, Weak<Service>);

impl Reloader {
    /// Applies the tokens, keys, certificates, origins, webhooks and room rules of this
    /// configuration. Only connections whose token is no longer accepted are closed. It reads
    /// files, so call it on another thread than [`Server::run`].
    ///
    /// # Errors
    /// The configuration is invalid or needs a restart. The previous settings stay in effect.
    pub fn reload(&self, config: &Config) -> Result<(), StartError> {
        let Self(context, service) = self;
        let file = context.config_source.get().and_then(|source| source.file.as_ref());
        let loaded = Loaded::read(config.auth.iter().chain(file));
        let access = Access::load(config).map_err(first)?;
        if !access.can_replace(&context.access()) {
            return Err(StartError::OnlyAtStart);
        }

        if access.rooms.has_archive() {
            // Check again that the archive's location suits all servers of the cluster. The
            // location cannot change without a restart, but servers may have been added since this
            // one started.
            let cluster = service.upgrade().map(|service| service.backend.cluster());
            let peers = cluster
                .iter()
                .filter(|cluster| cluster.members.len() > 1)
                .flat_map(|cluster| &cluster.peer_urls);
            archive::check(&context.config, peers.map(String::as_str))
                .map_err(StartError::Config)?;
        }

        let endpoints = webhooks::load(config, &access.pusher).map_err(first)?;
        outbound_files::reload();
        archive::reload(context.archive.as_ref()).map_err(StartError::Config)?;

        context.webhooks.reload(endpoints);
        context.set_access(access);
        context.config_watch.handle_reload(loaded);
        Ok(())
    }

    /// Lets the server detect that its configuration file, `file`, differs from the settings in
    /// use. `read` must load the configuration, and return it with the changed keys that need a
    /// restart.
    ///
    /// Call this once, before [`Server::run`]. Not a stable API.
    #[doc(hidden)]
    pub fn set_source(
        &self,
        file: Option<PathBuf>,
        read: impl Fn() -> Option<(Config, BTreeSet<String>)> + Send + Sync + 'static,
    ) {
        if let Some(file) = &file {
            self.0.config_watch.add(file);
        }
        self.0.config_source.get_or_init(|| ConfigSource { file, read: Arc::new(read) });
    }
}

/// A listening socket. Each has its own limit on connections, so that clients cannot crowd out
/// peers and operators.
struct Listener {
    socket: TcpListener,
    slots: Arc<ConnectionSlots>,
    /// Whether this is the separate port for peers and operators (the setting `listen_inside`).
    is_inside: bool,
}

impl Server {
    /// All errors in a configuration and the files it names that can be found without starting a
    /// server.
    #[must_use]
    pub fn faults(config: &Config) -> Vec<StartError> {
        let access = Access::load(config);
        let apps = access.as_ref().map(|access| access.pusher.clone()).unwrap_or_default();
        let access = access.err().into_iter().flatten();

        let secret = ClusterSecret::load(config.cluster_secret.as_deref());
        let secret = secret.err().map(StartError::Secret);
        let log = gateway::check(config).err().map(StartError::Log);
        let errors = config.faults().into_iter().chain(gateway::broker::check(config).err());
        let errors = errors.chain(Outbox::load(config).err());
        let errors = errors.chain(archive::open(config).err()).map(StartError::Config);
        let webhooks = webhooks::load(config, &apps).err().into_iter().flatten();

        errors.chain(access).chain(webhooks).chain(secret).chain(log).collect()
    }

    /// Finds two problems that a configuration check reports besides the errors in the settings
    /// (`faults`).
    ///
    /// They are a certificate outside its validity period, which does not prevent a start, and an
    /// unusable data directory.
    ///
    /// Modifies nothing.
    #[must_use]
    pub fn doubts(config: &Config) -> Vec<StartError> {
        let outdated = Access::load(config).ok().and_then(|access| access.validity_error);
        let data_dir =
            if config.faults().is_empty() { cluster::check_data_dir(config) } else { Ok(()) };
        outdated.map(StartError::Tls).into_iter().chain(data_dir.err()).collect()
    }

    /// A hint if the member list stored in the data directory differs from the configured one.
    #[must_use]
    pub fn hint(config: &Config) -> Option<String> {
        cluster::membership_hint(config)
    }

    /// Settings that are valid but probably unintended. A server logs the same at start-up.
    #[must_use]
    pub fn warnings(config: &Config) -> Vec<String> {
        let Ok(access) = Access::load(config) else { return Vec::new() };

        let mut warnings = access.warnings();
        warnings.extend(gateway::broker::warning(config, &access.rooms).map(str::to_owned));
        warnings.extend(crate::config::passwords::warnings(config));
        let store = archive::open(config).ok().flatten();
        warnings.extend(store.iter().flat_map(|store| archive::warnings(config, store)));

        let endpoints = webhooks::load(config, &access.pusher).unwrap_or_default();
        let memory = Memory::new(&config.tuning);
        let mut tuning = config.tuning.clone();
        memory.fit_history(&mut tuning);
        if let Some(usage) = memory.usage() {
            let backlogs = webhooks::backlogs(&endpoints);
            warnings.extend(budgets::warning(usage.limit, &tuning, &access.rooms, backlogs));
        }
        warnings
    }

    /// Describes where archived rooms are stored, if the configuration has an archive. A server
    /// logs the same at start-up.
    #[must_use]
    pub fn archive_summary(config: &Config) -> Option<String> {
        let access = Access::load(config).ok()?;
        let store = archive::open(config).ok()??;
        archive::summary(config, &access.rooms, &store)
    }

    /// Describes the retention limits of each room rule, and of periodic backups, in words.
    #[must_use]
    pub fn rule_summaries(config: &Config) -> Vec<String> {
        let Ok(access) = Access::load(config) else { return Vec::new() };
        let of_rules = crate::config::retention::summaries(&access.rooms);
        of_rules.chain(archive::backup_summary(config)).collect()
    }

    /// Checks the configuration and opens the port.
    ///
    /// # Errors
    /// [`StartError`] says what to change.
    pub async fn bind(config: Config) -> Result<Self, StartError> {
        // Keep reloading the client certificates meanwhile, because a start can wait for the log
        // store or the archive for longer than a certificate is valid.
        tokio::select! {
            server = Box::pin(Self::open(config)) => server,
            never = outbound_files::reload_changed(RELOAD_INTERVAL) => match never {},
        }
    }

    async fn open(mut config: Config) -> Result<Self, StartError> {
        if let Some(error) = config.faults().into_iter().next() {
            return Err(StartError::Config(error));
        }

        if config.tuning.threads == 0 {
            // Use at least two threads, because with one, all clients would share a thread with
            // replication.
            config.tuning.threads =
                thread::available_parallelism().map_or(2, |cores| cores.get().max(2));
        }
        let limits = connections::ConnectionLimits::allowed(
            config.tuning.threads,
            config.tuning.max_connections,
        );
        let limits = limits.map_err(StartError::OpenFiles)?;
        config.tuning.max_connections = limits.links;

        let listener = open_port(config.listen)?;
        let inside = config.listen_inside.map(open_port).transpose()?;
        let local = listener.local_addr().map_err(|why| StartError::Listen(config.listen, why))?;

        // A server that listens on all interfaces advertises the address that each client connected
        // to.
        let mut urls = config.advertise.clone();
        if urls.is_empty() && !local.ip().is_unspecified() {
            urls.push(url_at(local, config.tls_cert.is_some()));
        }

        let joined_log = gateway::JoinedLog::acquire(&mut config, &urls).await?;
        let context = Arc::new(Context::new(config, urls)?);
        let watched = Arc::downgrade(&context);
        context
            .memory
            .watch(move || watched.upgrade().map_or(0, |context| context.metrics.connections()));

        let source: Box<dyn Source> = match joined_log {
            Some(joined_log) => Box::new(Gateway::new(Arc::clone(&context), joined_log)),
            None => Box::new(Box::pin(Member::open(Arc::clone(&context))).await?),
        };
        let service = Service::new(Arc::clone(&context), source.backend());

        let mut listeners = Vec::new();
        let mut public_slots = limits.http;
        if let Some(socket) = inside {
            // Reserve a quarter of the allowed HTTP connections for the separate port of peers and
            // operators, so that clients cannot use them all up.
            let inside_slots = limits.http / 4;
            public_slots -= inside_slots;
            listeners.push(Listener {
                socket,
                slots: ConnectionSlots::new(inside_slots.max(1)),
                is_inside: true,
            });
        }
        let slots = ConnectionSlots::new(public_slots);
        listeners.push(Listener { socket: listener, slots, is_inside: false });

        Ok(Self { listeners, local, context, service, source })
    }

    /// The server's node id, which is unique among the servers or gateways of its cluster.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.context.node()
    }

    /// The number of servers in the cluster. Always 1 for a gateway.
    #[must_use]
    pub fn members(&self) -> usize {
        let is_gateway = self.context.config.log.is_some();
        if is_gateway { 1 } else { self.service.backend.cluster().members.len() }
    }

    /// The address that the server listens on.
    #[must_use]
    pub const fn local_addr(&self) -> SocketAddr {
        self.local
    }

    /// The separate address for peers and operators, if one is configured.
    #[must_use]
    pub fn inside_addr(&self) -> Option<SocketAddr> {
        self.listeners.iter().find(|listener| listener.is_inside)?.socket.local_addr().ok()
    }

    /// Maximum number of client connections: the configured value, reduced if the open file limit
    /// is too low.
    #[must_use]
    pub fn max_connections(&self) -> usize {
        self.context.config.tuning.max_connections
    }

    /// The WebSocket URL for clients; where the server listens on all interfaces, the one for
    /// clients on this machine.
    #[must_use]
    pub fn url(&self) -> String {
        let loopback_url = || {
            let address = (Ipv4Addr::LOCALHOST, self.local.port()).into();
            url_at(address, self.context.config.tls_cert.is_some())
        };
        self.context.urls.first().cloned().unwrap_or_else(loopback_url)
    }

    /// A handle for reloading the configuration while the server runs.
    #[must_use]
    pub fn reloader(&self) -> Reloader {
        Reloader(Arc::clone(&self.context), Arc::downgrade(&self.service))
    }

    /// Serves until `shutdown` completes or an operator's drain ends. After `shutdown`, it keeps
    /// serving for the returned duration while reporting that it is not ready. It then transfers
    /// leadership, tells clients to move to other servers, and returns. With periodic backups, the
    /// last server first stores one, for up to 30 s.
    ///
    /// # Errors
    /// [`RunError`] if a thread cannot be started or the server has to stop.
    ///
    /// # Panics
    /// If one of the server's threads exits unexpectedly, which is a bug.
    pub async fn run(self, shutdown: impl Future<Output = Duration>) -> Result<(), RunError> {
        let Self { listeners, context, service, source, .. } = self;
        let (stop, stopped) = watch::channel(false);
        let mut threads = Threads::default();
        let Started { incoming, mut stop_result } =
            threads.start(&service, source, &stopped).map_err(RunError::Thread)?;

        let leave = async {
            let notice = shutdown.await;
            context.leaving.store(true, Ordering::Relaxed);
            tokio::time::sleep(notice).await;
        };
        let drained = async {
            let drain = context.drain_begins().await;
            let has_no_clients = context.metrics.connections() == 0;
            let remaining = if has_no_clients { Duration::ZERO } else { drain.left(clock::now()) };
            // Leave time to respond to the operator who requested the drain.
            tokio::time::sleep(remaining.max(MIN_DRAIN)).await;
        };
        let accepting =
            listeners.iter().map(|listener| Box::pin(accept(listener, &incoming, &context)));

        // This task asks all servers how many listeners rooms have. It also runs during the
        // shutdown below, because requests on closing connections may still wait for those counts.
        let mut surveying = Box::pin(service.survey_listeners());

        // Serve until a shutdown or drain (`None`), or until the backend stops by itself (`Some`).
        let early = tokio::select! {
            biased;
            // Check the backend's stop reason before checking for exited threads, because some
            // threads exit when the backend stops.
            result = &mut stop_result => Some(result.expect("the backend reports why it stopped")),
            (never, ..) = select_all(accepting) => match never {},
            never = crate::auth::key_refresh::run(&context) => match never {},
            never = reload_changed_files(&context) => match never {},
            never = config_changes::run(&context, RELOAD_INTERVAL) => match never {},
            never = outbound_files::reload_changed(RELOAD_INTERVAL) => match never {},
            never = context.free_space.watch(context.config.data_dir.as_deref()) => match never {},
            never = context.throttled_log.report_suppressed() => match never {},
            never = context.expire_pusher_activity() => match never {},
            never = context.peer_pool.close_unused() => match never {},
            never = service.operator_key.serve_path() => match never {},
            never = service.send_advisories() => match never {},
            never = service.watch_for_outages() => match never {},
            never = &mut surveying => match never {},
            () = leave => None,
            () = drained => None,
            _ = threads.next() => panic!("a server thread exited unexpectedly"),
        };
        assert!(!matches!(early, Some(Ok(()))), "the backend stopped without a shutdown request");

        context.stop_accepting();
        if early.is_none() {
            service.archive.plan_final_backup(&*service.backend, &context);
        }

        let rejecting = listeners.iter().map(|listener| Box::pin(reject_connections(listener)));
        let ended = async {
            service.withdraw_heartbeat().await;
            let _ = stop.send(true);
            // No timeout is needed, because each thread bounds its own shutdown.
            while threads.next().await.is_some() {}
        };
        tokio::select! {
            biased;
            never = service.announce_slow_shutdown() => match never {},
            () = ended => {}
            (never, ..) = select_all(rejecting) => match never {},
            never = surveying => match never {},
        }

        early.or_else(|| stop_result.try_recv().ok()).unwrap_or(Ok(()))
    }
}

/// Listens with the largest backlog, which the system caps at `net.core.somaxconn`. A client that
/// finds the backlog full has to retry after a second.
fn open_port(address: SocketAddr) -> Result<TcpListener, StartError> {
    let open = || {
        let (socket, address) = new_socket(address)?;
        // A restarted server must not have to wait for its old connections to leave `TIME_WAIT`.
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        socket.listen(u16::MAX.into())
    };
    open().map_err(|error| StartError::Listen(address, error))
}

/// A socket, and the address to bind it to. `[::]` means all addresses of both families, or those
/// of IPv4 on a kernel without IPv6, so that one image runs everywhere.
fn new_socket(address: SocketAddr) -> io::Result<(TcpSocket, SocketAddr)> {
    if address.is_ipv4() {
        return Ok((TcpSocket::new_v4()?, address));
    }
    if !address.ip().is_unspecified() {
        return Ok((TcpSocket::new_v6()?, address));
    }

    match TcpSocket::new_v6() {
        Ok(socket) => {
            socket2::SockRef::from(&socket).set_only_v6(false)?;
            Ok((socket, address))
        }
        Err(error) => {
            tracing::info!(%error, "IPv6 is unavailable; listening on IPv4 only");
            new_socket((Ipv4Addr::UNSPECIFIED, address.port()).into())
        }
    }
}

/// Reloads the keys and the certificate whenever their files change. A file system can hang, and
/// this thread accepts connections, so a helper thread reads the files.
async fn reload_changed_files(context: &Context) -> Infallible {
    loop {
        tokio::time::sleep(RELOAD_INTERVAL).await;

        let before = context.access();
        let checked = Arc::clone(&before);
        let reloaded = spawn_blocking(move || checked.reload_if_changed()).await;

        match reloaded.expect("a panic ends the process") {
            None => {}
            Some(Ok(access)) => {
                // Install the new keys and certificate only if the server's settings are still
                // those from before the files were read. Otherwise this would undo a reload of the
                // whole configuration that has happened meanwhile.
                let is_set = context.set_access_if(access, |current| Arc::ptr_eq(current, &before));
                if is_set {
                    tracing::info!("reloaded changed keys or certificate");
                }
            }
            Some(Err(why)) => {
                // The file may be only partly written, so keep the old settings and try again.
                let why = first(why);
                let text =
                    format!("cannot reload keys or certificate; keeping previous ones: {why}");
                context.throttled_log.warn("files", &text);
            }
        }
    }
}

/// Accepts connections and distributes them to the shards round robin.
async fn accept(
    listener: &Listener,
    shards: &[mpsc::Sender<NewConnection>],
    context: &Context,
) -> Infallible {
    let mut shards = shards.iter().cycle();
    loop {
        let slot = listener.slots.acquire().await;
        let (stream, mut peer) = loop {
            match listener.socket.accept().await {
                Ok(accepted) => break accepted,
                Err(error) => {
                    // The system is most likely out of file descriptors, so pause until some are
                    // closed.
                    context
                        .throttled_log
                        .warn("accept", &format!("cannot accept a connection: {error}"));
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        };

        // Convert an IPv4 client's address to its plain form. A port on `[::]` reports it as
        // `::ffff:10.0.0.1`, which filters on the logs would miss.
        peer.set_ip(peer.ip().to_canonical());

        if let (Ok(stream), Some(shard)) = (stream.into_std(), shards.next()) {
            let connection = Connection { stream, peer, is_inside: listener.is_inside, slot };
            // Sending fails only if the shard has exited, which `Server::run` detects.
            let _ = shard.send(NewConnection::Connection(connection)).await;
        }
    }
}

/// Closes new connections during shutdown. The port stays bound while any client is served, so that
/// no other process can take it and impersonate this server.
async fn reject_connections(listener: &Listener) -> Infallible {
    loop {
        if listener.socket.accept().await.is_err() {
            tokio::time::sleep(ACCEPT_PAUSE).await;
        }
    }
}

/// The minimum duration of a drain.
const MIN_DRAIN: Duration = Duration::from_millis(500);
/// How often the configuration, key and certificate files are checked for changes.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a failed `accept`, which would most likely fail again at once.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
