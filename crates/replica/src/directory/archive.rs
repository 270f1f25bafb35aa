//! The archive: room state and older messages that object storage holds in place of memory (docs/internals/archive.md).
//!
//! This module owns the replicated folder and round, and the functions with which a server finds the objects that a
//! request needs. The stubs are kept beside the data that they replace, in `state` and `messages`. The
//! [archiver](crate::archiver) chooses the steps that change them.

mod faults;
mod holds;
mod object;
mod proof;
mod recovery;
mod rules;
mod step;
mod stub;
mod view;
mod weights;
mod writes;

use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use rollcall_shared::id::{Revision, RoomName};
use serde::{Deserialize, Serialize};

pub(crate) use super::admission::Fill;
use super::messages::StatePlace;
pub(crate) use super::state::Movable;
use super::{Database, Directory, Scope};
use crate::command::Call;
use crate::fault::{Fault, planted};
use crate::{Format, Since};
pub(crate) use faults::FaultOp;
pub use faults::Faults;
pub(crate) use holds::Holds;
use object::Items;
pub use object::{Corrupt, Object};
pub(crate) use object::{Timelines, encode_messages};
pub use proof::Probe;
pub(crate) use proof::{Proof, ProofOp};
pub use recovery::{Recovered, Recovery, Search, Source};
pub use rules::{ConfiguredRules, HeldRule, HoldCause, Limit, Lowered};
pub(crate) use step::{Op, Rewrite};
pub use step::{Step, suspend_sweeps};
pub(super) use stub::Totals;
pub use stub::{Archived, Folder, Kind, ObjectId, RoomKey};
pub(crate) use stub::{Key, Span, Stub};
pub(crate) use view::View;
pub(super) use weights::Weights;
pub use writes::{Blocked, Footprint, Obstacle};

/// The first log format that has an archive.
pub const SINCE: Format = Format(6);

/// The replicated state of the archive, besides the stubs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Archive {
    pub(super) head: Arc<Head>,
    /// When each recently loaded object became visible, in Unix milliseconds.
    pub(super) loaded: OrdMap<Key, u64>,
    loaded_by_time: OrdSet<(u64, Key)>,
    pub(super) weights: Weights,
}

/// The archive's folder and counters. The field order is part of the stored format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Head {
    pub(crate) folder: Option<Folder>,
    /// Whether a restore filled the folder for the next cluster incarnation.
    is_fresh: bool,
    /// The folders of earlier incarnations, oldest first.
    pub(crate) old_folders: Vec<Folder>,
    pub(crate) round: u32,
    round_at_ms: u64,
    /// The id of each running backup, and until when it suspends sweeps.
    backups: Vec<(u64, u64)>,
    /// The number of applied steps. They take no revision, so only this reveals them.
    pub(super) steps: u64,
    /// The newest claims that this log has made in the folder in format 6, oldest first.
    claims: Vec<ObjectId>,
    /// When a sweep was last able to delete, or else the folder was created, in Unix milliseconds.
    pub(crate) deleted_at_ms: u64,
    #[serde(with = "Since::<7>")]
    pub(crate) holds: Holds,
    #[serde(with = "Since::<7>")]
    pub(crate) proof: Arc<Proof>,
    #[serde(with = "Since::<7>")]
    pub(crate) faults: Faults,
}

/// A summary of the archive for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The folder of this cluster incarnation, once the archiver has created it.
    pub folder: Option<Folder>,
    /// The current round.
    pub round: u32,
    /// When the last sweep started, in Unix milliseconds, or 0.
    pub round_at_ms: u64,
    /// The number of objects that stubs name.
    pub objects: usize,
    /// The stored size of those objects.
    pub bytes: u64,
    /// The folders of earlier incarnations, each with the number of objects that are still to be copied from it.
    pub old_folders: Vec<(Folder, usize)>,
}

impl Database {
    /// Whether a rule has `archive_bytes`, or objects remain.
    #[must_use]
    pub fn uses_archive(&self) -> bool {
        self.has_stubs() || self.rules().has_archive()
    }

    /// Whether any room has a stub of either kind.
    const fn has_stubs(&self) -> bool {
        self.messages().has_stubs() || self.state().archived_totals().objects > 0
    }

    /// Whether this cluster incarnation has created a folder, which may hold unreferenced objects.
    #[must_use]
    pub fn has_archive_folder(&self) -> bool {
        self.archive.head.folder.is_some()
    }

    /// Whether a full budget would refuse the first part of this object's load.
    #[must_use]
    pub fn blocks_load(&self, archived: &Archived) -> bool {
        let current = self.stub(&archived.key()).filter(|it| it.id() == archived.id());
        current.is_some_and(|it| !it.is_loading() && !self.has_space_for(&it))
    }

