//! The names of the archive's folders and objects, and the *stub*: the record that stands for an
//! archived object in the replicated state.
//!
//! The order of variants and fields is part of the stored format.

use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;
use std::sync::Arc;

use imbl::OrdMap;
use rollcall_shared::id::{Revision, RoomName};
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::timeline::Timeline::{Direct, Public};
use super::timeline::{PerTimeline, Ranges, RevisionRange};
use crate::format::Since;
use crate::name_filter::NameFilter;

/// The random name of a folder in the archive's storage. Each cluster incarnation writes its
/// objects to a folder of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Folder(pub u64);

/// The name of an immutable object. It is never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ObjectId {
    /// The folder that holds the object.
    pub folder: Folder,
    /// The round in which the object was written. The round is a counter that increases with every
    /// sweep for unreferenced objects.
    pub round: u32,
    pub(crate) number: u64,
}

/// What an object holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Kind {
    /// The whole state of a room.
    State,
    /// A part (segment) of a room's older messages, including direct ones.
    Messages,
}

/// Identifies a room by the prefix of its members' usernames, up to the last slash.
///
/// Unlike a [`RoomName`], it also exists if that prefix is not a valid room name, as for the
/// username `docs//ann`. Such users' messages count against a budget like any others.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub struct RoomKey(SmolStr);

/// Identifies the archived data of one kind in one room: either its state or its messages.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct Key {
    pub(crate) room: RoomKey,
    pub(crate) kind: Kind,
}

/// The record of an archived object in the replicated state. It stays in memory in place of the
/// object's data.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Stub {
    pub(crate) id: ObjectId,
    /// The CRC-32 of the stored bytes.
    pub(crate) checksum: u32,
    /// The size of the stored object in bytes. Earlier releases declared this field as a 64-bit
    /// integer. That is compatible, because the same value has the same encoding in both types.
    pub(crate) size: u32,
    /// The totals of the object's public messages and of its direct messages, not counting messages
    /// that are in memory.
    ///
    /// An object with room state has no messages, and keeps the totals of its entries in the slot
    /// for public messages.
    pub(crate) spans: PerTimeline<Span>,
    /// The revision of the oldest public message.
    pub(crate) first: Revision,
    /// If the object holds room state, the earliest time at which an entry's time to live (`ttl_s`)
    /// ends. If it holds messages, the send time of the oldest one. Both are in Unix milliseconds.
    pub(crate) earliest_ms: u64,
    /// For state, when it last changed. For messages, when the newest one was sent. Both are in
    /// Unix milliseconds.
    pub(crate) latest_ms: u64,
    /// While the object is being loaded back into memory, the number of its entries or messages
    /// that have arrived through the log.
    pub(crate) loaded: Option<u32>,
    /// Whether the stored object still contains messages that have been evicted, so that it must be
    /// rewritten to erase them.
    pub(crate) has_evicted: bool,
    /// Whether the object was missing or corrupt at its last read.
    #[serde(with = "Since::<7>")]
    pub(crate) is_lost: bool,
    /// Whether the archiver may still merge this segment of messages with newer ones, when it next
    /// archives messages of the room.
    #[serde(with = "Since::<7>")]
    pub(crate) is_open: bool,
    /// Whether reads of the object keep failing on storage that otherwise works. Never set together
    /// with `is_lost`.
    #[serde(with = "Since::<8>")]
    pub(crate) is_unreadable: bool,
    /// A Bloom filter of the users with data in the stored object. It lacks later changes that are
    /// only in memory.
    ///
    /// The filter's hashes are salted with the field `checksum`, which stays the same when the
    /// object is copied under another name.
    #[serde(with = "Since::<9>")]
    pub(crate) names: NameFilter,
    /// Shows whether the object has data that the outbox relayed from PostgreSQL.
    ///
    /// If the object holds room state, this is the number of entries that the outbox wrote. If it
    /// holds messages, this is the time of the latest outbox batch that any of them came from,
    /// rounded up to Unix seconds.
    #[serde(with = "Since::<10>")]
    pub(crate) marks: u32,
}

// With the two counters of its `Arc`, a stub must fit the allocator's 160-byte size class. One byte
// more would make every stub take 192 bytes, the next class.
const _: () = assert!(size_of::<Stub>() + 2 * size_of::<usize>() <= 160);

/// Whether an archived object could be read the last time that a server tried, on storage that was
/// known to be up to date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// No defect is known.
    Intact,
    /// The object is missing or corrupt.
    Lost,
    /// The storage does not deliver the object, which may still exist, as in a cold storage class.
    Unreadable,
}

/// The totals of an archived object's state entries, of its public messages, or of its direct
/// messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Span {
    pub(crate) items: usize,
    /// The bytes that the items count against a budget.
    pub(crate) bytes: usize,
    /// An upper bound on the revisions of the counted entries or messages, or 0 if there are none.
    pub(crate) last: Revision,
}

