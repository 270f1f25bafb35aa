//! Decides from samples of the memory when to warn, to refuse growth and to take snapshots early.
//! It does no I/O.
//!
//! A server stops accepting data at [`FULL_PERCENT`] of its limit, because it needs the rest even
//! then. It keeps replaced values for its history and for a snapshot that is being written, and a
//! restart holds the journal beside the state.

use std::time::Duration;

use rollcall_replica::consensus::config::Headroom;

use super::limit::Limit;

/// One measurement, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub(super) limit: Limit,
    /// The live allocations, if the program counts them.
    pub(super) live: Option<u64>,
    /// The anonymous resident memory, which excludes mapped files and the page cache.
    pub(super) resident: u64,
}

/// How much of its limit the process uses.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Usage {
    pub(crate) used: u64,
    pub(crate) limit: Limit,
    pub(crate) level: Level,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Level {
    Normal,
    /// The server shows a warning in its status, and evicts the oldest records of sessions that
    /// have ended.
    Low,
    /// The server refuses writes that add state or messages.
    Full,
}

pub(super) struct Pressure {
    may_refuse: bool,
    latest: Option<Sample>,
    level: Level,
    /// Whether the memory use has reached `RESERVE_PERCENT` of the limit, or the resident size has
    /// reached `MAX_PERCENT`.
    ///
    /// Unlike in [`Self::has_reserve`], the test of the memory use has hysteresis: once true, it
    /// stays true until the use is [`HYSTERESIS_PERCENT`] below `RESERVE_PERCENT`.
    pub(super) lacks_reserve: bool,
    /// The total size of room state and messages at the moment when the memory became full.
    ///
    /// After a deletion, writes may grow the data back to this size although the memory is still
    /// full. That must be allowed, because a deletion frees no memory at first: the change history
    /// and snapshots hold the deleted data until later writes displace it.
    ceiling: Option<usize>,
    /// The largest size of the state and messages that has fitted below [`FULL_PERCENT`] of the
    /// current limit.
    ///
    /// While the memory use is between `FULL_PERCENT` and `RESERVE_PERCENT`, writes may grow the
    /// data back to this size, even if `ceiling` is lower. `ceiling` alone can be too low: after a
    /// deletion, the memory use can drop below `FULL_PERCENT` and rise again before the deleted
    /// data is freed. `ceiling` is then reset to the smaller size after the deletion.
    fitted: usize,
    /// The lowest amount of resident but unallocated memory ([`Sample::unused`]) since the
    /// allocator last returned freed memory to the kernel. If the amount has risen above this
    /// value, the allocator could return the difference.
    least_unused: i64,
}

impl Pressure {
    pub(super) const fn new(may_refuse: bool) -> Self {
        Self {
            may_refuse,
            latest: None,
            level: Level::Normal,
            lacks_reserve: false,
            ceiling: None,
            fitted: 0,
            least_unused: 0,
        }
    }

    pub(super) fn usage(&self) -> Option<Usage> {
        self.latest.map(|sample| sample.usage(self.level))
    }

    pub(super) fn update(&mut self, sample: Sample) -> Usage {
        let reaches = |level, percent| {
            let margin = if self.level >= level { HYSTERESIS_PERCENT } else { 0 };
            sample.used() >= sample.percent(percent - margin)
        };
        self.level = if self.guards(sample) && reaches(Level::Full, FULL_PERCENT) {
            Level::Full
        } else if reaches(Level::Low, LOW_PERCENT) {
            Level::Low
        } else {
            Level::Normal
        };

        let margin = if self.lacks_reserve { HYSTERESIS_PERCENT } else { 0 };
        let is_short = sample.used() >= sample.percent(RESERVE_PERCENT - margin);
        let is_fragmented = sample.resident >= sample.percent(MAX_PERCENT);
        self.lacks_reserve = self.level == Level::Full && (is_short || is_fragmented);

        if self.level != Level::Full {
            self.fitted = self.fitted.max(self.ceiling.take().unwrap_or(0));
        }
        if self.latest.is_some_and(|latest| sample.limit.bytes() < latest.limit.bytes()) {
            self.fitted = 0;
        }
        self.least_unused = self.least_unused.min(sample.unused());
        self.latest = Some(sample);
        sample.usage(self.level)
    }

