//! Payloads about sending, reading and deleting messages.

use super::Error;
use crate::id::{Device, EventName, Revision, RoomName, Subject, Username};
use crate::json::{Fault, Field, Members, Object};
use crate::meta::Data;

objects! {
    /// Payload of `SendMessage`.
    #[non_exhaustive]
    pub struct SendMessage {
        /// The sender: a username registered by this session.
        pub username: Username,
        /// The sender's device.
        pub device: Device,
        /// The message content.
        pub data: Data,
        /// The recipient of a direct message. Omit it to publish to all subscribers.
        pub to: Option<Username>,
        /// The application's name for the message.
        pub event: Option<EventName>,
        /// Whether to retain the message in the history; defaults to true.
        pub store: Option<bool>,
    }

    /// Payload of `Sent`.
    #[derive(Copy)]
    #[non_exhaustive]
    pub struct Sent {
        /// The message's position in the global order of events.
        pub revision: Revision,
    }

    /// Payload of `Publish`.
    #[non_exhaustive]
    pub struct Publish {
        /// The room to publish to. Specify either `room` or `user`.
        pub room: Option<RoomName>,
        /// The token subject (user) to publish to.
        pub user: Option<Subject>,
        /// The message content.
        pub data: Data,
        /// The application's name for the message.
        pub event: Option<EventName>,
        /// The sender's name, without a slash; defaults to `server`.
        pub from: Option<Username>,
        /// Whether to retain the message in the history; defaults to true.
        pub store: Option<bool>,
    }

    /// Payload of `Published`.
    #[derive(Copy)]
    #[non_exhaustive]
    pub struct Published {
        /// The message's position in the global order of events.
        pub revision: Revision,
    }

    /// A published message: an entry in `Subscribed` or, with `subscription`, the payload of `Message`.
    #[derive(Hash)]
    #[non_exhaustive]
    pub struct Message {
        /// The sender's username.
        pub username: Username,
        /// The sender's device.
        pub device: Device,
        /// The recipient of a direct message.
        pub to: Option<Username>,
        /// The message content.
        pub data: Data,
        /// The message's position in the global order of events.
        pub revision: Revision,
        /// When the message was sent, in Unix milliseconds.
        pub sent_at_ms: u64,
        /// The application's name for the message.
        pub event: Option<EventName>,
        /// Whether the message was sent with a `Publish` request rather than by a registered user.
        pub published: Option<bool>,
        /// The token subject (user) that the message was published to.
        pub user: Option<Subject>,
        /// `false` if the message is not stored in the history; otherwise absent.
        pub store: Option<bool>,
    }

    /// Payload of `GetMessages`.
    #[non_exhaustive]
    pub struct GetMessages {
        /// The room.
        pub target: Target,
        /// Return only messages below this revision.
        pub before: Option<Revision>,
        /// The page size, 1 to 1000; defaults to 50.
        pub limit: Option<u32>,
    }

    /// A page of a room's history.
    #[non_exhaustive]
    pub struct Messages {
        /// The messages, oldest first.
        pub messages: Vec<Message>,
        /// Whether older messages are retained.
        pub more: bool,
    }

    /// Payload of `DeleteMessage`.
    #[non_exhaustive]
    pub struct DeleteMessage {
        /// The room.
        pub target: Target,
        /// The revision of the message.
        pub revision: Revision,
    }

    /// Payload of `Deleted`.
    #[derive(Copy)]
    #[non_exhaustive]
    pub struct Deleted {
        /// The revision of the deletion.
        pub revision: Revision,
    }

    /// Payload of `MessageDeleted`, in addition to `subscription`.
    #[non_exhaustive]
    pub struct MessageDeleted {
        /// The room.
        pub target: Target,
        /// The revision of the deleted message.
        pub deleted: Revision,
        /// The revision of the deletion.
        pub revision: Revision,
    }
}

impl Publish {
    /// The sender's username that subscribers see on the message.
    ///
    /// # Errors
    /// `invalid_argument` unless exactly one of `room` and `user` is set and the resulting username is valid.
    pub fn sender(&self) -> Result<Username, Error> {
        let from = self.from.as_ref().map_or("server", Username::as_str);
        if from.contains('/') {
            return Err(Error::in_field("from", "from must not contain a slash"));
        }
        let name = match (&self.room, &self.user) {
            (Some(room), None) => &[room.as_str(), "/", from].concat(),
            (None, Some(_)) => from,
            _ => return Err(Error::in_field("room", "specify exactly one of room and user")),
        };
        let field = if self.from.is_some() { "from" } else { "room" };
        let too_long = "<room>/<from> is longer than 128 bytes; shorten room or from";
        let is_reserved = name.starts_with(crate::limits::RESERVED_PREFIX);
        let name = if is_reserved { Username::reserved(name) } else { Username::new(name) };
        name.map_err(|_| Error::in_field(field, too_long))
    }
}

/// Identifies the message history that a request or an event refers to. The variant determines the name of the JSON
/// field.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Target {
    /// The history of one room, without nested rooms. It is encoded in the field `room`.
    Room(RoomName),
}

impl Target {
    /// The room, if the target is a room.
    #[must_use]
    pub const fn room(&self) -> Option<&RoomName> {
        let Self::Room(room) = self;
        Some(room)
    }

    /// The name of the room whose message history this identifies.
    #[must_use]
    pub fn as_str(&self) -> &str {
        let Self::Room(room) = self;
        room.as_str()
    }
}

impl From<RoomName> for Target {
    fn from(room: RoomName) -> Self {
        Self::Room(room)
    }
}

impl Field for Target {
    fn find(object: &Object<'_>, _: &str) -> Result<Self, Fault> {
        Field::find(object, "room").map(Self::Room)
    }

    fn put(&self, object: &mut Members<'_>, _: &str) {
        let Self::Room(room) = self;
        room.put(object, "room");
    }
}

#[cfg(feature = "schema")]
impl crate::schema::Member for Target {
    fn describe(object: &mut crate::schema::Fields<'_>, _: &'static str, about: &str) {
        RoomName::describe(object, "room", about);
    }
}
