//! A batch of an import as the log stores it. The order of variants and fields is part of the
//! stored format.

use rollcall_shared::id::{Revision, Subject};
use rollcall_shared::meta::Data;
use serde::{Deserialize, Serialize};

use super::{Commit, EntryId, Mutation};
use crate::archive::RoomKey;
use crate::directory::snapshot::MessageItem;
use crate::{Since, StoredMessage};

/// A batch of an import: consecutive records for one room or subject. They are stored together with
/// the import's progress, or not at all.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Import {
    /// Identifies the input that this batch is a part of, by its room and a hash of its records.
    pub source: ImportSource,
    /// How many records of the import's input for this room or subject precede this batch.
    pub position: u64,
    /// The flags that the operator passed to `rollcall import`.
    pub options: ImportOptions,
    /// The number of records in this batch, including skipped ones.
    pub(in crate::directory) records: u64,
    pub(in crate::directory) entries: Vec<ImportedEntry>,
    /// The imported messages. They get new revisions when the batch is applied.
    pub(in crate::directory) messages: Vec<MessageItem>,
    /// Whether the import replaces the room's existing state. If so, an empty first batch, which
    /// [`Import::opening`] creates, must erase that state before this batch is applied.
    #[serde(with = "Since::<9>")]
    pub replaces: bool,
}

/// Identifies the records that an import's input has for one room, or for one subject's
/// notifications.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ImportSource {
    /// The room, or the token subject's notification history, into which the records are imported.
    pub room: RoomKey,
    /// A hash of all records that the input has for this room or subject.
    pub hash: [u8; 16],
}

/// The flags of `rollcall import`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ImportOptions {
    /// Whether the import may add to a room that already has data.
    pub append: bool,
    /// Whether the imported records are reported to webhook endpoints.
    pub webhooks: bool,
}

/// A state entry of an import.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ImportedEntry {
    /// The room and key.
    pub id: EntryId,
    /// The value.
    pub value: Data,
    /// Whether the value is a base64 string that stands for bytes.
    pub is_bytes: bool,
    /// When the entry expires, in Unix milliseconds.
    pub expires_at_ms: Option<u64>,
    /// The token subject whose share of the memory budget for state this entry counts against.
    pub subject: Option<Subject>,
}

/// One record of an import.
#[derive(Clone, Debug)]
pub enum ImportItem {
    /// A room message, direct message or notification.
    Message(Box<StoredMessage>),
    /// A state entry.
    Entry(ImportedEntry),
}

impl Import {
    /// An empty batch.
    #[must_use]
    pub const fn new(source: ImportSource, position: u64, options: ImportOptions) -> Self {
        Self {
            source,
            position,
            options,
            records: 0,
            entries: Vec::new(),
            messages: Vec::new(),
            replaces: false,
        }
    }

    /// The empty first batch of an import that replaces a room's state. Applying it erases the
    /// existing state, but only once for each `source` (the room and a hash of the records to
    /// import).
    #[must_use]
    pub fn opening(source: ImportSource) -> Self {
        Self { replaces: true, ..Self::new(source, 0, ImportOptions::default()) }
    }

    /// Adds the next record, which must belong to the source's room.
    pub fn push(&mut self, item: ImportItem) {
        debug_assert_eq!(item.room(), self.source.room, "a batch has one room");
        self.records += 1;
        match item {
            ImportItem::Message(stored) => self.messages.push(MessageItem::new(&stored)),
            ImportItem::Entry(entry) => self.entries.push(entry),
        }
    }

    /// Skips the next record of the import's input. The record counts toward the import's progress,
    /// but is not stored.
    pub const fn skip(&mut self) {
        self.records += 1;
    }

    /// A commit that sets the batch's state entries, leaving out their expiry times and token
    /// subjects. Unless the import replaces the room's state, the commit requires each key to be
    /// absent.
    #[must_use]
    pub fn commit(&self) -> Commit {
        let set = |entry: &ImportedEntry| {
            let ImportedEntry { id, value, is_bytes, .. } = entry.clone();
            (id, Mutation::Set { value, is_bytes, ttl_s: None, is_ephemeral: false })
        };
        let absent = self.entries.iter().filter(|_| !self.replaces);
        Commit {
            conditions: absent.map(|entry| (entry.id.clone(), Revision(0))).collect(),
            changes: self.entries.iter().map(set).collect(),
            ..Commit::default()
        }
    }

    /// The memory that the vectors `entries` and `messages` take, without the strings that their
    /// items refer to.
    pub(super) fn list_bytes(&self) -> usize {
        size_of_val(&self.entries[..]) + size_of_val(&self.messages[..])
    }
}

impl ImportItem {
    /// Whether this is an entry whose lifetime has ended.
    #[must_use]
    pub fn has_expired(&self, now_ms: u64) -> bool {
        match self {
            Self::Entry(entry) => entry.expires_at_ms.is_some_and(|at_ms| at_ms <= now_ms),
            Self::Message(_) => false,
        }
    }

    /// The key of the room or subject that stores the record.
    #[must_use]
    pub fn room(&self) -> RoomKey {
        match self {
            Self::Message(stored) => RoomKey::new(&stored.history_key()),
            Self::Entry(entry) => (&entry.id.room).into(),
        }
    }
}
