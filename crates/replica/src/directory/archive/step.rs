//! The *steps* (log entries) that change the archive, and the code that applies them.
//!
//! Each step carries the conditions under which it was planned, and changes nothing if they no
//! longer hold, so a late or duplicate step is harmless. Steps do not advance the cluster's
//! revision, except those that discard a room's lost state or replace it by a rebuilt one.
//!
//! The order of variants and fields is part of the stored format.

use std::sync::Arc;

use rollcall_shared::id::{Device, Revision};
use serde::{Deserialize, Serialize};

use super::recovery::Adoption;
use super::{
    Archived, Backup, Blocked, CANARIES, FaultOp, Folder, Head, Items, Key, Kind, MessageId,
    Object, ObjectId, Obstacle, PART_ITEMS, ProofOp, Replacement, Rewrite, RoomKey, Segments, Stub,
    require,
};
use crate::command::{Call, Called};
use crate::directory::admission::format7;
use crate::directory::messages::{Lift, StatePlace};
use crate::directory::{Change, Database, Directory, Edges, Effect, Event, MessageItem};
use crate::fault::{Fault, planted};
use crate::format::OnlySince;

/// A change to the archive, as [`Call::Archive`] carries it. Its result is [`Called::Done`],
/// [`Called::Conflict`] if it is outdated, or [`Called::Blocked`] if it should be repeated later.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Step(pub(in crate::directory) Arc<Op>);

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Op {
    /// Sets the storage folder to which this cluster incarnation writes. The archiver has already
    /// stored the marker object that identifies the folder.
    Folder(Folder),
    /// Starts the next round, if the folder and round are still these. The round is a counter in
    /// the names of new objects, which every sweep for unreferenced objects advances.
    Round(Folder, u32),
    Suspend {
        backup: u64,
        for_ms: u64,
    },
    /// Replaces a room's state in memory by a stub, the record of its uploaded object. The step
    /// applies only if the state has not changed since the revision in the stub.
    State(RoomKey, Stub),
    /// Replaces the archived object that holds all of a room's archived messages. This step occurs
    /// only in log format 6, which stored them in a single object.
    Messages(Box<Rewrite>),
    /// Brings one part of an archived object back into memory: its state entries or messages from
    /// position `from` on.
    Load {
        key: Key,
        id: ObjectId,
        from: u32,
        items: Items,
        is_last: bool,
    },
    /// Makes a room refer to the object `to`, which is a copy of its archived object `from` in the
    /// current folder.
    Move {
        key: Key,
        from: ObjectId,
        to: ObjectId,
    },
    /// Gives up the data of a lost object, by removing the room's reference to it.
    Discard(Key, ObjectId),
    /// In log format 6, records a canary before it is stored. A canary is an empty object that
    /// shows which cluster uses the storage folder. Each sweep for unreferenced objects stores one,
    /// and `deletes` is whether that sweep may delete objects.
    #[serde(rename = "Claim")]
    Canary {
        id: ObjectId,
        deletes: bool,
    },
    /// Confirms that a copy of the cluster has written this object to the cluster's storage folder.
    ///
    /// The check runs when this log entry is applied, and not in the archiver. The archiver of a
    /// former leader has outdated state, and would mistake its successor's objects for a copy's.
    Foreign(ObjectId),
    /// Stops using the current folder, because this object in it was written by a copy of the
    /// cluster.
    Leave(ObjectId),
    /// Pauses the writes to a room's state or messages until their upload is recorded in the log,
    /// so that no write can outdate the upload (rule A10 of docs/internals/archive.md).
    Hold(#[serde(with = "OnlySince::<7>")] RoomKey, Kind),
    /// Makes a room refer to a rebuilt object instead of a lost one.
    Adopt(#[serde(with = "OnlySince::<7>")] Box<Adoption>),
    Proof(#[serde(with = "OnlySince::<7>")] ProofOp),
    Fault(#[serde(with = "OnlySince::<7>")] FaultOp),
    Segments(#[serde(with = "OnlySince::<7>")] Box<Replacement>),
    Lift(#[serde(with = "OnlySince::<7>")] Box<Lift>),
    /// Drops the copies of a room's archived messages that were brought into memory (*lifted*) for
    /// a write, but that no write has changed.
    DropLifted(#[serde(with = "OnlySince::<7>")] RoomKey),
    /// Ends, at an operator's request, the waiting time before lowered retention limits apply. It
    /// affects only the limits that had already been announced when `Database::reductions_version`
    /// returned this number.
    EndDelay(#[serde(with = "OnlySince::<9>")] u64),
}

/// The call that keeps sweeps, which delete unreferenced objects, from starting for `for_ms` while
/// a backup runs.
///
/// It replaces that backup's earlier calls, so 0 ends the suspension. Its result is
/// [`Called::Full`] while too many backups run.
#[must_use]
pub fn suspend_sweeps(backup: u64, for_ms: u64) -> Call {
    Op::Suspend { backup, for_ms }.into()
}

impl Archived {
    /// The call that removes the room's reference to this archived object, and so gives up the
    /// object's data.
    #[must_use]
    pub fn discard(&self) -> Call {
        Op::Discard(self.key(), self.id()).into()
    }

    /// The call that copies the archived message `id` into memory, so that a write can change it.
    /// `object` is the fetched content of this segment (archived object with messages).
    #[must_use]
    pub fn lift(&self, object: &Object, id: impl Into<MessageId>) -> Call {
        let id = id.into();
        let room = self.room.clone();
        let message = object.message(id).map(MessageItem::new);
        Op::Lift(Box::new(Lift { room, segment: self.id(), id, message })).into()
    }

    /// The calls that load the rest of this stub's `object` into memory, in order.
    pub(crate) fn load_calls(&self, object: Arc<Object>) -> impl Iterator<Item = Call> {
        load_calls(object, Some(self.stub.loaded.unwrap_or(0)), PART_ITEMS)
    }
}

impl From<Op> for Call {
    fn from(op: Op) -> Self {
        Self::Archive(Step(Arc::new(op)))
    }
}

#[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
impl Step {
    /// Whether this log step carries archived state entries or messages back into memory, and so
    /// can be as large as a client's write.
    pub(crate) fn is_load(&self) -> bool {
        match *self.0 {
            Op::Load { .. } | Op::Lift(_) => true,
            Op::Folder(_)
            | Op::Round(..)
            | Op::Suspend { .. }
            | Op::State(..)
            | Op::Messages(_)
            | Op::Move { .. }
            | Op::Discard(..)
            | Op::Canary { .. }
            | Op::Foreign(_)
            | Op::Leave(_)
            | Op::Hold(..)
            | Op::Adopt(_)
            | Op::Proof(_)
            | Op::Fault(_)
            | Op::Segments(_)
            | Op::EndDelay(_)
            | Op::DropLifted(_) => false,
        }
    }

    /// Whether the step carries or removes messages or state values, which an erasure must later
    /// remove from the servers' disks.
    pub(crate) fn needs_erasure(&self) -> bool {
        match *self.0 {
            Op::State(..)
            | Op::Messages(_)
            | Op::Load { .. }
            | Op::Discard(..)
            | Op::Adopt(_)
            | Op::Segments(_)
            | Op::Lift(_) => true,
            Op::Folder(_)
            | Op::Round(..)
            | Op::Suspend { .. }
            | Op::Move { .. }
            | Op::Canary { .. }
            | Op::Foreign(_)
            | Op::Leave(_)
            | Op::Hold(..)
            | Op::Proof(_)
            | Op::Fault(_)
            | Op::EndDelay(_)
            | Op::DropLifted(_) => false,
        }
    }
}

impl Step {
    /// Whether this log entry of the archive is *bookkeeping*: even an idle cluster writes it, and
    /// a restore from backup does not need it. A periodic backup may be skipped if the log has had
    /// only such entries since the last one (rule A20 of docs/internals/archive.md).
    pub(crate) fn is_bookkeeping(&self) -> bool {
        use FaultOp::{Stalled, Swept, Uploads};
        use ProofOp::{Canary, Confirm, Seen, Stored};

        matches!(
            *self.0,
            Op::Round(..)
                | Op::Suspend { .. }
                | Op::Proof(Canary { .. } | Stored(_) | Seen { .. } | Confirm(_))
                | Op::Fault(Stalled(_) | Swept { .. } | Uploads { .. })
        )
    }
}

/// The calls that load `object` from position `next` on, in parts of at most `most` items.
pub(super) fn load_calls(
    object: Arc<Object>,
    mut next: Option<u32>,
    most: usize,
) -> impl Iterator<Item = Call> + Send {
    std::iter::from_fn(move || {
        let from = next.take()?;
        let items = object.part(from as usize, most);
        let end = from as usize + items.len();
        debug_assert!(end > from as usize || end >= object.len(), "a load must make progress");
        next = u32::try_from(end).ok().filter(|_| end < object.len());
        let key = object.key().clone();
        let id = object.id();
        let is_last = next.is_none();
        Some(Op::Load { key, id, from, items, is_last }.into())
    })
}

impl Directory {
    /// Applies [`Call::Archive`].
    pub(in crate::directory) fn apply_archive(
        &mut self,
        step: &Step,
        at_ms: u64,
        effects: &mut Vec<Effect>,
    ) -> Called {
        let called = self.database.apply_op(&step.0, at_ms).unwrap_or(Called::Conflict);
        if called != Called::Done {
            return called;
        }
        self.database.head_mut().steps += 1;
        let replaced = match &*step.0 {
            Op::Discard(key, _) => Some(key),
            Op::Adopt(adoption) => Some(&adoption.key),
            _ => None,
        };
        if let Some(Key { room, kind: Kind::State }) = replaced
            && let Some(room) = room.name()
        {
            let change = Change {
                revision: self.revision().next(),
                username: room.prefix().first_username(),
                device: Device::default(),
                event: Event::Discarded(room),
                edges: Edges::default(),
                previous: Revision(0),
            };
            self.database.set_revision(change.revision);
            self.emit(change, effects);
        }
        called
    }
}

impl Database {
    /// Applies one step of the archive. Returns `None` if the step is outdated.
    fn apply_op(&mut self, op: &Op, at_ms: u64) -> Option<Called> {
        let head = Arc::clone(&self.archive.head);
        let has_proofs = self.has_proofs();
        match op {
            Op::Folder(folder) => {
                require(head.folder.is_none() && !head.old_folders.contains(folder))?;
                let head = self.head_mut();
                head.folder = Some(*folder);
                head.deleted_at_ms = at_ms;
                head.proof_mut().is_new = has_proofs;
            }
            Op::Canary { id, deletes } => self.add_canary(*id, deletes.then_some(at_ms))?,
            Op::EndDelay(version) => self.end_delay(*version)?,
            Op::Proof(op) => self.head_mut().apply_proof(op)?,
            Op::Fault(op) => self.apply_fault(op, at_ms)?,
            Op::Foreign(id) => {
                require(head.is_foreign(*id))?;
                self.head_mut().faults.is_shared = has_proofs;
            }
            Op::Leave(id) => {
                require(head.is_foreign(*id))?;
                self.head_mut().leave_folder();
            }
            Op::Round(folder, round) => {
                require(head.folder == Some(*folder) && head.round == *round)?;
                require(!head.is_suspended(at_ms))?;
                let round = round.checked_add(1)?;
                let head = self.head_mut();
                head.round = round;
                head.round_at_ms = at_ms;
                if has_proofs {
                    head.proof_mut().note_round(round, at_ms);
                }
            }
            Op::Suspend { backup, for_ms } => return Some(self.suspend(*backup, *for_ms, at_ms)),
            Op::State(room, stub) => {
                require(head.accepts(stub.id))?;
                self.archive_state(room, stub)?;
                self.end_hold(room, Kind::State);
            }
            Op::Messages(rewrite) => {
                require(self.format() < Segments::SINCE)?;
                require(rewrite.stub.as_ref().is_none_or(|it| head.accepts(it.id)))?;
                require(self.change_messages(|it| it.rewrite(rewrite)))?;
                self.end_hold(&rewrite.room, Kind::Messages);
            }
            Op::Segments(step) => {
                require(step.new.iter().all(|it| head.accepts(it.id)))?;
                let revision = self.revision();
                let format = self.format();
                self.change_messages(|it| it.replace_segments(step, revision, at_ms, format))?;
                self.end_hold(&step.room, Kind::Messages);
            }
            Op::Lift(lift) => return self.lift(lift, at_ms),
            Op::DropLifted(room) => {
                self.change_messages(|it| it.drop_abandoned(room.history(), at_ms));
            }
            Op::Hold(room, kind) => self.hold(room, *kind, at_ms)?,
            Op::Load { key, id, from, items, is_last } => {
                // If the room has no archived data of this kind left, another server has already
                // finished loading it.
                let Some(archived) = self.stub(key) else { return Some(Called::Done) };
                require(archived.id() == *id || planted(Fault::PartOfOtherObject))?;
                return self.load_part(&archived, *from, items, *is_last, at_ms);
            }
            Op::Move { key, from, to } => {
                let archived = self.named(key, *from).filter(|_| head.accepts(*to))?;
                self.set_stub(key, archived.position, archived.stub.copied_to(*to));
            }
            Op::Discard(key, id) => return self.discard(self.named(key, *id)?),
            Op::Adopt(adoption) => return self.adopt(adoption, at_ms),
        }
        Some(Called::Done)
    }

    pub(in crate::directory) fn head_mut(&mut self) -> &mut Head {
        Arc::make_mut(&mut self.archive.head)
    }

    fn add_canary(&mut self, id: ObjectId, deleted_at_ms: Option<u64>) -> Option<()> {
        let head = &self.archive.head;
        require(head.folder == Some(id.folder) && head.round == id.round)?;
        let head = self.head_mut();
        head.canaries.push(id);
        head.canaries.drain(..head.canaries.len().saturating_sub(CANARIES));
        head.deleted_at_ms = deleted_at_ms.unwrap_or(head.deleted_at_ms);
        Some(())
    }

    fn suspend(&mut self, backup: u64, for_ms: u64, at_ms: u64) -> Called {
        let backups = &self.archive.head.backups;
        let mut backups: Vec<_> =
            backups.iter().copied().filter(|it| it.id != backup && at_ms < it.until_ms).collect();
        if for_ms > 0 {
            backups.push(Backup { id: backup, until_ms: at_ms.saturating_add(for_ms) });
        }
        if backups.len() > BACKUPS {
            return Called::Full;
        }
        self.head_mut().backups = backups;
        Called::Done
    }

    fn archive_state(&mut self, room: &RoomKey, stub: &Stub) -> Option<()> {
        let name = room.name().filter(|name| self.rules().of_room(name).is_archived())?;
        let span = stub.entries();
        let changed = self.messages().last_state_change(room.history());
        require(self.state().holds_exactly(&name, span) && stub.loaded.is_none())?;
        require(changed == span.last || planted(Fault::StaleCopyArchived))?;
        // Since the upload, a key may have been marked as written by the outbox (the relay of
        // writes from an application's PostgreSQL database). Marking does not change the room's
        // revision, so only the number of marked keys shows that the uploaded object is outdated.
        require(self.state().count_marks(&name) == stub.marks)?;
        self.set_stub(&Key::new(room.clone(), Kind::State), 0, stub.clone());
        self.state_mut().0.remove_hidden(&name);
        Some(())
    }

    fn lift(&mut self, lift: &Lift, at_ms: u64) -> Option<Called> {
        let key = lift.room.history();
        let messages = self.messages();
        if messages.patched(key, lift.id).is_some() {
            return Some(Called::Done);
        }
        let segments = messages.segments(key);
        let current = segments[segments.covering(lift.id)?].id;
        require(current == lift.segment || planted(Fault::StaleLiftAccepted))?;
        if let Err(by) = format7::admit_patch(messages.patch_fill(key)) {
            return Some(Called::Blocked(Blocked { room: lift.room.clone(), by }));
        }
        self.change_messages(|it| it.lift(lift, at_ms));
        Some(Called::Done)
    }

    fn load_part(
        &mut self,
        archived: &Archived,
        from: u32,
        items: &Items,
        is_last: bool,
        at_ms: u64,
    ) -> Option<Called> {
        let key = archived.key();
        let room = &archived.room;
        let loaded = archived.stub.loaded.unwrap_or(0);
        let end = from.checked_add(u32::try_from(items.len()).ok()?)?;
        if end <= loaded {
            return Some(Called::Done);
        }
        require(from == loaded)?;
        if archived.stub.loaded.is_none() && !self.has_space_for(archived) {
            let by = Obstacle::budget(archived.kind);
            return Some(Called::Blocked(Blocked { room: room.clone(), by }));
        }
        let stub = Stub { loaded: Some(end), is_unreadable: false, ..Stub::clone(&archived.stub) };
        match (items, archived.kind) {
            (Items::State(entries), Kind::State) => {
                let name = room.name()?;
                let (state, rules) = self.state_mut();
                state.set_stub(&name, stub, rules);
                state.insert_hidden(&name, entries);
                if is_last {
                    state.reveal(&name, rules);
                    self.note_moved_state(room, archived.bytes(), Some(StatePlace::Memory));
                }
            }
            (Items::Messages(messages), Kind::Messages) => {
                self.change_messages(|it| it.load(room.history(), stub, messages));
            }
            _ => return None,
        }
        if self.stub(&key).is_none_or(|it| !it.is_loading()) {
            self.archive.note_load(key, at_ms);
        }
        Some(Called::Done)
    }

    pub(super) fn discard(
        &mut self,
        Archived { room, kind, position, stub }: Archived,
    ) -> Option<Called> {
        if kind == Kind::Messages {
            self.change_messages(|it| it.discard(room.history(), position));
            return Some(Called::Done);
        }
        let name = room.name()?;
        let (state, rules) = self.state_mut();
        if !state.discard(&name, rules) {
            return Some(Called::Blocked(Blocked { room, by: Obstacle::Stub }));
        }
        self.note_moved_state(&room, stub.bytes(), None);
        Some(Called::Done)
    }
}

/// How long a backup keeps sweeps from deleting unreferenced objects, unless it renews the
/// suspension.
pub const SUSPENSION_MS: u64 = 120_000;
/// The most backups that can suspend sweeps (the deletion of unreferenced objects) at the same
/// time.
const BACKUPS: usize = 16;
