//! What a directory begins with, which its log says first, and what one gateway begins with.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rollcall_log_store::{Secret, Settings};
use rollcall_replica::Format;
use rollcall_replica::command::Command;
use rollcall_replica::consensus::ids::{ClusterId, Index, Position};
use rollcall_replica::directory::{Bounds, Directory};
use rollcall_replica::gateway::state::State as Agreed;
use rollcall_shared::id::Revision;
use rollcall_storage::gateway as stored;
use serde::{Deserialize, Serialize};

use crate::backend::folder::DiskFolder;
use crate::config::{Config, Log};
use crate::error::{LogError, StartError};
use crate::runtime::clock;

/// The first word of a log: of which directory it is.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Base {
    directory: u64,
    /// What a gateway shows to another one to get a copy of the state: that it may read the log.
    pub(super) key: String,
    /// The revision before the first change.
    revision: u64,
    /// What the log may say from the beginning.
    format: u32,
    /// Settings of whoever came first.
    session_grace_ms: u64,
    max_registrations: usize,
    /// Which backup it begins with, if it does. Whoever has not restored that gets the state from another gateway.
    restored: Option<String>,
    /// The ids of the incarnations that `rollcall resume` has replaced, starting with the first.
    #[serde(default)]
    replaced: Vec<u64>,
    /// The sequence number at which it resumed.
    #[serde(default)]
    first_number: u64,
    /// When this incarnation began, in Unix milliseconds. Releases before 0.3.0 omit it.
    #[serde(default)]
    created_ms: Option<u64>,
}

impl Base {
    /// Of a directory that may have to be made, with what was restored to the folder of this gateway.
    pub(super) fn new(config: &Config, restored: Option<&Directory>) -> Result<Self, StartError> {
        let (directory, key) = random_identity().map_err(StartError::Randomness)?;
        let now_ms = clock::unix_millis();
        Ok(Self {
            directory,
            key,
            // Above every revision of an earlier life: none made a million changes a second.
            // A backup can be ahead of this clock, as every recently restored cluster is.
            revision: (now_ms << 10).max(restored.map_or(0, |state| state.revision().0 + 1)),
            format: Format::NEWEST.0,
            session_grace_ms: u64::try_from(config.tuning.session_grace.as_millis())
                .unwrap_or(u64::MAX),
            max_registrations: config.tuning.max_registrations,
            restored: restored.map(name_of),
            replaced: Vec::new(),
            first_number: 0,
            created_ms: Some(now_ms),
        })
    }

    /// Reads the base of a log.
    pub(super) fn of(log: &rollcall_log_store::Log) -> Result<Self, LogError> {
        let base = serde_json::from_slice::<Self>(&log.base).ok();
        base.filter(|base| Format(base.format) <= Format::NEWEST).ok_or(LogError::Unreadable)
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("strings and numbers serialize")
    }

    /// The base of a new, empty directory with the same settings.
    pub(super) fn renewed(&self) -> io::Result<Self> {
        let (directory, key) = random_identity().map_err(io::Error::other)?;
        let now_ms = clock::unix_millis();
        let (revision, replaced, created_ms) = (now_ms << 10, Vec::new(), Some(now_ms));
        Ok(Self {
            directory,
            key,
            revision,
            restored: None,
            replaced,
            first_number: 0,
            created_ms,
            ..*self
        })
    }

    /// The base of an incarnation that replaces this one and the `reported` ones, and starts from `state`.
    pub(super) fn successor(
        &self,
        state: &Directory,
        first_number: u64,
        reported: impl Iterator<Item = u64>,
    ) -> io::Result<Self> {
        let mut replaced = self.replaced.clone();
        replaced.push(self.directory);
        replaced.extend(reported);
        replaced.dedup();
        let renewed = self.renewed()?;
        Ok(Self {
            // This machine's clock may be behind.
            revision: renewed.revision.max(state.revision().0 + 1),
            format: state.format().0,
            session_grace_ms: u64::try_from(state.grace().as_millis()).unwrap_or(u64::MAX),
            max_registrations: state.bounds().registrations,
            restored: Some(name_of(state)),
            replaced,
            first_number,
            ..renewed
        })
    }

    /// Whether this incarnation has replaced another one, and resumed the sequence above its numbers.
    pub(super) fn supersedes(&self, directory: u64, next_number: u64) -> bool {
        self.replaced.contains(&directory) && next_number <= self.first_number
    }

