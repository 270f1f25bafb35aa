//! What stands in the log of a directory that is kept elsewhere.

use rollcall_shared::id::{ClientId, NodeId};
use serde::{Deserialize, Serialize};

use crate::Format;
use crate::command::{Command, Generation, Principal};
use crate::consensus::ids::{Index, Position};
use crate::format::OnlySince;

/// An entry of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry {
    /// A gateway is there. Nobody else has its number until it is gone.
    Joined {
        /// Its number.
        node: NodeId,
        /// What it says of itself.
        about: About,
    },
    /// A gateway is gone: nothing counts any more that it says later.
    Gone {
        /// Its number.
        node: NodeId,
    },
    /// A [`Batch`], as bytes.
    Batch(Vec<u8>),
    /// Who is there and where they joined, where the log has forgotten who came and went since the entry before, and had no
    /// batch since.
    There(Vec<(NodeId, Position, About)>),
}

/// What a gateway says of itself when it joins.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct About {
    /// The newest format that it knows.
    pub format: Format,
    /// Where clients reach it.
    pub urls: Vec<String>,
    /// Its version, for people.
    pub version: String,
}

/// What one gateway wants to have done, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// Whose it is, and which of them.
    pub head: Head,
    /// What is to be done.
    pub steps: Vec<Step>,
}

/// What a batch begins with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// Where its gateway joined.
    pub gateway: Position,
    /// Its number among those of this gateway: 1, 2, …. The log may have it more than once.
    pub number: u64,
    /// Up to there the gateway finds the state again after a restart.
    pub kept: Position,
}

/// A step of a batch. The order of the variants is part of what is stored: new ones come last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// What servers of the built-in cluster agree on, too.
    Command(Command),
    /// This gateway has a link of a client, whose session begins with it if there is none.
    Attach {
        /// Whose.
        client: ClientId,
        /// Who stands behind it.
        principal: Principal,
    },
    /// It has none any more.
    Detach {
        /// Whose.
        client: ClientId,
        /// Who stands behind it.
        principal: Principal,
    },
    /// A session ends that was without a link for its grace.
    Expire {
        /// Whose.
        client: ClientId,
        /// The session meant; in any other it has no effect.
        generation: Generation,
        /// The last command that gave it a link, as far as the keeper had read. If there was a later one it has no effect:
        /// a client that came back for a moment has all of the grace again.
        attached_at: Index,
    },
    /// After so many commands the state of the gateway that joined first had this sum.
    Sum(Index, u64),
    /// This client's active connection is silent or closing. The state does not change (G7).
    Suspect(#[serde(with = "OnlySince::<4>")] (ClientId, Principal)),
}

impl Batch {
    /// The bytes of a batch with so many of the steps as there is room for, one at least, and how many that is.
    pub fn encode<'a>(
        format: Format,
        head: &Head,
        steps: impl Iterator<Item = &'a Step>,
        max_bytes: usize,
    ) -> (Vec<u8>, usize) {
        let sayable = "the log says what its format can";
        let bytes = Format::FIRST.write(&format, Vec::new()).expect(sayable);
        let (mut bytes, mut count) = (format.write(head, bytes).expect(sayable), 0);
        for step in steps {
            let before = bytes.len();
            bytes = format.write(step, bytes).expect(sayable);
            if bytes.len() > max_bytes && count > 0 {
                bytes.truncate(before);
                break;
            }
            count += 1;
        }
        (bytes, count)
    }

    /// Reads a batch.
    ///
    /// # Errors
    /// It says nothing that this version knows.
    pub fn decode(bytes: &[u8]) -> Result<Self, Unreadable> {
        let read = || {
            let (format, rest) = Format::FIRST.read::<Format>(bytes)?;
            if !Format::known().any(|known| known == format) {
                return Err(postcard::Error::WontImplement);
            }
            let (head, mut rest) = format.read(rest)?;
            let mut steps = Vec::new();
            while !rest.is_empty() {
                let (step, after) = format.read(rest)?;
                steps.push(step);
                rest = after;
            }
            Ok(Self { head, steps })
        };
        read().map_err(|_| Unreadable)
    }
}

/// An entry says nothing that this version knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unreadable;
