//! Offline operations on a data directory and on backup files: restoring, and setting damaged data
//! aside.
//!
//! The file formats belong to `rollcall-storage`.

mod intent;
#[doc(hidden)]
pub mod periodic;
mod replaced;
mod restore;

use std::fmt;
use std::fs;
use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use rollcall_shared::id::{NodeId, Revision};
use rollcall_storage::backup::{self, Backup};
use rollcall_storage::{Failed, Folder as _, OpenError};
use tempfile::NamedTempFile;

use crate::backend::folder::{DiskFolder, FolderError, lock_folder};
use crate::runtime::clock;
pub use intent::{Intent, Purpose, Tokens};
pub use restore::{RestoredArchive, restore_with_archive};

/// Why an operation on a data directory or backup failed.
#[derive(Debug)]
pub enum DataError {
    /// The data directory cannot be opened or locked.
    Folder(FolderError),
    /// The data directory is missing or holds no server data.
    Empty(PathBuf),
    /// The server has not received any cluster state yet.
    Blank(PathBuf),
    /// The data directory is not damaged.
    Sound(PathBuf),
    /// The data directory belongs to another server or was written by a newer version.
    Refused(PathBuf, OpenError),
    /// The data directory already holds server data.
    Taken(PathBuf),
    /// The sequence number at which the restored cluster was asked to continue is lower than the
    /// backup's next sequence number. The field holds the backup's.
    Back(u64),
    /// The sequence number counter would exceed its maximum.
    NumbersEnd,
    /// The backup is invalid or unreadable.
    Backup(OpenError),
    /// An I/O error on this path.
    Io(PathBuf, io::Error),
}

impl fmt::Display for DataError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Folder(why) => why.fmt(f),
            Self::Empty(path) => {
                write!(f, "{} contains no server data; check --data-dir", path.display())
            }
            Self::Blank(path) => write!(
                f,
                "{} contains no cluster state yet; use another server's data directory or a \
                 backup",
                path.display()
            ),
            Self::Sound(path) => write!(
                f,
                "{} is not damaged. If it was restored from a disk image or an older copy, do \
                 not start the server: run this command again with --outdated",
                path.display()
            ),
            Self::Refused(path, why) => write!(f, "{}: {why}", path.display()),
            Self::Taken(path) => write!(
                f,
                "{} already contains server data; restore into an empty directory, or first move a \
                 server's files aside with `rollcall readmit --outdated`",
                path.display()
            ),
            Self::Back(next) => write!(
                f,
                "the sequence cannot go back: --next-number must be at least {next}, the \
                 backup's next number"
            ),
            Self::NumbersEnd => {
                write!(
                    f,
                    "the sequence would exceed its maximum of {NUMBERS_END}; pass --next-number"
                )
            }
            Self::Backup(why) => why.fmt(f),
            Self::Io(path, why) => write!(f, "{}: {why}", path.display()),
        }
    }
}

impl std::error::Error for DataError {}

/// Moves the files of a damaged data directory aside, so that its server starts with no data and
/// copies the state from its peers. Returns the damage and the files' new location.
///
/// # Errors
/// [`DataError`] says why nothing was moved. A directory that is intact, or unreadable for another
/// reason, is left unchanged.
pub fn set_aside(path: &Path, node: NodeId) -> Result<(OpenError, PathBuf), DataError> {
    let (folder, damage) = inspect(path, node)?;
    let why = damage.ok_or_else(|| DataError::Sound(path.to_owned()))?;
    Ok((why, move_aside(&folder, path, "damaged")?))
}

/// Like [`set_aside`], moves the files of a data directory aside, but for a directory that was
/// restored from an older copy. Its files are valid but lack later votes and writes. The server
/// cannot detect that, so the operator must request the move. Returns the files' new location.
///
/// # Errors
/// The directory is in use, empty, unreadable or another server's; nothing was moved.
pub fn set_aside_outdated(path: &Path, node: NodeId) -> Result<PathBuf, DataError> {
    let (folder, _) = inspect(path, node)?;
    move_aside(&folder, path, "outdated")
}

/// Locks the data directory of server `node` and reports its damage, if any.
fn inspect(path: &Path, node: NodeId) -> Result<(DiskFolder, Option<OpenError>), DataError> {
    if !path.is_dir() {
        return Err(DataError::Empty(path.to_owned()));
    }
    let folder = lock_folder(path).map_err(DataError::Folder)?;
    let failed = |why| DataError::Io(path.to_owned(), why);
    let names = folder.names().map_err(failed)?;
    if backup::is_empty(&names) {
        return Err(DataError::Empty(path.to_owned()));
    }
    match rollcall_storage::recover(&folder, node).err() {
        Some(why) if !is_damage(&why) => Err(DataError::Refused(path.to_owned(), why)),
        damage => Ok((folder, damage)),
    }
}

