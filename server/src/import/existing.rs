//! The messages that rooms already have, which an import matches one to one with its own.
//!
//! A resumed import also matches the records that it has passed. They use up the copies that it stored or skipped, so
//! the same later records are skipped as without the interruption.

use std::collections::{BTreeMap, HashMap};

use ring::digest::{SHA256, digest};
use rollcall_shared::id::{EventName, Subject, Username};
use rollcall_shared::wire::Message;
use serde_json::value::RawValue;
use serde_json::{Value, json};

/// The number of unmatched copies of each message, by fingerprint.
#[derive(Default)]
#[non_exhaustive]
pub struct Existing(HashMap<[u8; 16], u32>);

impl Existing {
    pub fn add(&mut self, message: &Message) {
        *self.0.entry(fingerprint(message)).or_default() += 1;
    }

    /// Adds the messages of other rooms.
    pub fn merge(&mut self, mut other: Self) {
        if other.0.len() > self.0.len() {
            std::mem::swap(self, &mut other);
        }
        self.0.extend(other.0);
    }

    /// Uses up one copy of the message. Returns whether any was left.
    pub(super) fn take(&mut self, message: &Message) -> bool {
        if self.0.is_empty() {
            return false;
        }
        let copies = self.0.get_mut(&fingerprint(message)).filter(|copies| **copies > 0);
        copies.map(|copies| *copies -= 1).is_some()
    }
}

/// Hashes the author, recipient, time and content. The names include the room.
fn fingerprint(message: &Message) -> [u8; 16] {
    let text = message.data.as_str();
    let identity = json!([
        message.username.as_str(),
        message.to.as_ref().map(Username::as_str),
        message.user.as_ref().map(Subject::as_str),
        message.sent_at_ms,
        message.event.as_ref().map(EventName::as_str),
        message.encoding.is_some(),
        serde_json::from_str(text).and_then(canonical).map_err(|_| text),
    ]);
    let hash = digest(&SHA256, identity.to_string().as_bytes());
    *hash.as_ref().first_chunk().expect("SHA-256 has 32 bytes")
}

/// Sorts the keys, and replaces each scalar with one spelling of its JSON text. A script that edits an export may
/// change the spacing, escapes, key order and number format. Parsing the record has limited the depth.
fn canonical(value: &RawValue) -> serde_json::Result<Value> {
    let text = value.get();
    match text.as_bytes().first() {
        Some(b'{') => {
            let members: BTreeMap<String, &RawValue> = serde_json::from_str(text)?;
            members.into_iter().map(|(key, member)| Ok((key, canonical(member)?))).collect()
        }
        Some(b'[') => serde_json::from_str::<Vec<_>>(text)?.into_iter().map(canonical).collect(),
        Some(b'-' | b'0'..=b'9') => Ok(canonical_number(text).into()),
        _ => Ok(serde_json::from_str::<Value>(text)?.to_string().into()),
    }
}

/// Integers stay exact, because two ids can round to one double, and a message would then be lost.
fn canonical_number(text: &str) -> String {
    if let Ok(integer) = text.parse::<i128>() {
        return integer.to_string();
    }
    // `serde_json` may round two spellings of one double differently.
    match text.parse::<f64>() {
        // Adding zero turns -0 into 0.
        Ok(double) if double.is_finite() => (double + 0.0).to_string(),
        _ => text.to_owned(),
    }
}
