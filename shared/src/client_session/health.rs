//! What a link is good for, judged by how its server answers requests.
//!
//! Whether the other side is there at all is judged in [`super::liveness`].

use std::time::Duration;

use super::round_trips;
use crate::time::Instant;

/// How a server answers on one link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Health {
    /// Its answers are late, and it has not yet shown that it is alive.
    silent: bool,
    /// When it said that it has no quorum, unless it has answered since.
    refused_at: Option<Instant>,
    /// Answers in a row that were late, those of one moment counted once.
    late: u32,
    /// When the last of them was found to be.
    late_at: Option<Instant>,
}

impl Health {
    /// An answer was late. Returns whether the link counts as silent from now on.
    pub(super) fn handle_late(&mut self, now: Instant) -> bool {
        if self.late_at.is_some_and(|before| now.since(before) < MOMENT) {
            return false;
        }
        self.late_at = Some(now);
        self.late += 1;
        let news = self.late >= LATE && !self.silent;
        self.silent |= news;
        news
    }

    /// It answered a request. A silent one has yet to answer the `Ping` that was sent after that.
    pub(super) fn handle_answer(&mut self) {
        *self = Self { silent: self.silent, ..Self::default() };
    }

    /// It answered a `Ping`. Returns whether it was silent before.
    pub(super) fn handle_pong(&mut self) -> bool {
        self.late = 0;
        std::mem::take(&mut self.silent)
    }

    /// It said that it has no quorum.
    pub(super) fn handle_no_quorum(&mut self, now: Instant) {
        (self.refused_at, self.late) = (Some(now), 0);
    }

    pub(super) fn is_silent(&self) -> bool {
        self.silent
    }

    /// The less the better, 0 if nothing is known against it. A server may have found its quorum again
    /// after a while.
    pub(super) fn rank(&self, now: Instant) -> u8 {
        let refusing = self.refused_at.is_some_and(|at| now.since(at) < REFUSING);
        u8::from(refusing) + 2 * u8::from(self.silent)
    }

    /// What is known against it, in a few words.
    pub(super) fn trouble(&self) -> &'static str {
        if self.silent { "response timed out" } else { "no quorum" }
    }
}

/// How many late answers in a row make a link count as silent.
const LATE: u32 = 2;
/// How long a server that has no quorum is asked only where no other is there.
const REFUSING: Duration = Duration::from_secs(5);
/// Answers that are late within this time of each other are late for one reason.
const MOMENT: Duration = round_trips::SHORTEST;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_late_answers_make_a_link_silent() {
        let at = |ms| Instant::from_millis(ms);
        let mut health = Health::default();
        assert!(!health.handle_late(at(0)));
        health.handle_answer();
        assert!(!health.handle_late(at(300)));
        assert!(!health.handle_late(at(310)), "late for the same reason");
        assert!(health.handle_late(at(600)));
        assert!(!health.handle_late(at(900)), "it is already");
        assert_eq!(health.rank(at(900)), 2);
        assert!(health.handle_pong());
        assert_eq!(health.rank(at(900)), 0);
        assert!(!health.handle_pong());
    }

    #[test]
    fn no_quorum_is_better_than_no_answer() {
        let at = |ms| Instant::from_millis(ms);
        let mut refusing = Health::default();
        refusing.handle_no_quorum(at(0));
        refusing.handle_pong();
        let mut silent = Health::default();
        silent.handle_late(at(0));
        silent.handle_late(at(900));
        assert!(Health::default().rank(at(900)) < refusing.rank(at(900)));
        assert!(refusing.rank(at(900)) < silent.rank(at(900)));
        assert_eq!(refusing.rank(at(6000)), 0, "it may have found others");
        refusing.handle_answer();
        assert_eq!(refusing.rank(at(900)), 0);
    }
}
