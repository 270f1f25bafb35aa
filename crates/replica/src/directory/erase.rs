//! Applies an operator's erasure of messages, state, rooms and ended sessions. [`crate::erasure`]
//! then removes them from disk.

use std::sync::Arc;

use rollcall_shared::id::{Device, Revision, RoomName, Subject, Username};
use rollcall_shared::wire::Target;

use super::archive::{MessageId, RoomKey};
use super::messages::subject_of_key;
use super::session::Session;
use super::timeline::Timeline::{Direct, Public};
use super::{Change, Database, Directory, Edges, Effect, Event};
use crate::Format;
use crate::command::{
    AnnouncedErasure, Applied, Call, Called, EndedSession, ErasedEntries, ErasedMessages,
    ErasedState, Forgotten, Principal, batches,
};

/// The first log format with erasure, and with deletions of direct messages.
pub(super) const ERASURE: Format = Format(8);
/// The first log format in which an erasure can delete a room's state without its messages, is
/// announced in the log, and carries the revision at which it began.
const FULL_ERASURE: Format = Format(9);

/// The numbers of a room's items, in memory and archived.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RoomContents {
    /// Messages to the whole room.
    pub messages: usize,
    /// Direct messages to one of the room's members.
    pub direct_messages: usize,
    /// State entries, including ephemeral ones.
    pub state_entries: usize,
}

impl RoomContents {
    /// Whether the room has neither messages nor state.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self == Self::default()
    }
}

impl Database {
    /// Counts a room's messages and state entries, including archived ones, without fetching
    /// anything from the archive's storage.
    #[must_use]
    pub fn room_contents(&self, room: &RoomKey) -> RoomContents {
        RoomContents {
            messages: self.messages().timeline_len(room.history(), Public),
            direct_messages: self.messages().timeline_len(room.history(), Direct),
            state_entries: room.name().map_or(0, |name| self.state().room_len(&name)),
        }
    }
}

impl Directory {
    /// The calls that erase what sessions record about a user. This visits every session.
    ///
    /// The calls drop each ended session that belongs to `subject`, or that has a stored write
    /// result for a username for which `names` returns true. If the subject has no notifications
    /// left, they also drop the record that tracks its notification history.
    pub fn forget_sessions(
        &self,
        names: impl Fn(&Username) -> bool,
        subject: Option<&Subject>,
    ) -> Vec<Call> {
        let ended = self.sessions_naming(names, subject).filter(|session| !session.is_live()).map(
            |session| EndedSession {
                client: session.holder.client().clone(),
                generation: session.generation,
            },
        );
        let sessions = batches(ended).into_iter();
        let sessions = sessions.map(|sessions| Forgotten { sessions, subject: None });
        let record = subject.filter(|subject| self.database.messages().has_empty_record(subject));
        let record = record
            .map(|subject| Forgotten { sessions: Vec::new(), subject: Some(subject.clone()) });
        sessions.chain(record).map(Call::ForgetSessions).collect()
    }

    /// The number of live sessions that belong to `subject`, or that mention a username for which
    /// `names` returns true.
    ///
    /// An erasure cannot remove them, because [`Directory::forget_sessions`] drops only ended
    /// sessions.
    pub fn live_sessions_naming(
        &self,
        names: impl Fn(&Username) -> bool,
        subject: Option<&Subject>,
    ) -> usize {
        self.sessions_naming(names, subject).filter(|session| session.is_live()).count()
    }

    fn sessions_naming(
        &self,
        names: impl Fn(&Username) -> bool,
        subject: Option<&Subject>,
    ) -> impl Iterator<Item = &Session> {
        let principal = subject.cloned().map(Principal::Subject);
        self.sessions.values().map(AsRef::as_ref).filter(move |session: &&Session| {
            let (_, results) = session.results.parts();
            principal.as_ref() == Some(session.principal())
                || results.filter_map(|(_, stored)| username_in(&stored.result)).any(&names)
                || session.registrations.clone().into_all().iter().any(|(name, _)| names(name))
        })
    }

    /// Applies [`Call::ForgetSessions`].
    pub(super) fn forget(&mut self, Forgotten { sessions, subject }: Forgotten) -> Called {
        let mut count = 0;
        for EndedSession { client, generation } in sessions {
            let session =
                self.sessions.get(&client).filter(|session| session.generation == generation);
            if let Some(ended_at) = session.and_then(|session| session.ended_at) {
                self.remove_ended(&(ended_at, client));
                count += 1;
            }
        }
        if let Some(subject) = subject {
            self.database.change_messages(|messages| messages.drop_empty_record(&subject));
        }
        Called::Erased { count }
    }

    /// Applies [`Call::EraseMessages`].
    pub(super) fn erase_messages(
        &mut self,
        erased: ErasedMessages,
        effects: &mut Vec<Effect>,
    ) -> Called {
        if let Err(refusal) = self.database.check_erasure(&erased) {
            return refusal;
        }
        let ErasedMessages { history, messages, .. } = erased;
        let key = history.history();
        let target =
            subject_of_key(key).map(Target::User).or_else(|| history.name().map(Target::Room));
        let mut count = 0;
        for envelope in messages {
            let revision = self.revision().next();
            let id = MessageId::new(envelope.timeline(), envelope.revision);
            let bytes = envelope.bytes as usize;
            if !self.database.change_messages(|messages| messages.erase(key, id, bytes, revision)) {
                continue;
            }
            count += 1;
            if let Some(target) = &target {
                self.announce_deletion(target.clone(), envelope, Device::default(), effects);
            }
        }
        // A deletion event must name a room, but some usernames, such as those without a slash,
        // have no valid room name. The deletion of their messages is therefore reported to
        // subscribers as one gap, instead of one event per message.
        if count > 0 && target.is_none() {
            self.announce_erasure(history, effects);
        }
        Called::Erased { count }
    }

