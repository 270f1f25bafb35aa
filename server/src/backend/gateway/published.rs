//! The data that a gateway's main task shares with the shards: the replicated state and the
//! cluster's status.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use arc_swap::ArcSwap;
use rollcall_log_store::{Event, Request as StoreRequest};
use rollcall_replica::consensus::ids::{ClusterId, Position};
use rollcall_replica::directory::Bounds;
use rollcall_replica::gateway::entry::GatewayInfo;
use rollcall_replica::gateway::state::State as ReplicatedState;
use rollcall_replica::gateway::{Config, Gateway};
use rollcall_shared::id::NodeId;
use rollcall_shared::time::Instant;
use rollcall_shared::wire::{MemberState, MemberStatus, Role};
use tokio::sync::{Notify, watch};

use super::broker::{Broker, Token};
use super::checkpoint::Checkpoint;
use super::format_switch::SharedWait;
use super::store_waits::StoreWaits;
use crate::backend::{Cluster, Member, State};
use crate::context::Context;
use crate::runtime::clock;

/// The published state, shared by the node and the shards.
pub(super) struct Published {
    pub(super) context: Arc<Context>,
    pub(super) broker: Option<Broker>,
    pub(super) format_wait: SharedWait,
    /// Whether a survey has confirmed an outage of the store, since the node last looked.
    pub(super) is_outage_confirmed: AtomicBool,
    pub(super) server_list_changes: watch::Sender<()>,
    directory: ClusterId,
    checkpoint: Mutex<Checkpoint>,
    /// The replicated state as applied on this gateway. It is updated before any response or event
    /// that depends on it is sent.
    view: ArcSwap<State>,
    position: AtomicU64,
    /// When the state was last confirmed to include the whole log, in microseconds of the monotonic
    /// clock.
    current_as_of: AtomicU64,
    /// When the store last responded, on the same clock.
    responded_at: AtomicU64,
    store_waits: Mutex<StoreWaits>,
    status: ArcSwap<GatewayStatus>,
    status_changed: Notify,
}

/// The part of a gateway's status that rarely changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct GatewayStatus {
    /// Whether the store is reachable and the state is current.
    is_up_to_date: bool,
    has_compared_clocks: bool,
    has_write_timeouts: bool,
    /// The coordinator: the gateway that expires sessions and trims the log.
    coordinator: Option<NodeId>,
    grace_ms: u64,
    bounds: Bounds,
    /// For each gateway: its node id, the log position at which it joined, and the information that
    /// it published about itself.
    gateways: Vec<(NodeId, Position, GatewayInfo)>,
}

impl GatewayStatus {
    pub(super) fn new(gateway: &Gateway, is_up_to_date: bool) -> Self {
        let replicated = gateway.state();
        let gateways = replicated.gateways.iter();
        let gateways = gateways.map(|(node, it)| (*node, it.joined, it.about.clone()));
        Self {
            is_up_to_date,
            has_compared_clocks: !gateway.awaits_clocks(),
            has_write_timeouts: gateway.has_write_timeouts(),
            coordinator: replicated.coordinator().map(|(node, _)| node),
            grace_ms: u64::try_from(replicated.directory.grace().as_millis()).unwrap_or(u64::MAX),
            bounds: replicated.directory.bounds(),
            gateways: gateways.collect(),
        }
    }
}

impl Published {
    pub(super) fn new(
        context: Arc<Context>,
        checkpoint: Checkpoint,
        replicated: &ReplicatedState,
        broker: Option<Broker>,
    ) -> Self {
        let state = State::new(replicated.directory.database().clone());
        Self {
            context,
            broker,
            format_wait: SharedWait::default(),
            is_outage_confirmed: AtomicBool::new(false),
            server_list_changes: watch::Sender::new(()),
            directory: ClusterId(checkpoint.directory),
            checkpoint: Mutex::new(checkpoint),
            view: ArcSwap::from_pointee(state),
            position: AtomicU64::new(replicated.position.0),
            current_as_of: AtomicU64::new(clock::now().as_micros()),
            responded_at: AtomicU64::new(0),
            store_waits: Mutex::default(),
            status: ArcSwap::default(),
            status_changed: Notify::new(),
        }
    }

    pub(super) const fn directory(&self) -> ClusterId {
        self.directory
    }

    /// This gateway's checkpoint (record of how far it has seen the log), which covers everything
    /// that clients and other gateways have received from it.
    pub(super) fn checkpoint(&self) -> MutexGuard<'_, Checkpoint> {
        self.checkpoint.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The log position of the published state.
    pub(super) fn position(&self) -> Position {
        Position(self.position.load(Ordering::Relaxed))
    }

    pub(super) fn state(&self) -> Arc<State> {
        self.view.load_full()
    }

    /// Publishes the new state. Must be called before any output that depends on it is sent.
    pub(super) fn publish(&self, state: Option<Arc<State>>, gateway: &Gateway) {
        if let Some(state) = state {
            self.view.store(state);
        }
        self.position.store(gateway.state().position.0, Ordering::Relaxed);
        self.current_as_of.store(gateway.current_as_of().as_micros(), Ordering::Relaxed);
        let responded_at = gateway.responded_at().unwrap_or_default();
        self.responded_at.store(responded_at.as_micros(), Ordering::Relaxed);
    }

