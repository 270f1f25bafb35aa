//! Checks what the archive requires of a client's write: the data that it changes must be in
//! memory, and the data that it adds must fit. This module measures the write, and `admission`
//! decides.
//!
//! For example, Ann changes a key in the room `doc/7`, whose state is archived. The state has only
//! a stub in memory, so her commit is [`Blocked`] by [`Obstacle::Stub`], and changes nothing. Her
//! server loads the object through the log, and submits the commit again. Applying it at once would
//! have checked its conditions against an empty room.
//!
//! The order of variants and fields is part of the stored format.

use std::collections::BTreeSet;

use rollcall_shared::id::{Revision, RoomName, Username};
use rollcall_shared::meta::Data;
use serde::{Deserialize, Serialize};

use super::{Archived, Kind, MessageId, RoomKey, Segments};
use crate::Format;
use crate::command::{Call, Commit, Publication, Reaction, Write};
use crate::directory::admission::{
    self, Fill, Growth, Load, LoadBudget, MessageDemand, format6, format7,
};
use crate::directory::{Database, Reactions, Rule, StoredMessage, room_of};
use crate::fault::{Fault, planted};
use crate::operation::Operation;

/// The result of a write that the archive's state or limits keep from applying. It changes nothing
/// and uses up neither a request id nor an idempotency key, so the write can be submitted again.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Blocked {
    /// The room that caused the refusal.
    pub room: RoomKey,
    /// The cause.
    pub by: Obstacle,
}

/// Why the archive refused a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Obstacle {
    /// The write needs data that must be loaded first.
    Stub,
    /// The room's memory budget for state (`state_bytes`) has no space for the write until more
    /// state has moved to the archive.
    StateBudget,
    /// The room's memory budget for messages (`message_bytes`) has no space for the write until
    /// more messages have moved to the archive.
    MessageBudget,
    /// The size limit for archived data that applies to the room (`archive_bytes`) is used up.
    ArchiveBytes,
    /// The state of the commit's token subject already counts for more of the archive's size limit,
    /// `archive_bytes`, than is still free.
    ArchiveShare,
    /// The commit needs a room to be loaded from the archive, and its rooms together exceed half of
    /// their `state_bytes` budget.
    LoadBytes,
    /// The room's state does not fit into its memory budget (`state_bytes`). The room has no
    /// archive (`archive_bytes` is not set), so no state will move out of memory to make space.
    NoSpace,
    /// A member would store the first message of a new room, but the archive is nearly full. The
    /// last eighth of its size limit (`archive_bytes`) is reserved for the existing rooms.
    NewRoom,
    /// The commit's token subject would take more of the memory budget `state_bytes` than stays
    /// free.
    ///
    /// That counts either the subject's own entries, or the whole rooms that cannot be archived
    /// because the subject has ephemeral entries (ones that end with their session) in them.
    StateShare,
    /// The commit's token subject would keep too much of the budget `state_bytes` from being
    /// archived. A room must stay in memory while it has ephemeral entries (ones that end with
    /// their session).
    ///
    /// The budget is not full enough for the archiver to make space, so waiting would not help.
    Pins,
    /// The room's writes are paused while the archiver uploads its data, so that they cannot
    /// outdate the upload (A10 of docs/internals/archive.md). This occurs from log format 7 on.
    Held,
}

/// The stored data that a write reads or adds.
#[derive(Debug, Default)]
pub struct Footprint<'a> {
    commit: Option<&'a Commit>,
    published: &'a [Publication],
    /// The message of an `Operation::Send`, which a room member sends. The messages of a publish or
    /// a commit are in `published` instead.
    sent: Option<Sent<'a>>,
    changed: Option<Changed<'a>>,
}

/// A new message that a room stores.
#[derive(Clone, Copy, Debug)]
struct Sent<'a> {
    /// The username that decides which room retains the message: the recipient of a direct message,
    /// or else the sender.
    name: &'a Username,
    data: &'a Data,
}

