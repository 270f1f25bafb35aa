//! The known servers, their URLs and their reconnect times.
//!
//! Servers are identified by node id. A URL whose server has not responded yet has its own entry,
//! and may turn out to be an alias of a known server. The session owns the connections and reports
//! their state here.

use std::sync::Arc;

use super::attempts::{Reachability, Topology};
use super::backoff::Random;
use super::event::LinkId;
use super::gateways::Gateways;
use crate::id::NodeId;
use crate::time::Instant;
use crate::wire::Member;

/// All servers that the session may connect to.
#[derive(Debug)]
pub(super) struct Servers {
    all: Vec<Server>,
    /// How many servers the client has added to this list because a member list named them, as
    /// opposed to servers whose URLs the application configured.
    learned: u32,
    /// The number of servers in the latest member list that a server sent. It is 0 if that list
    /// named gateways of which the client connects to only one.
    pub(super) listed: usize,
    pub(super) gateways: Option<Gateways>,
}

/// A server, or a URL whose node id is not known yet.
#[derive(Debug, Default)]
pub(super) struct Server {
    node: Option<NodeId>,
    /// The server was removed from the cluster's membership.
    removed: bool,
    /// Whether the server was last reached directly, at a URL that no other member advertises.
    direct: bool,
    /// Whether any gateway has been reached at its own advertised URL, so that this gateway's URL
    /// will probably work too.
    is_promising: bool,
    /// The server's URLs. The first is tried next.
    urls: Vec<Arc<str>>,
    /// The URLs that the application configured, which are never evicted.
    seeds: Vec<Arc<str>>,
    /// The open or opening connection to this server.
    link: Option<LinkId>,
    /// The URL at which the server was last reached.
    reached_at: Option<Arc<str>>,
    /// Whether a connection or an attempt has failed.
    has_failed: bool,
    /// Whether the latest failed connection or attempt ended in silence.
    was_silent: bool,
    /// The earliest time of the next connection attempt.
    retry_at: Instant,
    /// The time before which the server asked not to be contacted (`GoingAway`). It applies even if
    /// all other servers fail.
    away_until: Instant,
}

impl Server {
    fn new(url: &str, seed: bool) -> Self {
        let urls = vec![Arc::from(url)];
        let seeds = if seed { urls.clone() } else { Vec::new() };
        Self { urls, seeds, ..Self::default() }
    }

    /// How likely the next connection attempt at this server is to succeed. The result is `Unknown`
    /// for a URL that the application did not configure, until that URL or (among gateways) any
    /// gateway's own URL has worked.
    pub(super) fn reachability(&self) -> Reachability {
        let has_worked = self.is_promising || self.reached_at.as_ref() == Some(self.url());
        if !self.seeds.contains(self.url()) && !has_worked {
            Reachability::Unknown
        } else if self.was_silent {
            Reachability::Silent
        } else {
            Reachability::Good
        }
    }

    /// The URL for the next connection attempt.
    pub(super) fn url(&self) -> &Arc<str> {
        &self.urls[0]
    }

    /// Whether this entry of the server list is a temporary one. Such an entry stands for one extra
    /// connection attempt through a configured URL, which may lead to any server behind a load
    /// balancer (see [`super::discovery`]).
    fn is_discovery(&self) -> bool {
        self.node.is_none() && self.seeds.is_empty()
    }

    /// Whether to open a connection to this server. With `spare`, that includes removed servers and
    /// URLs whose server is not known yet.
    fn is_wanted(&self, spare: bool) -> bool {
        self.link.is_none() && ((self.node.is_some() && !self.removed) || spare)
    }

    fn has_url(&self, url: &str) -> bool {
        self.urls.iter().any(|known| **known == *url)
    }

