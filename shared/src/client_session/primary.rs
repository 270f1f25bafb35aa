//! Chooses the primary connection, which carries the requests: the healthy server with the lowest
//! latency, at random among equals.
//!
//! Each connection that proves equally healthy and near gets one chance to take over, with
//! probability 1/n among n such connections. Clients thus spread evenly, also onto a server that
//! returns. A connection that seems further away, as any does under momentary load, keeps its
//! chance until it is measured again. The primary is replaced when it has [failed](super::recovery)
//! or returned `no_quorum`. On [gateways](super::gateways), the newest connection takes over.

use std::sync::Arc;
use std::time::Duration;

use super::attempts::Attempts;
use super::link::{Link, Ready, field_in};
use super::path::{ProbeUrgency, Rank};
use super::servers::Servers;
use super::{Event, LinkId, Output, Session, Table};

impl Session {
    /// Makes a new session, which has not been polled, try this configured server first instead of
    /// a random one.
    #[doc(hidden)]
    #[must_use]
    pub fn starting_with(mut self, url: Option<&str>) -> Self {
        if let Some(first) = self.config.servers.iter().position(|it| Some(it.as_str()) == url) {
            self.servers = Servers::new(&self.config.servers, first);
            self.outputs.retain(|output| !matches!(output, Output::Open { .. }));
            self.links = Table::default();
            self.attempts = Attempts::default();
            self.reconcile();
        }
        self
    }

    /// Re-evaluates the primary connection. Returns a failover event if the primary failed and
    /// another connection replaced it.
    pub(super) fn choose_primary(&mut self) -> Option<Event> {
        let best = self.ready_links().map(|(id, ready)| self.rank(id, ready)).min()?;
        let candidates = self.best_links(best);
        let current = self.primary.and_then(|id| Some((id, self.path(id)?)));

        let (chosen, failure) = match current {
            None => (self.pick_random(&candidates), std::mem::take(&mut self.failure)),
            Some((_, path)) if path.rank(self.now) > best => {
                let reason = if path.is_silent() { SILENCE } else { "no quorum" };
                (self.pick_random(&candidates), reason.to_owned())
            }
            Some((id, _)) if self.is_primary_busy(id) => (id, String::new()),
            Some(_) if self.servers.gateways.is_some() => (candidates[0], String::new()),
            Some((id, _)) if candidates.contains(&id) => {
                (self.draw(id, &candidates), String::new())
            }
            Some((id, path)) if self.last_measured != Some(id) => {
                // The primary connection's latency seems high, but it may have been measured under
                // momentary load. Measure again before switching.
                if !path.is_probing() {
                    self.ping(id, ProbeUrgency::Routine);
                }
                (id, String::new())
            }
            Some(_) => (self.pick_random(&candidates), String::new()),
        };

        if self.primary == Some(chosen) {
            return None;
        }

        let failover = self.set_primary(chosen, failure);
        self.activate_standbys();
        failover
    }

    /// Whether the primary connection `link` should be kept for now unless it fails, even if
    /// another server seems better. That is so during a large upload, an overload or network
    /// congestion.
    pub(super) fn is_primary_busy(&self, link: LinkId) -> bool {
        let Some(ready) = self.links.get(&link).and_then(Link::ready) else { return false };
        let path = &ready.path;

        // Keep this connection while it is sending large requests. Later writes on another
        // connection would arrive before those requests. Writes must apply in order, so the later
        // ones would be refused and have to be sent again.
        let is_uploading = self.now < path.uploading_until();
        // Changing servers does not help in an overload, because all of them forward to the same
        // busy leader.
        let is_overloaded = self.now < path.overloaded_until;
        // Stay while the client's network is slow or busy. The measured latencies then show how
        // much data is queued in the network, and not how far away each server is.
        let is_congested = self.is_line_slow() || self.may_have_backlog(link);
        is_uploading || is_overloaded || is_congested
    }

    /// A connection's health rank in the choice of the primary. A connection with an overdue `Ping`
    /// response ranks as silent, which keeps it from becoming the primary. The current primary is
    /// exempt, so that a late `Ping` response alone does not cost it that role.
    pub(super) fn rank(&self, link: LinkId, ready: &Ready) -> Rank {
        let rank = ready.path.rank(self.now);
        if ready.path.is_responsive() || self.primary == Some(link) {
            rank
        } else {
            rank.max(Rank::Silent)
        }
    }

