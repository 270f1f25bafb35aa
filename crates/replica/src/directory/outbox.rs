//! The cluster's record of the PostgreSQL database from which the outbox relays writes, and the
//! steps that flag state keys as written by the outbox or delete flagged ones.
//!
//! With this record, the cluster detects that the database has been restored to an earlier state.
//! The outbox also saves its read position (cursor), but that is not enough: it is an ordinary
//! state entry, which can expire or be erased.

use std::sync::Arc;

use rollcall_shared::id::{Revision, RoomName, StateKey};
use serde::{Deserialize, Serialize};

use super::{Database, Directory, Effect, Event, Purpose};
use crate::Format;
use crate::archive::{Blocked, RoomKey};
use crate::command::{AnnouncedErasure, Called, EntryId, OutboxStep};
use crate::scan::Filter;

/// What the cluster knows of the outbox's database. The field order is part of the stored format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct OutboxRecord {
    /// The hosts and name of the PostgreSQL database from which the cluster relays writes. It is
    /// the last database that contained every batch of writes that the cluster had applied, or that
    /// an operator chose.
    pub address: Option<Arc<str>>,
    /// The time of the latest batch of writes that the cluster has seen from the database, in Unix
    /// microseconds. A database whose latest batch is earlier has lost writes that the cluster has
    /// applied.
    pub newest_us: u64,
    /// Whether the outbox has finished flagging the state keys that it wrote before log format 10.
    /// That format introduced the flag that identifies a key as written by the outbox.
    pub has_marked_keys: bool,
}

impl Database {
    /// Whether the log's format can mark keys and messages as written by the PostgreSQL outbox.
    #[must_use]
    pub fn keeps_marks(&self) -> bool {
        self.format() >= Format(10)
    }

    /// The cluster's record of the outbox's database.
    #[must_use]
    pub const fn outbox(&self) -> &OutboxRecord {
        &self.outbox
    }

    /// Whether any key or message is marked as written by the outbox. This fetches nothing from the
    /// archive, but may visit every item in memory.
    #[must_use]
    pub fn has_marks(&self) -> bool {
        self.state().has_marks()
            || self.messages().after(Revision(0)).any(|stored| stored.mark().is_some())
            || self.archived_after(None).any(|archived| archived.has_marks_after(0))
    }
}

impl Directory {
    /// Applies [`Call::Outbox`](crate::command::Call::Outbox).
    pub(super) fn apply_outbox(&mut self, step: OutboxStep, effects: &mut Vec<Effect>) -> Called {
        let record = &mut self.database.outbox;
        let result = match step {
            OutboxStep::Locate { address, batch_us } => {
                record.address = Some(address.into());
                record.newest_us = record.newest_us.max(batch_us);
                // A cluster that was restored to replace the original may take over relaying the
                // original's outbox. Drop that permission now that the database is recorded.
                // Otherwise a wrong database URL could make the cluster take another cluster's
                // outbox months after the restore.
                self.database.purpose.take_if(|purpose| *purpose == Purpose::TakeOver);
                Ok(())
            }
            OutboxStep::FinishMarking => {
                record.has_marked_keys = true;
                Ok(())
            }
            OutboxStep::MarkKeys { room, entries } => self.mark_keys(&room, entries),
            OutboxStep::Sweep { newest_us, .. } if newest_us != record.newest_us => {
                return Called::NotFound;
            }
            OutboxStep::Sweep { room, keys, .. } => self.sweep_keys(&room, keys, effects),
            OutboxStep::EndReplays => {
                self.end_replays(effects);
                Ok(())
            }
        };
        result.map_or_else(Called::Blocked, |()| Called::Done)
    }

    fn mark_keys(
        &mut self,
        room: &RoomName,
        entries: Vec<(StateKey, Revision)>,
    ) -> Result<(), Blocked> {
        self.database.check_resident_state(room)?;

        let (state, _) = self.database.state_mut();
        for (key, revision) in entries {
            state.mark(&EntryId { room: room.clone(), key }, revision);
        }

        // Flagging keys does not advance the revision, so the archiver would not get a new clone of
        // the state, and would keep uploading objects without the flags. Increasing the archive's
        // counter `steps` makes the change visible to the archiver.
        if self.database.uses_archive() {
            self.database.head_mut().steps += 1;
        }
        Ok(())
    }

    fn sweep_keys(
        &mut self,
        room: &RoomName,
        mut keys: Vec<StateKey>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Blocked> {
        self.database.check_resident_state(room)?;

        keys.retain(|key| {
            let id = EntryId { room: room.clone(), key: key.clone() };
            self.database.state().version(&id).is_some_and(|version| version.is_marked())
        });
        self.erase_entries(room, keys, self.revision(), effects);
        Ok(())
    }

    /// Keeps resuming subscriptions from replaying earlier changes to room state, by emitting an
    /// erasure event that selects all rooms. Webhooks do not get the event, because their receivers
    /// would take it for a real erasure of all data.
    fn end_replays(&mut self, effects: &mut Vec<Effect>) {
        let filter = Filter::default();
        let erasure = AnnouncedErasure { filter, has_state: true, began: self.revision() };
        let change = self.next_change(&RoomKey::new(""), Event::Erasing(Arc::new(erasure)));
        effects.push(Effect::Changed(change));
    }
}
