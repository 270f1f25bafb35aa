//! What a server must know before it starts: who the members are and how long it waits for them.
//!
//! Owns the defaults of the timings, and what they mean for one another.

use rollcall_shared::id::{NodeId, Revision};

use super::ids::{Boot, ClusterId, ProcessId};
pub use super::member_list::{InvalidMembers, MAX_MEMBERS, Members};
use super::timings::Timings;
use crate::directory::{Bounds, FIRST_GRACE};

/// What a server must know before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This server; one of `members`.
    pub me: NodeId,
    /// All servers.
    pub members: Members,
    /// How long to wait for what.
    pub timings: Timings,
    /// The most of everything in the directory; what the leader was told counts, by the log.
    pub bounds: Bounds,
    /// A random number of this start of the process.
    pub process: ProcessId,
    /// A random number: the boot of this server if its storage is empty.
    pub new_boot: Boot,
    /// What begins if this server is the one to begin a cluster.
    pub genesis: Genesis,
    /// The seed of all random waits.
    pub seed: u64,
    /// About how many bytes a piece of a snapshot has that this server sends. Each server's own:
    /// whoever copies takes pieces of any size.
    pub piece_bytes: usize,
}

impl Config {
    /// The default of `piece_bytes`.
    pub const PIECE_BYTES: usize = 128 * 1024;

    /// What must be equal on all servers, as a hash (FNV-1a): members and timings. Grace and bounds may
    /// differ, for what counts is in the log; they are hashed as what servers are told that are told
    /// nothing, since those that knew no such command compare them too.
    #[must_use]
    pub fn settings(&self) -> u64 {
        let Timings {
            heartbeat,
            lease,
            hold,
            suspect,
            suspect_jitter,
            elect_retry,
            elect_retry_max,
            grace: _,
            cutoff,
            cutoff_wait,
        } = self.timings;
        let waits = [heartbeat, lease, hold, suspect, suspect_jitter, elect_retry, elect_retry_max];
        let waits = waits.into_iter().chain([FIRST_GRACE, cutoff, cutoff_wait]);
        let waits = waits.map(|wait| u64::try_from(wait.as_micros()).unwrap_or(u64::MAX));
        let Bounds { registrations, sessions } = Bounds::default();
        let bounds = [registrations as u64, sessions as u64];
        let members = self.members.ids().map(|id| u64::from(id.0));
        let numbers = members.chain(waits).chain(bounds);
        numbers.flat_map(u64::to_le_bytes).fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        })
    }
}

/// The beginning of a cluster's life.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Genesis {
    /// A random number: the cluster's identity.
    pub cluster: ClusterId,
    /// The revision before the first change: above every one of an earlier life.
    pub first_revision: Revision,
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn settings(members: u32, timings: Timings, bounds: Bounds) -> u64 {
        let members = Members::new((1..=members).map(NodeId)).unwrap();
        let (process, new_boot) = (ProcessId(1), Boot(1));
        let genesis = Genesis { cluster: ClusterId(1), first_revision: Revision(1) };
        let (me, seed, piece_bytes) = (NodeId(1), 1, Config::PIECE_BYTES);
        Config { me, members, timings, bounds, process, new_boot, genesis, seed, piece_bytes }
            .settings()
    }

    #[test]
    fn servers_differ_in_what_is_unsafe_only() {
        let (timings, bounds) = (Timings::default(), Bounds::default());
        let usual = settings(3, timings, bounds);
        let grace = Duration::ZERO;
        let told = settings(3, Timings { grace, ..timings }, Bounds { registrations: 1, ..bounds });
        assert_eq!(told, usual);
        assert_ne!(settings(4, timings, bounds), usual);
        let hold = timings.hold + Duration::from_micros(1);
        assert_ne!(settings(3, Timings { hold, ..timings }, bounds), usual);
        // What servers say that compare grace and bounds too, and were told nothing of them.
        assert_eq!(usual, 0x22b9_c369_1e38_775c);
    }
}
