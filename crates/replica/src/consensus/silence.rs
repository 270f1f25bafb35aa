//! How long others may say nothing before they count as gone (R3).
//!
//! Owns what is not held against them: the time in which this server did not run itself, and that it
//! was wrong about them again and again.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use rollcall_shared::id::NodeId;
use rollcall_shared::time::Instant;

use super::timers::Timer;
use super::{Consensus, Role};

/// Why this server counts on no leader, or did so last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doubt {
    /// The link to the leader, or to whoever tried to be, has ended.
    Unlinked(NodeId),
    /// Nothing came from it for too long.
    Silent(NodeId),
    /// This server led, and too few acknowledged that.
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

/// What this server remembers of silences, its own among them.
#[derive(Clone, Debug, Default)]
pub(super) struct Silences {
    /// When it went on last after it had not run for long.
    woke: Instant,
    /// How late this server was lately with what was due: the most, forgotten little by little.
    late: Duration,
    /// Why it had no leader the last time.
    pub(super) doubt: Option<Doubt>,
    /// Who counted as gone for its silence, and since when.
    raised: BTreeMap<NodeId, Instant>,
    /// How many of them were heard again at once, without a calm time in between, and the last time.
    wrong: u32,
    last: Instant,
}

impl Silences {
    /// Something came from `node`.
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
    /// How long a server that should say something may be silent: longer where this one was wrong
    /// again and again, and where processors are so busy that it is late itself, as others are then.
    pub(super) fn patience(&self) -> Duration {
        let timings = &self.config.timings;
        let wrong = self.silences.wrong(self.now).saturating_sub(FREE);
        let late = self.silences.late.saturating_sub(timings.heartbeat);
        timings.suspect + (timings.suspect * wrong + late * LATE).min(timings.suspect * LONGER)
    }

    /// Takes in the time. Where something was due before and this server was told nothing since, it
    /// did not run, or had no time to look: what others said meanwhile is still to be read. So that
    /// time is no silence of theirs.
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

    /// When this server went on last after it had not run for long.
    #[must_use]
    pub const fn woke(&self) -> Instant {
        self.silences.woke
    }

    /// Something came from `node`.
    pub(super) fn hear(&mut self, node: NodeId) {
        self.silences.heard(node, self.now);
    }

    /// `node` counts as gone, for it said nothing.
    pub(super) fn give_up(&mut self, node: NodeId) {
        self.silences.raised.insert(node, self.now);
    }

    /// Why `node`, which leads or tries to, counts as gone now.
    pub(super) fn why_gone(&self, node: NodeId) -> Doubt {
        let silent = self.silences.raised.get(&node) == Some(&self.now);
        if silent { Doubt::Silent(node) } else { Doubt::Unlinked(node) }
    }

    /// Why this server counted on no leader the last time.
    #[must_use]
    pub const fn doubt(&self) -> Option<Doubt> {
        self.silences.doubt
    }
}

/// Who is heard again within this time was not gone.
const AT_ONCE: Duration = Duration::from_secs(1);
/// After so long without a wrong alarm all are forgotten.
const CALM: Duration = Duration::from_secs(10);
/// So many wrong alarms change nothing.
const FREE: u32 = 2;
/// How many times `suspect` more is waited at most: an election fits before clients have to move (R34).
const LONGER: u32 = 2;
/// How many times as late as this server others may be: they need several turns to say something.
const LATE: u32 = 3;
/// Half of the lateness is forgotten after so many heartbeats and a half: about a second.
const FORGETS: u32 = 64;
