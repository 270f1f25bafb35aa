//! The log entries of the outbox, which relays writes from a PostgreSQL database.
//!
//! If that database is restored to an earlier state, the cluster must find the writes that the
//! database has lost. A *mark* on a key or message therefore records that the outbox wrote it. All
//! times are in Unix microseconds of the database's clock.
//!
//! The order of variants and fields is part of the stored format.

use rollcall_shared::id::{Revision, RoomName, StateKey};
use serde::{Deserialize, Serialize};

/// The origin of a commit that the outbox relays from PostgreSQL. Its keys and messages are marked,
/// so that they can be found if that database is restored to an earlier state.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Provenance {
    /// When the outbox took this commit's batch of writes from PostgreSQL, in Unix microseconds.
    /// Each batch has a later time than the one before. A later run of the outbox's relay task may
    /// read the same batch again.
    pub batch_us: u64,
    /// The transaction of each of the commit's messages.
    pub transactions: Vec<Transaction>,
}

/// A transaction of the outbox's database. A restored database uses the same ids again, so the time
/// is needed to tell two transactions apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Transaction {
    /// PostgreSQL's transaction id.
    pub id: u64,
    /// When it committed.
    pub committed_us: u64,
}

/// Records that the outbox published a message, and from which PostgreSQL transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Mark {
    /// When the outbox's relay took the message's batch, as in [`Provenance::batch_us`].
    pub batch_us: u64,
    /// The transaction that published the message.
    pub transaction: Transaction,
}

/// A change to the marks that identify the keys written by the PostgreSQL outbox, or to the
/// cluster's record of that database.
///
/// The result is [`Called::Done`](super::Called::Done), unless a room's state is archived, or its
/// writes are paused for an upload.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum OutboxStep {
    /// Records from which PostgreSQL database the cluster relays writes. If the cluster was
    /// restored to take over the original cluster's outbox, this step completes the takeover.
    Locate {
        /// The database's hosts and name.
        address: String,
        /// The time of a batch of writes that the PostgreSQL database is known to contain. If the
        /// database later reports an earlier time for its latest batch, it has lost writes.
        batch_us: u64,
    },
    /// Flags state entries as written by the outbox. This is for entries from before log format 10,
    /// which introduced that flag (the mark). The step does not advance the cluster's revision.
    MarkKeys {
        /// The room of the entries.
        room: RoomName,
        /// Each state key to flag, with a revision. An entry is flagged only if it still has that
        /// revision.
        entries: Vec<(StateKey, Revision)>,
    },
    /// Records that the outbox has finished flagging, with `MarkKeys` steps, the state entries that
    /// it wrote before log format 10 introduced the flag for outbox writes.
    FinishMarking,
    /// Deletes state keys from the cluster because the PostgreSQL database that wrote them was
    /// restored to a time before those writes. A key stays if it is no longer flagged as written by
    /// the outbox.
    Sweep {
        /// The room of the keys.
        room: RoomName,
        /// The state keys to delete from the cluster, because the restored PostgreSQL database
        /// lacks the writes that set them.
        keys: Vec<StateKey>,
        /// The time of the latest batch that the cluster had seen from PostgreSQL
        /// (`OutboxRecord::newest_us`) when these keys were chosen for deletion.
        ///
        /// If that time has changed since, another run of the outbox's relay task may have set the
        /// keys again. Nothing is then deleted, and the result is `NotFound`.
        newest_us: u64,
    },
    /// Stops servers from replaying past state changes to subscribers, after the outbox's
    /// PostgreSQL database was restored to an earlier state.
    ///
    /// A subscriber that resumes from an earlier revision gets a gap instead. The past changes
    /// carry values from writes that the restore has undone, even for keys that still exist.
    EndReplays,
}

impl Provenance {
    pub(in crate::directory) fn mark_of_message(&self, index: usize) -> Option<Mark> {
        Some(Mark { batch_us: self.batch_us, transaction: *self.transactions.get(index)? })
    }
}

impl OutboxStep {
    /// The memory that this step's vector of keys takes, without the strings that its items refer
    /// to.
    pub(super) fn list_bytes(&self) -> usize {
        match self {
            Self::MarkKeys { entries, .. } => size_of_val(&entries[..]),
            Self::Sweep { keys, .. } => size_of_val(&keys[..]),
            Self::Locate { .. } | Self::FinishMarking | Self::EndReplays => 0,
        }
    }
}