/// A message that is edited, deleted or reacted to.
#[derive(Clone, Copy, Debug)]
struct Changed<'a> {
    room: &'a RoomName,
    revision: Revision,
    action: Action<'a>,
}

#[derive(Clone, Copy, Debug)]
enum Action<'a> {
    /// An edit, with its new data.
    Edit(&'a Data),
    /// A reaction, with the most bytes that it adds.
    React(usize),
    Delete,
}

/// The bytes that a write adds to the messages under one rule.
struct Added<'a> {
    rule: &'a Rule,
    /// The first room of the write that falls under `rule`. If the write is refused, the error
    /// names this room.
    key: &'a str,
    bytes: usize,
}

impl Obstacle {
    /// Whether the write should wait and be submitted again.
    #[must_use]
    pub const fn is_temporary(self) -> bool {
        matches!(
            self,
            Self::Stub | Self::StateBudget | Self::StateShare | Self::MessageBudget | Self::Held
        )
    }

    pub(super) const fn budget(kind: Kind) -> Self {
        match kind {
            Kind::State => Self::StateBudget,
            Kind::Messages => Self::MessageBudget,
        }
    }
}

impl Database {
    /// The objects that must be loaded from the archive's storage into memory before a write can
    /// apply.
    pub fn archived_for<'a>(&self, write: impl Into<Footprint<'a>>) -> Vec<Archived> {
        if !self.has_stubs() {
            return Vec::new();
        }
        write.into().commit.into_iter().flat_map(|it| self.archived_for_commit(it)).collect()
    }

    /// The segment and id of an archived message that the write changes. The message must first be
    /// [lifted](Archived::lift), that is copied into memory.
    pub fn needed_message<'a>(
        &self,
        write: impl Into<Footprint<'a>>,
    ) -> Option<(Archived, MessageId)> {
        self.unlifted(write.into().changed?)
    }

    fn unlifted(
        &self,
        Changed { room, revision, action }: Changed<'_>,
    ) -> Option<(Archived, MessageId)> {
        match action {
            Action::Delete => self.archived_deletable(room, revision),
            Action::Edit(_) | Action::React(_) => {
                Some((self.archived_message(room, revision)?, revision.into()))
            }
        }
    }

    /// Whether a write must wait until a room's state, or a message that the write changes, has
    /// been copied from the archive into memory.
    pub fn needs_archived<'a>(&self, write: impl Into<Footprint<'a>> + Copy) -> bool {
        !self.archived_for(write).is_empty() || self.needed_message(write).is_some()
    }

    fn archived_for_commit(&self, commit: &Commit) -> impl Iterator<Item = Archived> {
        rooms_of(commit).into_iter().filter_map(|room| {
            Some(Archived::new(room.into(), Kind::State, self.state().stub(room.as_str())?))
        })
    }

    /// The bytes of state that the commit's rooms already have in memory, counting only the rooms
    /// under the state budget of the room rule `owner`.
    ///
    /// The archiver could move those rooms to the archive while the commit's remaining rooms are
    /// loaded from it. Returns 0 if that budget has no archive, or if the log format `format` is
    /// older than 10, the first that counts these bytes.
    fn evictable_bytes(&self, commit: &Commit, owner: &Rule, format: Format) -> usize {
        if format < admission::FORMAT_10 || !owner.is_archived() {
            return 0;
        }

        let state = self.state();
        let rules = self.rules();
        let is_resident = |room: &&RoomName| {
            !state.is_archived(room)
                && rules.state_budget(rules.of_room(room)).0.prefix == owner.prefix
        };
        rooms_of(commit).into_iter().filter(is_resident).map(|room| state.room_bytes(room)).sum()
    }

    /// The number of rooms for which this write starts new data in memory: it changes state in a
    /// room with no state in memory, or stores a message in a room with no messages in memory.
    ///
    /// Only rooms with an archive (`archive_bytes`) count. The archiver must later upload an object
    /// for each.
    pub fn new_rooms<'a>(&self, write: impl Into<Footprint<'a>>) -> usize {
        if !self.rules().has_archive() {
            return 0;
        }
        let write = write.into();
        let changed = write.commit.into_iter().flat_map(|it| &it.changes).map(|(id, _)| &id.room);
        let state = changed.filter(|room| self.state().room_bytes(room) == 0).map(RoomKey::from);
        let messages = write.messages().filter(|(key, _)| !self.messages().has_in_memory(key));
        let rooms: BTreeSet<_> = state.chain(messages.map(|(key, _)| RoomKey::new(key))).collect();
        rooms.iter().filter(|room| self.rule_of(room).is_archived()).count()
    }

    /// Refuses a commit that reads or changes archived state, or that changes a room whose writes
    /// are paused for an upload.
    pub(in crate::directory) fn check_stubs(
        &self,
        commit: &Commit,
        at_ms: u64,
    ) -> Result<(), Blocked> {
        self.check_holds(commit.changes.iter().map(|(id, _)| (&id.room).into()), Kind::State)?;
        self.check_loads(commit, at_ms, self.format())
    }

    /// Whether a commit must be split, because its rooms are too large to be in memory together.
    ///
    /// This applies the newest log format's check, whatever the log's format is. An older format
    /// would not refuse such a commit, but let it wait forever.
    #[must_use]
    pub fn must_split(&self, commit: &Commit) -> bool {
        let verdict = self.check_loads(commit, 0, Format::NEWEST);
        verdict.is_err_and(|blocked| blocked.by == Obstacle::LoadBytes)
    }

    fn check_loads(&self, commit: &Commit, at_ms: u64, format: Format) -> Result<(), Blocked> {
        if !self.has_stubs() {
            return Ok(());
        }
        let needed: Vec<_> = self.archived_for_commit(commit).collect();
        let mut owners = Vec::<&Rule>::new();
        let mut budgets = Vec::new();
        let mut loads = Vec::new();
        for archived in &needed {
            let (owner, _) = self.rules().state_budget(self.rule_of(&archived.room));
            let budget =
                owners.iter().position(|it| it.prefix == owner.prefix).unwrap_or_else(|| {
                    owners.push(owner);
                    let resident = self.evictable_bytes(commit, owner, format);
                    budgets.push(LoadBudget { resident, ..self.load_budget(owner, Kind::State) });
                    owners.len() - 1
                });
            loads.push(Load {
                budget,
                bytes: archived.bytes(),
                has_started: archived.is_loading(),
            });
        }
        let state = self.state();
        let rules = self.rules();
        let subject = commit.subject.as_ref();
        let verdict = if format < admission::FORMAT_7 {
            format6::admit_loads(&loads, &budgets, |at| {
                Some(state.held_or_pinned(subject?, owners[at], rules, at_ms))
            })
        } else {
            format7::admit_loads(&loads, &budgets, |at| {
                let ids = commit
                    .conditions
                    .iter()
                    .map(|(id, _)| id)
                    .chain(commit.changes.iter().map(|(id, _)| id));
                let rooms = ids.map(|id| (&id.room, Growth::default()));
                state.kept(subject?, rooms, false, owners[at], rules)
            })
        };
        verdict.map_err(|(by, at)| Blocked { room: needed[at].room.clone(), by })
    }

    /// Refuses a write that changes an archived message, that changes a room whose writes are
    /// paused for an upload, or whose messages do not fit.
    pub(in crate::directory) fn check_messages<'a>(
        &self,
        write: impl Into<Footprint<'a>>,
    ) -> Result<(), Blocked> {
        if !self.uses_archive() {
            return Ok(());
        }
        let write = write.into();
        let rooms = write.messages().map(|(key, _)| RoomKey::new(key));
        self.check_holds(
            rooms.chain(write.changed.iter().map(|it| it.room.into())),
            Kind::Messages,
        )?;
        if let Some(changed @ Changed { room, revision, action }) = write.changed {
            if self.unlifted(changed).is_some() {
                return Err(Blocked { room: room.into(), by: Obstacle::Stub });
            }
            let added = match action {
                Action::Edit(new) => self.messages().find(room, revision).map_or(0, |old| {
                    new.as_str().len().saturating_sub(old.message.data.as_str().len())
                }),
                Action::React(bytes) => bytes,
                Action::Delete => 0,
            };
            let key = room.prefix();
            let in_memory = self.messages().timeline_bytes(key.as_str()).iter().sum();
            let needed = if self.format() < Segments::SINCE {
                in_memory
            } else {
                self.lifted_bytes(room, revision)
            };
            self.check_message_space(key.as_str(), added, needed)?;
        }
        let mut budgets: Vec<Added<'_>> = Vec::new();
        let is_member = write.sent.is_some() || write.commit.is_some_and(|it| it.subject.is_some());
        for (key, bytes) in write.messages() {
            let rule = self.rules().of_history(key);
            if is_member && self.is_closed_to_members(key, rule) {
                return Err(Blocked { room: RoomKey::new(key), by: Obstacle::NewRoom });
            }
            match budgets.iter_mut().find(|it| std::ptr::eq(it.rule, rule)) {
                Some(budget) => budget.bytes += bytes,
                None if rule.is_archived() => budgets.push(Added { rule, key, bytes }),
                None => {}
            }
        }
        budgets.into_iter().try_for_each(|it| self.check_message_space(it.key, it.bytes, 0))
    }

    /// The size of an archived message that was copied into memory for an edit or reaction, or 0
    /// for any other message.
    ///
    /// The copy must stay in memory until the change applies, so the check of the message budget
    /// allows for it. In log format 7 the result is always 0. In that format, a change that
    /// enlarges a message never applies if it does not fit into the budget together with the newest
    /// messages, which always stay in memory.
    fn lifted_bytes(&self, room: &RoomName, revision: Revision) -> usize {
        let messages = self.messages();
        let is_lifted = messages.patched(room.prefix().as_str(), revision).is_some();
        let is_counted = is_lifted && self.format() >= Reactions::EXTENDED;
        messages.find(room, revision).filter(|_| is_counted).map_or(0, |it| it.bytes())
    }

    /// Whether members may not store messages in the room `key`. That is so if the room has no
    /// messages yet, and its archive has reached the last eighth of the size limit `archive_bytes`.
    fn is_closed_to_members(&self, key: &str, rule: &Rule) -> bool {
        self.archive_fill(rule).is_some_and(|archive| !admission::admits_new_room(archive))
            && !self.messages().has_in_memory(key)
            && self.stubs_of(RoomKey::new(key), None).next().is_none()
    }

    /// Refuses a write if the `added` bytes do not fit into the message budget of the room `key`.
    /// `needed` is the size of the existing messages that must be in memory for the write.
    fn check_message_space(&self, key: &str, added: usize, needed: usize) -> Result<(), Blocked> {
        let rule = self.rules().of_history(key);
        let Some(archive) = self.archive_fill(rule) else { return Ok(()) };
        let fill = self.messages().fill(rule);
        match format6::admit_messages(MessageDemand { fill, archive, added, needed }) {
            Err(Obstacle::MessageBudget) if planted(Fault::ArchiveBudgetEvicts) => Ok(()),
            verdict => verdict.map_err(|by| Blocked { room: RoomKey::new(key), by }),
        }
    }

    /// Whether the memory budget has enough space to start loading this archived object.
    pub(super) fn has_space_for(&self, archived: &Archived) -> bool {
        let budget = self.load_budget(self.rule_of(&archived.room), archived.kind);
        // Once a rule's archive is turned off, its message budget evicts old messages, and so is
        // usually full. It must still admit a load, or a message that remains archived could not be
        // deleted.
        let evicts = archived.kind == Kind::Messages && !budget.is_archived;
        evicts || budget.has_space_for(archived.bytes())
    }

    fn load_budget(&self, rule: &Rule, kind: Kind) -> LoadBudget {
        LoadBudget { fill: self.fill(rule, kind), is_archived: rule.is_archived(), resident: 0 }
    }

    /// The bytes that the rooms under a room rule have archived, together with the rule's limit for
    /// them (`archive_bytes`). Returns `None` if the rule has no archive.
    pub(in crate::directory) fn archive_fill(&self, rule: &Rule) -> Option<Fill> {
        rule.archive_limit().map(|limit| Fill { used: self.archive_used(rule), limit })
    }

    pub(super) fn fill(&self, rule: &Rule, kind: Kind) -> Fill {
        match kind {
            Kind::State => self.state().fill(rule, self.rules()),
            Kind::Messages => self.messages().fill(rule),
        }
    }

    pub(super) fn rule_of(&self, room: &RoomKey) -> &Rule {
        self.rules().of_history(room.history())
    }
}

