//! The Pusher Channels protocol, as an adapter over rooms, registrations and messages.

pub(crate) mod apps;
pub(crate) mod data;
pub(crate) mod names;
pub(crate) mod signature;
pub(crate) mod webhook;
