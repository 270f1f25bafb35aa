//! Recovers the state from the base snapshot and the journal records after it.
//!
//! Segments are read from the newest back to the first one that starts at or before the snapshot's last entry, and
//! are replayed from there. Entries that the snapshot includes are skipped.
//!
//! The result is the state after a prefix of the records that includes all durable ones. It may be less compacted
//! than before the restart, with an older snapshot and more entries.

use std::collections::VecDeque;

use rollcall_replica::Format;
use rollcall_replica::consensus::ids::{Boot, Index};
use rollcall_replica::consensus::journal::{Adopt, Base, Record, Stored};
use rollcall_shared::id::NodeId;

use crate::backup;
use crate::error::{Damage, Failed, OpenError, Refused};
use crate::folder::Folder;
use crate::frame::{self, At, FileKind, FrameKind, Preamble};
use crate::names;
use crate::record::{self, End, Line, SegmentHead, SnapshotRef};
use crate::snapshot::{self, read_file};

/// The result of recovering a data directory.
#[derive(Debug)]
pub struct Recovered {
    /// The recovered persistent state.
    pub stored: Stored,
    /// The torn tail that was dropped because a crash interrupted its write, if any.
    pub cut: Option<Cut>,
    /// The segments that are still needed, oldest first.
    pub(crate) segments: VecDeque<Found>,
    /// The snapshot that the recovered log starts from.
    pub(crate) base: Option<SnapshotRef>,
    /// The number for the next snapshot file.
    pub(crate) next_snapshot: u64,
}

/// A segment that recovery has read and decoded.
#[derive(Debug)]
pub(crate) struct Found {
    pub(crate) format: Format,
    pub(crate) head: SegmentHead,
    /// The segment's records, each with the offset of its frame.
    pub(crate) lines: Vec<(u64, Line)>,
    pub(crate) end: End,
    pub(crate) frames: u64,
    sealed: bool,
}

/// A segment that is still needed for recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RetainedSegment {
    pub(crate) number: u64,
    /// The index of the log's last entry before this segment.
    pub(crate) last: Index,
    /// The number of bytes used in the segment.
    pub(crate) bytes: u64,
}

/// The torn tail of a journal, which recovery drops.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cut {
    /// The name of the segment with the torn tail.
    pub file: String,
    /// The byte offset at which the torn tail starts.
    pub offset: u64,
    /// Why the data at that offset is invalid.
    pub what: String,
}

/// Recovers the state from a data directory without modifying it.
///
/// # Errors
/// [`OpenError`] says why the data directory is unusable.
pub fn recover<F: Folder>(folder: &F, node: NodeId) -> Result<Recovered, OpenError> {
    recover_with(folder, node, &Sequential)
}

/// Runs two independent tasks, possibly in parallel.
pub trait Executor {
    /// Runs both tasks and returns their results.
    fn run<A: Send, B: Send>(
        &self,
        one: impl FnOnce() -> A + Send,
        other: impl FnOnce() -> B + Send,
    ) -> (A, B);
}

/// Runs two tasks one after the other.
#[derive(Clone, Copy, Debug)]
pub struct Sequential;

impl Executor for Sequential {
    fn run<A: Send, B: Send>(
        &self,
        one: impl FnOnce() -> A + Send,
        other: impl FnOnce() -> B + Send,
    ) -> (A, B) {
        (one(), other())
    }
}