    /// Applies [`Call::EraseRoom`].
    pub(super) fn erase_room(
        &mut self,
        room: RoomKey,
        began: Option<Revision>,
        effects: &mut Vec<Effect>,
    ) -> Called {
        // An erasure is noted in the record that tracks the room's message history. Those records
        // are kept reliably only once a leader has written room rules to the replicated log, so
        // refuse the erasure until then.
        if !self.database.has_rules() {
            return Called::Conflict;
        }
        let messages = self.database.messages();
        // A room with an archived segment of messages does not count as empty, even if all its
        // messages have been deleted, because the stored object may still contain them.
        let has_segments = !messages.segments(room.history()).is_empty();
        let is_empty = self.database.room_contents(&room).is_empty() && !has_segments;
        if began.is_some_and(|began| messages.has_restarted_after(room.history(), began)) {
            return if is_empty { Called::NotFound } else { Called::Done };
        }
        self.database.imports.forget_room(&room);
        // From log format 9 on, even an empty room is erased, for two reasons. The servers' history
        // of recent changes may still have the room's former content. Also, a call of an earlier,
        // abandoned erasure may still arrive. Unless it finds this erasure recorded, it would
        // delete data that was written afterwards.
        if is_empty && self.format() < FULL_ERASURE {
            return Called::NotFound;
        }
        let revision = self.revision().next();
        self.database.erase_room(&room, revision);
        self.announce_erasure(room, effects);
        Called::Deleted { revision }
    }

    /// Applies [`Call::AnnounceErasure`].
    pub(super) fn begin_erasure(
        &mut self,
        erasure: Arc<AnnouncedErasure>,
        effects: &mut Vec<Effect>,
    ) -> Called {
        self.emit_for(&RoomKey::new(""), Event::Erasing(erasure), effects);
        Called::Done
    }

    /// Applies [`Call::EraseState`].
    pub(super) fn erase_state(&mut self, erased: ErasedState, effects: &mut Vec<Effect>) -> Called {
        if !self.database.has_rules() {
            return Called::Conflict;
        }
        let ErasedState { room, entries, began } = erased;
        let ErasedEntries::Listed(keys) = entries else {
            return self.erase_all_state(room, began, effects);
        };
        if let Err(blocked) = self.database.check_resident_state(&room) {
            return Called::Blocked(blocked);
        }
        let result = self.erase_entries(&room, keys, began, effects);
        self.announce_state_gap(room, effects);
        result
    }

    fn erase_all_state(
        &mut self,
        room: RoomName,
        began: Revision,
        effects: &mut Vec<Effect>,
    ) -> Called {
        let key = RoomKey::from(&room);
        if self.database.messages().has_state_restarted_after(key.history(), began) {
            return Called::Done;
        }
        let count = self.database.state().room_len(&room) as u32;
        let revision = self.revision().next();
        self.database.imports.forget_room(&key);
        self.database.erase_state(&key, revision);
        self.database.webhooks.record_state_gap(&room, revision, &self.database.reserved);
        self.announce_state_gap(room, effects);
        Called::Erased { count }
    }

    /// Emits the event that gives the subscribers to a room's state a new snapshot. A subscription
    /// that resumes from before this event also gets a snapshot instead of the past changes.
    fn announce_state_gap(&mut self, room: RoomName, effects: &mut Vec<Effect>) {
        self.emit_for(&RoomKey::from(&room), Event::Discarded(room), effects);
    }

    fn announce_erasure(&mut self, room: RoomKey, effects: &mut Vec<Effect>) {
        self.emit_for(&room.clone(), Event::Erased(room), effects);
    }

    /// Emits an event that concerns a whole room, and no single member, at the next revision.
    fn emit_for(&mut self, room: &RoomKey, event: Event, effects: &mut Vec<Effect>) {
        let change = self.next_change(room, event);
        self.emit(change, effects);
    }

    /// Assigns the next revision to an event that concerns a whole room, and no single member.
    pub(super) fn next_change(&mut self, room: &RoomKey, event: Event) -> Change {
        // Every change needs a username, so use the prefix of the room's member names, such as
        // `chat/`. For usernames without a slash, that prefix is empty, which is not a valid
        // username. Use `-` for them, because it has no slash either.
        let username = Username::reserved(room.history()).or_else(|_| Username::new("-"));
        let change = Change {
            revision: self.revision().next(),
            username: username.expect("a hyphen is a username"),
            device: Device::default(),
            event,
            edges: Edges::default(),
            previous: Revision(0),
        };
        self.database.set_revision(change.revision);
        change
    }
}

fn username_in(result: &Applied) -> Option<&Username> {
    if let Applied::Ended { username, .. } = result {
        return Some(username);
    }
    result.registration().map(|(username, _)| username)
}
