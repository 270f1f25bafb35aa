//! A bounded table of rate limit accounts. It evicts only accounts that owe nothing, so no key can reset
//! or reduce the allowance of another.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::Duration;

use rollcall_shared::time::Instant;

#[derive(Debug)]
pub(super) struct Table<K, V> {
    entries: HashMap<K, V>,
    capacity: usize,
    /// The size that triggers the next sweep: twice the size after the last one, so that sweeping takes constant
    /// time per new key.
    sweep_at: usize,
    swept: Instant,
}

/// An entry whose default value is a full allowance.
pub(super) trait Entry: Copy + Default {
    /// Whether the allowance is full again.
    fn is_settled(self, now: Instant) -> bool;
}

impl<K: Eq + Hash, V: Entry> Table<K, V> {
    pub(super) fn new(capacity: usize) -> Self {
        let sweep_at = FIRST_SWEEP.min(capacity);
        Self { entries: HashMap::new(), capacity, sweep_at, swept: Instant::default() }
    }

    pub(super) fn get(&self, key: &K) -> V {
        self.entries.get(key).copied().unwrap_or_default()
    }

    /// Stores an entry. If the key is new and the table is full of unsettled entries, returns how long to wait.
    pub(super) fn set(&mut self, key: K, value: V, now: Instant) -> Result<(), Duration> {
        if self.entries.len() >= self.sweep_at && !self.entries.contains_key(&key) {
            if self.entries.len() < self.capacity || now.since(self.swept) >= SWEEP_INTERVAL {
                self.sweep(now);
            }
            if self.entries.len() >= self.capacity {
                return Err(SWEEP_INTERVAL);
            }
        }
        self.entries.insert(key, value);
        Ok(())
    }

    fn sweep(&mut self, now: Instant) {
        self.entries.retain(|_, entry| !entry.is_settled(now));
        self.sweep_at = (2 * self.entries.len()).max(FIRST_SWEEP).min(self.capacity);
        self.entries.shrink_to(self.sweep_at);
        self.swept = now;
    }
}

/// The capacity of each table. A request leaves a debt of milliseconds, so reaching this takes millions
/// of admitted requests per second.
pub(super) const CAPACITY: usize = 500_000;
const FIRST_SWEEP: usize = 1024;
/// The shortest time between two sweeps of a full table.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    /// A test entry that is settled at the given millisecond.
    impl Entry for u64 {
        fn is_settled(self, now: Instant) -> bool {
            Instant::from_millis(self) <= now
        }
    }

    #[test]
    fn a_stream_of_new_keys_neither_grows_the_table_nor_evicts_a_debt() {
        let mut table = Table::new(CAPACITY);
        table.set(0, 1_000_000, Instant::default()).unwrap();
        for ms in 1..100_000_u64 {
            table.set(ms, ms + 10, Instant::from_millis(ms)).unwrap();
            assert!(table.entries.len() <= FIRST_SWEEP);
        }
        assert_eq!(table.get(&0), 1_000_000);
    }

    #[test]
    fn a_table_full_of_debts_refuses_only_new_keys() {
        let (mut table, at) = (Table::new(2), Instant::from_millis);
        assert_eq!((table.set(1, 5000_u64, at(0)), table.set(2, 9000, at(0))), (Ok(()), Ok(())));
        assert_eq!(table.set(3, 9000, at(4000)), Err(SWEEP_INTERVAL));
        assert_eq!(table.set(2, 9500, at(4000)), Ok(()));
        assert_eq!(table.set(3, 9000, at(5000)), Ok(()));
        assert_eq!([1, 2, 3].map(|key| table.get(&key)), [0, 9500, 9000]);
    }
}
