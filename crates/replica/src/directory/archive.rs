//! The archive: room state and older messages that object storage holds in place of memory
//! (docs/internals/archive.md).
//!
//! The storage holds immutable *objects*, each with a room's whole state or with a *segment* (a run
//! of its messages). A *stub* is the replicated record of one object. Each cluster incarnation
//! writes to a *folder* of its own. A *sweep* deletes the objects that no stub names, and starts a
//! new *round*, a counter that is part of every object's name.
//!
//! This module owns the replicated folder and round, and the functions with which a server finds
//! the objects that a request needs. The stubs are kept beside the data that they replace, in
//! `state` and `messages`. The [archiver](crate::archiver) chooses the steps that change them.

mod erase;
mod faults;
mod holds;
mod locate;
mod object;
mod proof;
mod recovery;
mod rules;
mod step;
mod view;
mod weights;
mod writes;

use std::collections::BTreeMap;
use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use rollcall_shared::id::{Revision, RoomName};
use serde::{Deserialize, Serialize};

pub(crate) use super::admission::Fill;
pub use super::messages::NeededSegments;
use super::messages::StatePlace;
pub(crate) use super::messages::{Overlay, Timelines};
pub(crate) use super::segments::{Copied, Replacement, Rewrite, Segments};
pub(crate) use super::state::Movable;
pub use super::stubs::{Archived, Condition, Folder, Kind, ObjectId, RoomKey};
pub(crate) use super::stubs::{Key, Span, Stub};
pub use super::timeline::MessageId;
use super::timeline::Timeline::Direct;
use super::{Database, Directory, ERASURE, Scope};
use crate::command::Call;
use crate::fault::{Fault, planted};
use crate::{Format, Since};
pub(crate) use faults::FaultOp;
pub use faults::{Faults, Space};
pub(crate) use holds::Holds;
use object::Items;
pub use object::{Corrupt, Object};
pub(crate) use object::{Encoded, encode_messages};
pub use proof::{Probe, abandon_folder};
pub(crate) use proof::{Proof, ProofOp};
pub use recovery::{Recovered, Recovery, Search, Source};
pub(crate) use rules::Reports;
pub use rules::{
    ConfiguredRules, Derived, HeldRule, HoldCause, Limit, Loss, Lowered, Reduction, Reporter,
    RuleStep, ServerId, Setting, Target,
};
pub(crate) use step::Op;
pub use step::{SUSPENSION_MS, Step, suspend_sweeps};
pub(crate) use view::View;
pub(super) use weights::Weights;
pub use writes::{Blocked, Footprint, Obstacle};

/// The first log format that has an archive.
pub const SINCE: Format = Format(6);

/// The archive's replicated bookkeeping. The stubs, which describe the stored objects, are kept
/// with the rooms' state and messages instead.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Archive {
    pub(super) head: Arc<Head>,
    /// For each room whose archived data was recently loaded back into memory, when the load
    /// finished, in Unix milliseconds. The archiver leaves that data in memory for [`LOADED_MS`].
    pub(super) loaded: OrdMap<Key, u64>,
    loaded_by_time: OrdSet<Loaded>,
    pub(super) weights: Weights,
}

/// The time at which a room's archived data finished loading back into memory. The oldest sorts
/// first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Loaded {
    at_ms: u64,
    key: Key,
}

/// The archive's folder and counters. The field order is part of the stored format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Head {
    pub(crate) folder: Option<Folder>,
    /// Whether a restore has already put the backup's objects into `folder`. The next cluster
    /// incarnation then keeps that folder, instead of starting a new one.
    is_fresh: bool,
    /// The folders of earlier incarnations, oldest first.
    pub(crate) old_folders: Vec<Folder>,
    pub(crate) round: u32,
    round_at_ms: u64,
    backups: Vec<Backup>,
    /// The number of applied archive steps. Most steps take no revision, so only this counter shows
    /// that they have changed the state.
    pub(super) steps: u64,
    /// The newest canaries that this cluster has put into its folder while the log was in format 6,
    /// oldest first. A canary is an empty object that shows which cluster uses the folder.
    #[serde(rename = "claims")]
    canaries: Vec<ObjectId>,
    /// When a sweep (the archiver's cleanup of unreferenced objects) was last able to delete, in
    /// Unix milliseconds. Until then, it is when the folder was created.
    pub(crate) deleted_at_ms: u64,
    #[serde(with = "Since::<7>")]
    pub(crate) holds: Holds,
    #[serde(with = "Since::<7>")]
    pub(crate) proof: Arc<Proof>,
    #[serde(with = "Since::<7>")]
    pub(crate) faults: Faults,
    /// For each storage folder that the cluster stopped using because it was restored from a
    /// backup, when that backup was taken, in Unix milliseconds.
    ///
    /// In a backup file that `rollcall rescue` exported from a stopped server's disk, the current
    /// folder has a date too.
    #[serde(with = "Since::<9>")]
    backup_dates: BTreeMap<Folder, u64>,
}

