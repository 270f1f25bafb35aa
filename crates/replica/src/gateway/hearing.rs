//! Tracks how long a gateway has been out of contact with its log store. Only time in which the process ran counts,
//! because a paused process cannot receive anything.

use std::time::Duration;

use rollcall_shared::time::Instant;

use super::{Config, reads};

#[derive(Clone, Debug, Default)]
pub(super) struct Hearing {
    /// How long the state has not been confirmed as current.
    unproved: Duration,
    /// How long neither an entry nor a confirmation that the state is current has arrived.
    silent: Duration,
    /// When a snapshot was requested. No entries are expected while it loads.
    loads_since: Option<Instant>,
}

/// The actions required after losing contact with the log store.
pub(super) struct Lost {
    /// The state may be stale, so clients must move to another gateway.
    pub(super) is_cut_off: bool,
    /// The gateway must give up its lease, because it may be unusable for a long time.
    pub(super) is_silent: bool,
}

impl Hearing {
    /// Records that an entry or a snapshot arrived.
    pub(super) const fn told(&mut self) {
        (self.silent, self.loads_since) = (Duration::ZERO, None);
    }

    /// Records that a snapshot was requested.
    pub(super) const fn loads(&mut self, now: Instant) {
        self.loads_since = Some(now);
    }

    /// Accounts for `ran` of running time, given the latest time at which the state was known to be current.
    pub(super) fn pass(
        &mut self,
        ran: Duration,
        now: Instant,
        heard: Instant,
        config: &Config,
    ) -> Lost {
        let is_fresh = now.since(heard) <= 2 * reads::EVERY;
        let add = |time: Duration| if is_fresh { Duration::ZERO } else { time + ran };
        (self.unproved, self.silent) = (add(self.unproved), add(self.silent));
        // Limit the wait for a snapshot: a gateway that never gets one must not become the coordinator.
        let is_young = |since| now.since(since) < config.trimmed_after.min(Config::TRIMMED_AFTER);
        let waits = self.loads_since.is_some_and(|since| heard <= since && is_young(since));
        let is_cut_off = self.unproved >= config.cutoff;
        let is_silent = self.silent >= config.cutoff && !waits;
        if is_cut_off {
            self.unproved = Duration::ZERO;
        }
        if is_silent {
            self.silent = Duration::ZERO;
        }
        Lost { is_cut_off, is_silent }
    }
}
