//! Calls: writes that a server makes outside any session (R45 of docs/internals/replication.md).
//!
//! The order of variants and fields is part of the stored format.

use std::sync::Arc;

use rollcall_shared::id::{ClientId, Prefix, Revision, RoomName, Subject, Username};
use serde::{Deserialize, Serialize};

use super::{
    AnnouncedErasure, Commit, Edit, ErasedMessages, ErasedState, Forgotten, Generation, Import,
    OutboxStep, Publication, Reaction, ReactionLimit, Uncommitted,
};
use crate::archive::{Blocked, RoomKey, Step};
use crate::consensus::ids::Index;
use crate::format::{OnlySince, encoded_bytes};
use crate::webhooks::Endpoint;
use crate::{Format, Since};

/// A write outside any session.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Call {
    /// Publishes all of the messages at consecutive revisions, or none.
    Publish {
        /// The messages to publish, in order.
        messages: Vec<Publication>,
        /// The client's idempotency key.
        key: Option<Idempotency>,
    },
    /// Allocates sequence numbers.
    Sequence {
        /// How many sequence numbers to allocate.
        count: u32,
    },
    /// Deletes a message from a room's history.
    Delete {
        /// The room that contains the message.
        room: RoomName,
        /// The revision of the message.
        revision: Revision,
    },
    /// Revokes the tokens of a token subject. If the subject already has a revocation, the two are
    /// merged: the later `issued_before` and the later `until_ms` apply.
    Revoke {
        /// The token subject whose tokens are revoked.
        subject: Subject,
        /// Tokens issued before this time are refused, in Unix seconds.
        issued_before: u64,
        /// When the revocation expires, in Unix milliseconds.
        until_ms: u64,
    },
    /// After a token revocation, removes the registrations that a session's new token does not
    /// permit; see [`crate::Directory::restrictions`].
    ///
    /// After a restore from a backup, the same call removes all registrations of a restored
    /// session.
    Restrict {
        /// The session's client.
        client: ClientId,
        /// The position in the replicated log of the token revocation that caused this call. The
        /// session records the position, so that its registrations are checked against its new
        /// token only once per revocation.
        revoked_at: Generation,
        /// The usernames whose registrations end.
        usernames: Vec<Username>,
        /// Whether this is the last `Restrict` call for this session and revocation. The usernames
        /// to remove can be spread over several calls.
        is_last: bool,
    },
    /// Declares all webhook endpoints that are configured on the server that delivers webhooks.
    SetWebhooks(Vec<Endpoint>),
    /// Records that a webhook endpoint has received all events up to a revision.
    AckWebhook {
        /// The endpoint's name.
        name: String,
        /// The last delivered revision.
        through: Revision,
    },
    /// Reserves a username prefix for an adapter that serves another protocol, such as Pusher's.
    Reserve(Prefix),
    /// Replaces the data of a message in a room's history.
    Edit(#[serde(with = "OnlySince::<5>")] Edit),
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
        /// The client's idempotency key.
        key: Option<Idempotency>,
    },
    /// Skips the undelivered events of one revision for one webhook endpoint, which receives a gap
    /// notice in their place.
    SkipWebhook {
        /// The endpoint's name.
        #[serde(with = "OnlySince::<5>")]
        name: String,
        /// The revision of the webhook events to skip.
        revision: Revision,
    },
    /// Applies one of the log steps that manage the archive, such as recording an upload or loading
    /// archived data back into memory.
    Archive(#[serde(with = "OnlySince::<6>")] Step),
    /// Adds a reaction to a message, or removes it. The result is [`Called::Edited`].
    React(#[serde(with = "OnlySince::<7>")] Box<Reaction>),
    /// Deletes messages for an erasure. Unlike an ordinary deletion, it does not need archived
    /// messages to be copied into memory first.
    ///
    /// If the result is [`Called::Erased`], none of the listed messages remains. The result is
    /// [`Called::Conflict`] if one has moved to another archived object since the caller read it.
    EraseMessages(#[serde(with = "OnlySince::<8>")] ErasedMessages),
    /// Deletes all messages and state of a room at one revision. The result is [`Called::Deleted`].
    ///
    /// If the room has already been erased since the revision `began`, nothing is deleted. The
    /// result is then [`Called::Done`] if the room has newer data, and [`Called::NotFound`] if it
    /// is empty. Before log format 9, every empty room gives `NotFound`, whether or not it was
    /// erased.
    EraseRoom {
        /// The room, without its nested rooms.
        #[serde(with = "OnlySince::<8>")]
        room: RoomKey,
        /// The revision at which the operator's erasure began. If the room has been erased since,
        /// this call is skipped, so that a delayed call does not delete newer data.
        #[serde(with = "Since::<9>")]
        began: Option<Revision>,
    },
    /// Drops the records of ended sessions, including their stored write results, to erase a user's
    /// data or to free memory; see [`crate::Directory::forget_sessions`].
    ForgetSessions(#[serde(with = "OnlySince::<8>")] Forgotten),
    /// Stores one batch of an import's records. The result is [`Called::Done`]. It is
    /// [`Called::Conflict`] if the batch does not start where the previous one ended, or if its
    /// data does not fit.
    Import(#[serde(with = "OnlySince::<8>")] Box<Import>),
    /// Deletes state entries of a room, and gives the subscribers to its state a new snapshot.
    ///
    /// The result is [`Called::Erased`]. It is [`Called::Done`] if nothing is deleted because the
    /// whole state has already been erased since this erasure began.
    EraseState(#[serde(with = "OnlySince::<9>")] Box<ErasedState>),
    /// Reports to webhook endpoints that an operator is erasing data, and keeps resuming
    /// subscriptions from replaying the erased content. This call itself deletes nothing.
    AnnounceErasure(#[serde(with = "OnlySince::<9>")] Arc<AnnouncedErasure>),
    /// Refuses all JWTs of a subject, or lifts its block. Lifting returns [`Called::NotFound`] if
    /// there was none.
    Block {
        /// The token subject.
        #[serde(with = "OnlySince::<9>")]
        subject: Subject,
        /// When the block ends, in Unix milliseconds. It replaces an earlier time, and 0 lifts the
        /// block.
        until_ms: u64,
    },
    /// A bookkeeping step of the outbox, which relays writes from a PostgreSQL database. It flags
    /// state keys as written by the outbox, cleans up after a restore of that database, or updates
    /// what the cluster has recorded about the database.
    Outbox(#[serde(with = "OnlySince::<10>")] Box<OutboxStep>),
}

/// A client's idempotency key and the request that it covers.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Idempotency {
    /// The token subject that the idempotency key belongs to; `None` on a server without
    /// authentication.
    pub subject: Option<Subject>,
    /// The idempotency key as the client sent it.
    pub key: Vec<u8>,
    /// A hash of the request body.
    pub digest: [u8; 32],
}

/// The result of a [`Call`] (a write outside any session), in the form that is stored to answer
/// retries. [`CallContext`](crate::operation::CallContext) decodes it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Called {
    /// The messages were published or the room state transaction was applied, by this call or an
    /// earlier one with the same idempotency key.
    Published {
        /// The revision of the call's first message or state change.
        first: Revision,
        /// The number of consecutive revisions assigned to the call's messages and state changes.
        count: u32,
    },
    /// Sequence numbers were allocated.
    Numbers {
        /// The first allocated sequence number.
        first: u64,
        /// How many sequence numbers were allocated.
        count: u32,
    },
    /// The message was deleted.
    Deleted {
        /// The revision of the message's deletion.
        revision: Revision,
    },
    /// The call succeeded and returns no value.
    Done,
    /// The room's history has no such message, or the webhook endpoint no such event.
    NotFound,
    /// The call was not applied. Either its idempotency key was already used with another request
    /// body, or the call belongs to archiving, an erasure or an import, and the state is not as the
    /// call expected.
    Conflict,
    /// The call was not applied, because a capacity [`Limit`](crate::operation::Limit) is reached.
    /// The kind of call determines which limit that is.
    Full,
    /// The call was not applied, because an earlier log entry revoked the JWT that authorized it.
    /// Only a call that carries a [`Token`] can have this result.
    Revoked,
    /// The message was edited.
    Edited {
        /// The revision of the edit.
        #[serde(with = "OnlySince::<5>")]
        revision: Revision,
    },
    /// The commit was refused. Its idempotency key remains unused.
    Uncommitted(#[serde(with = "OnlySince::<5>")] Uncommitted),
    /// A commit that increments state entries was applied, by this call or an earlier one with the
    /// same idempotency key. Unlike [`Called::Published`], this result has the new values.
    Incremented {
        /// The revision of the commit's first change.
        first: Revision,
        /// The number of consecutive revisions assigned to the commit's changes and messages.
        count: u32,
        /// The new value after each increment.
        #[serde(with = "OnlySince::<6>")]
        values: Arc<[i64]>,
    },
    /// The call needs data that must first be loaded from the archive, or does not fit into the
    /// limits of an archived room. Its idempotency key remains unused.
    Blocked(#[serde(with = "OnlySince::<6>")] Blocked),
    /// An erasure has succeeded: the messages, state entries or sessions that it named no longer
    /// exist.
    Erased {
        /// How many messages, state entries or sessions this call removed.
        #[serde(with = "OnlySince::<8>")]
        count: u32,
    },
    /// The reaction would exceed a limit on the number or size of a message's reactions. In log
    /// format 7, the result is [`Called::Full`] instead.
    ReactionLimit(#[serde(with = "OnlySince::<8>")] ReactionLimit),
}

/// Identifies a call across its retries.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct CallId {
    /// A random number that the server process chose at its start.
    pub origin: u64,
    /// A counter that increases with each call of the sending process.
    pub number: u64,
}

/// One attempt of a call, as the log stores it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Submitted {
    /// The call's id, which is the same in all attempts.
    pub id: CallId,
    /// The lowest call number for which the sending server process still awaits an answer. That
    /// process will not retry calls with lower numbers, so their stored results can be dropped.
    pub floor: u64,
    /// The log index of the last command that the sending server had applied when it first
    /// submitted this call.
    ///
    /// If stored results of later log entries have been evicted, this call's may be among them. The
    /// attempt is then ignored, so that the call cannot be applied twice.
    pub since: Index,
    /// The time in Unix milliseconds, set by the leader or the gateway.
    pub at_ms: u64,
    /// The operation to apply.
    pub call: Call,
    /// The JWT that authorized the call. Other credentials cannot be revoked.
    #[serde(with = "Since::<5>")]
    pub token: Option<Token>,
}

/// The claims of a JWT that decide whether it is revoked. A revocation names a subject, and covers
/// that subject's tokens that were issued before a given time (R47).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Token {
    /// The token's subject.
    pub subject: Subject,
    /// The `iat` claim in Unix seconds, or 0 if it is missing.
    pub issued_at_s: u64,
}

impl Call {
    /// The oldest format that can encode this call, but at least [`Format::OLDEST_SERVED`].
    pub(crate) fn min_format(&self) -> Format {
        let oldest =
            if matches!(self, Self::Outbox(_)) { Format(10) } else { Format::OLDEST_SERVED };
        self.operation().min_format().max(oldest)
    }

    /// The approximate size in memory; at least the encoded size.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Commit { commit, key } => {
                commit.bytes() + encoded_bytes(key) + size_of::<Commit>()
            }
            Self::Publish { messages, .. } => encoded_bytes(self) + size_of_val(&messages[..]),
            Self::EraseMessages(it) => encoded_bytes(self) + size_of_val(&it.messages[..]),
            Self::ForgetSessions(it) => encoded_bytes(self) + size_of_val(&it.sessions[..]),
            Self::EraseState(erased) => encoded_bytes(self) + erased.list_bytes(),
            Self::Import(it) => encoded_bytes(self) + it.list_bytes(),
            Self::Outbox(step) => encoded_bytes(self) + step.list_bytes(),
            Self::Sequence { .. }
            | Self::Delete { .. }
            | Self::Revoke { .. }
            | Self::Block { .. }
            | Self::Restrict { .. }
            | Self::SetWebhooks(_)
            | Self::AckWebhook { .. }
            | Self::Reserve(_)
            | Self::Edit(_)
            | Self::DeleteForUser { .. }
            | Self::SkipWebhook { .. }
            | Self::Archive(_)
            | Self::EraseRoom { .. }
            | Self::AnnounceErasure(_)
            | Self::React(_) => encoded_bytes(self),
        }
    }
}
