//! What can be done to the directory, and how it ends.
//!
//! Owns the types of commands and outcomes; [`crate::directory`] applies them.

mod call;
mod publication;

use std::net::IpAddr;
use std::time::Duration;

use rollcall_shared::id::{ClientId, Device, RequestId, Revision, RoomName, Subject, Username};
use rollcall_shared::meta::{Data, Meta};
use rollcall_shared::wire::{Presence, RequestKind};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::consensus::member_list::Members;
use crate::directory::snapshot::Piece;
use crate::directory::{Bounds, MessageBounds};
use crate::format::{OnlySince, read_extended};
use crate::{Format, OptionalSince, Since};
pub use call::{Call, CallId, Called, Idempotency, Submitted, Token};
pub use publication::{MessageOptions, Publication};

/// Who stands behind a session: what ownership is decided by.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Principal {
    /// Nobody but the client itself.
    Client(ClientId),
    /// The subject of the client's token.
    Subject(Subject),
}

/// One life of a client's session: the index of the command that opened it, behind all indices of
/// earlier lives of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Generation(pub u64);

/// A step of the directory. Time enters only as [`Command::Expire`]. The order of the variants is part of
/// what is stored and sent: new ones come last.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Command {
    /// Begins a session, or finds the one that is live.
    Open {
        /// Whose.
        client: ClientId,
        /// Who stands behind it.
        principal: Principal,
    },
    /// A client's write.
    Write {
        /// Whose.
        client: ClientId,
        /// The session it belongs to; in any other it has no effect.
        generation: Generation,
        /// Its number, by which a retry is known.
        request: RequestId,
        /// What to do.
        write: Write,
        /// The `iat` of the JWT that authorized the write, or 0 if it has none. Its subject is the session's
        /// principal. `None` cannot be revoked (R47).
        #[serde(with = "Since::<5>")]
        issued_at_s: Option<u64>,
    },
    /// Ends a session whose client was gone for too long.
    Expire {
        /// Whose.
        client: ClientId,
        /// The session meant; in any other it has no effect.
        generation: Generation,
    },
    /// Changes nothing. From the first one on the cluster is in use (R26).
    Begin,
    /// From here on there may be so many of everything: the servers were started with other limits.
    Bounds(Bounds),
    /// A part of the state that a cluster was restored to begin with; the parts stand behind INIT, in
    /// order.
    Load(Piece),
    /// From here on a session outlives its last link by so long.
    Grace(Duration),
    /// From here on the log may say what this format can: all servers know it (R38).
    Format(#[serde(with = "Since::<2>")] Format),
    /// From here on so much of what is said is kept.
    KeepMessages(MessageBounds),
    /// What was said before this time is forgotten: in Unix milliseconds, as the leader has them.
    ForgetMessages(u64),
    /// From here on these are the servers. Nothing comes after it under those before (R40).
    Members(Members),
    /// A write outside any session (R45).
    Call(#[serde(with = "OnlySince::<4>")] Box<Submitted>),
    /// Drops the idempotency keys, revocations and webhook endpoints that expired by this time, in Unix milliseconds.
    ExpireRecords(#[serde(with = "OnlySince::<4>")] u64),
}

/// What a client may change.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Write {
    /// Registers a device, or changes its registration.
    Connect {
        /// Whose.
        username: Username,
        /// Which device.
        device: Device,
        /// What everybody may know of it. The leader adds the time.
        #[serde(with = "StoredPresence")]
        presence: Presence,
        /// The same as in [`Command::Write`], for a log in format 4.
        #[serde(with = "Since::<4>")]
        issued_at_s: Option<u64>,
    },
    /// Ends a registration.
    Disconnect {
        /// Whose.
        username: Username,
        /// Which device.
        device: Device,
    },
    /// Takes sequence numbers.
    Sequence {
        /// How many.
        count: u32,
    },
    /// Ends the sessions that hold a user's devices. The server of an operator has seen to who may.
    EndSession {
        /// Whose.
        username: Username,
        /// Only the one that holds this device.
        device: Option<Device>,
    },
    /// Says something at a name that the session holds.
    Say {
        /// Who speaks.
        username: Username,
        /// With which device.
        device: Device,
        /// To whom, if not to all.
        to: Option<Username>,
        /// What.
        data: Data,
        /// When, in Unix milliseconds. The leader adds it.
        sent_at_ms: u64,
        /// An earlier request of the session that must have a result first.
        #[serde(with = "Since::<4>")]
        after: Option<RequestId>,
        /// How the message is named, retained and delivered.
        #[serde(with = "Since::<4>")]
        options: MessageOptions,
    },
    /// Publishes a message without a registration.
    Publish {
        /// The message.
        #[serde(with = "OnlySince::<4>")]
        publication: Publication,
        /// The time in Unix milliseconds, set by the leader.
        sent_at_ms: u64,
        /// An earlier request of the session that must have a result first.
        after: Option<RequestId>,
    },
    /// Deletes a message from a room's history.
    Delete {
        /// The room.
        #[serde(with = "OnlySince::<4>")]
        room: RoomName,
        /// The revision of the message.
        revision: Revision,
    },
    /// Ends the caller's session; its registrations are removed as `left`.
    Close,
}

/// [`Presence`] as it is stored and sent. A new field comes last, and says since which format it is there.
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

/// For `#[serde(with)]` on a [`Presence`].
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
    /// The first format in which the log can say it.
    #[must_use]
    pub fn since(&self) -> Format {
        let is_long =
            |name: &Username| name.as_str().len() > rollcall_shared::limits::USERNAME_BYTES;
        match self {
            Self::Publish { .. } | Self::Delete { .. } | Self::Close => Format(4),
            Self::Say { options, .. } if *options != MessageOptions::default() => Format(4),
            Self::Say { to: Some(username), .. }
            | Self::Say { username, .. }
            | Self::Connect { username, .. }
            | Self::Disconnect { username, .. }
            | Self::EndSession { username, .. }
                if is_long(username) =>
            {
                Format(4)
            }
            Self::Connect { presence: Presence { ip: None, .. }, .. }
            | Self::EndSession { .. }
            | Self::Say { .. } => Format(3),
            _ => Format::FIRST,
        }
    }

    /// Drops the optional fields that `format` cannot store.
    pub(crate) const fn limit_to(&mut self, format: Format) {
        match self {
            Self::Say { after, .. } if format.0 < 4 => *after = None,
            Self::Connect { issued_at_s, .. } if format.0 < 4 => *issued_at_s = None,
            _ => {}
        }
    }

    /// Prepares the write for a log in `format`, and adds the time in Unix milliseconds if the format stores it.
    pub(crate) const fn set_date(&mut self, date_ms: Option<u64>, format: Format) {
        self.limit_to(format);
        match self {
            Self::Connect { presence, .. } if format.0 >= 3 => presence.connected_at_ms = date_ms,
            Self::Say { sent_at_ms, .. } | Self::Publish { sent_at_ms, .. }
                if let Some(date_ms) = date_ms =>
            {
                *sent_at_ms = date_ms
            }
            _ => {}
        }
    }

    /// The time in Unix milliseconds, if the write has one.
    pub(crate) const fn date_ms(&self) -> Option<u64> {
        match self {
            Self::Connect { presence, .. } => presence.connected_at_ms,
            Self::Say { sent_at_ms, .. } | Self::Publish { sent_at_ms, .. } => Some(*sent_at_ms),
            _ => None,
        }
    }

    /// The request it came with: a retry must be of the same kind.
    #[must_use]
    pub const fn kind(&self) -> RequestKind {
        match self {
            Self::Connect { .. } => RequestKind::ConnectUser,
            Self::Disconnect { .. } => RequestKind::DisconnectUser,
            Self::Sequence { .. } => RequestKind::GetSequenceNumber,
            Self::Publish { .. } => RequestKind::Publish,
            Self::Delete { .. } => RequestKind::DeleteMessage,
            Self::EndSession { .. } | Self::Close => RequestKind::EndSession,
            Self::Say { .. } => RequestKind::SendMessage,
        }
    }
}

