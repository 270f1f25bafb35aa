//! Selects the data of an export or an erasure. The order of fields and variants is part of the
//! stored format.

use std::fmt;
use std::ops::Range;

use rollcall_shared::id::{Prefix, RoomName, StateKey, Subject};
use rollcall_shared::wire::{Error, Message};
use serde::{Deserialize, Serialize};

use super::Place;
use crate::StoredMessage;
use crate::command::Principal;
use crate::directory::names::{member_name, pusher_inbox};

/// The data of some rooms, of one user, or of one user in some rooms. The default selects
/// everything.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Filter {
    /// The selected rooms.
    pub rooms: Rooms,
    /// Selects one user's data. The value is matched against the last part of usernames (`ann` in
    /// `chat/ann`), and against the token subject that received a notification or direct message.
    pub user: Option<Subject>,
    /// Selects only the messages sent at or after this time, in Unix milliseconds, and no reactions
    /// or state. `user` then matches only the sender.
    pub sent_since_ms: Option<u64>,
    /// Selects only data that the outbox relayed from PostgreSQL: all state keys that it wrote, and
    /// its messages from batches after this time, in Unix microseconds.
    ///
    /// The replicated log does not store this field. The log has filters only in the entries that
    /// announce an erasure, and a filter with this field is never announced.
    #[serde(skip)]
    pub marked_after_us: Option<u64>,
}

/// The rooms of a [`Filter`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Rooms {
    /// Every room, and the notifications, which belong to none.
    #[default]
    All,
    /// One room, without the rooms nested under it.
    One(RoomName),
    /// The rooms whose name, followed by a slash, has this prefix, as in a room rule.
    Prefix(Prefix),
}

impl Rooms {
    /// The prefix that the keys of all selected rooms share. A room's key is its name followed by a
    /// slash.
    pub(crate) fn first_key(&self) -> String {
        match self {
            Self::All => String::new(),
            Self::One(room) => room.prefix().to_string(),
            Self::Prefix(prefix) => prefix.to_string(),
        }
    }
}

impl Filter {
    /// The plausible times in Unix milliseconds, which are the years 1973 to 5138.
    const TIMES_MS: Range<u64> = 100_000_000_000..100_000_000_000_000;

    /// Builds a filter from the parameters of an export or erasure request.
    ///
    /// # Errors
    /// Both `room` and `prefix` are given, or `user` is `server` and neither `room` nor `prefix` is
    /// given.
    pub fn new(
        room: Option<RoomName>,
        prefix: Option<Prefix>,
        user: Option<Subject>,
    ) -> Result<Self, Error> {
        let rooms = match (room, prefix) {
            (None, None) => Rooms::All,
            (Some(room), None) => Rooms::One(room),
            (None, Some(prefix)) => Rooms::Prefix(prefix),
            (Some(_), Some(_)) => {
                return Err(Error::in_field("prefix", "specify only one of room and prefix"));
            }
        };
        let filter = Self { rooms, user, ..Self::default() };
        // Messages without a sender are published as `server`. Without this check, an account with
        // that name could export or erase everyone's notifications.
        if filter.rooms == Rooms::All && filter.is_user("server") {
            let message = "user \"server\" is the sender of all messages published without `from`; add a room or prefix";
            return Err(Error::in_field("user", message));
        }
        Ok(filter)
    }

    /// Applies the parameter `nested`, which adds the rooms under the filter's room.
    ///
    /// # Errors
    /// It is set without a room.
    pub fn with_nested(self, nested: bool) -> Result<Self, Error> {
        match &self.rooms {
            _ if !nested => Ok(self),
            Rooms::One(room) => Ok(Self { rooms: Rooms::Prefix(room.prefix()), ..self }),
            Rooms::All | Rooms::Prefix(_) => {
                Err(Error::in_field("nested", "nested needs a room; set room, or omit nested"))
            }
        }
    }

    /// Applies the request parameter `sent_since_ms`, which selects only messages sent since then.
    ///
    /// # Errors
    /// The value is implausible as Unix milliseconds. A time in seconds would select every message,
    /// and one in microseconds none.
    pub fn with_time(self, sent_since_ms: Option<u64>) -> Result<Self, Error> {
        if let Some(time) = sent_since_ms.filter(|time| !Self::TIMES_MS.contains(time)) {
            let message = format!("sent_since_ms must be a time in Unix milliseconds, got {time}");
            return Err(Error::in_field("sent_since_ms", message));
        }
        Ok(Self { sent_since_ms, ..self })
    }

    /// Whether the filter has no condition, and so selects everything.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether the filter has a user, and the last part of `username` is that user's name.
    #[must_use]
    pub fn is_user(&self, username: &str) -> bool {
        let Some(user) = &self.user else { return false };
        member_name(username).is_some_and(|name| name == user.as_str())
    }

