//! Storage errors, by cause: a failing disk, corrupt files, or the wrong data directory.

use std::fmt;
use std::io;

use rollcall_replica::Format;
use rollcall_shared::id::NodeId;

/// A disk operation failed. The disk's contents are then unknown, so the operation is not retried.
#[derive(Debug)]
pub struct Failed {
    /// The operation that failed, such as "write" or "sync".
    pub doing: &'static str,
    /// The name of the affected file.
    pub file: String,
    /// The operating system's error.
    pub why: io::Error,
}

impl Failed {
    pub(crate) fn new(
        doing: &'static str,
        file: impl Into<String>,
    ) -> impl FnOnce(io::Error) -> Self {
        let file = file.into();
        move |why| Self { doing, file, why }
    }

    /// Whether the disk or the user's quota is full.
    #[must_use]
    pub fn is_full(&self) -> bool {
        matches!(self.why.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
    }
}

impl fmt::Display for Failed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { doing, file, why } = self;
        write!(f, "cannot {doing} {file}: {why}")
    }
}

impl std::error::Error for Failed {}

/// A file is corrupt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The name of the corrupt file.
    pub file: String,
    /// The byte offset of the corruption.
    pub offset: u64,
    /// A description of the corruption.
    pub what: String,
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { file, offset, what } = self;
        write!(f, "{file} is damaged at byte {offset}: {what}")
    }
}

impl std::error::Error for Damage {}

/// The files are intact, but this server cannot use them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refused {
    /// A newer version of the program wrote the files.
    Newer {
        /// The name of the file with the newer format.
        file: String,
        /// The file's format.
        format: Format,
    },
    /// The files belong to another server.
    WrongServer {
        /// The server that the files belong to.
        found: NodeId,
        /// The server that tried to open the files.
        expected: NodeId,
    },
    /// The files come from different clusters, or from different data directories of one server.
    Mixed {
        /// The file that does not match the others.
        file: String,
    },
    /// The files were written by this other command: `rollcall serve` or `rollcall gateway`.
    OtherCommand(&'static str),
    /// A file is not of the expected kind.
    OtherKind {
        /// The name of the file.
        file: String,
        /// The kind of file that was expected.
        expected: &'static str,
    },
}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Newer { file, format } => write!(
                f,
                "{file} has format {format}, but this version reads formats up to {}: a newer \
                 version wrote it; upgrade Rollcall",
                Format::NEWEST
            ),
            Self::WrongServer { found, expected } => write!(
                f,
                "the data directory belongs to server {found}, but this is server {expected}; \
                 correct --id or choose another --data-dir"
            ),
            Self::Mixed { file } => write!(
                f,
                "{file} belongs to another server or cluster than the other files; copy a data \
                 directory only as a whole"
            ),
            Self::OtherCommand(command) => write!(
                f,
                "the data directory was written by `{command}`; run that command or choose \
                 another --data-dir"
            ),
            Self::OtherKind { file, expected } => write!(f, "{file} is not a Rollcall {expected}"),
        }
    }
}

impl std::error::Error for Refused {}

/// Why a data directory cannot be opened.
#[derive(Debug)]
pub enum OpenError {
    /// A disk operation failed.
    Failed(Failed),
    /// A file is corrupt.
    Damage(Damage),
    /// The files are intact, but this server cannot use them.
    Refused(Refused),
}

impl fmt::Display for OpenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failed(failed) => failed.fmt(f),
            Self::Damage(damage) => damage.fmt(f),
            Self::Refused(refused) => refused.fmt(f),
        }
    }
}

impl std::error::Error for OpenError {}

impl From<Failed> for OpenError {
    fn from(failed: Failed) -> Self {
        Self::Failed(failed)
    }
}

impl From<Damage> for OpenError {
    fn from(damage: Damage) -> Self {
        Self::Damage(damage)
    }
}

impl From<Refused> for OpenError {
    fn from(refused: Refused) -> Self {
        Self::Refused(refused)
    }
}
