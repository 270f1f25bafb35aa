//! The replicated state of Rollcall and what drives it, as pure state machines.
//!
//! [`Directory`] is the state itself: commands go in, outcomes and changes come out, the same on
//! every server. [`Replica`] decides which commands there are: it knows the links of clients and of
//! other servers, and the time. [`History`] keeps the last changes for subscriptions that resume.
//!
//! Owns no socket, clock, thread, file or randomness; `rollcall-server` has those.
//!
//! This crate is internal to Rollcall and has no stable API.

#![warn(missing_docs)]

mod caller;
pub mod consensus;
pub mod directory;
pub mod erasure;
pub mod fault;
mod format;
pub mod gateway;
pub mod handshake;
pub mod history;
mod replica;
mod requests;
pub mod resume;
pub mod sessions;
#[cfg(test)]
mod test_cluster;
#[cfg(test)]
mod transcript;
pub mod wire;

pub use consensus::{MemberChange, Unchanged};
pub use directory::{
    Change, Directory, Edges, Event, MessageBounds, Messages, Registration, Revocations, Said,
    Scope, User, Users, command, webhooks,
};
pub use format::{Format, OptionalSince, Since};
pub use history::{History, Past};
pub use replica::{Compaction, Config, Input, Output, Relayed, Replica};
pub use requests::{ClientInput, ClientOutput, LinkId, NoSession, ReadId, Refused};
