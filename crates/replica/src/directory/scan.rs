//! Finds the messages, reactions and state entries that a [`Filter`] selects, for an export or an
//! erasure.
//!
//! [`Database::scan`] divides the data into *parts* of bounded size, each an archived object or
//! some items in memory. The caller fetches a part's object, if it has one, and passes it to
//! [`Database::read_part`]. Both take time in proportion to the data, so they run on a clone of the
//! state, and not while a log entry is applied.

mod filter;
mod spellings;

use std::fmt;
use std::iter::from_fn;
use std::ops::Bound::Included;
use std::sync::Arc;

use rollcall_shared::id::{StateKey, Subject};
use rollcall_shared::wire::StateEntry;

use super::archive::{Archived, Corrupt, Kind, RoomKey};
use super::messages::{Room, is_subject_key};
use super::names::names_in;
use super::{Database, KeyPrefixes, StateVersion, StoredMessage};
use crate::name_filter::NameHash;
pub use filter::{Filter, Rooms};
pub use spellings::Spellings;

/// The owner of a message history.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Place {
    /// A room, which may also have state. All usernames without a slash belong to one room, whose
    /// name is empty.
    Room(RoomKey),
    /// A subject that has notifications.
    User(Subject),
}

/// One unit of a scan for an export or erasure: an archived object, or a bounded number of items in
/// memory. Its items have not been filtered by user yet.
#[derive(Debug)]
pub struct Part {
    place: Place,
    source: Source,
}

#[derive(Debug)]
enum Source {
    Object(Archived),
    Entries(Vec<(StateKey, StateVersion)>),
    Messages(Vec<Arc<StoredMessage>>),
}

/// The selected items of a [`Part`].
#[derive(Debug)]
pub struct Batch {
    /// The room or subject that has the items.
    pub place: Place,
    /// The object in the archive's storage from which the items were read, or `None` if they were
    /// in memory.
    pub object: Option<Archived>,
    /// The selected state entries, sorted by key, or the selected messages and reactions, sorted by
    /// the message's revision. The list may be empty.
    pub items: Vec<Item>,
    /// The names in the scanned part that differ from the filter's user only in case, Unicode
    /// normalization or spaces. They are suggested to the operator, and select no data.
    pub spellings: Spellings,
    /// The number of items that were examined for this batch. Over all batches, they add up to
    /// [`Database::scan_size`].
    pub scanned: usize,
}

/// Something that a filter selects.
#[derive(Debug)]
pub enum Item {
    /// A room message, direct message or notification, as last edited.
    Message(Arc<StoredMessage>),
    /// A reaction that the filter's user made to a message which the filter does not select itself.
    Reaction {
        /// The message that has the reaction.
        message: Arc<StoredMessage>,
        /// The reaction, usually an emoji.
        key: String,
        /// The member's name.
        by: String,
    },
    /// A state entry.
    Entry(Entry),
}

/// A state entry, without the client id of the session that may own it.
#[derive(Debug)]
pub struct Entry {
    /// The entry with its lifetime.
    pub entry: StateEntry,
    /// The token subject whose share of the memory budget for state this entry counts against.
    pub subject: Option<Subject>,
}

