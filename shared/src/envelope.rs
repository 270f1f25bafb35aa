//! The outer object of every message: encoded by both sides, and decoded by clients. Servers use `wire::decode`.

use crate::id::RequestId;
use crate::json::{Field as _, Json, Members, Object, quote};

/// The text of a message.
#[must_use]
pub fn encode(
    r#type: &str,
    origin: Option<&str>,
    id: Option<RequestId>,
    payload: &impl Json,
) -> String {
    envelope(r#type, origin, id, |out| payload.write(out))
}

/// Adds a field to the outer object of an encoded message.
pub fn add_field(message: &mut String, name: &str, value: &impl Json) {
    message.pop();
    message.push(',');
    quote(name, message);
    message.push(':');
    value.write(message);
    message.push('}');
}

/// The outer object of every message, with what is written for its payload.
pub fn envelope(
    r#type: &str,
    origin: Option<&str>,
    id: Option<RequestId>,
    write_payload: impl FnOnce(&mut String),
) -> String {
    let mut text = String::with_capacity(256);
    let mut message = Members::new(&mut text);
    quote(r#type, message.begin("type"));
    if let Some(origin) = origin {
        quote(origin, message.begin("origin"));
    }
    if let Some(id) = id {
        id.write(message.begin("id"));
    }
    write_payload(message.begin("payload"));
    message.end();
    text
}

/// A message from a server. Its payload stays text, so that each client turns it into what its language
/// likes.
#[derive(Debug)]
pub struct Incoming<'a> {
    /// What it is, one of [`crate::wire::tag`].
    pub r#type: String,
    /// The server that sent it.
    pub origin: Option<String>,
    /// The request it answers; a push has none.
    pub id: Option<RequestId>,
    /// The JSON text of the payload, `{}` where it was left out.
    pub payload: &'a str,
}

impl<'a> Incoming<'a> {
    /// Reads the outer object.
    #[must_use]
    pub fn decode(text: &'a str) -> Option<Self> {
        let message = Object::read(text).ok()?;
        Some(Self {
            r#type: String::find(&message, "type").ok()?,
            origin: Option::find(&message, "origin").ok()?,
            id: Option::find(&message, "id").ok()?,
            payload: message.text("payload").unwrap_or("{}"),
        })
    }

    /// The payload as a `T`.
    #[must_use]
    pub fn read<T: Json>(&self) -> Option<T> {
        T::read(self.payload).ok()
    }
}
