//! What was said lately, kept for whoever comes back or comes later: the same on every server.
//!
//! A *room* is all names that are equal up to their last `/`. Owns what is kept: so much of each room, so much of all, and
//! nothing that is too old. Who may hear a message is said with it.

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

/// Something that was said.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Said {
    /// What all who hear it are told.
    pub message: Message,
    /// Who stood behind the name that it was said to, at that moment: nobody else hears it, whoever has the name
    /// later.
    pub heard_by: Vec<Principal>,
    /// Whether only live subscribers receive the message.
    pub transient: bool,
    /// An opaque tag of the one subscriber that must not receive the message.
    pub except: Option<Device>,
}

/// How much of what is said is kept. It is part of the state, because all servers keep the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct MessageBounds {
    /// The most bytes of all rooms together.
    pub bytes: usize,
    /// How long a message is kept, in milliseconds.
    pub age_ms: u64,
    /// The limit for one room or subject, in bytes, if it is not [`MessageBounds::ROOM_BYTES`].
    #[serde(with = "Since::<4>")]
    pub room_bytes: Option<usize>,
}

impl MessageBounds {
    /// The default limit for one room, and the only one before format 4.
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

/// What is kept. Cloning it is cheap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Messages {
    in_order: OrdMap<Revision, Arc<Said>>,
    rooms: OrdMap<Arc<str>, Room>,
    /// Of the rooms of which something is gone: the revision of the last such message.
    lacking: OrdMap<Arc<str>, Revision>,
    /// The same by revision.
    lost: OrdMap<Revision, Arc<str>>,
    bytes: usize,
    /// Up to where messages may be gone of any other room: so many rooms are not remembered.
    gone: Revision,
    /// How many bytes were ever said.
    said: u64,
    bounds: MessageBounds,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Room {
    public: Timeline,
    /// Separate, so that a page of history never has to skip direct messages.
    direct: Timeline,
    bytes: usize,
}

/// Holds no pointers to the messages: every write copies a node, and would touch the reference count of each.
type Timeline = OrdSet<Revision>;

impl Room {
    const fn timelines(&self) -> [&Timeline; 2] {
        [&self.public, &self.direct]
    }

    const fn timeline_of(&mut self, said: &Said) -> &mut Timeline {
        if said.message.to.is_some() { &mut self.direct } else { &mut self.public }
    }

    fn oldest(&self) -> Option<Revision> {
        self.timelines().into_iter().filter_map(OrdSet::get_min).min().copied()
    }
}

impl Said {
    /// A message from the default device, with no direct recipient.
    pub(super) fn new(publication: Publication, revision: Revision, sent_at_ms: u64) -> Self {
        let Publication { username, user, data, options } = publication;
        let MessageOptions { event, transient, except } = options;
        let message = Message::new(username, Device::default(), data, revision, sent_at_ms)
            .event(event)
            .user(user)
            .store(transient.then_some(false));
        Self { message, heard_by: Vec::new(), transient, except }
    }

    /// The key of the history that retains the message.
    fn place(&self) -> Cow<'_, str> {
        let Message { username, to, user, .. } = &self.message;
        match user {
            Some(subject) => subject_key(subject).into(),
            None => room_of(to.as_ref().unwrap_or(username).as_str()).into(),
        }
    }

    /// About how many bytes of memory it takes. All servers have to come to the same, whatever built them.
    pub(super) fn bytes(&self) -> usize {
        let Message { username, device, to, data, event, user, .. } = &self.message;
        let to = to.as_ref().map_or(0, |to| to.as_str().len());
        let heard_by = self.heard_by.len() * PRINCIPAL_BYTES;
        let texts = username.as_str().len() + device.as_str().len() + to + data.as_str().len();
        let event = event.as_ref().map_or(0, |event| event.as_str().len());
        let user = user.as_ref().map_or(0, |user| user.as_str().len());
        let except = self.except.as_ref().map_or(0, |tag| tag.as_str().len());
        FIXED_BYTES + texts + heard_by + event + user + except
    }
}

