//! Keeps a client on one gateway, and moves it when another one is better.
//!
//! Each client ranks the gateways in its own random order (rendezvous hashing), so clients spread
//! evenly and an added gateway displaces few. A connection is never closed because its gateway has
//! left the list, since gateways leave it whenever the store is down. A second connection only
//! opens to replace the first, which closes once it is unused. [`super::servers`] owns the list.

use std::time::Duration;

use super::attempts::Reachability;
use super::backoff::{Backoff, Random};
use super::link::Link;
use super::path::Rank;
use super::{LinkId, Session};
use crate::id::NodeId;
use crate::time::Instant;
use crate::wire::Member;

/// The state with which a client chooses the one gateway that it connects to. It exists only while
/// the client's servers are gateways that send it the complete list of gateways.
#[derive(Debug, Default)]
pub(super) struct Gateways {
    /// The random seed from which this client derives its own order of preference among the
    /// gateways.
    salt: u64,
    /// Whether none of the configured URLs belongs to one particular gateway. A configured URL may
    /// then lead to a load balancer, which keeps working after all listed gateways are gone.
    pub(super) has_balancer: bool,
    /// Whether the client assumes that a load balancer spreads the clients over the gateways. It
    /// does if no configured URL has the same port as a URL that a gateway advertises.
    ///
    /// Ports are compared because a configured URL may be just another host name for one gateway.
    /// Such a URL would have that gateway's port.
    pub(super) is_balanced: bool,
    /// The earliest time of the next attempt at an advertised URL that has never worked. All such
    /// URLs share one pause, so that a longer list of gateways causes no more attempts.
    pub(super) unknown_at: Instant,
    move_at: Instant,
    /// While the gateway has lost its store, the number of the next attempt to find another one,
    /// starting at 1. Otherwise 0.
    search: u32,
    /// The gateways that have joined the cluster since the client last considered moving to another
    /// gateway.
    joined: Vec<NodeId>,
    /// The latest connection that was opened through a load balancer in the hope of reaching a
    /// newly joined gateway, and the ids of those gateways.
    sample: Option<(LinkId, Vec<NodeId>)>,
}

impl Gateways {
    /// A gateway's rank in this client's order. Lower is better.
    pub(super) fn rank(&self, node: NodeId) -> u64 {
        Random::new(self.salt ^ u64::from(node.0)).below(u64::MAX)
    }

    pub(super) fn handle_joined(&mut self, nodes: Vec<NodeId>) {
        self.joined.extend(nodes);
        self.joined.truncate(MAX_GATEWAYS);
    }

    /// Whether the connection `link` was opened through a load balancer to reach a newly joined
    /// gateway, but has reached another one, `node`.
    pub(super) fn has_missed(&self, link: LinkId, node: NodeId) -> bool {
        self.sample.as_ref().is_some_and(|(id, nodes)| *id == link && !nodes.contains(&node))
    }

    /// Schedules the client's next attempt to move to another gateway. While its gateway has lost
    /// the log store, `search` numbers these attempts from 1, and otherwise it is 0. All gateways
    /// may have lost the store, so the attempts are spread out and become rarer.
    fn postpone_move(&mut self, now: Instant, search: u32, random: &mut Random) {
        let longest = match search {
            1..=3 => FIRST_SEARCH * (1 << (search - 1)),
            _ => MAX_MOVE,
        };
        self.search = search;
        self.move_at = now + Backoff::new(MIN_MOVE, longest).delay(u32::MAX, random);
    }
}

