//! Rate-limited logging for warnings that an unauthenticated client or a misconfigured peer could trigger without
//! limit.

use std::collections::HashMap;
use std::convert::Infallible;
use std::mem;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use rollcall_shared::time::Instant;

use crate::runtime::clock;

/// Like [`ThrottledLog::warn`], for an event with fields: `throttled_warn!(log, kind, key, fields, phrase)`.
/// Events with the same key count as repeats, whatever their fields.
macro_rules! throttled_warn {
    ($log:expr, $kind:expr, $key:expr, $($event:tt)+) => {
        if $log.is_due($kind, $key) {
            tracing::warn!($($event)+);
        } else {
            tracing::debug!($($event)+);
        }
    };
}
pub(crate) use throttled_warn;

/// Recently logged warnings, by kind.
#[derive(Debug, Default)]
pub(crate) struct ThrottledLog(Mutex<HashMap<&'static str, Complaints>>);

/// The recent warnings of one kind.
#[derive(Debug, Default)]
struct Complaints {
    said: HashMap<String, Instant>,
    /// How many distinct warnings were suppressed since the last summary.
    left_out: u64,
}

impl ThrottledLog {
    /// Logs a warning, at most once per [`AGAIN`] for the same text. Distinct warnings are capped per kind, so one
    /// kind cannot crowd out others, and the excess is counted.
    pub(crate) fn warn(&self, kind: &'static str, text: &str) {
        throttled_warn!(self, kind, text, "{text}");
    }

    /// Whether the warning that `key` identifies should be logged now. See [`throttled_warn`].
    pub(crate) fn is_due(&self, kind: &'static str, key: &str) -> bool {
        self.is_news(clock::now(), kind, key)
    }

    /// Periodically logs how many warnings were suppressed.
    pub(crate) async fn sum_up(&self) -> Infallible {
        loop {
            tokio::time::sleep(AGAIN).await;
            for (kind, count) in self.left_out() {
                tracing::warn!(count, kind, "suppressed similar warnings");
            }
        }
    }

    fn is_news(&self, now: Instant, kind: &'static str, text: &str) -> bool {
        let mut all = self.all();
        let Complaints { said, left_out } = all.entry(kind).or_default();
        said.retain(|_, at| now.since(*at) < AGAIN);
        if said.contains_key(text) {
            return false;
        }
        if said.len() >= MOST {
            *left_out += 1;
            return false;
        }
        said.insert(text.to_owned(), now);
        true
    }

    fn left_out(&self) -> Vec<(&'static str, u64)> {
        let mut all = self.all();
        let counts =
            all.iter_mut().map(|(kind, of_kind)| (*kind, mem::take(&mut of_kind.left_out)));
        counts.filter(|(_, count)| *count > 0).collect()
    }

    fn all(&self) -> MutexGuard<'_, HashMap<&'static str, Complaints>> {
        self.0.lock().expect("whoever holds it does not panic")
    }
}

/// How long a repeated warning is suppressed.
const AGAIN: Duration = Duration::from_secs(60);
/// Maximum number of distinct warnings of one kind per interval.
const MOST: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_are_deduplicated_and_capped_per_kind() {
        let throttled_log = ThrottledLog::default();
        let start = Instant::from_millis(1000);
        assert!(throttled_log.is_news(start, "k", "a"));
        assert!(!throttled_log.is_news(start, "k", "a"));
        assert!(throttled_log.is_news(start, "k", "b"));
        assert!(throttled_log.is_news(start + AGAIN, "k", "a"));
        assert_eq!(throttled_log.left_out(), [], "all that was different was said");
        let many = (0..1000).filter(|n| throttled_log.is_news(start + AGAIN, "k", &n.to_string()));
        assert_eq!(many.count(), MOST - 1);
        assert!(throttled_log.is_news(start + AGAIN, "other", "a"), "room for others is left");
        assert_eq!(throttled_log.left_out(), [("k", 1000 - (MOST as u64 - 1))]);
        assert_eq!(throttled_log.left_out(), [], "that is said once");
    }
}
