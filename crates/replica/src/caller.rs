//! Tracks this server's pending *calls*, which are writes outside any client session: when each is
//! sent, retried and timed out (R45 of docs/internals/replication.md).
//!
//! This module only schedules the attempts. The replica or gateway that owns it submits them to the
//! replicated log.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use rollcall_shared::time::Instant;

use crate::command::{Call, CallId, Called, Submitted, Token};
use crate::consensus::ids::Index;
use crate::{Directory, Refused};

#[derive(Clone, Debug, Default)]
pub(crate) struct Caller {
    /// The unanswered calls. Ids increase, so the first is the oldest.
    pending: BTreeMap<CallId, Pending>,
    /// The calls that need another attempt.
    unsent: BTreeSet<CallId>,
    bytes: usize,
    retry_at: Instant,
    /// A timeout that applies instead of [`TIMEOUT`] if it is longer.
    extended_timeout: Duration,
    answers: VecDeque<(CallId, Result<Called, Refused>)>,
}

#[derive(Clone, Debug)]
struct Pending {
    call: Call,
    token: Option<Token>,
    bytes: usize,
    started: Instant,
    /// The number of attempts of this write that were sent and may still reach the replicated log.
    attempts: u32,
    /// The log index of the last command that this server had applied before this write's first
    /// attempt.
    ///
    /// It is sent as [`Submitted::since`]. If stored results of later log entries have been
    /// evicted, the write's own may be among them, so a retry is ignored and cannot apply twice.
    since: Index,
}

/// The result of an attempt to submit a call to the replicated log.
pub(crate) enum Attempt {
    /// The write was sent and may reach the replicated log.
    Sent,
    /// The log is currently unreachable.
    Unavailable,
    /// The write was rejected because the replicated log is overloaded.
    Overloaded,
}

impl Caller {
    pub(crate) fn push(&mut self, now: Instant, id: CallId, call: Call, token: Option<Token>) {
        // Publish requests may use only half of the memory limit for pending writes. A flood of
        // them thus leaves space for token revocations and webhook delivery acknowledgements.
        let limit = if call.operation().is_bulk() { MAX_BYTES / 2 } else { MAX_BYTES };
        if self.bytes >= limit {
            return self.answers.push_back((id, Err(Refused::Overloaded)));
        }
        let bytes = FIXED_BYTES + call.bytes();
        self.bytes += bytes;
        self.pending
            .insert(id, Pending { call, token, bytes, started: now, attempts: 0, since: Index(0) });
        self.unsent.insert(id);
    }

    /// Lets calls wait for `timeout` if that is longer than usual, until this is called again.
    pub(crate) const fn extend_timeout(&mut self, timeout: Duration) {
        self.extended_timeout = timeout;
    }

    /// Schedules a retry of every pending write, because earlier attempts or their results may be
    /// lost.
    pub(crate) fn retry_all(&mut self, now: Instant) {
        self.unsent = self.pending.keys().copied().collect();
        self.retry_at = now;
    }

    /// Fails the calls that have timed out, and passes those due for an attempt to `send`.
    pub(crate) fn flush(
        &mut self,
        now: Instant,
        directory: &Directory,
        mut send: impl FnMut(Box<Submitted>) -> Attempt,
    ) {
        while let Some((&id, oldest)) = self.pending.first_key_value()
            && oldest.started + self.timeout() <= now
        {
            self.refuse(id, Refused::NoQuorum);
        }
        self.retry_at = now + RETRY;
        while directory.database().is_served()
            && let Some(&id) = self.unsent.first()
        {
            let floor = self.pending.keys().next().unwrap_or(&id).number;
            let pending = self.pending.get_mut(&id).expect("an unsent call is pending");
            if pending.call.min_format() > directory.format() {
                self.refuse(id, Refused::Unsupported);
                continue;
            }
            if pending.attempts == 0 {
                pending.since = directory.applied();
            }
            let (since, call) = (pending.since, pending.call.clone());
            let token = pending.token.clone();
            match send(Box::new(Submitted { id, floor, since, at_ms: 0, call, token })) {
                Attempt::Sent => pending.attempts += 1,
                Attempt::Unavailable => return,
                Attempt::Overloaded => self.refuse(id, Refused::Overloaded),
            }
            self.unsent.remove(&id);
        }
    }

    /// Handles the result of a call that the log has applied. The call is ignored unless it is
    /// pending on this server, because the log also has other servers' calls.
    pub(crate) fn handle_applied(&mut self, id: CallId, result: Option<Called>) {
        self.finish(id, result.ok_or(Refused::OutcomeUnknown));
    }

    /// Handles an overloaded leader's rejection of one attempt of a call.
    pub(crate) fn handle_overloaded(&mut self, id: CallId) {
        if let Some(pending) = self.pending.get_mut(&id) {
            pending.attempts = pending.attempts.saturating_sub(1);
            self.refuse(id, Refused::Overloaded);
        }
    }

    /// When [`Caller::flush`] must next run, to retry or time out a pending write.
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        let deadline = self.pending.values().next()?.started + self.timeout();
        Some(if self.unsent.is_empty() { deadline } else { deadline.min(self.retry_at) })
    }

    pub(crate) fn is_pending(&self, id: CallId) -> bool {
        self.pending.contains_key(&id)
    }

    pub(crate) fn poll_answer(&mut self) -> Option<(CallId, Result<Called, Refused>)> {
        self.answers.pop_front()
    }

    fn timeout(&self) -> Duration {
        self.extended_timeout.max(TIMEOUT)
    }

    fn refuse(&mut self, id: CallId, why: Refused) {
        let was_sent = self.pending.get(&id).is_some_and(|pending| pending.attempts > 0);
        self.finish(id, Err(if was_sent { Refused::OutcomeUnknown } else { why }));
    }

    fn finish(&mut self, id: CallId, result: Result<Called, Refused>) {
        if let Some(pending) = self.pending.remove(&id) {
            self.bytes -= pending.bytes;
            self.unsent.remove(&id);
            self.answers.push_back((id, result));
        }
    }
}

/// The timeout of a call, long enough for an election.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(3);
const RETRY: Duration = Duration::from_millis(50);
/// The memory limit for pending calls.
const MAX_BYTES: usize = 64 << 20;
/// The estimated memory overhead per pending write: its map entries and the request waiting in the
/// server.
const FIXED_BYTES: usize = 1024;