    /// The connections of this health rank whose latency is close to the lowest among them.
    fn best_links(&self, rank: Rank) -> Vec<LinkId> {
        let of_rank = || self.ready_links().filter(|(id, ready)| self.rank(*id, ready) == rank);
        if self.servers.gateways.is_some() {
            return Vec::from_iter(of_rank().map(|(id, _)| id).max());
        }

        let nearest = of_rank().filter_map(|(_, ready)| ready.path.round_trips.latency()).min();
        let far = nearest.map(|nearest| nearest * 2 + SLACK);

        let near = |(id, ready): &(LinkId, &Ready)| match (ready.path.round_trips.latency(), far) {
            // The current primary connection is allowed a higher latency than the others, to avoid
            // flapping.
            (Some(latency), Some(far)) if self.primary == Some(*id) => latency <= far * 2,
            (Some(latency), Some(far)) => latency <= far,
            _ => true,
        };
        of_rank().filter(near).map(|(id, _)| id).collect()
    }

    fn pick_random(&mut self, links: &[LinkId]) -> LinkId {
        links[self.random.below(links.len() as u64) as usize]
    }

    /// Randomly chooses the primary connection: `current`, or one of `candidates` that has a
    /// measured latency and has not taken part in such a draw yet. The n-th candidate to take part
    /// wins with probability 1/n, which spreads the clients evenly over the servers.
    fn draw(&mut self, current: LinkId, candidates: &[LinkId]) -> LinkId {
        let had_chance = |id: &&LinkId| {
            self.links.get(id).and_then(Link::ready).is_some_and(|ready| ready.had_chance)
        };
        let mut rivals = candidates.iter().filter(had_chance).count() as u64;
        let mut chosen = current;

        for id in candidates {
            let ready = self.ready_mut(*id).filter(|ready| !ready.had_chance);
            let Some(ready) = ready.filter(|ready| ready.path.round_trips.latency().is_some())
            else {
                continue;
            };

            ready.had_chance = true;
            rivals += 1;
            if self.random.below(rivals) == 0 {
                chosen = *id;
            }
        }
        chosen
    }

    /// Makes a connection the primary, and returns a failover event if it replaces a failed server.
    fn set_primary(&mut self, id: LinkId, failure: String) -> Option<Event> {
        let is_only = self.ready_links().count() == 1;
        let link = self.links.get_mut(&id)?;
        let to = Arc::clone(&link.url);
        let started_at = link.started_at;

        let ready = link.ready_mut()?;
        let to_node = ready.node;
        ready.had_chance = true;
        ready.is_successor = failure == SILENCE;
        self.welcome = Some(Arc::clone(&ready.welcome));

        let is_return = self.primary.replace(id).is_none() && ready.since == self.now;
        let follows_outage = self.primary_server.is_some()
            || self.attempts.has_outlasted_pass(self.servers.topology());
        let is_busy = field_in(&ready.welcome, "busy") == Some(true);
        if is_return && is_only && (follows_outage || is_busy) {
            self.delay_standbys(started_at);
        } else if !failure.is_empty() {
            self.attempts.release_standbys();
        }

        self.in_flight.end_pauses();

        let (node, from) = self.primary_server.replace((to_node, Arc::clone(&to)))?;
        // Switching to a better connection is not a failover.
        let failed = (from != to || node != to_node) && !failure.is_empty();
        failed.then_some(Event::Failover { from, to, reason: failure })
    }

    /// The connections whose server has accepted the session.
    pub(super) fn ready_links(&self) -> impl Iterator<Item = (LinkId, &Ready)> {
        self.links.iter().filter_map(|(id, link)| Some((*id, link.ready()?)))
    }

    /// Whether any established connection is not marked as unresponsive.
    pub(super) fn has_responsive_link(&self) -> bool {
        self.ready_links().any(|(_, ready)| !ready.path.is_silent())
    }

    /// Whether the connection is established and its server responds normally.
    pub(super) fn is_link_healthy(&self, link: LinkId) -> bool {
        self.links.get(&link).is_some_and(|link| link.is_healthy(self.now))
    }
}

/// The reason of a failover from a connection that has stopped responding.
pub(super) const SILENCE: &str = "response timed out";
/// A server counts as near if its latency is at most twice the lowest plus this margin.
const SLACK: Duration = Duration::from_millis(5);
