//! A commit as the log stores it, and the reasons for refusing one.
//!
//! The order of variants and fields is part of the stored format.

use std::sync::Arc;

use rollcall_shared::id::{Revision, RoomName, StateKey, Subject, Username};
use rollcall_shared::meta::Data;
use rollcall_shared::wire::{self, Encoding, Error, ErrorCode, StateOperation};
use serde::{Deserialize, Serialize};

use super::{Provenance, Publication};
use crate::format::OnlySince;
use crate::{Format, Since};

/// Changes to room state and messages that are applied together or not at all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Commit {
    /// The transaction's preconditions: the revision that each listed state entry must have
    /// beforehand, or 0 if it must be absent.
    pub conditions: Vec<(EntryId, Revision)>,
    /// The transaction's changes to state entries, in order.
    pub changes: Vec<(EntryId, Mutation)>,
    /// The messages that the transaction publishes after its state changes.
    pub messages: Vec<Publication>,
    /// The name of the room member on whose behalf the changes are made, without the `<room>/`
    /// prefix.
    pub by: Option<Username>,
    /// The token subject whose share of the state budget the changed entries count against. It is
    /// set only if a room member makes the commit without having the `publish` permission.
    #[serde(with = "Since::<6>")]
    pub subject: Option<Subject>,
    /// If the outbox relayed this commit from a PostgreSQL database, the batch of database writes
    /// that it came from. `None` for all other commits.
    #[serde(with = "Since::<10>")]
    pub provenance: Option<Box<Provenance>>,
}

/// Identifies a state entry. Ids sort by room, then by the bytes of the key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct EntryId {
    /// The room that holds the entry.
    pub room: RoomName,
    /// The entry's key.
    pub key: StateKey,
}

/// What a change does to a state entry.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Mutation {
    /// Creates or replaces the state entry, including its lifetime.
    Set {
        /// The state entry's new value.
        value: Data,
        /// Whether the value is a base64 string that stands for bytes.
        is_bytes: bool,
        /// The entry's lifetime in seconds.
        ttl_s: Option<u64>,
        /// Whether the state entry is deleted when the writing session ends or, if the commit names
        /// a room member in `by`, when the session loses that name.
        is_ephemeral: bool,
    },
    /// Extends the entry's text, or creates the entry.
    Append {
        /// The text to append to the state entry, without JSON escapes.
        text: Arc<str>,
        /// The length in UTF-8 bytes that the entry's text must have before the append.
        offset: Option<u64>,
    },
    /// Removes the state entry, if it exists.
    Delete,
    /// Adds to the entry's integer, which counts as 0 if the entry is absent. Subscribers and
    /// webhooks do not receive the increment, but a `Set` of the entry to the sum.
    Increment(#[serde(with = "OnlySince::<6>")] i64),
}

/// Why a commit was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Uncommitted {
    /// The check that made the room state transaction fail.
    pub cause: Cause,
    /// The position, within the commit, of the item that failed. It is an index into the commit's
    /// `conditions` if `cause` is [`Cause::Condition`], and otherwise into its `changes`.
    pub index: u32,
}

/// A check that a commit can fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Cause {
    /// The session is not registered in the changed room under the member name that the commit
    /// gives in `by`.
    NotMember,
    /// A precondition failed: the state entry has this revision instead of the required one, or 0
    /// if it is absent.
    Condition(Revision),
    /// An append failed: the state entry's text has this many bytes instead of the expected
    /// `offset`.
    Offset(u64),
    /// The transaction appends to a state value that is not text.
    NotText,
    /// The append would make the value exceed the fixed size limit for one state value.
    ValueBytes,
    /// The room's state would exceed its size limit, `room_state_bytes`.
    RoomBytes,
    /// One member's state entries would exceed that member's share of the room's size limit,
    /// `room_state_bytes`.
    MemberBytes,
    /// The state of the rooms that share a size limit would exceed that limit, `state_bytes`.
    BudgetBytes,
    /// The session would own too many ephemeral state entries, which are those that are deleted
    /// when the session ends.
    Ephemeral,
    /// The state entries of the commit's token subject would exceed that subject's share of the
    /// memory budget for state (`state_bytes`). Commits have a subject only from log format 6 on.
    ShareBytes,
    /// The commit increments a value that is not a safe integer.
    NotInteger,
    /// The sum of an increment and the entry's current value, given here, would be outside the
    /// range of integers that JavaScript represents exactly (safe integers).
    Overflow(#[serde(with = "OnlySince::<6>")] i64),
}

