//! A server from start to end: its port, what comes there, and its shutdown.
//!
//! The caller's thread accepts connections; all else has threads of its own ([`crate::runtime::threads`]).

use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

use rollcall_shared::id::NodeId;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{mpsc, watch};

use crate::access::Access;
use crate::backend::Source;
use crate::backend::cluster::{self, Member};
use crate::backend::gateway::{self, Gateway};
use crate::config::Config;
use crate::context::Context;
use crate::error::{RunError, StartError, first};
use crate::limits::connections::{self, ConnectionSlots};
use crate::net::cluster_secret::ClusterSecret;
use crate::runtime::clock;
use crate::runtime::threads::{Started, Threads};
use crate::service::Service;
use crate::service::url_at;
use crate::transport::placement::{Connection, Newcomer};
use crate::webhooks;

/// A server whose port is open.
pub struct Server {
    listeners: Listeners,
    local: SocketAddr,
    slots: Arc<ConnectionSlots>,
    context: Arc<Context>,
    service: Arc<Service>,
    source: Box<dyn Source>,
}

/// Makes a running server read its files again.
#[derive(Clone)]
pub struct Reloader(Arc<Context>);

impl Reloader {
    /// From now on those tokens, keys, certificates and origins count that this configuration names. Only links
    /// end whose token was taken back.
    ///
    /// # Errors
    /// All is as it was before, for this reason.
    pub fn reload(&self, config: &Config) -> Result<(), StartError> {
        let access = Access::load(config).map_err(first)?;
        if !access.can_follow(&self.0.access()) {
            return Err(StartError::OnlyAtStart);
        }
        self.0.webhooks.reload(webhooks::load(config, &access.pusher).map_err(first)?);
        self.0.set_access(access);
        Ok(())
    }
}

/// Where connections come in.
struct Listeners {
    listener: TcpListener,
    /// For other servers and operators, where they have an address of their own.
    inside: Option<TcpListener>,
}

impl Listeners {
    /// The next connection, and whether it came inside.
    async fn accept(&self) -> io::Result<(TcpStream, SocketAddr, bool)> {
        let inside = async {
            match &self.inside {
                Some(inside) => inside.accept().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            accepted = self.listener.accept() => accepted.map(|(stream, peer)| (stream, peer, false)),
            accepted = inside => accepted.map(|(stream, peer)| (stream, peer, true)),
        }
    }
}

impl Server {
    /// All that is wrong with a configuration and the files it names, as far as it shows before a
    /// server starts.
    #[must_use]
    pub fn faults(config: &Config) -> Vec<StartError> {
        let access = Access::load(config);
        let apps = access.as_ref().map(|access| access.pusher.clone()).unwrap_or_default();
        let access = access.err().into_iter().flatten();
        let secret = ClusterSecret::load(config.cluster_secret.as_deref());
        let secret = secret.err().map(StartError::Secret);
        let log = gateway::check(config).err().map(StartError::Log);
        let faults = config.faults().into_iter().map(StartError::Config);
        let webhooks = webhooks::load(config, &apps).err().into_iter().flatten();
        faults.chain(access).chain(webhooks).chain(secret).chain(log).collect()
    }

    /// What else whoever checks a configuration has to know: what shows only when a server starts with it, and
    /// what it starts in spite of. Nothing is changed by the look.
    #[must_use]
    pub fn doubts(config: &Config) -> Vec<StartError> {
        let outdated = Access::load(config).ok().and_then(|access| access.is_outdated);
        let folder =
            if config.faults().is_empty() { cluster::check_folder(config) } else { Ok(()) };
        outdated.map(StartError::Tls).into_iter().chain(folder.err()).collect()
    }

    /// What a server with this configuration would say of its members, where its folder knows others than it is told.
    #[must_use]
    pub fn hint(config: &Config) -> Option<String> {
        cluster::hint_of_folder(config)
    }

    /// Settings that are valid but probably unintended. A server logs the same at start-up.
    #[must_use]
    pub fn warnings(config: &Config) -> Vec<String> {
        Access::load(config).map(|access| access.warnings()).unwrap_or_default()
    }