/// A running backup. Until `until_ms`, no sweep starts, so the archived objects that the backup
/// reads are not deleted. The field order is part of the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Backup {
    id: u64,
    until_ms: u64,
}

/// A cursor into the list of archived objects that [`Database::archived`] returns: a room, a kind
/// of data, and the position among that room's objects.
#[derive(Clone, Copy)]
pub(super) struct StubPlace<'a> {
    pub(super) key: &'a Key,
    pub(super) position: usize,
}

/// A summary of the archive for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The folder of this cluster incarnation, once the archiver has created it.
    pub folder: Option<Folder>,
    /// The current round: a counter in the names of new objects, which increases with every sweep
    /// for unreferenced objects.
    pub round: u32,
    /// When the last sweep started, in Unix milliseconds, or 0.
    pub round_at_ms: u64,
    /// The number of archived objects that the replicated state refers to.
    pub objects: usize,
    /// The total stored size of the archived objects that the replicated state refers to.
    pub bytes: u64,
    /// The folders of earlier incarnations.
    pub old_folders: Vec<OldFolder>,
}

/// The folder of an earlier cluster incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OldFolder {
    /// The folder's name.
    pub folder: Folder,
    /// The number of objects in this old folder that the cluster still uses, and has yet to copy to
    /// its current folder.
    pub objects: usize,
    /// If the cluster stopped using this folder because it was restored from a backup, the time at
    /// which that backup was taken, in Unix milliseconds.
    pub backup_at_ms: Option<u64>,
}

impl Database {
    /// Whether a room rule has `archive_bytes`, or any room still has data in the archive.
    #[must_use]
    pub fn uses_archive(&self) -> bool {
        self.has_stubs() || self.rules().has_archive()
    }

    /// Whether any room has archived state or archived messages. A stub is the record of one
    /// archived object.
    const fn has_stubs(&self) -> bool {
        self.messages().has_stubs() || self.state().archived_totals().objects > 0
    }

    /// Whether this cluster incarnation has created a folder, which may hold unreferenced objects.
    #[must_use]
    pub fn has_archive_folder(&self) -> bool {
        self.archive.head.folder.is_some()
    }

    /// Whether loading this archived object back into memory cannot start now, because its budget
    /// is too full.
    #[must_use]
    pub fn blocks_load(&self, archived: &Archived) -> bool {
        let current = self.named(&archived.key(), archived.id());
        current.is_some_and(|it| !it.is_loading() && !self.has_space_for(&it))
    }

    /// A summary of the archive for operators. It is computed from running totals, so its cost does
    /// not grow with the number of archived objects.
    #[must_use]
    pub fn archive_status(&self) -> Status {
        let Head { folder, round, round_at_ms, ref old_folders, ref backup_dates, .. } =
            *self.archive.head;
        let totals = [self.state().archived_totals(), self.messages().archived_totals()];
        let count = |folder| totals.iter().map(|it| it.objects_in(folder)).sum();
        Status {
            folder,
            round,
            round_at_ms,
            objects: totals.iter().map(|it| it.objects).sum(),
            bytes: totals.iter().map(|it| it.size).sum(),
            old_folders: old_folders
                .iter()
                .map(|&folder| OldFolder {
                    folder,
                    objects: count(folder),
                    backup_at_ms: backup_dates.get(&folder).copied(),
                })
                .collect(),
        }
    }

    /// The stubs (records of archived objects) of all rooms, in room order. A room's state comes
    /// first, and then its message segments, oldest first.
    pub fn archived(&self) -> impl Iterator<Item = Archived> {
        self.archived_after(None)
    }

