//! Describes each write in one type, whether the log stores it as a session's [`Write`] or as a
//! [`Call`], a write outside any session.
//!
//! `Write` and `Call` are stored formats, which must not change. Code that needs a property of a
//! write, such as its size, converts it to an [`Operation`]. The methods of `Operation` match on
//! every variant, so a new kind of write does not compile until each property is defined for it.
//! The state machine applies `Write` and `Call` directly, because it takes ownership of their data.

#![deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]

mod facts;
mod outcome;

use rollcall_shared::id::{Device, RequestId, Revision, RoomName, Username};
use rollcall_shared::meta::Data;
use rollcall_shared::wire::Presence;

use crate::archive::Step;
use crate::command::{
    Call, Command, Commit, Edit, Editor, Idempotency, MessageOptions, Publication, Reaction, Write,
};
pub(crate) use facts::Order;
pub use outcome::{CallContext, Limit, Outcome, Rejection};

/// A borrowed view of a write, whether it comes from a session or is a call.
///
/// It has only the fields that decide properties such as the write's format, order and size.
/// `after`, the earlier request that the write waits for, is `None` for a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "`Write` documents the fields")]
pub enum Operation<'a> {
    /// Registers a device, or changes its registration.
    Connect { username: &'a Username, device: &'a Device, presence: &'a Presence },
    /// Removes a registration.
    Disconnect { username: &'a Username, device: &'a Device },
    /// Ends the sessions that hold a user's devices.
    EndSession { username: &'a Username, device: Option<&'a Device> },
    /// Ends the caller's session.
    Close,
    /// Allocates sequence numbers.
    Sequence,
    /// Sends a message from a registration.
    Send {
        username: &'a Username,
        device: &'a Device,
        to: Option<&'a Username>,
        data: &'a Data,
        options: &'a MessageOptions,
        after: Option<RequestId>,
    },
    /// Publishes messages. A session publishes one at a time.
    Publish { messages: &'a [Publication], after: Option<RequestId> },
    /// Replaces the data of a room's message.
    Edit { edit: &'a Edit, actor: Actor<'a>, after: Option<RequestId> },
    /// Adds a reaction to a message, or removes it.
    React { reaction: &'a Reaction, actor: Actor<'a>, after: Option<RequestId> },
    /// Deletes a room's message.
    Delete { room: &'a RoomName, revision: Revision, actor: Actor<'a> },
    /// Deletes a message that was published to a token subject.
    DeleteForUser,
    /// Changes room state and publishes messages atomically.
    Commit { commit: &'a Commit, after: Option<RequestId> },
    /// Revokes or blocks a subject's tokens.
    Revoke,
    /// Removes the registrations that a session's new token does not permit.
    Restrict,
    /// Declares the webhook endpoints.
    SetWebhooks,
    /// Records the delivery of webhook events.
    AckWebhook,
    /// Skips the webhook events of one revision.
    SkipWebhook,
    /// Reserves a username prefix for a protocol adapter.
    Reserve,
    /// Changes the archive.
    Archive(&'a Step),
    /// Erases messages, state, a room or ended sessions for an operator.
    ///
    /// This variant also stands for the steps of the PostgreSQL outbox. They flag the state keys
    /// that the outbox wrote, and delete keys from the cluster after a database restore has undone
    /// their writes.
    Erase,
    /// Stores a batch of an import for an operator.
    Import,
}

/// The role in which a client changes a retained message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Actor<'a> {
    /// A client with the `publish` permission.
    Publisher,
    /// A room member, with the username under which it acts. For an edit or deletion, that is the
    /// message's author. The name is `None` if the server that received the request did not find
    /// the message, and so could not determine the author.
    Member(Option<&'a Username>),
}

impl Write {
    /// The operation that this write stores.
    #[must_use]
    pub fn operation(&self) -> Operation<'_> {
        match self {
            Self::Connect { username, device, presence, .. } => {
                Operation::Connect { username, device, presence }
            }
            Self::Disconnect { username, device } => Operation::Disconnect { username, device },
            Self::EndSession { username, device } => {
                Operation::EndSession { username, device: device.as_ref() }
            }
            Self::Close => Operation::Close,
            Self::Sequence { .. } => Operation::Sequence,
            Self::SendMessage { username, device, to, data, options, after, .. } => {
                Operation::Send { username, device, to: to.as_ref(), data, options, after: *after }
            }
            Self::Publish { publication, after, .. } => {
                Operation::Publish { messages: std::slice::from_ref(publication), after: *after }
            }
            Self::Edit { edit, editor, after } => {
                let actor = match editor {
                    Editor::Publisher => Actor::Publisher,
                    Editor::Author(author) => Actor::Member(author.as_ref()),
                };
                Operation::Edit { edit, actor, after: *after }
            }
            Self::React { reaction, member, after } => {
                let actor = match member {
                    None => Actor::Publisher,
                    Some(name) => Actor::Member(Some(name)),
                };
                Operation::React { reaction, actor, after: *after }
            }
            Self::Delete { room, revision } => {
                Operation::Delete { room, revision: *revision, actor: Actor::Publisher }
            }
            Self::DeleteOwn { room, revision, author } => {
                let actor = Actor::Member(author.as_ref());
                Operation::Delete { room, revision: *revision, actor }
            }
            Self::DeleteForUser { .. } => Operation::DeleteForUser,
            Self::Commit { commit, after, .. } => Operation::Commit { commit, after: *after },
        }
    }

    /// Converts this write into the equivalent call (a write outside any session), or returns
    /// `None` if it needs a session. The idempotency key `key` is used only for a publish or a
    /// commit.
    #[must_use]
    pub fn into_call(self, key: Option<Idempotency>) -> Option<Call> {
        match self {
            Self::Sequence { count } => Some(Call::Sequence { count }),
            Self::Publish { publication, .. } => {
                Some(Call::Publish { messages: vec![publication], key })
            }
            Self::Edit { edit, editor: Editor::Publisher, .. } => Some(Call::Edit(edit)),
            Self::React { reaction, member: None, .. } => Some(Call::React(reaction)),
            Self::Delete { room, revision } => Some(Call::Delete { room, revision }),
            Self::DeleteForUser { user, revision } => Some(Call::DeleteForUser { user, revision }),
            Self::Commit { commit, .. } => Some(Call::Commit { commit, key }),
            Self::Edit { editor: Editor::Author(_), .. }
            | Self::React { member: Some(_), .. }
            | Self::Connect { .. }
            | Self::Disconnect { .. }
            | Self::EndSession { .. }
            | Self::SendMessage { .. }
            | Self::Close
            | Self::DeleteOwn { .. } => None,
        }
    }
}

impl Call {
    /// The operation that this call stores.
    #[must_use]
    pub fn operation(&self) -> Operation<'_> {
        // A call is a write outside any session. Only a session can be a room member, so a call
        // that changes a message acts as a publisher.
        let actor = Actor::Publisher;

        match self {
            Self::Sequence { .. } => Operation::Sequence,
            Self::Publish { messages, .. } => Operation::Publish { messages, after: None },
            Self::Edit(edit) => Operation::Edit { edit, actor, after: None },
            Self::React(reaction) => Operation::React { reaction, actor, after: None },
            Self::Delete { room, revision } => {
                Operation::Delete { room, revision: *revision, actor }
            }
            Self::DeleteForUser { .. } => Operation::DeleteForUser,
            Self::Commit { commit, .. } => Operation::Commit { commit, after: None },
            Self::Revoke { .. } | Self::Block { .. } => Operation::Revoke,
            Self::Restrict { .. } => Operation::Restrict,
            Self::SetWebhooks(_) => Operation::SetWebhooks,
            Self::AckWebhook { .. } => Operation::AckWebhook,
            Self::SkipWebhook { .. } => Operation::SkipWebhook,
            Self::Reserve(_) => Operation::Reserve,
            Self::Import(_) => Operation::Import,
            Self::Archive(step) => Operation::Archive(step),
            Self::EraseMessages(_)
            | Self::EraseRoom { .. }
            | Self::ForgetSessions(_)
            | Self::AnnounceErasure(_)
            | Self::Outbox(_)
            | Self::EraseState(_) => Operation::Erase,
        }
    }
}

impl Command {
    /// The operation that this command carries, unless it manages sessions, settings or retention.
    pub(crate) fn operation(&self) -> Option<Operation<'_>> {
        match self {
            Self::Write { write, .. } => Some(write.operation()),
            Self::Call(submitted) => Some(submitted.call.operation()),
            Self::Open { .. }
            | Self::Expire { .. }
            | Self::Begin
            | Self::Bounds(_)
            | Self::Load(_)
            | Self::Grace(_)
            | Self::Format(_)
            | Self::SetMessageRetention(_)
            | Self::EvictMessages(_)
            | Self::Members(_)
            | Self::ExpireRecords(_)
            | Self::Rules(_)
            | Self::Configure(_)
            | Self::TrimAfter(_)
            | Self::Trim(_) => None,
        }
    }
}

#[cfg(test)]
mod tests;
