//! A gateway's record of how far it has seen the log, and the file that keeps it across restarts.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};

use rollcall_log_store::{Evidence, Log};
use rollcall_replica::gateway::state::State as ReplicatedState;
use serde::{Deserialize, Serialize};

use super::startup::Base;
use crate::backend::folder::DiskFolder;
use crate::runtime::clock;

/// A gateway's record of how far it has seen the log: enough to detect a rollback of the log store, and to continue
/// the sequence numbers after one.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    /// The id of the cluster incarnation.
    pub(super) directory: u64,
    /// The id of the original cluster, before any recovery from data loss replaced it with a new incarnation.
    pub(super) origin: u64,
    /// The log store's network address. It lets a gateway recognize the same store even after that store has lost
    /// all of this cluster's data.
    pub(super) location: String,
    /// The sequence number that was next to be issued at `time_ms`, a time in Unix milliseconds.
    pub(super) next_number: u64,
    pub(super) time_ms: u64,
    pub(super) evidence: Evidence,
}

impl Checkpoint {
    /// Builds a checkpoint (a record of how far a gateway has seen the log) from the replicated state alone. This
    /// is for data directories of version 0.1, which have no stored checkpoint for detecting a rollback of the log
    /// store.
    pub(super) fn of_state(log: &Log, base: &Base, state: &ReplicatedState) -> Self {
        Self {
            directory: base.directory().0,
            origin: base.origin(),
            location: log.location(),
            next_number: state.directory.next_number(),
            time_ms: clock::unix_millis(),
            evidence: Evidence::of_length(state.position.0),
        }
    }

    /// Reads the checkpoint of a data directory.
    pub(super) fn load(folder: &DiskFolder) -> Option<Self> {
        let path = folder.path().join(FILE);
        match fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
            Ok(checkpoint) => Some(checkpoint),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => {
                let file = path.display();
                tracing::warn!(%file, %error, "checkpoint unreadable; a store rollback may go undetected");
                None
            }
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("strings and numbers serialize")
    }
}

/// The checkpoint file, overwritten in place before clients see a change. The write is not synced: it survives the
/// process, but a power failure can leave an older checkpoint.
pub(super) struct CheckpointFile {
    file: File,
    length: usize,
}

impl CheckpointFile {
    pub(super) fn open(folder: &DiskFolder) -> io::Result<Self> {
        let path = folder.path().join(FILE);
        let file =
            OpenOptions::new().create(true).truncate(false).write(true).mode(0o600).open(path)?;
        let length = file.metadata()?.len().try_into().map_err(io::Error::other)?;
        Ok(Self { file, length })
    }

    pub(super) fn write(&mut self, checkpoint: &Checkpoint) -> io::Result<()> {
        let mut bytes = checkpoint.encode();
        // Pad to at least the previous length, so that a single write overwrites all of the old content.
        self.length = self.length.max(bytes.len()).next_multiple_of(SECTOR_BYTES);
        bytes.resize(self.length, b' ');
        self.file.write_all_at(&bytes, 0)
    }

    /// Syncs the checkpoint file. Call it before writing a local snapshot, so that the checkpoint is never older
    /// than the snapshot.
    pub(super) fn sync(folder: &DiskFolder) -> io::Result<()> {
        Self::open(folder)?.file.sync_data()
    }
}

pub(super) const FILE: &str = "checkpoint";
const SECTOR_BYTES: usize = 512;
