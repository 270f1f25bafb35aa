//! A room event with all its details.

use rollcall_shared::client_session::WatchChange;
use rollcall_shared::wire::{Message, MessageDeleted};
use serde_json::{Value, json};

use crate::{Device, Presence, Reason, Revision, RoomEvent, Username};

/// The type of a [`RoomChange`], for [`Room::on`](crate::Room::on).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum RoomEventKind {
    /// The first device of a member joined.
    Joined,
    /// A member's details or devices changed.
    Updated,
    /// The last device of a member left.
    Left,
    /// A message was sent or published.
    Message,
    /// A message was deleted.
    Deleted,
}

/// An event of a room. Fields that do not apply to its `kind` are empty.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct RoomChange {
    /// The type of the event.
    pub kind: RoomEventKind,
    /// The event's position in the global order.
    pub revision: Revision,
    /// The name of the room member that the event is about, or of the message's sender.
    pub name: String,
    /// The device that caused the event.
    pub device: Device,
    /// Whether the event comes from the member name under which this client joined the room. Always `false` for a
    /// message that was published without joining.
    pub own: bool,
    /// The device's `meta`, `ip` and `port`, if it joined or changed.
    pub presence: Presence,
    /// Why the device left, if it did.
    pub reason: Option<Reason>,
    /// The content of the message.
    pub data: Value,
    /// The application's name for the message.
    pub event: Option<String>,
    /// The recipient of a direct message.
    pub to: Option<String>,
    /// When the message was sent, in Unix milliseconds.
    pub sent_at_ms: u64,
    /// Whether the message was published without joining the room, rather than sent by a member.
    pub published: bool,
    /// Whether the message was sent with `store(false)`.
    pub transient: bool,
    /// Whether the message comes from the history.
    pub history: bool,
    /// Whether messages are missing before this one.
    pub lost: bool,
    /// The revision of the deleted message.
    pub deleted: Option<Revision>,
}

impl RoomChange {
    fn empty(kind: RoomEventKind, revision: Revision) -> Self {
        Self {
            kind,
            revision,
            name: String::new(),
            device: Device::default(),
            own: false,
            presence: Presence::default(),
            reason: None,
            data: Value::Null,
            event: None,
            to: None,
            sent_at_ms: 0,
            published: false,
            transient: false,
            history: false,
            lost: false,
            deleted: None,
        }
    }

    pub(crate) fn received(
        prefix: &str,
        kind: RoomEventKind,
        WatchChange { change, history, lost, .. }: WatchChange,
    ) -> Self {
        Self {
            name: member_name(prefix, &change.username),
            device: change.device,
            presence: change.presence,
            reason: change.reason,
            data: json!(change.data),
            event: change.event.map(|event| event.to_string()),
            to: change.to.map(|to| member_name(prefix, &to)),
            sent_at_ms: change.sent_at_ms.unwrap_or_default(),
            published: change.published == Some(true),
            transient: change.store == Some(false),
            history,
            lost,
            ..Self::empty(kind, change.revision)
        }
    }

    pub(crate) fn retained(prefix: &str, message: Message) -> Self {
        Self {
            name: member_name(prefix, &message.username),
            device: message.device,
            data: json!(message.data),
            event: message.event.map(|event| event.to_string()),
            sent_at_ms: message.sent_at_ms,
            published: message.published == Some(true),
            history: true,
            ..Self::empty(RoomEventKind::Message, message.revision)
        }
    }

    pub(crate) fn deletion(it: &MessageDeleted) -> Self {
        Self { deleted: Some(it.deleted), ..Self::empty(RoomEventKind::Deleted, it.revision) }
    }

    /// The event as a [`Room`](crate::Room) yields it, or `None` for a deletion.
    #[must_use]
    pub fn into_event(self) -> Option<RoomEvent> {
        let Self { name, device, data, to, own, history, lost, sent_at_ms, .. } = self;
        Some(match self.kind {
            RoomEventKind::Joined => RoomEvent::Joined { name },
            RoomEventKind::Updated => RoomEvent::Updated { name },
            RoomEventKind::Left => RoomEvent::Left { name },
            RoomEventKind::Message => {
                RoomEvent::Message { name, device, data, to, own, history, lost, sent_at_ms }
            }
            RoomEventKind::Deleted => return None,
        })
    }
}

/// Strips the room prefix from a username. A sender of a direct message from outside the room keeps its full name.
pub(crate) fn member_name(prefix: &str, username: &Username) -> String {
    let name = username.as_str();
    name.strip_prefix(prefix).unwrap_or(name).to_owned()
}