    pub(super) fn admits(&mut self, stored: usize, growth: usize) -> bool {
        let Some(sample) = self.latest.filter(|_| self.level == Level::Full) else { return true };
        let ceiling = *self.ceiling.get_or_insert(stored);
        let most = if self.has_reserve(0) { ceiling.max(self.fitted) } else { ceiling };
        let has_space = sample.resident < sample.percent(MAX_PERCENT);
        growth == 0 || (has_space && stored + growth <= most)
    }

    /// Records that this size of the state and messages fits, unless the memory is full.
    pub(super) fn observe(&mut self, stored: usize) {
        if self.level != Level::Full {
            self.fitted = self.fitted.max(stored);
        }
    }

    /// How many bytes the records that the cluster keeps of ended sessions may occupy. Returns
    /// `None`, for no limit, unless this server's memory is low or full.
    pub(super) fn ended_session_bytes(&self) -> Option<u64> {
        let sample = self.guarded().filter(|_| self.level >= Level::Low)?;
        Some(sample.limit.bytes() / ENDED_SESSIONS_DIVISOR)
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.guarded().is_some_and(|sample| sample.used() >= sample.percent(MAX_PERCENT))
    }

    /// The memory limit that this server would need to hold `extra` more bytes for a moment, or
    /// `None` if its present limit is enough.
    pub(super) fn shortfall(&self, extra: u64) -> Option<u64> {
        let sample = self.guarded()?;
        let needed = sample.needed_for(extra);
        (needed > sample.limit.bytes()).then_some(needed)
    }

    pub(super) fn surplus(&mut self, stored: usize) -> usize {
        let Some(sample) = self.latest.filter(|_| self.level == Level::Full) else { return 0 };
        let ceiling = *self.ceiling.get_or_insert(stored);

        // Add the resident memory above `RESERVE_PERCENT`, which counts as fragmentation, to the
        // amount of data that is moved to the archive. Fragmentation could otherwise use up the
        // memory that is reserved for loading archived rooms.
        let fragmented = sample.resident.saturating_sub(sample.percent(RESERVE_PERCENT));
        let surplus = (stored + fragmented as usize).saturating_sub(ceiling);

        // The archiver copies all the rooms that it is asked to archive at once, which takes
        // memory. So ask it to move out only a small amount at a time.
        surplus.min(sample.step_bytes() as usize)
    }

    /// Whether the allocator should return freed memory to the kernel now. The kernel counts that
    /// memory toward the limit, and an allocator keeps it for seconds or forever, often where only
    /// one thread can reuse it.
    pub(super) fn should_release(&self, sample: Sample) -> bool {
        let is_close = sample.resident >= sample.percent(FULL_PERCENT - HYSTERESIS_PERCENT);
        let has_freed = sample.unused() - self.least_unused >= sample.percent(1).cast_signed();
        self.guards(sample) && is_close && has_freed
    }

    /// Records a memory sample that was taken just after the allocator returned freed memory to the
    /// kernel. Later samples are compared with it to decide when to return memory again.
    pub(super) fn released(&mut self, sample: Sample) {
        self.least_unused = sample.unused();
    }

    /// The time until the next memory sample. It is the time that the fastest expected growth would
    /// need to reach `FULL_PERCENT` of the limit, but at least `MIN_PAUSE`.
    pub(super) fn pause(&self) -> Duration {
        let Some(sample) = self.guarded() else { return Duration::MAX };
        let free = sample.percent(FULL_PERCENT).saturating_sub(sample.resident);
        Duration::from_millis(free / FASTEST_BYTES_MS).max(MIN_PAUSE)
    }

    pub(super) fn step_bytes(&self) -> Option<u64> {
        self.guarded().map(Sample::step_bytes)
    }

    /// The cap on the default of the setting `history_bytes`, which limits the memory for the
    /// history: the recent changes that are retained for resuming subscribers.
    ///
    /// A full server still accepts writes that replace values, and the history keeps the old
    /// values. So the history must fit into the memory that a full server keeps free.
    pub(super) fn history_bytes(&self) -> Option<u64> {
        self.guarded().map(|sample| 4 * sample.step_bytes())
    }

