//! The journal as it is written: records gather to a group, a group is one frame, and one sync makes
//! it durable.
//!
//! Owns when a segment is full, when a snapshot is due and which files are needed no more; who runs
//! it decides on which thread. Every call does all it has to do before it returns.

mod rolling;
mod start;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use rollcall_replica::Format;
use rollcall_replica::consensus::ids::{Index, Lsn};
use rollcall_replica::consensus::journal::{Adopt, Base, Record, Stored};
use rollcall_replica::consensus::log::Snapshot;

use crate::fault::Failed;
use crate::folder::Folder;
use crate::frame::{self, FrameKind};
use crate::names;
use crate::record::{self, Line, SnapshotRef, State};
use crate::recovery::Kept;
use crate::salts::Salts;
use crate::segment::{self, Segment};
use crate::snapshot::{SnapshotJob, SnapshotWriter, Written};

/// How large things get.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// The room of a segment, bytes. One that has to take a larger group is larger.
    pub segment_bytes: u64,
    /// A snapshot is due after that many bytes of records, or as many as the last snapshot has,
    /// whichever is more: so what is written for snapshots is no more than what is written anyhow.
    pub snapshot_after: u64,
    /// When a journal is opened, the last segments that have that many bytes together are written
    /// anew as one: so starts do not leave ever more of them.
    pub rewrite_bytes: u64,
}

impl Settings {
    /// The settings for a journal that is due for a snapshot at `snapshot_after` bytes.
    #[must_use]
    pub fn scaled(snapshot_after: u64) -> Self {
        let segment_bytes = segment::BYTES.min(snapshot_after / 4);
        Self { segment_bytes, snapshot_after, rewrite_bytes: segment_bytes / 4 }
    }

    /// The journal size at which a snapshot is due, after one of `snapshot_bytes`.
    fn threshold(&self, snapshot_bytes: u64) -> u64 {
        self.snapshot_after.max(snapshot_bytes).max(1)
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self::scaled(64 << 20)
    }
}

/// A journal that is being written.
pub struct Journal<F: Folder> {
    folder: F,
    settings: Settings,
    salts: Salts,
    /// What all records together mean, those that are not durable included.
    stored: Stored,
    /// The state before the first record of the group that gathers.
    before: State,
    segment: Segment<F::File>,
    /// All segments that are needed, the oldest first; the last one is the one that is written to.
    segments: VecDeque<Kept>,
    spare: Option<F::File>,
    /// The records that gather, and their format.
    group: Vec<u8>,
    format: Format,
    /// The last record that was given, that is written, that is durable.
    given: Lsn,
    written: Lsn,
    durable: Lsn,
    /// Whether something is written and not synced.
    unsynced: bool,
    snapshots: Snapshots,
    obsolete: Vec<String>,
    /// The total size of all segments that became obsolete.
    discarded_bytes: u64,
    /// Whether the last attempt to allocate a regular segment failed.
    is_short_of_space: bool,
    /// Whether a [`Record::Erase`] is pending.
    must_erase: bool,
}

/// What is known of snapshots.
#[derive(Default)]
struct Snapshots {
    /// The one that counts.
    base: Option<SnapshotRef>,
    /// One that counts when what is written is durable.
    written: Option<SnapshotRef>,
    /// One that counts when what gathers is durable.
    gathered: Option<SnapshotRef>,
    /// One that may be written once the record at this place is durable.
    newest: Option<(Lsn, Arc<Snapshot>)>,
    /// The one that is being written.
    writing: Option<u64>,
    /// An erasure needs a snapshot of at least this entry.
    required: Index,
    /// The files there are.
    files: BTreeSet<u64>,
    next: u64,
}

impl<F: Folder> Journal<F> {
    /// Takes the next record, to be written with the group. A snapshot that it adopts is written and
    /// durable when this returns.
    ///
    /// # Errors
    /// The disk fails.
    pub fn append(&mut self, record: Record) -> Result<(), Failed> {
        self.append_in_steps(record, || {})
    }

    /// The same, for one who watches that the disk goes on: says `progress` between the steps of a
    /// snapshot.
    ///
    /// # Errors
    /// The disk fails.
    pub fn append_in_steps(
        &mut self,
        record: Record,
        progress: impl FnMut(),
    ) -> Result<(), Failed> {
        self.given = Lsn(self.given.0 + 1);
        if self.group.is_empty() {
            self.before = State::of(&self.stored);
        }
        self.stored.apply(&record);
        let mut staged = None;
        match &record {
            Record::Adopt(Adopt { base: Base::Snapshot(snapshot), .. }) => {
                staged = Some(self.stage(snapshot, progress)?);
                self.snapshots.gathered = staged;
                self.snapshots.newest = None;
            }
            Record::Compact { snapshot, .. } => {
                self.snapshots.newest = Some((self.given, Arc::clone(snapshot)));
            }
            Record::Erase => self.must_erase = true,
            _ => {}
        }
        if let Some(line) = Line::new(record, staged) {
            self.follow_format();
            line.push(self.format, &mut self.group);
        }
        Ok(())
    }