impl Messages {
    /// How much is kept.
    #[must_use]
    pub const fn bounds(&self) -> MessageBounds {
        self.bounds
    }

    /// How many there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.in_order.len()
    }

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.in_order.is_empty()
    }

    /// About how many bytes of memory they take.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// How many bytes were ever said, whatever is left of them.
    #[must_use]
    pub const fn said(&self) -> u64 {
        self.said
    }

    /// When the oldest one was said, in Unix milliseconds.
    #[must_use]
    pub fn oldest_ms(&self) -> Option<u64> {
        Some(self.in_order.get_min()?.1.message.sent_at_ms)
    }

    /// What the log has to say so that this much is kept, and nothing that is older at this time.
    pub(crate) fn tend(
        &self,
        mut bounds: MessageBounds,
        format: Format,
        date_ms: Option<u64>,
    ) -> Option<Command> {
        bounds
            .room_bytes
            .take_if(|bytes| format < Format(4) || *bytes == MessageBounds::ROOM_BYTES);
        if self.bounds != bounds {
            return Some(Command::KeepMessages(bounds));
        }
        let before = date_ms?.saturating_sub(bounds.age_ms);
        (self.oldest_ms()? < before).then_some(Command::ForgetMessages(before))
    }

    /// The last revision up to which some may be gone of any room.
    pub(super) const fn gone(&self) -> Revision {
        self.gone
    }

    /// Those after a revision, in order.
    pub fn after(&self, revision: Revision) -> impl DoubleEndedIterator<Item = &Arc<Said>> {
        self.in_order.range((Bound::Excluded(revision), Bound::Unbounded)).map(|(_, said)| said)
    }

    pub(crate) fn get(&self, revision: Revision) -> Option<&Arc<Said>> {
        self.in_order.get(&revision)
    }

    /// The revisions after `since` in each history that the scope and the inbox cover.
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
    ) -> impl Iterator<Item = &'a Arc<Said>> + use<'a> {
        let range = (Bound::Unbounded, before.map_or(Bound::Unbounded, Bound::Excluded));
        let room = self.rooms.get(room.prefix().as_str()).into_iter();
        room.flat_map(move |room| room.public.range(range).rev())
            .inspect(count_visit)
            .map(|revision| &self.in_order[revision])
    }

    /// The newest `most` of those after `since` that are heard, oldest first. Only rooms are looked at that the filter
    /// and the inbox are about.
    pub fn newest<'f>(
        &self,
        filter: impl Into<Scope<'f>>,
        inbox: Option<&Username>,
        since: Revision,
        most: usize,
        hears: impl Fn(&Said) -> bool,
    ) -> Vec<Arc<Said>> {
        let hears = |said: &&Arc<Said>| hears(said);
        let mut found: Vec<_> = match filter.into() {
            _ if most == 0 => Vec::new(),
            Scope::Prefix("") => {
                self.after(since).rev().filter(hears).take(most).cloned().collect()
            }
            scope => self
                .revisions_by_room(since, scope, inbox)
                .flat_map(|room| room.rev().map(|it| &self.in_order[&it]).filter(hears).take(most))
                .cloned()
                .collect(),
        };
        found.sort_unstable_by_key(|said| said.message.revision);
        found.drain(..found.len().saturating_sub(most));
        found
    }

    /// Whether some may be gone that were said after `since` in the rooms that the filter and the inbox are about.
    #[must_use]
    pub fn lacks_some_after<'f>(
        &self,
        since: Revision,
        filter: impl Into<Scope<'f>>,
        inbox: Option<&Username>,
    ) -> bool {
        // Mostly nothing at all has gone since then, and no room need be looked at.
        let any = self.lost.get_max().is_some_and(|(last, _)| *last > since);
        self.gone > since
            || any && filter.into().select(&self.lacking, inbox).any(|gone| *gone > since)
    }

    pub(super) fn set_bounds(&mut self, bounds: MessageBounds) {
        self.bounds = bounds;
        for name in self.rooms.clone().keys() {
            self.trim_room(name);
        }
        self.keep_within();
    }

    /// What a snapshot says of those that are gone, and of how much was ever said.
    pub(super) const fn set_past(&mut self, gone: Revision, said: u64) {
        (self.gone, self.said) = (gone, said);
    }

    /// A message of a room is gone.
    pub(super) fn set_gone_of(&mut self, room: Arc<str>, revision: Revision) {
        if let Some(before) = self.lacking.insert(Arc::clone(&room), revision) {
            self.lost.remove(&before);
        }
        self.lost.insert(revision, room);
        if self.lost.len() > LACKING_ROOMS
            && let (Some((revision, room)), rest) = self.lost.without_min_with_key()
        {
            self.lacking.remove(&room);
            self.gone = self.gone.max(revision);
            self.lost = rest;
        }
    }

    /// The rooms after one that lack some, and up to where.
    pub(super) fn rooms_that_lack(
        &self,
        after: Bound<&str>,
    ) -> impl Iterator<Item = (&Arc<str>, &Revision)> {
        self.lacking.range::<_, str>((after, Bound::Unbounded))
    }

    /// Takes in a message, which is the newest one.
    pub(super) fn say(&mut self, said: Arc<Said>) {
        self.said += said.bytes() as u64;
        if !said.transient {
            self.keep(said);
        }
    }

    pub(super) fn keep(&mut self, said: Arc<Said>) {
        let (name, bytes, revision) = (said.place(), said.bytes(), said.message.revision);
        let room = match self.rooms.get_mut(&*name) {
            Some(room) => room,
            None => self.rooms.entry(Arc::from(&*name)).or_default(),
        };
        room.bytes += bytes;
        room.timeline_of(&said).insert(revision);
        self.bytes += bytes;
        self.in_order.insert(revision, Arc::clone(&said));
        if room.bytes > self.bounds.room_limit() {
            self.trim_room(&name);
        }
        self.keep_within();
    }

    /// Removes a message that [`Messages::page`] lists. It does not count as lost.
    pub(super) fn delete(&mut self, room: &RoomName, revision: Revision) -> Option<Arc<Said>> {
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

    /// Forgets what was said before a time, in Unix milliseconds.
    pub(super) fn forget_before(&mut self, time_ms: u64) {
        while self.oldest_ms().is_some_and(|oldest| oldest < time_ms) {
            self.forget_oldest();
        }
    }

    fn keep_within(&mut self) {
        while self.bytes > self.bounds.bytes {
            self.forget_oldest();
        }
    }

    fn forget_oldest(&mut self) {
        if let Some(&(oldest, _)) = self.in_order.get_min() {
            self.evict(oldest);
        }
    }

    fn evict(&mut self, revision: Revision) {
        if let Some(said) = self.remove(revision) {
            self.set_gone_of(said.place().into(), revision);
        }
    }

    fn remove(&mut self, revision: Revision) -> Option<Arc<Said>> {
        let said = self.in_order.remove(&revision)?;
        let (name, bytes) = (said.place(), said.bytes());
        let room = self.rooms.get_mut(&*name).expect("every message is in a room");
        room.timeline_of(&said).remove(&revision);
        room.bytes -= bytes;
        self.bytes -= bytes;
        if room.bytes == 0 {
            self.rooms.remove(&*name);
        }
        Some(said)
    }
}

/// Of so many rooms it is remembered what they lack, whether or not something is left of them.
pub(super) const LACKING_ROOMS: usize = 16_384;
/// The message without its texts, and its places in the maps.
const FIXED_BYTES: usize = 400;
/// Somebody who may hear it.
const PRINCIPAL_BYTES: usize = 64;