impl Database {
    /// Lists the archived objects and the groups of items in memory that may hold data that
    /// `filter` selects.
    ///
    /// The parts of a room are adjacent: first its state, and then its messages. Public and direct
    /// messages each come oldest first.
    pub fn scan<'a>(&'a self, filter: &Filter) -> impl Iterator<Item = Part> + use<'a> {
        let parts = self.selected_rooms(&filter.rooms).flat_map(move |room| {
            let place = Place::of(room);
            self.sources(room).map(move |source| Part { place: place.clone(), source })
        });
        let user = filter.user.as_ref().map(|user| NameHash::new(user.as_str()));
        let marked_after_us = filter.marked_after_us;
        let is_needed = move |object: &Archived| {
            user.is_none_or(|user| self.may_hold(object, user))
                && marked_after_us.is_none_or(|batch_us| object.has_marks_after(batch_us))
        };

        let mut skipped = 0_usize;
        parts.filter_map(move |part| {
            if part.object().is_none_or(is_needed) {
                return Some(part);
            }
            // The scan skips archived objects that cannot hold the user's data. Yield a `Part`
            // without items now and then, so that a long run of skipped objects does not keep the
            // caller from sending a heartbeat or stopping.
            skipped += 1;
            skipped
                .is_multiple_of(PART_ITEMS)
                .then(|| Part { source: Source::Messages(Vec::new()), ..part })
        })
    }

    /// Whether an archived object may hold data of `user`, so that a scan must read it.
    ///
    /// Each object has a Bloom filter of its users' names, but a miss there does not rule the
    /// object out. The filter lacks the reactions that were added in memory after the upload. It
    /// also does not describe the replacement that a recovery may supply for a lost object.
    fn may_hold(&self, object: &Archived, user: NameHash) -> bool {
        let Archived { room, kind, stub, .. } = object;
        stub.names.may_contain(user, stub.checksum)
            || self.may_need_recovery(stub)
            || *kind == Kind::Messages && self.messages().is_patched(room.history(), stub)
    }

    /// Divides the messages of one room, or one subject's notifications, into the units of a scan:
    /// archived objects, and bounded groups of messages in memory.
    pub fn scan_messages<'a>(&'a self, key: &'a RoomKey) -> impl Iterator<Item = Part> + use<'a> {
        let next = self.messages().rooms_from(Included(key.history())).next();
        next.filter(|room| *room.key == *key.history()).into_iter().flat_map(move |room| {
            let sources = self.sources(room).filter(|source| match source {
                Source::Object(stub) => stub.kind == Kind::Messages,
                Source::Entries(_) => false,
                Source::Messages(_) => true,
            });
            sources.map(move |source| Part { place: Place::of(room), source })
        })
    }

    /// The rooms and subjects that a scan visits, which are those with messages or state.
    pub fn places<'a>(&'a self, filter: &Filter) -> impl Iterator<Item = Place> + use<'a> {
        let rooms = self.selected_rooms(&filter.rooms);
        rooms.filter(move |room| self.sources(room).next().is_some()).map(Place::of)
    }

    /// The selected rooms that have messages or state, or have had any since their last erasure.
    pub fn erasable_rooms<'a>(
        &'a self,
        filter: &Filter,
    ) -> impl Iterator<Item = RoomKey> + use<'a> {
        let rooms = self.selected_rooms(&filter.rooms).filter(|room| !is_subject_key(&room.key));
        let used = rooms.filter(move |room| {
            room.has_changed_since_erasure() || self.sources(room).next().is_some()
        });
        used.map(|room| RoomKey::new(&room.key))
    }

    /// The number of messages and state entries that a scan with this filter examines. Counting
    /// them fetches nothing from the archive's storage.
    #[must_use]
    pub fn scan_size(&self, filter: &Filter) -> usize {
        self.scan(filter).map(|part| part.source.items()).sum()
    }

    /// Whether a scan with this filter may have to fetch an object from the archive. This visits at
    /// most one room.
    #[must_use]
    pub fn scans_objects(&self, filter: &Filter) -> bool {
        let keys = Keys::of(&filter.rooms);
        let first = self.messages().stubbed_rooms(Included(&keys.start)).next();
        first.is_some_and(|room| keys.contains(room.history()))
    }

    /// Returns the items that `filter` selects from `part`, which must come from a scan of this
    /// same state. If `part` stands for an archived object, `bytes` is that object's fetched
    /// content.
    ///
    /// # Errors
    /// The bytes are not those of the part's object.
    pub fn read_part(&self, filter: &Filter, part: Part, bytes: &[u8]) -> Result<Batch, Corrupt> {
        let mut selection =
            Selection { filter, items: Vec::new(), spellings: Spellings::default() };
        match &part.source {
            Source::Object(stub) => self.read_object(&mut selection, stub, bytes)?,
            Source::Entries(entries) => {
                entries.iter().for_each(|(key, version)| selection.add_entry(key, version));
            }
            Source::Messages(messages) => {
                messages.iter().for_each(|stored| selection.add_message(stored));
            }
        }
        let Selection { items, spellings, .. } = selection;
        let object = part.object().cloned();
        Ok(Batch { place: part.place, object, items, spellings, scanned: part.source.items() })
    }

    fn read_object(
        &self,
        selection: &mut Selection<'_>,
        stub: &Archived,
        bytes: &[u8],
    ) -> Result<(), Corrupt> {
        let object = stub.decode(bytes)?;
        if stub.kind == Kind::State {
            object.entries.iter().for_each(|(id, version)| selection.add_entry(&id.key, version));
            return Ok(());
        }
        let overlay = self.messages().overlay(stub.room.history(), &stub.stub);
        let timelines = object.retained(&stub.stub, &overlay);
        let mut messages: Vec<_> = timelines.iter().flatten().collect();
        messages.sort_by_key(|stored| stored.message.revision);
        messages.into_iter().for_each(|stored| selection.add_message(stored));
        Ok(())
    }

    fn selected_rooms<'a>(&'a self, rooms: &Rooms) -> impl Iterator<Item = &'a Room> + use<'a> {
        let keys = Keys::of(rooms);
        let rest = self.messages().rooms_from(Included(&keys.start));
        rest.take_while(move |room| keys.contains(&room.key))
    }

    fn sources<'a>(&'a self, room: &'a Room) -> impl Iterator<Item = Source> {
        let key = RoomKey::new(&room.key);
        let mut resident = self.messages().resident_in(room);
        let messages = from_fn(move || {
            let messages: Vec<_> = resident.by_ref().take(PART_ITEMS).cloned().collect();
            (!messages.is_empty()).then_some(Source::Messages(messages))
        });
        let entries = self.resident_entries(&key);
        entries.chain(self.stubs_of(key, None).map(Source::Object)).chain(messages)
    }

    fn resident_entries(&self, room: &RoomKey) -> impl Iterator<Item = Source> + use<'_> {
        let name = room.name();
        let mut last = None;
        from_fn(move || {
            let all = KeyPrefixes::default();
            let rest = self.state().versions(name.as_ref()?, &all, last.as_ref());
            let entries: Vec<_> =
                rest.take(PART_ITEMS).map(|(key, version)| (key.clone(), version)).collect();
            last = Some(entries.last()?.0.clone());
            Some(Source::Entries(entries))
        })
    }
}

