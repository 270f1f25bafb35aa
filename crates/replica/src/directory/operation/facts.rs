//! The properties of each kind of write, such as its request kind, oldest log format, ordering,
//! acting member and size, and how erasure, the archive and limits concern it.
//!
//! A write's cost for rate limits is in `command/cost.rs`, and the archived data that it needs is
//! in `archive/writes.rs`.

use rollcall_shared::id::{Device, RequestId, RoomName, Username};
use rollcall_shared::limits::USERNAME_BYTES;
use rollcall_shared::wire::RequestKind;

use super::{Actor, Limit, Operation};
use crate::Format;
use crate::command::{MessageOptions, Publication};
use crate::format::encoded_bytes;

/// How a write is ordered among the other writes of its session (R23).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order<'a> {
    /// The write applies whenever it arrives.
    Any,
    /// The write is refused until this earlier request has a result.
    After(RequestId),
    /// The write is a join or leave of this username and device. It is refused as stale if a later
    /// request of the same session for that username and device already has a result.
    Latest(&'a Username, &'a Device),
}

impl<'a> Operation<'a> {
    /// The kind of client request that asks for this operation, if the WebSocket protocol has one.
    pub(crate) const fn request(self) -> Option<RequestKind> {
        match self {
            Self::Connect { .. } => Some(RequestKind::ConnectUser),
            Self::Disconnect { .. } => Some(RequestKind::DisconnectUser),
            Self::EndSession { .. } | Self::Close => Some(RequestKind::EndSession),
            Self::Sequence => Some(RequestKind::GetSequenceNumber),
            Self::Send { .. } => Some(RequestKind::SendMessage),
            Self::Publish { .. } => Some(RequestKind::Publish),
            Self::Edit { .. } => Some(RequestKind::EditMessage),
            Self::React { .. } => Some(RequestKind::React),
            Self::Delete { .. } | Self::DeleteForUser => Some(RequestKind::DeleteMessage),
            Self::Commit { .. } => Some(RequestKind::Commit),
            Self::Revoke
            | Self::Restrict
            | Self::Erase
            | Self::SetWebhooks
            | Self::Import
            | Self::AckWebhook
            | Self::SkipWebhook
            | Self::Reserve
            | Self::Archive(_) => None,
        }
    }

    /// The oldest log format that can encode this operation.
    ///
    /// The stored hash by which a retry is recognized (the digest) is computed in this format. The
    /// result must therefore never change for an operation that has been released.
    pub(in crate::directory) fn min_format(self) -> Format {
        match self {
            Self::Connect { username, presence, .. } => {
                let address = if presence.ip.is_some() { Format::FIRST } else { Format(3) };
                name_format(username).max(address)
            }
            Self::Disconnect { username, .. } => name_format(username),
            Self::EndSession { username, .. } => name_format(username).max(Format(3)),
            Self::Sequence => Format::FIRST,
            Self::Send { options, .. } if options.is_base64 => Format(5),
            Self::Send { options, .. } if *options != MessageOptions::default() => Format(4),
            Self::Send { username, to, .. } => {
                to.into_iter().chain([username]).map(name_format).fold(Format(3), Ord::max)
            }
            Self::Publish { messages, .. } => {
                messages.iter().map(Publication::min_format).fold(Format(4), Ord::max)
            }
            Self::Edit { edit, .. } => edit.min_format(),
            Self::Commit { commit, .. } => commit.min_format(),
            Self::Close
            | Self::Delete { actor: Actor::Publisher, .. }
            | Self::Revoke
            | Self::Restrict
            | Self::SetWebhooks
            | Self::AckWebhook
            | Self::Reserve => Format(4),
            Self::Delete { actor: Actor::Member(_), .. }
            | Self::DeleteForUser
            | Self::SkipWebhook => Format(5),
            Self::React { .. } => Format(7),
            // The stored hash that recognizes a retry depends on a write's oldest format, but only
            // the writes of sessions have that hash. These operations never come from a session, so
            // the format returned for them may change. They are only submitted once the log's
            // format is recent enough to serve requests.
            Self::Archive(_) | Self::Erase | Self::Import => Format::OLDEST_SERVED,
        }
    }

