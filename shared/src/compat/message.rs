//! The protocol's messages, as the client's API exposes them. These types are frozen.

pub mod api;
mod error;
mod registration;
mod reply;
mod request;
mod status;

pub use error::{Error, ErrorCode};
pub use registration::{Change, ConnectUser, Gone, Present};
pub use reply::{
    Away, First, Further, GoingAway, Greeting, Limits, Member, MembersChanged, Message, More, Part,
    Registered, Rights, Sent, SequenceNumber, SessionEnded, SessionReplaced, Subscribed,
    UserAddress, Welcome,
};
pub use request::{
    DisconnectUser, EndSession, Filter, GetSequenceNumber, GetUserAddress, Hello, Request,
    RequestKind, SendMessage, Subscribe, Unsubscribe,
};
pub use status::{MemberStatus, Status};

pub use crate::wire::{
    Address, Empty, Endpoint, Health, Ip, MemberState, OBSERVED, Presence, Reason, Role,
    SUBPROTOCOL, User, VERSION, tag,
};
