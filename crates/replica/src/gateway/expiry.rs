//! Runs the timers that expire sessions without a connection, on a gateway (rule G8).
//!
//! Only the coordinator appends expiries to the log, but every gateway runs the timers, so that a
//! new coordinator continues with the same deadlines. `sessions::timers` decides when they fire. As
//! defined there, an *incident* is an event that disconnects many sessions at once, such as a
//! gateway's crash, and those sessions are its *crowd*.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rollcall_shared::id::{ClientId, NodeId};
use rollcall_shared::time::Instant;

use super::Gateway;
use super::entry::Step;
use super::queue::Waiter;
use super::state::State;
use crate::consensus::ids::Position;
use crate::sessions::Identity;
use crate::sessions::advisory::Advisory;
use crate::sessions::timers::{Absence, Cause, Incident, Timers};

/// The session expiry timers, and the search for sessions that need one. In these fields, a gateway
/// is identified by the log position at which it joined.
#[derive(Clone, Debug, Default)]
pub(super) struct Expiry {
    pub(super) timers: Timers,
    /// When this gateway starts its expiry timers, some sessions may have no connection. They are
    /// treated as cut off by one event (an incident), which this field identifies.
    ///
    /// It is `None` while the timers are stopped. They run only while this gateway is a member and
    /// has skipped no log entry.
    takeover: Option<Incident>,
    /// The gateways that have appended a batch or sent an advisory (a status announcement) since
    /// this one joined.
    ///
    /// Any other gateway is assumed to have been lost in the restart or outage before that join,
    /// although its lease may end only later.
    heard: BTreeSet<Position>,
    /// For each gateway, its clients that have connected to another gateway since its last sign of
    /// life, and when.
    ///
    /// Clients notice a gateway's crash at once, but the log shows the crash only when the lease
    /// ends. This record tells which clients had already reconnected by then.
    returns: BTreeMap<Position, BTreeMap<ClientId, Instant>>,
    /// The scan for sessions without a connection, if one is running, with the client after which
    /// it continues.
    scan: Option<Option<ClientId>>,
    /// The lost gateways whose sessions the scan looks for, oldest first.
    lost: Vec<Loss>,
}

#[derive(Clone, Copy, Debug)]
struct Loss {
    gateway: Position,
    incident: Incident,
    at: Instant,
}

impl Expiry {
    pub(super) fn new(grace: Duration) -> Self {
        Self { timers: Timers::new(grace), ..Self::default() }
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        if self.scan.is_some() { Some(Instant::default()) } else { self.timers.next() }
    }

    /// Stops the session expiry timers, because this gateway has left the cluster or skipped log
    /// entries, and so may have missed connects and disconnects.
    pub(super) fn reset(&mut self) {
        self.timers.clear();
        *self = Self { timers: std::mem::take(&mut self.timers), ..Self::default() };
    }

    /// Records that `gateway` still works, because a batch of operations or an advisory (a status
    /// announcement) has arrived from it.
    pub(super) fn handle_heard(&mut self, gateway: Position) {
        self.heard.insert(gateway);
        self.returns.remove(&gateway);
    }

    pub(super) fn handle_lost(&mut self, now: Instant, node: NodeId, gateway: Position) {
        let incident = self.timers.handle_lost(now, node);
        if self.heard.remove(&gateway) {
            self.lost.push(Loss { gateway, incident, at: now });
        }
        self.scan = self.takeover.map(|_| None);
    }

    /// Handles a gateway's report that a client's last connection to it has closed.
    pub(super) fn handle_detach(
        &mut self,
        now: Instant,
        state: &State,
        gateway: Position,
        identity: Identity,
    ) {
        if self.takeover.is_none() || !state.has_session(&identity) {
            return;
        }
        let Some(server) = state.servers().find(|server| server.joined == gateway) else { return };

        if state.is_attached(&identity.0) {
            self.timers.handle_moved(now, server.node, identity);
        } else {
            self.start(now, state, identity, Cause::Closed(server.node));
        }
    }

    /// Scans the next portion of sessions and starts timers for those without a connection.
    fn scan(&mut self, now: Instant, state: &State) {
        let Some(after) = self.scan.take() else { return };
        let sessions = state.directory.live_sessions_after(after.as_ref());

        for (number, (client, principal)) in sessions.enumerate() {
            if !state.is_attached(client) {
                self.add_to_crowd(now, state, (client.clone(), principal.clone()));
            } else if let Some(loss) = self.loss_of(state, client) {
                // The client was connected to a lost gateway, and is connected elsewhere now. If no
                // reconnect was recorded, it already had a second connection, which took over at
                // the time of the loss.
                let at = self.returned_at(loss.gateway, client).unwrap_or(loss.at);
                self.timers.add_resumed(at, loss.incident, (client.clone(), principal.clone()));
            }

            if number == SCANNED_AT_ONCE {
                self.scan = Some(Some(client.clone()));
                return;
            }
        }
        self.lost.clear();
        self.returns.retain(|gateway, _| state.is_member(*gateway));
    }

