//! How long the protocol waits: heartbeats, leases, and the silence after which a leader counts as gone.

use std::time::Duration;

use crate::directory::FIRST_GRACE;

/// How long the protocol waits. Equal on every server but for `grace`; a link between servers with
/// different ones is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Timings {
    /// Between two heartbeats of the leader.
    pub heartbeat: Duration,
    /// The longest read lease of a replica.
    pub lease: Duration,
    /// The leader's lease after a heartbeat was sent.
    pub hold: Duration,
    /// How long a silent leader, or a silent link, counts as alive.
    pub suspect: Duration,
    /// The most random time added to `suspect`, so that servers do not all propose at once.
    pub suspect_jitter: Duration,
    /// The shortest wait before an election is tried again; the longest of the first is twice it.
    pub elect_retry: Duration,
    /// The longest wait before an election is tried again.
    pub elect_retry_max: Duration,
    /// How long a session outlives its last link; what the leader was told counts, by the log.
    pub grace: Duration,
    /// How long a server without word from a leader keeps its clients' links.
    pub cutoff: Duration,
    /// How much longer than `grace` the leader waits where a server may hold links unheard of.
    pub cutoff_wait: Duration,
}

impl Default for Timings {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(25),
            lease: Duration::from_millis(100),
            hold: Duration::from_millis(150),
            suspect: Duration::from_millis(400),
            suspect_jitter: Duration::from_millis(50),
            elect_retry: Duration::from_millis(100),
            elect_retry_max: Duration::from_secs(5),
            grace: FIRST_GRACE,
            cutoff: Duration::from_secs(2),
            cutoff_wait: Duration::from_secs(3),
        }
    }
}

impl Timings {
    /// The time between two messages on a link that has nothing else to say.
    pub const ALIVE: Duration = Duration::from_millis(100);

    /// How long ago a leader that may be replaced by now can have been confirmed and still tell others
    /// that they are in contact with one (R34).
    #[must_use]
    pub fn echoes(&self) -> Duration {
        2 * self.suspect
    }

    /// `duration` as the one who waits for a lease to end must wait it (R20): clocks may differ by
    /// 1 % in rate, so 2 % more, and 2 ms.
    #[must_use]
    pub fn waited(duration: Duration) -> Duration {
        duration.saturating_add(duration / 50).saturating_add(Duration::from_millis(2))
    }
}
