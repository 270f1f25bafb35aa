//! The typed output of the service, before a protocol encodes it.

use rollcall_shared::message::api::{
    Deleted, Messages, Published, RoomPresence, Rooms, WelcomeExtras, With,
};
use rollcall_shared::message::{
    GoingAway, MembersChanged, Registered, Sent, SequenceNumber, SessionEnded, SessionReplaced,
    Status, Subscribed, Unsubscribe, Welcome,
};

use super::listing::Listing;

/// The result of a successful request.
pub(crate) enum Response {
    Welcome(Box<With<Welcome, WelcomeExtras>>),
    Connected(Registered),
    Disconnected(Registered),
    SequenceNumber(SequenceNumber),
    SessionEnded(SessionEnded),
    /// An adapter has ended its own session.
    Closed,
    Sent(Sent),
    Published(Published),
    Deleted(Deleted),
    Messages(Messages),
    Rooms(Rooms),
    Members(RoomPresence),
    /// A lookup result or a subscription's snapshot. Connections queue it with `Link::send_parts`.
    Listing(Listing),
    /// A subscription that continues without a snapshot.
    Resumed(Subscribed),
    Unsubscribed(Unsubscribe),
    Status(Box<Status>),
    Pong,
}

/// An unsolicited message about the connection or its session.
pub(crate) enum Notice {
    Replaced(SessionReplaced),
    GoingAway(GoingAway),
    MembersChanged(MembersChanged),
}
