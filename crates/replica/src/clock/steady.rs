//! One server's *steady time*. It normally equals the wall clock. After a jump (step) of that
//! clock, it continues from the time before the jump, until `survey` accepts the jump.

use std::time::Duration;

use rollcall_shared::time::Instant;

use super::{Offset, Offsets, SETTLING_TIME};

#[derive(Clone, Copy, Debug)]
pub(super) struct Steady {
    wall: Offset,
    pub(super) read_at: Instant,
    /// The reference against which jumps of the wall clock are detected. It follows the wall clock
    /// at a limited rate, so that many small jumps add up and count as one large one.
    anchor: Offset,
    slewed_at: Instant,
    /// Since when the wall clock has been seen to run without a step.
    smooth_since: Instant,
    pub(super) is_proven: bool,
}

impl Steady {
    pub(super) const fn new(now: Instant, wall: Offset) -> Self {
        Self {
            wall,
            read_at: now,
            anchor: wall,
            slewed_at: now,
            smooth_since: now,
            is_proven: false,
        }
    }

    pub(super) const fn offsets(&self) -> Offsets {
        let steady = if self.wall.is_near(self.anchor) { self.wall } else { self.anchor };
        Offsets { wall: self.wall, steady, is_proven: self.is_proven }
    }

    pub(super) fn advance(&mut self, now: Instant, wall: Offset) {
        let was_following = self.wall.is_near(self.anchor);
        if was_following || !wall.is_near(self.wall) || now.since(self.read_at) > MAX_GAP {
            self.smooth_since = now;
        }
        self.wall = wall;
        self.read_at = now;
        // A machine without a hardware clock starts in 1970 or 2000, until it is synchronized.
        if self.anchor.at(now) < PLAUSIBLE_MS && wall.at(now) >= PLAUSIBLE_MS {
            self.anchor = wall;
        }
        if wall.is_near(self.anchor) && now.since(self.slewed_at) >= SLEW_INTERVAL {
            self.slewed_at = now;
            self.anchor.0 += (wall.0 - self.anchor.0).clamp(-SLEW_MS, SLEW_MS);
        }
    }

    pub(super) fn has_step_lasted(&self) -> bool {
        self.read_at.since(self.smooth_since) >= SETTLING_TIME
    }

    pub(super) const fn set(&mut self, time: Offset) {
        self.anchor = time;
    }

    /// Restarts the wait after which a jump of the wall clock is accepted, because no majority of
    /// the servers shares the jump.
    pub(super) const fn doubt_step(&mut self) {
        self.smooth_since = self.read_at;
    }
}

/// The reference time against which jumps of the wall clock are detected (the anchor) follows that
/// clock by at most `SLEW_MS` in this interval. That is 1%, the tolerated difference between clock
/// rates.
const SLEW_INTERVAL: Duration = Duration::from_secs(1);
const SLEW_MS: i64 = 10;
/// The longest pause between two readings of the wall clock over which a jump counts as lasting.
/// During a longer pause the clock may have been right, so the wait for acceptance restarts.
const MAX_GAP: Duration = Duration::from_secs(30);
/// The start of 2020, in Unix milliseconds.
const PLAUSIBLE_MS: u64 = 1_577_836_800_000;