/// The rooms whose state a commit reads or changes.
fn rooms_of(commit: &Commit) -> BTreeSet<&RoomName> {
    let conditions = commit.conditions.iter().filter(|_| !planted(Fault::ConditionIgnoresStub));
    let ids = conditions.map(|(id, _)| id).chain(commit.changes.iter().map(|(id, _)| id));
    ids.map(|id| &id.room).collect()
}

impl<'a> Footprint<'a> {
    /// For each message of the write that a room would retain, the room's key (the prefix of its
    /// members' names) and the message's approximate size.
    fn messages(&self) -> impl Iterator<Item = (&'a str, usize)> + use<'a> {
        let published = self.published.iter();
        let published = published.filter(|it| it.user.is_none() && !it.options.transient);
        let published = published.map(|it| Sent { name: &it.username, data: &it.data });
        published.chain(self.sent).map(|Sent { name, data }| {
            let name = name.as_str();
            (room_of(name), StoredMessage::FIXED_BYTES + name.len() + data.as_str().len())
        })
    }

    fn changing(room: &'a RoomName, revision: Revision, action: Action<'a>) -> Self {
        Self { changed: Some(Changed { room, revision, action }), ..Self::default() }
    }
}

impl<'a> From<&'a [Publication]> for Footprint<'a> {
    fn from(published: &'a [Publication]) -> Self {
        Self { published, ..Self::default() }
    }
}

