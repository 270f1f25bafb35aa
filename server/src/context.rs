//! State shared by all parts of a server: configuration, identity, metrics and shutdown flags.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rollcall_archive::Store;
use rollcall_replica::sessions::advisory::Advisory;
use rollcall_shared::id::NodeId;
use rollcall_shared::time::Instant;
use tokio::sync::watch;

use crate::archive::stored_backups::UncheckedStart;
use crate::config::access::Access;
use crate::config::watch::{ConfigWatch, Loaded};
use crate::config::{Config, archive};
use crate::error::{StartError, first};
use crate::memory::{Memory, budgets};
use crate::net::cluster_secret::ClusterSecret;
use crate::net::peer_pool::PeerPool;
use crate::net::pipe::Pipes;
use crate::outbox::Outbox;
use crate::runtime::agreed_time::AgreedTime;
use crate::runtime::clock;
use crate::runtime::drain::Drain;
use crate::telemetry::activity::{Activity, SWEEP_INTERVAL};
use crate::telemetry::disconnects::{Disconnects, Takeovers};
use crate::telemetry::free_space::FreeSpace;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::requests::RefusedRequests;
use crate::telemetry::throttled_log::ThrottledLog;
use crate::telemetry::top::Top;
use crate::webhooks::{self, Webhooks};

/// The program's configuration file, and a function that reads the configuration again.
#[derive(Clone)]
pub(crate) struct ConfigSource {
    pub(crate) file: Option<PathBuf>,
    pub(crate) read: Arc<ReadConfig>,
}

/// A function that reads the configuration as a reload would. It returns the configuration and the
/// changed settings that take effect only after a restart, or `None` if the configuration is
/// invalid.
type ReadConfig = dyn Fn() -> Option<(Config, BTreeSet<String>)> + Send + Sync;

/// The server-wide state, shared by all threads.
pub(crate) struct Context {
    pub(crate) config: Config,
    /// How to read the configuration again. It is unset in an embedded server, whose program passes
    /// each new configuration itself.
    pub(crate) config_source: OnceLock<ConfigSource>,
    pub(crate) config_watch: ConfigWatch,
    /// The secret that peers must prove, if one is configured.
    pub(crate) cluster_secret: Option<ClusterSecret>,
    /// The storage of archived rooms. `None` on a cluster or gateway without the `archive` setting.
    pub(crate) archive: Option<Store>,
    pub(crate) unchecked_start: OnceLock<UncheckedStart>,
    access: watch::Sender<Arc<Access>>,
    /// This server's name as the origin of messages: `server/<node id>`.
    pub(crate) origin: String,
    /// This server's client URLs. Empty if clients use the address that they connected to.
    pub(crate) urls: Vec<String>,
    pub(crate) metrics: Metrics,
    pub(crate) memory: Arc<Memory>,
    pub(crate) free_space: FreeSpace,
    pub(crate) webhooks: Arc<Webhooks>,
    pub(crate) outbox: Option<Outbox>,
    pub(crate) throttled_log: ThrottledLog,
    pub(crate) pusher_activity: Activity,
    pub(crate) refusals: RefusedRequests,
    pub(crate) disconnects: Disconnects,
    pub(crate) takeovers: Takeovers,
    pub(crate) top: Top,
    /// The connections of this server's clients that use HTTP long polling instead of WebSocket.
    pub(crate) pipes: Pipes,
    /// Forwards an HTTP long polling request that has reached this server to the server that holds
    /// the client's connection.
    pub(crate) peer_pool: PeerPool,
    /// Whether shutdown was requested. The server reports that it is not ready, but keeps serving
    /// briefly.
    pub(crate) leaving: AtomicBool,
    /// Whether the server is closing its connections and accepts no new ones.
    pub(crate) draining: AtomicBool,
    is_rehearsal: AtomicBool,
    pub(crate) started: Instant,
    pub(crate) time: AgreedTime,
    /// The drain schedule, once a drain has been requested.
    drain: watch::Sender<Option<Drain>>,
    /// This server's advisory: what it tells all servers about its clients, such as that it is
    /// closing their connections. Sessions then get more time to reconnect.
    pub(crate) advisory: watch::Sender<Advisory>,
    /// The time until which this gateway tells the others that it has closed its client connections
    /// because it lost the log store, in microseconds of the monotonic clock.
    cut_off_until: AtomicU64,
}

