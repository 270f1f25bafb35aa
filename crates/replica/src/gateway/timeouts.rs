//! Decides how long a gateway's requests wait for the log store (G6).
//!
//! A slow store needs several round trips for one request, so a request's age alone does not show a
//! failure. The store's silence does.

use std::time::Duration;

use rollcall_shared::time::Instant;

use super::Gateway;
use crate::fault::{Fault, planted};

/// When the log store last made progress, and when it last failed a write.
#[derive(Clone, Debug, Default)]
pub(super) struct StoreProgress {
    /// When the log store last confirmed or delivered a batch. Other gateways' batches count as
    /// progress too, because PostgreSQL commits the gateways' batches in turns.
    committed_at: Option<Instant>,
    /// When this gateway last answered a read after confirming with the log store that its state
    /// was current. That is no progress for writes, because a full store still serves reads.
    read_at: Option<Instant>,
    write_failed_at: Option<Instant>,
}

impl StoreProgress {
    pub(super) const fn record_commit(&mut self, now: Instant) {
        self.committed_at = Some(now);
    }

    pub(super) const fn record_read(&mut self, now: Instant) {
        self.read_at = Some(now);
    }

    pub(super) const fn record_failed_write(&mut self, now: Instant) {
        self.write_failed_at = Some(now);
    }
}

impl Gateway {
    /// How long a read may currently wait before it fails. The limit is longer while the log store
    /// makes progress.
    #[must_use]
    pub fn read_timeout(&self) -> Duration {
        self.timeout_after(self.responded_at())
    }

    /// When the log store last made progress.
    #[must_use]
    pub fn responded_at(&self) -> Option<Instant> {
        self.store_progress.committed_at.max(self.store_progress.read_at)
    }

    /// Whether a write, with or without a session, or a connection's request for its session has
    /// timed out in the last few seconds.
    #[must_use]
    pub fn has_write_timeouts(&self) -> bool {
        self.store_progress.write_failed_at.is_some_and(|at| self.now.since(at) < REPORTED_FOR)
    }

    /// How long a write or a session request may currently wait before it fails. The limit is
    /// longer while the log store commits batches.
    pub(super) fn write_timeout(&self) -> Duration {
        self.timeout_after(self.store_progress.committed_at)
    }

    fn timeout_after(&self, progress: Option<Instant>) -> Duration {
        let timeout = self.config.timeout;
        let is_progressing = progress.is_some_and(|at| self.now.since(at) < timeout);
        // A gateway that has just started holds requests back until it has compared its clock, so
        // they get the longer timeout. Failing them would only send the reconnecting clients to
        // other gateways that are starting too.
        if self.awaits_clocks() || is_progressing && !planted(Fault::SlowStoreTimesOut) {
            self.config.cutoff.max(timeout)
        } else {
            timeout
        }
    }
}

/// How long the status keeps reporting that a write has timed out. An operator checks the status
/// only after the write has failed.
const REPORTED_FOR: Duration = Duration::from_secs(5);
