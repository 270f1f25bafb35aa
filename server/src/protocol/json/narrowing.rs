//! Recognizes unknown fields that are meant to narrow a destructive request, such as a condition or
//! a dry run. Ignoring one would destroy more than the sender intended. Other unknown fields stay
//! ignored.

use rollcall_shared::json::{self, Object};
use rollcall_shared::wire::{Commit, EndSession, Error, RequestKind};

use super::bodies::QUOTED_BYTES;

/// Whether a field name looks as if it restricts what a request affects, as `if_revision` or
/// `dry_run` would. That is so if it starts, ignoring case, with one of the general prefixes in
/// `CONDITIONS` or one of the caller's additional prefixes in `stems`.
pub(crate) fn narrows(name: &str, stems: &[&str]) -> bool {
    let name = name.trim_start_matches(['_', '-', '$']).as_bytes();
    let starts_with = |stem: &&str| {
        name.get(..stem.len()).is_some_and(|it| it.eq_ignore_ascii_case(stem.as_bytes()))
    };
    CONDITIONS.iter().chain(stems).any(starts_with)
}

/// The error that refuses a request for its unknown field `name`. `place` names the part of the
/// request that contains the field, for the error message.
pub(crate) fn refusal(name: &str, place: &str) -> Error {
    let name = &name[..name.floor_char_boundary(QUOTED_BYTES)];
    let message = format!(
        "{name:?} in the {place} would be ignored, so the request could affect more than intended; \
         request not applied, correct it"
    );
    Error::in_field(name, message)
}

/// Refuses a WebSocket request that has an unknown field which looks like a restriction, such as a
/// condition, if ignoring it could do harm. `frame` is the request's JSON text.
pub(super) fn check(kind: RequestKind, frame: &str) -> Result<(), Error> {
    if matches!(kind, RequestKind::Publish | RequestKind::Commit) && frame.contains("\"to\"") {
        check_recipients(frame)?;
    }

    let (known, stems): (&[&str], &[&str]) = match kind {
        RequestKind::EndSession => (EndSession::FIELDS, DEVICES),
        RequestKind::Commit => (Commit::FIELDS, &[]),
        RequestKind::DeleteMessage | RequestKind::EditMessage | RequestKind::DisconnectUser => {
            (&[], &[])
        }
        _ => return Ok(()),
    };
    // Most requests contain no string that looks like a restricting field name. This quick check
    // spares them a second parse.
    if !frame.split('"').any(|text| narrows(text, stems)) {
        return Ok(());
    }
    let check_names = |object: &Object<'_>| {
        let found = object.names().find(|name| !known.contains(name) && narrows(name, stems));
        found.map_or(Ok(()), |name| Err(refusal(name, "payload")))
    };
    let envelope = Object::read(frame)?;
    let payload = Object::read(envelope.text("payload").unwrap_or("{}"))?;
    check_names(&payload)?;
    let changes = payload.text("changes").filter(|_| kind == RequestKind::Commit);
    let changes = changes.and_then(json::items);
    for (index, change) in changes.into_iter().flatten().enumerate() {
        let change = Object::read(change)?;
        if let Some(name) = change.names().find(|name| narrows(name, &[])) {
            return Err(refusal(name, "change").in_item("changes", index));
        }
    }
    Ok(())
}

/// Refuses a `Publish` or `Commit` request whose message names a recipient in the field `to`. Only
/// `SendMessage` supports that field, and ignoring it would send a private message to the whole
/// room.
fn check_recipients(frame: &str) -> Result<(), Error> {
    let envelope = Object::read(frame)?;
    let payload = envelope.text("payload").unwrap_or("{}");
    let messages = Object::read(payload)?.text("messages").and_then(json::items);

    for message in messages.into_iter().flatten().chain([payload]) {
        if Object::read(message)?.names().any(|name| name == "to") {
            return Err(refusal("to", "payload"));
        }
    }
    Ok(())
}

/// The prefixes of field names, such as `device_id`, with which a caller may try to restrict a
/// request to some of a user's connections.
pub(crate) const DEVICES: &[&str] =
    &["device", "session", "socket", "connection", "room", "channel"];

const CONDITIONS: [&str; 11] = [
    "if",
    "unless",
    "condition",
    "expect",
    "only",
    "except",
    "where",
    "filter",
    "dry",
    "preview",
    "simulate",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_published_message_has_no_recipient_except_within_its_data() {
        let check = |kind, payload: &str| check(kind, &format!(r#"{{"payload":{payload}}}"#));
        for (message, is_valid) in [
            (r#"{"room":"a","data":1,"to":"a/ann"}"#, false),
            (r#"{"room":"a","data":1,"to":null}"#, false),
            (r#"{"room":"a","data":{"to":"ann"},"event":"to"}"#, true),
        ] {
            assert_eq!(check(RequestKind::Publish, message).is_ok(), is_valid, "{message}");

            let commit = format!(r#"{{"messages":[{message}]}}"#);
            assert_eq!(check(RequestKind::Commit, &commit).is_ok(), is_valid, "{message}");
        }
    }
}