/// How a [`Command::Open`] ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Opened {
    /// The session is live.
    Live {
        /// Which one.
        generation: Generation,
        /// Above every request applied so far.
        next_id: RequestId,
    },
    /// The client id belongs to another principal.
    Forbidden,
    /// There are too many live sessions.
    Full,
}

/// How a [`Command::Write`] ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Written {
    /// It was applied, now or when it came first.
    Applied(Applied),
    /// The write is older than the remembered writes, or than an applied write to the same registration.
    Stale,
    /// Its number was used by a write of another kind.
    Reused,
    /// The session is not the one it belongs to.
    NotCurrent,
    /// A bound is reached; not applied and not remembered.
    Full,
    /// The request named in `after` has no result yet; not applied and not remembered.
    Early,
    /// The token was revoked before the write reached the log; not applied and not remembered.
    Revoked,
}

/// The remembered result of a write.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Applied {
    /// The device is registered.
    Connected {
        /// Whose.
        username: Username,
        /// Which device.
        device: Device,
        /// The revision of the registration.
        revision: Revision,
    },
    /// The registration has ended.
    Disconnected {
        /// Whose.
        username: Username,
        /// Which device.
        device: Device,
        /// The revision of the change.
        revision: Revision,
    },
    /// These numbers are the client's.
    Numbers {
        /// The first.
        first: u64,
        /// How many.
        count: u32,
    },
    /// It was refused, and a retry is refused alike.
    Refused {
        /// What was asked.
        #[serde(with = "write_kind")]
        kind: RequestKind,
        /// Why not.
        refusal: Refusal,
        /// The registration of a refused join or leave, which supersedes older requests for it too.
        #[serde(with = "Since::<4>")]
        registration: Option<(Username, Device)>,
    },
    /// The sessions have ended.
    Ended {
        /// Whose.
        username: Username,
        /// Which device was named, if one was.
        device: Option<Device>,
        /// The revision after that.
        revision: Revision,
    },
    /// It was said.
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
}

