//! The lines of an export, as `docs/operations/export-and-erase.md` describes them.
//!
//! The lines for messages and state entries have the same fields as in the client protocol, which
//! never removes a field. Adding a field or a type of line does not raise the export's version, so
//! readers must ignore unknown fields.

use std::fmt;

use rollcall_shared::id::{Prefix, Revision, RoomName, Subject};
use rollcall_shared::json::{self, Fault, Field, Members, Object};
use rollcall_shared::meta::Data;
use rollcall_shared::wire::{Message, StateEntry};
use serde::de::IgnoredAny;

/// The version of the format.
pub const VERSION: u32 = 1;

/// One line.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Line {
    /// The first line.
    Header(Header),
    /// A room message, direct message or notification.
    Message(Box<MessageLine>),
    /// A user's reaction to a message that is not in the export.
    Reaction(ReactionLine),
    /// A state entry.
    State(StateLine),
    /// A line that shows how far the export has got, and serves as a heartbeat. An export over HTTP
    /// has such lines only if the request asks for them.
    Progress(Progress),
    /// Something to check before the export is passed on.
    Warning {
        /// What to check.
        message: String,
        /// The revision of the exported state. Every line of an export except the last has it.
        revision: Option<Revision>,
    },
    /// The last line of a failed export, with the cause.
    Error(String),
    /// The last line of a complete export.
    End(Totals),
    /// A line of this type, which a later release has added.
    Unknown(String),
}

/// The version, and what was exported.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Header {
    /// The version of the format.
    pub version: u32,
    /// The revision of the exported state.
    pub revision: Revision,
    /// The room to which the export was restricted, if any.
    pub room: Option<RoomName>,
    /// The prefix to which the export was restricted, if any.
    pub prefix: Option<Prefix>,
    /// The user to whose data the export was restricted, if any.
    pub user: Option<Subject>,
    /// If the export was restricted to messages sent since some time, that time in Unix
    /// milliseconds.
    pub sent_since_ms: Option<u64>,
}

/// A message, with the stored facts that clients do not receive.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MessageLine {
    /// The message with its reactions.
    pub message: Message,
    /// The recipients of a direct message. Those without a token are omitted, because a client id
    /// is a secret.
    pub recipients: Vec<Subject>,
    /// Whether only publishers may edit the message.
    pub is_locked: bool,
}

/// One reaction, without the content of its message.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReactionLine {
    /// The message's room.
    pub room: String,
    /// The message's revision.
    pub revision: Revision,
    /// The reaction, usually an emoji.
    pub key: String,
    /// The member's name.
    pub by: String,
}

/// One entry of a room's state.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StateLine {
    /// The entry's room.
    pub room: RoomName,
    /// The entry with its lifetime.
    pub entry: StateEntry,
    /// The token subject against whose share the entry's size counts. A share is the part of the
    /// memory budget for room state that one subject may fill.
    pub subject: Option<Subject>,
}

/// The progress of an export, counted in messages and state entries. The counts include those that
/// the export's filter leaves out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Progress {
    /// The number examined so far.
    pub scanned: u64,
    /// The number to examine in all.
    pub total: u64,
}

/// The number of lines of each type.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Totals {
    /// Lines of type `message`.
    pub messages: u64,
    /// Lines of type `direct`.
    pub direct_messages: u64,
    /// Lines of type `notification`.
    pub notifications: u64,
    /// Lines of type `reaction`.
    pub reactions: u64,
    /// Lines of type `state`.
    pub state_entries: u64,
}

impl Line {
    /// Parses and validates a line.
    ///
    /// # Errors
    /// The text names the invalid field.
    pub fn parse(line: &str) -> Result<Self, String> {
        if let Err(error) = serde_json::from_str::<IgnoredAny>(line) {
            return Err(format!("invalid JSON at column {}", error.column()));
        }
        let object = Object::read(line.trim()).map_err(|_| "not a JSON object")?;
        Self::from_members(&object).map_err(|fault| fault.into_parts().1)
    }

