//! Records in the log whether the uploads of room data keep failing. The archiver's test objects
//! (canaries) cannot show that: they are empty, so a full disk or quota still accepts them.
//!
//! Each room counts on its own, because storage may refuse only large objects.

use std::collections::BTreeMap;

use super::{Archiver, Owner, Task};
use crate::archive::{FaultOp, Key, View};

#[derive(Debug, Default)]
pub(super) struct Uploads {
    unfinished: BTreeMap<Key, Attempts>,
    /// When the archiver began to watch the uploads: when it first verified the storage, after its
    /// start or after an outage.
    watched_since_ms: Option<u64>,
    /// Whether an upload has succeeded since `watched_since_ms`.
    has_succeeded: bool,
    next_check_ms: u64,
}

/// A room's uploads since its last successful one.
#[derive(Debug)]
struct Attempts {
    since_ms: u64,
    failures: usize,
    /// When the last one failed. `None` while one is in flight.
    failed_at_ms: Option<u64>,
}

impl Uploads {
    pub(super) fn begin(&mut self, key: &Key, now_ms: u64) {
        if let Some(attempts) = self.unfinished.get_mut(key) {
            attempts.failed_at_ms = None;
        } else if self.unfinished.len() < ROOMS {
            let attempts = Attempts { since_ms: now_ms, failures: 0, failed_at_ms: None };
            self.unfinished.insert(key.clone(), attempts);
        }
    }

    pub(super) fn fail(&mut self, key: &Key, now_ms: u64) {
        if let Some(attempts) = self.unfinished.get_mut(key) {
            attempts.failures += 1;
            attempts.failed_at_ms = Some(now_ms);
        }
    }

    pub(super) fn succeed(&mut self, key: &Key) {
        self.unfinished.remove(key);
        self.has_succeeded = true;
    }

    /// Whether uploads keep failing, or `None` if it is too early to tell.
    fn are_failing(&mut self, now_ms: u64) -> Option<bool> {
        let age_ms = |at_ms: u64| now_ms.saturating_sub(at_ms);
        let watched_ms = age_ms(*self.watched_since_ms.get_or_insert(now_ms));
        self.unfinished
            .retain(|_, it| it.failed_at_ms.is_none_or(|at_ms| age_ms(at_ms) < RETRIED_MS));
        let is_lasting = |it: &Attempts| {
            age_ms(it.since_ms) >= if it.failures >= FAILURES { FAILING_MS } else { STALLED_MS }
        };
        if self.unfinished.values().any(is_lasting) {
            return Some(true);
        }
        // The archiver uploads rooms to make space in memory budgets. If it has attempted no upload
        // for a while, no budget needs space, and clients' writes succeed. Uploads are then no
        // longer reported as failing, although none has succeeded.
        let is_idle = self.unfinished.is_empty() && watched_ms >= RETRIED_MS;
        let works = self.has_succeeded && self.unfinished.values().all(|it| it.failures == 0);
        (is_idle || works).then_some(false)
    }
}

impl Archiver {
    pub(super) fn watch_uploads(&mut self, view: View<'_>) {
        if self.now_ms < self.uploads.next_check_ms {
            return;
        }
        self.uploads.next_check_ms = self.after(CHECK_MS);
        if let Some(are_failing) = self.uploads.are_failing(self.now_ms)
            && are_failing != view.head().faults.cannot_upload
        {
            self.start(Owner::Report, Task::Call(FaultOp::Uploads { are_failing }.into()));
        }
    }
}

/// Uploads count as failing once one room has had this many failures in a row, over at least
/// [`FAILING_MS`].
const FAILURES: usize = 3;
const FAILING_MS: u64 = 2000;
/// Uploads also count as failing once one room has gone this long without success, however few of
/// its attempts have failed.
const STALLED_MS: u64 = 15_000;
/// The archiver forgets a room's failed upload if no retry follows within this time, because the
/// room evidently no longer needs the upload.
const RETRIED_MS: u64 = 10_000;
/// The time between two checks of whether uploads keep failing. By then, the archiver's copy of the
/// replicated state includes the result that the previous check logged.
const CHECK_MS: u64 = 500;
/// The most rooms whose uploads are followed.
const ROOMS: usize = 4096;
