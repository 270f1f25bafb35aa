//! The history of recent messages, identical on every server, for clients that resume or join later.
//!
//! A *room* is the set of usernames that are equal up to their last `/`. Retention is limited by size per room,
//! total size and age. Each direct message records who may receive it.

mod scope;

use std::borrow::Cow;
use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use rollcall_shared::id::{Device, Revision, RoomName, Username};
use rollcall_shared::wire::Message;
use serde::{Deserialize, Serialize};

use super::pages::count_visit;
use crate::command::{Command, MessageOptions, Principal, Publication};
use crate::{Format, Since};
pub use scope::Scope;
pub(crate) use scope::room_of;
use scope::subject_key;

/// A message with its delivery restrictions, as retained in a room's history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredMessage {
    /// The message as delivered to subscribers.
    pub message: Message,
    /// The owners of the recipient's username when a direct message was sent. A later owner of that name does not
    /// receive it.
    pub recipients: Vec<Principal>,
    /// Whether only live subscribers receive the message.
    pub transient: bool,
    /// An opaque tag of the one subscriber that must not receive the message.
    pub except: Option<Device>,
}

/// The message retention limits. They are replicated so that all servers retain the same messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct MessageBounds {
    /// The maximum total size of all rooms' messages, in bytes.
    pub bytes: usize,
    /// How long a message is kept, in milliseconds.
    pub age_ms: u64,
    /// The byte limit for the message history of one room or token subject, or `None` for
    /// [`MessageBounds::ROOM_BYTES`].
    #[serde(with = "Since::<4>")]
    pub room_bytes: Option<usize>,
}

impl MessageBounds {
    /// The default byte limit for one room's message history. Another limit requires log format 4 or later.
    pub const ROOM_BYTES: usize = 1 << 20;

    fn room_limit(self) -> usize {
        self.room_bytes.unwrap_or(Self::ROOM_BYTES)
    }
}

impl Default for MessageBounds {
    fn default() -> Self {
        Self { bytes: 64 << 20, age_ms: 24 * 60 * 60 * 1000, room_bytes: None }
    }
}

/// The retained messages of all rooms. Cloning is cheap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Messages {
    in_order: OrdMap<Revision, Arc<StoredMessage>>,
    rooms: OrdMap<Arc<str>, Room>,
    /// The revision of the last evicted message of each room.
    last_evicted: OrdMap<Arc<str>, Revision>,
    /// The inverse of `last_evicted`: rooms by the revision of their last evicted message.
    rooms_by_eviction: OrdMap<Revision, Arc<str>>,
    bytes: usize,
    /// The revision up to which messages may have been evicted from rooms missing from `last_evicted`. That map has
    /// a size limit, so it cannot track every room.
    eviction_floor: Revision,
    /// The total size in bytes of all messages ever sent.
    total_bytes: u64,
    bounds: MessageBounds,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Room {
    public: Timeline,
    /// Direct messages, kept separately so that a page of history never has to skip them.
    direct: Timeline,
    bytes: usize,
}

/// The revisions of a room's messages. The set holds no `Arc`s to the messages: every write copies a tree node,
/// which would update the reference count of each `Arc` in that node.
type Timeline = OrdSet<Revision>;

impl Room {
    const fn timelines(&self) -> [&Timeline; 2] {
        [&self.public, &self.direct]
    }

    const fn timeline_of(&mut self, stored: &StoredMessage) -> &mut Timeline {
        if stored.message.to.is_some() { &mut self.direct } else { &mut self.public }
    }

    fn oldest(&self) -> Option<Revision> {
        self.timelines().into_iter().filter_map(OrdSet::get_min).min().copied()
    }
}

impl StoredMessage {
    /// A message from the default device, with no direct recipient.
    pub(super) fn new(publication: Publication, revision: Revision, sent_at_ms: u64) -> Self {
        let Publication { username, user, data, options } = publication;
        let MessageOptions { event, transient, except } = options;
        let message = Message::new(username, Device::default(), data, revision, sent_at_ms)
            .event(event)
            .user(user)
            .store(transient.then_some(false));
        Self { message, recipients: Vec::new(), transient, except }
    }

    /// The map key of the message history that retains this message: that of its room, or of the token subject it
    /// is addressed to.
    fn history_key(&self) -> Cow<'_, str> {
        let Message { username, to, user, .. } = &self.message;
        match user {
            Some(subject) => subject_key(subject).into(),
            None => room_of(to.as_ref().unwrap_or(username).as_str()).into(),
        }
    }

    /// The approximate memory usage in bytes. It decides eviction, so it must be the same on every server and
    /// build.
    pub(super) fn bytes(&self) -> usize {
        let Message { username, device, to, data, event, user, .. } = &self.message;
        let to = to.as_ref().map_or(0, |to| to.as_str().len());
        let recipients = self.recipients.len() * PRINCIPAL_BYTES;
        let texts = username.as_str().len() + device.as_str().len() + to + data.as_str().len();
        let event = event.as_ref().map_or(0, |event| event.as_str().len());
        let user = user.as_ref().map_or(0, |user| user.as_str().len());
        let except = self.except.as_ref().map_or(0, |tag| tag.as_str().len());
        FIXED_BYTES + texts + recipients + event + user + except
    }
}

