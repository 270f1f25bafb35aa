//! Takes one room through the stages of archiving, rewriting, copying or loading it.

use std::collections::VecDeque;

use rollcall_shared::id::{Revision, RoomName};

use super::draft::{Draft, NewObject, Upload};
use super::history::History;
use super::{Archiver, Notice, Owner, RETRY_MS, Reply, Task};
use crate::archive::{Archived, Encoded, Key, Kind, Movable, ObjectId, Op, RoomKey, View};
use crate::command::{Call, Called};
use crate::fault::{Fault, planted};

/// The archiver's work on a room's state or messages.
#[derive(Debug)]
pub(super) struct Job {
    pub(super) kind: JobKind,
    stage: Stage,
    pub(super) extent: Extent,
    /// The archived object that was at `extent.position` in the room's list of objects when the job
    /// began. A different object there shows that the archiver's copy of the replicated state
    /// includes the job's result.
    began_with: Option<ObjectId>,
    began_at_ms: u64,
    /// Whether the job works on messages rather than state. Messages are stored in several objects
    /// (segments), so if one is damaged, the room's next job can start soon and skip it.
    has_segments: bool,
}

/// The part of a room that a job works on.
#[derive(Clone, Copy, Debug)]
pub(super) struct Extent {
    /// The position, in the room's list of archived objects, of the first one that the job changes
    /// or adds.
    position: usize,
    /// The approximate memory that the job needs.
    pub(super) bytes: usize,
}

/// What a job is for.
#[derive(Clone, Copy, Debug)]
pub(super) enum JobKind {
    /// Moves state or messages out of memory, which frees this many bytes of their budget.
    Archive { freed: usize },
    /// Rewrites or drops segments, to apply the retention limits or patches.
    Rewrite,
    /// Brings an archived object back into memory. `added` is the bytes that this adds to the
    /// memory budget, which is 0 if an earlier attempt to load the object has reserved them.
    Load { added: usize },
    /// Copies an object from an old storage folder, such as the one used before a restore, into the
    /// cluster's current folder.
    Copy,
}

#[derive(Debug)]
enum Stage {
    /// The job has submitted a log entry that pauses the room's writes, so that none can outdate
    /// the upload. A job for messages will archive those up to this revision. In a job for room
    /// state, the revision is 0.
    Holding(Revision),
    /// The log has paused the room's writes. The job waits until the archiver's copy of the
    /// replicated state shows the pause, and gives up at `until_ms`.
    Held {
        through: Revision,
        until_ms: u64,
    },
    Fetching(Purpose),
    /// A read has failed, and these objects have not arrived. The job now reads the storage's test
    /// object (the proof), to learn whether only they are unreadable or all storage is down (A15).
    Diagnosing(Vec<Archived>),
    /// The job is uploading `count` more objects. Only once all are durable does it submit `call`,
    /// which records them in the log, so that the state never refers to a missing object (rule A1
    /// of docs/internals/archive.md).
    Uploading {
        call: Call,
        count: usize,
    },
    /// The uploads are done. Before it submits the call, the job reads the object that identifies
    /// the right storage (the proof), because a directory whose volume was unmounted still accepts
    /// uploads.
    Confirming(Call),
    /// The job is submitting calls to the replicated log, one at a time. These are the calls that
    /// remain after the one in flight.
    Submitting(VecDeque<Call>),
    /// The job is done, but the archiver's copy of the replicated state may not include its result
    /// yet. The room gets no new job until the copy does, or until this time.
    Settling(u64),
}

/// Why a job fetches an archived object: to load it into memory, to copy it to the cluster's
/// current storage folder, or to rewrite its messages.
#[derive(Debug)]
enum Purpose {
    Load,
    Copy,
    Rewrite(Box<Draft>),
}

impl JobKind {
    /// Whether the job is *maintenance*, which is any job that frees no space in a budget. Such
    /// jobs have their own limit on concurrent jobs.
    pub(super) const fn is_maintenance(self) -> bool {
        !matches!(self, Self::Archive { .. })
    }
}

impl Archiver {
    pub(super) fn archive_state(&mut self, view: View<'_>, name: &RoomName, room: &Movable) {
        let key = Key::new(RoomKey::from(name), Kind::State);
        let kind = JobKind::Archive { freed: room.bytes };
        if self.needs_hold(view, &key) {
            return self.hold(view, key, room.bytes, Revision(0));
        }
        let id = self.next_id();
        let Encoded { bytes, stub } = view.encode_state(id, name, room);
        let call = Op::State(key.room.clone(), stub).into();
        let stage = self.upload(&key, Upload { objects: vec![NewObject { id, bytes }], call });
        self.begin(view, key, kind, Extent { position: 0, bytes: room.bytes }, stage);
    }

