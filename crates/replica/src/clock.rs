//! The *agreed time*, which dates and expires data, so that one wrong wall clock deletes nothing.
//!
//! 1. A *step* is a jump of a wall clock. It may be a mistake or a correction, so it is *in doubt*
//!    until other servers confirm it or it has lasted for minutes. A server's *steady time* is its
//!    wall clock without such steps (`steady`).
//! 2. Servers exchange both times (`reading`), through `consensus/clocks.rs` or
//!    `gateway/clocks.rs`.
//! 3. Each server discards the steady times that a minority could have falsified, which leaves an
//!    earliest and a latest plausible time (`survey`). They are normally equal. If not, *proven*
//!    times win: those that another server has agreed with, or that have been in use for minutes.
//! 4. Any remaining doubt keeps data longer: new data gets the latest time, and data expires by the
//!    earliest.
//!
//! The estimate is not stored, so a server that starts alone trusts its wall clock.

mod reading;
mod steady;
mod survey;
#[cfg(test)]
mod tests;

use std::time::Duration;

use rollcall_shared::id::NodeId;
use rollcall_shared::time::Instant;

use crate::Format;
use crate::command::Call;
use crate::fault::{Fault, planted};
use reading::Offset;
pub(crate) use reading::Offsets;
pub use reading::Reading;
use steady::Steady;
use survey::Bounds;
pub(crate) use survey::{Survey, Witness};

/// One server's estimate of the agreed time.
#[derive(Clone, Debug, Default)]
pub struct Clock {
    /// `None` until the driver has supplied the wall clock.
    own: Option<Steady>,
    /// The earliest and latest plausible time, from the last estimate for which enough servers had
    /// reported their clocks. While too few do, this estimate advances with the monotonic clock.
    agreed: Option<Bounds>,
    /// The time that the wall clocks show after a forward jump, while the jump is not accepted yet
    /// but other servers have not outvoted it either.
    forward_step: Option<Offset>,
    /// When the servers' clocks first agreed. Until then, this server follows every jump of its
    /// wall clock, because the time before the jump is no more credible than the time after it.
    first_exact_at: Option<Instant>,
    /// When another server last reported an earlier time than this server's, and so held back the
    /// time that expiry deadlines are compared with.
    objected_at: Option<Instant>,
    skews: Vec<Skew>,
}

/// The wall-clock time on which the servers agree, in Unix milliseconds. Its two values differ only
/// if the clocks disagree and no majority decides between them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Date {
    /// The latest plausible time, which is used for timestamps. It ignores a jump of the wall clock
    /// that is not accepted yet.
    pub stamp_ms: u64,
    /// The lowest plausible value of the current time, or `None` until enough servers have reported
    /// their clocks. Expiry deadlines are compared with it, so that in doubt data stays longer.
    pub expiry_ms: Option<u64>,
}

/// A server whose wall clock is about a minute or more off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Skew {
    /// The server's id.
    pub node: NodeId,
    /// How far the server's clock is ahead of the agreed time, or negative if behind. If the
    /// servers do not agree, it is measured from the earliest or the latest plausible time,
    /// whichever is farther away.
    pub ahead_ms: i64,
}

impl Clock {
    /// The agreed time when the wall clock was last supplied.
    #[must_use]
    pub fn date(&self) -> Option<Date> {
        self.date_at(self.own?.read_at)
    }

    /// The agreed time at `now`.
    #[must_use]
    pub fn date_at(&self, now: Instant) -> Option<Date> {
        let own = self.offsets()?;
        if planted(Fault::OwnClockTrusted) {
            return Some(Date::exact(own.wall.at(now)));
        }
        Some(Date {
            stamp_ms: self.agreed.map_or(own.steady, |bounds| bounds.latest).at(now),
            expiry_ms: self.agreed.map(|bounds| bounds.earliest.at(now)),
        })
    }

    /// The servers whose wall clocks are far from the agreed time, among this one and those that it
    /// has clock readings from. They are sorted by id.
    #[must_use]
    pub fn skews(&self) -> &[Skew] {
        &self.skews
    }

    /// The timestamp for new data, in Unix milliseconds.
    ///
    /// If the wall clocks have jumped forward and the jump is not accepted yet, this is already the
    /// later time. Data with the earlier time could expire as soon as the jump is accepted.
    pub(crate) fn stamp_ms(&self) -> Option<u64> {
        let agreed_ms = self.date()?.stamp_ms;
        let read_at = self.own?.read_at;
        let step = self.forward_step.filter(|_| !planted(Fault::CorrectionIgnored));
        let stamp_ms = step.map_or(agreed_ms, |time| time.at(read_at));
        debug_assert!(self.expiry_ms() <= Some(stamp_ms) || planted(Fault::OwnClockTrusted));
        Some(stamp_ms)
    }

    /// The times for a log entry that both timestamps new records (`stamp_ms`) and expires old ones
    /// (`expiry_ms`).
    ///
    /// If the wall clocks have jumped forward and the jump is not accepted yet, the timestamp is
    /// already the later time. A record with the earlier time could expire as soon as the jump is
    /// accepted.
    pub(crate) fn record_date(&self) -> Option<Date> {
        Some(Date { stamp_ms: self.stamp_ms()?, expiry_ms: self.expiry_ms() })
    }

