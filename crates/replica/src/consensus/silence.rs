//! The failure detector's timeout: how long a peer may be silent before it is suspected (R3).
//!
//! Time during which this server was not running does not count as silence, and the timeout grows after repeated
//! false alarms.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use rollcall_shared::id::NodeId;
use rollcall_shared::time::Instant;

use super::timers::Timer;
use super::{Consensus, Role};

/// Why this server most recently lost its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doubt {
    /// The connection to the leader or candidate closed.
    Unlinked(NodeId),
    /// The leader or candidate was silent for too long.
    Silent(NodeId),
    /// This server was the leader and lost its quorum.
    Unacknowledged,
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unlinked(node) => write!(f, "the connection to server {node} closed"),
            Self::Silent(node) => write!(f, "heartbeats from server {node} timed out"),
            Self::Unacknowledged => f.write_str("this server lost its quorum and stepped down"),
        }
    }
}

/// The failure detector's state, including this server's own pauses.
#[derive(Clone, Debug, Default)]
pub(super) struct Silences {
    /// When this server last resumed after a long pause.
    woke: Instant,
    /// The largest recent delay in handling a timer, which decays gradually.
    late: Duration,
    /// Why this server most recently lost its leader.
    pub(super) doubt: Option<Doubt>,
    /// The peers that timed out, and when each did.
    raised: BTreeMap<NodeId, Instant>,
    /// The number of recent false alarms, and the time of the last one. A false alarm is a timeout of a peer that
    /// responds soon afterwards.
    wrong: u32,
    last: Instant,
}

impl Silences {
    /// Records a message from `node`, counting a false alarm if it had just timed out.
    fn heard(&mut self, node: NodeId, now: Instant) {
        if self.raised.remove(&node).is_some_and(|at| now.since(at) < AT_ONCE) {
            self.wrong = self.wrong(now) + 1;
            self.last = now;
        }
    }

    fn wrong(&self, now: Instant) -> u32 {
        if now.since(self.last) < CALM { self.wrong } else { 0 }
    }
}

impl Consensus {
    /// How long a peer may be silent before it is suspected. The timeout grows after repeated false alarms, and
    /// when this server's timers run late, because CPU load probably delays the peers too.
    pub(super) fn patience(&self) -> Duration {
        let timings = &self.config.timings;
        let wrong = self.silences.wrong(self.now).saturating_sub(FREE);
        let late = self.silences.late.saturating_sub(timings.heartbeat);
        timings.suspect + (timings.suspect * wrong + late * LATE).min(timings.suspect * LONGER)
    }

    /// Advances the clock. If a timer is overdue, this server was paused or busy, and peers' messages may be
    /// waiting unread. That delay therefore does not count as their silence.
    pub(super) fn tell_time(&mut self, now: Instant) {
        let due = self.timers.next().map_or(now, |due| due.max(self.now));
        self.now = now;
        let missed = now.since(due);
        let (late, suspect) = (self.silences.late, self.config.timings.suspect);
        self.silences.late = missed.min(suspect).max(late - late / FORGETS);
        if missed.is_zero() {
            return;
        }
        if missed >= suspect {
            self.silences.woke = now;
        }
        for peer in self.peers.values_mut() {
            peer.heard = peer.heard + missed;
        }
        if let Role::Leader(leader) = &mut self.role {
            leader.confirmed = leader.confirmed + missed;
        }
        for timer in [Timer::Suspect, Timer::Gather, Timer::Retry] {
            self.timers.delay(timer, missed);
        }
    }

    /// When this server last resumed after a long pause.
    #[must_use]
    pub const fn woke(&self) -> Instant {
        self.silences.woke
    }

    /// Records that a message arrived from `node`.
    pub(super) fn hear(&mut self, node: NodeId) {
        self.silences.heard(node, self.now);
    }

    /// Records that `node` has timed out.
    pub(super) fn give_up(&mut self, node: NodeId) {
        self.silences.raised.insert(node, self.now);
    }

    /// Why contact with the leader or candidate `node` was just lost: a timeout or a closed connection.
    pub(super) fn why_gone(&self, node: NodeId) -> Doubt {
        let silent = self.silences.raised.get(&node) == Some(&self.now);
        if silent { Doubt::Silent(node) } else { Doubt::Unlinked(node) }
    }

    /// Why this server most recently lost its leader.
    #[must_use]
    pub const fn doubt(&self) -> Option<Doubt> {
        self.silences.doubt
    }
}

/// A timeout was a false alarm if the peer is heard from again within this time.
const AT_ONCE: Duration = Duration::from_secs(1);
/// False alarms are forgotten after this long without one.
const CALM: Duration = Duration::from_secs(10);
/// The number of false alarms that do not lengthen the timeout.
const FREE: u32 = 2;
/// The maximum extension of the timeout, in multiples of `suspect`. It leaves time for an election before clients
/// must move (R34).
const LONGER: u32 = 2;
/// How many times this server's own delay a peer is assumed to suffer, because sending a message takes it several
/// scheduling turns.
const LATE: u32 = 3;
/// The recorded delay decays by one part in this many on each clock update. At one update per heartbeat, it halves
/// in about a second.
const FORGETS: u32 = 64;
