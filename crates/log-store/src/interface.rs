//! What a gateway and its log say to each other.

use bytes::Bytes;
use rollcall_shared::id::NodeId;

/// What a gateway wants. Each kind is done by itself, so that none waits for another.
#[derive(Clone, Debug)]
pub enum Request {
    /// Take a place among the gateways, after giving back the one that it may have: the number that it had last, or the
    /// smallest one that is free.
    /// Answered by [`Event::Joined`].
    Join {
        /// What others are told of it.
        about: Vec<u8>,
    },
    /// Tell what comes after this position, from now on and instead of what was told before.
    Follow {
        /// A position, such as that of a snapshot or [`Log::begins_at`](crate::Log::begins_at).
        after: u64,
    },
    /// Append a batch, which is repeated until etcd has answered that it is there, then [`Event::Appended`]. The next
    /// one may come only after that. **A batch may come twice**, also after later ones of this gateway: where no answer
    /// came it is said again, to another member, while the first may still be on its way. Whoever reads the log has to
    /// drop numbers that it has seen.
    Append {
        /// Comes back in the answer.
        number: u64,
        /// At most [`BATCH_BYTES_MAX`].
        batch: Bytes,
    },
    /// Ask how far the log is, which [`Event::ReadPoint`] answers. At most 1024 wait; then they hold up the others.
    ReadPoint {
        /// Comes back in the answer.
        ticket: u64,
    },
    /// Let everything go that comes before this position. Where it fails, or another one is under way, it is left to the
    /// next one. It is a compaction of etcd: the history of *all* its keys goes.
    Trim {
        /// A position that nobody follows from any more, unless it is this one.
        through: u64,
    },
}

/// What a gateway is told. While nobody takes them, nothing is read ahead, and its place is kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// It has a place. That may end at any time, as when it could not reach etcd for as long as its lease: then its own
    /// [`Entry::Gone`] is told, as to everybody, and it has to join anew. Older versions of etcd also end the leases of *all*
    /// gateways when a leader wakes that was stopped for longer than that, though each has given signs of life (issue 15247
    /// of etcd).
    Joined {
        /// Its number.
        node: NodeId,
        /// The position of its own [`Entry::Joined`].
        at: u64,
    },
    /// What comes next in the log: without a gap, each once.
    Entry {
        /// Its position, which is never smaller than the one before. Several entries may share one.
        at: u64,
        /// What it is.
        entry: Entry,
    },
    /// The batch is in the log.
    Appended {
        /// Of the request.
        number: u64,
    },
    /// Every batch that was in the log when the request came is at this position or before it.
    ReadPoint {
        /// Of the request.
        ticket: u64,
        /// The position of the newest batch, or where the log begins.
        at: u64,
    },
    /// What comes after the position that was asked for is gone. Nothing more is told until the next
    /// [`Request::Follow`].
    Trimmed,
    /// Some kind of request does not get through, at none of the members of etcd. It is tried on.
    Unreachable {
        /// For people.
        why: String,
    },
    /// All of them get through again.
    Reachable,
}

/// What is in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry {
    /// A gateway has taken a place.
    Joined {
        /// Its number, which another one may have had before.
        node: NodeId,
        /// What it says of itself.
        about: Bytes,
    },
    /// Its place is free again.
    Gone {
        /// Its number.
        node: NodeId,
    },
    /// Those who are there now, where the log has forgotten who came and went since the entry before, but had no batch since.
    /// So who has all batches need not begin anew, whoever compacts that etcd.
    There {
        /// All of them.
        gateways: Vec<Gateway>,
    },
    /// What some gateway has appended.
    Batch {
        /// As it was.
        bytes: Bytes,
    },
}

/// A gateway that has a place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gateway {
    /// Its number.
    pub node: NodeId,
    /// The position at which it joined.
    pub joined_at: u64,
    /// What it says of itself.
    pub about: Bytes,
}

/// The most that a batch may have: etcd takes 1.5 MiB with all that is around it.
pub const BATCH_BYTES_MAX: usize = 1024 * 1024;
