//! For how long a gateway has not heard its log. Only time counts in which it ran: a process that did not run did not
//! listen either.

use std::time::Duration;

use rollcall_shared::time::Instant;

use super::{Config, reads};

#[derive(Clone, Debug, Default)]
pub(super) struct Hearing {
    /// For how long nothing has proved that the state is the newest.
    unproved: Duration,
    /// For how long nothing came at all, neither an entry nor such a proof.
    silent: Duration,
    /// Since when a state is on its way here, so that there is nothing to hear.
    loads_since: Option<Instant>,
}

/// What has to be done about it.
pub(super) struct Lost {
    /// Clients have to move: they wait for a newer state.
    pub(super) is_cut_off: bool,
    /// The place has to be given up: this gateway may be of no use for long.
    pub(super) is_silent: bool,
}

impl Hearing {
    /// An entry came, or a state.
    pub(super) const fn told(&mut self) {
        (self.silent, self.loads_since) = (Duration::ZERO, None);
    }

    /// A state is asked for.
    pub(super) const fn loads(&mut self, now: Instant) {
        self.loads_since = Some(now);
    }

    /// This gateway ran for so long. Until `heard` its state was the newest.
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
        // One that never gets a state must not become the keeper.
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