    /// Checks the configuration and opens the port.
    ///
    /// # Errors
    /// [`StartError`] says what to change.
    pub async fn bind(mut config: Config) -> Result<Self, StartError> {
        if let Some(fault) = config.faults().into_iter().next() {
            return Err(StartError::Config(fault));
        }
        if config.tuning.threads == 0 {
            config.tuning.threads = thread::available_parallelism().map_or(2, |it| it.get().max(2));
        }
        let most = connections::ConnectionLimits::allowed(
            config.tuning.threads,
            config.tuning.max_connections,
        );
        let most = most.map_err(StartError::OpenFiles)?;
        config.tuning.max_connections = most.links;
        let listener = open_port(config.listen)?;
        let inside = config.listen_inside.map(open_port).transpose()?;
        let local = listener.local_addr().map_err(|why| StartError::Listen(config.listen, why))?;
        // Whoever listens on all interfaces is reached under the address the client came to.
        let mut urls = config.advertise.clone();
        if urls.is_empty() && !local.ip().is_unspecified() {
            urls.push(url_at(local, config.tls_cert.is_some()));
        }
        let place = gateway::Place::take(&mut config, &urls).await?;
        let context = Arc::new(Context::new(config, urls)?);
        let source: Box<dyn Source> = match place {
            Some(place) => Box::new(Gateway::new(Arc::clone(&context), place)),
            None => Box::new(Member::open(Arc::clone(&context))?),
        };
        let service = Service::new(Arc::clone(&context), source.backend());
        let slots = ConnectionSlots::new(most.others);
        Ok(Self {
            listeners: Listeners { listener, inside },
            local,
            slots,
            context,
            service,
            source,
        })
    }

    /// Its number within its cluster, or among the gateways of its directory.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.context.node()
    }

    /// How many servers its cluster has; gateways are none.
    #[must_use]
    pub fn members(&self) -> usize {
        let is_gateway = self.context.config.log.is_some();
        if is_gateway { 1 } else { self.service.backend.cluster().members.len() }
    }

    /// The address that is listened on.
    #[must_use]
    pub const fn local_addr(&self) -> SocketAddr {
        self.local
    }

    /// Where other servers and operators have an address of their own.
    #[must_use]
    pub fn inside_addr(&self) -> Option<SocketAddr> {
        self.listeners.inside.as_ref()?.local_addr().ok()
    }

    /// The most links of clients: as many as configured, or as the limit of open files has room for.
    #[must_use]
    pub fn max_connections(&self) -> usize {
        self.context.config.tuning.max_connections
    }

    /// The WebSocket URL for clients; where the server listens on all interfaces, the one for
    /// clients on this machine.
    #[must_use]
    pub fn url(&self) -> String {
        let here = || {
            let ip: IpAddr = match self.local {
                SocketAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
                SocketAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
            };
            url_at(SocketAddr::new(ip, self.local.port()), self.context.config.tls_cert.is_some())
        };
        self.context.urls.first().cloned().unwrap_or_else(here)
    }

    /// What makes it read its files again while it runs.
    #[must_use]
    pub fn reloader(&self) -> Reloader {
        Reloader(Arc::clone(&self.context))
    }

