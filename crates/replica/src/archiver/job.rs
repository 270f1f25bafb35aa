//! Takes one room through the stages of archiving, pruning, copying or loading it.

use std::collections::VecDeque;
use std::sync::Arc;

use rollcall_shared::id::{Revision, RoomName};

use super::{Archiver, Notice, Owner, RETRY_MS, Reply, Task};
use crate::StoredMessage;
use crate::archive::{
    Archived, Holds, Key, Kind, Movable, Object, ObjectId, Op, Rewrite, RoomKey, Stub, Timelines,
    View, encode_messages,
};
use crate::command::{Call, Called};
use crate::fault::{Fault, planted};

/// The archiver's work on one stub.
#[derive(Debug)]
pub(super) struct Job {
    pub(super) kind: JobKind,
    stage: Stage,
    /// The object that the stub named when the job began.
    began_with: Option<ObjectId>,
    /// The approximate memory that the job needs.
    pub(super) bytes: usize,
}

/// What a job is for.
#[derive(Clone, Copy, Debug)]
pub(super) enum JobKind {
    /// Moves state or messages out of memory, which frees this many bytes of their budget.
    Archive { freed: usize },
    /// Rewrites an object without the messages that are evicted or beyond a retention limit.
    Prune,
    /// Brings an object back into memory. It adds no bytes to the budget if an earlier load has reserved them.
    Load { added: usize },
    /// Copies an object of an earlier incarnation into the current folder.
    Copy,
}

#[derive(Debug)]
enum Stage {
    /// A hold was submitted. The messages up to this revision are to be archived; for state it is 0.
    Holding(Revision),
    /// The hold applies, and until this time the published state may not show that yet.
    Held(Revision, u64),
    Fetching(Archived, Purpose),
    /// The call follows once the object is durable (A1).
    Uploading(Call),
    /// The storage is proven current again, because a directory that was unmounted still accepts uploads.
    Confirming(Call),
    /// These calls follow the one in flight.
    Submitting(VecDeque<Call>),
    /// The job is done, and until this time the published state may not show that yet.
    Settling(u64),
}

/// What becomes of a fetched object.
#[derive(Debug)]
enum Purpose {
    Load,
    Copy,
    Merge(Box<Merge>),
}

/// A rewrite that still lacks its new object.
#[derive(Debug)]
struct Merge {
    rewrite: Rewrite,
    copied: Timelines,
    /// The bytes of public and direct messages that stay in memory.
    staying: [usize; 2],
}

impl JobKind {
    /// Whether the job makes no space in a budget. Chores have their own limit on concurrent jobs.
    pub(super) const fn is_chore(self) -> bool {
        !matches!(self, Self::Archive { .. })
    }
}

impl Archiver {
    pub(super) fn archive_state(&mut self, view: View<'_>, name: &RoomName, room: &Movable) {
        let (key, kind) =
            ((RoomKey::from(name), Kind::State), JobKind::Archive { freed: room.bytes });
        if self.needs_hold(view, &key) {
            return self.hold(key, room.bytes, Revision(0));
        }
        let id = self.next_id();
        let (bytes, stub) = view.encode_state(id, name, room);
        let stage = self.upload(&key, id, bytes, Op::State(key.0.clone(), stub).into());
        self.jobs.insert(key, Job { kind, stage, began_with: None, bytes: room.bytes });
    }

    /// Moves a room's oldest messages, up to the revision `through`, into its object.
    pub(super) fn archive_messages(&mut self, view: View<'_>, room: RoomKey, through: Revision) {
        let moved = view.oldest_messages(&room, through);
        let (freed, key) = (moved.iter().map(|it| it.bytes()).sum(), (room, Kind::Messages));
        if self.needs_hold(view, &key) {
            return self.hold(key, freed, through);
        }
        self.rewrite_messages(view, JobKind::Archive { freed }, key.0, &moved);
    }

    fn needs_hold(&self, view: View<'_>, key: &Key) -> bool {
        self.planner.contention.contains(key)
            && view.format() >= Holds::SINCE
            && !view.head().holds.contains(&key.0, key.1)
    }

    fn hold(&mut self, key: Key, freed: usize, through: Revision) {
        self.start(Owner::Job(key.clone()), Task::Call(Op::Hold(key.0.clone(), key.1).into()));
        let (kind, stage) = (JobKind::Archive { freed }, Stage::Holding(through));
        self.jobs.insert(key, Job { kind, stage, began_with: None, bytes: freed });
    }