fn move_aside(folder: &DiskFolder, path: &Path, reason: &str) -> Result<PathBuf, DataError> {
    let failed = |why| DataError::Io(path.to_owned(), why);
    let names = folder.names().map_err(failed)?;
    let refused = |why: Failed| DataError::Refused(path.to_owned(), why.into());
    backup::mark_readmitted(folder).map_err(refused)?;
    let aside = path.join(format!("{reason}-{}", clock::unix_millis()));
    fs::DirBuilder::new().mode(0o700).create(&aside).map_err(failed)?;
    for name in backup::in_order_of_removal(&names) {
        fs::rename(path.join(&name), aside.join(&name)).map_err(failed)?;
        folder.sync().map_err(failed)?;
    }
    folder.give_to_owner();
    Ok(aside)
}

/// Whether the error means corrupt data or an unreadable disk.
fn is_damage(why: &OpenError) -> bool {
    match why {
        OpenError::Damage(_) => true,
        OpenError::Failed(failed) => failed.why.raw_os_error() == Some(EIO),
        OpenError::Refused(_) => false,
    }
}

/// The OS error number for a hardware I/O error.
const EIO: i32 = 5;

/// A summary of a completed backup.
#[derive(Clone, Debug)]
pub struct Taken {
    /// The backup's header.
    pub head: Backup,
    /// The number of online users in the backup.
    pub users: usize,
    /// The size of the backup file.
    pub bytes: u64,
}

impl Taken {
    /// Verifies a backup in memory. Errors call it `name`.
    ///
    /// # Errors
    /// The backup is incomplete or invalid.
    pub fn verify(name: &str, bytes: &[u8]) -> Result<Self, DataError> {
        let mut verifier = Verifier::new(name);
        verifier.push(bytes);
        verifier.finish()
    }
}

/// Verifies a backup while its bytes arrive. Its memory does not grow with the backup.
pub struct Verifier {
    checker: Result<backup::Checker, OpenError>,
    bytes: u64,
}

impl Verifier {
    /// Starts verifying a backup. Error messages refer to the backup as `name`.
    #[must_use]
    pub fn new(name: &str) -> Self {
        Self { checker: Ok(backup::Checker::new(name)), bytes: 0 }
    }

    /// Verifies the next bytes.
    pub fn push(&mut self, bytes: &[u8]) {
        self.bytes += bytes.len() as u64;
        if let Ok(checker) = &mut self.checker
            && let Err(error) = checker.push(bytes)
        {
            self.checker = Err(error);
        }
    }

    /// The error, if the bytes received so far already show that the backup is invalid.
    #[must_use]
    pub fn error(&self) -> Option<&OpenError> {
        self.checker.as_ref().err()
    }

    /// Whether the rest of the backup contains archived objects. The server that sends the backup
    /// must first read those from the archive's storage, so they may arrive slowly.
    #[must_use]
    pub fn awaits_objects(&self) -> bool {
        self.checker.as_ref().is_ok_and(backup::Checker::awaits_objects)
    }

    /// The number of archived objects so far.
    #[must_use]
    pub fn objects(&self) -> usize {
        self.checker.as_ref().map_or(0, backup::Checker::objects)
    }

    /// Returns the summary of the backup.
    ///
    /// # Errors
    /// The backup is incomplete or invalid.
    pub fn finish(self) -> Result<Taken, DataError> {
        let (head, users) =
            self.checker.and_then(backup::Checker::finish).map_err(DataError::Backup)?;
        Ok(Taken { head, users, bytes: self.bytes })
    }
}

impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Verifier").field("bytes", &self.bytes).finish_non_exhaustive()
    }
}

/// A backup being written to a temporary file next to its target. The file is deleted unless the
/// backup is finished.
#[derive(Debug)]
pub struct Unfinished {
    file: NamedTempFile,
    target: PathBuf,
}

impl Unfinished {
    /// Starts a backup that will be saved as `target`.
    ///
    /// # Errors
    /// The temporary file cannot be created.
    pub fn create(target: &Path) -> io::Result<Self> {
        let mut name = target
            .file_name()
            .ok_or_else(|| io::Error::other("the path has no file name"))?
            .to_owned();
        name.push(".unfinished-");
        // The temporary file is readable only by its owner, because it contains secret client ids.
        let file = tempfile::Builder::new().prefix(&name).tempfile_in(parent_dir(target))?;
        Ok(Self { file, target: target.to_owned() })
    }

    /// Syncs and verifies the backup, then renames it to its target. Another cluster's backup at
    /// that path is kept under a new name, which is logged.
    ///
    /// # Errors
    /// The backup is incomplete or cannot be written.
    pub fn finish(self) -> Result<Taken, DataError> {
        let path = self.file.path();
        let file = fs::File::open(path).map_err(|why| DataError::Io(path.to_owned(), why))?;
        let mut verifier = Verifier::new(&path.to_string_lossy());
        read_parts(path, file, |part| {
            verifier.push(part);
            Ok(())
        })?;
        self.finish_with(verifier)
    }