    /// Whether an export line that [`Line::write`] wrote holds a message, a reaction or a state
    /// entry, and so is counted in [`Totals`]. Only the line's leading `type` field is examined.
    #[must_use]
    pub fn is_content(line: &[u8]) -> bool {
        let kind =
            line.strip_prefix(br#"{"type":""#).and_then(|it| it.split(|it| *it == b'"').next());
        matches!(kind, Some(b"message" | b"direct" | b"notification" | b"reaction" | b"state"))
    }

    /// Appends the line, with its line feed.
    pub fn write(&self, out: &mut String) {
        let mut object = Members::new(out);
        json::quote(self.kind(), object.begin("type"));
        self.add_members(&mut object);
        object.end();
        out.push('\n');
    }

    fn kind(&self) -> &str {
        match self {
            Self::Header(_) => "export",
            Self::Message(record) => record.kind(),
            Self::Reaction(_) => "reaction",
            Self::State(_) => "state",
            Self::Progress(_) => "progress",
            Self::Warning { .. } => "warning",
            Self::Error(_) => "error",
            Self::End(_) => "end",
            Self::Unknown(kind) => kind,
        }
    }

    fn add_members(&self, object: &mut Members<'_>) {
        match self {
            Self::Header(header) => {
                header.version.put(object, "version");
                header.revision.put(object, "revision");
                header.room.put(object, "room");
                header.prefix.put(object, "prefix");
                header.user.put(object, "user");
                header.sent_since_ms.put(object, "sent_since_ms");
            }
            Self::Message(record) => record.add_members(object),
            Self::Reaction(reaction) => {
                reaction.room.put(object, "room");
                reaction.revision.put(object, "revision");
                reaction.key.put(object, "key");
                reaction.by.put(object, "by");
            }
            Self::State(state) => {
                state.room.put(object, "room");
                state.entry.add_members(object);
                state.subject.put(object, "subject");
            }
            Self::Progress(progress) => {
                progress.scanned.put(object, "scanned");
                progress.total.put(object, "total");
            }
            Self::Warning { message, revision } => {
                message.put(object, "message");
                revision.put(object, "revision");
            }
            Self::Error(message) => message.put(object, "message"),
            Self::End(totals) => {
                totals.messages.put(object, "messages");
                totals.direct_messages.put(object, "direct_messages");
                totals.notifications.put(object, "notifications");
                totals.reactions.put(object, "reactions");
                totals.state_entries.put(object, "state_entries");
            }
            Self::Unknown(_) => {}
        }
    }

    fn from_members(object: &Object<'_>) -> Result<Self, Fault> {
        let kind: String = Field::find(object, "type")?;
        Ok(match kind.as_str() {
            "export" => Self::Header(Header::from_members(object)?),
            "message" | "direct" | "notification" => {
                Self::Message(Box::new(MessageLine::from_members(object, &kind)?))
            }
            "reaction" => Self::Reaction(ReactionLine {
                room: Field::find(object, "room")?,
                revision: Field::find(object, "revision")?,
                key: Field::find(object, "key")?,
                by: Field::find(object, "by")?,
            }),
            "state" => {
                let mut entry = StateEntry::from_members(object)?;
                entry.value = checked(entry.value, "value")?;
                let room = Field::find(object, "room")?;
                Self::State(StateLine { room, entry, subject: Field::find(object, "subject")? })
            }
            "progress" => Self::Progress(Progress {
                scanned: Field::find(object, "scanned")?,
                total: Field::find(object, "total")?,
            }),
            "warning" => Self::Warning {
                message: Field::find(object, "message")?,
                revision: Field::find(object, "revision")?,
            },
            "error" => Self::Error(Field::find(object, "message")?),
            "end" => Self::End(Totals {
                messages: Field::find(object, "messages")?,
                direct_messages: Field::find(object, "direct_messages")?,
                notifications: Field::find(object, "notifications")?,
                reactions: Field::find(object, "reactions")?,
                state_entries: Field::find(object, "state_entries")?,
            }),
            _ => Self::Unknown(kind),
        })
    }
}

impl Header {
    fn from_members(object: &Object<'_>) -> Result<Self, Fault> {
        let version: u32 = Field::find(object, "version")?;
        if version != VERSION {
            let problem =
                format!("is {version}, but this release reads {VERSION}; upgrade rollcall");
            return Err(Fault::new(&problem).within("version"));
        }
        Ok(Self {
            version,
            revision: Field::find(object, "revision")?,
            room: Field::find(object, "room")?,
            prefix: Field::find(object, "prefix")?,
            user: Field::find(object, "user")?,
            sent_since_ms: Field::find(object, "sent_since_ms")?,
        })
    }
}

impl MessageLine {
    const fn kind(&self) -> &'static str {
        match self.message {
            Message { user: Some(_), .. } => "notification",
            Message { to: Some(_), .. } => "direct",
            _ => "message",
        }
    }

    fn add_members(&self, object: &mut Members<'_>) {
        if let Some(room) = room_of(&self.message) {
            json::quote(room, object.begin("room"));
        }
        self.message.add_members(object);
        if self.message.to.is_some() {
            self.recipients.put(object, "recipients");
        }
        self.is_locked.then_some(true).put(object, "locked");
    }