impl Applied {
    pub(crate) const fn refused(kind: RequestKind, refusal: Refusal) -> Self {
        Self::Refused { kind, refusal, registration: None }
    }

    /// The revision that the result reports, if it has one.
    pub(crate) const fn revision(&self) -> Option<Revision> {
        match self {
            Self::Connected { revision, .. }
            | Self::Disconnected { revision, .. }
            | Self::Ended { revision, .. }
            | Self::Sent { revision }
            | Self::Published { revision }
            | Self::Deleted { revision } => Some(*revision),
            Self::Numbers { .. } | Self::Refused { .. } | Self::Closed => None,
        }
    }

    /// What was asked.
    #[must_use]
    pub const fn kind(&self) -> RequestKind {
        match self {
            Self::Connected { .. } => RequestKind::ConnectUser,
            Self::Disconnected { .. } => RequestKind::DisconnectUser,
            Self::Numbers { .. } => RequestKind::GetSequenceNumber,
            Self::Refused { kind, .. } => *kind,
            Self::Published { .. } => RequestKind::Publish,
            Self::Deleted { .. } => RequestKind::DeleteMessage,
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
}

/// The kind of a write as one of those there are: the requests of clients are no part of what
/// servers tell each other and store.
mod write_kind {
    use rollcall_shared::wire::RequestKind;
    use serde::{Deserialize, Deserializer, Serialize, Serializer, ser};

    #[derive(Serialize, Deserialize)]
    enum Kind {
        Connect,
        Disconnect,
        Sequence,
        EndSession,
        Say,
        Publish,
        Delete,
    }

    pub(super) fn serialize<S: Serializer>(kind: &RequestKind, to: S) -> Result<S::Ok, S::Error> {
        let kind = match kind {
            RequestKind::ConnectUser => Kind::Connect,
            RequestKind::DisconnectUser => Kind::Disconnect,
            RequestKind::GetSequenceNumber => Kind::Sequence,
            RequestKind::EndSession => Kind::EndSession,
            RequestKind::SendMessage => Kind::Say,
            RequestKind::Publish => Kind::Publish,
            RequestKind::DeleteMessage => Kind::Delete,
            other => return Err(ser::Error::custom(format_args!("{other:?} is no write"))),
        };
        kind.serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<RequestKind, D::Error> {
        Ok(match Kind::deserialize(from)? {
            Kind::Connect => RequestKind::ConnectUser,
            Kind::Disconnect => RequestKind::DisconnectUser,
            Kind::Sequence => RequestKind::GetSequenceNumber,
            Kind::EndSession => RequestKind::EndSession,
            Kind::Say => RequestKind::SendMessage,
            Kind::Publish => RequestKind::Publish,
            Kind::Delete => RequestKind::DeleteMessage,
        })
    }
}

#[cfg(test)]
mod tests;