    pub(crate) fn order(self) -> Order<'a> {
        match self {
            Self::Connect { username, device, .. } | Self::Disconnect { username, device } => {
                Order::Latest(username, device)
            }
            Self::Send { after, .. }
            | Self::Publish { after, .. }
            | Self::Edit { after, .. }
            | Self::React { after, .. }
            | Self::Commit { after, .. } => after.map_or(Order::Any, Order::After),
            Self::EndSession { .. }
            | Self::Close
            | Self::Sequence
            | Self::Delete { .. }
            | Self::DeleteForUser
            | Self::Revoke
            | Self::Restrict
            | Self::Erase
            | Self::SetWebhooks
            | Self::Import
            | Self::AckWebhook
            | Self::SkipWebhook
            | Self::Reserve
            | Self::Archive(_) => Order::Any,
        }
    }

    /// The room member that makes the write, and whose rate limit it counts against, if the write
    /// names one.
    #[must_use]
    pub fn member(self) -> Option<Username> {
        match self {
            Self::Connect { username, .. }
            | Self::Disconnect { username, .. }
            | Self::Send { username, .. } => Some(username.clone()),
            Self::Edit { actor, .. } | Self::React { actor, .. } | Self::Delete { actor, .. } => {
                match actor {
                    Actor::Member(name) => name.cloned(),
                    Actor::Publisher => None,
                }
            }
            Self::Commit { commit, .. } => {
                let (entry, _) = commit.changes.first()?;
                entry.member(commit.by.as_ref()?)
            }
            Self::EndSession { .. }
            | Self::Close
            | Self::Sequence
            | Self::Publish { .. }
            | Self::DeleteForUser
            | Self::Revoke
            | Self::Restrict
            | Self::Erase
            | Self::SetWebhooks
            | Self::Import
            | Self::AckWebhook
            | Self::SkipWebhook
            | Self::Reserve
            | Self::Archive(_) => None,
        }
    }

    /// The username and device that the write changes, or that an error about the write names. For
    /// a direct message, the username is the recipient's.
    #[must_use]
    pub fn registration(self) -> Option<(Username, Device)> {
        let (username, device) = match self {
            Self::Connect { username, device, .. }
            | Self::Disconnect { username, device }
            | Self::Send { username, device, to: None, .. } => (username, Some(device)),
            Self::Send { to: Some(to), .. } => (to, None),
            Self::EndSession { username, device } => (username, device),
            Self::Close
            | Self::Sequence
            | Self::Publish { .. }
            | Self::Edit { .. }
            | Self::React { .. }
            | Self::Delete { .. }
            | Self::DeleteForUser
            | Self::Commit { .. }
            | Self::Revoke
            | Self::Restrict
            | Self::Erase
            | Self::SetWebhooks
            | Self::Import
            | Self::AckWebhook
            | Self::SkipWebhook
            | Self::Reserve
            | Self::Archive(_) => return None,
        };
        Some((username.clone(), device.cloned().unwrap_or_default()))
    }

    /// The approximate size in bytes of the content that a client supplies, which is what makes a
    /// session's log entry large. For a call, `Call::bytes` measures the whole encoding instead.
    pub(crate) fn payload_bytes(self) -> usize {
        match self {
            Self::Connect { presence, .. } => {
                presence.meta.as_ref().map_or(0, |meta| meta.as_str().len())
            }
            Self::Send { data, .. } => data.as_str().len(),
            Self::Publish { messages, .. } => {
                messages.iter().map(|it| it.data.as_str().len()).sum()
            }
            Self::Edit { edit, .. } => edit.data.as_str().len(),
            Self::React { reaction, .. } => encoded_bytes(reaction),
            Self::Commit { commit, .. } => commit.bytes(),
            Self::Disconnect { .. }
            | Self::EndSession { .. }
            | Self::Close
            | Self::Sequence
            | Self::Delete { .. }
            | Self::DeleteForUser
            | Self::Revoke
            | Self::Restrict
            | Self::Erase
            | Self::SetWebhooks
            | Self::Import
            | Self::AckWebhook
            | Self::SkipWebhook
            | Self::Reserve
            | Self::Archive(_) => 0,
        }
    }

    /// Whether this operation removes users or their permissions, so that an overloaded server must
    /// still admit it.
    #[must_use]
    pub const fn reduces_load(self) -> bool {
        match self {
            Self::Disconnect { .. } | Self::EndSession { .. } | Self::Close | Self::Revoke => true,
            Self::Connect { .. }
            | Self::Send { .. }
            | Self::Publish { .. }
            | Self::Edit { .. }
            | Self::React { .. }
            | Self::Import
            | Self::Commit { .. }
            | Self::Archive(_)
            | Self::Sequence
            | Self::Delete { .. }
            | Self::DeleteForUser
            | Self::Restrict
            | Self::Erase
            | Self::SetWebhooks
            | Self::AckWebhook
            | Self::SkipWebhook
            | Self::Reserve => false,
        }
    }

    /// Whether clients can send this kind of write in floods, as with messages. Such writes may not
    /// fill a queue completely, so that space remains for the other kinds, such as joins.
    pub(crate) fn is_bulk(self) -> bool {
        match self {
            Self::Send { .. }
            | Self::Publish { .. }
            | Self::Edit { .. }
            | Self::React { .. }
            | Self::Import
            | Self::Commit { .. } => true,
            Self::Archive(step) => step.is_load(),
            Self::Connect { .. }
            | Self::Disconnect { .. }
            | Self::EndSession { .. }
            | Self::Close
            | Self::Sequence
            | Self::Delete { .. }
            | Self::DeleteForUser
            | Self::Revoke
            | Self::Restrict
            | Self::Erase
            | Self::SetWebhooks
            | Self::AckWebhook
            | Self::SkipWebhook
            | Self::Reserve => false,
        }
    }

    /// Whether the operation carries or removes a message or a state value. If so, erasing user
    /// data must also remove that content from the disk.
    pub(crate) fn needs_erasure(self) -> bool {
        match self {
            Self::Send { .. }
            | Self::Publish { .. }
            | Self::Edit { .. }
            | Self::React { .. }
            | Self::Import
            | Self::Delete { .. }
            | Self::DeleteForUser
            | Self::Erase
            | Self::Commit { .. } => true,
            Self::Archive(step) => step.needs_erasure(),
            Self::Connect { .. }
            | Self::Disconnect { .. }
            | Self::EndSession { .. }
            | Self::Close
            | Self::Sequence
            | Self::Revoke
            | Self::Restrict
            | Self::SetWebhooks
            | Self::AckWebhook
            | Self::SkipWebhook
            | Self::Reserve => false,
        }
    }

    /// Whether a client's write changes a room's stored messages or state, so that the archive may
    /// block it.
    #[must_use]
    pub fn is_stored(self) -> bool {
        match self {
            Self::Send { options, .. } => !options.transient,
            Self::Publish { messages, .. } => messages.iter().any(|it| !it.options.transient),
            Self::Edit { .. } | Self::React { .. } | Self::Delete { .. } | Self::Commit { .. } => {
                true
            }
            Self::Connect { .. }
            | Self::Disconnect { .. }
            | Self::EndSession { .. }
            | Self::Close
            | Self::Sequence
            | Self::DeleteForUser
            | Self::Revoke
            | Self::Restrict
            | Self::Erase
            | Self::SetWebhooks
            | Self::Import
            | Self::AckWebhook
            | Self::SkipWebhook
            | Self::Reserve
            | Self::Archive(_) => false,
        }
    }

    /// The one room to which the write adds a new message or state changes. Returns `None` for
    /// other kinds of write, and for a write that may add data to several rooms.
    #[must_use]
    pub fn only_room(self) -> Option<RoomName> {
        match self {
            Self::Send { username, to, .. } => RoomName::of(to.unwrap_or(username)),
            Self::Publish { messages: [only], .. } => RoomName::of(&only.username),
            Self::Commit { commit, .. } if commit.messages.is_empty() => {
                let room = &commit.changes.first()?.0.room;
                commit.changes.iter().all(|it| it.0.room == *room).then(|| room.clone())
            }
            Self::Connect { .. }
            | Self::Disconnect { .. }
            | Self::EndSession { .. }
            | Self::Close
            | Self::Sequence
            | Self::Publish { .. }
            | Self::Edit { .. }
            | Self::React { .. }
            | Self::Delete { .. }
            | Self::DeleteForUser
            | Self::Commit { .. }
            | Self::Revoke
            | Self::Restrict
            | Self::Erase
            | Self::SetWebhooks
            | Self::Import
            | Self::AckWebhook
            | Self::SkipWebhook
            | Self::Reserve
            | Self::Archive(_) => None,
        }
    }

    /// Whether the operation can carry an idempotency key when it is submitted outside any session.
    pub(crate) const fn takes_key(self) -> bool {
        match self {
            Self::Publish { .. } | Self::Commit { .. } => true,
            Self::Connect { .. }
            | Self::Disconnect { .. }
            | Self::EndSession { .. }
            | Self::Close
            | Self::Sequence
            | Self::Send { .. }
            | Self::Edit { .. }
            | Self::React { .. }
            | Self::Delete { .. }
            | Self::DeleteForUser
            | Self::Revoke
            | Self::Restrict
            | Self::Erase
            | Self::SetWebhooks
            | Self::Import
            | Self::AckWebhook
            | Self::SkipWebhook
            | Self::Reserve
            | Self::Archive(_) => false,
        }
    }

    /// Which limit has been reached if this operation, submitted as a call (a write outside any
    /// session), returns `Called::Full`. That result does not name the limit itself.
    pub(crate) const fn call_limit(self) -> Option<Limit> {
        match self {
            Self::Publish { .. } | Self::Commit { .. } => Some(Limit::IdempotencyKeys),
            Self::React { .. } => Some(Limit::Reactions),
            Self::Revoke => Some(Limit::Revocations),
            Self::SetWebhooks => Some(Limit::WebhookEndpoints),
            Self::Reserve => Some(Limit::ReservedPrefixes),
            Self::Archive(_) => Some(Limit::Backups),
            Self::Connect { .. }
            | Self::Disconnect { .. }
            | Self::EndSession { .. }
            | Self::Close
            | Self::Sequence
            | Self::Send { .. }
            | Self::Edit { .. }
            | Self::Delete { .. }
            | Self::DeleteForUser
            | Self::Restrict
            | Self::Erase
            | Self::Import
            | Self::AckWebhook
            | Self::SkipWebhook => None,
        }
    }
}

/// The oldest log format that can encode a username.
fn name_format(name: &Username) -> Format {
    if name.as_str().len() > USERNAME_BYTES { Format(4) } else { Format::FIRST }
}
