//! The commands that change the replicated state, and their results. [`crate::directory`] applies
//! them.
//!
//! These are the stored encodings. [`crate::operation`] describes the writes among them.

#![deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]

mod call;
mod commit;
mod cost;
mod digest;
mod edit;
mod erasure;
mod import;
mod outbox;
mod publication;
mod write_kind;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use rollcall_shared::id::{ClientId, Device, RequestId, Revision, RoomName, Subject, Username};
use rollcall_shared::meta::{Data, Meta};
use rollcall_shared::wire::{Presence, RequestKind};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::archive::{Blocked, RuleStep};
use crate::consensus::member_list::Members;
use crate::directory::snapshot::Piece;
use crate::directory::{Bounds, MessageBounds, Overdue, Rules};
use crate::format::{OnlySince, read_extended};
use crate::{Format, OptionalSince, Since};
pub use call::{Call, CallId, Called, Idempotency, Submitted, Token};
pub use commit::{Cause, Commit, EntryId, Mutation, Uncommitted};
pub use cost::{Action, Cost};
pub(crate) use digest::Digest;
pub use edit::{Edit, Editor, Reaction, ReactionLimit};
pub use erasure::{AnnouncedErasure, ErasedEntries, ErasedMessages, ErasedState, Forgotten};
pub(crate) use erasure::{EndedSession, Envelope, batches};
pub use import::{Import, ImportItem, ImportOptions, ImportSource, ImportedEntry};
pub use outbox::{Mark, OutboxStep, Provenance, Transaction};
pub use publication::{MessageOptions, Publication};
pub(crate) use write_kind::WriteKind;

/// The owner of a session, used for ownership checks.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Principal {
    /// An unauthenticated client, identified by its client id.
    Client(ClientId),
    /// The subject of the client's token.
    Subject(Subject),
}

/// A number that distinguishes successive sessions of the same client. It is the log index of the
/// command that opened the session, plus the length of any logs from before a restore from a
/// backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Generation(pub u64);