    /// Serves until `shutdown` is ready, and on for as long as that says, not ready any more in the eyes
    /// of load balancers; or until an operator has had it emptied. Then it hands over what it leads, tells clients to
    /// move, and ends.
    ///
    /// # Errors
    /// [`RunError`] when a thread cannot be started, or when the server must end.
    ///
    /// # Panics
    /// If a part of the server ends that must not, which is a bug.
    pub async fn run(self, shutdown: impl Future<Output = Duration>) -> Result<(), RunError> {
        let Self { listeners, slots, context, service, source, .. } = self;
        let (stop, stopped) = watch::channel(false);
        let mut threads = Threads::default();
        let Started { newcomers, mut over } =
            threads.start(&service, source, &stopped).map_err(RunError::Thread)?;
        let leave = async {
            let notice = shutdown.await;
            context.leaving.store(true, Ordering::Relaxed);
            tokio::time::sleep(notice).await;
        };
        let emptied = async {
            let drain = context.drain_begins().await;
            let nobody = context.metrics.connections() == 0;
            let over = if nobody { Duration::ZERO } else { drain.left(clock::now()) };
            // Whoever asked for it hears that it has begun.
            tokio::time::sleep(over.max(MOMENT)).await;
        };
        let early = tokio::select! {
            biased;
            // Before the threads, some of which end because of it.
            over = &mut over => Some(over.expect("the node says why it stops")),
            never = accept(&listeners, &slots, &newcomers, &context) => match never {},
            never = crate::key_refresh::run(&context) => match never {},
            never = follow_files(&context) => match never {},
            never = context.throttled_log.sum_up() => match never {},
            () = leave => None,
            () = emptied => None,
            _ = threads.next() => panic!("a server thread exited unexpectedly"),
        };
        assert!(!matches!(early, Some(Ok(()))), "nobody has asked the server to end");
        context.leaving.store(true, Ordering::Relaxed);
        context.draining.store(true, Ordering::Relaxed);
        let _ = stop.send(true);
        // Each thread ends by itself now; the bound of the slowest is its own.
        let ended = async { while threads.next().await.is_some() {} };
        tokio::select! {
            () = ended => {}
            never = turn_away(&listeners) => match never {},
        }
        early.or_else(|| over.try_recv().ok()).unwrap_or(Ok(()))
    }
}

/// Opens a port for as many at once as the system has a queue for: it cuts that number to its own limit
/// (`net.core.somaxconn`). Who finds the queue full is not heard for a second.
fn open_port(address: SocketAddr) -> Result<TcpListener, StartError> {
    let open = || {
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        // A server that is started again must not wait for the end of its former connections.
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        socket.listen(u16::MAX.into())
    };
    open().map_err(|fault| StartError::Listen(address, fault))
}

/// Reads keys and certificate again whenever their files are others.
async fn follow_files(context: &Context) -> Infallible {
    loop {
        tokio::time::sleep(FOLLOW).await;
        match context.access().follow() {
            None => {}
            Some(Ok(access)) => {
                tracing::info!("reloaded changed keys or certificate");
                context.set_access(access);
            }
            Some(Err(why)) => {
                // It may be half written.
                let why = first(why);
                let text =
                    format!("cannot reload keys or certificate; keeping previous ones: {why}");
                context.throttled_log.warn("files", &text);
            }
        }
    }
}

/// Hands connections to the shards in turn.
async fn accept(
    listeners: &Listeners,
    slots: &Arc<ConnectionSlots>,
    shards: &[mpsc::Sender<Newcomer>],
    context: &Context,
) -> Infallible {
    let mut shards = shards.iter().cycle();
    loop {
        let slot = slots.enter().await;
        let (stream, peer, is_inside) = loop {
            match listeners.accept().await {
                Ok(accepted) => break accepted,
                Err(error) => {
                    // The whole system is out of files, most likely: some must be closed first.
                    context
                        .throttled_log
                        .warn("accept", &format!("cannot accept a connection: {error}"));
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        };
        if let (Ok(stream), Some(shard)) = (stream.into_std(), shards.next()) {
            let connection = Connection { stream, peer, is_inside, slot };
            // A shard that is gone is noticed by who watches over the threads.
            let _ = shard.send(Newcomer::Connection(connection)).await;
        }
    }
}

/// Closes what still comes. The port is this server's as long as it answers anybody: whoever had it could pose as it.
async fn turn_away(listeners: &Listeners) -> Infallible {
    loop {
        if listeners.accept().await.is_err() {
            tokio::time::sleep(ACCEPT_PAUSE).await;
        }
    }
}

/// How long a server goes on at least that is emptied.
const MOMENT: Duration = Duration::from_millis(500);
/// How often it is looked whether keys or certificate are others.
const FOLLOW: Duration = Duration::from_secs(1);
/// How long to wait when no connection can be accepted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