/// Like [`recover`], but uses `executor` to read the snapshot and the journal, possibly in parallel.
///
/// # Errors
/// [`OpenError`] says why the data directory is unusable.
pub fn recover_with<F: Folder>(
    folder: &F,
    node: NodeId,
    executor: &impl Executor,
) -> Result<Recovered, OpenError> {
    let names = folder.names().map_err(Failed::new("read", "the data directory"))?;
    if names.iter().any(|name| name == names::GATEWAY) {
        return Err(Refused::OtherCommand("rollcall gateway").into());
    }
    let snapshots = names.iter().filter_map(|name| names::snapshot_number(name));
    let last_snapshot = snapshots.max();
    let Some(newest) = names.iter().filter_map(|name| names::journal_number(name)).max() else {
        if let Some(number) = last_snapshot {
            let what = "its journal is missing".into();
            return Err(Damage { file: names::snapshot(number), offset: 0, what }.into());
        }
        let (restored, readmitted) = (backup::restored(folder)?, is_readmitted(&names));
        let stored = Stored { restored, readmitted, ..Stored::empty(node) };
        return Ok(Recovered {
            stored,
            cut: None,
            segments: VecDeque::new(),
            base: None,
            next_snapshot: 1,
        });
    };
    let (newest, cut) = read_newest(folder, node, newest)?;
    // The newest journal segment always names the snapshot to recover from, because a snapshot named by an older
    // segment was durable before the newest segment was created.
    let base = newest.snapshot();
    let owner = (node, newest.boot());
    let (of_segments, of_snapshot) = (folder.clone(), folder.clone());
    let (segments, snapshot) = executor.run(
        move || read_segments(&of_segments, node, newest),
        move || base.map(|base| snapshot::read(&of_snapshot, base, owner)).transpose(),
    );
    let (segments, snapshot) = (segments?, snapshot?);
    let mut stored = Stored::empty(node);
    if let Some(snapshot) = snapshot {
        stored.log.install(snapshot);
    }
    let mut stored = replay(stored, &segments)?;
    if stored.log.cluster().is_none() {
        stored.restored = backup::restored(folder)?;
        stored.readmitted = is_readmitted(&names);
    }
    let next_snapshot = last_snapshot.max(base.map(|base| base.number)).map_or(1, |n| n + 1);
    Ok(Recovered { stored, cut, segments, base, next_snapshot })
}

fn is_readmitted(names: &[String]) -> bool {
    names.iter().any(|name| name == names::READMITTED)
}

impl Found {
    /// The boot id (random id of the data directory), from the segment's header or its `Boot` record.
    fn boot(&self) -> Option<Boot> {
        let of_line = |line: &(u64, Line)| match line.1 {
            Line::Boot(boot) => Some(boot),
            _ => None,
        };
        self.head.state.boot.or_else(|| self.lines.iter().find_map(of_line))
    }

    /// The newest snapshot that this journal segment names as the starting point for recovery.
    fn snapshot(&self) -> Option<SnapshotRef> {
        let newest = self.lines.iter().rev().find_map(|(_, line)| match line {
            Line::Base(snapshot) | Line::AdoptSnapshot { snapshot, .. } => Some(*snapshot),
            _ => None,
        });
        newest.or(self.head.snapshot)
    }

    pub(crate) const fn to_retained(&self) -> RetainedSegment {
        RetainedSegment {
            number: self.head.number,
            last: self.head.state.last,
            bytes: self.end.offset,
        }
    }

    fn name(&self) -> String {
        names::journal(self.head.number)
    }
}

/// Reads the newest segment, and returns it with its torn tail, if any.
fn read_newest<F: Folder>(
    folder: &F,
    node: NodeId,
    number: u64,
) -> Result<(Found, Option<Cut>), OpenError> {
    let (newest, cut) = read_segment(folder, node, number, None)?;
    if newest.sealed {
        let what = "the next journal segment is missing".into();
        return Err(Damage { file: newest.name(), offset: newest.end.offset, what }.into());
    }
    Ok((newest, cut))
}

/// Reads the segments that are still needed, and returns them oldest first.
fn read_segments<F: Folder>(
    folder: &F,
    node: NodeId,
    newest: Found,
) -> Result<VecDeque<Found>, OpenError> {
    let index = newest.snapshot().map_or(Index(0), |snapshot| snapshot.index);
    let mut segments = VecDeque::from([newest]);
    while let Some(first) = segments.front()
        && first.head.state.last > index
    {
        let Some(end) = first.head.previous else {
            let what = "the reference to the previous segment is missing".into();
            return Err(Damage { file: first.name(), offset: 0, what }.into());
        };
        let (segment, _) = read_segment(folder, node, end.number, Some(end))?;
        segments.push_front(segment);
    }
    Ok(segments)
}