    /// Goes over to the format that the log has come to, with all that has gathered: a group has one.
    fn follow_format(&mut self) {
        let format = self.stored.log.format().for_files();
        if format > self.format {
            let gathered = std::mem::take(&mut self.group);
            for line in record::lines(self.format, &gathered).expect("it was written here") {
                line.push(format, &mut self.group);
            }
            self.format = format;
        }
    }

    /// How many bytes have gathered.
    #[must_use]
    pub const fn gathered(&self) -> usize {
        self.group.len()
    }

    /// Writes the group that has gathered.
    ///
    /// # Errors
    /// The disk fails.
    ///
    /// # Panics
    /// When the group before was not synced: only one at a time may be left unfinished by a crash.
    pub fn write(&mut self) -> Result<(), Failed> {
        assert!(!self.unsynced, "one group after the other is made durable");
        if !self.group.is_empty() {
            let size = frame::size(self.group.len()) as u64;
            if !self.segment.has_room(size) || self.segment.format() != self.format {
                self.roll(self.before.clone(), &[], size)?;
            }
            self.segment.push(FrameKind::Group, &self.group)?;
            self.group.clear();
            self.unsynced = true;
        }
        self.written = self.given;
        if let Some(snapshot) = self.snapshots.gathered.take() {
            self.snapshots.written = Some(snapshot);
        }
        Ok(())
    }

    /// Makes what is written durable; up to which record all is durable now.
    ///
    /// # Errors
    /// The disk fails; what is durable is not known then.
    pub fn sync(&mut self) -> Result<Lsn, Failed> {
        if self.unsynced {
            self.segment.sync()?;
            self.unsynced = false;
            if let Some(last) = self.segments.back_mut() {
                last.bytes = self.segment.used();
            }
        }
        self.durable = self.written;
        if let Some(snapshot) = self.snapshots.written.take() {
            self.snapshots.base = Some(snapshot);
            self.forget(snapshot);
        }
        if self.must_erase && self.durable == self.given && self.group.is_empty() {
            self.erase()?;
        }
        Ok(self.durable)
    }

    /// Leaves a mark that all before it is durable, without making the mark so: what is broken before
    /// one was damaged, and not left unfinished by a crash. To be called after a sync when nothing
    /// more is to be written for now.
    ///
    /// # Errors
    /// The disk fails.
    pub fn mark(&mut self) -> Result<(), Failed> {
        if self.unsynced { Ok(()) } else { self.segment.mark() }
    }

    /// Whether [`Journal::offer_spare`] is of use. Before there is a log it would only take the room of the
    /// segment that begins one.
    #[must_use]
    pub fn wants_spare(&self) -> bool {
        self.spare.is_none() && self.stored.log.last() > Index(0)
    }

    /// Takes the file that [`Journal::make_spare`] has made, for the next segment.
    pub fn offer_spare(&mut self, file: F::File) {
        self.spare = Some(file);
        self.is_short_of_space = false;
    }

    /// Reports that the disk has no space for a spare. A snapshot is then due as soon as it frees a segment.
    pub const fn spare_refused(&mut self) {
        self.is_short_of_space = true;
    }

    /// Whether the last attempt to allocate a regular segment failed.
    pub const fn is_short_of_space(&self) -> bool {
        self.is_short_of_space
    }

    /// Makes the file of a next segment ahead, on any thread; one at a time. Says `progress` between
    /// steps.
    ///
    /// # Errors
    /// The disk fails, or has no room.
    pub fn make_spare(
        folder: &F,
        settings: Settings,
        progress: impl FnMut(),
    ) -> Result<F::File, Failed> {
        segment::make_spare(folder, settings.segment_bytes, progress)
    }

    /// Removes what is there of a next segment that could not be made.
    ///
    /// # Errors
    /// There is nothing, or the disk fails.
    pub fn remove_spare(folder: &F) -> Result<(), Failed> {
        folder.remove(names::SPARE).map_err(Failed::new("remove", names::SPARE))
    }

