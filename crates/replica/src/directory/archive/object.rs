//! Encodes and decodes the archive's objects, the files that hold a room's state or messages. This
//! takes time in proportion to an object's size, so it never runs while a log entry is applied.

use std::fmt;
use std::sync::Arc;

use rollcall_shared::id::{Revision, StateKey};
use serde::{Deserialize, Serialize};

use super::{
    Archived, Key, Kind, MessageId, ObjectId, Overlay, RoomKey, SINCE, Span, Stub, Timelines,
};
use crate::Format;
use crate::command::EntryId;
use crate::directory::names::{entry_hashes, message_hashes};
use crate::directory::timeline::Timeline::{Direct, Public};
use crate::directory::{MessageItem, StateVersion, StoredEntry, StoredMessage};
use crate::format::encoded_bytes;
use crate::name_filter::NameFilter;

/// A fetched and decoded object.
#[derive(Debug, PartialEq, Eq)]
pub struct Object {
    id: ObjectId,
    key: Key,
    /// Sorted by key.
    pub(in crate::directory) entries: Vec<(EntryId, StateVersion)>,
    pub(super) timelines: Arc<Timelines>,
    bytes: usize,
}

/// The stored content of an archived object, or of a part of one.
///
/// The public messages and the direct messages are each ordered newest first, because they are
/// loaded back into memory in that order (rule A5 of docs/internals/archive.md).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Items {
    State(Vec<(StateKey, StoredEntry)>),
    Messages(Vec<MessageItem>),
}

/// An object that is ready to be stored.
pub(crate) struct Encoded {
    pub(crate) bytes: Vec<u8>,
    pub(crate) stub: Stub,
}

/// The error for bytes from the archive that do not match what the replicated state has recorded
/// about the object, such as its size and checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Corrupt;

impl fmt::Display for Corrupt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the object does not match its checksum")
    }
}

impl std::error::Error for Corrupt {}

impl Archived {
    /// Verifies the size and checksum of fetched bytes.
    ///
    /// # Errors
    /// The bytes are not those of this stub's object.
    pub fn check(&self, bytes: &[u8]) -> Result<(), Corrupt> {
        let Stub { size, checksum, .. } = *self.stub;
        let matches = bytes.len() == size as usize && crc32fast::hash(bytes) == checksum;
        matches.then_some(()).ok_or(Corrupt)
    }

    /// Verifies and decodes fetched bytes.
    ///
    /// # Errors
    /// The bytes are not those of this stub's object.
    pub fn decode(&self, bytes: &[u8]) -> Result<Arc<Object>, Corrupt> {
        self.check(bytes)?;
        let object = Object::decode(self.id(), bytes).filter(|it| it.key == self.key());
        object.map(Arc::new).ok_or(Corrupt)
    }
}

impl Object {
    /// Decodes an object of any room, without a checksum.
    pub(super) fn decode(id: ObjectId, bytes: &[u8]) -> Option<Self> {
        let (room, items) = read(bytes)?;
        let mut entries = Vec::new();
        let mut timelines = Timelines::default();
        let kind = match items {
            Items::State(items) => {
                let room = room.name()?;
                let entry = |(key, stored)| (EntryId { room: room.clone(), key }, stored);
                let items = items.into_iter().map(entry);
                entries = items.map(|(id, it)| (id, StateVersion::from_stored(it))).collect();
                Kind::State
            }
            Items::Messages(items) => {
                for stored in items.into_iter().rev().map(MessageItem::into_stored) {
                    timelines[stored.timeline()].push(Arc::new(stored));
                }
                Kind::Messages
            }
        };
        let bytes = entries.iter().map(|(id, version)| version.bytes(id));
        let bytes = bytes.chain(timelines.iter().flatten().map(|it| it.bytes())).sum();
        Some(Self { id, key: Key { room, kind }, entries, timelines: Arc::new(timelines), bytes })
    }

    /// The object's name.
    #[must_use]
    pub const fn id(&self) -> ObjectId {
        self.id
    }

    /// The approximate memory usage in bytes.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(in crate::directory) const fn key(&self) -> &Key {
        &self.key
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len() + self.timelines[Public].len() + self.timelines[Direct].len()
    }

    /// The messages of this segment (object in the archive storage) as readers must see them. Those
    /// that were evicted or loaded back into memory since the upload are left out, and the later
    /// edits and deletions in `overlay` are applied.
    pub(crate) fn retained(&self, stub: &Stub, overlay: &Overlay) -> Arc<Timelines> {
        if overlay.iter().all(|it| it.is_empty()) && stub.items() == self.len() {
            return Arc::clone(&self.timelines);
        }
        Arc::new(Timelines::from_fn(|timeline| {
            let patched = |it: Arc<StoredMessage>| {
                overlay[timeline].get(&it.message.revision).cloned().unwrap_or(Some(it))
            };
            let messages = self.timelines[timeline].iter().take(stub.spans[timeline].items);
            messages.cloned().filter_map(patched).collect()
        }))
    }

    /// The size of a message, or 0 if the object lacks it.
    #[must_use]
    pub fn message_bytes(&self, id: MessageId) -> usize {
        self.message(id).map_or(0, StoredMessage::bytes)
    }

    pub(super) fn message(&self, id: MessageId) -> Option<&StoredMessage> {
        let messages = &self.timelines[id.timeline];
        let at = messages.binary_search_by_key(&id.revision, |it| it.message.revision).ok()?;
        Some(&messages[at])
    }

    /// The state entries or messages for one log entry that loads this object into memory: up to
    /// `most` from position `from` on, as far as they fit.
    pub(super) fn part(&self, from: usize, most: usize) -> Items {
        fn take<T: Serialize>(items: impl Iterator<Item = T>) -> Vec<T> {
            let mut bytes = 0;
            let fits = |(at, item): &(usize, T)| {
                bytes += encoded_bytes(item);
                *at == 0 || bytes <= PART_BYTES
            };
            items.enumerate().take_while(fits).map(|it| it.1).collect()
        }
        if self.key.kind == Kind::State {
            let entries = self.entries.iter().skip(from).take(most);
            return Items::State(take(entries.map(|(id, it)| (id.key.clone(), it.to_stored()))));
        }
        Items::Messages(take(
            newest_first(&self.timelines).skip(from).take(most).map(|it| MessageItem::new(it)),
        ))
    }
}

