//! The events that a subscription delivers.

use super::{ChangeKind, WatchChange};
use crate::id::Revision;
use crate::wire::MessageDeleted;

/// An event of a subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "nearly all events are changes")]
#[non_exhaustive]
pub enum WatchEvent {
    /// A presence event or a message.
    Change(WatchChange),
    /// A message was deleted.
    Deleted(MessageDeleted),
}

impl WatchEvent {
    /// The event's position in the global order.
    #[must_use]
    pub const fn revision(&self) -> Revision {
        match self {
            Self::Change(it) => it.change.revision,
            Self::Deleted(it) => it.revision,
        }
    }

    /// The presence event or message, or `None` for a deletion.
    #[must_use]
    pub fn into_change(self) -> Option<WatchChange> {
        match self {
            Self::Change(change) => Some(change),
            Self::Deleted(_) => None,
        }
    }

    /// Whether this message was sent before the subscription started.
    #[must_use]
    pub const fn is_history(&self) -> bool {
        matches!(self, Self::Change(it) if it.history)
    }

    pub(super) fn presence(&self) -> Option<&WatchChange> {
        match self {
            Self::Change(it) if it.kind != ChangeKind::Message => Some(it),
            _ => None,
        }
    }

    pub(super) const fn is_transient(&self) -> bool {
        matches!(self, Self::Change(it) if matches!(it.change.store, Some(false)))
    }
}