impl Context {
    /// Reads the files that the configuration names.
    pub(crate) fn new(mut config: Config, urls: Vec<String>) -> Result<Self, StartError> {
        let cluster_secret = ClusterSecret::load(config.cluster_secret.as_deref());
        let cluster_secret = cluster_secret.map_err(StartError::Secret)?;
        let commit = config.commit;
        let loaded = Loaded::read(&config.auth);
        let access = Access::load(&config).map_err(first)?;
        let endpoints = webhooks::load(&config, &access.pusher).map_err(first)?;
        log_warnings(&access);
        let store = archive::open(&config).map_err(StartError::Config)?;
        archive::log(&config, &access.rooms, store.as_ref());

        let memory = Memory::new(&config.tuning);
        memory.fit_history(&mut config.tuning);
        let too_large = memory.usage().and_then(|usage| {
            budgets::warning(
                usage.limit,
                &config.tuning,
                &access.rooms,
                webhooks::backlogs(&endpoints),
            )
        });
        if let Some(text) = too_large {
            tracing::warn!("{text}");
        }

        Ok(Self {
            memory,
            free_space: FreeSpace::default(),
            access: watch::Sender::new(Arc::new(access)),
            origin: format!("server/{}", config.id),
            webhooks: Arc::new(Webhooks::new(endpoints)),
            outbox: Outbox::load(&config).map_err(StartError::Config)?,
            archive: store,
            config,
            config_source: OnceLock::new(),
            config_watch: ConfigWatch::new(loaded),
            unchecked_start: OnceLock::new(),
            cluster_secret,
            urls,
            metrics: Metrics::new(VERSION, commit),
            throttled_log: ThrottledLog::default(),
            pusher_activity: Activity::default(),
            refusals: RefusedRequests::default(),
            disconnects: Disconnects::default(),
            takeovers: Takeovers::default(),
            top: Top::default(),
            pipes: Pipes::default(),
            peer_pool: PeerPool::default(),
            leaving: AtomicBool::new(false),
            draining: AtomicBool::new(false),
            is_rehearsal: AtomicBool::new(false),
            started: clock::now(),
            time: AgreedTime::default(),
            drain: watch::Sender::new(None),
            advisory: watch::Sender::default(),
            cut_off_until: AtomicU64::new(0),
        })
    }

    /// Starts draining connections over the given time. The server stops being ready and accepts no
    /// new connections. Returns false if a drain is already running, which then continues
    /// unchanged.
    pub(crate) fn begin_drain(&self, over: Duration) -> bool {
        self.drain.send_if_modified(|drain| {
            let is_new = drain.is_none();
            if is_new {
                self.stop_accepting();
                *drain = Some(Drain::new(clock::now(), over));
            }
            is_new
        })
    }

    /// Begins a drain or a shutdown, and announces that the client connections are about to close.
    pub(crate) fn stop_accepting(&self) {
        self.leaving.store(true, Ordering::Relaxed);
        self.draining.store(true, Ordering::Relaxed);
        self.advisory.send_modify(|advisory| advisory.is_closing = true);
    }

    /// Tells the other gateways that this one has closed its client connections because it is not
    /// up to date with the log store.
    ///
    /// A gateway that only lags keeps its lease. Without this announcement, the others would take
    /// the closed connections for ordinary disconnects, and give their sessions no extra time to
    /// reconnect.
    pub(crate) fn announce_cut_off(&self) {
        let until = clock::now() + Advisory::LIFETIME;
        self.cut_off_until.store(until.as_micros(), Ordering::Relaxed);
        self.advisory.send_modify(|advisory| advisory.is_closing = true);
    }