    /// The journal size at which a snapshot must start. It is half of the free memory, because the
    /// journal can double before the snapshot is complete, and a restart holds the journal in
    /// memory beside the state. The free memory is based on the resident size, which includes
    /// stacks and the allocator's pages.
    pub(super) fn journal_bytes(&self) -> Option<u64> {
        let sample = self.guarded()?;
        let free = sample.percent(MAX_PERCENT).saturating_sub(sample.resident);
        Some((free / 2).max(2 * sample.step_bytes()))
    }

    pub(super) fn headroom(&self) -> Headroom {
        let fits_copy =
            self.guarded().is_none_or(|sample| 2 * sample.used() < sample.percent(FULL_PERCENT));
        Headroom { backlog_bytes: self.journal_bytes().unwrap_or(u64::MAX), fits_copy }
    }

    pub(super) fn has_reserve(&self, bytes: u64) -> bool {
        bytes < self.reserve()
    }

    pub(super) fn reserve(&self) -> u64 {
        let Some(sample) = self.guarded() else { return u64::MAX };
        let allocatable = sample.percent(RESERVE_PERCENT).saturating_sub(sample.used());

        // `allocatable` is based on `used`, which leaves out some fragmentation. The kernel counts
        // all fragmentation toward the memory limit, so the result must also keep the resident size
        // below `MAX_PERCENT`.
        allocatable.min(sample.percent(MAX_PERCENT).saturating_sub(sample.resident))
    }

    pub(super) fn spare(&self) -> u64 {
        self.guarded().map_or(u64::MAX, |it| it.percent(LOW_PERCENT).saturating_sub(it.used()))
    }

    pub(super) fn shortage(&self) -> u64 {
        self.guarded().map_or(0, |it| it.used().saturating_sub(it.percent(COPY_PERCENT)))
    }

    fn guarded(&self) -> Option<Sample> {
        self.latest.filter(|sample| self.guards(*sample))
    }

    /// Whether the memory guard, which refuses writes when memory is full, is active.
    ///
    /// It must be enabled (`memory_guard`), and the program must report its live allocations. The
    /// guard also needs a hard memory limit. On a machine with swap, the size of the memory does
    /// not show when the kernel would kill this process.
    const fn guards(&self, sample: Sample) -> bool {
        self.may_refuse && sample.live.is_some() && !matches!(sample.limit, Limit::Swapping(_))
    }
}

impl Sample {
    fn usage(self, level: Level) -> Usage {
        Usage { used: self.used(), limit: self.limit, level }
    }

    /// The memory in use, which decides the level. It is the size of the live allocations, but at
    /// most the resident size, because untouched pages cost nothing. Fragmentation beyond
    /// [`FRAGMENTATION_PERCENT`] of the limit counts as used.
    fn used(self) -> u64 {
        let least = self.resident.saturating_sub(self.percent(FRAGMENTATION_PERCENT));
        self.live.unwrap_or(self.resident).clamp(least, self.resident)
    }

    /// The resident memory that holds no allocation. It is negative if allocated pages are
    /// untouched.
    fn unused(self) -> i64 {
        self.live.map_or(0, |live| self.resident.cast_signed() - live.cast_signed())
    }

    /// The limit at which this process could hold `extra` more bytes for a moment.
    pub(super) fn needed_for(self, extra: u64) -> u64 {
        (self.used() + extra) / MAX_PERCENT * 100
    }

    fn step_bytes(self) -> u64 {
        (self.limit.bytes() / 64).max(1 << 20)
    }

    const fn percent(self, percent: u64) -> u64 {
        self.limit.bytes() / 100 * percent
    }
}

/// From this share of the limit on, the server warns. The alert `RollcallMemoryLow` has the same
/// threshold.
const LOW_PERCENT: u64 = 70;
const FULL_PERCENT: u64 = 80;
/// At this share of the limit, the reserve (the memory for work that a full server continues) is
/// used up. Work that can wait does so, and the server refuses new users and longer webhook
/// backlogs.
const RESERVE_PERCENT: u64 = 88;
/// Above this share of the limit, a backup's copy of the state must not grow.
///
/// It is higher than [`RESERVE_PERCENT`], because a full server's memory can stay around that level
/// for a long time, while its log grows and shrinks between snapshots.
const COPY_PERCENT: u64 = 90;
/// The most that the server plans to use. The rest is for the kernel's buffers and the program's
/// code.
const MAX_PERCENT: u64 = 92;
/// A level ends only when the use is this far below the level's threshold, so that it does not
/// flap.
const HYSTERESIS_PERCENT: u64 = 2;
const FRAGMENTATION_PERCENT: u64 = 10;
/// While the memory is low, the records of ended sessions may occupy the memory limit divided by
/// this. With a limit of 256 MiB, that holds about 4,000 short sessions.
const ENDED_SESSIONS_DIVISOR: u64 = 32;
/// How fast the memory can grow, in bytes per millisecond, as during a start.
const FASTEST_BYTES_MS: u64 = 1 << 20;
const MIN_PAUSE: Duration = Duration::from_millis(10);