    pub(super) fn archived_after<'a>(
        &'a self,
        after: Option<StubPlace<'a>>,
    ) -> impl Iterator<Item = Archived> + use<'a> {
        let rooms = self.stubbed_rooms(after.map(|it| it.key));
        rooms.flat_map(move |room| self.stubs_of(room, after))
    }

    /// The rooms that have archived data, in order, starting at the room of `first` if given.
    fn stubbed_rooms(&self, first: Option<&Key>) -> impl Iterator<Item = RoomKey> + use<'_> {
        let start = first.map_or(Unbounded, |key| Included(key.room.history()));
        self.has_stubs().then(|| self.messages().stubbed_rooms(start)).into_iter().flatten()
    }

    /// The stubs (records of archived objects) of one room's state and messages.
    pub fn archived_room(&self, room: &RoomName) -> impl Iterator<Item = Archived> + use<'_> {
        self.stubs_of(room.into(), None)
    }

    pub(super) fn stubs_of(
        &self,
        room: RoomKey,
        after: Option<StubPlace<'_>>,
    ) -> impl Iterator<Item = Archived> + use<'_> {
        let after = after.filter(|it| it.key.room == room);
        let after_segment = after.filter(|it| it.key.kind == Kind::Messages);
        let start = after_segment.map_or(0, |it| it.position.saturating_add(1));
        let state = self.stub(&Key::new(room.clone(), Kind::State)).filter(|_| after.is_none());
        let segments = self.messages().segments(room.history()).iter().enumerate().skip(start);
        state.into_iter().chain(segments.map(move |(position, stub)| Archived {
            position,
            ..Archived::new(room.clone(), Kind::Messages, stub)
        }))
    }

    /// The stub (record of an archived object) of a room's state or, for messages, of the room's
    /// newest segment.
    fn stub(&self, key: &Key) -> Option<Archived> {
        self.stub_at(key, self.stubs(key).len().checked_sub(1)?)
    }

    /// The stub (record) of the archived object `id`, or `None` if the room no longer refers to
    /// that object.
    fn named(&self, key: &Key, id: ObjectId) -> Option<Archived> {
        self.stub_at(key, self.stubs(key).iter().rposition(|it| it.id == id)?)
    }

    fn stub_at(&self, key: &Key, position: usize) -> Option<Archived> {
        let stub = self.stubs(key).get(position)?;
        Some(Archived { position, ..Archived::new(key.room.clone(), key.kind, stub) })
    }

    fn stubs(&self, Key { room, kind }: &Key) -> &[Arc<Stub>] {
        match kind {
            Kind::State => self.state().stub(room.as_str()).map_or(&[], std::slice::from_ref),
            Kind::Messages => self.messages().segments(room.history()),
        }
    }

    /// Whether this state still refers to the archived object, which may have been replaced, loaded
    /// or discarded since `archived` was read.
    #[must_use]
    pub fn names(&self, archived: &Archived) -> bool {
        self.named(&archived.key(), archived.id()).is_some()
    }

    /// The bytes of a room's state and messages that are archived.
    #[must_use]
    pub fn archived_bytes(&self, room: &RoomName) -> usize {
        let room = room.into();
        self.archived_state_bytes(&room) + self.archived_message_bytes(&room)
    }

    /// The number of archived messages that have a *patch*: a version in memory, or a record of
    /// deletion, that overrides the archived one.
    #[must_use]
    pub fn patch_count(&self) -> usize {
        self.messages().patch_count()
    }

    /// Whether a message of this archived segment has been edited or deleted in memory, so that the
    /// archiver must rewrite (*fold*) the segment to include the change.
    #[must_use]
    pub fn needs_fold(&self, segment: &Archived) -> bool {
        self.messages().needs_fold(segment.room.history(), &segment.stub)
    }

    /// The record of the object in the archive storage that holds a room's state, if the state was
    /// moved there.
    ///
    /// A reader must first fetch that object and pass it to `Database::attach`, which makes its
    /// content visible. Otherwise the room would appear empty.
    #[must_use]
    pub fn archived_state(&self, room: &RoomName) -> Option<Archived> {
        let stub = self.state().stub(room.as_str()).filter(|_| !planted(Fault::StubReadsAsEmpty));
        let stub =
            stub.filter(|it| !(planted(Fault::PartialLoadVisible) && it.loaded.is_some()))?;
        Some(Archived::new(room.into(), Kind::State, stub))
    }

    /// The segments (objects in the archive storage) whose messages [`Database::messages_page`]
    /// needs for these arguments.
    ///
    /// The caller must first fetch each one and pass it to `Database::attach`, which makes its
    /// messages visible to reads.
    #[must_use]
    pub fn archived_for_page<'a>(
        &self,
        scope: impl Into<Scope<'a>>,
        before: Option<Revision>,
        limit: usize,
    ) -> Vec<Archived> {
        self.messages().archived_page(scope.into(), before, limit)
    }

    /// The segments (objects in the archive storage) whose messages
    /// [`Database::messages_page_after`] needs for these arguments.
    ///
    /// The caller must first fetch each one and pass it to `Database::attach`, which makes its
    /// messages visible to reads.
    #[must_use]
    pub fn archived_for_page_after<'a>(
        &self,
        scope: impl Into<Scope<'a>>,
        after: Revision,
        limit: usize,
    ) -> Vec<Archived> {
        self.messages().archived_page_after(scope.into(), after, limit)
    }

    /// The archived segment that may hold the public message with this revision. Returns `None` if
    /// memory has a *patch* for the message, which is a version that overrides the archived one.
    #[must_use]
    pub fn archived_message(&self, room: &RoomName, revision: Revision) -> Option<Archived> {
        self.unpatched(&room.into(), revision.into())
    }

    /// The next archived message that must be copied into memory before a deletion of this revision
    /// can apply, with the segment that may hold it.
    ///
    /// Without reading the segment, a server cannot tell whether the revision belongs to a public
    /// or a direct message. It therefore asks for the public message first, and for the direct one
    /// once the public one is known not to exist.
    #[must_use]
    pub fn archived_deletable(
        &self,
        room: &RoomName,
        revision: Revision,
    ) -> Option<(Archived, MessageId)> {
        let unpatched = |id| Some((self.unpatched(&room.into(), id)?, id));
        if self.format() < ERASURE {
            return unpatched(revision.into());
        }
        if self.deletable(room, revision).is_some() {
            return None;
        }
        unpatched(revision.into()).or_else(|| unpatched(MessageId::new(Direct, revision)))
    }

    fn unpatched(&self, room: &RoomKey, id: MessageId) -> Option<Archived> {
        let messages = self.messages();
        let position = messages.segments(room.history()).covering(id)?;
        let is_patched = messages.patched(room.history(), id).is_some();
        self.stub_at(&Key::new(room.clone(), Kind::Messages), position).filter(|_| !is_patched)
    }

    /// Makes an object that was fetched from the archive visible to reads of this clone of the
    /// state. Returns false if the state does not refer to the object.
    pub fn attach(&mut self, object: &Arc<Object>) -> bool {
        let Some(archived) = self.named(object.key(), object.id()) else { return false };
        match archived.kind {
            Kind::State => self.state_mut().0.attach(object),
            Kind::Messages => {
                let key = archived.room.history();
                let mut overlay = self.messages().overlay(key, &archived.stub);
                if planted(Fault::PatchIgnored) {
                    overlay = Overlay::default();
                }
                let retained = object.retained(&archived.stub, &overlay);
                self.change_messages(|it| it.attach(key, object.id(), retained));
            }
        }
        true
    }

    /// The log writes (calls) that bring the archived `object` back into memory, in order, without
    /// the parts that are already loaded.
    ///
    /// Only a room's state or its newest object of messages can be loaded. For any other object,
    /// the list is empty.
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

    /// Adds a stub (the record of an archived object) from a snapshot. Returns false, and adds
    /// nothing, if the stub is empty or cannot be at this position.
    pub(super) fn restore_stub(&mut self, key: &Key, position: usize, stub: Stub) -> bool {
        let is_valid = !stub.is_empty()
            && position == self.stubs(key).len()
            && (key.kind == Kind::Messages || position == 0 && key.room.name().is_some());
        if is_valid {
            self.set_stub(key, position, stub);
        }
        is_valid
    }

    /// Replaces the room's stub (record of an archived object) at `position`, or appends one. Once
    /// a room's state has a stub, reads no longer see its entries in memory.
    fn set_stub(&mut self, key: &Key, position: usize, stub: Stub) {
        let room = &key.room;
        let range = position..self.stubs(key).len().min(position + 1);
        if key.kind == Kind::Messages {
            return self.change_messages(|it| it.splice_stubs(room.history(), range, [stub]));
        }
        let name = room.name().expect("a room with state has a name");
        let before = self.archived_state_bytes(room);
        let (state, rules) = self.state_mut();
        state.set_stub(&name, stub, rules);
        self.note_moved_state(room, before, Some(StatePlace::Archive));
    }

    /// Records that a room's state is now in `place` (memory or the archive, or `None` if it was
    /// removed), and updates how much of `archive_bytes` the room uses.
    ///
    /// `archived` is the size of the room's archived state before the move.
    fn note_moved_state(&mut self, room: &RoomKey, archived: usize, place: Option<StatePlace>) {
        self.change_messages(|messages| messages.mark_state(room.history(), place));
        self.resize_archived_state(room, archived);
    }
}