    /// A summary of the archive. This visits no stubs.
    #[must_use]
    pub fn archive_status(&self) -> Status {
        let Head { folder, round, round_at_ms, ref old_folders, .. } = *self.archive.head;
        let totals = [self.state().archived_totals(), self.messages().archived_totals()];
        let count = |folder| totals.iter().map(|it| it.objects_in(folder)).sum();
        Status {
            folder,
            round,
            round_at_ms,
            objects: totals.iter().map(|it| it.objects).sum(),
            bytes: totals.iter().map(|it| it.size).sum(),
            old_folders: old_folders.iter().map(|it| (*it, count(*it))).collect(),
        }
    }

    /// Every stub, in the order of the rooms.
    pub fn archived(&self) -> impl Iterator<Item = Archived> {
        self.archived_after(None)
    }

    pub(super) fn archived_after(
        &self,
        after: Option<&Key>,
    ) -> impl Iterator<Item = Archived> + use<'_> {
        let start = after.map_or(Unbounded, |(room, _)| Included(room.history()));
        let rooms = self.has_stubs().then(|| self.messages().stubbed_rooms(start));
        let after = after.cloned();
        let stubs = rooms.into_iter().flatten().flat_map(|room| self.stubs_of(room));
        stubs.filter(move |it| after.as_ref().is_none_or(|after| it.key() > *after))
    }

    /// The stubs of one room.
    pub fn archived_room(&self, room: &RoomName) -> impl Iterator<Item = Archived> + use<'_> {
        self.stubs_of(room.into())
    }

    fn stubs_of(&self, room: RoomKey) -> impl Iterator<Item = Archived> {
        let kinds = [Kind::State, Kind::Messages].into_iter();
        kinds.filter_map(move |kind| self.stub(&(room.clone(), kind)))
    }

    fn stub(&self, (room, kind): &Key) -> Option<Archived> {
        let stub = match kind {
            Kind::State => self.state().stub(room.as_str()),
            Kind::Messages => self.messages().stub(room.history()),
        };
        Some(Archived::new(room.clone(), *kind, stub?))
    }

    /// The bytes of a room's state and messages that are archived.
    #[must_use]
    pub fn archived_bytes(&self, room: &RoomName) -> usize {
        self.archived_room(room).map(|it| it.bytes()).sum()
    }

    /// The object that a read of a room's state needs. Without it, the room reads as empty.
    #[must_use]
    pub fn archived_state(&self, room: &RoomName) -> Option<Archived> {
        let stub = self.state().stub(room.as_str()).filter(|_| !planted(Fault::StubReadsAsEmpty));
        let stub =
            stub.filter(|it| !(planted(Fault::PartialLoadVisible) && it.loaded.is_some()))?;
        Some(Archived::new(room.into(), Kind::State, stub))
    }

    /// The object that [`Database::messages_page`] needs, unless memory holds the whole page.
    #[must_use]
    pub fn archived_for_page<'a>(
        &self,
        scope: impl Into<Scope<'a>>,
        before: Option<Revision>,
        limit: usize,
    ) -> Option<Archived> {
        let Scope::Room(room) = scope.into() else { return None };
        let archived = self.stub(&(room.into(), Kind::Messages))?;
        let is_needed = archived.stub.has_public_before(before)
            && self.messages().page(room, before).nth(limit).is_none();
        is_needed.then_some(archived)
    }

    /// The object that may hold the message with this revision.
    #[must_use]
    pub fn archived_message(&self, room: &RoomName, revision: Revision) -> Option<Archived> {
        let archived = self.stub(&(room.into(), Kind::Messages))?;
        let Stub { first, spans: [public, _], .. } = *archived.stub;
        (first..=public.last).contains(&revision).then_some(archived).filter(|_| public.items > 0)
    }

    /// Makes the reads of this clone include a fetched object. Returns false if no stub names the object.
    pub fn attach(&mut self, object: &Arc<Object>) -> bool {
        let is_named = self.stub(object.key()).is_some_and(|it| it.id() == object.id());
        match object.key().1 {
            Kind::State if is_named => self.state_mut().0.attach(object),
            Kind::Messages if is_named => self.change_messages(|it| it.attach(object)),
            _ => {}
        }
        is_named
    }

    /// The calls that load the rest of `object` into memory, in order. There are none if no stub names it.
    pub fn load_calls(&self, object: &Arc<Object>) -> impl Iterator<Item = Call> + Send + use<> {
        self.load_calls_of(object, PART_ITEMS)
    }

    /// Like [`Database::load_calls`], with at most `items` items in a part.
    pub fn load_calls_of(
        &self,
        object: &Arc<Object>,
        items: usize,
    ) -> impl Iterator<Item = Call> + Send + use<> {
        let archived = self.stub(object.key()).filter(|it| it.id() == object.id());
        let from = archived.map(|it| it.stub.loaded.unwrap_or(0));
        step::load_calls(Arc::clone(object), from, items.clamp(1, PART_ITEMS))
    }

    /// Adds a stub from a snapshot. Returns whether it is valid.
    pub(super) fn restore_stub(&mut self, key: &Key, stub: Stub) -> bool {
        let is_valid = !stub.is_empty() && (key.1 == Kind::Messages || key.0.name().is_some());
        if is_valid {
            self.set_stub(key, stub);
        }
        is_valid
    }

    /// Adds or replaces a stub. A room's first state stub hides its entries.
    fn set_stub(&mut self, (room, kind): &Key, stub: Stub) {
        if *kind == Kind::Messages {
            return self.change_messages(|it| it.set_stub(room.history(), Some(stub)));
        }
        let name = room.name().expect("a room with state has a name");
        let before = self.archived_state_bytes(room);
        let (state, rules) = self.state_mut();
        state.set_stub(&name, stub, rules);
        self.note_moved_state(room, before, Some(StatePlace::Archive));
    }

    /// Updates a room's record and weight after its state, of which `archived` bytes had a stub, has moved to `place`.
    fn note_moved_state(&mut self, room: &RoomKey, archived: usize, place: Option<StatePlace>) {
        self.change_messages(|messages| messages.mark_state(room.history(), place));
        self.resize_archived_state(room, archived);
    }
}