    /// Publishes the status, and logs changes that matter to operators.
    pub(super) fn publish_status(&self, standing: GatewayStatus) {
        let before = self.status.load();
        if **before == standing {
            return;
        }
        if standing.is_up_to_date != before.is_up_to_date {
            if standing.is_up_to_date {
                tracing::info!("gateway is up to date");
            } else {
                tracing::warn!("gateway is not up to date with the store; refusing requests");
            }
        }
        let numbers = |standing: &GatewayStatus| -> Vec<NodeId> {
            standing.gateways.iter().map(|(node, ..)| *node).collect()
        };
        let (now, then) = (numbers(&standing), numbers(&before));
        for node in now.iter().filter(|node| !then.contains(node)) {
            tracing::info!(gateway = node.0, "gateway joined");
        }
        for node in then.iter().filter(|node| !now.contains(node)) {
            tracing::info!(gateway = node.0, "gateway left");
        }
        if let Some(broker) = &self.broker {
            broker.set_gateways(
                standing.gateways.iter().map(|(node, at, it)| (*node, *at, &*it.version)),
            );
        }
        let has_other_gateways = standing.gateways != before.gateways;
        self.status.store(Arc::new(standing));
        if has_other_gateways {
            self.server_list_changes.send_replace(());
        }
        self.status_changed.notify_waiters();
    }

    /// Whether the state is current. The clock also reveals a pause of the process that the node
    /// has not seen yet.
    pub(super) fn is_up_to_date(&self) -> bool {
        self.status.load().is_up_to_date && self.behind() < UP_TO_DATE
    }

    pub(super) fn awaits_clocks(&self) -> bool {
        !self.status.load().has_compared_clocks
    }

    pub(super) async fn clocks_compared(&self) {
        loop {
            let changed = self.status_changed.notified();
            if !self.awaits_clocks() {
                return;
            }
            changed.await;
        }
    }

    /// See [`crate::backend::Backend::patience`].
    pub(super) fn patience(&self, waited: Duration) -> Duration {
        let until_silent = Config::TIMEOUT.saturating_sub(self.store_silence());
        until_silent.min(Config::CUTOFF.saturating_sub(waited))
    }

    pub(super) fn store_silence(&self) -> Duration {
        clock::now().since(Instant::from_micros(self.responded_at.load(Ordering::Relaxed)))
    }

    pub(super) fn record_request(&self, request: &StoreRequest) {
        let latency = &self.context.metrics.store.recent;
        self.store_waits().handle_request(clock::now(), request, latency);
    }

    pub(super) fn record_event(&self, event: &Event) {
        let appended = self.store_waits().handle_event(clock::now(), event);
        if let Some(took) = appended {
            self.context.metrics.store.appended(took);
        }
    }

    fn store_waits(&self) -> MutexGuard<'_, StoreWaits> {
        self.store_waits.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn behind(&self) -> Duration {
        clock::now().since(Instant::from_micros(self.current_as_of.load(Ordering::Relaxed)))
    }

    /// A gateway's advertised URLs, without those that it shares with another, which lead to a load
    /// balancer.
    pub(super) fn direct_urls(&self, node: NodeId) -> Option<Vec<String>> {
        let gateways = &self.status.load().gateways;
        let (.., about) = gateways.iter().find(|(id, ..)| *id == node)?;
        // A crashed gateway stays listed for a while, so its successor may share all URLs with it.
        let is_shared = |url: &String| {
            gateways.iter().any(|(.., other)| other.urls != about.urls && other.urls.contains(url))
        };
        let is_balanced = |url: &String| is_shared(url) || self.context.urls.contains(url);
        Some(about.urls.iter().filter(|url| !is_balanced(url)).cloned().collect())
    }

    pub(super) fn cluster(&self) -> Cluster {
        let standing = self.status.load();
        let (me, links) = (self.context.node(), self.context.metrics.connections());
        // A gateway that is not up to date cannot know the current coordinator.
        let coordinator = standing.coordinator.filter(|_| standing.is_up_to_date);
        let role = |node| if coordinator == Some(node) { Role::Leader } else { Role::Follower };
        let member = |(node, joined, about): &(NodeId, Position, GatewayInfo)| {
            let status = MemberStatus::new(*node, String::new(), MemberState::Up)
                .role(role(*node))
                .epoch(joined.0)
                .links((*node == me).then_some(links))
                .polling_links(self.context.metrics.polling_connections().filter(|_| *node == me))
                .latency((*node == me).then(|| self.context.metrics.storage_latency()))
                .version(Token::split(&about.version).0.to_owned());
            Member { urls: about.urls.clone(), peer_url: None, status }
        };
        let append_wait = self.store_waits().write_wait(clock::now());
        Cluster {
            id: format!("{:016x}", self.directory.0),
            role: role(me),
            leader: coordinator,
            epoch: 0,
            commit: self.position().0,
            session_grace_ms: standing.grace_ms,
            bounds: standing.bounds,
            readable: standing.is_up_to_date,
            behind: self.behind(),
            append_wait,
            has_write_timeouts: standing.has_write_timeouts,
            client_links: Some(CLIENT_LINKS),
            peer_urls: Vec::new(),
            leader_peer_url: None,
            members: standing.gateways.iter().map(member).collect(),
        }
    }
}

/// A gateway counts as up to date for this long after its state was last confirmed as current.
pub(super) const UP_TO_DATE: Duration = Duration::from_secs(2);
/// How many gateways are listed to a client that does not ask for all, and may connect to each.
const CLIENT_LINKS: usize = 3;
