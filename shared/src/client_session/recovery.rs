//! Compares the connections' [paths](super::path) to decide when to probe, when a request is late,
//! which connection has failed, and when a call's deadline moves (decision 0061).
//!
//! Waiting cannot tell a frozen server from a congested line, but the order of responses can. All
//! connections share the line's queue. If a later probe is answered before an earlier one, the
//! earlier one's server or route is at fault.
//!
//! # Example
//!
//! Ann is connected to servers 1 and 2, with round trips of 20 ms, so a response is late after 250
//! ms. Server 1 freezes, and she sends it a message.
//!
//! 1. After 250 ms, the response is late. The session probes both connections.
//! 2. After 270 ms, server 2 answers. That probe was sent after the message, so the line works, and
//!    the session repeats the message on server 2.
//! 3. After 500 ms, the probe of server 1 is late too. The session probes server 2 again.
//! 4. After 520 ms, server 2 answers. The connection to server 1 has failed, and Ann's
//!    subscriptions move to server 2.
//!
//! If her line were congested instead, the `Pong` of server 2 would wait in the same queue, and
//! nothing would be repeated. Repeating every late request at once would add traffic to a line that
//! is already full.

use std::time::Duration;

use super::in_flight::{Owner, Pending};
use super::link::{Link, Role};
use super::path::{MAX_TIMEOUT, MIN_TIMEOUT, Path, ProbeUrgency, Rank, Verdict};
use super::{LinkId, Output, Session};
use crate::envelope::add_field;
use crate::id::{NodeId, RequestId};
use crate::time::Instant;
use crate::wire::Request;

impl Session {
    /// The health and timing state (`Path`) of an established connection. Not inlined, to keep the
    /// browser client small.
    #[inline(never)]
    pub(super) fn path(&self, link: LinkId) -> Option<&Path> {
        Some(&self.links.get(&link)?.ready()?.path)
    }

    pub(super) fn path_mut(&mut self, link: LinkId) -> Option<&mut Path> {
        Some(&mut self.ready_mut(link)?.path)
    }

    pub(super) fn handle_link_timers(&mut self) {
        for id in self.link_ids() {
            while let Some(verdict) =
                self.links.get_mut(&id).and_then(|link| link.handle_timeout(self.now))
            {
                self.act_on(id, verdict);
            }
        }
    }

    /// Runs a check on every connection, and acts on its verdict.
    pub(super) fn check_links(&mut self, check: fn(&mut Link, Instant) -> Option<Verdict>) {
        for id in self.link_ids() {
            if let Some(verdict) = self.links.get_mut(&id).and_then(|link| check(link, self.now)) {
                self.act_on(id, verdict);
            }
        }
    }

    pub(super) fn act_on(&mut self, link: LinkId, verdict: Verdict) {
        match verdict {
            Verdict::Wait => {}
            Verdict::Ping => self.ping(link, ProbeUrgency::Routine),
            Verdict::Stalled => self.reconnect_soon_if_unhealthy(),
            Verdict::Failed => {
                self.path_mut(link).into_iter().for_each(Path::fail);
                self.in_flight.handle_link_silent(link);
            }
            Verdict::Dead => {
                // If the primary is dead, the standbys that went silent with it are closed too,
                // because they cannot replace it.
                let is_primary = self.primary == Some(link);
                for id in self.link_ids() {
                    if id == link || is_primary && self.path(id).is_some_and(Path::is_silent) {
                        self.drop_link(id, "no response");
                    }
                }
            }
        }
    }

    /// Sends a `Ping` that tests the connection.
    pub(super) fn ping(&mut self, link: LinkId, urgency: ProbeUrgency) {
        let id = self.next_request_id();
        let now = self.now;
        let Some(path) = self.path_mut(link) else { return };
        path.handle_probe_sent(now, id);
        path.raise_urgency(now, urgency);
        let mut text = Request::Ping.encode(None, id);
        if let Some(standby) = self.choose_role(link) {
            add_field(&mut text, "standby", &standby);
        }
        self.output(Output::Send { link, text });
    }

    /// Sends a `Ping`, if one is needed to find out whether a connection has worked since the time
    /// `since`. Requests that are late together share one `Ping`.
    pub(super) fn probe(&mut self, link: LinkId, since: Instant, urgency: ProbeUrgency) {
        let now = self.now;
        match self.path_mut(link) {
            Some(path) if path.lacks_probe(now, since) => self.ping(link, urgency),
            Some(path) => path.raise_urgency(now, urgency),
            None => {}
        }
    }