    /// Whether this server is draining or stopping, or has recently closed its client connections
    /// because it lost the log store.
    pub(crate) fn is_closing(&self) -> bool {
        let is_cut_off = clock::now().as_micros() < self.cut_off_until.load(Ordering::Relaxed);
        is_cut_off || self.draining.load(Ordering::Relaxed)
    }

    /// Sets the flag by which this server informs the other servers that it is postponing the
    /// expiry of disconnected sessions.
    pub(crate) fn set_postponing(&self, is_postponing: bool) {
        if self.advisory.borrow().is_postponing != is_postponing {
            self.advisory.send_modify(|advisory| advisory.is_postponing = is_postponing);
        }
    }

    /// Records whether this cluster is a rehearsal: a test restore, which must store no backups.
    ///
    /// The task that applies the replicated log calls this before it starts the archiver, the
    /// component that would store the backups.
    pub(crate) fn set_rehearsal(&self, is_rehearsal: bool) {
        if self.is_rehearsal() != is_rehearsal {
            self.is_rehearsal.store(is_rehearsal, Ordering::Relaxed);
        }
    }

    pub(crate) fn is_rehearsal(&self) -> bool {
        self.is_rehearsal.load(Ordering::Relaxed)
    }

    /// The interval of periodic backups. It is `None` in a rehearsal (a cluster that was restored
    /// as a test), even if `backup_every_s` is set.
    pub(crate) fn backup_every(&self) -> Option<Duration> {
        self.config.tuning.backup_every().filter(|_| !self.is_rehearsal())
    }

    /// The drain schedule, if the server is draining.
    pub(crate) fn drain(&self) -> Option<Drain> {
        *self.drain.borrow()
    }

    /// Waits until a drain starts.
    pub(crate) async fn drain_begins(&self) -> Drain {
        let mut drain = self.drain.subscribe();
        let started = drain.wait_for(Option::is_some).await;
        started
            .expect("the context owns the sender")
            .expect("the wait ends only once a drain is set")
    }

    /// Periodically discards the recorded Pusher events and refusals that no operator reads.
    pub(crate) async fn expire_pusher_activity(&self) -> Infallible {
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            self.pusher_activity.sweep(&self.access().pusher);
        }
    }

    pub(crate) const fn node(&self) -> NodeId {
        self.config.id
    }

    /// Whether clients must send a token.
    pub(crate) const fn requires_token(&self) -> bool {
        self.config.requires_token()
    }

    /// The current access settings.
    pub(crate) fn access(&self) -> Arc<Access> {
        Arc::clone(&self.access.borrow())
    }

    /// Watches the access settings for changes.
    pub(crate) fn access_changes(&self) -> watch::Receiver<Arc<Access>> {
        self.access.subscribe()
    }

    /// Replaces the access settings.
    pub(crate) fn set_access(&self, access: Access) {
        self.set_access_if(access, |_| true);
    }

    /// Replaces the access settings (authentication, TLS and other reloadable settings) if
    /// `is_expected` returns true for the current ones. Returns whether they were replaced.
    pub(crate) fn set_access_if(
        &self,
        mut access: Access,
        is_expected: impl FnOnce(&Arc<Access>) -> bool,
    ) -> bool {
        log_warnings(&access);
        let mut replaced = None;
        self.access.send_if_modified(|current| {
            if !is_expected(current) {
                return false;
            }
            if let (Some(auth), Some(previous)) = (&mut access.auth, &current.auth) {
                auth.inherit_keys(previous);
            }
            // The old settings are freed after the lock is released.
            replaced = Some(std::mem::replace(current, Arc::new(access)));
            true
        })
    }

    /// Makes every shard check its connections' tokens against the current verification keys.
    pub(crate) fn recheck_grants(&self) {
        self.access.send_modify(|_| {});
    }
}

fn log_warnings(access: &Access) {
    for warning in access.warnings() {
        tracing::warn!("{warning}");
    }
    if let Some(why) = &access.validity_error {
        tracing::warn!(error = %why, "clients will reject the TLS certificate; replace it");
    }
}

/// The version of this software.
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");
