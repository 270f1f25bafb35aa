//! Payloads about reactions to messages.

use super::connection::{read_lists, write_lists};
use crate::id::{ReactionKey, Revision, RoomName, Username};
use crate::json::{Fault, Json};

objects! {
    /// Payload of `React`.
    #[non_exhaustive]
    pub struct React {
        /// The room whose history holds the message.
        pub room: RoomName,
        /// The revision that identifies the message.
        pub revision: Revision,
        /// The name of the member that reacts, without the room.
        pub by: Username,
        /// The reaction, usually an emoji.
        pub key: ReactionKey,
        /// `false` removes the reaction; defaults to true.
        pub on: Option<bool>,
    }

    /// Payload of `MessageReacted`, in addition to `subscription`.
    #[non_exhaustive]
    pub struct MessageReacted {
        /// The room whose history holds the message.
        pub room: RoomName,
        /// The revision that identifies the message.
        pub reacted: Revision,
        /// The name of the member that reacted, without the room.
        pub by: Username,
        /// The reaction, usually an emoji.
        pub key: ReactionKey,
        /// Whether the reaction was added, rather than removed.
        pub on: bool,
        /// The reaction's position in the global order of events.
        pub revision: Revision,
    }
}

/// A message's reactions: each key with the names that chose it, both oldest first. It is encoded as an object of lists.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Reactions(pub Vec<(String, Vec<String>)>);

impl From<Vec<(String, Vec<String>)>> for Reactions {
    fn from(keys: Vec<(String, Vec<String>)>) -> Self {
        Self(keys)
    }
}

impl Json for Reactions {
    fn read(text: &str) -> Result<Self, Fault> {
        read_lists(text).map(Self)
    }

    fn write(&self, out: &mut String) {
        write_lists(&self.0, out);
    }
}

#[cfg(feature = "schema")]
impl crate::schema::Schema for Reactions {
    fn schema(known: &mut crate::schema::Known) -> serde_json::Value {
        super::KeyPatterns::schema(known)
    }
}
