//! The clocks of the state machines. Leases need [`now`] to be monotonic, never slewed, and to count
//! the time the machine was suspended (R20 of docs/internals/replication.md).

use std::sync::LazyLock;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use rollcall_shared::time::Instant as Micros;

pub(crate) use crate::platform::now;

/// The system's wall clock, in Unix milliseconds.
pub(crate) fn unix_millis() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// Reads the clock that timers use. Unit tests can pause and advance it.
pub(crate) fn timer_now() -> Instant {
    tokio::time::Instant::now().into_std()
}

/// Converts a reading of the clock that timers use to the time type of the state machines. The result is not comparable
/// with [`now`], which reads another clock.
pub(crate) fn from_timer(at: Instant) -> Micros {
    Micros::default() + at.saturating_duration_since(*TIMER_ORIGIN)
}

/// Converts a state machine's time back to a reading of the clock that timers use; the inverse of [`from_timer`].
pub(crate) fn to_timer(at: Micros) -> Instant {
    *TIMER_ORIGIN + at.since(Micros::default())
}

static TIMER_ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    #[test]
    fn the_clock_is_monotonic_across_threads() {
        let latest = AtomicU64::new(0);
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    for _ in 0..50_000 {
                        let before = latest.load(Ordering::SeqCst);
                        let now = now().as_micros();
                        assert!(before <= now, "{now} after {before}");
                        latest.fetch_max(now, Ordering::SeqCst);
                    }
                });
            }
        });
    }
}
