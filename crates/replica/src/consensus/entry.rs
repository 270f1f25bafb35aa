//! The steps of the replicated state, as the log has them.

use rollcall_shared::id::{NodeId, Revision};
use serde::{Deserialize, Serialize};

use super::ids::{Boot, ClusterId, Epoch};
use crate::command::{Call, Command, Publication, Write};
use crate::directory::{Bounds, Directory, LOAD_BYTES};
use crate::{Format, Since};

/// What an entry does.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Op {
    /// Begins the cluster's life (R26). Always entry 1.
    Init(Init),
    /// Makes a server that lost its disk a voter again (R27).
    Admit {
        /// Which server.
        node: NodeId,
        /// Its stored state.
        boot: Boot,
    },
    /// Changes the directory.
    Command(Command),
}

/// The first entry of every log.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Init {
    /// The identity of the cluster's life.
    pub cluster: ClusterId,
    /// The stored state of every server at the beginning.
    pub boots: Vec<(NodeId, Boot)>,
    /// The revision before the first change.
    pub first_revision: Revision,
    /// Whether the cluster begins with what a backup held: commands that load it stand behind this
    /// entry.
    pub restored: bool,
    /// How many of everything there may be at first. What is refused for want of room is decided when
    /// an entry is applied, which happens again at every start: so it is in the log, and not what a
    /// server is told when it starts.
    pub bounds: Bounds,
    /// The format of what the log says, until a command changes it (R38).
    #[serde(with = "Since::<2>")]
    pub format: Format,
}

impl Init {
    /// What a cluster begins with.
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
    /// About how many bytes it takes, in memory and on its way.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        FIXED_BYTES
            + match &self.op {
                Op::Command(Command::Load(_)) => LOAD_BYTES as u64,
                Op::Command(Command::Call(submitted)) => submitted.call.bytes() as u64,
                Op::Command(Command::Write {
                    write:
                        Write::Say { data, .. }
                        | Write::Publish { publication: Publication { data, .. }, .. },
                    ..
                }) => data.as_str().len() as u64,
                Op::Command(Command::Write { write: Write::Connect { presence, .. }, .. }) => {
                    presence.meta.as_ref().map_or(0, |meta| meta.as_str().len() as u64)
                }
                _ => 0,
            }
    }
}

/// How many bytes may wait for commit, or for the leader's disk, where a command is still taken. People who say a lot
/// neither hold up who comes and goes nor fill the log for them: even the smallest messages leave some entries free.
pub(super) const fn most_bytes_before(command: &Command) -> u64 {
    match command {
        Command::Write { write: Write::Say { .. } | Write::Publish { .. }, .. } => 12 << 20,
        Command::Call(submitted) if matches!(submitted.call, Call::Publish { .. }) => 12 << 20,
        _ => 256 << 20,
    }
}

/// What an entry has on average besides what can be large.
const FIXED_BYTES: u64 = 256;

/// One step of the replicated state. Its index is its place in the log.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Entry {
    /// The epoch in which it was appended first.
    pub epoch: Epoch,
    /// What it does.
    pub op: Op,
}
