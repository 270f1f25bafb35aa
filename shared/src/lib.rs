//! The code that Rollcall's server and clients share: identifiers, limits, messages, close codes, and the client
//! session as a pure state machine.
//!
//! The crate has no sockets, clocks, threads or randomness. Time and seeds are arguments, so the same code runs in
//! the server, the native client, the browser and tests.

#![warn(missing_docs)]

#[macro_use]
pub mod wire;

pub mod client_session;
pub mod close;
pub mod codec;
mod compat;
#[cfg(feature = "schema")]
pub mod documents;
mod envelope;
pub mod id;
pub mod json;
pub mod limits;
pub mod meta;
pub mod order;
#[cfg(feature = "schema")]
mod schema;
pub mod time;

pub use compat::{message, session};
