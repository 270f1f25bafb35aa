//! Remembers the rooms whose upload was outdated by a write, so that the next one is made under a hold (A10).

use std::collections::BTreeMap;

use crate::archive::Key;

/// When each room's upload or hold was last refused, in Unix milliseconds.
#[derive(Debug, Default)]
pub(super) struct Contention(BTreeMap<Key, u64>);

impl Contention {
    pub(super) fn contains(&self, key: &Key) -> bool {
        self.0.contains_key(key)
    }

    /// Records a refusal, and returns whether the room's previous attempt was refused too.
    pub(super) fn insert(&mut self, key: Key, now_ms: u64) -> bool {
        let is_repeated = self.0.insert(key, now_ms).is_some();
        if self.0.len() > ROOMS {
            self.0.pop_first();
        }
        is_repeated
    }

    pub(super) fn remove(&mut self, key: &Key) {
        self.0.remove(key);
    }

    pub(super) fn expire(&mut self, now_ms: u64) {
        self.0.retain(|_, at_ms| now_ms.abs_diff(*at_ms) < REMEMBERED_MS);
    }
}

/// A writer who pins a room for this long can waste another upload of it.
const REMEMBERED_MS: u64 = 600_000;
/// The most rooms that are remembered.
const ROOMS: usize = 16_384;