impl Session {
    /// Records whether the server on `link` is a gateway that lists all gateways, and returns the
    /// part of its member list that the client uses.
    pub(super) fn accept_list<'a>(
        &mut self,
        link: LinkId,
        node: NodeId,
        members: &'a [Member],
    ) -> &'a [Member] {
        if !self.ready_mut(link).is_some_and(|ready| ready.lists_gateways()) {
            self.servers.gateways = None;
            return members;
        }

        let members = &members[..members.len().min(MAX_GATEWAYS)];
        let urls = &self.config.servers;
        let gateways = self.servers.gateways.get_or_insert_with(|| {
            let mut gateways = Gateways::default();
            loop {
                gateways.salt = self.random.below(u64::MAX);
                // The salt seeds the client's random ranking of the gateways. If the client has at
                // least as many configured URLs as there are gateways, it has already picked
                // `node`, the gateway that it reached, at random. The salt is then redrawn until
                // `node` ranks first, so that the client need not move.
                let is_best =
                    members.iter().all(|it| gateways.rank(node) <= gateways.rank(it.node));
                if is_best || urls.len() < members.len() {
                    return gateways;
                }
            }
        });
        let is_own = |url: &String| members.iter().filter(|it| it.url == *url).count() == 1;
        gateways.has_balancer = !urls.iter().any(is_own);
        let has_listed_port = |url: &String| members.iter().any(|it| port(&it.url) == port(url));
        gateways.is_balanced = !urls.iter().any(has_listed_port);

        if self.primary.is_none() {
            // The client has just connected. It does not move to a better gateway at once, because
            // other clients may still be connecting.
            gateways.postpone_move(self.now, 0, &mut self.random);
            self.servers.forget_failures(self.now);
        }
        members
    }

    /// Whether the client uses gateways and has a responsive connection to one. It then opens
    /// another connection only to move to a different gateway.
    pub(super) fn holds_gateway(&self) -> bool {
        self.servers.gateways.is_some() && self.has_responsive_link()
    }

    /// Closes the connections to gateways that the client does not use, because they are no longer
    /// its primary connection or never were. A responsive connection stays open while it still owes
    /// a response.
    pub(super) fn close_surplus_gateways(&mut self) {
        for link in self.link_ids() {
            let is_unused = self.path(link).is_some() && !self.is_in_use(link);
            if self.servers.gateways.is_none() || !is_unused || self.is_retired(link) {
                continue;
            }
            if self.links.get(&link).is_some_and(Link::is_silent) || !self.awaits_response(link) {
                self.retire_link(link);
                self.servers.retry(link, self.now);
            }
        }
    }

    pub(super) fn next_move(&self) -> Option<Instant> {
        self.primary?;
        Some(self.servers.gateways.as_ref()?.move_at)
    }

    /// Handles a gateway's notice that an outage of its store has begun or ended.
    pub(super) fn handle_outage(&mut self, link: LinkId, is_in_outage: bool) {
        let Some(ready) = self.ready_mut(link) else { return };
        ready.path.is_in_outage = is_in_outage;
        ready.path.set_refused(None);
        self.refusal = None;

        let Some(gateways) = &mut self.servers.gateways else { return };
        gateways.postpone_move(self.now, u32::from(is_in_outage), &mut self.random);
        if !is_in_outage {
            self.cancel_attempts();
        }
    }

    pub(super) fn is_in_outage(&self) -> bool {
        self.primary.and_then(|link| self.path(link)).is_some_and(|path| path.is_in_outage)
    }

    /// Starts a move to another gateway if the randomly chosen time for it has come. The client
    /// normally looks for a gateway that it ranks higher. If its current gateway cannot reach the
    /// log store, any other gateway will do.
    pub(super) fn move_if_due(&mut self) {
        let now = self.now;
        let path = self.primary.and_then(|link| self.path(link));
        let lacks_store = path.is_some_and(|path| path.rank(now) == Rank::NoQuorum);
        let Some(gateways) = &mut self.servers.gateways else { return };
        if lacks_store && gateways.search == 0 {
            gateways.postpone_move(now, 1, &mut self.random);
        }
        if now < gateways.move_at {
            return;
        }

        let search = gateways.search;
        gateways.postpone_move(now, if lacks_store { search + 1 } else { 0 }, &mut self.random);
        let Some(link) = self.replaceable_link() else { return };
        if lacks_store {
            self.escape(search);
        } else if self.is_link_healthy(link) && !self.is_primary_busy(link) {
            self.rebalance(link);
        }
    }

    fn rebalance(&mut self, link: LinkId) {
        let is_direct = self.servers.reaches_gateways();
        let Some(gateways) = &mut self.servers.gateways else { return };
        let joined = std::mem::take(&mut gateways.joined);

        if !joined.is_empty() && !is_direct {
            // A gateway has joined, but its own URL is not known to work. Connect once more through
            // the load balancer, and move only if that reaches the new gateway. A load balancer
            // picks each gateway equally often, so the new one gets its share of the clients.
            gateways.sample = Some((LinkId(self.last_link + 1), joined));
            self.open_any_configured_url();
        } else if (is_direct || !gateways.is_balanced)
            && let Some(index) = self.servers.better_than(link, self.now)
        {
            self.open_server(index);
        }
    }

    /// Tries to reach another gateway, because the current one has lost its log store. `search` is
    /// the number of this attempt.
    ///
    /// The attempts alternate between the listed gateways and the configured URLs, which may lead
    /// to a gateway that has started since the outage began.
    fn escape(&mut self, search: u32) {
        match self.servers.next(false, |reachability| reachability != Reachability::Unknown) {
            Some((at, index)) if search & 1 == 0 && at <= self.now => self.open_server(index),
            _ => self.open_any_configured_url(),
        }
    }

    fn open_any_configured_url(&mut self) {
        let turn = self.random.below(u32::MAX.into()) as u32;
        self.open_configured_url(turn);
    }

    /// The primary connection, if a move may replace it now. That requires it to be the only
    /// connection, so that no other move is in progress.
    fn replaceable_link(&self) -> Option<LinkId> {
        let is_alone = self.links.iter().count() == 1;
        self.primary.filter(|_| is_alone && self.holds_gateway() && self.may_open())
    }
}

/// A URL's port with the colon, or its scheme if that implies the port.
fn port(url: &str) -> &str {
    let (scheme, rest) = url.split_once("://").unwrap_or_default();
    let authority = rest.split(['/', '?']).next().unwrap_or_default();
    let colon = authority.rfind(':').filter(|_| !authority.ends_with(']'));
    colon.map_or(scheme, |at| &authority[at..])
}

/// Maximum number of gateways read from a list.
const MAX_GATEWAYS: usize = 256;
/// The range of the random time after which a client next considers moving to a better gateway.
const MIN_MOVE: Duration = Duration::from_secs(10);
const MAX_MOVE: Duration = Duration::from_secs(150);
/// The longest time before a client whose gateway has lost its log store first tries another
/// gateway.
const FIRST_SEARCH: Duration = Duration::from_secs(30);
