//! Accounts for the time that the HTTP fallback takes. Only the JavaScript driver calls these
//! methods.

use std::time::Duration;

use crate::client_session::path::ProbeUrgency;
use crate::client_session::{CallId, LinkId, Session};
use crate::time::Instant;

impl Session {
    /// Whether no connection responds in time, which is a reason to try another transport.
    #[doc(hidden)]
    #[must_use]
    pub fn lacks_working_link(&self) -> bool {
        !self.has_responsive_link()
    }

    /// Restarts the timeouts of all the application's pending calls at the time `start`, because a
    /// switch between WebSocket and HTTP polling is making progress. Returns the calls' new
    /// deadline.
    #[doc(hidden)]
    pub fn restart_timeouts(&mut self, start: Instant) -> Instant {
        let deadline = start + self.config.timeout;
        self.calls.extend(Some(CallId(0)), start, deadline);
        deadline
    }

    /// Extends the pending calls' timeout by four HTTP round trips, for the overhead of polling.
    ///
    /// A request can wait one round trip for the previous HTTP send to finish, and its response
    /// another for the next poll. Two more are allowed for the handshakes of a new HTTP connection,
    /// or for HTTP requests that fail because the server has closed an unused HTTP connection.
    #[doc(hidden)]
    pub fn allow_for_polling(&mut self, round_trip: Duration) {
        let timeout = self.config.timeout;
        self.calls.raise_timeout(timeout + round_trip.min(timeout) * 4);
    }

    /// Reports that a polling connection's server has answered an HTTP request on a slow network.
    ///
    /// The HTTP response counts as proof that the connection is alive. The client cannot wait for a
    /// `Pong` instead: over polling, that can take three HTTP round trips, which on such a network
    /// is longer than the heartbeat timeout.
    #[doc(hidden)]
    pub fn handle_slow_poll(&mut self, now: Instant, link: LinkId, round_trip: Duration) {
        self.advance(now);
        if let Some(path) = self.path_mut(link) {
            path.handle_alive(now);
            path.round_trips.delay = Some(round_trip);
        }
        self.reconcile();
    }

    /// Reports that a polling connection's requests stay unanswered. The session looks for a
    /// replacement, but keeps the connection, because the network may only be slow.
    #[doc(hidden)]
    pub fn handle_unanswered_polls(&mut self, now: Instant, link: LinkId) {
        self.advance(now);
        self.probe(link, now, ProbeUrgency::Urgent);
        if let Some(verdict) = self.path_mut(link).map(|path| path.stall(now)) {
            self.act_on(link, verdict);
        }
        self.reconcile();
    }
}