    /// How many bytes of records there are behind the snapshot that counts.
    pub fn bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.bytes).sum()
    }

    /// How many bytes that snapshot has; 0 where there is none.
    pub fn snapshot_bytes(&self) -> u64 {
        self.snapshots.base.map_or(0, |base| base.bytes)
    }

    /// A snapshot that is to be written now, one at a time. [`SnapshotWriter`] does it, on any
    /// thread; [`Journal::snapshot_written`] takes it.
    pub fn poll_snapshot(&mut self) -> Option<SnapshotJob> {
        if self.snapshots.writing.is_some() || !self.is_snapshot_due() {
            return None;
        }
        let base = self.snapshots.last();
        let durable = self.durable;
        let may = |(lsn, snapshot): &mut (Lsn, Arc<Snapshot>)| {
            *lsn <= durable && base.is_none_or(|base| base.index < snapshot.index)
        };
        let (_, snapshot) = self.snapshots.newest.take_if(may)?;
        let job = self.job(snapshot);
        self.snapshots.writing = Some(job.number);
        Some(job)
    }

    fn is_snapshot_due(&self) -> bool {
        let newest = self.stored.log.snapshot_index();
        let frees_segment = || self.segments.iter().skip(1).any(|it| it.last <= newest);
        self.urgency() > 0 || self.is_erasing() || self.is_short_of_space && frees_segment()
    }

    /// Whether an erasure has yet to start its segment. [`Journal::sync`] tries that again.
    pub const fn must_erase(&self) -> bool {
        self.must_erase
    }

    /// Whether an erasure waits for its snapshot.
    fn is_erasing(&self) -> bool {
        self.snapshots.last().map_or(Index(0), |last| last.index) < self.snapshots.required
    }

    /// The journal size at which a snapshot is due.
    pub fn threshold(&self) -> u64 {
        self.settings.threshold(self.snapshot_bytes())
    }

    /// Whether the journal has outgrown its share of the disk, twice the threshold. The remaining space is then left to
    /// the snapshot.
    pub fn is_oversized(&self) -> bool {
        self.urgency() >= 2
    }

    /// The total size of all segments that became obsolete since the start.
    pub const fn discarded_bytes(&self) -> u64 {
        self.discarded_bytes
    }

    /// The sizes in use.
    pub const fn settings(&self) -> Settings {
        self.settings
    }

    /// How many times as much is written behind the last snapshot as makes a new one due.
    #[must_use]
    pub fn urgency(&self) -> u64 {
        self.bytes() / self.threshold()
    }

    /// Counts on a snapshot once the next group is durable, if none that is newer has come meanwhile.
    pub fn snapshot_written(&mut self, written: Written) {
        let Written(snapshot) = written;
        self.snapshots.writing = None;
        self.snapshots.files.insert(snapshot.number);
        if self.snapshots.last().is_some_and(|last| last.index >= snapshot.index) {
            if let Some(base) = self.snapshots.base {
                self.forget(base);
            }
            return;
        }
        if self.group.is_empty() {
            self.before = State::of(&self.stored);
        }
        Line::Base(snapshot).push(self.format, &mut self.group);
        self.snapshots.gathered = Some(snapshot);
    }

    /// Takes in that the snapshot that was being written is not, for want of room: the next one that
    /// is due is tried.
    pub fn snapshot_given_up(&mut self) {
        self.snapshots.writing = None;
    }

    /// Offers the newest snapshot to [`Journal::poll_snapshot`] again, after it was given up.
    pub fn retry_snapshot(&mut self) {
        let newest = self.stored.log.snapshot();
        self.snapshots.newest = newest.map(|snapshot| (self.given, Arc::clone(snapshot)));
    }

    /// Files that are needed no more, to be removed by anyone.
    pub fn take_obsolete(&mut self) -> Vec<String> {
        std::mem::take(&mut self.obsolete)
    }

    /// Takes back what [`Journal::take_obsolete`] gave, where nobody could remove it yet.
    pub fn keep_obsolete(&mut self, names: Vec<String>) {
        self.obsolete.extend(names);
    }

    /// The folder it is in.
    #[must_use]
    pub const fn folder(&self) -> &F {
        &self.folder
    }

    /// Up to which record all is durable.
    #[must_use]
    pub const fn durable(&self) -> Lsn {
        self.durable
    }

    fn job(&mut self, snapshot: Arc<Snapshot>) -> SnapshotJob {
        let number = self.snapshots.next;
        self.snapshots.next += 1;
        let (node, boot) = (self.stored.node, self.stored.boot);
        SnapshotJob { number, salt: self.salts.next(), node, boot, snapshot }
    }

    /// Writes a snapshot that a log is to begin with.
    fn stage(
        &mut self,
        snapshot: &Arc<Snapshot>,
        mut progress: impl FnMut(),
    ) -> Result<SnapshotRef, Failed> {
        let job = self.job(Arc::clone(snapshot));
        let mut writer = SnapshotWriter::new(self.folder.clone(), job)?;
        loop {
            if let Some(Written(written)) = writer.step()? {
                self.snapshots.files.insert(written.number);
                return Ok(written);
            }
            progress();
        }
    }

    /// What is not needed any more since this snapshot counts.
    fn forget(&mut self, base: SnapshotRef) {
        // Recovery starts at the same segment.
        let first = self.segments.iter().rposition(|segment| segment.last <= base.index);
        for segment in self.segments.drain(..first.unwrap_or(0)) {
            self.discarded_bytes += segment.bytes;
            self.obsolete.push(names::journal(segment.number));
        }
        let keep = [Some(base), self.snapshots.written, self.snapshots.gathered];
        let keep = keep.map(|snapshot| snapshot.map(|snapshot| snapshot.number));
        let needless: Vec<_> =
            self.snapshots.files.extract_if(.., |number| !keep.contains(&Some(*number))).collect();
        self.obsolete.extend(needless.into_iter().map(names::snapshot));
    }
}

impl Snapshots {
    /// The one that will count when all is durable.
    fn last(&self) -> Option<SnapshotRef> {
        self.gathered.or(self.written).or(self.base)
    }
}

#[cfg(test)]
mod tests;
