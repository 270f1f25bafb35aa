//! Uses the public items that this release added to the client, shared and server crates, as listed by rustdoc: every
//! struct and enum in a pattern, and every function in a call. A changed type, a removed item or a new variant or field
//! of an exhaustive type stops these files from compiling. A type of an internal crate appears as `_`.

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

#[path = "client.rs"]
mod client_items;
#[path = "server.rs"]
mod server_items;
mod shared_rest;
mod shared_wire;
mod shared_wire_more;
