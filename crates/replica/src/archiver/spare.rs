//! Finds the objects that kept backups name, before a sweep deletes (A27), and encodes their lists.
//!
//! A list has a round and a number for each object in the backup's own folder, and then a CRC-32 of
//! its name and these bytes. All are little-endian. Later releases must be able to read it.

use std::collections::{BTreeMap, BTreeSet};

use super::catalog::{BackupId, Catalog, File, Seal};
use super::{Archiver, BackupTask, Notice, Owner, Reply, Task};
use crate::archive::ObjectId;
use crate::fault::{Fault, planted};

/// One sweep's search. It runs one request at a time.
#[derive(Debug)]
pub(super) struct Sparing {
    /// This term's last backup. Listings that lack it are not of the right storage.
    own: Seal,
    /// The noted objects that no list has named so far, and the others.
    pub(super) unnamed: BTreeSet<ObjectId>,
    pub(super) spared: Vec<ObjectId>,
    /// The backups whose lists are still to be read, with the seals of the complete ones.
    unread: BTreeMap<BackupId, Option<Seal>>,
    step: Step,
    is_in_flight: bool,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Listing,
    /// A second listing adds what the first has omitted.
    Relisting,
    Reading(BackupId, Option<Seal>),
    Rebuilding(Seal),
    Done,
    Failed,
}

/// How a search has ended.
pub(super) enum Verdict {
    Complete,
    Failed,
}

impl Sparing {
    pub(super) fn new(own: Seal, noted: Vec<ObjectId>) -> Self {
        Self {
            own,
            unnamed: noted.into_iter().collect(),
            spared: Vec::new(),
            unread: BTreeMap::new(),
            step: Step::Listing,
            is_in_flight: false,
        }
    }

    fn add(&mut self, catalog: &Catalog) {
        for file in catalog.files() {
            if let File::List(id) = file {
                self.unread.entry(id).or_default();
            }
        }
        self.unread.extend(catalog.complete().map(|seal| (seal.id, Some(seal))));
    }

    /// Spares these objects, and goes on to the next list.
    fn spare(&mut self, named: &[ObjectId]) -> Step {
        if !planted(Fault::KeptBackupSwept) {
            self.spared.extend(named.iter().filter_map(|id| self.unnamed.take(id)));
        }
        self.unread.pop_last().map_or(Step::Done, |(id, seal)| Step::Reading(id, seal))
    }
}

impl Archiver {
    /// Starts the search's next request, unless it has ended. The storage must be current.
    pub(super) fn poll_sparing(&mut self, sparing: &mut Sparing) -> Option<Verdict> {
        // A backup that the pruner is deleting would look damaged.
        if sparing.is_in_flight || !self.pruner.is_idle() {
            return None;
        }

        let task = match sparing.step {
            Step::Listing | Step::Relisting => {
                Task::Backup(BackupTask::List(sparing.own.id.folder))
            }
            Step::Reading(id, _) => Task::Get(File::List(id).to_string()),
            Step::Rebuilding(seal) => Task::Backup(BackupTask::ReadObjects(seal)),
            Step::Done => return Some(Verdict::Complete),
            Step::Failed => return Some(Verdict::Failed),
        };
        sparing.is_in_flight = true;
        self.start(Owner::Sweep, task);
        None
    }

    pub(super) fn advance_sparing(&mut self, sparing: &mut Sparing, reply: Reply) {
        sparing.is_in_flight = false;
        if let Reply::Backups(catalog) = &reply {
            sparing.add(catalog);
        }

        sparing.step = match (sparing.step, reply) {
            (Step::Listing, Reply::Backups(_)) => Step::Relisting,
            (Step::Relisting, Reply::Backups(_))
                if sparing.unread.contains_key(&sparing.own.id) =>
            {
                sparing.spare(&[])
            }
            (Step::Reading(id, seal), Reply::Bytes(list)) => match (decode(id, &list), seal) {
                (None, Some(seal)) => Step::Rebuilding(seal),
                (named, _) => sparing.spare(&named.unwrap_or_default()),
            },
            (Step::Reading(_, Some(seal)), _) => Step::Rebuilding(seal),
            (Step::Reading(_, None), Reply::Missing) => sparing.spare(&[]),
            (Step::Rebuilding(seal), Reply::Listed(named)) => {
                let list = encode(seal.id, named.iter().copied());
                self.start(Owner::Report, Task::Put(File::List(seal.id).to_string(), list));
                self.notify(Notice::ListRebuilt(seal));
                sparing.spare(&named)
            }
            (Step::Rebuilding(seal), _) => {
                self.notify(Notice::BackupUnreadable(seal));
                Step::Failed
            }
            _ => Step::Failed,
        };
    }
}

pub(super) fn encode(backup: BackupId, objects: impl Iterator<Item = ObjectId>) -> Vec<u8> {
    let mut list = Vec::new();
    for id in objects.filter(|id| id.folder == backup.folder) {
        list.extend(id.round.to_le_bytes());
        list.extend(id.number.to_le_bytes());
    }
    list.extend(checksum(backup, &list));
    list
}

fn decode(backup: BackupId, list: &[u8]) -> Option<Vec<ObjectId>> {
    let (entries, stored) = list.split_last_chunk()?;
    if *stored != checksum(backup, entries) {
        return None;
    }

    let objects = entries.chunks(ENTRY_BYTES).map(|entry| {
        let (round, number) = entry.split_first_chunk()?;
        let number = u64::from_le_bytes(number.try_into().ok()?);
        Some(ObjectId { folder: backup.folder, round: u32::from_le_bytes(*round), number })
    });
    objects.collect()
}

/// The name is included, so that another backup's list does not pass.
fn checksum(backup: BackupId, entries: &[u8]) -> [u8; 4] {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(File::List(backup).to_string().as_bytes());
    hasher.update(entries);
    hasher.finalize().to_le_bytes()
}

const ENTRY_BYTES: usize = 12;