/// The message histories that a filter selects, by their keys (a room's name followed by a slash):
/// either exactly `start`, or all keys with that prefix.
struct Keys {
    start: String,
    is_prefix: bool,
}

impl Keys {
    fn of(rooms: &Rooms) -> Self {
        Self { start: rooms.first_key(), is_prefix: !matches!(rooms, Rooms::One(_)) }
    }

    fn contains(&self, key: &str) -> bool {
        if self.is_prefix { key.starts_with(&self.start) } else { key == self.start }
    }
}

impl Place {
    fn of(room: &Room) -> Self {
        let subject = is_subject_key(&room.key).then(|| Subject::new(&room.key[1..]).ok());
        subject.flatten().map_or_else(|| Self::Room(RoomKey::new(&room.key)), Self::User)
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Room(room) => write!(f, "room {:?}", room.as_str()),
            Self::User(subject) => write!(f, "the notifications of {subject:?}"),
        }
    }
}

impl Part {
    /// The archived object that the caller must fetch for [`Database::read_part`], or `None` if
    /// this part of the scan is in memory.
    #[must_use]
    pub const fn object(&self) -> Option<&Archived> {
        match &self.source {
            Source::Object(stub) => Some(stub),
            Source::Entries(_) | Source::Messages(_) => None,
        }
    }
}

impl Source {
    fn items(&self) -> usize {
        match self {
            Self::Object(stub) => stub.items(),
            Self::Entries(entries) => entries.len(),
            Self::Messages(messages) => messages.len(),
        }
    }
}

/// Collects the items that a filter selects from one archived object, or from one group of items in
/// memory.
struct Selection<'a> {
    filter: &'a Filter,
    items: Vec<Item>,
    spellings: Spellings,
}

impl Selection<'_> {
    fn add_entry(&mut self, key: &StateKey, version: &StateVersion) {
        if self.filter.marked_after_us.is_some() && !version.is_marked() {
            return;
        }

        let subject = version.subject();
        if self.filter.has_entry(key, subject) {
            let entry = Entry { entry: version.with_lifetime(key), subject: subject.cloned() };
            return self.items.push(Item::Entry(entry));
        }
        self.compare(subject.map(Subject::as_str));
        self.compare(key.as_str().split_once('/').map(|(owner, _)| owner));
    }

    fn add_message(&mut self, stored: &Arc<StoredMessage>) {
        let message = &stored.message;
        if self.filter.has_message(stored) {
            return self.items.push(Item::Message(Arc::clone(stored)));
        }
        self.compare(names_in(message));
        if stored.reactions.is_none() || self.filter.sent_since_ms.is_some() {
            return;
        }
        for (key, names) in stored.with_reactions().reactions.unwrap_or_default().0 {
            self.compare(&names);
            let by = names.into_iter().find(|name| self.filter.is_user(name));
            self.items.extend(by.map(|by| Item::Reaction { message: Arc::clone(stored), key, by }));
        }
    }

    fn compare(&mut self, names: impl IntoIterator<Item = impl AsRef<str>>) {
        let Some(user) = &self.filter.user else { return };
        for name in names {
            self.spellings.compare(user.as_str(), name.as_ref());
        }
    }
}

/// The most state entries or messages from memory that a scan puts into one `Part`.
const PART_ITEMS: usize = 1000;