/// A command that changes the replicated state. The state machine has no clock, so time enters only
/// through commands such as [`Command::Expire`]. The variant order is part of the stored and wire
/// formats, so add new variants at the end.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Command {
    /// Opens a session, or returns the client's live session.
    Open {
        /// The session's client id.
        client: ClientId,
        /// The session's owner.
        principal: Principal,
    },
    /// A client's write.
    Write {
        /// The client that sent the write.
        client: ClientId,
        /// Identifies which of the client's successive sessions sent the write. The write has no
        /// effect in any other session.
        generation: Generation,
        /// The request id, used to recognize retries.
        request: RequestId,
        /// The operation to apply.
        write: Write,
        /// The `iat` claim of the JWT that authorized the write, or 0 if the claim is missing. It
        /// is `None` for a credential that cannot be revoked.
        ///
        /// The write is refused if an earlier log entry revoked the tokens that the session's owner
        /// (the token's subject) was issued at that time (R47).
        #[serde(with = "Since::<5>")]
        issued_at_s: Option<u64>,
    },
    /// Ends a session whose grace period has elapsed.
    Expire {
        /// The session's client id.
        client: ClientId,
        /// The session generation to end. Any other generation is unaffected.
        generation: Generation,
    },
    /// A no-op. The first one in the log marks the cluster as in use (R26).
    ///
    /// Until then, servers take no snapshot, because a server that starts with an empty disk may
    /// still need the log's first entry, which initializes the cluster.
    Begin,
    /// Sets the size limits of the replicated state, after the servers were started with different
    /// ones.
    Bounds(Bounds),
    /// A chunk of the backup from which the cluster was restored. The chunks come in order, after
    /// the log's first entry (INIT), which initializes the cluster.
    Load(Piece),
    /// Sets how long a session outlives its last connection.
    Grace(Duration),
    /// Raises the log's format (encoding version): later entries may use the given one, which all
    /// servers support (R38).
    Format(#[serde(with = "Since::<2>")] Format),
    /// Sets the message retention limits.
    SetMessageRetention(MessageBounds),
    /// Evicts messages sent before this time, in Unix milliseconds on the leader's clock.
    EvictMessages(u64),
    /// Changes which servers are members of the cluster. This is the last log entry that the old
    /// members replicate under their member list (R40).
    Members(Members),
    /// A write that a server makes outside any client session. The server may submit it several
    /// times, but it is applied at most once (R45).
    Call(#[serde(with = "OnlySince::<4>")] Box<Submitted>),
    /// Drops the idempotency keys, revocations, webhook endpoints and state entries that expired by
    /// this time, in Unix milliseconds.
    ExpireRecords(#[serde(with = "OnlySince::<4>")] u64),
    /// Sets the room rules (limits and permissions by room prefix). They replace the limits of
    /// [`Command::SetMessageRetention`].
    Rules(#[serde(with = "OnlySince::<5>")] Rules),
    /// Takes one bounded step in evicting messages and updating room state so that they satisfy the
    /// room rules. The value is the current time in Unix milliseconds.
    Trim(#[serde(with = "OnlySince::<5>")] u64),
    /// Takes one bounded step in evicting the expired messages that [`Command::Trim`] does not
    /// reach.
    ///
    /// `Trim` goes through messages from the oldest, and stops at the first unexpired one. If a
    /// wrong clock dated that message far in the future, expired messages remain behind it.
    TrimAfter(#[serde(with = "OnlySince::<8>")] Overdue),
    /// Records the room rules (limits and permissions by room prefix) that servers have in their
    /// configuration files, or sets the rules that the cluster enforces, which are derived from the
    /// recorded ones. It supersedes [`Command::Rules`].
    Configure(#[serde(with = "OnlySince::<8>")] Box<RuleStep>),
}

/// A write request of a client session.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Write {
    /// Registers a device, or changes its registration.
    Connect {
        /// The username to register.
        username: Username,
        /// The device to register.
        device: Device,
        /// The registration's public address and metadata. The leader adds the timestamp.
        #[serde(with = "StoredPresence")]
        presence: Presence,
        /// The `iat` claim of the JWT that authorized the join, for checking whether the token is
        /// revoked. It is stored here for log format 4, in which [`Command::Write`] has no field
        /// for it.
        #[serde(with = "Since::<4>")]
        issued_at_s: Option<u64>,
    },
    /// Removes a registration.
    Disconnect {
        /// The registration's username.
        username: Username,
        /// The registration's device.
        device: Device,
    },
    /// Allocates sequence numbers.
    Sequence {
        /// How many sequence numbers to allocate.
        count: u32,
    },
    /// Ends the sessions that hold a user's devices. The receiving server has already authorized
    /// the operator.
    EndSession {
        /// The user whose sessions end.
        username: Username,
        /// If set, only the session that holds this device ends.
        device: Option<Device>,
    },
    /// Sends a message from a registration that the session holds.
    SendMessage {
        /// The sender's username.
        username: Username,
        /// The sender's device.
        device: Device,
        /// The recipient of a direct message, or `None` for a message to the room.
        to: Option<Username>,
        /// The message payload.
        data: Data,
        /// The send time in Unix milliseconds, set by the leader.
        sent_at_ms: u64,
        /// The id of an earlier request of the same session that must be processed before this
        /// write.
        #[serde(with = "Since::<4>")]
        after: Option<RequestId>,
        /// The message's options: its event name, whether history retains it, and which subscriber
        /// to skip.
        #[serde(with = "Since::<4>")]
        options: MessageOptions,
    },
    /// Publishes a message whose sender need not be registered as present in the room.
    Publish {
        /// The message to publish.
        #[serde(with = "OnlySince::<4>")]
        publication: Publication,
        /// The time in Unix milliseconds, set by the leader.
        sent_at_ms: u64,
        /// An earlier request of the same session that must be processed before this write.
        after: Option<RequestId>,
    },
    /// Deletes a message from a room's history.
    Delete {
        /// The room that contains the message.
        #[serde(with = "OnlySince::<4>")]
        room: RoomName,
        /// The revision of the message.
        revision: Revision,
    },
    /// Ends the caller's session; its registrations are removed as `left`.
    Close,
    /// Replaces the data of a message in a room's history.
    Edit {
        /// The message and its new content.
        #[serde(with = "OnlySince::<5>")]
        edit: Edit,
        /// The permission under which the session edits the message: as a publisher, who may edit
        /// any message of the room, or as the message's author.
        editor: Editor,
        /// An earlier request of the same session that must be processed before this write.
        after: Option<RequestId>,
    },
    /// Deletes a message on behalf of its sender. The session must be registered under the username
    /// that sent the message.
    DeleteOwn {
        /// The room that contains the message.
        #[serde(with = "OnlySince::<5>")]
        room: RoomName,
        /// The revision of the message.
        revision: Revision,
        /// The username that sent the message, or `None` if the server that received the request
        /// found no such message. The write is still submitted then, because it may be the retry of
        /// a deletion that succeeded.
        author: Option<Username>,
    },
    /// Deletes a message that was published to a token subject.
    DeleteForUser {
        /// The token subject whose history contains the message.
        #[serde(with = "OnlySince::<5>")]
        user: Subject,
        /// The revision of the message.
        revision: Revision,
    },
    /// Changes room state and publishes messages in one atomic transaction.
    Commit {
        /// The transaction's preconditions, state changes and messages.
        #[serde(with = "OnlySince::<5>")]
        commit: Arc<Commit>,
        /// The time in Unix milliseconds, set by the leader.
        at_ms: u64,
        /// An earlier request of the same session that must be processed before this write.
        after: Option<RequestId>,
    },
    /// Adds a reaction to a message, or removes it.
    React {
        /// The message and the reaction.
        #[serde(with = "OnlySince::<7>")]
        reaction: Box<Reaction>,
        /// The username under which a room member reacts. The session must have registered that
        /// name. `None` if the client does not react as a member, but by its `publish` permission.
        member: Option<Username>,
        /// An earlier request of the same session that must be processed before this write.
        after: Option<RequestId>,
    },
}

/// The encoding of a registration's [`Presence`] on disk and between servers. Add new fields at the
/// end, each marked with the number of the log format that introduces it.
#[derive(Serialize, Deserialize)]
#[serde(remote = "Presence")]
struct PresenceFields {
    #[serde(with = "OptionalSince::<3>")]
    ip: Option<IpAddr>,
    #[serde(with = "OptionalSince::<3>")]
    port: Option<u16>,
    meta: Option<Meta>,
    #[serde(with = "Since::<3>")]
    connected_at_ms: Option<u64>,
}

/// A `#[serde(with)]` adapter that encodes a [`Presence`] in the stored format.
pub(crate) struct StoredPresence;

impl StoredPresence {
    pub(crate) fn serialize<S: Serializer>(value: &Presence, to: S) -> Result<S::Ok, S::Error> {
        PresenceFields::serialize(value, to)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Presence, D::Error> {
        read_extended(|| PresenceFields::deserialize(from))
    }
}

impl Write {
    /// The oldest log format that can encode this write.
    #[must_use]
    pub fn min_format(&self) -> Format {
        self.operation().min_format()
    }

    /// Sets the write's timestamp, in Unix milliseconds, if this kind of write has one.
    pub(crate) const fn set_date(&mut self, date_ms: Option<u64>) {
        match self {
            Self::Connect { presence, .. } => presence.connected_at_ms = date_ms,
            Self::SendMessage { sent_at_ms, .. }
            | Self::Publish { sent_at_ms, .. }
            | Self::Commit { at_ms: sent_at_ms, .. }
                if let Some(date_ms) = date_ms =>
            {
                *sent_at_ms = date_ms
            }
            Self::Disconnect { .. }
            | Self::Sequence { .. }
            | Self::EndSession { .. }
            | Self::SendMessage { .. }
            | Self::Publish { .. }
            | Self::Delete { .. }
            | Self::Close
            | Self::Edit { .. }
            | Self::DeleteOwn { .. }
            | Self::DeleteForUser { .. }
            | Self::Commit { .. }
            | Self::React { .. } => {}
        }
    }

    /// The write's timestamp in Unix milliseconds, if it has one.
    pub(crate) const fn date_ms(&self) -> Option<u64> {
        match self {
            Self::Connect { presence, .. } => presence.connected_at_ms,
            Self::SendMessage { sent_at_ms, .. }
            | Self::Publish { sent_at_ms, .. }
            | Self::Commit { at_ms: sent_at_ms, .. } => Some(*sent_at_ms),
            Self::Disconnect { .. }
            | Self::Sequence { .. }
            | Self::EndSession { .. }
            | Self::Delete { .. }
            | Self::Close
            | Self::Edit { .. }
            | Self::DeleteOwn { .. }
            | Self::DeleteForUser { .. }
            | Self::React { .. } => None,
        }
    }

    /// The kind of client request that produced this write. A request with the same id counts as a
    /// retry only if it is of the same kind.
    #[must_use]
    pub fn kind(&self) -> RequestKind {
        self.operation().request().expect("a session writes only on request")
    }
}

/// The result of a [`Command::Open`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Opened {
    /// The session is live.
    Live {
        /// The generation of the live session.
        generation: Generation,
        /// A request id higher than that of every request applied for this session.
        next_id: RequestId,
    },
    /// The client id belongs to another principal.
    Forbidden,
    /// There are too many live sessions.
    Full,
}

/// The result of applying a client session's write ([`Command::Write`]).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Written {
    /// The write was applied, by this attempt or an earlier one.
    Applied(Applied),
    /// The write arrived too late to be applied. Either the session no longer stores results for
    /// request ids as old as its own, or a later write to the same registration was already
    /// applied.
    Stale,
    /// The request id was already used for a different write.
    Reused,
    /// The session that sent the write has ended, or a newer session of the same client has
    /// replaced it.
    NotCurrent,
    /// A size limit of the replicated state is reached. The write was not applied and its result is
    /// not stored.
    Full,
    /// The write arrived before the session's earlier request that its `after` field names, which
    /// has no result yet. The write is not applied, and no result is stored.
    Early,
    /// The token was revoked before the write reached the log. The write was not applied and its
    /// result is not stored.
    Revoked,
    /// The write needs data that must first be loaded from the archive, or does not fit into the
    /// limits of an archived room. It is not applied and no result is stored.
    Blocked(Blocked),
}

/// The result of a write, stored to answer retries.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Applied {
    /// The device is registered.
    Connected {
        /// The registered username.
        username: Username,
        /// The registered device.
        device: Device,
        /// The revision of the registration.
        revision: Revision,
    },
    /// The registration was removed.
    Disconnected {
        /// The username of the removed registration.
        username: Username,
        /// The device of the removed registration.
        device: Device,
        /// The revision of the change.
        revision: Revision,
    },
    /// Sequence numbers were allocated to the client.
    Numbers {
        /// The first allocated sequence number.
        first: u64,
        /// How many sequence numbers were allocated.
        count: u32,
    },
    /// The write was refused, and a retry gets the same refusal.
    Refused {
        /// The kind of the refused request.
        #[serde(with = "write_kind")]
        kind: RequestKind,
        /// The reason for the refusal.
        refusal: Refusal,
        /// The username and device of a refused join or leave. They are stored to keep the
        /// session's requests in order: if an earlier request for the same username and device
        /// arrives after this refusal, that request is rejected as stale.
        #[serde(with = "Since::<4>")]
        registration: Option<(Username, Device)>,
    },
    /// The user's sessions were ended.
    Ended {
        /// The user whose sessions ended.
        username: Username,
        /// The device named in the request, if any.
        device: Option<Device>,
        /// The revision of the replicated state after the sessions ended.
        revision: Revision,
    },
    /// The message was sent.
    Sent {
        /// The revision of the message.
        revision: Revision,
    },
    /// The message was published.
    Published {
        /// The revision of the message.
        revision: Revision,
    },
    /// The message was deleted.
    Deleted {
        /// The revision of the deletion.
        revision: Revision,
    },
    /// The caller's session has ended.
    Closed,
    /// The message was edited.
    Edited {
        /// The revision of the edit.
        #[serde(with = "OnlySince::<5>")]
        revision: Revision,
    },
    /// The commit was applied.
    Committed {
        /// The revision of the transaction's first state change or message.
        #[serde(with = "OnlySince::<5>")]
        first: Revision,
        /// The number of consecutive revisions assigned to the transaction's changes and messages.
        count: u32,
        /// For each of the commit's changes that increments a state entry, the entry's resulting
        /// integer.
        #[serde(with = "Since::<6>")]
        values: Vec<i64>,
    },
    /// The commit was refused, and a retry gets the same refusal.
    Uncommitted(#[serde(with = "OnlySince::<5>")] Uncommitted),
    /// The reaction was added to the message or removed from it, or the message was already as
    /// requested.
    Reacted {
        /// The revision at which the reaction was added or removed, or the cluster's current
        /// revision if there was nothing to change.
        #[serde(with = "OnlySince::<7>")]
        revision: Revision,
    },
}

impl Applied {
    pub(crate) const fn refused(kind: RequestKind, refusal: Refusal) -> Self {
        Self::Refused { kind, refusal, registration: None }
    }

    /// The revision in the write's result, if there is one.
    pub(crate) const fn revision(&self) -> Option<Revision> {
        match self {
            Self::Connected { revision, .. }
            | Self::Disconnected { revision, .. }
            | Self::Ended { revision, .. }
            | Self::Sent { revision }
            | Self::Published { revision }
            | Self::Edited { revision }
            | Self::Reacted { revision }
            | Self::Deleted { revision } => Some(*revision),
            Self::Committed { first, .. } => Some(*first),
            Self::Numbers { .. } | Self::Refused { .. } | Self::Closed | Self::Uncommitted(_) => {
                None
            }
        }
    }

    /// The registration of the join or leave that produced this result.
    pub(crate) const fn registration(&self) -> Option<(&Username, &Device)> {
        match self {
            Self::Connected { username, device, .. }
            | Self::Disconnected { username, device, .. }
            | Self::Refused { registration: Some((username, device)), .. } => {
                Some((username, device))
            }
            Self::Numbers { .. }
            | Self::Refused { .. }
            | Self::Ended { .. }
            | Self::Sent { .. }
            | Self::Published { .. }
            | Self::Deleted { .. }
            | Self::Closed
            | Self::Edited { .. }
            | Self::Committed { .. }
            | Self::Uncommitted(_)
            | Self::Reacted { .. } => None,
        }
    }

    /// The kind of request that produced this result.
    #[must_use]
    pub const fn kind(&self) -> RequestKind {
        match self {
            Self::Connected { .. } => RequestKind::ConnectUser,
            Self::Disconnected { .. } => RequestKind::DisconnectUser,
            Self::Numbers { .. } => RequestKind::GetSequenceNumber,
            Self::Refused { kind, .. } => *kind,
            Self::Published { .. } => RequestKind::Publish,
            Self::Committed { .. } | Self::Uncommitted(_) => RequestKind::Commit,
            Self::Deleted { .. } => RequestKind::DeleteMessage,
            Self::Edited { .. } => RequestKind::EditMessage,
            Self::Reacted { .. } => RequestKind::React,
            Self::Ended { .. } | Self::Closed => RequestKind::EndSession,
            Self::Sent { .. } => RequestKind::SendMessage,
        }
    }
}

/// Why a write was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Refusal {
    /// Another principal holds the registration.
    UsernameTaken,
    /// Another session holds the registration.
    NotOwner,
    /// There is no such registration.
    NotFound,
    /// The message is locked against edits by its author. A client with the `publish` permission,
    /// such as a back end, has set the lock. This result exists from log format 6 on.
    Locked,
    /// The message has no space for another reaction. Only log format 7 has this result; later
    /// formats return `ReactionLimit`.
    TooManyReactions,
    /// The reaction would exceed a limit on the number or size of a message's reactions. The value
    /// identifies the limit.
    ReactionLimit(#[serde(with = "OnlySince::<8>")] ReactionLimit),
}

#[cfg(test)]
mod tests;
