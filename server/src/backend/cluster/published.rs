//! The data that the replica's task shares with the shards (the threads that serve clients): the
//! replicated state as applied on this server, and the cluster's status.
//!
//! Readers never wait for a lock that can be held for long.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use arc_swap::ArcSwap;
use rollcall_replica::consensus::RoleKind;
use rollcall_replica::consensus::config::Members;
use rollcall_replica::consensus::ids::ClusterId;
use rollcall_replica::directory::Bounds;
use rollcall_replica::{Format, Replica};
use rollcall_shared::id::NodeId;
use rollcall_shared::time::Instant;
use rollcall_shared::wire::{Latency, MemberState, MemberStatus, Role, RoundTrip};
use tokio::sync::{Notify, watch};

use super::catching_up::{BEHIND, CatchingUp};
use super::report::Report;
use crate::backend::relay::Relay;
use crate::backend::{Cluster, Member, State};
use crate::config::{MAX_URLS, websocket_url};
use crate::context::{Context, VERSION};
use crate::runtime::clock;
use crate::telemetry::latency::{RecentMean, Waiting};

/// The replicated state and cluster status that the replica's task publishes to the peer
/// connections and the shards.
pub(crate) struct Published {
    pub(super) context: Arc<Context>,
    pub(super) relay: Arc<Relay>,
    /// The replicated state as applied on this server. It is updated before any response or event
    /// that depends on it is sent.
    view: ArcSwap<State>,
    /// This server may answer lookups from `view`, its own copy of the replicated state, until this
    /// time, in microseconds of the monotonic clock. 0 means that it may not do so at all.
    readable_until: AtomicU64,
    /// When the read lease ends, in microseconds of the monotonic clock. Unlike `readable_until`,
    /// it is also set while reads must wait for entries that are not committed yet.
    leased_until: AtomicU64,
    /// This server's role, leader and epoch as of the replica's last event loop iteration.
    leadership: ArcSwap<Leadership>,
    commit: AtomicU64,
    /// One more than the latest epoch in which this server has known a leader. The election metric
    /// counts only epochs from this number on, so that it counts each election once.
    next_counted_epoch: AtomicU64,
    /// The cluster's member list, which can change at run time.
    servers: ArcSwap<Servers>,
    /// Notified when the member list changes, or when a server is about to be added to it.
    pub(super) changed: Notify,
    /// Signals that clients must be sent the server list again.
    pub(super) server_list_changes: watch::Sender<()>,
    /// Whether this server has logged the error that it ignores the backup restored into its data
    /// directory, because the other servers already form a cluster.
    ignores_restored: AtomicBool,
    catching_up: Mutex<CatchingUp>,
}

/// The servers of a cluster.
pub(super) struct Servers {
    pub(super) members: Members,
    /// A server that is being added, and is dialled so that it can join.
    pub(super) invited: Option<(NodeId, String)>,
    /// All members except this server, by id.
    others: BTreeMap<NodeId, Arc<PeerInfo>>,
}

impl Servers {
    /// The cluster's members and any server that is being added, with their addresses.
    pub(super) fn listed(&self) -> impl Iterator<Item = &(NodeId, String)> {
        self.members.servers().iter().chain(&self.invited)
    }

    /// Builds the list of servers from `members`. If a peer has the same URL in the previous list,
    /// `known`, the data about that peer is kept, such as its status report and round-trip time.
    fn new(members: Members, me: NodeId, known: Option<&Self>) -> Self {
        let others = members.servers().iter().filter(|(id, _)| *id != me);
        let other = |(id, url): &(NodeId, String)| {
            let known =
                known.and_then(|known| known.others.get(id)).filter(|peer| peer.peer_url == *url);
            (*id, known.map_or_else(|| Arc::new(PeerInfo::new(url)), Arc::clone))
        };
        Self { others: others.map(other).collect(), members, invited: None }
    }
}

/// A server's role and its view of the cluster's leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Leadership {
    role: Role,
    /// The current leader, if known.
    leader: Option<NodeId>,
    epoch: u64,
    is_handing_over: bool,
    /// The cluster incarnation, once known.
    cluster: Option<ClusterId>,
    /// The format version that entries of the replicated log may currently use.
    format: Format,
    settings: Settings,
}