/// A reference to one archived object of a room, with everything that a server needs to fetch and
/// verify it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Archived {
    /// The room whose data is archived.
    pub room: RoomKey,
    /// What the object holds.
    pub kind: Kind,
    /// The object's position among the room's archived message objects, as of the state from which
    /// this value was read. It is 0 for an object with room state.
    pub(crate) position: usize,
    pub(crate) stub: Arc<Stub>,
}

/// The totals over all archived objects of one kind, state or messages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Totals {
    pub(super) objects: usize,
    pub(super) items: usize,
    pub(super) bytes: usize,
    pub(super) size: u64,
    pub(super) lost: usize,
    pub(super) unreadable: usize,
    by_folder: OrdMap<Folder, usize>,
}

impl Folder {
    /// The content of a folder's marker, the object whose presence shows that a server uses the
    /// right storage.
    pub const MARKER: &[u8] = b"Rollcall archive\n";

    /// The folder with exactly this name, or `None` if the archiver does not write such names.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        name.parse().ok().filter(|folder: &Self| folder.to_string() == name)
    }

    /// The name of this folder's marker object. A server that finds the marker knows that it is
    /// connected to the cluster's archive storage, and not to a wrong one.
    #[must_use]
    pub fn marker(self) -> String {
        format!("{self}/marker")
    }
}

impl fmt::Display for Folder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for Folder {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        u64::from_str_radix(text, 16).map(Self)
    }
}

impl ObjectId {
    /// The id of the object with this name, or `None` if the archiver does not write such names.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let folder = name.split_once('/')?.0.parse().ok()?;
        let (round, number) = name.rsplit_once('/')?.1.split_once('-')?;
        let number = number.strip_suffix(".marker").unwrap_or(number);
        let round = round.parse().ok()?;
        let number = u64::from_str_radix(number, 16).ok()?;
        Some(Self { folder, round, number }).filter(|id| id.to_string() == name)
    }

    /// Whether this object is a *canary*: an empty object that a cluster writes to show that it is
    /// using this archive folder.
    ///
    /// Canaries reveal a second cluster in the same folder, and storage that is out of date (A8 and
    /// A12 of docs/internals/archive.md).
    #[must_use]
    pub const fn is_canary(self) -> bool {
        self.number <= u32::MAX as u64
    }

    /// The id that a copy of this archived object has in `folder`, another cluster incarnation's
    /// folder in the archive's storage.
    #[must_use]
    pub const fn in_folder(self, folder: Folder) -> Self {
        Self { folder, ..self }
    }
}

/// The object's name in the storage. A folder has 256 subdirectories, because file systems slow
/// down in large ones.
impl fmt::Display for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { folder, round, number } = self;
        if self.is_canary() {
            return write!(f, "{folder}/{round}-{number:08x}.marker");
        }
        write!(f, "{folder}/{:02x}/{round}-{number:016x}", number % 256)
    }
}

impl RoomKey {
    pub(super) fn new(history: &str) -> Self {
        Self(history.into())
    }

    /// The key of the room's message history: the prefix of its members' names.
    #[must_use]
    pub fn history(&self) -> &str {
        &self.0
    }

    /// The room's name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        self.0.strip_suffix('/').unwrap_or(&self.0)
    }

    /// The room's name, if it is a valid one.
    #[must_use]
    pub fn name(&self) -> Option<RoomName> {
        RoomName::reserved(self.0.strip_suffix('/')?).ok()
    }
}

impl From<&RoomName> for RoomKey {
    fn from(room: &RoomName) -> Self {
        Self::new(room.prefix().as_str())
    }
}

impl From<String> for RoomKey {
    fn from(history: String) -> Self {
        Self::new(&history)
    }
}

impl From<RoomKey> for String {
    fn from(room: RoomKey) -> Self {
        room.history().to_owned()
    }
}

impl fmt::Display for RoomKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl Key {
    pub(crate) const fn new(room: RoomKey, kind: Kind) -> Self {
        Self { room, kind }
    }
}

impl Archived {
    /// Whether this archived object may hold data that the outbox relayed from PostgreSQL: any
    /// state key that it wrote, or a message from a batch that it took after the time `batch_us`.
    pub(super) fn has_marks_after(&self, batch_us: u64) -> bool {
        match self.kind {
            Kind::State => self.stub.marks > 0,
            Kind::Messages => {
                self.stub.marks == u32::MAX || u64::from(self.stub.marks) > batch_us / 1_000_000
            }
        }
    }
}

