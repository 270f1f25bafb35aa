//! Where an export is written. A file is replaced only by a complete export.

use std::fs::File;
use std::io::{self, Read as _, Write};
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

use crate::commands::backup::BACKUP_MAGIC;
use crate::output::failure::Failure;

pub(super) enum Target {
    Stream(Box<dyn Write>),
    /// Only its owner can read `partial`, and dropping it removes it.
    File {
        partial: NamedTempFile,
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
        let partial = NamedTempFile::with_prefix_in("partial-export-", path.with_file_name(""))?;
        Ok(Self::File { partial, path })
    }

    pub(super) fn writer(&mut self) -> &mut dyn Write {
        match self {
            Self::Stream(stream) => stream,
            Self::File { partial, .. } => partial,
        }
    }

    pub(super) fn finish(self) -> Result<(), Failure> {
        let Self::File { partial, path } = self else { return Ok(()) };
        let persist = || {
            partial.as_file().sync_all()?;
            partial.persist(&path)?;
            File::open(path.with_file_name(""))?.sync_all()
        };
        persist().map_err(|error| failed(&path, &error))
    }
}

fn failed(path: &Path, error: &io::Error) -> Failure {
    Failure::Refused(format!("cannot write {}: {error}", path.display()))
}