    /// Starts the expiry timer of a session that lost its connection in an incident, such as a
    /// gateway's crash. Does nothing if the session already has a timer.
    fn add_to_crowd(&mut self, now: Instant, state: &State, identity: Identity) {
        let Some(takeover) = self.takeover else { return };
        if self.timers.has(&identity) {
            return;
        }

        let client = &identity.0;
        let gateways = state.directory.attached(client);
        let incident = match self.loss_of(state, client) {
            Some(loss) => loss.incident,
            None if gateways.is_empty() => takeover.closed(),
            None => takeover,
        };

        // Before the lease of its crashed gateway ended, the client may have reconnected to another
        // gateway and lost that connection too. The session then counts as having reconnected once
        // (`Cause::Resumed`), so its timer omits the extra wait for clients that have not noticed
        // the crash yet.
        let has_left = |gateway: &Position| self.returned_at(*gateway, client).is_some();
        let has_resumed = !gateways.is_empty() && gateways.iter().all(has_left);
        let cause = if has_resumed { Cause::Resumed(incident) } else { Cause::Incident(incident) };
        self.start(now, state, identity, cause);
    }

    /// The latest loss of a gateway to which the client was connected.
    fn loss_of(&self, state: &State, client: &ClientId) -> Option<Loss> {
        let gateways = state.directory.attached(client);
        self.lost.iter().rfind(|loss| gateways.contains(&loss.gateway)).copied()
    }

    fn returned_at(&self, left: Position, client: &ClientId) -> Option<Instant> {
        self.returns.get(&left)?.get(client).copied()
    }

    /// Records that a client has connected to `gateway` while the log still lists the client as
    /// connected to other gateways. If one of those later turns out to have crashed, this
    /// connection counts as the client's reconnect after that crash.
    fn record_return(&mut self, now: Instant, state: &State, gateway: Position, client: &ClientId) {
        let earlier = state.directory.attached(client);
        if self.takeover.is_none() || earlier.contains(&gateway) {
            return;
        }

        for left in earlier.iter().filter(|left| state.is_member(**left)) {
            self.returns.entry(*left).or_default().insert(client.clone(), now);
        }
    }

    fn start(&mut self, now: Instant, state: &State, identity: Identity, cause: Cause) {
        let is_attached = |(client, _): &Identity| state.is_attached(client);
        let absence = Absence::new(&state.directory, identity, is_attached);
        self.timers.start(now, now + state.directory.grace(), absence, cause);
    }
}

impl Gateway {
    /// Whether this gateway is the coordinator, and is postponing the expiry of sessions because
    /// many clients are still reconnecting after an incident.
    #[must_use]
    pub fn is_postponing(&self, now: Instant) -> bool {
        self.coordinator.is_active() && self.expiry.timers.is_postponing(now)
    }

    pub(super) fn handle_advisory(&mut self, node: NodeId, advisory: Advisory) {
        if let Some(sender) = self.state.servers().find(|server| server.node == node) {
            self.expiry.handle_heard(sender.joined);
        }
        self.expiry.timers.handle_advisory(self.now, node, advisory);
    }

    /// Updates the expiry timers for a client's new connection. Call it before the `Attach` step
    /// that reports the connection is applied.
    ///
    /// After a gateway's crash, a client can reconnect before that gateway's sessions have all been
    /// listed, or before its lease has ended. The session must still join the crowd that the crash
    /// cut off, or its next disconnect would get only the ordinary grace period.
    pub(super) fn expect_return(&mut self, gateway: Position, identity: &Identity) {
        self.start_timers_if_member();
        if !self.state.has_session(identity) {
            return;
        }

        let earlier = self.state.directory.attached(&identity.0);
        if !earlier.iter().any(|other| self.expiry.heard.contains(other)) {
            self.expiry.add_to_crowd(self.now, &self.state, identity.clone());
        }
        self.expiry.record_return(self.now, &self.state, gateway, &identity.0);
    }

    fn start_timers_if_member(&mut self) {
        let expiry = &mut self.expiry;
        if expiry.takeover.is_none() && self.me.is_some_and(|me| self.state.is_member(me)) {
            expiry.takeover = Some(expiry.timers.handle_takeover(self.now));
            expiry.scan = Some(None);
        }
    }

    pub(super) fn expire_sessions(&mut self) {
        self.start_timers_if_member();
        self.expiry.scan(self.now, &self.state);

        for _ in 0..EXPIRED_AT_ONCE {
            if self.queue.is_half_full() {
                return;
            }
            let Some(identity) = self.expiry.timers.poll(self.now) else { return };
            if self.state.is_unattached(&identity) {
                self.expire(identity);
            }
        }
    }

    fn expire(&mut self, identity: Identity) {
        // Only the coordinator appends the expiry. It may fail before it does, so the other
        // gateways keep the timer and check again.
        if !self.coordinator.is_active() {
            return self.expiry.timers.set(self.now + RECHECK_INTERVAL, identity);
        }

        let (client, _) = identity;
        let Some((generation, _)) = self.state.directory.live_session(&client) else { return };
        let attached_at = self.state.directory.attached_at(&client);
        self.queue_date();
        self.queue.push(Step::Expire { client, generation, attached_at }, Waiter::None);
    }
}

/// How often a gateway that is not the coordinator checks an overdue session again. It expires the
/// session if it has become the coordinator meanwhile.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of sessions that are expired before other input is handled.
const EXPIRED_AT_ONCE: usize = 1_000;
/// The number of sessions scanned before other input is handled.
const SCANNED_AT_ONCE: usize = 4_096;