    /// Starts the uploads of the rooms whose hold `view` shows. Their data in `view` is final.
    pub(super) fn upload_held(&mut self, view: View<'_>) {
        let held = self.jobs.iter().filter_map(|(key, job)| match job.stage {
            Stage::Held(through, _) if view.head().holds.contains(&key.0, key.1) => {
                Some((key.clone(), through))
            }
            _ => None,
        });
        for (key, through) in held.collect::<Vec<_>>() {
            self.jobs.remove(&key);
            if !self.may_archive(view, &key) {
                continue;
            }
            if key.1 == Kind::Messages {
                self.archive_messages(view, key.0, through);
            } else if let Some(name) = key.0.name()
                && let Some(room) = view.movable(&name)
            {
                self.archive_state(view, &name, &room);
            }
        }
    }

    pub(super) fn prune(&mut self, view: View<'_>, room: RoomKey) {
        self.rewrite_messages(view, JobKind::Prune, room, &[]);
    }

    /// Merges the messages `moved` into a room's object, and applies the retention limits.
    fn rewrite_messages(
        &mut self,
        view: View<'_>,
        kind: JobKind,
        room: RoomKey,
        moved: &[&Arc<StoredMessage>],
    ) {
        let rule = view.rule_of(&room);
        let (mut copied, mut staying) = (Timelines::default(), view.message_bytes(&room));
        for stored in moved {
            copied[usize::from(stored.is_direct())].push(Arc::clone(stored));
            staying[usize::from(stored.is_direct())] -= stored.bytes();
        }
        let key = (room.clone(), Kind::Messages);
        let previous = view.stub(&key);
        let rewrite = Rewrite {
            room,
            previous: previous.as_ref().map(|it| Stub::clone(&it.stub)),
            through: moved.last().map_or(Revision(0), |it| it.message.revision),
            copied: moved.len(),
            as_of: view.revision(),
            limits: (rule.message_age_ms, rule.room_message_bytes),
            evicted: [None; 2],
            stub: None,
        };
        let bytes = moved.iter().map(|it| it.bytes()).sum::<usize>()
            + previous.as_ref().map_or(0, Archived::bytes);
        let began_with = previous.as_ref().map(Archived::id);
        let mut merge = Box::new(Merge { rewrite, copied, staying });
        let stage = match previous {
            Some(it) if it.stub.latest_ms.saturating_add(rule.message_age_ms) >= self.now_ms => {
                self.fetch(it, Purpose::Merge(merge))
            }
            expired => {
                let ranges = |it: &Stub| {
                    it.spans.map(|span| (span.items > 0).then_some((it.first, span.last)))
                };
                merge.rewrite.evicted = expired.map_or([None; 2], |it| ranges(&it.stub));
                self.merge(*merge, None)
            }
        };
        self.jobs.insert(key, Job { kind, stage, began_with, bytes });
    }

    pub(super) fn load(&mut self, archived: Archived) {
        let added = if archived.stub.loaded.is_none() { archived.bytes() } else { 0 };
        self.begin_with_fetch(archived, Purpose::Load, JobKind::Load { added });
    }

    pub(super) fn copy(&mut self, archived: Archived) {
        self.begin_with_fetch(archived, Purpose::Copy, JobKind::Copy);
    }

    fn begin_with_fetch(&mut self, archived: Archived, purpose: Purpose, kind: JobKind) {
        let (key, began_with, bytes) = (archived.key(), Some(archived.id()), archived.bytes());
        let stage = self.fetch(archived, purpose);
        self.jobs.insert(key, Job { kind, stage, began_with, bytes });
    }

    /// Handles the reply to a job's task.
    pub(super) fn advance(&mut self, key: Key, reply: Reply) {
        let Some(job) = self.jobs.remove(&key) else { return };
        let stage = match (job.stage, reply) {
            (Stage::Fetching(archived, purpose), Reply::Bytes(bytes)) => {
                self.use_fetched(&archived, purpose, bytes).ok_or_else(|| self.damaged(archived))
            }
            (Stage::Fetching(archived, _), Reply::Missing) => Err(self.damaged(archived)),
            (Stage::Uploading(call), Reply::Done) => {
                self.start(Owner::Job(key.clone()), Task::Get(self.proof()));
                Ok(Stage::Confirming(call))
            }
            (Stage::Confirming(call), Reply::Bytes(_)) => Ok(self.submit(&key, [call].into())),
            (Stage::Holding(through), Reply::Called(Called::Done)) => {
                Ok(Stage::Held(through, self.after(SETTLE_MS)))
            }
            (Stage::Submitting(calls), Reply::Called(Called::Done)) => {
                self.planner.contention.remove(&key);
                Ok(self.submit(&key, calls))
            }
            (_, Reply::Called(Called::Conflict)) if !job.kind.is_chore() => {
                let is_repeated = self.planner.contention.insert(key.clone(), self.now_ms);
                Err(if is_repeated { CONTENDED_MS } else { RETRY_MS })
            }
            (stage, _) => {
                if !matches!(stage, Stage::Submitting(_) | Stage::Holding(_)) {
                    self.handle_storage_failure();
                }
                // Failing storage must not block the room's writes with one hold after another.
                self.planner.contention.remove(&key);
                self.planner.has_failed |= job.kind.is_chore();
                Err(RETRY_MS)
            }
        };
        match stage {
            Ok(stage) => _ = self.jobs.insert(key, Job { stage, ..job }),
            Err(delay_ms) => _ = self.resting.insert(key, self.after(delay_ms)),
        }
    }

