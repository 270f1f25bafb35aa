//! Decodes a client's text frame into a request, or into the error to respond with.
//!
//! Clients can rely on the order of the checks: JSON object, `type`, known type, `id`, `origin`,
//! payload.

use std::ops::RangeInclusive;

use super::{
    Commit, ConnectUser, EditMessage, Encoding, Error, ErrorCode, Filter, GetUserAddress, Publish,
    Request, RequestKind, SendMessage, StateOperation, Subscribe,
};
use crate::id::{ClientId, RequestId};
use crate::json::{Fault, Field as _, Json as _, Object};
use crate::limits;
use crate::meta::InvalidMeta;

/// A client message with a valid envelope and an unparsed payload.
#[derive(Debug)]
#[non_exhaustive]
pub struct Incoming<'a> {
    /// The request type.
    pub kind: RequestKind,
    /// The request id.
    pub id: RequestId,
    /// The client id in the `origin` field, if present.
    pub origin: Option<ClientId>,
    /// For a request that [is ordered](RequestKind::is_ordered): the id of an earlier write in the
    /// same session that must complete before this one is applied.
    pub after: Option<RequestId>,
    /// For `Hello`: the preferred size of the parts of large responses, in bytes.
    pub part_bytes: Option<usize>,
    /// For `Hello`: whether the client accepts the [compact envelope](super::compact), a shorter
    /// encoding of the server's messages.
    pub compact: bool,
    /// For `Hello`: whether the client accepts [compact state events](super::compact::state).
    pub compact_state: bool,
    /// For `Hello`: whether the client wants `Receiving` events, with which the server reports that
    /// a large request from the client is still arriving.
    pub upload_progress: bool,
    /// For `Hello`: whether the client wants `ServerLost` events.
    pub alarms: bool,
    /// For `Hello`: whether the client wants `OutageBegan` and `OutageEnded` events.
    pub outages: bool,
    /// For `Hello`: whether the client wants the complete list of gateways, and updates to that
    /// list, so that it can choose its gateway itself.
    pub gateways: bool,
    /// For `Hello`: whether the client accepts large responses as binary zlib streams.
    pub deflate: bool,
    /// For `Hello`: the largest compressed size, in bytes, of a *bundle*: one WebSocket message
    /// that contains several parts of a large response.
    pub bundle_bytes: Option<usize>,
    /// For `Ping`: `true` marks the connection as an unused standby with a slower
    /// heartbeat, and `false` marks it as active.
    pub standby: Option<bool>,
    pub(crate) payload: &'a str,
}

/// A client message whose envelope is invalid.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rejected {
    /// The request id, if it could be parsed.
    pub id: Option<RequestId>,
    /// The request type, if it could be parsed.
    pub kind: Option<RequestKind>,
    /// The error to respond with.
    pub error: Error,
}

impl<'a> Incoming<'a> {
    /// Parses the envelope of a request.
    ///
    /// # Errors
    /// [`Rejected`] with `malformed`, `unknown_type` or `invalid_argument`.
    pub fn parse(text: &'a str) -> Result<Self, Rejected> {
        Self::parse_with(text, RequestKind::from_word)
    }

    /// Reads the payload.
    ///
    /// # Errors
    /// Those of [`decode`].
    pub fn request(&self) -> Result<Request, Error> {
        decode(self.kind, self.payload)
    }