impl<'a> From<&'a Reaction> for Footprint<'a> {
    fn from(it: &'a Reaction) -> Self {
        Self::changing(&it.room, it.revision, Action::React(it.growth()))
    }
}

impl<'a> From<&'a Commit> for Footprint<'a> {
    fn from(commit: &'a Commit) -> Self {
        Self { commit: Some(commit), ..commit.messages[..].into() }
    }
}

impl<'a> From<Operation<'a>> for Footprint<'a> {
    #[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
    fn from(operation: Operation<'a>) -> Self {
        match operation {
            Operation::Send { username, to, data, options, .. } => {
                let sent =
                    (!options.transient).then(|| Sent { name: to.unwrap_or(username), data });
                Self { sent, ..Self::default() }
            }
            Operation::Publish { messages, .. } => messages.into(),
            Operation::Commit { commit, .. } => commit.into(),
            Operation::Edit { edit, .. } => {
                Self::changing(&edit.room, edit.revision, Action::Edit(&edit.data))
            }
            Operation::React { reaction, .. } => reaction.into(),
            Operation::Delete { room, revision, .. } => {
                Self::changing(room, revision, Action::Delete)
            }
            Operation::Connect { .. }
            | Operation::Disconnect { .. }
            | Operation::EndSession { .. }
            | Operation::Close
            | Operation::Sequence
            | Operation::DeleteForUser
            | Operation::Revoke
            | Operation::Restrict
            | Operation::SetWebhooks
            | Operation::AckWebhook
            | Operation::SkipWebhook
            | Operation::Import
            | Operation::Reserve
            | Operation::Erase
            | Operation::Archive(_) => Self::default(),
        }
    }
}

impl<'a> From<&'a Write> for Footprint<'a> {
    fn from(write: &'a Write) -> Self {
        write.operation().into()
    }
}

impl<'a> From<&'a Call> for Footprint<'a> {
    fn from(call: &'a Call) -> Self {
        call.operation().into()
    }
}
