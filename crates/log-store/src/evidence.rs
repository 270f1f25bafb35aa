//! The entries that a process has seen in the log, in a form that the store can verify.
//!
//! A position alone proves little: after a rollback, new entries take the positions of the lost ones. Every attempt to
//! append therefore has a random identity. A store that contains such an entry also contains all entries before it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// What a store must contain to be a continuation of the log that a process has seen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Evidence {
    /// The highest position seen.
    pub(crate) length: i64,
    /// Entries not yet known to be in one history. Each request adds at most one, and its response merges the others.
    pub(crate) marks: BTreeSet<Mark>,
    /// In etcd, an expired lease is an entry without an identity. This digest of the log's keys covers those entries.
    pub(crate) digest: Option<Mark>,
}

/// The identity of the entry at a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Mark {
    pub(crate) at: i64,
    pub(crate) id: i64,
}

impl Evidence {
    /// Evidence that the log has reached a position, for data that has no entry identities.
    #[must_use]
    pub fn of_length(position: u64) -> Self {
        Self { length: position.try_into().unwrap_or(i64::MAX), ..Self::default() }
    }

    /// Adds evidence from another source.
    pub fn merge(&mut self, other: &Self) {
        self.length = self.length.max(other.length);
        self.marks.extend(&other.marks);
        self.digest = self.digest.max(other.digest);
    }

    /// Records that one history contains the `verified` entries and the `new` one, so that the last stands for all.
    /// Marks added by concurrent requests stay: they may be from the other side of a rollback.
    pub(crate) fn confirm(&mut self, verified: &BTreeSet<Mark>, new: Option<Mark>) {
        let last = verified.last().copied().max(new);
        self.marks.retain(|mark| Some(*mark) == last || !verified.contains(mark));
        self.marks.extend(new.filter(|_| new == last));
        self.length = self.length.max(last.map_or(0, |mark| mark.at));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_entry_of_a_history_replaces_earlier_ones() {
        let mut evidence = Evidence::default();
        for at in [1, 2, 9, 3] {
            evidence.confirm(&evidence.marks.clone(), Some(Mark { at, id: 7 }));
        }
        assert_eq!((evidence.length, evidence.marks), (9, [Mark { at: 9, id: 7 }].into()));
    }

    #[test]
    fn an_append_after_a_rollback_does_not_hide_a_concurrent_read_from_before_it() {
        let [common, lost] = [1, 2].map(|at| Mark { at, id: 7 });
        let refilled = Mark { at: 3, id: 8 };
        for responses in [[lost, refilled], [refilled, lost]] {
            let mut evidence = Evidence { marks: [common].into(), ..Evidence::default() };
            for mark in responses {
                evidence.confirm(&[common].into(), Some(mark));
            }
            assert_eq!(evidence.marks, [lost, refilled].into());
        }
    }
}
