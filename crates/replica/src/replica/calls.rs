//! Forwards *calls*, the writes that belong to no client session, to the leader, and appends them
//! to the log there (R45 of docs/internals/replication.md).

use rollcall_shared::time::Instant;

use super::{Following, Replica};
use crate::caller::Attempt;
use crate::command::{Call, CallId, Called, Command, Submitted, Token};
use crate::consensus::{Consensus, Rejected};
use crate::sessions::message::{SessionBody, SessionMessage};
use crate::{Directory, Refused};

impl Replica {
    /// Starts a call: a write that belongs to no client session. Every `id` passed to this replica
    /// must have the same `origin`, which identifies the process, and a higher number than the
    /// previous one.
    pub fn call(&mut self, now: Instant, id: CallId, call: Call, token: Option<Token>) {
        self.now = now;
        self.caller.push(now, id, call, token);
        self.flush_calls();
    }

    /// The next result of a call (a write without a session). Drain these results after
    /// [`Self::poll_output`]. Every call gets one within 3 seconds.
    pub fn poll_called(&mut self) -> Option<(CallId, Result<Called, Refused>)> {
        self.caller.poll_answer()
    }

    /// Whether this server delivers the webhooks: it leads, and has applied the entries of earlier
    /// leaders.
    #[must_use]
    pub fn sends_webhooks(&self) -> bool {
        self.leading.is_some() && self.may_decide()
    }

    pub(super) fn flush_calls(&mut self) {
        self.caller.flush(self.now, &self.directory, |submitted| {
            if self.leading.is_some() {
                return propose(&mut self.consensus, self.now, &self.directory, submitted);
            }
            let Some(Following { leader, link, epoch, .. }) = self.following else {
                return Attempt::Unavailable;
            };
            let message = SessionMessage { epoch, body: SessionBody::Call(submitted) };
            if !self.consensus.send_session(self.now, leader, link, message) {
                return Attempt::Unavailable;
            }
            self.relayed.writes += 1;
            Attempt::Sent
        });
    }
}

/// Appends one attempt of a call (a write without a session) to the log. Its timestamp is the
/// wall-clock time as estimated from the servers' clocks together.
pub(super) fn propose(
    consensus: &mut Consensus,
    now: Instant,
    directory: &Directory,
    mut submitted: Box<Submitted>,
) -> Attempt {
    // No call may be appended while the log is still in a format that is too old for requests
    // (R38a). The leader must check this itself, because a follower of release 2.0 forwards calls
    // without waiting for the format switch.
    if !directory.database().is_served() {
        return Attempt::Overloaded;
    }
    // Only a faulty follower forwards a call that the log cannot store.
    if consensus.format() < submitted.call.min_format() {
        return Attempt::Unavailable;
    }
    submitted.at_ms = consensus.clock().call_ms(&submitted.call).unwrap_or(0);
    match consensus.propose(now, Command::Call(submitted)) {
        Ok(_) => Attempt::Sent,
        Err(Rejected::NotLeader) => Attempt::Unavailable,
        Err(Rejected::Overloaded) => Attempt::Overloaded,
    }
}