    /// Like `parse`, but `kind_of` decides which request types are known.
    pub(crate) fn parse_with(
        text: &'a str,
        kind_of: impl Fn(&str) -> Option<RequestKind>,
    ) -> Result<Self, Rejected> {
        let malformed = |problem: &str| {
            let message = format!("a message must be one JSON object: {}", shortened(problem));
            Rejected { id: None, kind: None, error: Error::new(ErrorCode::Malformed, message) }
        };
        let message = Object::validate(text).map_err(|problem| malformed(&problem))?;
        let id = message.text("id").and_then(|id| u64::read(id).ok());
        let id = id.filter(|id| (1..=limits::REQUEST_ID).contains(id)).map(RequestId);
        let tag = String::find(&message, "type")
            .map_err(|problem| Rejected { id, ..malformed(&problem.into_parts().1) })?;
        let Some(kind) = kind_of(&tag) else {
            let message = format!("unknown request type {:?}", shortened(&tag));
            return Err(Rejected {
                id,
                kind: None,
                error: Error::new(ErrorCode::UnknownType, message),
            });
        };
        let reject = |error| Rejected { id, kind: Some(kind), error };
        let Some(id) = id else {
            let message = "a request needs an integer id, 1 to 2^53-1";
            return Err(reject(Error::new(ErrorCode::Malformed, message)));
        };
        let origin = message.text("origin").map(client_of).transpose();
        let origin = origin.map_err(|problem| reject(problem.within("origin").into()))?;
        let option = |applies: bool, name, range| {
            let text = if applies { message.text(name) } else { None };
            text.map(|text| integer(name, text, &range).map_err(reject)).transpose()
        };
        let after = option(kind.is_ordered(), "after", 1..=id.0.saturating_sub(1))?.map(RequestId);
        let size = |name| {
            let sizes = limits::MIN_PART_BYTES as u64..=limits::MESSAGE_BYTES as u64;
            option(kind == RequestKind::Hello, name, sizes).map(|it| it.map(|it| it as usize))
        };
        let part_bytes = size("part_bytes")?;
        let bundle_bytes = size("bundle_bytes")?;
        let flag = |applies: bool, name| {
            let text = if applies { message.text(name) } else { None };
            text.map(|text| boolean(name, text).map_err(reject)).transpose()
        };
        let compact = flag(kind == RequestKind::Hello, "compact")? == Some(true);
        let compact_state = flag(kind == RequestKind::Hello, "compact_state")? == Some(true);
        let upload_progress = flag(kind == RequestKind::Hello, "upload_progress")? == Some(true);
        let alarms = flag(kind == RequestKind::Hello, "alarms")? == Some(true);
        let outages = flag(kind == RequestKind::Hello, "outages")? == Some(true);
        let gateways = flag(kind == RequestKind::Hello, "gateways")? == Some(true);
        let deflate = flag(kind == RequestKind::Hello, "deflate")? == Some(true);
        let standby = flag(kind == RequestKind::Ping, "standby")?;
        let payload = message.text("payload").unwrap_or("{}");
        Ok(Self {
            kind,
            id,
            origin,
            after,
            part_bytes,
            compact,
            compact_state,
            upload_progress,
            alarms,
            outages,
            gateways,
            deflate,
            bundle_bytes,
            standby,
            payload,
        })
    }
}

/// Reads a payload, which must be valid JSON, with all the checks of a server.
///
/// # Errors
/// `invalid_argument` with the invalid field, or `too_large` for `meta`. The size of `data` is not
/// checked, because its limit depends on the room.
pub fn decode(kind: RequestKind, payload: &str) -> Result<Request, Error> {
    let locate = if kind.has_items() { Error::with_path } else { Error::from };
    normalize(Request::read_unchecked(kind, payload).map_err(locate)?)
}