impl Directory {
    /// Changes every reference to an archived object so that it points into the storage folder
    /// `folder`, and keeps the rest of the object's name.
    ///
    /// A restore puts a backup's objects there, for the restored cluster to use.
    #[must_use]
    pub fn into_folder(mut self, folder: Folder) -> Self {
        for archived in self.database.clone().archived() {
            let id = archived.id().in_folder(folder);
            self.database.set_stub(&archived.key(), archived.position, archived.stub.copied_to(id));
        }
        let head = Arc::make_mut(&mut self.database.archive.head);
        head.leave_folder();
        head.folder = Some(folder);
        head.is_fresh = true;
        self
    }

    /// Prepares a backup that was taken at `at_ms` for a restore.
    ///
    /// The restored cluster does not write to the original cluster's archive folder. This records
    /// `at_ms` for that folder, because the restored cluster lacks whatever was written there
    /// later.
    #[must_use]
    pub fn taken_at(mut self, at_ms: u64) -> Self {
        let has_objects = self.database.archive_status().objects > 0;
        let head = Arc::make_mut(&mut self.database.archive.head);
        head.backup_dates
            .retain(|folder, _| head.old_folders.contains(folder) || head.folder == Some(*folder));
        let left = if head.is_fresh {
            head.old_folders.last().copied()
        } else {
            // A backup file that refers to archived objects without containing them was exported
            // from a stopped server's disk by `rollcall rescue`. Its state can be much older than
            // the file, so `at_ms` is not recorded as the date of its storage folder.
            head.folder.filter(|_| !has_objects)
        };
        // If an earlier restore has already dated the folder, keep that date. A second restore does
        // not bring back the data that the first one lacked.
        if let Some(folder) = left {
            head.backup_dates.entry(folder).or_insert(at_ms);
        }
        self
    }