/// The cluster-wide settings, taken from the leader's configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Settings {
    session_grace_ms: u64,
    bounds: Bounds,
}

/// What this server knows about a peer.
struct PeerInfo {
    /// The peer's URL for server connections.
    peer_url: String,
    /// The peer's client URL, derived from its peer URL. Used until it advertises one.
    url: String,
    /// Whether the peer is connected and responding.
    linked: AtomicBool,
    /// How many entries the peer has not received, or [`UNKNOWN`] if this server is not the leader.
    lag: AtomicU64,
    round_trip: RecentMean,
    /// The data about this peer from status reports. The lock is held only to copy it.
    reported: Mutex<Reported>,
}

/// Data about a peer from status reports.
#[derive(Default)]
struct Reported {
    /// The peer's latest status report.
    report: Option<Report>,
    /// The client URLs that the peer advertises.
    urls: Vec<String>,
    /// The peer's client URLs as relayed by a third server.
    urls_by_others: Vec<String>,
}

/// The sentinel for a follower whose replication lag is unknown.
const UNKNOWN: u64 = u64::MAX;

impl PeerInfo {
    fn new(peer_url: &str) -> Self {
        let url = peer_url.strip_suffix("/peer").map(|base| format!("{base}/ws"));
        Self {
            peer_url: peer_url.to_owned(),
            url: url.unwrap_or_default(),
            linked: AtomicBool::new(false),
            lag: AtomicU64::new(UNKNOWN),
            round_trip: RecentMean::default(),
            reported: Mutex::default(),
        }
    }

    fn reported(&self) -> MutexGuard<'_, Reported> {
        self.reported.lock().expect("no holder of the lock panics")
    }

    fn report(&self) -> Option<Report> {
        self.reported().report.clone()
    }

    /// The peer's client URLs: those it advertises, else those relayed by others, else one derived
    /// from its peer URL.
    fn urls(&self) -> Vec<String> {
        let Reported { urls, urls_by_others, .. } = &*self.reported();
        let known = [urls, urls_by_others].into_iter().find(|urls| !urls.is_empty());
        known.cloned().unwrap_or_else(|| vec![self.url.clone()])
    }
}

impl Leadership {
    fn of(replica: &Replica) -> Self {
        let consensus = replica.consensus();
        let role = match consensus.role() {
            RoleKind::Follower => Role::Follower,
            RoleKind::Candidate => Role::Candidate,
            RoleKind::Leader => Role::Leader,
            RoleKind::Blank => Role::Blank,
        };
        let leader = consensus.leader();
        let epoch = consensus.epoch().0;

        let bounds = replica.directory().bounds();
        let session_grace_ms = u64::try_from(replica.grace().as_millis()).unwrap_or(u64::MAX);
        let settings = Settings { session_grace_ms, bounds };

        let cluster = consensus.cluster();
        let format = consensus.format();
        let is_handing_over = consensus.is_handing_over();
        Self { role, leader, epoch, is_handing_over, cluster, format, settings }
    }
}

impl Published {
    pub(crate) fn new(context: Arc<Context>, replica: &Replica) -> Self {
        let members = replica.consensus().config().members.clone();
        let servers = Servers::new(members, context.config.id, None);
        let state = State::new(replica.database().clone());
        Self {
            servers: ArcSwap::from_pointee(servers),
            changed: Notify::new(),
            server_list_changes: watch::Sender::new(()),
            view: ArcSwap::from_pointee(state),
            relay: Relay::new(&context.metrics),
            context,
            readable_until: AtomicU64::new(0),
            leased_until: AtomicU64::new(0),
            leadership: ArcSwap::from_pointee(Leadership::of(replica)),
            commit: AtomicU64::new(0),
            next_counted_epoch: AtomicU64::new(0),
            ignores_restored: AtomicBool::new(false),
            catching_up: Mutex::default(),
        }
    }