    /// Ends the jobs whose result `view` shows.
    pub(super) fn settle(&mut self, view: View<'_>) {
        self.jobs.retain(|key, job| match job.stage {
            Stage::Settling(until_ms) => {
                self.now_ms < until_ms && view.stub(key).map(|it| it.id()) == job.began_with
            }
            Stage::Held(_, until_ms) => {
                self.now_ms < until_ms || view.head().holds.contains(&key.0, key.1)
            }
            _ => true,
        });
    }

    /// Returns `None` if the bytes are corrupt.
    fn use_fetched(
        &mut self,
        archived: &Archived,
        purpose: Purpose,
        bytes: Vec<u8>,
    ) -> Option<Stage> {
        let key = archived.key();
        Some(match purpose {
            Purpose::Load => {
                let calls = archived.load_calls(archived.decode(&bytes).ok()?);
                self.submit(&key, calls.collect())
            }
            Purpose::Copy => {
                archived.check(&bytes).ok()?;
                let to = self.next_id();
                let call = Op::Move { key: key.clone(), from: archived.id(), to }.into();
                self.upload(&key, to, bytes, call)
            }
            Purpose::Merge(merge) => self.merge(*merge, Some(&*archived.decode(&bytes).ok()?)),
        })
    }

    fn merge(&mut self, merge: Merge, previous: Option<&Object>) -> Stage {
        let Merge { mut rewrite, copied: mut timelines, staying } = merge;
        let (age_ms, room_bytes) = rewrite.limits;
        for (at, timeline) in timelines.iter_mut().enumerate() {
            if let Some((object, stub)) = previous.zip(rewrite.previous.as_ref()) {
                timeline
                    .splice(..0, object.timelines[at].iter().take(stub.spans[at].items).cloned());
            }
            let mut bytes = staying[at] + timeline.iter().map(|it| it.bytes()).sum::<usize>();
            let evicted = timeline.iter().take_while(|stored| {
                let is_over = bytes > room_bytes;
                bytes -= stored.bytes();
                is_over || stored.message.sent_at_ms.saturating_add(age_ms) < self.now_ms
            });
            let count = evicted.count();
            for revision in timeline.drain(..count).map(|it| it.message.revision) {
                rewrite.evicted[at].get_or_insert((revision, revision)).1 = revision;
            }
        }
        let key = (rewrite.room.clone(), Kind::Messages);
        if timelines.iter().all(Vec::is_empty) {
            return self.submit(&key, [Op::Messages(Box::new(rewrite)).into()].into());
        }
        let id = self.next_id();
        let (bytes, stub) = encode_messages(id, &key.0, &timelines);
        rewrite.stub = Some(stub);
        self.upload(&key, id, bytes, Op::Messages(Box::new(rewrite)).into())
    }

    fn fetch(&mut self, archived: Archived, purpose: Purpose) -> Stage {
        self.start(Owner::Job(archived.key()), Task::Get(archived.id().to_string()));
        Stage::Fetching(archived, purpose)
    }

    fn upload(&mut self, key: &Key, id: ObjectId, bytes: Vec<u8>, call: Call) -> Stage {
        self.start(Owner::Job(key.clone()), Task::Put(id.to_string(), bytes));
        if planted(Fault::StubBeforeUpload) {
            self.start(Owner::Job(key.clone()), Task::Call(call.clone()));
        }
        Stage::Uploading(call)
    }

    fn submit(&mut self, key: &Key, mut calls: VecDeque<Call>) -> Stage {
        let Some(call) = calls.pop_front() else { return Stage::Settling(self.after(SETTLE_MS)) };
        self.start(Owner::Job(key.clone()), Task::Call(call));
        Stage::Submitting(calls)
    }

    /// Reports a damaged object, and returns how long its room is left alone.
    fn damaged(&mut self, archived: Archived) -> u64 {
        self.notify(Notice::Damaged(archived));
        DAMAGED_MS
    }
}

/// How long a published state may lag behind the result of a call.
const SETTLE_MS: u64 = 500;
/// The pause after a room's second outdated upload in a row, or its refused hold.
const CONTENDED_MS: u64 = 10_000;
/// The pause before a missing or corrupt object is fetched again.
const DAMAGED_MS: u64 = 30_000;
