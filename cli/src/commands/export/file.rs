//! Where an export is written. A file is replaced only by a complete export.

use std::fs::File;
use std::io::{self, Read as _, Write};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tempfile::{NamedTempFile, TempPath};

use crate::commands::backup::BACKUP_MAGIC;
use crate::commands::signals;
use crate::output::failure::Failure;
use crate::output::progress::Progress;

pub(super) enum Target {
    Stream(Box<dyn Write>),
    /// Only its owner can read `partial`. A drop or a termination signal removes it.
    File {
        partial: File,
        path: PathBuf,
    },
}

impl Target {
    pub(super) fn open(path: Option<&Path>) -> Result<Self, Failure> {
        match path.filter(|path| *path != Path::new("-")) {
            Some(path) => Self::create(path).map_err(|error| failed(path, &error)),
            None => Ok(Self::Stream(Box::new(io::stdout()))),
        }
    }

    fn create(path: &Path) -> io::Result<Self> {
        // A rename would replace a device, a pipe or a symbolic link itself.
        if path.exists() && !path.is_file() {
            return Ok(Self::Stream(Box::new(File::create(path)?)));
        }
        let path = path.canonicalize().or_else(|_| std::path::absolute(path))?;
        let mut start = [0; BACKUP_MAGIC.len()];
        if File::open(&path).and_then(|mut old| old.read_exact(&mut start)).is_ok()
            && start == BACKUP_MAGIC
        {
            return Err(io::Error::other(
                "it is a backup; pass it to --backup, or name another file",
            ));
        }
        // The lock makes an early signal wait until the file is known.
        let mut slot = partial_path();
        signals::on_signal(abort).map_err(|failure| io::Error::other(failure.to_string()))?;
        let (partial, name) =
            NamedTempFile::with_prefix_in("partial-export-", path.with_file_name(""))?.into_parts();
        *slot = Some(name);
        Ok(Self::File { partial, path })
    }

    pub(super) fn writer(&mut self) -> &mut dyn Write {
        match self {
            Self::Stream(stream) => stream,
            Self::File { partial, .. } => partial,
        }
    }

    pub(super) fn finish(self) -> Result<(), Failure> {
        let Self::File { partial, path } = &self else { return Ok(()) };
        let persist = || {
            partial.sync_all()?;
            partial_path().take().expect("an abort keeps the lock").persist(path)?;
            File::open(path.with_file_name(""))?.sync_all()
        };
        persist().map_err(|error| failed(path, &error))
    }
}

impl Drop for Target {
    fn drop(&mut self) {
        *partial_path() = None;
    }
}

/// Removes the partial file and exits, unless the export has already ended.
fn abort() {
    let mut slot = partial_path();
    if slot.take().is_some() {
        // Clear the progress line of the blocked thread.
        Progress::new().show("");
        signals::exit("interrupted; no export was written");
    }
}

/// The partial file of this process's one export. Dropping the path removes the file.
fn partial_path() -> MutexGuard<'static, Option<TempPath>> {
    static PATH: Mutex<Option<TempPath>> = Mutex::new(None);
    PATH.lock().unwrap_or_else(PoisonError::into_inner)
}

fn failed(path: &Path, error: &io::Error) -> Failure {
    Failure::Refused(format!("cannot write {}: {error}", path.display()))
}