    /// The timestamp for a call in the replicated log.
    ///
    /// The archive's calls get the agreed time, without anticipating a forward jump of the clocks.
    /// They store no new data, and a mistaken jump must not end the archive's waiting periods
    /// early.
    pub(crate) fn call_ms(&self, call: &Call) -> Option<u64> {
        if matches!(call, Call::Archive(_)) { Some(self.date()?.stamp_ms) } else { self.stamp_ms() }
    }

    /// The current time that expiry deadlines are compared with.
    pub(crate) fn expiry_ms(&self) -> Option<u64> {
        self.date()?.expiry_ms
    }

    /// The reading of this server's clocks that it sends to the other servers. `None` until the
    /// driver has supplied the wall clock.
    pub(crate) fn offsets(&self) -> Option<Offsets> {
        self.own.map(|own| own.offsets())
    }

    /// Takes a reading of the wall clock. [`Clock::agree`] must follow.
    pub(crate) fn set_wall(&mut self, now: Instant, wall_ms: u64) {
        let wall = Offset::new(now, wall_ms);
        match &mut self.own {
            Some(own) if self.first_exact_at.is_some() => own.advance(now, wall),
            own => *own = Some(Steady::new(now, wall)),
        }
    }

    /// Updates the estimate from the other servers' readings.
    pub(crate) fn agree(&mut self, survey: &Survey) {
        let Some(mut own) = self.own else { return };
        if survey.has_quorum {
            survey.correct(&mut own);
            let bounds = self.plausible_times(survey, &own);
            let bounds = self.prove_or_narrow(bounds, survey, &mut own);
            assert!(
                bounds.earliest <= bounds.latest,
                "data would expire by a later time than it is dated"
            );
            self.agreed = Some(bounds);
            self.forward_step = survey.forward_step(bounds, own.offsets());
        } else {
            own.doubt_step();
            self.forward_step.take_if(|time| !time.is_near(own.offsets().wall));
        }
        self.own = Some(own);
        if let Some(bounds) = self.agreed {
            self.skews = survey.skews(bounds, own.offsets());
        }
    }

    /// The earliest and latest plausible time, according to the servers' clock readings.
    ///
    /// If this server is left alone, an earlier time that another server reported still applies for
    /// `SETTLING_TIME`, because that server may merely be restarting.
    fn plausible_times(&mut self, survey: &Survey, own: &Steady) -> Bounds {
        let steady = own.offsets().steady;
        let mut bounds = survey.bounds(steady);
        if !survey.is_alone() {
            self.objected_at = (bounds.earliest < steady).then_some(own.read_at);
        } else if let Some(before) = self.agreed
            && self
                .objected_at
                .is_some_and(|objected_at| own.read_at.since(objected_at) < SETTLING_TIME)
        {
            bounds.earliest = bounds.earliest.min(before.earliest);
        }
        bounds
    }

    /// If the servers' clocks disagree, narrows the range of plausible times to those of the
    /// *proven* clocks. A clock is proven once another server has agreed with it, or it has been in
    /// use for minutes. A server that starts with a wrong clock thus cannot unsettle the rest.
    ///
    /// If the clocks agree, this server's clock becomes proven: at once if another server is in
    /// contact, or else once `SETTLING_TIME` has passed since the first agreement.
    fn prove_or_narrow(&mut self, bounds: Bounds, survey: &Survey, own: &mut Steady) -> Bounds {
        if !bounds.earliest.is_near(bounds.latest) {
            return survey.proven_within(bounds, own.offsets()).unwrap_or(bounds);
        }
        let first_exact_at = *self.first_exact_at.get_or_insert(own.read_at);
        own.is_proven |= !survey.is_alone() || own.read_at.since(first_exact_at) >= SETTLING_TIME;
        bounds
    }
}

impl Date {
    /// A time that is not in doubt.
    #[must_use]
    pub const fn exact(unix_ms: u64) -> Self {
        Self { stamp_ms: unix_ms, expiry_ms: Some(unix_ms) }
    }

    /// Whether enough clocks agree on this time.
    #[must_use]
    pub fn is_exact(self) -> bool {
        self.expiry_ms.is_some_and(|expiry_ms| expiry_ms.abs_diff(self.stamp_ms) <= TOLERANCE_MS)
    }
}

/// The first format in which servers exchange clock readings, and in which the expiry of data
/// allows for timestamps from a wrong clock.
pub(crate) const SINCE: Format = Format(8);
/// How often a driver must supply the wall clock. With long gaps between readings, one lasting jump
/// of the clock could not be told from two short ones with the right time in between.
pub const READ_INTERVAL: Duration = Duration::from_secs(1);
/// How long a jump of the wall clock must last before it is accepted, if no other server's time
/// confirms it.
const SETTLING_TIME: Duration = Duration::from_secs(330);
/// Two clocks count as agreeing if they differ by at most this many milliseconds. As a result, the
/// timestamp of stored data and the moment at which the data expires can each differ from the true
/// time by about twice this value.
const TOLERANCE_MS: u64 = 10_000;