    /// Moves a room's oldest messages, up to the revision `through`, from memory to the archive. It
    /// also schedules follow-up jobs (a visit) that apply the room's retention limits.
    pub(super) fn archive_messages(&mut self, view: View<'_>, room: RoomKey, through: Revision) {
        let key = Key::new(room.clone(), Kind::Messages);
        let history = self.history(view, &room);
        let moved = history.flushed(through);
        let freed = moved.iter().map(|it| it.bytes()).sum();
        if moved.is_empty() {
            return;
        } else if self.needs_hold(view, &key) {
            return self.hold(view, key, freed, through);
        }
        let mut visit = history.visit(self.expiry_ms(), None);
        if let Some(unfinished) = self.planner.visits.get(&room) {
            visit.folded = unfinished.folded;
            visit.has_cut = unfinished.has_cut;
        }
        let draft = history.flush(&moved, &mut visit);
        if history.is_flooded() {
            self.notify(Notice::Flooded(room.clone()));
        }
        self.planner.add_visit(room, visit);
        self.rewrite(view, key, JobKind::Archive { freed }, draft);
    }

    pub(super) const fn history<'a>(&'a self, view: View<'a>, room: &'a RoomKey) -> History<'a> {
        History { view, room, damaged: &self.damaged }
    }

    fn needs_hold(&self, view: View<'_>, key: &Key) -> bool {
        self.planner.contention.contains(key) && !view.head().holds.contains(&key.room, key.kind)
    }

    fn hold(&mut self, view: View<'_>, key: Key, freed: usize, through: Revision) {
        self.start(
            Owner::Job(key.clone()),
            Task::Call(Op::Hold(key.room.clone(), key.kind).into()),
        );
        let extent = Extent { position: 0, bytes: freed };
        self.begin(view, key, JobKind::Archive { freed }, extent, Stage::Holding(through));
    }

    /// Starts the uploads of the rooms whose writes are paused in `view`. Their data can no longer
    /// change, so these uploads will not be outdated.
    pub(super) fn upload_held(&mut self, view: View<'_>) {
        let held = self.jobs.iter().filter_map(|(key, job)| match job.stage {
            Stage::Held { through, .. } if view.head().holds.contains(&key.room, key.kind) => {
                Some((key.clone(), through))
            }
            _ => None,
        });
        for (key, through) in held.collect::<Vec<_>>() {
            self.jobs.remove(&key);
            if !self.may_archive(view, &key) {
                continue;
            }
            if key.kind == Kind::Messages {
                self.archive_messages(view, key.room, through);
            } else if let Some(name) = key.room.name()
                && let Some(room) = view.movable(&name)
            {
                self.archive_state(view, &name, &room);
            }
        }
    }

    pub(super) fn rewrite(&mut self, view: View<'_>, key: Key, kind: JobKind, draft: Draft) {
        let extent = Extent { position: draft.position, bytes: draft.bytes() };
        draft.missing().for_each(|archived| self.fetch(archived));
        let stage = self.continue_draft(&key, Box::new(draft));
        self.begin(view, key, kind, extent, stage);
    }

    pub(super) fn load(&mut self, view: View<'_>, archived: &Archived) {
        let added = if archived.stub.loaded.is_none() { archived.bytes() } else { 0 };
        self.begin_with_fetch(view, archived, Purpose::Load, JobKind::Load { added });
    }

    pub(super) fn copy(&mut self, view: View<'_>, archived: &Archived) {
        self.begin_with_fetch(view, archived, Purpose::Copy, JobKind::Copy);
    }

    fn begin_with_fetch(
        &mut self,
        view: View<'_>,
        archived: &Archived,
        purpose: Purpose,
        kind: JobKind,
    ) {
        self.fetch(archived);
        let extent = Extent { position: archived.position, bytes: archived.bytes() };
        self.begin(view, archived.key(), kind, extent, Stage::Fetching(purpose));
    }

    fn begin(&mut self, view: View<'_>, key: Key, kind: JobKind, extent: Extent, stage: Stage) {
        debug_assert!(!self.jobs.contains_key(&key), "a room has one job at a time");
        let began_with = view.stub_at(&key, extent.position).map(|it| it.id());
        let has_segments = key.kind == Kind::Messages;
        let began_at_ms = self.now_ms;
        self.jobs.insert(key, Job { kind, stage, extent, began_with, began_at_ms, has_segments });
    }

    /// Handles the reply to a job's read.
    pub(super) fn handle_fetched(&mut self, archived: Archived, reply: Reply) {
        let key = archived.key();
        let bytes = match reply {
            Reply::Bytes(bytes) => Some(bytes),
            Reply::Missing => None,
            _ => return self.diagnose(archived),
        };
        self.unreadable.forget(archived.id());
        let Some(job) = self.jobs.remove(&key) else { return };
        let Stage::Fetching(purpose) = job.stage else { return };
        if let Some(stage) = bytes.and_then(|bytes| self.use_fetched(&archived, purpose, bytes)) {
            self.jobs.insert(key, Job { stage, ..job });
            return;
        }
        self.damaged.insert(archived.id(), self.after(DAMAGED_MS));
        self.notify(Notice::Damaged(archived));
        self.abort(key, if job.has_segments { RETRY_MS } else { DAMAGED_MS });
    }

    /// Starts finding out why a read has failed. Objects tend to fail together, so the other
    /// objects that the job is waiting for are suspected too.
    fn diagnose(&mut self, failed: Archived) {
        let key = failed.key();
        let suspects = self.fetches_of(&key).cloned().chain([failed]).collect();
        self.ignore_replies(&key);
        let Some(job) = self.jobs.get_mut(&key) else { return };
        job.stage = Stage::Diagnosing(suspects);
        self.start(Owner::Job(key), Task::Get(self.proof()));
    }

    /// Ends the jobs that are stalled on reading archived messages and hold up other work.
    ///
    /// A job does so if its room has messages in a nearly full memory budget, or if it is an
    /// archiving job and no further one may start. Otherwise one unreadable object could keep the
    /// budget full, and so block new messages (rule A15 of docs/internals/archive.md).
    pub(super) fn abandon_slow_fetches(&mut self, view: View<'_>) {
        let slow = self.jobs.iter().filter(|(key, job)| job.has_segments && self.is_slow(key, job));
        let blocking = slow.filter(|(key, job)| {
            let is_crowded = !view.fill(view.rule_of(&key.room), key.kind).is_below_last_eighth();
            let has_messages = view.message_bytes(&key.room).iter().any(|bytes| *bytes > 0);
            is_crowded && has_messages || !job.kind.is_maintenance() && !self.may_start_archiving()
        });
        for key in blocking.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            let suspects = self.fetches_of(&key).cloned().collect();
            self.set_aside(suspects, DAMAGED_MS);
            for owner in self.owners.values_mut() {
                if let Owner::Fetch(archived) = owner
                    && archived.key() == key
                {
                    *owner = Owner::Abandoned(archived.id());
                }
            }
            self.jobs.remove(&key);
            self.abort(key, 0);
        }
    }

    /// Whether a job is running that a sweep should wait for before it starts. No room is archived
    /// during that wait, so the sweep does not wait for a job whose read has stalled.
    pub(super) fn has_active_jobs(&self) -> bool {
        self.jobs.iter().any(|(key, job)| !self.is_slow(key, job))
    }

    /// Whether one of a job's reads has stalled. The allowed time doubles with each failure of the
    /// object, so that the job can still finish on storage that is merely slow.
    fn is_slow(&self, key: &Key, job: &Job) -> bool {
        let waited_ms = self.now_ms.saturating_sub(job.began_at_ms);
        waited_ms >= FETCH_MS
            && self
                .fetches_of(key)
                .any(|it| waited_ms >= FETCH_MS * self.unreadable.backoff(it.id()))
    }

    /// The objects for which a room's job is waiting.
    fn fetches_of(&self, key: &Key) -> impl Iterator<Item = &Archived> {
        self.owners.values().filter_map(move |owner| match owner {
            Owner::Fetch(it) if it.room == key.room && it.kind == key.kind => Some(it),
            _ => None,
        })
    }

    /// Handles the reply to a job's task, except the reads of archived data, which go to
    /// `handle_fetched`.
    pub(super) fn advance(&mut self, key: Key, reply: Reply) {
        let Some(job) = self.jobs.remove(&key) else { return };
        let stage = match (job.stage, reply) {
            (Stage::Diagnosing(suspects), Reply::Bytes(_)) => {
                self.set_aside(suspects, RETRY_MS);
                Err(if job.has_segments && !planted(Fault::UnreadableAbsorbed) {
                    0
                } else {
                    RETRY_MS
                })
            }
            (Stage::Uploading { call, count: 1 }, Reply::Done) => {
                self.uploads.succeed(&key);
                self.start(Owner::Job(key.clone()), Task::Get(self.proof()));
                Ok(Stage::Confirming(call))
            }
            (Stage::Uploading { call, count }, Reply::Done) => {
                Ok(Stage::Uploading { call, count: count - 1 })
            }
            (Stage::Confirming(call), Reply::Bytes(_)) => Ok(self.submit(&key, [call].into())),
            (Stage::Holding(through), Reply::Called(Called::Done)) => {
                Ok(Stage::Held { through, until_ms: self.after(SETTLE_MS) })
            }
            (Stage::Submitting(calls), Reply::Called(Called::Done)) => {
                self.planner.contention.remove(&key);
                Ok(self.submit(&key, calls))
            }
            (_, Reply::Called(Called::Conflict)) if !job.kind.is_maintenance() => {
                let is_repeated = self.planner.contention.insert(key.clone(), self.now_ms);
                Err(if is_repeated { CONTENDED_MS } else { RETRY_MS })
            }
            (stage, _) => {
                if matches!(stage, Stage::Uploading { .. }) {
                    self.uploads.fail(&key, self.now_ms);
                }
                if !matches!(stage, Stage::Submitting(_) | Stage::Holding(_)) {
                    self.handle_storage_failure();
                }
                // The room's next attempt starts without pausing the room's writes (a hold).
                // Otherwise failing storage would block those writes with one hold after another.
                self.planner.contention.remove(&key);
                self.planner.has_failed |= job.kind.is_maintenance();
                Err(RETRY_MS)
            }
        };
        match stage {
            Ok(stage) => _ = self.jobs.insert(key, Job { stage, ..job }),
            Err(delay_ms) => self.abort(key, delay_ms),
        }
    }

    /// Ignores the outstanding replies to a room's failed job, and starts no new job for the room
    /// for `delay_ms`.
    fn abort(&mut self, key: Key, delay_ms: u64) {
        self.ignore_replies(&key);
        self.resting.insert(key, self.after(delay_ms));
    }

    /// Discards the outstanding replies to a failed job, which must not reach its next stage or the
    /// room's next job.
    fn ignore_replies(&mut self, key: &Key) {
        self.owners.retain(|_, owner| match owner {
            Owner::Job(other) => other != key,
            Owner::Fetch(archived) => archived.key() != *key,
            _ => true,
        });
    }

    /// Removes the finished jobs whose result is visible in `view`, the archiver's copy of the
    /// replicated state. Also removes the jobs that have waited too long for that copy to show
    /// their result, or the pause of their room's writes.
    pub(super) fn settle(&mut self, view: View<'_>) {
        self.jobs.retain(|key, job| match job.stage {
            Stage::Settling(until_ms) => {
                let current = view.stub_at(key, job.extent.position).map(|it| it.id());
                self.now_ms < until_ms && current == job.began_with
            }
            Stage::Held { until_ms, .. } => {
                self.now_ms < until_ms || view.head().holds.contains(&key.room, key.kind)
            }
            _ => true,
        });
    }

    /// Continues a job with the object that it has read, and returns the job's next stage. Returns
    /// `None` if the bytes are corrupt.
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
                self.upload(&key, Upload { objects: vec![NewObject { id: to, bytes }], call })
            }
            Purpose::Rewrite(mut draft) => {
                draft.add(&archived.decode(&bytes).ok()?);
                self.continue_draft(&key, draft)
            }
        })
    }

    fn continue_draft(&mut self, key: &Key, draft: Box<Draft>) -> Stage {
        if draft.missing().next().is_some() {
            return Stage::Fetching(Purpose::Rewrite(draft));
        }
        let upload = draft.finish(|| self.next_id());
        if upload.objects.is_empty() {
            self.submit(key, [upload.call].into())
        } else {
            self.upload(key, upload)
        }
    }

    fn fetch(&mut self, archived: &Archived) {
        self.start(Owner::Fetch(archived.clone()), Task::Get(archived.id().to_string()));
    }

    fn upload(&mut self, key: &Key, Upload { objects, call }: Upload) -> Stage {
        let count = objects.len();
        debug_assert!(count > 0, "no reply would end this upload");
        self.uploads.begin(key, self.now_ms);
        for NewObject { id, bytes } in objects {
            self.start(Owner::Job(key.clone()), Task::Put(id.to_string(), bytes));
        }
        if planted(Fault::StubBeforeUpload) {
            self.start(Owner::Job(key.clone()), Task::Call(call.clone()));
        }
        Stage::Uploading { call, count }
    }

    fn submit(&mut self, key: &Key, mut calls: VecDeque<Call>) -> Stage {
        let Some(call) = calls.pop_front() else { return Stage::Settling(self.after(SETTLE_MS)) };
        self.start(Owner::Job(key.clone()), Task::Call(call));
        Stage::Submitting(calls)
    }
}

/// How long a job waits for the archiver's copy of the replicated state to show a log entry of that
/// job, after the entry was applied.
const SETTLE_MS: u64 = 500;
/// How long the archiver leaves a room alone after its second conflict in a row: a write changed
/// the room during the upload, or the log refused to pause the room's writes.
const CONTENDED_MS: u64 = 10_000;
/// How long a job may wait for an archived object before the read counts as stalled. Other work
/// then stops waiting for that job.
const FETCH_MS: u64 = 1000;
/// The pause before a missing or corrupt object is fetched again, and the longest for an unreadable
/// one.
pub(super) const DAMAGED_MS: u64 = 30_000;
