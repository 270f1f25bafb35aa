//! Expiry timers for sessions that have no connection, on a leader and on a coordinator.
//!
//! After an *incident*, such as a restart, many clients reconnect at once, and the last one needs
//! longer the more there are. The sessions that an incident affects therefore do not expire while
//! others of them keep resuming (R31b). The rule only moves the proposal of an expiry.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rollcall_shared::time::Instant;

use super::advisory::{Advisories, Advisory, Received};
use super::{Cause, Identity};
use crate::fault::{Fault, planted};

/// Session expiry deadlines, at most one per session.
#[derive(Clone, Debug, Default)]
pub(crate) struct Timers {
    grace: Duration,
    /// When this server took over the expiry, which is an incident.
    started: Instant,
    deadlines: BTreeMap<Identity, Instant>,
    ordinary: BTreeSet<(Instant, Identity)>,
    /// The timers that wait for `held_until`. Postponing all of them changes only that field.
    affected: BTreeSet<(Instant, Identity)>,
    held_until: Instant,
    /// Until then every new timer is affected, because a server is crowded.
    crowded_until: Instant,
    /// When each affected session first resumed during the current hold. A busy server can lose its
    /// connection again, so it stays affected. It extends the hold only once, or a single client
    /// could keep all others online.
    resumed: BTreeMap<Identity, Instant>,
}

impl Timers {
    /// The timers of a new leader or coordinator, which cannot know whose clients are missing.
    pub(crate) fn new(now: Instant, grace: Duration, advisories: &Advisories) -> Self {
        let mut timers = Self { grace, started: now, ..Self::default() };
        advisories.each().for_each(|advisory| timers.await_heartbeat(now, advisory));
        timers
    }

    /// Sets a session's deadline to `at`, replacing any earlier timer.
    pub(crate) fn set(&mut self, now: Instant, at: Instant, identity: Identity, cause: Cause) {
        self.stop(now, &identity);
        self.deadlines.insert(identity.clone(), at);

        if cause == Cause::Incident {
            self.resumed.remove(&identity);
        }
        let is_incident = cause == Cause::Incident || now < self.crowded_until;
        if is_incident || self.resumed.contains_key(&identity) {
            self.affected.insert((at, identity));
        } else {
            self.ordinary.insert((at, identity));
        }
    }

    /// Stops the timer of a session that has a connection again.
    pub(crate) fn handle_resumed(&mut self, now: Instant, identity: &Identity) {
        let was_affected = self.stop(now, identity) == Some(Cause::Incident);
        if was_affected && !self.resumed.contains_key(identity) {
            self.resumed.insert(identity.clone(), now);
            self.hold_after(now);
        }
    }

    /// Handles the loss of a server, with its last advisory. It may have closed its connections
    /// before it left, so the running timers count as affected.
    pub(crate) fn handle_lost(&mut self, now: Instant, advisory: Option<&Received>) {
        self.affect_running(now);
        if let Some(advisory) = advisory {
            self.await_heartbeat(now, advisory);
        }
    }

    /// Handles another server's advisory, or this server's own.
    pub(crate) fn handle_advisory(&mut self, now: Instant, advisory: &Received) {
        if advisory.begins_closing {
            self.affect_running(now);
        }
        if advisory.is_crowded() {
            self.await_crowd(now);
        }

        // After a restart of all servers, only the first clients to return reveal a slow heartbeat.
        self.await_heartbeat(self.started, advisory);
    }

    pub(crate) fn has(&self, identity: &Identity) -> bool {
        self.deadlines.contains_key(identity)
    }

    /// Whether a session is past its deadline, and waits for a returning crowd.
    pub(crate) fn is_postponing(&self, now: Instant) -> bool {
        now < self.held_until && self.affected.first().is_some_and(|(deadline, _)| *deadline <= now)
    }

    /// When the next timer fires.
    pub(crate) fn next(&self) -> Option<Instant> {
        let ordinary = self.ordinary.first().map(|(deadline, _)| *deadline);
        ordinary.into_iter().chain(self.next_affected()).min()
    }

    /// Removes and returns a session whose timer has fired at `now`.
    pub(crate) fn poll(&mut self, now: Instant) -> Option<Identity> {
        let next = self.next().filter(|next| *next <= now)?;
        let is_affected = self.next_affected() == Some(next);
        let timers = if is_affected { &mut self.affected } else { &mut self.ordinary };

        let (_, identity) = timers.pop_first()?;
        self.deadlines.remove(&identity);
        self.resumed.remove(&identity);
        Some(identity)
    }

    fn next_affected(&self) -> Option<Instant> {
        let (deadline, _) = self.affected.first()?;
        Some(self.held_until.clamp(*deadline, *deadline + MAX_POSTPONEMENT))
    }

    /// Removes a session's timer, and returns what kind it was.
    fn stop(&mut self, now: Instant, identity: &Identity) -> Option<Cause> {
        if now >= self.held_until {
            self.resumed.clear();
        }

        let (identity, deadline) = self.deadlines.remove_entry(identity)?;
        let timer = (deadline, identity);
        if self.affected.remove(&timer) {
            return Some(Cause::Incident);
        }
        self.ordinary.remove(&timer);
        Some(Cause::Disconnect)
    }

    fn affect_running(&mut self, now: Instant) {
        self.affected.append(&mut self.ordinary);
        // A series of incidents can keep a hold in effect for any time.
        self.resumed.retain(|_, at| now.since(*at) < MAX_POSTPONEMENT);
    }

    /// Waits for the clients in a server's queue, even if none gets through for a while.
    fn await_crowd(&mut self, now: Instant) {
        if now >= self.crowded_until {
            self.affect_running(now);
        }
        self.crowded_until = now + 2 * Advisory::INTERVAL;
        self.hold_after(now);

        // All sessions are affected meanwhile, and a crowd can last for any time.
        self.resumed.clear();
    }

    /// Waits for clients with a slow heartbeat, which notice a silent server only then.
    fn await_heartbeat(&mut self, incident: Instant, advisory: &Received) {
        if let Some(noticed) = advisory.loss_noticed_by(incident) {
            self.hold_after(noticed);
        }
    }

    fn hold_after(&mut self, last_return: Instant) {
        if !planted(Fault::CrowdNotAwaited) {
            self.held_until = self.held_until.max(last_return + QUIET_GRACE_PERIODS * self.grace);
        }
    }
}

/// A crowd is back once none of its sessions has resumed for this many grace periods. One would be
/// too few, because its last clients have backed off the furthest.
const QUIET_GRACE_PERIODS: u32 = 2;
/// The longest time by which a returning crowd postpones a session's expiry.
const MAX_POSTPONEMENT: Duration = Duration::from_secs(300);

#[cfg(test)]
mod tests;
