//! A bounded set of the rooms that have caused the archiver extra work in the last ten minutes.

use std::collections::BTreeMap;

use crate::archive::Key;

/// When each room was last added, in Unix milliseconds.
#[derive(Debug, Default)]
pub(super) struct Recent(BTreeMap<Key, u64>);

impl Recent {
    pub(super) fn contains(&self, key: &Key) -> bool {
        self.0.contains_key(key)
    }

    /// Returns whether the room was in the set already.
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

const REMEMBERED_MS: u64 = 600_000;
/// The most rooms that are remembered.
const ROOMS: usize = 16_384;
