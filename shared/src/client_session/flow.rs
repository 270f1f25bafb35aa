//! Tracks progress on a slow connection, so that a response does not count as late while it is arriving or queued
//! behind other data.
//!
//! A browser sees only whole WebSocket messages, so the session requests large responses in small parts.

mod backlog;

use std::time::Duration;

use super::in_flight::{Owner, Pending};
use super::{LinkId, Session, round_trips};
use crate::id::RequestId;
use crate::time::Instant;
use backlog::Backlog;

/// The recent traffic of one connection.
#[derive(Debug)]
pub(super) struct Flow {
    /// The deadline for the next part of a response.
    download_until: Instant,
    /// Until this time the connection counts as busy: a response may be delayed only because other data is ahead of
    /// it.
    busy_until: Instant,
    heartbeat: Duration,
    last_ping: Instant,
    backlog: Backlog,
}

impl Flow {
    pub(super) fn new(now: Instant, heartbeat: Duration) -> Self {
        let backlog = Backlog::default();
        Self { download_until: now, busy_until: now, heartbeat, last_ping: now, backlog }
    }

    pub(super) fn is_busy(&self, now: Instant) -> bool {
        now < self.busy_until
    }
}

impl Session {
    /// Records incoming traffic on a connection. Responses may be queued behind it, so they do not count as late
    /// yet.
    pub(super) fn note_traffic(&mut self, link: LinkId) {
        let now = self.now;
        if let Some(ready) = self.ready_mut(link) {
            ready.flow.busy_until = now + ready.round_trips.response_timeout();
        }
    }

    /// A part of a multi-part response arrived.
    pub(super) fn note_part(&mut self, link: LinkId, id: RequestId, more: bool) {
        let (now, stall) = (self.now, self.stall_timeout());
        if let Some(pending) = self.in_flight.get(id) {
            let own = match pending.owner {
                Owner::Call(call) => Some(call),
                Owner::Watch(watch) => self.watches.call(watch),
                Owner::Session | Owner::PreviousUser | Owner::Detached => None,
            };
            self.calls.extend(own, pending.sent_at, now + self.config.timeout);
        }
        let Some(ready) = self.ready_mut(link) else {
            return;
        };
        let flow = &mut ready.flow;
        flow.download_until = now + if more { stall } else { ready.round_trips.response_timeout() };
        self.expect_rest(link, more);
        self.keep_alive(link);
    }

    /// Pings once per heartbeat. The server's own pings are queued behind a download, and it closes a silent connection.
    fn keep_alive(&mut self, link: LinkId) {
        let now = self.now;
        if let Some(ready) = self.ready_mut(link)
            && now.since(ready.flow.last_ping) >= ready.flow.heartbeat
        {
            ready.flow.last_ping = now;
            self.ping(link);
        }
    }

    pub(super) fn is_downloading(&self, link: LinkId) -> bool {
        self.flow(link).is_some_and(|flow| self.now < flow.download_until)
    }

    /// When to check again on a request whose response is overdue. Returns `None` unless other incoming data on the
    /// connection explains the delay.
    pub(super) fn postponed(&self, pending: &Pending) -> Option<Instant> {
        let link =
            pending.parts.as_ref().map(|(link, _)| link).or_else(|| pending.awaited_on.last())?;
        let flow = self.flow(*link)?;
        // Incoming events do not prove that the server received the request, so they postpone its retry only up to
        // the stall timeout.
        let busy_until = flow.busy_until.min(pending.sent_at + self.stall_timeout());
        let until = busy_until.max(flow.download_until);
        (until > self.now).then(|| until.min(self.now + round_trips::MIN_TIMEOUT))
    }

    fn flow(&self, link: LinkId) -> Option<&Flow> {
        Some(&self.links.get(&link)?.ready()?.flow)
    }

    /// How long to wait on a stalled connection. It is about half of a call's timeout, which leaves time to try
    /// another server.
    fn stall_timeout(&self) -> Duration {
        (self.config.timeout / 2).max(round_trips::MAX_TIMEOUT)
    }
}

/// The part size, in bytes, that the client requests for large responses. One part arrives in under a second even
/// at 5 kB/s.
pub(super) const PART_BYTES: u64 = 4096;
/// The largest compressed size of a bundle of parts, in bytes. If a fast line drops to 5 kB/s, a bundle still arrives
/// within the default stall timeout.
pub(super) const BUNDLE_BYTES: u64 = 10 * 1024;