    /// Publishes a new member list.
    pub(crate) fn set_members(&self, members: &Members) {
        let me = self.context.config.id;
        let servers = Servers::new(members.clone(), me, Some(&self.servers.load()));

        let ids: Vec<_> = members.ids().rev().map(|id| id.to_string()).collect();
        tracing::info!("cluster membership changed: servers {}", ids.join(", "));
        if !members.contains(me) {
            tracing::warn!(
                "this server is not a member and serves no clients; add it with `rollcall member \
                 add {me}=URL`"
            );
        }

        self.servers.store(Arc::new(servers));
        self.changed.notify_one();
        self.server_list_changes.send_replace(());
    }

    /// Marks a server as being added to the cluster, so that it is dialled. Does nothing if it is
    /// already a member.
    pub(crate) fn invite(&self, id: NodeId, url: String) {
        let current = self.servers.load();
        if !current.members.contains(id) {
            let members = current.members.clone();
            let others = current.others.clone();
            self.servers.store(Arc::new(Servers { members, invited: Some((id, url)), others }));
            self.changed.notify_one();
        }
    }

    pub(super) fn servers(&self) -> Arc<Servers> {
        self.servers.load_full()
    }

    /// Makes the replica's read lease, role and any `changed` replicated state visible to the other
    /// threads. It must be called before any of the replica's new output is sent to clients or
    /// peers.
    pub(crate) fn publish(&self, replica: &Replica, now: Instant, changed: Option<Arc<State>>) {
        if let Some(state) = changed {
            self.view.store(state);
        }
        // Store the read lease's end after the state. A thread that sees the new lease then also
        // sees the new state, and cannot answer a lookup from the previous one.
        let until = replica.readable_until(now).unwrap_or_default();
        self.readable_until.store(until.as_micros(), Ordering::Release);

        // Report no read lease while the server applies a backlog of log entries. Also report none
        // while the replicated log is still in a format that is too old to serve requests (rule
        // R38a in `docs/internals/replication.md`). With a lease, the server would look ready for
        // clients.
        let is_ready = !replica.is_behind() && replica.database().is_served();
        let lease = if is_ready { replica.consensus().read_lease(now) } else { None };
        self.leased_until.store(lease.map_or(0, |(_, end)| end.as_micros()), Ordering::Release);

        let mut known = Leadership::of(replica);
        let before = **self.leadership.load();
        if known.leader.is_none() || replica.is_behind() {
            // While the server replays old log entries, its state passes through outdated values of
            // the cluster-wide settings. So keep publishing the previous values.
            known.settings = before.settings;
        }

        if known != before {
            self.leadership.store(Arc::new(known));

            if known.settings != before.settings {
                let Settings { session_grace_ms, bounds } = known.settings;
                let Bounds { registrations: max_registrations, sessions: max_sessions } = bounds;
                let what = "cluster settings changed";
                tracing::info!(session_grace_ms, max_registrations, max_sessions, "{what}");
            }

            let starts_transfer = known.is_handing_over && !before.is_handing_over;
            if starts_transfer && !replica.consensus().holds_lease(now) {
                tracing::warn!("handing over leadership; peers respond too slowly for a lease");
            }

            if known.format > before.format && before.cluster.is_some() {
                let format = known.format;
                tracing::info!("switching to format {format}; older servers can no longer join");
            }

            let has_new_leader = known.leader.is_some()
                && (known.leader, known.epoch) != (before.leader, before.epoch);
            if has_new_leader {
                // Regaining contact with the same leader does not count as an election.
                let next = known.epoch + 1;
                if self.next_counted_epoch.fetch_max(next, Ordering::Relaxed) < next {
                    self.context.metrics.elected();
                }

                // A single server always leads, which is not worth logging.
                if !self.servers.load().others.is_empty() {
                    tracing::info!(
                        epoch = known.epoch,
                        "{}",
                        describe_leader(known, self.context.node())
                    );
                }
            } else if known.leader.is_none() && before.leader.is_some() {
                let why = replica.consensus().leader_loss().map(|doubt| format!(": {doubt}"));
                let why = why.unwrap_or_default();
                tracing::warn!(epoch = known.epoch, "no leader{why}");
            }
        }

        let consensus = replica.consensus();
        if consensus.ignores_restored() && !self.ignores_restored.swap(true, Ordering::Relaxed) {
            tracing::error!(
                "ignoring the restored backup because the other servers already form a cluster; \
                 to use it, stop all servers and restore into new data directories"
            );
        }

        self.commit.store(consensus.commit().0, Ordering::Relaxed);
        self.publish_peers(replica, now);
    }

