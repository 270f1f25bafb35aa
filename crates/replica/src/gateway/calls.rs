//! Submits a gateway's *calls*, the writes that belong to no client session, to the log store (R45
//! of docs/internals/replication.md).

use rollcall_shared::time::Instant;

use super::Gateway;
use super::entry::Step;
use super::queue::Waiter;
use crate::Refused;
use crate::caller::Attempt;
use crate::command::{Call, CallId, Called, Command, Token};

impl Gateway {
    /// Starts a call: a write that belongs to no client session. Every `id` passed to this gateway
    /// must have the same `origin`, which identifies the process, and a higher number than the
    /// previous one.
    pub fn call(&mut self, now: Instant, id: CallId, call: Call, token: Option<Token>) {
        self.now = now;
        self.caller.push(now, id, call, token);
        self.flush_calls();
    }

    /// The next result of a call (a write without a session). Drain these results after
    /// [`Self::poll_output`].
    ///
    /// Every call gets one within 3 seconds or, if the log store is slow but makes progress, within
    /// `Config::cutoff` (G6).
    pub fn poll_called(&mut self) -> Option<(CallId, Result<Called, Refused>)> {
        let answer = self.caller.poll_answer()?;
        if matches!(answer.1, Err(Refused::NoQuorum | Refused::OutcomeUnknown)) {
            self.store_progress.record_failed_write(self.now);
        }
        Some(answer)
    }

    /// Whether this gateway delivers webhooks, which only the coordinator does.
    #[must_use]
    pub const fn sends_webhooks(&self) -> bool {
        self.coordinator.is_active() && !self.has_diverged && !self.has_stopped
    }

    pub(super) fn flush_calls(&mut self) {
        let is_ready = self.is_ready();
        self.caller.extend_timeout(self.write_timeout());
        self.caller.flush(self.now, &self.state.directory, |mut submitted| {
            if !is_ready {
                return Attempt::Unavailable;
            }
            if self.queue.is_full() {
                return Attempt::Overloaded;
            }
            submitted.at_ms = self.clock.call_ms(&submitted.call).unwrap_or(0);
            let waiter = Waiter::Call(submitted.id);
            self.queue.push(Step::Command(Command::Call(submitted)), waiter);
            Attempt::Sent
        });
    }

    /// Queues the pending calls (writes without a session) for the log store, and removes from that
    /// queue the calls that have timed out, so that they cannot pile up behind a slow store.
    pub(super) fn expire_calls(&mut self) {
        self.flush_calls();
        self.queue.retain_calls(|id| self.caller.is_pending(id));
    }
}