    /// Pings the other connections while one that is in use has a late `Ping` response. An answer
    /// on any of them shows that the client's network works, and so that the late connection has
    /// failed.
    pub(super) fn probe_alternatives(&mut self) {
        let late = self.ready_links().filter_map(|(link, ready)| {
            Some((ready.path.late_since().filter(|_| self.is_in_use(link))?, link))
        });
        let Some((since, late)) = late.max() else { return };
        for link in self.link_ids().into_iter().filter(|link| *link != late) {
            self.probe(link, since, ProbeUrgency::Routine);
        }
    }

    pub(super) fn is_in_use(&self, link: LinkId) -> bool {
        self.primary == Some(link) || self.watches.uses(link)
    }

    /// Handles a server's report that it has lost contact with the server `node`. The client only
    /// probes `node`, because the reporter may be the one that is partitioned.
    pub(super) fn handle_alarm(&mut self, node: NodeId) {
        for link in self.link_ids() {
            if self.is_in_use(link)
                && let Some(ready) = self.ready_mut(link).filter(|ready| ready.node == node)
            {
                // A `Ping` normally gets extra time while the server may be replaying missed events
                // ahead of the response. The client only guesses that such a replay is running, so
                // cancel the extra time. It must not delay the test of a server reported as lost.
                ready.path.download.replay = None;
                self.probe(link, self.now, ProbeUrgency::Routine);
            }
        }
    }

    pub(super) fn handle_pong(&mut self, link: LinkId, id: RequestId) {
        let now = self.now;
        let Some(ready) = self.ready_mut(link) else { return };
        ready.doubt.take_if(|doubt| doubt.from <= id);
        if matches!(ready.role, Role::Activating(ping) if ping <= id) {
            ready.role = Role::Active;
        }
        if let Some(sent_at) = ready.path.handle_pong(now, id) {
            self.last_measured = Some(link);
            self.attempts.handle_round_trip(now, now.since(sent_at), &mut self.random);
            self.handle_proof(link, sent_at);
        }
    }

    /// Handles the response on `link` to a `Ping` or handshake that began at `sent_at`, which
    /// proves that the client's network works.
    ///
    /// Connections that were already late at `sent_at` have therefore failed, and late requests can
    /// be repeated on `link`.
    pub(super) fn handle_proof(&mut self, link: LinkId, sent_at: Instant) {
        self.path_mut(link).into_iter().for_each(|path| path.prove(sent_at));
        for other in self.link_ids() {
            let is_primary = self.primary == Some(other);
            if let Some(ready) = self.ready_mut(other)
                && ready.path.late_since().is_some_and(|since| since <= sent_at)
            {
                // If the failed connection was the primary, let it take part again in the random
                // draw for that role once it recovers. Its server then gets its share of clients
                // back.
                ready.had_chance &= !is_primary;
                self.act_on(other, Verdict::Failed);
            }
        }
        self.in_flight.send_late();
    }

    /// Records a response in the timing state of the connection `link`. If the response ends a
    /// large upload (a run of requests that takes long to send), the response timers of that run's
    /// earlier requests start again, because the server may have received them only just now.
    pub(super) fn note_response(&mut self, link: LinkId, id: RequestId) {
        let now = self.now;
        let Some(path) = self.path_mut(link) else { return };
        let late = now + path.round_trips.responses.timeout();
        for earlier in path.handle_response(now, id) {
            if self
                .in_flight
                .get(earlier)
                .is_some_and(|pending| pending.awaited_on.last() == Some(&link))
            {
                self.in_flight.set_due(earlier, late);
            }
        }
    }

    /// Records a final response on `link`. If the request was first sent on another connection,
    /// that other connection is marked as *overtaken*. A connection that is overtaken twice in a
    /// row counts as failed (see [`Path::handle_overtaken`]).
    pub(super) fn note_served(&mut self, link: LinkId, id: RequestId) {
        self.path_mut(link).into_iter().for_each(|path| path.set_refused(None));
        let first = self.in_flight.get(id).and_then(|pending| pending.awaited_on.first().copied());
        if first.is_some() {
            self.in_flight.copies.handle_served();
        }
        if let Some(first) = first.filter(|first| *first != link) {
            self.in_flight.copies.refund();
            self.in_flight.send_late();
            self.note_overtaken(id, first);
        }
    }

