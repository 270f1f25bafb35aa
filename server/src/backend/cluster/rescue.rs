//! What one folder still has of a cluster that has lost too many servers for ever.
//!
//! Owns how far ahead a new cluster counts; the format of what is saved is `rollcall-storage`'s.

use std::io::Write as _;
use std::path::Path;

use rollcall_replica::Directory;
use rollcall_replica::consensus::config::Members;
use rollcall_replica::consensus::ids::{ClusterId, Epoch, Index};
use rollcall_replica::consensus::journal::Stored;
use rollcall_shared::id::NodeId;
use rollcall_storage::backup::{self, Backup};

use super::data::{DataError, NUMBERS_END, Taken, Unfinished};
use super::storage::{self, Read};
use crate::backend::folder::lock_folder;
use crate::runtime::clock;

/// What a server left behind. Its folder is locked for as long as this lives.
pub struct Remains {
    read: Read,
    members: Members,
    cluster: ClusterId,
    directory: Directory,
}

impl Remains {
    /// Reads the folder of server `node`, which does not run, and changes nothing in it.
    ///
    /// # Errors
    /// [`DataError`] says why it is of no use.
    pub fn read(path: &Path, node: NodeId) -> Result<Self, DataError> {
        if !path.is_dir() {
            return Err(DataError::Empty(path.to_owned()));
        }
        let folder = lock_folder(path).map_err(DataError::Folder)?;
        let refused = |why| DataError::Refused(path.to_owned(), why);
        let read = storage::read(folder, node).map_err(refused)?;
        let log = &read.stored().log;
        let known = read.stored().members().zip(log.cluster()).zip(backup::last_state(log));
        let ((members, cluster), directory) =
            known.ok_or_else(|| DataError::Blank(path.to_owned()))?;
        Ok(Self { read, members, cluster, directory })
    }

    /// The epoch that the log is of, and its last entry: of several folders the one where these are highest has most.
    #[must_use]
    pub fn newest(&self) -> (Epoch, Index) {
        (self.stored().established, self.stored().log.last())
    }

    /// The life of the cluster, as [`Status`](rollcall_shared::wire::Status) says it.
    #[must_use]
    pub fn cluster(&self) -> String {
        format!("{:016x}", self.cluster.0)
    }

    /// The other servers, and where each is reached: nothing where neither the log nor `told` says it.
    #[must_use]
    pub fn others(&self, told: &[(NodeId, String)]) -> Vec<(NodeId, String)> {
        let mut members = self.members.clone();
        if let Ok(told) = Members::of(told.to_vec()) {
            members.learn(&told);
        }
        let others = members.servers().iter().filter(|(id, _)| *id != self.stored().node);
        others.rev().cloned().collect()
    }

    /// Whether the cluster goes on without these servers when all others run.
    #[must_use]
    pub fn goes_on_without(&self, lost: &[NodeId]) -> bool {
        self.stored().goes_on_without(lost)
    }

    /// Writes all that the log leads to as a backup, its end included: that may have been acknowledged.
    ///
    /// # Errors
    /// Nothing was saved.
    pub fn save(self, file: &Path) -> Result<Taken, DataError> {
        let failed = |why| DataError::Io(file.to_owned(), why);
        let (_, index) = self.newest();
        let next_number = beyond_all(self.directory.next_number());
        let directory = self.directory.with_numbers_from(next_number);
        let head = Backup::of(self.cluster, index, &directory, clock::unix_millis());
        let salt = getrandom::u64().map_err(|why| failed(std::io::Error::other(why)))?;
        let mut unfinished = Unfinished::create(file).map_err(failed)?;
        for part in backup::encode(salt, &head, directory) {
            unfinished.write_all(&part).map_err(failed)?;
        }
        unfinished.finish()
    }

    const fn stored(&self) -> &Stored {
        self.read.stored()
    }
}

/// The number to go on from. Nobody knows for how long the others went on without the server whose folder this is, and
/// the times of files change when they are copied. So a part of all numbers that are left is left out: at a million
/// each second the first such part lasts for 17 years.
const fn beyond_all(next: u64) -> u64 {
    next + NUMBERS_END.saturating_sub(next) / 16
}
