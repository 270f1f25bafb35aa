//! The entries of the replicated log.

use rollcall_shared::id::{NodeId, Revision};
use serde::{Deserialize, Serialize};

use super::ids::{Boot, ClusterId, Epoch};
use crate::command::{Command, Edit, Publication, Write};
use crate::directory::{Bounds, Directory, LOAD_BYTES};
use crate::format::encoded_bytes;
use crate::{Format, Since};

/// The operation that a log entry carries.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Op {
    /// Starts the log of a new or restored cluster (R26). Always entry 1.
    Init(Init),
    /// Makes a server that lost its disk a voter again (R27).
    Admit {
        /// The server being readmitted.
        node: NodeId,
        /// The boot id (random identity) of the server's new persistent state.
        boot: Boot,
    },
    /// A command that changes the replicated state.
    Command(Command),
}

/// The first entry of every log.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Init {
    /// The id of the cluster incarnation.
    pub cluster: ClusterId,
    /// Every server's boot id (the random id of its persistent state) at bootstrap.
    pub boots: Vec<(NodeId, Boot)>,
    /// The initial revision of the replicated state, before any change is applied.
    pub first_revision: Revision,
    /// Whether the cluster starts from a backup. If so, the commands that load the backup follow this entry.
    pub restored: bool,
    /// The initial size limits of the replicated state. They are in the log instead of the local configuration,
    /// because limits are enforced when entries are applied, and entries are replayed at every start.
    pub bounds: Bounds,
    /// The log's format, until a command changes it (R38).
    #[serde(with = "Since::<2>")]
    pub format: Format,
}

impl Init {
    /// The replicated state with which the cluster starts.
    #[must_use]
    pub fn directory(&self) -> Directory {
        let Self { first_revision: first, bounds, .. } = *self;
        let directory = if self.restored {
            Directory::to_be_loaded(first, bounds)
        } else {
            Directory::new(first, bounds)
        };
        directory.in_format(self.format)
    }
}

impl Entry {
    /// The entry's approximate size in bytes, in memory and on the wire.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        FIXED_BYTES
            + match &self.op {
                Op::Command(Command::Load(piece)) => encoded_bytes(piece).max(LOAD_BYTES) as u64,
                Op::Command(Command::Rules(rules)) => encoded_bytes(rules) as u64,
                Op::Command(Command::Call(submitted)) => submitted.call.bytes() as u64,
                Op::Command(Command::Write { write: Write::React { reaction, .. }, .. }) => {
                    encoded_bytes(reaction) as u64
                }
                Op::Command(Command::Write {
                    write:
                        Write::SendMessage { data, .. }
                        | Write::Edit { edit: Edit { data, .. }, .. }
                        | Write::Publish { publication: Publication { data, .. }, .. },
                    ..
                }) => data.as_str().len() as u64,
                Op::Command(Command::Write { write: Write::Commit { commit, .. }, .. }) => {
                    commit.bytes() as u64
                }
                Op::Command(Command::Write { write: Write::Connect { presence, .. }, .. }) => {
                    presence.meta.as_ref().map_or(0, |meta| meta.as_str().len() as u64)
                }
                _ => 0,
            }
    }
}

/// The log backlog at which `command` is rejected, in bytes awaiting commit or the leader's disk. Chat messages
/// have a lower limit, so that a flood of them cannot delay or block presence registrations. Even tiny messages
/// reach that limit before the limit on the number of entries.
pub(super) fn max_backlog_bytes(command: &Command) -> u64 {
    match command {
        Command::Write {
            write:
                Write::SendMessage { .. }
                | Write::Publish { .. }
                | Write::Edit { .. }
                | Write::React { .. }
                | Write::Commit { .. },
            ..
        } => 12 << 20,
        Command::Call(submitted) if submitted.call.is_bulk() => 12 << 20,
        _ => 256 << 20,
    }
}

/// The average size of an entry without its variable-length payload.
const FIXED_BYTES: u64 = 256;

/// An entry of the replicated log. Its index is implied by its position in the log.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Entry {
    /// The epoch in which the entry was first appended.
    pub epoch: Epoch,
    /// The entry's operation.
    pub op: Op,
}