    /// Like [`Self::finish`], without reading the file again. `verifier` must have received the
    /// same bytes.
    ///
    /// # Errors
    /// The backup is incomplete or cannot be written.
    pub fn finish_with(self, verifier: Verifier) -> Result<Taken, DataError> {
        self.finish_reporting(verifier, |kept| {
            tracing::warn!(file = %kept.display(), "kept the backup of another cluster under a new name");
        })
    }

    /// Completes the backup file like [`Self::finish_with`], for the `rollcall` command.
    ///
    /// If the target path already holds another cluster's backup, that older file is renamed
    /// instead of overwritten, and its new path is passed to `on_kept`.
    #[doc(hidden)]
    pub fn finish_reporting(
        self,
        verifier: Verifier,
        on_kept: impl FnOnce(PathBuf),
    ) -> Result<Taken, DataError> {
        let (Self { file, target }, taken) = (self, verifier.finish()?);
        let io = |why| DataError::Io(target.clone(), why);
        file.as_file().sync_all().map_err(io)?;
        if let Some(kept) = replaced::keep_foreign(&target, taken.head.cluster).map_err(io)? {
            on_kept(kept);
        }
        file.persist(&target).map_err(|why| io(why.error))?;
        fs::File::open(parent_dir(&target)).and_then(|it| it.sync_all()).map_err(io)?;
        Ok(taken)
    }
}

impl Write for Unfinished {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

fn parent_dir(file: &Path) -> &Path {
    file.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."))
}

/// A summary of a restored state.
#[derive(Clone, Copy, Debug)]
pub struct Restored {
    /// The number of online users in the restored state.
    pub users: usize,
    /// The backup's revision. The cluster continues with higher ones.
    pub revision: Revision,
    /// The first sequence number that will be issued.
    pub next_number: u64,
}

/// Restores a backup into an empty data directory, which is created if missing. The new cluster
/// issues sequence numbers from `next_number`, or by default from a safe margin above the backup's.
///
/// # Errors
/// [`DataError`] says why nothing was restored.
pub fn restore(
    file: &Path,
    folder: &Path,
    next_number: Option<u64>,
    intent: Intent,
) -> Result<Restored, DataError> {
    let stream = fs::File::open(file).map_err(|why| DataError::Io(file.to_owned(), why))?;
    restore_from(&file.to_string_lossy(), stream, folder, next_number, intent)
}

/// Like [`restore`], for a backup in memory. Errors call it `name`.
///
/// # Errors
/// [`DataError`] says why nothing was restored.
pub fn restore_bytes(
    name: &str,
    bytes: &[u8],
    folder: &Path,
    next_number: Option<u64>,
    intent: Intent,
) -> Result<Restored, DataError> {
    restore_from(name, bytes, folder, next_number, intent)
}

/// Like [`restore`], for a backup that is read from a stream. Errors call it `name`.
///
/// # Errors
/// [`DataError`] says why nothing was restored.
pub fn restore_from(
    name: &str,
    stream: impl Read,
    folder: &Path,
    next_number: Option<u64>,
    intent: Intent,
) -> Result<Restored, DataError> {
    restore_with_archive(name, stream, folder, next_number, None, intent)
        .map(|(restored, _)| restored)
}

/// A safe value at which to restart the sequence number counter: higher than any number that can
/// have been issued. `next` is the counter's value `age` milliseconds ago. Returns `None` on
/// overflow.
pub(crate) fn safe_next_number(next: u64, age: u64) -> Option<u64> {
    let since = age.checked_mul(NUMBERS_PER_MILLISECOND)?;
    let number = next.checked_add(MIN_SEQUENCE_GAP)?.checked_add(since)?;
    (number <= NUMBERS_END).then_some(number)
}

/// An upper bound on the sequence numbers that a cluster issues per millisecond. It is twice the
/// highest measured rate, which clients reached by requesting 10,000 numbers at a time.
const NUMBERS_PER_MILLISECOND: u64 = 1_000_000;
/// The minimum gap in sequence numbers after a restore, to allow for clock errors.
const MIN_SEQUENCE_GAP: u64 = 1_000_000_000;
/// The highest sequence number. Larger integers are not exact in JavaScript.
pub const NUMBERS_END: u64 = (1 << 53) - 1;

/// Passes a whole stream to `handle`, part by part.
fn read_parts(
    name: &Path,
    stream: impl Read,
    mut handle: impl FnMut(&[u8]) -> Result<(), DataError>,
) -> Result<(), DataError> {
    let mut stream = BufReader::with_capacity(READ_BYTES, stream);
    loop {
        let part = stream.fill_buf().map_err(|why| DataError::Io(name.to_owned(), why))?;
        let count = part.len();
        if count == 0 {
            return Ok(());
        }
        handle(part)?;
        stream.consume(count);
    }
}

const READ_BYTES: usize = 256 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sequence_resumes_with_a_margin_for_elapsed_time() {
        assert_eq!(safe_next_number(8, 0), Some(1_000_000_008));
        assert_eq!(safe_next_number(8, 3_600_000), Some(3_601_000_000_008));
        assert_eq!(safe_next_number(NUMBERS_END, 0), None);
        assert_eq!(safe_next_number(1, u64::MAX), None);
    }
}
