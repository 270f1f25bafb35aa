//! Tells a slow line from a slow server.
//!
//! A server answers a `Ping` without involving the cluster. If that is slow on every connection, the line is slow, and
//! neither another primary nor a new connection helps. Late requests are still repeated on the open connections, so a
//! call gets past a frozen server, and the first quick response shows that the line has recovered.

use std::time::Duration;

use crate::client_session::in_flight::{Owner, Pending};
use crate::client_session::link::{Link, Ready, StepDeadline};
use crate::client_session::liveness::GRACE;
use crate::client_session::round_trips::MAX_TIMEOUT;
use crate::client_session::{LinkId, Session};
use crate::id::RequestId;

impl Session {
    /// The round trip of the line, if every measured connection is slow.
    pub(crate) fn slow_round_trip(&self) -> Option<Duration> {
        let shortest = self.ready_links().filter_map(|(_, it)| it.round_trips.current).min();
        shortest.filter(|it| *it > MAX_TIMEOUT)
    }

    /// The deadline of a step of connecting that begins now. It follows the client's timeout if the line is slow or
    /// unknown. Otherwise a late step means a frozen server, and a longer wait would delay the next attempt.
    pub(super) fn step_deadline(&self) -> StepDeadline {
        let may_be_slow = self.primary.is_none() || self.slow_round_trip().is_some();
        let longest = if may_be_slow { MAX_STEP_TIMEOUT } else { STEP_TIMEOUT };
        StepDeadline::new(self.now + self.config.timeout.max(STEP_TIMEOUT).min(longest))
    }

    /// Whether a slow line explains that a connection is late again. If the line is slow, a `Ping` decides instead of
    /// the responses, and gets two round trips.
    pub(crate) fn excuse_lateness(&mut self, link: LinkId) -> bool {
        let Some(round_trip) = self.slow_round_trip() else { return false };
        let limit = (round_trip * 2).min(self.config.timeout);
        let now = self.now;
        let Some(ready) = self.ready_mut(link) else { return false };
        let is_repeated = ready.health.is_late();
        match ready.ping {
            Some((_, sent)) => is_repeated && now.since(sent) < limit,
            None => {
                self.ping(link);
                is_repeated
            }
        }
    }

    /// Handles a connection that has missed its deadline. The short deadline after a wake-up proves little if the line
    /// may be slow, so the connection then stays open until it is replaced or its heartbeat fails.
    pub(super) fn handle_unanswered(&mut self, link: LinkId) {
        let now = self.now;
        if self.may_be_delayed(link)
            && let Some(ready) = self.ready_mut(link)
            && ready.liveness.resume_heartbeat(now)
        {
            ready.health.give_up();
            self.reconnect_soon_if_unhealthy();
            self.in_flight.handle_link_silent(link);
        } else {
            self.drop_link(link, "no response");
        }
    }

    /// Whether a slow round trip was measured, or one that began before the wake-up can still end within the timeout.
    fn may_be_delayed(&self, link: LinkId) -> bool {
        let is_recent = |sent| self.now.since(sent) < self.config.timeout;
        let is_awaited = |it: &Pending| it.awaited_on.contains(&link) && is_recent(it.sent_at);
        let ping = self.links.get(&link).and_then(Link::ready).and_then(|it| it.ping);
        self.ready_links().any(|(_, it)| is_slow(it))
            || ping.is_some_and(|(_, sent)| is_recent(sent) && self.now.since(sent) > GRACE * 2)
            || !self.in_flight.select(is_awaited).is_empty()
    }

    /// Handles a successful response. If it ends a write on a slow connection, the calls that could not be sent before
    /// get their whole timeout for their own round trip.
    pub(crate) fn extend_queued_calls(&mut self, link: LinkId, id: RequestId) {
        if self.ready_mut(link).is_some_and(|it| it.health.is_silent() || is_slow(it))
            && let Some(Pending { owner: Owner::Call(call), request, .. }) = self.in_flight.get(id)
            && request.kind().is_write()
        {
            self.calls.extend_queued(*call, self.now + self.config.timeout);
        }
    }
}

fn is_slow(ready: &Ready) -> bool {
    ready.round_trips.current > Some(MAX_TIMEOUT)
}

/// The shortest timeout of each step of establishing a connection.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// Opening a socket takes three round trips, and by default a server accepts none of more than 5 s.
const MAX_STEP_TIMEOUT: Duration = Duration::from_secs(15);