    fn note_overtaken(&mut self, id: RequestId, link: LinkId) {
        let now = self.now;
        if let Some(sent_at) = self.in_flight.get(id).map(|pending| pending.awaited_since)
            && let Some(verdict) =
                self.path_mut(link).map(|path| path.handle_overtaken(now, sent_at))
        {
            self.act_on(link, verdict);
        }
    }

    /// Records a part of a large response.
    pub(super) fn note_part(&mut self, link: LinkId, id: RequestId, more: bool) {
        let until = self.now + self.stall_timeout();
        self.delay_calls(id, until);
        if let Some(path) = self.path_mut(link) {
            path.download.expect_rest(more.then_some(until));
        }
        if let Some(pending) = self.in_flight.get_mut(id) {
            pending.is_late = false;
        }
    }

    pub(super) fn expect_replay(&mut self, link: LinkId, behind: RequestId) {
        let now = self.now;
        self.path_mut(link).into_iter().for_each(|path| path.download.expect_replay(now, behind));
    }

    /// Closes a failed connection that is still downloading a backlog of events. Its replacement
    /// downloads the same events, so the two would compete for the client's bandwidth.
    pub(super) fn end_stale_download(&mut self, link: LinkId) {
        let is_stale =
            |path: &Path| path.download.has_backlog() && path.rank(self.now) >= Rank::Silent;
        if self.path(link).is_some_and(is_stale)
            && self.primary.is_some_and(|primary| self.is_link_healthy(primary))
        {
            self.drop_link(link, "no response");
        }
    }

    /// Whether a connection is downloading a backlog of events, or may be about to, because it has
    /// taken over the subscriptions of another connection.
    pub(super) fn may_have_backlog(&self, link: LinkId) -> bool {
        self.links.get(&link).and_then(Link::ready).is_some_and(|ready| {
            let download = &ready.path.download;
            download.has_backlog()
                || download.replay.is_some()
                || ready.is_successor && self.watches.uses(link)
        })
    }

    pub(super) fn is_downloading(&self, link: LinkId) -> bool {
        self.path(link).is_some_and(|path| self.now < path.download.rest_until())
    }

    /// Handles the expiry of a request's timer while `link` owes its response.
    pub(super) fn handle_overdue(&mut self, id: RequestId, link: LinkId) {
        let next_check = self.explain_delay(id, link);
        let Some(pending) = self.in_flight.get_mut(id) else { return };
        pending.is_late = next_check.is_none();
        if let Some(at) = next_check {
            return self.in_flight.set_due(id, at);
        }
        // The servers that refused the request may have elected a leader meanwhile, so they may be
        // tried again.
        pending.refused_by.clear();
        let since = pending.sent_at + REORDERING;
        for link in self.link_ids() {
            self.probe(link, since, ProbeUrgency::Urgent);
        }
        self.attempts.release_standbys();
        self.in_flight.send(id);
        if self.in_flight.get(id).is_some_and(|pending| self.is_stuck_subscribe(pending, link)) {
            self.note_overtaken(id, link);
        }
    }

    /// Returns when to check an overdue request again, if a transfer or the server's queue explains
    /// the delay. `None` means that the request is late.
    fn explain_delay(&mut self, id: RequestId, link: LinkId) -> Option<Instant> {
        let pending = self.in_flight.get(id)?;
        let link = pending.parts.as_ref().map_or(link, |(from, _)| *from);
        let path = self.path(link)?;
        let since = pending.sent_at + REORDERING;
        let upload = if path.upload.contains(id) { path.uploading_until() } else { self.now };
        // Events that the server sent earlier can delay the response. Once a `Ping` sent after the
        // request has been answered, those events have all arrived, and only the remaining parts of
        // a large response can still explain a delay.
        let download = if path.is_proven_since(since) {
            path.download.rest_until()
        } else {
            path.download.until()
        };
        let until = upload.max(download).min(self.now + MIN_TIMEOUT);
        if until <= self.now {
            // The server may still be answering earlier requests. Repeating this one would then
            // only add to its load.
            let queue = path.round_trips.queue_until(pending.sent_at);
            let until = queue.min(pending.sent_at + self.stall_timeout());
            return (self.now < until).then_some(until);
        }
        let needs_probe = upload <= self.now && !path.is_probing() && !path.is_proven_since(since);
        if pending.attempts <= DELAYED_ATTEMPTS {
            self.delay_calls(id, until);
        }
        if needs_probe {
            self.ping(link, ProbeUrgency::Urgent);
        }
        Some(until)
    }