impl Items {
    pub(super) const fn len(&self) -> usize {
        match self {
            Self::State(entries) => entries.len(),
            Self::Messages(messages) => messages.len(),
        }
    }

    /// The value of [`Stub::marks`], which shows whether any of these items came from the outbox,
    /// the relay of writes from an application's PostgreSQL database.
    ///
    /// For state, it is the number of entries that the outbox wrote. For messages, it is the time
    /// of the outbox's latest batch among them, in Unix seconds.
    fn marks(&self) -> u32 {
        match self {
            Self::State(entries) => entries.iter().filter(|it| it.1.is_marked()).count() as u32,
            Self::Messages(items) => {
                let times = items.iter().filter_map(MessageItem::mark).map(|it| it.batch_us);
                u32::try_from(times.max().unwrap_or(0).div_ceil(1_000_000)).unwrap_or(u32::MAX)
            }
        }
    }

    fn names(&self, salt: u32) -> NameFilter {
        match self {
            Self::State(entries) => {
                let names =
                    entries.iter().flat_map(|(key, entry)| entry_hashes(key, entry.subject()));
                NameFilter::new(names, salt)
            }
            Self::Messages(items) => {
                let names =
                    items.iter().flat_map(|item| message_hashes(&item.clone().into_stored()));
                NameFilter::new(names, salt)
            }
        }
    }
}

/// Encodes a room's messages.
pub(crate) fn encode_messages(id: ObjectId, room: &RoomKey, timelines: &Timelines) -> Encoded {
    let items = Items::Messages(newest_first(timelines).map(|it| MessageItem::new(it)).collect());
    let spans = timelines.map(|timeline| Span {
        items: timeline.len(),
        bytes: timeline.iter().map(|it| it.bytes()).sum(),
        last: timeline.last().map_or(Revision(0), |it| it.message.revision),
    });
    let times = || timelines.iter().flatten().map(|it| it.stored_at_ms());
    let earliest_ms = times().min().unwrap_or(0);
    let latest_ms = times().max().unwrap_or(0);
    let first = timelines[Public].first().map_or(Revision(0), |it| it.message.revision);
    let Encoded { bytes, stub } = encode(id, room, &items);
    Encoded { bytes, stub: Stub { spans, first, earliest_ms, latest_ms, ..stub } }
}

/// Encodes an object for the archive. The returned stub (the object's record in the replicated
/// state) lacks its totals and times, which the caller must fill in.
pub(super) fn encode(id: ObjectId, room: &RoomKey, items: &Items) -> Encoded {
    let write = |format: Format| {
        format.write(&(room, items), Format::FIRST.write(&format, MAGIC.to_vec())?)
    };
    // An archived object is written in the oldest format (encoding version) that can encode its
    // content, even if the replicated log uses a newer one.
    let bytes = [SINCE, Format(7), Format(10)].into_iter().find_map(|format| write(format).ok());
    let bytes = bytes.expect("format 10 encodes every object");
    let checksum = crc32fast::hash(&bytes);
    let stub = Stub {
        id,
        checksum,
        size: u32::try_from(bytes.len()).expect("a room's limits keep an object below 4 GiB"),
        spans: Default::default(),
        first: Revision(0),
        earliest_ms: 0,
        latest_ms: 0,
        loaded: None,
        has_evicted: false,
        is_lost: false,
        is_open: false,
        is_unreadable: false,
        names: items.names(checksum),
        marks: items.marks(),
    };
    Encoded { bytes, stub }
}

fn read(bytes: &[u8]) -> Option<(RoomKey, Items)> {
    let (format, rest) = Format::FIRST.read::<Format>(bytes.strip_prefix(MAGIC)?).ok()?;
    let (content, rest) = format.read(rest).ok()?;
    ((SINCE..=Format::NEWEST).contains(&format) && rest.is_empty()).then_some(content)
}

fn newest_first(timelines: &Timelines) -> impl Iterator<Item = &Arc<StoredMessage>> {
    timelines.iter().flat_map(|messages| messages.iter().rev())
}

const MAGIC: &[u8] = b"RCOB";
/// The most encoded bytes of state entries or messages in one log entry that loads an object: 256
/// KiB, less space for the rest of the entry.
const PART_BYTES: usize = 255 << 10;
