//! Load for servers: requests on many links in a closed loop, and what came of them.
//!
//! The loop is the same for every protocol and knows none: a [`Protocol`] writes requests into a buffer and finds
//! replies among the bytes that come, with as little reading as it takes. So whatever is measured pays the same for
//! being measured, and [`Outcome`] says how much that was. Who is asked for what is the caller's.
//!
//! This crate is internal to Rollcall and has no stable API.

mod fan_out;
mod link;
mod outcome;
mod processor;
mod requests;
pub mod websocket;

pub use fan_out::{FanOut, fan_out};
pub use link::{Heard, Link, Protocol, Stream};
pub use outcome::{Outcome, Recorder};
pub use processor::{listening, worked};
pub use requests::{ask_all, ask_for};