    /// Whether a request that awaits a response may also be sent on `link`. Either every connection
    /// that has the request must have failed, or `link` must have answered a probe that was sent
    /// after the request.
    pub(super) fn may_repeat_on(&self, pending: &Pending, link: LinkId) -> bool {
        let has_failed = |path: &Path| path.rank(self.now) >= Rank::Silent;
        let since = pending.awaited_since + REORDERING;
        pending.awaited_on.iter().all(|earlier| self.path(*earlier).is_none_or(has_failed))
            || self.path(link).is_none_or(|path| path.is_proven_since(since))
    }

    /// Whether a working connection still owes the response to this request. Sending the request
    /// again then creates a duplicate, and counts against the [limit on duplicates](super::copies),
    /// which keeps them from adding load to a busy cluster.
    pub(super) fn is_copy(&self, pending: &Pending) -> bool {
        let is_working = |path: &Path| path.is_working(self.now);
        pending.awaited_on.iter().any(|link| self.path(*link).is_some_and(is_working))
    }

    /// Whether a late `Subscribe` on the primary connection `link` should count as a sign that this
    /// connection has failed.
    ///
    /// For other requests, that sign is that a second connection answers a copy of the request
    /// first. A `Subscribe` cannot be repeated on a second connection, so a `Ping` that is answered
    /// on another connection counts instead. This happens only once for a subscription, because its
    /// snapshot may be slow on every server.
    fn is_stuck_subscribe(&self, pending: &Pending, link: LinkId) -> bool {
        let is_alternative = |other| other != link && self.may_repeat_on(pending, other);
        matches!(pending.owner, Owner::Watch(_))
            && self.primary == Some(link)
            && self.ready_links().any(|(other, _)| is_alternative(other))
            && self.in_flight.select(|other| other.owner == pending.owner).len() == 1
    }

    /// Records that a request was sent. On a slow network, this also extends the deadline of the
    /// application's call that waits for the request. The call would otherwise use up its timeout
    /// on network delay: both the time that it has already waited and the coming round trip.
    pub(super) fn note_sent(&mut self, link: LinkId, id: RequestId, bytes: usize) {
        let now = self.now;
        let Some(path) = self.path_mut(link) else { return };
        path.handle_request_sent(now, id, bytes);
        if let Some(delay) = path.round_trips.slow_delay()
            && self.in_flight.get(id).is_some_and(|pending| pending.attempts <= DELAYED_ATTEMPTS)
        {
            self.delay_calls(id, now + delay.max(self.config.timeout / 2));
        }
    }

    /// Extends the deadlines of the application's calls, because a slow network, an upload or a
    /// download explains the delay of the request `id` up to the time `until`.
    ///
    /// The call that waits for this request, and the calls queued behind that call, do not time out
    /// before `until` plus half of the call timeout. In that time they can try another connection.
    fn delay_calls(&mut self, id: RequestId, until: Instant) {
        let Some(pending) = self.in_flight.get(id) else { return };
        let own = match pending.owner {
            Owner::Call(call) => Some(self.calls.oldest_with(call, &pending.shared_by)),
            Owner::Watch(watch) => self.watches.call(watch),
            Owner::Session | Owner::PreviousUser | Owner::Detached => None,
        };
        let deadline = until + self.config.timeout / 2;
        if own.and_then(|call| self.calls.deadline(call)).is_none_or(|current| current < deadline) {
            self.calls.extend(own, pending.sent_at, deadline);
        }
    }

    /// Whether every measured connection has a round trip of over a second. The cause is then the
    /// client's line, and not one server.
    pub(super) fn is_line_slow(&self) -> bool {
        self.ready_links().filter_map(|(_, ready)| ready.path.round_trips.delay).min()
            > Some(MAX_TIMEOUT)
    }

    /// How long to wait for a server that is making progress, for example on a response in parts.
    /// It is half of the call timeout, at least 1 s, so that the call can still try another server.
    fn stall_timeout(&self) -> Duration {
        (self.config.timeout / 2).max(MAX_TIMEOUT)
    }
}

/// How long after a request a `Ping` must have been sent for its `Pong` to suggest that the
/// request's response is late.
///
/// A write waits for its commit and a `Ping` does not. Even a healthy server therefore answers a
/// `Ping` first if it follows the write more closely than this.
const REORDERING: Duration = Duration::from_millis(60);
/// How many times a request can be sent while a slow network still extends the deadline of the
/// application's call. After that, only an arriving part of the response extends it. Without this
/// limit, a call on a slow network might never time out.
const DELAYED_ATTEMPTS: u32 = 4;