impl Commit {
    /// The oldest log format that can encode this commit.
    pub(in crate::directory) fn min_format(&self) -> Format {
        if self.provenance.is_some() {
            return Format(10);
        }

        let increments = self.changes.iter().any(|(_, it)| matches!(it, Mutation::Increment(_)));
        let own = if increments || self.subject.is_some() { Format(6) } else { Format(5) };
        self.messages.iter().map(Publication::min_format).fold(own, Ord::max)
    }

    /// The number of revisions that the transaction consumes: one per state change and one per
    /// message.
    #[must_use]
    pub const fn revisions(&self) -> usize {
        self.changes.len() + self.messages.len()
    }

    /// The approximate size in memory; at least the encoded size.
    pub(crate) fn bytes(&self) -> usize {
        crate::format::encoded_bytes(self)
            + size_of_val(&self.conditions[..])
            + size_of_val(&self.changes[..])
            + size_of_val(&self.messages[..])
    }
}

impl EntryId {
    /// The id that sorts before all other state entries of `room`.
    pub(crate) fn first_of(room: &RoomName) -> Self {
        let key =
            StateKey::new(" ").expect("a space is the lowest character that is not a control");
        Self { room: room.clone(), key }
    }

    /// The full username (`<room>/<by>`) of the member `by` in this state entry's room, or `None`
    /// if it would be too long.
    #[must_use]
    pub fn member(&self, by: &Username) -> Option<Username> {
        Username::reserved(&[self.room.as_str(), "/", by.as_str()].concat()).ok()
    }

    /// The part of the state key before its first slash, such as `ann` in `ann/cursor`.
    ///
    /// If a room lets members write only their own keys (`members_write = "own"`), this names the
    /// only member that may write the key.
    #[must_use]
    pub fn key_owner(&self) -> Option<&str> {
        Some(self.key.as_str().split_once('/')?.0)
    }
}

impl Mutation {
    /// The bytes of the value or text that the state change carries.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Set { value, .. } => value.as_str().len(),
            Self::Append { text, .. } => text.len(),
            Self::Delete | Self::Increment(_) => 0,
        }
    }
}

impl TryFrom<wire::Commit> for Commit {
    type Error = Error;

    fn try_from(commit: wire::Commit) -> Result<Self, Error> {
        let conditions = commit.conditions.into_iter().flatten();
        let conditions = conditions.map(|it| (EntryId { room: it.room, key: it.key }, it.revision));
        let messages = commit.messages.into_iter().flatten().map(Publication::try_from);
        Ok(Self {
            conditions: conditions.collect(),
            changes: commit.changes.into_iter().flatten().map(change).collect::<Result<_, _>>()?,
            messages: messages.collect::<Result<_, _>>()?,
            by: commit.by,
            subject: None,
            provenance: None,
        })
    }
}

fn change(change: wire::StateChange) -> Result<(EntryId, Mutation), Error> {
    let wire::StateChange { room, key, operation, encoding, offset, ttl_s, ephemeral, .. } = change;
    let (is_bytes, is_ephemeral) = (encoding == Some(Encoding::Base64), ephemeral == Some(true));
    let operation = match operation {
        StateOperation::Set(value) => Mutation::Set { value, is_bytes, ttl_s, is_ephemeral },
        StateOperation::Append(text) => Mutation::Append { text: text.into(), offset },
        StateOperation::Delete => Mutation::Delete,
        StateOperation::Increment(by) => Mutation::Increment(by),
        _ => {
            return Err(Error::new(
                ErrorCode::UnknownType,
                "this server does not support the change",
            ));
        }
    };
    Ok((EntryId { room, key }, operation))
}