    /// Publishes each peer's connection state and lag. A leader also notes which are catching up.
    fn publish_peers(&self, replica: &Replica, now: Instant) {
        let consensus = replica.consensus();
        let lags: Vec<_> = consensus.lags().collect();
        let mut catching_up = self.catching_up();
        let leads = consensus.role() == RoleKind::Leader;
        if !leads {
            catching_up.stop_observing();
        }

        for (id, other) in &self.servers.load().others {
            let linked = consensus.silence(now, *id).is_some();
            other.linked.store(linked, Ordering::Relaxed);

            let lag = lags.iter().find(|(follower, _)| follower == id).map(|(_, lag)| *lag);
            other.lag.store(lag.unwrap_or(UNKNOWN), Ordering::Relaxed);

            if leads {
                let received = lag.map(|lag| consensus.last().0 - lag);
                catching_up.observe(now, consensus.commit().0, *id, received);
            }
        }
    }

    fn catching_up(&self) -> MutexGuard<'_, CatchingUp> {
        self.catching_up.lock().expect("no holder of the lock panics")
    }

    /// The servers that the status shows as catching up with the leader's log.
    ///
    /// The leader names them in its status report. But a server that is behind receives that report
    /// late, because it is queued behind the missing entries. This server therefore also counts
    /// itself if another follower reports it, or if its ping to the leader has waited for
    /// [`BEHIND`].
    fn known_catching_up(&self, leader: Option<NodeId>) -> BTreeSet<NodeId> {
        let me = self.context.node();
        let mut nodes = self.catching_up().nodes().clone();
        let mut leader = leader;

        for (id, other) in &self.servers.load().others {
            let Some(report) = other.report() else { continue };
            if !other.linked.load(Ordering::Relaxed) {
                continue;
            }

            let is_behind = match report.role {
                Role::Leader => {
                    // Without a known leader, the first peer that reports leading counts as one.
                    let is_leader = *leader.get_or_insert(*id) == *id;
                    is_leader && other.round_trip.longest_wait().is_some_and(|wait| wait >= BEHIND)
                }
                Role::Follower => report.catching_up.contains(&me),
                _ => false,
            };
            if is_behind {
                nodes.insert(me);
            }
        }

        // The leader is never behind, and without a leader no server counts as catching up.
        nodes.retain(|node| leader.is_some_and(|leader| leader != *node));
        nodes
    }

    /// This server's status report for its peers.
    pub(crate) fn report(&self) -> Report {
        let Leadership { role, epoch, .. } = **self.leadership.load();
        let is_other_member = |node: &NodeId| self.servers.load().others.contains_key(node);
        let mut report = Report {
            url: self.context.urls.first().cloned(),
            role,
            epoch,
            links: self.context.metrics.connections(),
            polling_links: self.context.metrics.polling_connections(),
            lags: self.lags(),
            urls: Vec::new(),
            further: self
                .context
                .urls
                .iter()
                .skip(1)
                .map(|url| (self.context.node(), url.clone()))
                .collect(),
            version: Some(VERSION.to_owned()),
            latency: Some(self.latency()),
            catching_up: self
                .catching_up()
                .nodes()
                .iter()
                .copied()
                .filter(is_other_member)
                .collect(),
        };

        // Pass on the client URLs that the other servers have reported. Each server's first URL
        // goes into `report.urls`, and its other URLs into `report.further`.
        for (node, other) in &self.servers.load().others {
            let mut urls = other.reported().urls.clone().into_iter().map(|url| (*node, url));
            report.urls.extend(urls.next());
            report.further.extend(urls);
        }
        report
    }

    /// Records a peer's status report.
    pub(crate) fn take_report(&self, node: NodeId, mut report: Report) {
        let servers = self.servers.load();
        let Some(other) = servers.others.get(&node) else {
            return;
        };

        let own = report.url.take().map(|url| (node, url));
        let of_others = report.urls.drain(..).filter(|(server, _)| *server != node);
        let named = own.into_iter().chain(of_others).chain(report.further.drain(..));
        // Validate the URLs, because they are passed on to clients.
        let named: Vec<_> = named.filter(|(_, url)| websocket_url(url).is_ok()).collect();

        for (id, member) in &servers.others {
            let urls = named.iter().filter(|(server, _)| server == id).map(|(_, url)| url.clone());
            let urls: Vec<String> = urls.take(MAX_URLS).collect();
            if *id == node {
                // Two servers with the same URL are a mistake, unless they are behind a load
                // balancer.
                if self.context.config.trust_proxies.is_empty()
                    && let Some(url) = urls.iter().find(|url| self.context.urls.contains(url))
                {
                    let why = format!(
                        "server {node} advertises the same URL as this server ({url}); each \
                         needs its own --advertise, unless the URL is a load balancer in --trust-proxy"
                    );
                    self.context.throttled_log.warn("urls", &why);
                }

                // If a peer reports different client URLs, send the server list to clients again,
                // but only in a cluster whose membership has changed at some time. That is how
                // clients learn the URL of an added server.
                let has_changed = member.reported().urls != urls && servers.members.number() > 0;
                member.reported().urls = urls;
                if has_changed {
                    self.server_list_changes.send_replace(());
                }
            } else if !urls.is_empty() {
                member.reported().urls_by_others = urls;
            }
        }

        if report.role == Role::Leader && report.epoch >= self.leadership.load().epoch {
            self.catching_up().take_report(&report.catching_up);
        }
        other.reported().report = Some(report);
    }

    /// Starts timing the round trip of a ping to the server `node`. If that server is not a member
    /// of the cluster, the measurement is not reported.
    pub(super) fn begin_round_trip(&self, node: NodeId) -> Waiting {
        let mean = self.servers.load().others.get(&node).map(|other| other.round_trip.clone());
        mean.unwrap_or_default().begin()
    }

    pub(super) fn record_round_trip(&self, node: NodeId, took: Duration) {
        if let Some(other) = self.servers.load().others.get(&node) {
            other.round_trip.observe(took);
            self.context.metrics.peer_responded(node, took);
        }
    }

    fn latency(&self) -> Latency {
        let servers = self.servers.load();
        let round_trips: Vec<_> = servers
            .others
            .iter()
            .filter(|(_, other)| other.linked.load(Ordering::Relaxed))
            .filter_map(|(node, other)| Some(RoundTrip::new(*node, other.round_trip.micros()?)))
            .collect();
        let round_trips = if round_trips.is_empty() { None } else { Some(round_trips) };
        self.context.metrics.storage_latency().round_trips(round_trips)
    }

    /// Each follower's lag in entries. Empty unless this server is the leader.
    fn lags(&self) -> Vec<(NodeId, u64)> {
        let known = |(node, other): (&NodeId, &Arc<PeerInfo>)| {
            let lag = other.lag.load(Ordering::Relaxed);
            (lag != UNKNOWN).then_some((*node, lag))
        };
        self.servers.load().others.iter().filter_map(known).collect()
    }

    /// Each server's lag in entries: measured here if this server leads, and otherwise taken from
    /// the leader's report.
    fn known_lags(&self, leader: Option<NodeId>) -> BTreeMap<NodeId, u64> {
        let Some(leader) = leader else { return BTreeMap::new() };
        let lags: Vec<_> = if leader == self.context.node() {
            self.lags()
        } else {
            match self.servers.load().others.get(&leader).and_then(|other| other.report()) {
                Some(report) => report.lags,
                None => return BTreeMap::new(),
            }
        };
        lags.into_iter().chain([(leader, 0)]).collect()
    }

    /// Whether this server leads or is in contact with a leader.
    pub(super) fn has_leader(&self) -> bool {
        self.leadership.load().leader.is_some()
    }

    /// The latest copy of the replicated state that was published to readers.
    pub(crate) fn state(&self) -> Arc<State> {
        self.view.load_full()
    }

    /// Whether this server holds a read lease, so that it can answer new lookups from its own copy
    /// of the replicated state.
    pub(crate) fn is_readable(&self) -> bool {
        clock::now().as_micros() < self.readable_until.load(Ordering::Acquire)
    }

    pub(super) fn holds_lease(&self) -> bool {
        clock::now().as_micros() < self.leased_until.load(Ordering::Acquire)
    }

    /// The peer URLs of a member.
    pub(crate) fn direct_urls(&self, node: NodeId) -> Option<Vec<String>> {
        let servers = self.servers.load();
        let urls = servers.listed().filter(|(id, _)| *id == node).map(|(_, url)| url.clone());
        let urls: Vec<_> = urls.collect();
        if urls.is_empty() { None } else { Some(urls) }
    }

    /// The cluster's status as seen by this server.
    pub(crate) fn cluster(&self) -> Cluster {
        let Leadership { role, leader, epoch, cluster, settings, .. } = **self.leadership.load();
        let lags = self.known_lags(leader);
        let catching_up = self.known_catching_up(leader);
        let me = self.context.node();
        let servers = self.servers.load();
        let peer_url =
            |node| servers.listed().find(|(id, _)| *id == node).map(|(_, url)| url.clone());

        let other = |(node, other): (&NodeId, &Arc<PeerInfo>)| {
            let is_up = other.linked.load(Ordering::Relaxed);
            let report = other.report().filter(|_| is_up);
            let state = if is_up { MemberState::Up } else { MemberState::Down };
            let lag = if is_up { lags.get(node).copied() } else { None };

            let status = MemberStatus::new(*node, String::new(), state)
                .role(report.as_ref().map(|report| report.role))
                .epoch(report.as_ref().map(|report| report.epoch))
                .lag(lag)
                .catching_up((is_up && catching_up.contains(node)).then_some(true))
                .links(report.as_ref().map(|report| report.links))
                .polling_links(report.as_ref().and_then(|report| report.polling_links))
                .latency(report.as_ref().and_then(|report| report.latency.clone()))
                .version(report.and_then(|report| report.version));
            Member { urls: other.urls(), peer_url: peer_url(*node), status }
        };

        let own = MemberStatus::new(me, String::new(), MemberState::Up)
            .role(role)
            .epoch(epoch)
            .lag(lags.get(&me).copied())
            .catching_up(catching_up.contains(&me).then_some(true))
            .links(self.context.metrics.connections())
            .polling_links(self.context.metrics.polling_connections())
            .latency(self.latency())
            .version(VERSION.to_owned());
        let own = Member { urls: self.context.urls.clone(), peer_url: peer_url(me), status: own };
        let own = if servers.members.contains(me) { Some(own) } else { None };

        let mut members: Vec<_> = servers.others.iter().map(other).chain(own).collect();
        members.sort_unstable_by_key(|member| member.status.node);

        let other_leader = servers.listed().find(|(id, _)| Some(*id) == leader && *id != me);
        Cluster {
            id: cluster.map_or_else(String::new, |cluster| format!("{:016x}", cluster.0)),
            role,
            leader,
            epoch,
            commit: self.commit.load(Ordering::Relaxed),
            session_grace_ms: settings.session_grace_ms,
            bounds: settings.bounds,
            readable: self.is_readable(),
            behind: Duration::ZERO,
            append_wait: Duration::ZERO,
            has_write_timeouts: false,
            client_links: None,
            members,
            peer_urls: servers.members.servers().iter().map(|(_, url)| url.clone()).collect(),
            leader_peer_url: other_leader.map(|(_, url)| url.clone()),
        }
    }
}

/// A log message that names the leader.
fn describe_leader(leadership: Leadership, me: NodeId) -> String {
    match leadership.leader {
        Some(leader) if leader == me => "this server leads".to_owned(),
        Some(leader) => format!("server {leader} leads"),
        None => "no leader".to_owned(),
    }
}

#[cfg(test)]
mod tests;
