//! The log of a directory that etcd or PostgreSQL keeps, for any number of gateways.
//!
//! Knows these two, and nothing of what the batches hold. What a gateway makes of them is its own affair, and so is which
//! of them count: a batch may come twice, or after its gateway is gone.
//!
//! A *position* is a number: one order for batches, gateways that join and gateways that are gone.
//!
//! This crate is internal to Rollcall and has no stable API.

#![warn(missing_docs)]

mod address;
mod check;
mod engine;
mod error;
mod etcd;
mod evidence;
mod interface;
mod libpq;
mod log;
mod place;
mod postgres;
mod reached;
mod records;
mod secret;
mod settings;

pub use address::{Address, InvalidAddress};

pub use error::OpenError;
pub use evidence::Evidence;
pub use interface::{BATCH_BYTES_MAX, Entry, Event, Gateway, Request};
pub use log::{Log, open, open_existing};
pub use records::Records;
pub use secret::Secret;
pub use settings::Settings;