#[cfg(test)]
mod tests {
    use super::*;

    /// A hundredth of the limit.
    const UNIT: u64 = 10 << 20;

    fn sample(live: u64, resident: u64) -> Sample {
        Sample {
            limit: Limit::Cgroup(100 * UNIT),
            live: Some(live * UNIT),
            resident: resident * UNIT,
        }
    }

    #[test]
    fn a_level_ends_below_its_start() {
        use Level::{Full, Low, Normal};
        let mut pressure = Pressure::new(true);
        let used = [69, 70, 75, 79, 80, 78, 77, 79, 68, 67, 69];
        let levels = used.map(|used| pressure.update(sample(used, used)).level);
        assert_eq!(levels, [Normal, Low, Low, Low, Full, Full, Low, Low, Low, Normal, Normal]);
    }

    #[test]
    fn untouched_and_freed_memory_do_not_count_but_heavy_fragmentation_does() {
        let level = |live, resident| Pressure::new(true).update(sample(live, resident)).level;
        assert_eq!(level(150, 60), Level::Normal);
        assert_eq!(level(75, 85), Level::Low);
        assert_eq!(level(40, 90), Level::Full);
    }

    #[test]
    fn with_swap_or_without_the_setting_or_a_count_of_allocations_it_only_warns() {
        let full = sample(95, 99);
        let machine = Sample { limit: Limit::Swapping(100 * UNIT), ..full };
        for (may_refuse, sample) in
            [(false, full), (true, machine), (true, Sample { live: None, ..full })]
        {
            let mut pressure = Pressure::new(may_refuse);
            assert_eq!(pressure.update(sample).level, Level::Low);
            assert!(pressure.admits(1000, 1000) && !pressure.should_release(sample));
            assert_eq!((pressure.journal_bytes(), pressure.step_bytes()), (None, None));
            assert!(pressure.has_reserve(UNIT) && pressure.headroom().fits_copy);
            assert!(!pressure.is_exhausted() && pressure.ended_session_bytes().is_none());
        }
    }

    #[test]
    fn a_machine_without_swap_and_a_stated_limit_are_guarded() {
        for limit in [Limit::Machine(100 * UNIT), Limit::Setting(100 * UNIT)] {
            let usage = Pressure::new(true).update(Sample { limit, ..sample(81, 81) });
            assert_eq!(usage.level, Level::Full);
        }
    }

    #[test]
    fn a_size_that_has_fitted_is_admitted_again_while_the_reserve_lasts() {
        let mut pressure = Pressure::new(true);
        pressure.update(sample(80, 80));
        assert!(!pressure.admits(1000, 1));
        pressure.update(sample(77, 80));
        pressure.update(sample(80, 83));
        assert!(pressure.admits(600, 400) && !pressure.admits(600, 401));

        pressure.update(sample(77, 80));
        pressure.observe(1100);
        pressure.update(sample(80, 83));
        pressure.observe(1200);
        assert!(pressure.admits(600, 500) && !pressure.admits(600, 501));

        pressure.update(sample(88, 88));
        assert!(!pressure.admits(700, 1));
        pressure.update(Sample { limit: Limit::Cgroup(99 * UNIT), ..sample(81, 81) });
        assert!(!pressure.admits(700, 1), "a lower limit has not held that size");
    }