/// Reads a segment. `end` is known for every segment except the newest.
fn read_segment<F: Folder>(
    folder: &F,
    node: NodeId,
    number: u64,
    end: Option<End>,
) -> Result<(Found, Option<Cut>), OpenError> {
    let name = names::journal(number);
    let mut bytes = read_file(folder, &name)?;
    let Preamble { format, salt } = frame::read_preamble(&name, FileKind::Journal, &bytes)?;
    let damage = |offset: usize, what: &str| {
        OpenError::from(Damage { file: name.clone(), offset: offset as u64, what: what.into() })
    };
    let (head, mut offset) = match frame::read(&bytes, salt, frame::PREAMBLE) {
        At::Frame(frame) if (frame.kind, frame.number) == (FrameKind::Head, 0) => {
            let (head, _) = format
                .read::<SegmentHead>(frame.content)
                .map_err(|_| damage(frame::PREAMBLE, "cannot decode the header"))?;
            (head, frame.next)
        }
        At::Frame(_) => return Err(damage(frame::PREAMBLE, "the header is missing")),
        At::Nothing => return Err(damage(frame::PREAMBLE, "the file is empty")),
        At::Broken(what) => return Err(damage(frame::PREAMBLE, what)),
    };
    if head.node != node {
        return Err(Refused::WrongServer { found: head.node, expected: node }.into());
    }
    if head.number != number || end.is_some_and(|end| end.salt != salt) {
        return Err(Refused::Mixed { file: name }.into());
    }
    if let Some(end) = end {
        let until = usize::try_from(end.offset).unwrap_or(usize::MAX);
        if bytes.len() < until {
            return Err(damage(bytes.len(), "the file is truncated"));
        }
        bytes.truncate(until);
    }
    let (mut lines, mut frames, mut sealed, mut cut) = (Vec::new(), 1, false, None);
    while offset < bytes.len() && !sealed {
        let frame = match frame::read(&bytes, salt, offset) {
            At::Frame(frame) if frame.number == frames => frame,
            At::Frame(_) => return Err(damage(offset, "a preceding frame is missing")),
            At::Nothing if end.is_none() => break,
            At::Nothing => return Err(damage(offset, "the file is truncated")),
            // A group of records is written only after the previous one is durable. An invalid frame before a valid
            // one is therefore corruption, not a torn write.
            At::Broken(what)
                if end.is_some() || frame::find(&bytes, salt, offset, frames + 1).is_some() =>
            {
                return Err(damage(offset, what));
            }
            At::Broken(what) => {
                let offset = offset as u64;
                cut = Some(Cut { file: name.clone(), offset, what: what.into() });
                break;
            }
        };
        match frame.kind {
            FrameKind::Group => {
                let group =
                    record::lines(format, frame.content).map_err(|what| damage(offset, what))?;
                lines.extend(group.into_iter().map(|line| (offset as u64, line)));
            }
            FrameKind::Seal if end.is_none() => sealed = true,
            _ => return Err(damage(offset, "unexpected frame")),
        }
        (offset, frames) = (frame.next, frames + 1);
    }
    if end.is_none() && !sealed && (bytes.len() as u64) < head.bytes {
        let what = format!("the file has {} bytes instead of {}", bytes.len(), head.bytes);
        return Err(damage(bytes.len(), &what));
    }
    let end = end.unwrap_or(End { number, salt, offset: offset as u64 });
    Ok((Found { format, head, lines, end, frames, sealed }, cut))
}

/// Replays the segments' records onto a state whose log holds only the snapshot.
fn replay(stored: Stored, segments: &VecDeque<Found>) -> Result<Stored, OpenError> {
    let Some(first) = segments.front() else { return Ok(stored) };
    let mut replay = Replay::new(stored, &first.head);
    for segment in segments {
        for (offset, line) in &segment.lines {
            let fault = |what: &str| Damage {
                file: segment.name(),
                offset: *offset,
                what: format!("inconsistent records: {what}"),
            };
            replay.take(line).map_err(fault)?;
        }
    }
    replay.finish().map_err(|what| {
        let file = segments.back().map_or_else(String::new, Found::name);
        Damage { file, offset: 0, what: what.into() }.into()
    })
}

