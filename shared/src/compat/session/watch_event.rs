//! The events of a subscription, including those that [`Event`] and [`WatchChange`] cannot express.

use super::{Event, Output, WatchChange, WatchId};
use crate::id::Revision;
use crate::message::api::{MessageDeleted, MessageExtras};

/// The result of [`Session::poll`](super::Session::poll).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Polled {
    /// Any output of the client session except [`Event::Change`].
    Output(Output),
    /// An event to deliver to the reader of a subscription.
    Watch(WatchId, WatchEvent),
}

impl Polled {
    pub(super) fn into_output(self) -> Option<Output> {
        Some(match self {
            Self::Output(output) => output,
            Self::Watch(watch, event) => {
                Output::Event(Event::Change { watch, change: event.into_change()? })
            }
        })
    }
}

/// An event of a subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "nearly all events are changes")]
pub enum WatchEvent {
    /// A presence event or a message. For a presence event, the `MessageExtras` are empty.
    Change(WatchChange, MessageExtras),
    /// A message was deleted.
    Deleted(MessageDeleted),
}

impl WatchEvent {
    /// The event's position in the global order.
    #[must_use]
    pub const fn revision(&self) -> Revision {
        match self {
            Self::Change(it, _) => it.change.revision,
            Self::Deleted(it) => it.revision,
        }
    }

    /// The presence event or message, or `None` if this event is a message deletion.
    #[must_use]
    pub fn into_change(self) -> Option<WatchChange> {
        match self {
            Self::Change(change, _) => Some(change),
            Self::Deleted(_) => None,
        }
    }

    /// Whether this message was sent before the subscription started.
    #[must_use]
    pub const fn is_history(&self) -> bool {
        matches!(self, Self::Change(it, _) if it.history)
    }
}

impl From<WatchChange> for WatchEvent {
    fn from(change: WatchChange) -> Self {
        Self::Change(change, MessageExtras::default())
    }
}