    /// Parses a message line, and checks that its fields `type` and `room` agree with the message's
    /// other fields, from which both can be derived. If someone had edited the line so that they
    /// disagree, an import would store the message where that person did not expect it.
    fn from_members(object: &Object<'_>, kind: &str) -> Result<Self, Fault> {
        let mut message = Message::from_members(object)?;
        message.data = checked(message.data, "data")?;
        let recipients = Field::find(object, "recipients")?;
        let record = Self { message, recipients, is_locked: Field::find(object, "locked")? };
        if record.kind() != kind || record.message.user.is_some() && record.message.to.is_some() {
            let problem = "must be \"direct\" with `to`, \"notification\" with `user`, and \"message\" with neither";
            return Err(Fault::new(problem).within("type"));
        }
        let room: Option<String> = Field::find(object, "room")?;
        if room.is_some() && room.as_deref() != room_of(&record.message) {
            let problem = "must be the part before the last slash of `to`, or else of `username`; change both";
            return Err(Fault::new(problem).within("room"));
        }
        Ok(record)
    }
}

impl Totals {
    /// Counts a line.
    pub fn count(&mut self, record: &Line) {
        match record {
            Line::Message(it) if it.message.user.is_some() => self.notifications += 1,
            Line::Message(it) if it.message.to.is_some() => self.direct_messages += 1,
            Line::Message(_) => self.messages += 1,
            Line::Reaction(_) => self.reactions += 1,
            Line::State(_) => self.state_entries += 1,
            _ => {}
        }
    }
}

/// Lists the totals that are not zero, as in `2 messages, 1 state entry`.
impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let part = |count: u64, one: &str, many: &str| {
            (count > 0).then(|| format!("{count} {}", if count == 1 { one } else { many }))
        };
        let parts = [
            part(self.messages, "message", "messages"),
            part(self.direct_messages, "direct message", "direct messages"),
            part(self.notifications, "notification", "notifications"),
            part(self.reactions, "reaction", "reactions"),
            part(self.state_entries, "state entry", "state entries"),
        ];
        let text = parts.into_iter().flatten().collect::<Vec<_>>().join(", ");
        f.write_str(if text.is_empty() { "nothing" } else { &text })
    }
}

/// The room whose history has the message.
pub(super) fn room_of(message: &Message) -> Option<&str> {
    let name = message.to.as_ref().unwrap_or(&message.username);
    let (room, _) = name.as_str().rsplit_once('/')?;
    message.user.is_none().then_some(room)
}

/// Validates `data`, except for its size. The size limit depends on the rule of the destination
/// room, so the import checks it.
fn checked(data: Data, field: &str) -> Result<Data, Fault> {
    data.checked_within(usize::MAX).map_err(|error| Fault::new(&error.to_string()).within(field))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn documented() -> Vec<&'static str> {
        let page = include_str!("../../../docs/operations/export-and-erase.md");
        page.lines().filter(|line| line.starts_with(r#"{"type""#)).collect()
    }

    #[test]
    fn the_documented_example_round_trips_and_has_its_totals() {
        let mut totals = Totals::default();
        for line in documented() {
            let record = Line::parse(line).unwrap();
            let mut written = String::new();
            record.write(&mut written);
            assert_eq!(written, format!("{line}\n"));
            let before = totals;
            totals.count(&record);
            assert_eq!(Line::is_content(line.as_bytes()), totals != before, "{line}");
        }
        assert_eq!(Line::parse(documented().last().unwrap()), Ok(Line::End(totals)));
    }

    #[test]
    fn invalid_lines_name_their_field() {
        let lines = documented();
        let direct = lines.iter().find(|line| line.contains(r#""direct""#)).unwrap();
        for (line, cause) in [
            (lines[0].replace(r#""version":1"#, r#""version":2"#), "version is 2"),
            (direct.replace(r#""to":"#, r#""for":"#), "type must be"),
            (direct.replace(r#""room":""#, r#""room":"x"#), "room must be"),
            (direct.replace(r#""data":""#, r#""data":"\ud800"#), "data "),
            (direct[..30].to_owned(), "invalid JSON at column 30"),
            ("[]".to_owned(), "not a JSON object"),
        ] {
            let error = Line::parse(&line).unwrap_err();
            assert!(error.starts_with(cause), "{line}: {error}");
        }
        assert_eq!(Line::parse(" {\"type\":\"poll\"}\r"), Ok(Line::Unknown("poll".into())));
    }
}
