//! Flags (marks) the state keys that the outbox has set when relaying writes from PostgreSQL.
//!
//! If that database is restored to an earlier state, the marks show which keys may have to be
//! deleted from the cluster.

use std::sync::Arc;

use rollcall_shared::id::{Revision, RoomName};
use rollcall_shared::limits::OUTBOX_ROOM;

use super::{RoomStates, StateVersion, StoredEntry};
use crate::command::{Commit, EntryId};

impl Commit {
    /// Whether a `Set` of the entry `id` in this commit flags it as written by the PostgreSQL
    /// outbox. That holds for every commit from the outbox, except in `OUTBOX_ROOM`, where the
    /// outbox saves its own read position.
    pub(super) fn marks(&self, id: &EntryId) -> bool {
        self.provenance.is_some() && id.room.as_str() != OUTBOX_ROOM
    }
}

impl RoomStates {
    /// Marks an entry in memory as written by the outbox, if the entry still has this revision.
    pub(in crate::directory) fn mark(&mut self, id: &EntryId, revision: Revision) {
        if let Some(entry) = self.entries.get_mut(id).filter(|entry| entry.revision == revision) {
            Arc::make_mut(entry).is_marked = true;
        }
    }

    pub(in crate::directory) fn has_marks(&self) -> bool {
        self.entries.values().any(|entry| entry.is_marked)
    }

    /// The number of a room's entries in memory that are marked as written by the outbox.
    pub(in crate::directory) fn count_marks(&self, room: &RoomName) -> u32 {
        let entries = self.entries.range(EntryId::first_of(room)..);
        let entries = entries.take_while(|(id, _)| id.room == *room);
        entries.filter(|(_, entry)| entry.is_marked).count() as u32
    }
}

impl StateVersion {
    /// Whether the entry was last set by the outbox, which relays writes from a PostgreSQL
    /// database.
    #[must_use]
    pub fn is_marked(&self) -> bool {
        self.0.is_marked
    }
}

impl StoredEntry {
    pub(in crate::directory) const fn is_marked(&self) -> bool {
        self.is_marked
    }
}