impl Messages {
    /// The retention limits.
    #[must_use]
    pub const fn bounds(&self) -> MessageBounds {
        self.bounds
    }

    /// The number of retained messages.
    #[must_use]
    pub fn len(&self) -> usize {
        self.in_order.len()
    }

    /// Whether no messages are retained.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.in_order.is_empty()
    }

    /// The approximate memory usage of the retained messages in bytes.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The total size in bytes of all messages ever sent, including evicted ones.
    #[must_use]
    pub const fn total_bytes(&self) -> u64 {
        self.total_bytes
    }

    /// The send time of the oldest retained message, in Unix milliseconds.
    #[must_use]
    pub fn oldest_ms(&self) -> Option<u64> {
        Some(self.in_order.get_min()?.1.message.sent_at_ms)
    }

    /// The command needed, if any, to apply the retention limits `bounds` or to evict messages that are too old at
    /// `date_ms`.
    pub(crate) fn retention_command(
        &self,
        mut bounds: MessageBounds,
        format: Format,
        date_ms: Option<u64>,
    ) -> Option<Command> {
        bounds
            .room_bytes
            .take_if(|bytes| format < Format(4) || *bytes == MessageBounds::ROOM_BYTES);
        if self.bounds != bounds {
            return Some(Command::SetMessageRetention(bounds));
        }
        let before = date_ms?.saturating_sub(bounds.age_ms);
        (self.oldest_ms()? < before).then_some(Command::EvictMessages(before))
    }

    /// The revision up to which messages of any room may have been evicted.
    pub(super) const fn eviction_floor(&self) -> Revision {
        self.eviction_floor
    }

    /// The retained messages after `revision`, in order.
    pub fn after(
        &self,
        revision: Revision,
    ) -> impl DoubleEndedIterator<Item = &Arc<StoredMessage>> {
        self.in_order.range((Bound::Excluded(revision), Bound::Unbounded)).map(|(_, stored)| stored)
    }

    pub(crate) fn get(&self, revision: Revision) -> Option<&Arc<StoredMessage>> {
        self.in_order.get(&revision)
    }

    /// The revisions of the messages after `since`, grouped by history. It covers the rooms that `scope` selects
    /// and the room that holds direct messages to `inbox`.
    pub(crate) fn revisions_by_room(
        &self,
        since: Revision,
        scope: Scope<'_>,
        inbox: Option<&Username>,
    ) -> impl Iterator<Item = impl DoubleEndedIterator<Item = Revision>> {
        let timelines = scope.select(&self.rooms, inbox).flat_map(Room::timelines);
        timelines.filter(|it| !it.is_empty()).map(move |it| {
            it.range((Bound::Excluded(since), Bound::Unbounded)).inspect(count_visit).copied()
        })
    }

    /// The history of exactly this room below revision `before`, newest first, without direct messages.
    pub fn page<'a>(
        &'a self,
        room: &RoomName,
        before: Option<Revision>,
    ) -> impl Iterator<Item = &'a Arc<StoredMessage>> + use<'a> {
        let range = (Bound::Unbounded, before.map_or(Bound::Unbounded, Bound::Excluded));
        let room = self.rooms.get(room.prefix().as_str()).into_iter();
        room.flat_map(move |room| room.public.range(range).rev())
            .inspect(count_visit)
            .map(|revision| &self.in_order[revision])
    }

    /// The newest `most` messages after `since` that the predicate accepts, oldest first. Only the rooms that
    /// `filter` covers and the room of `inbox` (the recipient of direct messages) are searched.
    pub fn newest<'f>(
        &self,
        filter: impl Into<Scope<'f>>,
        inbox: Option<&Username>,
        since: Revision,
        most: usize,
        accepts: impl Fn(&StoredMessage) -> bool,
    ) -> Vec<Arc<StoredMessage>> {
        let accepts = |stored: &&Arc<StoredMessage>| accepts(stored);
        let mut found: Vec<_> = match filter.into() {
            _ if most == 0 => Vec::new(),
            Scope::Prefix("") => {
                self.after(since).rev().filter(accepts).take(most).cloned().collect()
            }
            scope => self
                .revisions_by_room(since, scope, inbox)
                .flat_map(|room| {
                    room.rev().map(|it| &self.in_order[&it]).filter(accepts).take(most)
                })
                .cloned()
                .collect(),
        };
        found.sort_unstable_by_key(|stored| stored.message.revision);
        found.drain(..found.len().saturating_sub(most));
        found
    }

    /// Whether a message after `since` may have been evicted from a room that `filter` covers, or from the room of
    /// `inbox` (the recipient of direct messages).
    #[must_use]
    pub fn has_gap_after<'f>(
        &self,
        since: Revision,
        filter: impl Into<Scope<'f>>,
        inbox: Option<&Username>,
    ) -> bool {
        // Fast path: usually no message was evicted after `since`, and then no room needs checking.
        let any = self.rooms_by_eviction.get_max().is_some_and(|(last, _)| *last > since);
        self.eviction_floor > since
            || any
                && filter.into().select(&self.last_evicted, inbox).any(|evicted| *evicted > since)
    }

    pub(super) fn set_bounds(&mut self, bounds: MessageBounds) {
        self.bounds = bounds;
        for name in self.rooms.clone().keys() {
            self.trim_room(name);
        }
        self.enforce_total_limit();
    }

    /// Restores two counters from a snapshot: the revision up to which any room may have lost messages to eviction,
    /// and the total bytes ever sent.
    pub(super) const fn restore_counters(&mut self, evicted: Revision, stored: u64) {
        (self.eviction_floor, self.total_bytes) = (evicted, stored);
    }

    /// Records that the room's message at `revision` was evicted.
    pub(super) fn record_eviction(&mut self, room: Arc<str>, revision: Revision) {
        if let Some(before) = self.last_evicted.insert(Arc::clone(&room), revision) {
            self.rooms_by_eviction.remove(&before);
        }
        self.rooms_by_eviction.insert(revision, room);
        if self.rooms_by_eviction.len() > MAX_TRACKED_EVICTIONS
            && let (Some((revision, room)), rest) = self.rooms_by_eviction.without_min_with_key()
        {
            self.last_evicted.remove(&room);
            self.eviction_floor = self.eviction_floor.max(revision);
            self.rooms_by_eviction = rest;
        }
    }

    /// The rooms after `after` that have had evictions, each with its last evicted revision.
    pub(super) fn evictions_by_room(
        &self,
        after: Bound<&str>,
    ) -> impl Iterator<Item = (&Arc<str>, &Revision)> {
        self.last_evicted.range::<_, str>((after, Bound::Unbounded))
    }

    /// Adds a new message's size to the total bytes sent, and retains the message unless it is transient. The
    /// message must have the highest revision so far.
    pub(super) fn push(&mut self, stored: Arc<StoredMessage>) {
        self.total_bytes += stored.bytes() as u64;
        if !stored.transient {
            self.store(stored);
        }
    }

    pub(super) fn store(&mut self, stored: Arc<StoredMessage>) {
        let (name, bytes, revision) =
            (stored.history_key(), stored.bytes(), stored.message.revision);
        let room = match self.rooms.get_mut(&*name) {
            Some(room) => room,
            None => self.rooms.entry(Arc::from(&*name)).or_default(),
        };
        room.bytes += bytes;
        room.timeline_of(&stored).insert(revision);
        self.bytes += bytes;
        self.in_order.insert(revision, Arc::clone(&stored));
        if room.bytes > self.bounds.room_limit() {
            self.trim_room(&name);
        }
        self.enforce_total_limit();
    }

    /// Deletes a message that [`Messages::page`] lists. Unlike an eviction, a deletion is not reported as a gap in
    /// the history.
    pub(super) fn delete(
        &mut self,
        room: &RoomName,
        revision: Revision,
    ) -> Option<Arc<StoredMessage>> {
        self.rooms.get(room.prefix().as_str())?.public.get(&revision)?;
        self.remove(revision)
    }

    fn trim_room(&mut self, name: &str) {
        let limit = self.bounds.room_limit();
        while let Some(oldest) =
            self.rooms.get(name).filter(|room| room.bytes > limit).and_then(Room::oldest)
        {
            self.evict(oldest);
        }
    }

    /// Evicts the messages sent before `time_ms`, in Unix milliseconds.
    pub(super) fn evict_before(&mut self, time_ms: u64) {
        while self.oldest_ms().is_some_and(|oldest| oldest < time_ms) {
            self.evict_oldest();
        }
    }

    fn enforce_total_limit(&mut self) {
        while self.bytes > self.bounds.bytes {
            self.evict_oldest();
        }
    }

    fn evict_oldest(&mut self) {
        if let Some(&(oldest, _)) = self.in_order.get_min() {
            self.evict(oldest);
        }
    }

    fn evict(&mut self, revision: Revision) {
        if let Some(stored) = self.remove(revision) {
            self.record_eviction(stored.history_key().into(), revision);
        }
    }

    fn remove(&mut self, revision: Revision) -> Option<Arc<StoredMessage>> {
        let stored = self.in_order.remove(&revision)?;
        let (name, bytes) = (stored.history_key(), stored.bytes());
        let room = self.rooms.get_mut(&*name).expect("every message is in a room");
        room.timeline_of(&stored).remove(&revision);
        room.bytes -= bytes;
        self.bytes -= bytes;
        if room.bytes == 0 {
            self.rooms.remove(&*name);
        }
        Some(stored)
    }
}

/// The maximum number of rooms whose last evicted revision is tracked, including rooms with no messages left.
pub(super) const MAX_TRACKED_EVICTIONS: usize = 16_384;
/// The estimated size of a message and its map entries, excluding its strings.
const FIXED_BYTES: usize = 400;
/// The estimated size of one recipient of a direct message.
const PRINCIPAL_BYTES: usize = 64;