    /// Adds a URL, to be tried after the current one. At the limit, evicts the discovered URL that
    /// failed most recently.
    fn add_url(&mut self, url: &str) {
        if self.has_url(url) {
            return;
        }

        if self.urls.len() >= MAX_URLS + self.seeds.len() {
            let is_seed = |url: &Arc<str>| self.seeds.contains(url);
            if let Some(at) = self.urls.iter().rposition(|url| !is_seed(url)) {
                self.urls.remove(at);
            }
        }
        self.urls.insert(1, Arc::from(url));
    }

    /// Assigns a connection to this server. If the server already has one, returns the redundant
    /// one of the two.
    fn take_link(
        &mut self,
        link: Option<LinkId>,
        in_use: &impl Fn(LinkId) -> bool,
    ) -> Option<LinkId> {
        match self.link {
            Some(older) if in_use(older) => link,
            older => {
                self.link = link;
                older
            }
        }
    }
}

impl Servers {
    /// Creates the list from the configured URLs, which are tried in order starting at index
    /// `first`.
    pub(super) fn new(seeds: &[String], first: usize) -> Self {
        let mut servers: Vec<Server> = Vec::new();
        for seed in seeds {
            if !servers.iter().any(|known| known.has_url(seed)) {
                servers.push(Server::new(seed, true));
            }
        }

        let first = first % servers.len().max(1);
        servers.rotate_left(first);
        Self { all: servers, learned: 0, listed: 0, gateways: None }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// The number of servers, without the entries of discovery attempts.
    pub(super) fn len(&self) -> usize {
        self.all.iter().filter(|server| !server.is_discovery()).count()
    }

    pub(super) fn topology(&self) -> Topology {
        if self.gateways.is_some() { Topology::Gateways } else { Topology::Servers(self.len()) }
    }

    /// When the next connection attempt is due, and the list index of the server to try. `reached`
    /// is whether the session has a primary connection.
    pub(super) fn next(
        &self,
        reached: bool,
        has_slot: impl Fn(Reachability) -> bool,
    ) -> Option<(Instant, usize)> {
        let spare = self.gateways.is_some() || self.needs_spare(reached);
        let wanted = self.all.iter().enumerate().filter(|(_, server)| server.is_wanted(spare));
        let allowed = wanted.filter(|(_, server)| has_slot(server.reachability()));
        let due = |server: &Server| match &self.gateways {
            Some(gateways) if server.reachability() == Reachability::Unknown => {
                server.retry_at.max(gateways.unknown_at)
            }
            _ => server.retry_at,
        };
        let (index, server) =
            allowed.min_by_key(|(_, server)| (due(server), server.retry_at, self.rank(server)))?;
        Some((due(server), index))
    }

    /// The index of an unconnected gateway that the client ranks higher than the gateway of `link`.
    /// The URL that leads only to the returned gateway becomes the next of its URLs to be tried.
    ///
    /// Gateways at which an attempt has failed are retried in turn. Until some gateway has been
    /// reached at its advertised URL, each gets only one attempt, because all the advertised URLs
    /// may be private addresses.
    pub(super) fn better_than(&mut self, link: LinkId, now: Instant) -> Option<usize> {
        let current = self.rank(&self.all[self.position(link)?]);
        let is_direct = self.reaches_gateways();
        let is_due = |server: &Server| server.retry_at <= now && (is_direct || !server.has_failed);

        let free = self.all.iter().enumerate().filter(|(_, server)| server.is_wanted(false));
        let better = free.filter(|(_, server)| is_due(server) && self.rank(server) < current);
        let (index, best) =
            better.min_by_key(|(_, server)| (server.retry_at, self.rank(server)))?;

        let own = best.urls.iter().position(|url| self.is_gateway_url(url, false))?;
        self.all[index].urls.rotate_left(own);
        Some(index)
    }

    /// Whether a URL leads to one particular gateway. Behind a load balancer, an advertised URL
    /// that has never worked (`is_unknown`) does not count, because it is probably a private
    /// address.
    pub(super) fn is_gateway_url(&self, url: &str, is_unknown: bool) -> bool {
        let Some(gateways) = &self.gateways else { return false };
        let mut owners =
            self.all.iter().filter(|server| !server.is_discovery() && server.has_url(url));
        let (Some(owner), None) = (owners.next(), owners.next()) else { return false };

        let is_balancer = gateways.has_balancer && owner.seeds.iter().any(|seed| **seed == *url);
        let is_private = is_unknown && gateways.is_balanced;
        !is_balancer && !is_private
    }

    /// A server's rank in the client's order of gateways. Lower is better, and all entries that are
    /// not listed gateways share the worst rank.
    fn rank(&self, server: &Server) -> u64 {
        match (&self.gateways, server.node) {
            (Some(gateways), Some(node)) if !server.removed => gateways.rank(node),
            _ => u64::MAX,
        }
    }

    /// Whether the client chooses among gateways, and an advertised URL has led to one.
    pub(super) fn reaches_gateways(&self) -> bool {
        self.gateways.is_some() && self.all.iter().any(|server| server.direct)
    }

    /// Forgets the gateways' failures and reconnect delays, after an outage that has hit all of
    /// them. Only the client's ranking of the gateways then orders its next attempts.
    pub(super) fn forget_failures(&mut self, now: Instant) {
        for server in self.all.iter_mut().filter(|server| server.away_until <= now) {
            server.retry_at = Instant::default();
            server.has_failed = false;
        }
    }

    /// Records an attempt at the server that [`Servers::next`] has named.
    pub(super) fn assign(&mut self, index: usize, link: LinkId) -> &Server {
        self.all[index].link = Some(link);
        &self.all[index]
    }

    /// Rotates the server list by a random amount. If several servers are equally due for a
    /// connection attempt, [`Servers::next`] picks the first in the list, which is then random.
    pub(super) fn rotate(&mut self, random: &mut Random) {
        let first = random.below(self.all.len() as u64);
        self.all.rotate_left(first as usize);
    }

    /// Records an extra connection attempt through a configured URL and returns the URL, unless too
    /// many are pending.
    pub(super) fn add_discovery(&mut self, url: &str, link: LinkId) -> Option<Arc<str>> {
        if self.all.iter().filter(|server| server.is_discovery()).count() >= MAX_DISCOVERY_ATTEMPTS
        {
            return None;
        }

        self.all.push(Server { link: Some(link), ..Server::new(url, false) });
        Some(Arc::from(url))
    }

    /// Whether the servers may be reachable only through a load balancer: the cluster has more
    /// members than the `connected` count, and their advertised URLs are not known to work.
    pub(super) fn may_be_balanced(&self, connected: usize, is_urgent: bool) -> bool {
        let members = || self.all.iter().filter(|server| server.node.is_some() && !server.removed);
        if members().count() <= connected.max(1) {
            return false;
        }

        match members().filter(|server| server.direct).count() {
            0 => true,
            1 => is_urgent || members().any(|server| !server.direct && server.has_failed),
            _ => false,
        }
    }

    /// Records whether a connection reached its server directly instead of through a shared
    /// address. It did if that server is the only cluster member that advertises `url`.
    pub(super) fn note_route(&mut self, link: LinkId, url: &str, members: &[Member]) {
        // A list with a single gateway does not prove that the URL is that gateway's own. After an
        // outage of the log store, other gateways that share the URL may not have rejoined yet.
        let is_telling = self.gateways.is_none() || members.len() > 1;
        if let Some(server) = self.server_of(link) {
            server.reached_at = Some(url.into());
            server.direct = is_telling
                && members
                    .iter()
                    .all(|member| (member.url == url) == (Some(member.node) == server.node));
        }

        let is_direct = self.reaches_gateways();
        for server in self.all.iter_mut().filter(|_| self.gateways.is_some()) {
            server.is_promising = is_direct;
            if server.has_url(url) {
                server.reached_at = Some(url.into());
            }
        }
    }

    /// Whether to also try URLs that belong to no known member. This is true if no server is
    /// connected or if an attempt to connect to a member has failed.
    fn needs_spare(&self, reached: bool) -> bool {
        let lost = |server: &Server| server.is_wanted(false) && server.has_failed;
        !reached || self.all.iter().any(lost)
    }

    /// The server of a connection. Not inlined, to keep the browser client small.
    #[inline(never)]
    fn server_of(&mut self, link: LinkId) -> Option<&mut Server> {
        self.all.iter_mut().find(|server| server.link == Some(link))
    }

    /// The index of a connection's server in the server list. Indices can change whenever a server
    /// accepts the session, but not in between.
    pub(super) fn position(&self, link: LinkId) -> Option<usize> {
        self.all.iter().position(|server| server.link == Some(link))
    }

    /// Records a lost or failed connection. [`Servers::retry`] schedules the next attempt.
    pub(super) fn lost(&mut self, link: LinkId, was_steady: bool, was_silent: bool) {
        let Some(server) = self.server_of(link) else { return };
        server.has_failed = true;
        server.was_silent = was_silent;
        if !was_steady {
            server.urls.rotate_left(1);
        }
    }

    /// Defers reconnecting to a connection's server until `until`, at that server's request.
    pub(super) fn defer_reconnect(&mut self, link: LinkId, until: Instant) {
        if let Some(server) = self.server_of(link) {
            server.away_until = until;
        }
    }

    /// Schedules a reconnect to a lost connection's server at `at`, or later if the server asked
    /// for that.
    pub(super) fn retry(&mut self, link: LinkId, at: Instant) {
        self.all.retain(|server| !(server.is_discovery() && server.link == Some(link)));

        if let Some(server) = self.server_of(link) {
            if server.away_until > at {
                // The server closed the connection with `GoingAway` and asked for a pause. Do not
                // count that as a failure, or the client would try spare URLs that may lead to the
                // same server.
                server.has_failed = false;
            }
            server.link = None;
            server.retry_at = at.max(server.away_until);
        }
    }

    /// Brings all reconnects forward to `at`, because no server is healthy or the network may have
    /// changed.
    pub(super) fn retry_all(&mut self, at: Instant) {
        for server in &mut self.all {
            server.retry_at = server.retry_at.min(at).max(server.away_until);
        }
    }

    /// Updates the list from the node id and members that a server reported on `link`.
    ///
    /// Returns the connections to close. `in_use` tells whether a connection is preferred over a
    /// new one to the same server. A URL that led to another server than the one that advertises it
    /// is retried at `later`.
    pub(super) fn learn(
        &mut self,
        link: LinkId,
        node: NodeId,
        members: &[Member],
        later: Instant,
        primary: Option<LinkId>,
        in_use: impl Fn(LinkId) -> bool,
    ) -> Vec<LinkId> {
        let chooses = self.gateways.is_some();
        let members = if chooses { members } else { &members[..members.len().min(MAX_MEMBERS)] };

        // Detect a partial member list. If a `Hello` lacks the `gateways` flag, a gateway lists
        // only three members: itself and the next two. Each gateway's list differs, so replacing
        // the known members with every such list would make the client reconnect from one gateway
        // to the next forever.
        let listed = std::mem::replace(&mut self.listed, if chooses { 0 } else { members.len() });
        let may_be_gateways = listed == LISTED_GATEWAYS && self.listed == LISTED_GATEWAYS;
        let is_partial = may_be_gateways && primary.is_some_and(|primary| primary != link);
        let is_member = |node| is_partial || members.iter().any(|member| member.node == node);

        // Assign the connection to the server that has answered on it.
        let mut unwanted = Vec::new();
        if let Some(at) = self.all.iter().position(|server| server.link == Some(link)) {
            let intended =
                self.all[at].node.filter(|intended| *intended != node && is_member(*intended));
            match self.all.iter().position(|server| server.node == Some(node)) {
                Some(other) if intended.is_some() => {
                    // The URL reached a different member than the one that advertises it, as
                    // happens behind a load balancer. Delay the retry, which would probably miss
                    // that member again.
                    self.all[at].link = None;
                    self.all[at].has_failed = true;
                    self.all[at].retry_at = later;
                    self.all[at].urls.rotate_left(1);
                    unwanted.extend(self.all[other].take_link(Some(link), &in_use));
                }
                Some(other) if other != at => unwanted.extend(self.merge(at, other, &in_use)),
                _ => self.all[at].node = Some(node),
            }
        }

        self.add_members(members, is_partial, later);

        // Only a complete list shows which members were removed.
        if members.is_empty() || is_partial {
            return unwanted;
        }
        let were_few = self.len() <= LISTED_GATEWAYS;
        self.all.retain_mut(|server| {
            server.removed = server.link != Some(link) && !server.node.is_none_or(is_member);
            // Keep a removed server's primary connection until it closes or is replaced. Keep any
            // connection to a gateway that has left the list, because the gateway may still be
            // running and only have lost its lease.
            let is_held = server.link.is_some() && (chooses || server.link == primary);
            // While fewer than three gateways are listed, remember those that have left the list.
            // One of them may restart, and the client may need to connect to it before any other
            // gateway has announced its return.
            let is_spare = chooses
                && members.len() < LISTED_GATEWAYS
                && (were_few || server.reached_at.is_some());
            let stays = !server.removed || is_held || is_spare || !server.seeds.is_empty();
            if !stays {
                unwanted.extend(server.link);
            }
            stays
        });
        unwanted
    }

    /// Adds the cluster members that a server has listed. If a member advertises a URL that the
    /// application has configured, that URL's entry becomes the member's, instead of a second entry
    /// being added.
    fn add_members(&mut self, members: &[Member], is_partial: bool, later: Instant) {
        let chooses = self.gateways.is_some();
        for member in members {
            let known = self.all.iter().position(|server| server.node == Some(member.node));
            let named = self.all.iter().position(|server| server.has_url(&member.url));
            let named =
                named.filter(|at| self.all[*at].node.is_none() && !self.all[*at].is_discovery());
            match known.or(named) {
                Some(at) => {
                    let server = &mut self.all[at];
                    let has_moved = !server.has_url(&member.url);
                    server.node = Some(member.node);
                    server.add_url(&member.url);
                    if chooses && has_moved && server.link.is_none() {
                        // Another machine has taken a departed gateway's node id, so its new URL is
                        // tried first.
                        server.urls.swap(0, 1);
                    }
                }
                None if is_partial => {}
                None => {
                    let mut server = Server::new(&member.url, false);
                    server.node = Some(member.node);
                    self.learned = self.learned.saturating_add(1);
                    if self.learned > MAX_LEARNED && !chooses {
                        // The servers have listed more new members than `MAX_LEARNED`. Delay
                        // connecting to further ones, so that a server cannot cause an endless
                        // burst of connections.
                        server.retry_at = later;
                    }
                    self.all.push(server);
                }
            }
        }
    }

    /// Merges the server list entry at index `at` into the one at `other`, after both turned out to
    /// be the same server. Returns the redundant connection, if any.
    fn merge(
        &mut self,
        at: usize,
        other: usize,
        in_use: &impl Fn(LinkId) -> bool,
    ) -> Option<LinkId> {
        let alias = self.all.remove(at);
        // The removal has moved the later entries down by one.
        let known = &mut self.all[other - usize::from(other > at)];
        known.seeds.extend(alias.seeds);
        for url in &alias.urls {
            known.add_url(url);
        }

        let unwanted = known.take_link(alias.link, in_use);
        if known.link == alias.link {
            // Try the URL that worked first next time.
            let works = known.urls.iter().position(|url| *url == alias.urls[0]);
            known.urls.rotate_left(works.unwrap_or(0));
        }
        unwanted
    }
}

/// The number of cluster members that a gateway lists unless `Hello` asks for all.
const LISTED_GATEWAYS: usize = 3;
/// Maximum number of pending discovery attempts through the configured URLs.
const MAX_DISCOVERY_ATTEMPTS: usize = 3;
/// The number of members that a session may discover before connections to further ones are
/// delayed.
const MAX_LEARNED: u32 = 32;
/// Maximum number of members read from a `Welcome`. A cluster has at most seven.
const MAX_MEMBERS: usize = 8;
/// Maximum number of discovered URLs remembered per server.
const MAX_URLS: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant::from_millis(ms)
    }

    fn servers(seeds: &str) -> Servers {
        let seeds: Vec<String> = seeds.split_whitespace().map(str::to_owned).collect();
        Servers::new(&seeds, 0)
    }

    fn members(named: &[(u32, &str)]) -> Vec<Member> {
        let member =
            |(node, url): &(u32, &str)| Member { node: NodeId(*node), url: (*url).to_owned() };
        named.iter().map(member).collect()
    }

    /// Opens a connection to the next server that is due, and returns its URL.
    fn open(servers: &mut Servers, link: u64, now: u64, reached: bool) -> Option<String> {
        let (due, index) = servers.next(reached, |_| true)?;
        (due <= at(now)).then(|| servers.assign(index, LinkId(link)).url().to_string())
    }

    impl Servers {
        fn next_retry(&self, reached: bool) -> Option<Instant> {
            Some(self.next(reached, |_| true)?.0)
        }
    }

    /// Simulates a `Welcome` on connection `link`. All connections up to that number are ready, and
    /// 1 is the primary.
    fn learn(servers: &mut Servers, link: u64, node: u32, named: &[(u32, &str)]) -> Vec<u64> {
        let primary = Some(LinkId(1));
        let is_ready = |it: LinkId| it.0 <= link;
        let later = at(5000);
        let unwanted =
            servers.learn(LinkId(link), NodeId(node), &members(named), later, primary, is_ready);
        unwanted.into_iter().map(|link| link.0).collect()
    }

    fn lose(servers: &mut Servers, link: u64, was_steady: bool, retry_at: u64) {
        servers.lost(LinkId(link), was_steady, false);
        servers.retry(LinkId(link), at(retry_at));
    }

    #[test]
    fn seeds_are_deduplicated_and_tried_in_rotation() {
        let seeds = ["a", "b", "a", "c"].map(str::to_owned);
        let mut servers = Servers::new(&seeds, 4);
        let order: Vec<_> = (1..5).map(|link| open(&mut servers, link, 0, false)).collect();
        assert_eq!(order, [Some("b".into()), Some("c".into()), Some("a".into()), None]);
        assert!(Servers::new(&[], 9).is_empty());
    }

    #[test]
    fn server_with_the_earliest_retry_time_is_tried_first() {
        let mut servers = servers("a b");
        open(&mut servers, 1, 0, false);
        open(&mut servers, 2, 0, false);
        lose(&mut servers, 1, false, 300);
        lose(&mut servers, 2, false, 200);
        assert_eq!(servers.next_retry(false), Some(at(200)));
        assert_eq!(open(&mut servers, 3, 199, false), None);
        assert_eq!(open(&mut servers, 3, 400, false), Some("b".into()));
        lose(&mut servers, 3, false, 900);
        assert_eq!(open(&mut servers, 4, 400, false), Some("a".into()));
        lose(&mut servers, 4, true, 901);
        servers.retry_all(at(500));
        assert_eq!(servers.next_retry(false), Some(at(500)));
    }

    #[test]
    fn deferred_server_is_not_retried_under_any_url() {
        let mut servers = servers("a proxy");
        open(&mut servers, 1, 0, false);
        learn(&mut servers, 1, 1, &[(1, "a"), (2, "b")]);
        open(&mut servers, 2, 0, true);
        servers.defer_reconnect(LinkId(2), at(60_000));
        lose(&mut servers, 2, true, 100);
        assert_eq!(open(&mut servers, 3, 59_999, true), None);
        servers.retry_all(at(200));
        assert_eq!(servers.next_retry(true), Some(at(60_000)));
        assert_eq!(open(&mut servers, 3, 60_000, true), Some("b".into()));
        // After the delay, the server is retried like any other.
        lose(&mut servers, 3, false, 60_100);
        assert_eq!(
            servers.next_retry(true),
            Some(at(0)),
            "the proxy URL is due once a member is lost"
        );
    }

    #[test]
    fn unidentified_seeds_are_tried_only_after_a_failure() {
        let mut servers = servers("a proxy");
        open(&mut servers, 1, 0, false);
        assert!(learn(&mut servers, 1, 1, &[(1, "a"), (2, "b")]).is_empty());
        assert_eq!(open(&mut servers, 2, 0, true), Some("b".into()));
        assert_eq!((open(&mut servers, 3, 0, true), servers.next_retry(true)), (None, None));
        assert_eq!(servers.next_retry(false), Some(at(0)));
        lose(&mut servers, 2, false, 100);
        assert_eq!(open(&mut servers, 3, 0, true), Some("proxy".into()));
        assert_eq!(open(&mut servers, 4, 100, true), Some("b".into()));
    }

    #[test]
    fn all_urls_of_a_server_are_tried_last_working_first() {
        let mut servers = servers("a proxy");
        open(&mut servers, 1, 0, false);
        learn(&mut servers, 1, 1, &[(1, "a"), (2, "b")]);
        open(&mut servers, 2, 0, true);
        lose(&mut servers, 2, false, 100);
        open(&mut servers, 3, 0, true);
        assert!(learn(&mut servers, 3, 2, &[(1, "a"), (2, "b")]).is_empty());
        assert_eq!(servers.all.len(), 2);
        lose(&mut servers, 3, true, 200);
        assert_eq!(open(&mut servers, 4, 200, true), Some("proxy".into()));
        lose(&mut servers, 4, false, 300);
        assert_eq!(open(&mut servers, 5, 300, true), Some("b".into()));
        // A newly advertised URL is tried next.
        learn(&mut servers, 1, 1, &[(1, "a"), (2, "b2")]);
        lose(&mut servers, 5, false, 400);
        assert_eq!(open(&mut servers, 6, 400, true), Some("b2".into()));
    }

    #[test]
    fn ready_connection_wins_over_a_duplicate() {
        let mut servers = servers("a b c");
        for link in 1..=3 {
            open(&mut servers, link, 0, false);
        }
        assert!(learn(&mut servers, 1, 1, &[]).is_empty());
        assert_eq!(learn(&mut servers, 2, 1, &[]), [2]);
        assert_eq!(servers.all.len(), 2);
        // A connection through the proxy URL turns out to reach server 3, while a direct connection
        // to server 3 is still opening.
        assert!(learn(&mut servers, 1, 1, &[(1, "a"), (3, "c")]).is_empty());
        let mut proxy = Server::new("proxy", true);
        proxy.link = Some(LinkId(2));
        servers.all.push(proxy);
        assert_eq!(learn(&mut servers, 2, 3, &[(1, "a"), (3, "c")]), [3]);
        let found = servers.all.iter().find(|it| it.node == Some(NodeId(3))).unwrap();
        assert_eq!((found.link, &**found.url()), (Some(LinkId(2)), "proxy"));
    }

    #[test]
    fn url_that_reaches_the_wrong_server_is_retried_later() {
        let mut servers = servers("lb");
        open(&mut servers, 1, 0, false);
        let all = [(1, "lb"), (2, "lb")];
        learn(&mut servers, 1, 1, &all);
        assert_eq!(open(&mut servers, 2, 0, true), Some("lb".into()));
        assert_eq!(learn(&mut servers, 2, 1, &all), [2]);
        assert_eq!(open(&mut servers, 3, 4999, true), None);
        assert_eq!(open(&mut servers, 3, 5000, true), Some("lb".into()));
        assert!(learn(&mut servers, 3, 2, &all).is_empty());
        assert_eq!((servers.all.len(), servers.next_retry(true)), (2, None));
    }

    #[test]
    fn server_may_change_its_node_id() {
        let mut servers = servers("a");
        open(&mut servers, 1, 0, false);
        learn(&mut servers, 1, 1, &[(1, "a"), (2, "b")]);
        lose(&mut servers, 1, true, 0);
        open(&mut servers, 2, 0, true);
        learn(&mut servers, 2, 2, &[(1, "a"), (2, "b")]);
        assert_eq!(open(&mut servers, 3, 5000, true), Some("a".into()));
        assert!(learn(&mut servers, 3, 7, &[(7, "a"), (2, "b")]).is_empty());
        assert_eq!(servers.all.len(), 2);
        assert!(servers.all.iter().any(|it| it.node == Some(NodeId(7)) && it.link.is_some()));
    }

    #[test]
    fn removed_member_is_dropped_unless_primary_or_a_seed() {
        let mut servers = servers("a s");
        open(&mut servers, 1, 0, false);
        let all = [(1, "a"), (2, "b"), (3, "s")];
        learn(&mut servers, 1, 1, &all);
        assert_eq!(open(&mut servers, 2, 0, true), Some("s".into()));
        assert_eq!(open(&mut servers, 3, 0, true), Some("b".into()));
        let mut fourth = Server::new("d", false);
        (fourth.node, fourth.link) = (Some(NodeId(4)), Some(LinkId(4)));
        servers.all.push(fourth);
        // All members except server 4 are removed.
        assert_eq!(learn(&mut servers, 4, 4, &[(4, "d")]), [3]);
        assert_eq!(servers.all.len(), 3);
        lose(&mut servers, 1, true, 0);
        assert_eq!(open(&mut servers, 5, 0, true), None);
        assert_eq!(open(&mut servers, 5, 0, false), Some("a".into()));
        // A server that rejoins the cluster is connected to again.
        lose(&mut servers, 5, false, 0);
        learn(&mut servers, 4, 4, &[(4, "d"), (1, "a")]);
        assert_eq!(open(&mut servers, 6, 0, true), Some("a".into()));
    }

    #[test]
    fn removed_primary_is_dropped_once_it_is_replaced() {
        let mut servers = servers("s");
        let mut primary = Server::new("h", false);
        (primary.node, primary.link) = (Some(NodeId(1)), Some(LinkId(1)));
        servers.all.push(primary);
        open(&mut servers, 2, 0, true);
        assert!(learn(&mut servers, 2, 2, &[(2, "s")]).is_empty());
        let named = members(&[(2, "s")]);
        let primary = Some(LinkId(2));
        let unwanted = servers.learn(LinkId(2), NodeId(2), &named, at(0), primary, |_| true);
        assert_eq!((unwanted, servers.all.len()), (vec![LinkId(1)], 1));
    }

    #[test]
    fn urls_and_members_are_bounded_but_seeds_are_kept() {
        let mut servers = servers("a");
        open(&mut servers, 1, 0, false);
        for round in 0..100 {
            let name = format!("a{round}");
            learn(&mut servers, 1, 1, &[(1, &name)]);
            assert!(servers.all[0].has_url(&name), "the newest URL is kept");
        }
        // A configured URL that turns out to be an alias of the server is never evicted either.
        servers.all.push(Server::new("proxy", true));
        open(&mut servers, 2, 0, false);
        assert_eq!(learn(&mut servers, 2, 1, &[(1, "a")]), [2]);
        for round in 100..200 {
            learn(&mut servers, 1, 1, &[(1, &format!("a{round}"))]);
        }
        let it = &servers.all[0];
        assert!(it.urls.len() <= 10 && it.has_url("a") && it.has_url("proxy"), "{it:?}");
        for round in 0..100 {
            let names: Vec<_> = (0..1000).map(|at| (2 + at + round * 7, "x")).collect();
            learn(&mut servers, 1, 1, &names);
            assert!(servers.all.len() <= MAX_MEMBERS + 1);
        }
    }
}
