//! Expiry timers for sessions that have no connection.

use std::collections::{BTreeMap, BTreeSet};

use rollcall_shared::time::Instant;

use super::Identity;

/// Session expiry deadlines, at most one per session.
#[derive(Clone, Debug, Default)]
pub(crate) struct Timers {
    deadlines: BTreeMap<Identity, Instant>,
    by_time: BTreeSet<(Instant, Identity)>,
}

impl Timers {
    /// Sets a session's deadline to `at`, replacing any earlier timer.
    pub(crate) fn set(&mut self, at: Instant, identity: Identity) {
        self.stop(&identity);
        self.deadlines.insert(identity.clone(), at);
        self.by_time.insert((at, identity));
    }

    pub(crate) fn stop(&mut self, identity: &Identity) {
        if let Some((identity, deadline)) = self.deadlines.remove_entry(identity) {
            self.by_time.remove(&(deadline, identity));
        }
    }

    pub(crate) fn has(&self, identity: &Identity) -> bool {
        self.deadlines.contains_key(identity)
    }

    /// The earliest deadline.
    pub(crate) fn next(&self) -> Option<Instant> {
        self.by_time.first().map(|(deadline, _)| *deadline)
    }

    /// Removes and returns a session whose deadline has passed at `now`.
    pub(crate) fn poll(&mut self, now: Instant) -> Option<Identity> {
        self.next().filter(|deadline| *deadline <= now)?;
        let (_, identity) = self.by_time.pop_first()?;
        self.deadlines.remove(&identity);
        Some(identity)
    }
}
