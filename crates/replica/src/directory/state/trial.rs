//! Predicts whether commits would be accepted if they were submitted to the replicated log. A
//! writer can thus find many refusals without spending a log entry on each. Nothing here is
//! replicated.

use rollcall_shared::id::RoomName;

use super::commit::Failure;
use super::{ENTRY_BYTES, RoomStates};
use crate::command::Commit;
use crate::directory::Database;
use crate::operation::Rejection;

impl Database {
    /// Tries out a commit that has no conditions, by applying its state changes to `self`, which
    /// must be the caller's private clone of the state. The commit's messages are checked, but not
    /// stored.
    ///
    /// # Errors
    /// The log would reject the commit in this state. Nothing has changed.
    pub fn try_commit(&mut self, commit: &Commit, at_ms: u64) -> Result<(), Rejection> {
        self.check_stubs(commit, at_ms).map_err(Rejection::Blocked)?;

        match self.store_changes(commit, None, at_ms) {
            Ok(_) => Ok(()),
            Err(Failure::Refused(why)) => Err(Rejection::Uncommitted(why)),
            Err(Failure::Blocked(blocked)) => Err(Rejection::Blocked(blocked)),
        }
    }

    /// The bytes that a back end can still add to a room's state before it reaches the room's size
    /// limit or its memory budget. The room's state may be in memory or archived.
    #[must_use]
    pub fn state_space(&self, room: &RoomName) -> usize {
        let rule = self.rules().of_room(room);
        let used = self.state().room_bytes(room);
        let (owner, _) = self.rules().state_budget(rule);
        let budget = self.state().fill(owner, self.rules());

        // With an archive, the other rooms can be moved out of memory, so this room may use the
        // whole budget.
        let in_budget = match self.archive_fill(owner) {
            Some(archive) if archive.used >= archive.limit => 0,
            Some(_) => budget.limit.saturating_sub(used),
            None => budget.limit.saturating_sub(budget.used),
        };
        in_budget.min(rule.room_state_bytes.saturating_sub(used))
    }
}

impl RoomStates {
    /// The fixed overhead in bytes that each state entry counts against the size limits, besides
    /// its key and value.
    pub const ENTRY_BYTES: usize = ENTRY_BYTES;
}