    #[test]
    fn the_reserve_ends_before_the_memory_is_exhausted() {
        let at = |live, resident| {
            let mut pressure = Pressure::new(true);
            pressure.update(sample(live, resident));
            (pressure.lacks_reserve, pressure.is_exhausted())
        };
        assert_eq!([at(75, 85), at(87, 91)], [(false, false); 2]);
        assert_eq!([at(88, 88), at(80, 92), at(91, 95)], [(true, false); 3]);
        assert_eq!(at(92, 92), (true, true));

        let mut pressure = Pressure::new(true);
        let lacks = [88, 86, 85].map(|used| {
            pressure.update(sample(used, used));
            pressure.lacks_reserve
        });
        assert_eq!(lacks, [true, true, false]);
    }

    #[test]
    fn ended_sessions_have_a_share_only_while_memory_is_low() {
        let mut pressure = Pressure::new(true);
        let shares = [69, 70].map(|used| {
            pressure.update(sample(used, used));
            pressure.ended_session_bytes()
        });
        assert_eq!(shares, [None, Some(100 * UNIT / 32)]);
    }

    #[test]
    fn a_full_server_admits_as_much_as_was_deleted() {
        let mut pressure = Pressure::new(true);
        pressure.update(sample(81, 81));
        assert!(pressure.admits(1000, 0) && !pressure.admits(1000, 1));
        assert!(pressure.admits(900, 100) && !pressure.admits(900, 101));
        assert!(pressure.admits(1200, 0) && !pressure.admits(1100, 1), "the ceiling never rises");

        pressure.update(sample(85, 93));
        assert!(pressure.admits(900, 0) && !pressure.admits(900, 1));

        pressure.update(sample(75, 75));
        assert!(pressure.admits(2000, 1000));
        pressure.update(sample(80, 80));
        assert!(!pressure.admits(3000, 1) && pressure.admits(2999, 1));
    }

    #[test]
    fn the_surplus_is_what_was_added_since_the_memory_became_full() {
        let mut pressure = Pressure::new(true);
        pressure.update(sample(79, 79));
        assert_eq!([500, 900].map(|stored| pressure.surplus(stored)), [0, 0]);

        pressure.update(sample(80, 80));
        assert_eq!([1000, 900, 1200].map(|stored| pressure.surplus(stored)), [0, 0, 200]);
    }

    #[test]
    fn fragmentation_delays_loads_until_the_archiver_has_made_space() {
        let stored = 70 * UNIT as usize;
        let mut pressure = Pressure::new(true);
        pressure.update(sample(80, 88));
        assert!(pressure.has_reserve(2 * UNIT));
        assert_eq!(pressure.surplus(stored), 0);

        pressure.update(sample(81, 89));
        assert!(!pressure.has_reserve(3 * UNIT));
        assert_eq!(pressure.surplus(stored), UNIT as usize);
        assert_eq!(pressure.surplus(2 * stored), 100 * UNIT as usize / 64, "one step at a time");
    }

    #[test]
    fn the_journal_fits_beside_the_resident_memory() {
        let mut pressure = Pressure::new(true);
        pressure.update(sample(78, 84));
        assert_eq!(pressure.journal_bytes(), Some(4 * UNIT));
    }

    #[test]
    fn a_second_state_and_a_load_must_fit() {
        let mut pressure = Pressure::new(true);
        pressure.update(sample(39, 39));
        assert!(pressure.headroom().fits_copy);
        pressure.update(sample(40, 40));
        assert!(!pressure.headroom().fits_copy);
        assert!(pressure.has_reserve(47 * UNIT) && !pressure.has_reserve(48 * UNIT));
    }

    #[test]
    fn freed_memory_is_released_only_near_the_limit_and_only_once() {
        let mut pressure = Pressure::new(true);
        assert!(!pressure.should_release(sample(10, 70)));
        assert!(pressure.should_release(sample(70, 85)));
        pressure.released(sample(70, 82));
        assert!(!pressure.should_release(sample(70, 82)));
        assert!(pressure.should_release(sample(68, 82)));
    }

    #[test]
    fn the_journal_and_the_pause_shrink_with_the_free_memory() {
        let mut pressure = Pressure::new(true);
        let mut at = |used| {
            pressure.update(sample(used, used));
            (pressure.journal_bytes().unwrap(), pressure.pause().as_millis())
        };
        assert_eq!(at(12), (40 * UNIT, 680));
        assert_eq!(at(80), (6 * UNIT, 10));
        assert_eq!(at(99), (100 * UNIT / 32, 10));
    }
}