/// The persistent state while the journal is replayed. Its log starts after the snapshot, even if the journal
/// records start earlier.
struct Replay {
    stored: Stored,
    /// The index of the last entry that the snapshot includes.
    base: Index,
    /// The log's last index at the time of the record being replayed.
    last: Index,
}

impl Replay {
    fn new(mut stored: Stored, head: &SegmentHead) -> Self {
        let state = &head.state;
        stored.boot = state.boot;
        stored.promised = state.promised;
        stored.established = state.established;
        stored.pending = state.pending.clone();
        stored.voter = state.voter;
        let base = stored.log.snapshot_index();
        Self { stored, base, last: state.last }
    }

    fn take(&mut self, line: &Line) -> Result<(), &'static str> {
        let record = match line {
            Line::Boot(boot) => Record::Boot(*boot),
            Line::Promise(epoch) if *epoch > self.stored.promised => Record::Promise(*epoch),
            Line::Promise(_) => return Err("the promised epoch does not increase"),
            Line::Append { first, entries } => {
                if *first != self.last.next() {
                    return Err("entries are missing");
                }
                self.last = Index(self.last.0 + entries.len() as u64);
                let skip = self.skipped(*first, entries.len());
                if skip == entries.len() {
                    return Ok(());
                }
                let first = Index(first.0 + skip as u64);
                Record::Append { first, entries: entries[skip..].to_vec() }
            }
            Line::Adopt { epoch, keep, entries } => {
                if *keep > self.last {
                    return Err("the log continues from a missing entry");
                }
                return self.adopt(*epoch, *keep, entries);
            }
            Line::AdoptSnapshot { epoch, snapshot, entries } => {
                return self.adopt(*epoch, snapshot.index, entries);
            }
            Line::Voter => Record::Voter,
            Line::Base(_) => return Ok(()),
        };
        self.stored.apply(&record);
        Ok(())
    }

    fn adopt(
        &mut self,
        epoch: rollcall_replica::consensus::ids::Epoch,
        keep: Index,
        entries: &[std::sync::Arc<rollcall_replica::consensus::entry::Entry>],
    ) -> Result<(), &'static str> {
        if !self.stored.may_adopt(epoch) {
            return Err("the log belongs to an epoch that was not promised");
        }
        self.last = Index(keep.0 + entries.len() as u64);
        let entries = entries[self.skipped(keep.next(), entries.len())..].to_vec();
        // Entries covered by the snapshot are no longer in the log, so the log cannot be truncated to a point
        // before the snapshot.
        let last = keep.max(self.base);
        let voter = self.stored.voter;
        let (base, none) = (Base::Keep(last), Vec::new());
        self.stored.apply(&Record::Adopt(Adopt { epoch, base, entries: none }));
        // Recovery loads the snapshot before it replays the journal. The snapshot must not make this server a voter
        // until `finish` ends the replay.
        self.stored.voter = voter;
        self.stored.apply(&Record::Append { first: last.next(), entries });
        Ok(())
    }

    /// How many of `count` entries starting at `first` the snapshot already includes.
    fn skipped(&self, first: Index, count: usize) -> usize {
        let before = self.base.next().0.saturating_sub(first.0);
        usize::try_from(before).unwrap_or(usize::MAX).min(count)
    }

    fn finish(mut self) -> Result<Stored, &'static str> {
        if self.last < self.base {
            return Err("the log ends before the snapshot");
        }
        // This server is a voter if the snapshot shows that the cluster's first entry (INIT) listed its boot id,
        // the random id of its data directory (R26).
        if let Some((snapshot, boot)) = self.stored.log.snapshot().zip(self.stored.boot) {
            let named = snapshot.admissions.at(self.stored.node, Index(1));
            self.stored.voter |= named == Some((Index(1), boot));
        }
        Ok(self.stored)
    }
}