    /// Whether the filter selects this room, or this subject's notifications.
    ///
    /// A scan does not call this method, but finds its rooms by walking a range of keys. The two
    /// ways of selecting can therefore be checked against each other.
    #[must_use]
    pub fn has_place(&self, place: &Place) -> bool {
        match place {
            Place::Room(room) => self.has_room(room.history()),
            Place::User(_) => self.rooms == Rooms::All,
        }
    }

    /// Whether the filter selects the room with this key, which is the room's name followed by a
    /// slash.
    pub(crate) fn has_room(&self, key: &str) -> bool {
        match &self.rooms {
            Rooms::All => true,
            Rooms::One(name) => key.strip_suffix('/') == Some(name.as_str()),
            Rooms::Prefix(prefix) => key.starts_with(prefix.as_str()),
        }
    }

    /// Whether the filter selects this message. The caller must already have checked that the
    /// filter selects the message's room or, for a notification, its token subject.
    #[must_use]
    pub fn has_message(&self, stored: &StoredMessage) -> bool {
        if let Some(batch_us) = self.marked_after_us {
            return stored.mark().is_some_and(|mark| mark.batch_us > batch_us);
        }

        let message = &stored.message;
        let Some(time) = self.sent_since_ms else {
            return self.has_name_in(message) || self.is_recipient_of(stored);
        };
        // With `sent_since_ms`, the user matches only as the sender, and not as a recipient. When
        // the spam of a hijacked account is erased, its owner must not lose the messages that
        // others sent to her.
        message.sent_at_ms >= time
            && (self.user.is_none() || self.is_user(message.username.as_str()))
    }

    /// Whether the filter has a user, and a direct message went to that name or subject.
    #[must_use]
    pub fn is_recipient_of(&self, stored: &StoredMessage) -> bool {
        let is_subject = |recipient: &Principal| matches!(recipient, Principal::Subject(subject) if self.user.as_ref() == Some(subject));
        stored.message.to.as_ref().is_some_and(|to| {
            self.is_user(to.as_str()) || stored.recipients().iter().any(is_subject)
        })
    }

    fn has_name_in(&self, message: &Message) -> bool {
        let Some(user) = &self.user else { return true };
        self.is_user(message.username.as_str())
            || message.user.as_ref() == Some(user)
            || self.rooms == Rooms::All
                && pusher_inbox(message.username.as_str()).is_some_and(|id| id == user.as_str())
    }

    /// Whether a state entry of a selected room is selected. `subject` is the token subject whose
    /// share of the state budget the entry counts against.
    pub(crate) fn has_entry(&self, key: &StateKey, subject: Option<&Subject>) -> bool {
        if self.sent_since_ms.is_some() {
            return false;
        }
        let Some(user) = &self.user else { return true };
        subject == Some(user)
            || key.as_str().split_once('/').is_some_and(|(owner, _)| owner == user.as_str())
    }
}

impl fmt::Display for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(time) = self.sent_since_ms {
            write!(f, "the messages since {time} ms of ")?;
        }
        if let Some(user) = &self.user {
            write!(f, "user {user:?} in ")?;
        }
        match &self.rooms {
            Rooms::All => f.write_str("all rooms"),
            Rooms::One(room) => write!(f, "room {room:?}"),
            Rooms::Prefix(prefix) => write!(f, "the rooms with prefix {prefix:?}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use rollcall_shared::id::{Device, Revision};
    use rollcall_shared::meta::Data;

    use super::*;

    #[test]
    fn the_default_sender_is_selected_only_within_rooms() {
        let server = || "server".parse().ok();
        assert!(Filter::new(None, None, server()).is_err());
        assert!(Filter::new("a".parse().ok(), None, server()).is_ok());
    }

    #[test]
    fn a_user_is_the_whole_last_part_of_a_name_or_a_pusher_id() {
        let filter = Filter::new(None, None, "id|7".parse().ok()).unwrap();
        let has = |username: &str| {
            let sender = username.parse().unwrap();
            let data = Data::trusted("1");
            filter.has_name_in(&Message::new(sender, Device::default(), data, Revision(1), 0))
        };
        for own in [
            "id|7",
            "a/b/id|7",
            "$pusher/1/presence-a/id%7C7",
            "$pusher/1/#server-to-user-id%7C7/server",
        ] {
            assert!(has(own), "{own}");
        }
        for other in [
            "a/id|70",
            "a/xid|7",
            "id|7/bob",
            "a/id%7C7",
            "$pusher/1/a/id%7",
            "$pusher/1/#server-to-user-id/server",
        ] {
            assert!(!has(other), "{other}");
        }
    }
}