    /// Records how recent a state is that `rollcall rescue` exported from a stopped server's disk.
    ///
    /// The state's archive folder is dated with the time of the last call (a write outside any
    /// session) in that server's log. A restore prefers this date to that of the exported file.
    ///
    /// Every periodic backup logs a call, for a storage test, after it has copied the state. The
    /// exported state therefore includes the data of exactly the backups up to the recorded date.
    #[must_use]
    pub fn rescued_at(self, last_call_ms: Option<u64>) -> Self {
        let format = self.format();
        let at_ms = last_call_ms.unwrap_or(self.database.archive.head.round_at_ms);
        let mut dated = self.taken_at(at_ms);
        dated.database.archive.limit_to(format);
        dated
    }
}

impl Archive {
    /// Drops the backup times that [`Directory::taken_at`] has recorded for the archive's folders,
    /// if the log format `format` is too old to store them.
    pub(super) fn limit_to(&mut self, format: Format) {
        if format < Format(9) {
            Arc::make_mut(&mut self.head).backup_dates.clear();
        }
    }

    /// Resets the archive for a new cluster incarnation, and leaves the earlier one's folder.
    ///
    /// The earlier incarnation may still be running. If both used one folder, each would delete the
    /// other's objects as unreferenced.
    pub(super) fn restart(&mut self) {
        let head = Arc::make_mut(&mut self.head);
        head.backups.clear();
        head.holds = Holds::default();
        head.faults = Faults::default();
        if !std::mem::take(&mut head.is_fresh) && !planted(Fault::ForeignFolderSwept) {
            head.leave_folder();
        }
    }

