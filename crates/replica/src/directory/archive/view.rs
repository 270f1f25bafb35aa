//! The read-only view that the [archiver](crate::archiver) has of a clone of the replicated state.
//! The archiver changes that state only through the steps that it submits to the replicated log.

use std::sync::Arc;

use rollcall_shared::id::{Revision, RoomName};

use super::{
    Archived, Encoded, Fill, Head, Items, Key, Kind, Movable, ObjectId, Overlay, RoomKey, Segments,
    Span, Stub, StubPlace, object,
};
use crate::directory::stubs::REMOVED_AT_ONCE;
use crate::directory::timeline::Timeline::Public;
use crate::directory::timeline::{MessageId, PerTimeline};
use crate::directory::{Database, Rule, Rules, StoredMessage};

/// The archiver's read access to a [`Database`].
#[derive(Clone, Copy)]
pub(crate) struct View<'a>(&'a Database);

impl<'a> View<'a> {
    pub(crate) const fn new(database: &'a Database) -> Self {
        Self(database)
    }

    pub(crate) const fn revision(self) -> Revision {
        self.0.revision()
    }

    pub(crate) fn head(self) -> &'a Head {
        &self.0.archive.head
    }

    pub(crate) fn uses_archive(self) -> bool {
        self.0.uses_archive()
    }

    pub(crate) const fn rules(self) -> &'a Rules {
        self.0.rules()
    }

    pub(crate) fn rule_of(self, room: &RoomKey) -> &'a Rule {
        self.0.rule_of(room)
    }

    pub(crate) fn fill(self, rule: &Rule, kind: Kind) -> Fill {
        self.0.fill(rule, kind)
    }

    /// The stub (record of an archived object) of a room's state or, for messages, of the room's
    /// newest segment.
    pub(crate) fn stub(self, key: &Key) -> Option<Archived> {
        self.0.stub(key)
    }

    pub(crate) fn stub_at(self, key: &Key, position: usize) -> Option<Archived> {
        self.0.stub_at(key, position)
    }

    pub(crate) fn stubs(self) -> impl Iterator<Item = Archived> {
        self.0.archived()
    }

    /// Up to `most` stubs (records of archived objects), in order. The list continues after the
    /// position that `last` had, even if that stub no longer exists.
    pub(crate) fn stubs_after(self, last: Option<&Archived>, most: usize) -> Vec<Archived> {
        let key = last.map(Archived::key);
        let place =
            key.as_ref().zip(last).map(|(key, it)| StubPlace { key, position: it.position });
        self.0.archived_after(place).take(most).collect()
    }

    pub(crate) const fn unreadable_objects(self) -> usize {
        self.0.unreadable_objects()
    }

    /// The pairs of a room and a kind of data (state or messages) that have archived objects, in
    /// order, starting after `after`.
    pub(crate) fn keys(self, after: Option<Key>) -> impl Iterator<Item = Key> {
        let rooms = self.0.stubbed_rooms(after.as_ref());
        let keys = rooms
            .flat_map(|room| [Key::new(room.clone(), Kind::State), Key::new(room, Kind::Messages)]);
        keys.filter(move |key| Some(key) > after.as_ref() && !self.0.stubs(key).is_empty())
    }

    pub(crate) fn segments(self, room: &RoomKey) -> &'a Segments {
        self.0.messages().segments(room.history())
    }

    pub(crate) fn overlay(self, room: &RoomKey, segment: &Stub) -> Overlay {
        self.0.messages().overlay(room.history(), segment)
    }

    /// The bytes of the public and of the direct messages in one archived segment, or in all of the
    /// room's if `segment` is `None`. Later edits and deletions in memory are taken into account.
    pub(crate) fn patched_bytes(
        self,
        room: &RoomKey,
        segment: Option<&Stub>,
    ) -> PerTimeline<usize> {
        PerTimeline::from_fn(|it| self.0.messages().patched_span(room.history(), it, segment).bytes)
    }

    /// The id of the room's next archived message after `after` that has been changed or deleted in
    /// memory, so that its copy in the archive is outdated. Only public messages are searched if
    /// `after` is public, and only direct ones otherwise.
    pub(crate) fn next_changed_patch(self, room: &RoomKey, after: MessageId) -> Option<MessageId> {
        self.0.messages().next_changed_patch(room.history(), after)
    }

    pub(crate) fn has_abandoned_patch(self, room: &RoomKey, now_ms: u64) -> bool {
        self.0.messages().has_abandoned_patch(room.history(), now_ms)
    }

    /// The rooms whose archived messages should be rewritten now to include their *patches* (edited
    /// or deleted versions kept in memory), because patches fill more than an eighth of the memory
    /// budget for those rooms' messages.
    pub(crate) fn crowded_by_patches(self) -> impl Iterator<Item = &'a RoomKey> {
        self.0.messages().crowded_by_patches()
    }

    /// The archived objects that are partly loaded back into memory.
    pub(crate) fn loading(self) -> impl Iterator<Item = Archived> {
        let state = self.0.state().loading().map(|room| Key::new(RoomKey::from(room), Kind::State));
        let messages =
            self.0.messages().loading().map(|room| Key::new(room.clone(), Kind::Messages));
        state.chain(messages).filter_map(move |key| self.stub(&key))
    }

    pub(crate) fn was_just_loaded(self, key: &Key, now_ms: u64) -> bool {
        self.0.archive.was_just_loaded(key, now_ms)
    }

    /// The rooms after `last` in whose archived state something expires by `time_ms`, each with
    /// that time, the earliest first.
    pub(crate) fn expiring(
        self,
        last: Option<(u64, RoomName)>,
        time_ms: u64,
    ) -> impl Iterator<Item = &'a (u64, RoomName)> {
        self.0.state().expiring(last, time_ms)
    }

    /// Whether room state still needs `Trim`, the log command that does cleanup in bounded steps.
    /// It moves rooms to the memory budgets of changed room rules, and removes from memory the
    /// entries that have been archived.
    pub(crate) fn is_trimming_state(self) -> bool {
        self.0.state().is_trim_behind()
    }

    /// The number of rooms that have state in memory.
    pub(crate) fn resident_count(self) -> usize {
        self.0.state().rooms()
    }

    /// The rooms that have state in memory, and whose names start with `prefix`.
    pub(crate) fn resident(self, prefix: &'a str) -> impl Iterator<Item = &'a RoomName> {
        self.0.state().resident(prefix)
    }

    pub(crate) fn movable(self, name: &RoomName) -> Option<Movable> {
        self.0.state().movable(name)
    }

    pub(crate) fn has_members(self, name: &RoomName) -> bool {
        self.0.room_size(name) > 0
    }

    /// Encodes a room's state.
    pub(crate) fn encode_state(self, id: ObjectId, name: &RoomName, room: &Movable) -> Encoded {
        let key = RoomKey::from(name);
        let items = Items::State(self.0.state().stored_room(name));
        let Encoded { bytes, stub } = object::encode(id, &key, &items);
        let last = self.0.messages().last_state_change(key.history());
        let stub = Stub {
            spans: PerTimeline::only(Public, Span { items: room.entries, bytes: room.bytes, last }),
            earliest_ms: room.first_ttl_ms.unwrap_or(u64::MAX),
            latest_ms: room.changed_at_ms,
            ..stub
        };
        Encoded { bytes, stub }
    }

    /// The rooms under `rule` that have messages outside the *window*, which is the budget's newest
    /// messages that always stay in memory. Those with the most come first, each with its newest
    /// revision outside the window. A room may be listed twice.
    pub(crate) fn outside_window(
        self,
        rule: &Rule,
    ) -> impl Iterator<Item = (RoomKey, Revision)> + use<'a> {
        self.0.messages().outside_window(rule)
    }

    /// A room's oldest messages in memory up to the revision `through`, limited to the number that
    /// one log entry may move to the archive.
    pub(crate) fn oldest_messages(
        self,
        room: &RoomKey,
        through: Revision,
    ) -> Vec<&'a Arc<StoredMessage>> {
        self.0.messages().oldest(room.history(), through, REMOVED_AT_ONCE)
    }

    /// The bytes of a room's public and direct messages in memory.
    pub(crate) fn message_bytes(self, room: &RoomKey) -> PerTimeline<usize> {
        self.0.messages().timeline_bytes(room.history())
    }
}
