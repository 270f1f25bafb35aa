//! Encodes a write's kind with a separate enum, so that the stored and peer formats do not depend on the client
//! protocol's `RequestKind`.

use rollcall_shared::wire::RequestKind;
use serde::{Deserialize, Deserializer, Serialize, Serializer, ser};

#[derive(Serialize, Deserialize)]
enum Kind {
    Connect,
    Disconnect,
    Sequence,
    EndSession,
    SendMessage,
    Publish,
    Delete,
    Edit,
    Commit,
    React,
}

pub(super) fn serialize<S: Serializer>(kind: &RequestKind, to: S) -> Result<S::Ok, S::Error> {
    let kind = match kind {
        RequestKind::ConnectUser => Kind::Connect,
        RequestKind::DisconnectUser => Kind::Disconnect,
        RequestKind::GetSequenceNumber => Kind::Sequence,
        RequestKind::EndSession => Kind::EndSession,
        RequestKind::SendMessage => Kind::SendMessage,
        RequestKind::Publish => Kind::Publish,
        RequestKind::DeleteMessage => Kind::Delete,
        RequestKind::EditMessage => Kind::Edit,
        RequestKind::Commit => Kind::Commit,
        RequestKind::React => Kind::React,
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
        Kind::SendMessage => RequestKind::SendMessage,
        Kind::Publish => RequestKind::Publish,
        Kind::Delete => RequestKind::DeleteMessage,
        Kind::Edit => RequestKind::EditMessage,
        Kind::Commit => RequestKind::Commit,
        Kind::React => RequestKind::React,
    })
}