/// Applies the checks of [`decode`] to a request that is already parsed.
///
/// # Errors
/// Those of [`decode`].
pub fn normalize(mut request: Request) -> Result<Request, Error> {
    if let Request::Subscribe(Subscribe { filter, messages, .. }) = &mut request
        && filter.user().is_some()
    {
        messages.get_or_insert(0);
    }
    if let Request::ConnectUser(ConnectUser { meta: Some(meta), .. }) = &mut request {
        *meta = meta.clone().checked().map_err(|problem| bad_json("meta", problem))?;
    }
    if let Request::SendMessage(SendMessage { data, encoding, .. })
    | Request::Publish(Publish { data, encoding, .. })
    | Request::EditMessage(EditMessage { data, encoding, .. }) = &mut request
    {
        *data = data.clone().normalized().map_err(|problem| bad_json("data", problem))?;
        Encoding::check(*encoding, "data", data.as_str())?;
    }
    if let Request::Commit(commit) = &mut request {
        normalize_commit(commit)?;
    }
    if let Request::Subscribe(Subscribe { filter, messages, inbox, .. }) = &request {
        if messages.is_some_and(|count| count > limits::MESSAGES) {
            return Err(Error::in_field("messages", "messages must be from 0 to 1000"));
        }
        let names = if let Filter::Usernames(names) = filter { names.len() } else { 0 };
        if inbox.is_some() && names > limits::USERNAMES {
            return Err(Error::in_field("usernames", "usernames must have at most 1000 names"));
        }
    }
    let mut request = request.checked_except_size()?;
    if let Request::GetUserAddress(GetUserAddress { usernames })
    | Request::Subscribe(Subscribe { filter: Filter::Usernames(usernames), .. }) = &mut request
    {
        // A duplicate name gets one result, and results are sorted by name.
        usernames.sort_unstable();
        usernames.dedup();
    }
    Ok(request)
}

/// Refuses `null` in `to` of `SendMessage` and in `device` of `EndSession`.
///
/// In other fields, `null` is the same as omitting the field. Omitting these two widens the request
/// to the whole room or to all of the user's sessions. A sender whose lookup of a recipient
/// returned `null` would then send a private message to the whole room.
pub(super) fn refuse_widening_null(kind: RequestKind, payload: &Object<'_>) -> Result<(), Fault> {
    let (field, problem) = match kind {
        RequestKind::SendMessage => ("to", "is null; omit it to send to all subscribers"),
        RequestKind::EndSession => ("device", "is null; omit it to end all sessions of the user"),
        _ => return Ok(()),
    };
    if payload.text(field) == Some("null") {
        Err(Fault::new(problem).within(field))
    } else {
        Ok(())
    }
}

/// Validates and compacts the values and messages of a commit.
fn normalize_commit(commit: &mut Commit) -> Result<(), Error> {
    for (index, change) in commit.changes.iter_mut().flatten().enumerate() {
        let StateOperation::Set(value) = &mut change.operation else { continue };
        let locate = |error: Error| error.in_item("changes", index);
        *value = value.clone().normalized().map_err(|problem| locate(bad_json("set", problem)))?;
        Encoding::check(change.encoding, "set", value.as_str()).map_err(locate)?;
    }
    for (index, message) in commit.messages.iter_mut().flatten().enumerate() {
        let request = normalize(Request::Publish(message.clone()));
        if let Request::Publish(checked) = request.map_err(|it| it.in_item("messages", index))? {
            *message = checked;
        }
    }
    Ok(())
}

fn integer(field: &str, text: &str, range: &RangeInclusive<u64>) -> Result<u64, Error> {
    u64::read(text).ok().filter(|value| range.contains(value)).ok_or_else(|| {
        let (min, max, text) = (range.start(), range.end(), shortened(text));
        Error::in_field(
            field,
            format!("{field} must be an integer from {min} to {max}, got {text}"),
        )
    })
}

fn boolean(field: &str, text: &str) -> Result<bool, Error> {
    bool::read(text).map_err(|_| {
        Error::in_field(field, format!("{field} must be true or false, got {}", shortened(text)))
    })
}

fn bad_json(field: &str, problem: InvalidMeta) -> Error {
    let error = Error::in_field(field, format!("{field} {problem}"));
    match problem {
        InvalidMeta::TooLarge(_) => Error { code: ErrorCode::TooLarge, ..error },
        _ => error,
    }
}

fn client_of(origin: &str) -> Result<ClientId, Fault> {
    let origin = String::read(origin)?;
    let id =
        origin.strip_prefix("client/").ok_or_else(|| Fault::new("must be client/<client id>"))?;
    ClientId::new(id).map_err(|problem| Fault::new(&format!("has a client id that {problem}")))
}

/// Truncates client input for quoting in an error message.
fn shortened(text: &str) -> String {
    match text.char_indices().nth(MAX_QUOTED_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

const MAX_QUOTED_CHARS: usize = 160;

#[cfg(test)]
mod tests;