impl Directory {
    /// Points every stub at the same name in `folder`, which a restore fills for the next cluster incarnation.
    #[must_use]
    pub fn into_folder(mut self, folder: Folder) -> Self {
        for archived in self.database.clone().archived() {
            let id = archived.id().in_folder(folder);
            self.database.set_stub(&archived.key(), archived.stub.copied_to(id));
        }
        let head = Arc::make_mut(&mut self.database.archive.head);
        head.leave_folder();
        (head.folder, head.is_fresh) = (Some(folder), true);
        self
    }
}

impl Archive {
    /// Starts a new cluster incarnation. The earlier one may still be running, so its folder must not be swept.
    pub(super) fn restart(&mut self) {
        let head = Arc::make_mut(&mut self.head);
        head.backups.clear();
        head.holds = Holds::default();
        head.faults = Faults::default();
        if !std::mem::take(&mut head.is_fresh) && !planted(Fault::ForeignFolderSwept) {
            head.leave_folder();
        }
    }

    /// Records that an object was loaded, and drops a few records that no longer matter.
    fn note_load(&mut self, key: Key, at_ms: u64) {
        for _ in 0..2 {
            let is_old = |it: &&(u64, Key)| it.0.saturating_add(LOADED_MS) <= at_ms;
            let Some(oldest) = self.loaded_by_time.get_min().filter(is_old).cloned() else { break };
            self.loaded_by_time.remove(&oldest);
            self.loaded.remove(&oldest.1);
        }
        self.insert_load(key, at_ms);
    }

    pub(super) fn insert_load(&mut self, key: Key, at_ms: u64) {
        if let Some(before) = self.loaded.insert(key.clone(), at_ms) {
            self.loaded_by_time.remove(&(before, key.clone()));
        }
        self.loaded_by_time.insert((at_ms, key));
    }

    pub(super) fn loads_after(&self, after: Option<&Key>) -> impl Iterator<Item = (&Key, &u64)> {
        let start: Bound<Key> = after.cloned().map_or(Unbounded, Excluded);
        self.loaded.range((start, Unbounded))
    }

    fn was_just_loaded(&self, key: &Key, now_ms: u64) -> bool {
        self.loaded.get(key).is_some_and(|at_ms| now_ms < at_ms.saturating_add(LOADED_MS))
    }
}

impl Head {
    fn leave_folder(&mut self) {
        self.claims.clear();
        self.proof = Arc::default();
        self.old_folders.extend(self.folder.take());
        self.old_folders.drain(..self.old_folders.len().saturating_sub(OLD_FOLDERS));
    }

    /// Whether a stub may start to name this object (A3).
    fn accepts(&self, id: ObjectId) -> bool {
        self.folder == Some(id.folder)
            && (self.round == id.round || planted(Fault::ClosedRoundAccepted))
    }

    /// Whether only a copy of this cluster can have written this object (A8).
    pub(crate) fn is_foreign(&self, id: ObjectId) -> bool {
        let is_forgotten = self.claims.len() == CLAIMS && id.round < self.claims[0].round;
        let is_known = || is_forgotten || self.claims.contains(&id) || self.proof.knows(id);
        self.folder == Some(id.folder) && (id.round > self.round || id.is_claim() && !is_known())
    }

    pub(crate) fn is_suspended(&self, now_ms: u64) -> bool {
        self.backups.iter().any(|(_, until_ms)| now_ms < *until_ms)
            && !planted(Fault::SweepDuringBackup)
    }
}

fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}

/// How long loaded data stays in memory, so that the write that waits for it can be retried.
const LOADED_MS: u64 = 10_000;
/// The most items in one part of a load.
const PART_ITEMS: usize = 1000;
/// The maximum number of earlier folders that the archive status lists.
const OLD_FOLDERS: usize = 64;
/// The number of claims that the log remembers. Changing it requires a new log format.
const CLAIMS: usize = 16;
/// The most items of a room that one log command removes from memory. Changing it requires a new log format.
pub(super) const REMOVED_AT_ONCE: usize = 4096;
