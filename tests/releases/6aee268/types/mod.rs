//! Uses the public items of the client, shared and server crates, as listed by rustdoc: every struct as a pattern
//! and a literal, every enum in an exhaustive match, and every function in a call. A new variant or public field, a
//! changed type or a removed item stops these files from compiling. A type of an internal crate appears as `_`.

use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::path::{Path, PathBuf};
use std::time::Duration;

use {rollcall_client as client, rollcall_server as server, rollcall_shared as shared};

macro_rules! implements {
    ($type:ty: $($bounds:tt)+) => {
        const _: fn() = { fn f<T: $($bounds)+>() {} f::<$type> };
    };
}

macro_rules! has_members {
    ($type:ty) => {
        const _: &[&str] = <$type>::FIELDS;
        const _: fn(&shared::json::Object<'_>) -> Result<$type, shared::json::Fault> = <$type>::from_members;
        const _: fn(&$type, &mut shared::json::Members<'_>) = <$type>::add_members;
    };
}

#[path = "client.rs"]
mod client_items;
#[path = "server.rs"]
mod server_items;
mod shared_message;
mod shared_rest;
mod shared_session;
