//! What the relay needs of its server. The service layer implements it, so that the outbox's
//! commits pass the same checks, and get the same error texts, as all other commits.

use std::time::{Duration, Instant};

use rollcall_replica::archive::{Archived, Blocked};
use rollcall_replica::command::{Call, Commit, OutboxStep};
use rollcall_replica::gate::Share;
use rollcall_replica::history::HistoryItem;
use rollcall_replica::operation::{Outcome, Rejection};
use rollcall_replica::scan::Batch;
use rollcall_replica::{Database, HistoryView, Refused};
use rollcall_shared::id::{RoomName, Subject};
use rollcall_shared::wire::Error;

pub(crate) trait Host {
    /// A running load of an archived room. Dropping it does not cancel the load.
    type Load;
    /// An event in the server's history of recent changes.
    type Change: HistoryItem;

    /// A clone of the cluster's replicated state, as this server has applied it so far.
    fn database(&self) -> Database;

    /// A clone of the replicated state as this server has applied it so far, and a view of the
    /// history of events up to that state.
    fn state(&self) -> (Database, HistoryView<Self::Change>);

    /// Whether this server has a quorum, so that its copy of the replicated state is recent.
    fn is_up_to_date(&self) -> bool;

    fn session_grace(&self) -> Duration;

    /// Revokes the subject's tokens that are issued before the next whole second. It returns
    /// without waiting for that second.
    async fn revoke(&self, subject: Subject) -> Result<(), RevokeError>;

    fn cluster_id(&self) -> String;

    /// Waits until this server leads if `leads` is true, and otherwise until it does not.
    async fn wait_for_role(&self, leads: bool);

    async fn apply(&self, share: Share, call: Call) -> Result<Outcome, Refused>;

    /// Applies one of the outbox's bookkeeping steps through the replicated log, such as marking
    /// existing keys as written by the outbox.
    async fn apply_step(&self, step: OutboxStep) -> Result<(), String>;

    /// Returns a state that has the room's entries in memory, after loading them from the archive
    /// if necessary.
    async fn load_state(&self, room: &RoomName) -> Result<Database, String>;

    /// Scans memory and the archive for all keys that the outbox wrote, and for its messages from
    /// batches later than `cut_off_us`.
    ///
    /// It passes them to `select` in groups, and removes from the cluster the items that `select`
    /// leaves in the vector.
    async fn sweep(
        &self,
        cut_off_us: u64,
        select: impl AsyncFnMut(&mut Vec<Batch>) -> Result<(), String>,
    ) -> Result<(), String>;

    fn start_load(&self, archived: Archived) -> Self::Load;

    fn has_succeeded(load: &Self::Load) -> bool;

    /// Waits until the server may submit its first write.
    async fn started(&self);

    /// The identity under which the outbox's writes take turns with those of other users while the
    /// server is overloaded.
    fn share(&self) -> Share;

    /// Checks a commit against the configured room rules, except for `data_bytes`, their limit on
    /// the size of one message or state value.
    fn admit(&self, commit: Commit) -> Result<Commit, Error>;

    /// Whether this server would refuse the commit now, because its memory is nearly full.
    fn lacks_memory(&self, commit: &Commit) -> bool;

    /// Whether this server would refuse this many more bytes of data now, because its memory is
    /// nearly full.
    fn lacks_memory_for(&self, bytes: usize) -> bool;

    /// Waits until a call that the archive has blocked is worth submitting again, for example
    /// because its room has been loaded into memory.
    async fn unblock(
        &self,
        blocked: &Blocked,
        call: &Call,
        started: Instant,
        deadline: Instant,
    ) -> Result<(), Error>;

    fn explain_rejection(&self, rejection: Rejection, commit: &Commit) -> String;

    fn explain_failure(&self, failure: Refused) -> String;

    /// Logs a warning, but not at every repetition.
    fn warn(&self, message: &'static str);
}

/// Why a revocation was not confirmed, as text for the operator.
pub(crate) enum RevokeError {
    /// The cluster refuses the revocation for now, for example at its limit of revocations.
    Refused(String),
    /// The request failed without a result, so the revocation may have been applied.
    Interrupted(String),
}
