//! The evidence that all connections of one log share, and whether the store has contradicted it.

use std::{
    fmt,
    sync::{Mutex, MutexGuard, OnceLock, PoisonError},
};

use tokio::sync::watch;

use crate::evidence::Evidence;

/// What this process has seen of the log. Once the store contradicts it, no further request is sent.
#[derive(Debug, Default)]
pub(crate) struct HistoryVerifier {
    evidence: Mutex<Evidence>,
    /// The name of a record whose existence halts the log.
    pub(crate) fence: OnceLock<String>,
    is_lost: watch::Sender<bool>,
}

/// The conditions that the store checks atomically with a request.
#[derive(Clone, Debug)]
pub(crate) struct Guard {
    /// The store must contain these entries.
    pub(crate) evidence: Evidence,
    /// The store must not contain this record.
    pub(crate) fence: Option<String>,
}

impl HistoryVerifier {
    pub(crate) fn evidence(&self) -> MutexGuard<'_, Evidence> {
        self.evidence.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The conditions for the next request.
    pub(crate) fn guard(&self) -> Guard {
        Guard { evidence: self.evidence().clone(), fence: self.fence.get().cloned() }
    }

    /// The length of the log before a request, for comparison with the response.
    pub(crate) fn before(&self) -> Result<i64, Lost> {
        if *self.is_lost.borrow() { Err(Lost) } else { Ok(self.evidence().length) }
    }

    /// Checks a response that reports the newest position.
    pub(crate) fn check(&self, before: i64, newest: i64) -> Result<(), Lost> {
        if newest < before {
            return Err(self.halt());
        }
        self.record_position(newest);
        Ok(())
    }

    /// Records that a position exists.
    pub(crate) fn record_position(&self, position: i64) {
        let mut evidence = self.evidence();
        evidence.length = evidence.length.max(position);
    }

    /// Halts the log.
    pub(crate) fn halt(&self) -> Lost {
        self.is_lost.send_replace(true);
        Lost
    }

    /// Waits until the log is halted.
    pub(crate) async fn halted(&self) -> Lost {
        // The sender outlives this call.
        let _ = self.is_lost.subscribe().wait_for(|is_lost| *is_lost).await;
        Lost
    }
}

/// The store has lost entries, or another process has reported that it has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Lost;

impl fmt::Display for Lost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the store has lost committed entries")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortened_log_stays_halted() {
        let verifier = HistoryVerifier::default();
        assert_eq!(verifier.check(0, 7), Ok(()));
        // This response was in flight at the same time as the first.
        assert_eq!(verifier.check(0, 5), Ok(()));
        assert_eq!(verifier.before(), Ok(7));
        verifier.record_position(9);
        assert_eq!(verifier.check(9, 8), Err(Lost));
        assert_eq!(verifier.check(0, 20), Ok(()));
        assert_eq!(verifier.before(), Err(Lost));
    }
}