impl Stub {
    /// The stub (record) for a copy of this object under the name `id`. The copy is neither lost
    /// nor unreadable.
    pub(super) fn copied_to(&self, id: ObjectId) -> Self {
        Self { id, is_lost: false, is_unreadable: false, ..self.clone() }
    }

    pub(crate) const fn condition(&self) -> Condition {
        match (self.is_lost, self.is_unreadable) {
            (true, _) => Condition::Lost,
            (false, true) => Condition::Unreadable,
            (false, false) => Condition::Intact,
        }
    }

    /// The totals of the entries, if the object holds state.
    pub(super) fn entries(&self) -> Span {
        self.spans[Public]
    }

    pub(crate) fn bytes(&self) -> usize {
        self.spans[Public].bytes + self.spans[Direct].bytes
    }

    pub(crate) fn items(&self) -> usize {
        self.spans[Public].items + self.spans[Direct].items
    }

    pub(super) fn is_empty(&self) -> bool {
        self.items() == 0
    }

    /// Whether `revision` lies within the range of public messages that this archived object holds.
    pub(super) fn covers(&self, revision: Revision) -> bool {
        (self.first..=self.spans[Public].last).contains(&revision) && self.spans[Public].items > 0
    }

    /// The revision ranges of the object's public messages and of its direct messages.
    ///
    /// The revision of the oldest direct message is not recorded. The range of direct messages
    /// therefore starts at the revision of the oldest public message, and only its end is exact.
    pub(crate) fn ranges(&self) -> Ranges {
        self.spans.map(|span| {
            (span.items > 0).then_some(RevisionRange { first: self.first, last: span.last })
        })
    }
}

impl Span {
    /// Adds the totals of further items.
    pub(super) fn include(&mut self, other: Self) {
        self.items += other.items;
        self.bytes += other.bytes;
        self.last = self.last.max(other.last);
    }
}

impl Archived {
    pub(super) fn new(room: RoomKey, kind: Kind, stub: &Arc<Stub>) -> Self {
        Self { room, kind, position: 0, stub: Arc::clone(stub) }
    }

    pub(crate) fn key(&self) -> Key {
        Key::new(self.room.clone(), self.kind)
    }

    /// The object's name.
    #[must_use]
    pub fn id(&self) -> ObjectId {
        self.stub.id
    }

    /// The object's stored size in bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        u64::from(self.stub.size)
    }

    /// The bytes that the archived data would count against its budget.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.stub.bytes()
    }

    /// The number of archived state entries or messages.
    #[must_use]
    pub fn items(&self) -> usize {
        self.stub.items()
    }

    /// Whether the object was missing or corrupt at its last read.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.stub.is_lost
    }

    /// Whether reads of the object keep failing, although it is not known to be lost.
    #[must_use]
    pub fn is_unreadable(&self) -> bool {
        self.stub.is_unreadable
    }

    /// Whether the object is intact, lost or unreadable, as the replicated log has recorded it.
    #[must_use]
    pub fn condition(&self) -> Condition {
        self.stub.condition()
    }

    /// Whether this is a segment of messages that the archiver may still merge with newer ones,
    /// when it next archives messages of the room.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.stub.is_open
    }

    /// Whether the object is being loaded back into memory, and its first part has arrived through
    /// the log.
    #[must_use]
    pub fn is_loading(&self) -> bool {
        self.stub.loaded.is_some()
    }
}

impl Totals {
    pub(super) fn replace(&mut self, old: Option<&Stub>, new: Option<&Stub>) {
        if let Some(new) = new {
            self.objects += 1;
            self.size += u64::from(new.size);
            self.items += new.items();
            self.bytes += new.bytes();
            self.lost += usize::from(new.is_lost);
            self.unreadable += usize::from(new.is_unreadable);
            *self.by_folder.entry(new.id.folder).or_default() += 1;
        }
        if let Some(old) = old {
            self.objects -= 1;
            self.size -= u64::from(old.size);
            self.items -= old.items();
            self.bytes -= old.bytes();
            self.lost -= usize::from(old.is_lost);
            self.unreadable -= usize::from(old.is_unreadable);
            if let Some(count @ 2..) = self.by_folder.remove(&old.id.folder) {
                self.by_folder.insert(old.id.folder, count - 1);
            }
        }
        debug_assert!(self.lost <= self.objects);
        debug_assert_eq!(self.by_folder.is_empty(), self.objects == 0);
        debug_assert!(
            self.objects > 0 || *self == Self::default(),
            "totals without a stub: {self:?}"
        );
    }

    pub(super) fn objects_in(&self, folder: Folder) -> usize {
        self.by_folder.get(&folder).copied().unwrap_or(0)
    }
}

/// The most archived messages or state entries of a room that one log command removes from memory.
/// Changing it requires a new log format.
pub(super) const REMOVED_AT_ONCE: usize = 4096;
