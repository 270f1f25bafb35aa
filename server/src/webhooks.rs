//! Webhook delivery. Every server tracks the replicated queues (backlogs) of undelivered events.
//! The leader, or the coordinator among gateways, also registers its endpoints in the log and runs
//! one sender for each.
//!
//! `rollcall_replica::webhooks` selects each endpoint's events, and holds its backlog and delivery
//! position.

mod config;
mod encoding;
mod lag;
mod monitor;
mod pusher;
mod sender;
mod standard;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use rollcall_replica::command::Call;
use rollcall_replica::operation::{Limit, Outcome, Rejection};
use rollcall_replica::webhooks::Endpoint;
use tokio::sync::{OnceCell, watch};
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{sleep, timeout};

pub(crate) use config::{Webhook, backlogs, load};
pub(crate) use monitor::{Monitor, add_metrics};

use crate::backend::{Backend, WebhookView};
use crate::runtime::clock;

/// The webhook state of this server that is not replicated.
pub(crate) struct Webhooks {
    pub(crate) monitor: Monitor,
    configured: watch::Sender<Vec<Webhook>>,
    ready: OnceCell<()>,
    writable: OnceCell<()>,
}

impl Webhooks {
    pub(crate) fn new(configured: Vec<Webhook>) -> Self {
        let configured = watch::Sender::new(configured);
        Self {
            monitor: Monitor::default(),
            configured,
            ready: OnceCell::new(),
            writable: OnceCell::new(),
        }
    }

    pub(crate) fn reload(&self, configured: Vec<Webhook>) {
        self.configured.send_replace(configured);
    }

    /// Waits briefly until the webhook endpoints are in the replicated state, before a readiness
    /// check succeeds. Once one such wait has ended, later checks do not wait.
    pub(crate) async fn before_ready(&self, backend: &dyn Backend) {
        self.ready.get_or_init(|| self.registered(backend)).await;
    }

    /// Delays the first clients until the webhook endpoints are registered, because their writes
    /// would otherwise cause no webhook events.
    pub(crate) async fn before_write(&self, backend: &dyn Backend) {
        self.writable.get_or_init(|| self.registered(backend)).await;
    }

    /// Waits until the configured webhook endpoints are in the replicated state, but only briefly.
    /// During a rolling configuration change they may not appear, because the leader registers the
    /// endpoints of its own configuration, which can differ.
    async fn registered(&self, backend: &dyn Backend) {
        let has_all = |view: &WebhookView| {
            self.configured.borrow().iter().all(|it| view.webhooks.get(&it.endpoint.name).is_some())
        };
        let mut view = backend.calls().webhooks();
        let _ =
            timeout(START_TIMEOUT, view.wait_for(|view| view.is_rehearsal || has_all(view))).await;
    }
}

/// Runs webhook delivery until dropped. It has its own thread, so that signing and TLS never delay
/// clients.
pub(crate) async fn run(webhooks: Arc<Webhooks>, backend: Arc<dyn Backend>) -> Infallible {
    let (mut view, mut configured) = (backend.calls().webhooks(), webhooks.configured.subscribe());
    let mut senders = BTreeMap::new();
    let (mut retry, mut logged) = (REGISTER_RETRY_MIN, None);
    loop {
        let current = view.borrow_and_update().clone();
        webhooks.monitor.observe(&current, clock::now());
        let endpoints: Vec<_> =
            configured.borrow_and_update().iter().map(|it| it.endpoint.clone()).collect();
        let names = endpoints.iter().map(|it| &it.name).filter(|_| current.is_sender);
        senders.retain(|running, _| names.clone().any(|name| name == running));
        for name in names {
            senders.entry(name.clone()).or_insert_with(|| {
                let (webhooks, backend) = (Arc::clone(&webhooks), Arc::clone(&backend));
                AbortOnDrop(spawn_local(sender::run(name.clone(), webhooks, backend)))
            });
        }
        let must_register = current.is_sender && !current.webhooks.is_configured(&endpoints);
        let is_busy = current.webhooks.iter().any(|backlog| !backlog.is_empty());
        // Holding this snapshot of the webhook backlogs would keep delivered events in memory.
        drop(current);
        if must_register && let Err(error) = register(&*backend, endpoints).await {
            // A new cluster briefly refuses to register webhooks, until its log has reached the
            // current format version.
            if retry == REGISTER_RETRY_MAX && logged.replace(error) != Some(error) {
                tracing::warn!(error, "cannot register webhook endpoints; retrying");
            }
            sleep(retry).await;
            retry = (retry * 2).min(REGISTER_RETRY_MAX);
            continue;
        }
        (retry, logged) = (REGISTER_RETRY_MIN, None);
        let changed = async {
            if is_busy {
                sleep(OBSERVE_INTERVAL).await;
            }
            view.changed().await
        };
        tokio::select! {
            Ok(()) = changed => {}
            _ = configured.changed() => {}
        }
    }
}

/// Writes the names, filters and limits of the webhook endpoints to the replicated log.
async fn register(backend: &dyn Backend, endpoints: Vec<Endpoint>) -> Result<(), &'static str> {
    let count = endpoints.len();
    match backend.calls().apply(Call::SetWebhooks(endpoints), None).await {
        Ok(Outcome::Rejected(Rejection::Full(Limit::WebhookEndpoints))) => {
            Err("too many endpoints were removed within the last hour")
        }
        Ok(_) => {
            tracing::info!(count, "webhook endpoints registered");
            Ok(())
        }
        Err(_) => Err("the cluster is not accepting writes"),
    }
}

struct AbortOnDrop(JoinHandle<()>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Minimum time between observations of a busy webhook backlog. Backlogs can change with every
/// commit, which is too often to wake this thread on every server.
const OBSERVE_INTERVAL: Duration = Duration::from_millis(100);
const START_TIMEOUT: Duration = Duration::from_secs(2);
const REGISTER_RETRY_MIN: Duration = Duration::from_millis(1);
const REGISTER_RETRY_MAX: Duration = Duration::from_secs(1);