    /// Records when a room's archived data was loaded into memory, and drops up to two records that
    /// are older than `LOADED_MS`.
    fn note_load(&mut self, key: Key, at_ms: u64) {
        for _ in 0..2 {
            let is_old = |it: &&Loaded| it.at_ms.saturating_add(LOADED_MS) <= at_ms;
            let Some(oldest) = self.loaded_by_time.get_min().filter(is_old).cloned() else { break };
            self.loaded_by_time.remove(&oldest);
            self.loaded.remove(&oldest.key);
        }
        self.insert_load(key, at_ms);
    }

    pub(super) fn insert_load(&mut self, key: Key, at_ms: u64) {
        if let Some(before) = self.loaded.insert(key.clone(), at_ms) {
            self.loaded_by_time.remove(&Loaded { at_ms: before, key: key.clone() });
        }
        self.loaded_by_time.insert(Loaded { at_ms, key });
    }

    pub(super) fn loads_after(&self, after: Option<&Key>) -> impl Iterator<Item = (&Key, &u64)> {
        let start: Bound<Key> = after.cloned().map_or(Unbounded, Excluded);
        self.loaded.range((start, Unbounded))
    }

    fn was_just_loaded(&self, key: &Key, now_ms: u64) -> bool {
        self.loaded.get(key).is_some_and(|at_ms| now_ms.abs_diff(*at_ms) < LOADED_MS)
    }
}

impl Head {
    fn leave_folder(&mut self) {
        self.canaries.clear();
        self.proof = Arc::default();
        self.old_folders.extend(self.folder.take());
        self.old_folders.drain(..self.old_folders.len().saturating_sub(OLD_FOLDERS));
    }

    /// Whether the state may start to refer to this uploaded object, which must be of the current
    /// folder and round (A3).
    ///
    /// A sweep starts a new round, and deletes unreferenced objects of earlier rounds. Accepting
    /// one of those could leave the state referring to a deleted object.
    fn accepts(&self, id: ObjectId) -> bool {
        self.folder == Some(id.folder)
            && (self.round == id.round || planted(Fault::ClosedRoundAccepted))
    }

    /// Whether this object shows that a copy of the cluster writes to the same archive folder (A8).
    ///
    /// That is so if the object's name has a round (sweep number) that this cluster has not
    /// reached, or if it is a canary (an empty test object) that this cluster's log does not know.
    pub(crate) fn is_foreign(&self, id: ObjectId) -> bool {
        let is_forgotten = self.canaries.len() == CANARIES && id.round < self.canaries[0].round;
        let is_known = || is_forgotten || self.canaries.contains(&id) || self.proof.knows(id);
        self.folder == Some(id.folder) && (id.round > self.round || id.is_canary() && !is_known())
    }

    /// The id of a running backup that suspends sweeps (the deletion of unreferenced objects) until
    /// after `time_ms`, if there is one.
    ///
    /// The archiver uses this to find and shorten a suspension that a wrong clock has dated. If a
    /// clock was a year ahead, no object would otherwise be deleted for a year.
    pub(crate) fn backup_beyond(&self, time_ms: u64) -> Option<u64> {
        self.backups.iter().find(|backup| time_ms < backup.until_ms).map(|backup| backup.id)
    }

    pub(crate) fn is_suspended(&self, now_ms: u64) -> bool {
        self.backups.iter().any(|backup| now_ms < backup.until_ms)
            && !planted(Fault::SweepDuringBackup)
    }
}

fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}

/// How long loaded data stays in memory, so that the write that waits for it can be retried.
const LOADED_MS: u64 = 10_000;
/// The most state entries or messages that one log entry carries when archived data is loaded back
/// into memory.
const PART_ITEMS: usize = 1000;
/// The maximum number of earlier folders that the archive status lists.
const OLD_FOLDERS: usize = 64;
/// The number of canaries (empty objects that show which cluster uses a folder) that a log in
/// format 6 remembers. Changing it requires a new log format.
const CANARIES: usize = 16;
