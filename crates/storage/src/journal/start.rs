//! Opens a journal: starts a new segment after the recovered ones, and removes leftover files.

use std::collections::{BTreeSet, VecDeque};

use rollcall_replica::Format;
use rollcall_replica::consensus::entry::Op;
use rollcall_replica::consensus::ids::{Index, Lsn};
use rollcall_replica::consensus::journal::Stored;
use rollcall_shared::id::NodeId;

use super::{Journal, Settings, Snapshots};
use crate::fault::{Failed, OpenError};
use crate::folder::Folder;
use crate::frame::Preamble;
use crate::record::{Line, SegmentHead, State};
use crate::recovery::{Cut, Found, Kept, Recovered, recover};
use crate::salts::Salts;
use crate::{names, segment};

impl<F: Folder> Journal<F> {
    /// Opens the journal of a server, or begins one in an empty folder. `seed` is random.
    ///
    /// # Errors
    /// [`OpenError`] says what is wrong with the folder. Nothing in it has changed then, except where
    /// the disk failed.
    pub fn open(
        folder: F,
        node: NodeId,
        settings: Settings,
        seed: u64,
    ) -> Result<(Self, Stored, Option<Cut>), OpenError> {
        let recovered = recover(&folder, node)?;
        Ok(Self::go_on(folder, recovered, settings, seed)?)
    }

    /// Goes on with what [`recover`] has found in the same folder. `seed` is random.
    ///
    /// # Errors
    /// The disk fails.
    pub fn go_on(
        folder: F,
        recovered: Recovered,
        settings: Settings,
        seed: u64,
    ) -> Result<(Self, Stored, Option<Cut>), Failed> {
        // What a process that was killed has written is there, but perhaps not durable.
        folder.sync().map_err(Failed::new("sync", "the data directory"))?;
        let Recovered { stored, cut, segments: mut found, base, next_snapshot } = recovered;
        let node = stored.node;
        let number = found.back().map_or(1, |newest| newest.end.number + 1);
        let mut left = settings.rewrite_bytes;
        let mut anew = VecDeque::new();
        while let Some(last) = found.pop_back_if(|last| last.end.offset <= left) {
            left -= last.end.offset;
            anew.push_front(last);
        }
        // What was cut off the log since may have needed a newer one.
        let before = anew.back().map(|found| found.format).unwrap_or_default();
        let format = stored.log.format().max(before).for_files();
        let (state, group) = beginning(&stored, !found.is_empty(), &anew, format);
        let (last, previous) = (state.last, found.back().map(|found| found.end));
        let head = SegmentHead { node, number, bytes: 0, previous, state, snapshot: base };
        let mut salts = Salts::new(seed);
        // Before there is a log there is little to keep, and the log goes on in a new segment where it is of a
        // newer format.
        let is_new = stored.log.last() == Index(0);
        let room =
            if is_new { settings.segment_bytes.min(NEW_BYTES) } else { settings.segment_bytes };
        let preamble = Preamble { format, salt: salts.next() };
        let segment = segment::make(&folder, None, room, preamble, head, &group, 0)?;
        if let Some(found) = found.back() {
            segment::seal(&folder, found)?;
        }
        let mut segments: VecDeque<_> = found.iter().map(Found::kept).collect();
        segments.push_back(Kept { number, last, bytes: segment.used() });
        let files = base.iter().map(|base| base.number).collect();
        let (written, gathered, newest, writing) = Default::default();
        let snapshots =
            Snapshots { base, written, gathered, newest, writing, files, next: next_snapshot };
        let journal = Self {
            before: State::of(&stored),
            folder,
            settings,
            salts,
            stored: Stored { restored: None, ..stored.clone() },
            segment,
            segments,
            spare: None,
            group: Vec::new(),
            format,
            given: Lsn(0),
            written: Lsn(0),
            durable: Lsn(0),
            unsynced: false,
            snapshots,
            obsolete: Vec::new(),
        };
        journal.remove_leftovers()?;
        Ok((journal, stored, cut))
    }

    fn remove_leftovers(&self) -> Result<(), Failed> {
        let mut needed: BTreeSet<_> =
            self.segments.iter().map(|segment| names::journal(segment.number)).collect();
        needed.extend(self.snapshots.files.iter().map(|number| names::snapshot(*number)));
        let begun = match self.stored.log.entry(Index(1)).map(|entry| &entry.op) {
            Some(Op::Init(init)) => init.restored,
            _ => false,
        };
        if self.stored.log.cluster().is_none() {
            needed.insert(names::READMITTED.to_owned());
        }
        if !begun {
            // What a cluster is to begin with is not ours to remove unless one has.
            needed.insert(names::RESTORED.to_owned());
        }
        let found = self.folder.names().map_err(Failed::new("read", "the data directory"))?;
        for name in found.iter().filter(|name| names::is_ours(name) && !needed.contains(*name)) {
            self.folder.remove(name).map_err(Failed::new("remove", name))?;
        }
        Ok(())
    }
}

/// What a segment begins with: the state before its group, and that. `anew` is what the group is to
/// replace, and whether something is kept that is before it says `kept`.
fn beginning(
    stored: &Stored,
    kept: bool,
    anew: &VecDeque<Found>,
    format: Format,
) -> (State, Vec<u8>) {
    let (mut state, mut group) = (State::of(stored), Vec::new());
    if !kept {
        let first = stored.log.first();
        let entries: Vec<_> = stored.log.entries(first, usize::MAX).cloned().collect();
        state.last = first.previous();
        if !entries.is_empty() {
            Line::Append { first, entries }.push(format, &mut group);
        }
    } else if let Some(first) = anew.front() {
        state = first.head.state.clone();
        anew.iter()
            .flat_map(|found| &found.lines)
            .for_each(|(_, line)| line.push(format, &mut group));
    }
    (state, group)
}

/// How long the first segment of a new folder is.
const NEW_BYTES: u64 = 64 << 10;