    /// The id of the first incarnation.
    pub(super) fn origin(&self) -> u64 {
        self.replaced.first().copied().unwrap_or(self.directory)
    }

    /// A name for this incarnation that sorts after those of earlier ones.
    pub(super) fn sort_key(&self) -> String {
        format!("{:06}-{:016x}", self.replaced.len(), self.directory)
    }

    /// When this incarnation began, in Unix milliseconds.
    pub(super) fn created_ms(&self) -> u64 {
        self.created_ms.unwrap_or(self.revision >> 10)
    }

    /// Whose log it is.
    pub(super) const fn directory(&self) -> ClusterId {
        ClusterId(self.directory)
    }

    /// Whether the directory started from a state that is not in the log.
    pub(super) const fn is_restored(&self) -> bool {
        self.restored.is_some()
    }

    /// The state before the first entry, with what was restored.
    pub(super) fn state(&self, begins_at: u64, restored: Option<&Directory>) -> Agreed {
        let bounds = Bounds { registrations: self.max_registrations, ..Bounds::default() };
        let first = Revision(self.revision);
        let directory = match restored {
            Some(_) => Directory::to_be_loaded(first, bounds),
            None => Directory::new(first, bounds),
        };
        let mut directory = directory
            .in_format(Format(self.format))
            .with_grace(Duration::from_millis(self.session_grace_ms));
        let restored = restored.map(|it| it.clone().limited_to(directory.format()));
        for (index, piece) in (1..).zip(restored.iter().flat_map(Directory::pieces)) {
            directory.apply(Index(index), Command::Load(piece), &mut Vec::new());
        }
        Agreed { position: Position(begins_at), gateways: BTreeMap::new(), directory }
    }
}

/// What it takes to open a log, for a gateway with this folder.
pub(super) fn settings(log: &Log, folder: Option<&DiskFolder>) -> Result<Settings, LogError> {
    let Log { address, user, password_file, ca, cert, key } = log.clone();
    let read =
        |file: PathBuf| Secret::from_file(&file).map_err(|why| LogError::Password(file, why));
    let password = password_file.map(read).transpose()?.unwrap_or_else(|| String::new().into());
    let user = Some((user.unwrap_or_default(), password));
    let place_file = folder.map(|folder| folder.path().join("place"));
    Ok(Settings { user, ca, client_cert: cert.zip(key), place_file, ..Settings::new(address) })
}

/// What a gateway begins with.
pub(super) struct Beginning {
    pub(super) state: Agreed,
    pub(super) source: CatchUp,
}

/// From where a gateway gets what it lacks at its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CatchUp {
    Log,
    /// Another gateway has what the log does not say.
    Copy,
    /// The log says it, but another gateway has it at once.
    CopyOrLog,
}

impl Beginning {
    /// Finds what this gateway had when it ended, what was restored, or nothing yet.
    pub(super) fn find(
        base: &Base,
        begins_at: u64,
        folder: Option<&DiskFolder>,
        restored: Option<&Directory>,
    ) -> Result<Self, StartError> {
        let kept = folder.map(|folder| stored::load(folder, base.directory())).transpose();
        let kept = kept.unwrap_or_else(|why| {
            tracing::warn!(error = %why, "local snapshot unreadable; loading the state from the store");
            None
        });
        if let Some(state) = kept.flatten() {
            return Ok(Self { state, source: CatchUp::Log });
        }
        let is_restored = restored.is_some() && restored.map(name_of) == base.restored;
        if restored.is_some() && !is_restored {
            return Err(LogError::ThereBefore.into());
        }
        let is_missing = base.restored.is_some() && !is_restored;
        // Then whatever another gateway has is newer.
        let position = if is_missing { 0 } else { begins_at };
        let source = if is_missing { CatchUp::Copy } else { CatchUp::Log };
        Ok(Self { state: base.state(position, restored), source })
    }
}

/// A directory id and a key.
fn random_identity() -> Result<(u64, String), getrandom::Error> {
    let mut key = [0; 32];
    getrandom::fill(&mut key)?;
    Ok((getrandom::u64()?, URL_SAFE_NO_PAD.encode(key)))
}

/// Tells a backup from others.
fn name_of(restored: &Directory) -> String {
    format!("{}-{}-{}", restored.revision(), restored.applied(), restored.next_number())
}

/// What was restored to a folder.
pub(super) fn restored(folder: &DiskFolder) -> Result<Option<Directory>, StartError> {
    stored::restored(folder).map_err(|fault| StartError::Storage(folder.path().to_owned(), fault))
}
