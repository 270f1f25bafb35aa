//! Uses the public items that this release added to the client, shared and server crates. A changed type or a removed
//! item stops this file from compiling.

use std::fmt::Debug;
use std::io;
use std::path::Path;

use rollcall_client::{self as client, error_reason};
use rollcall_server::auth::issue::{SigningSecret, Wish};
use rollcall_shared::id::{NodeId, Subject};
use rollcall_shared::json::{Fault, Json, Members, Object};
use rollcall_shared::{limits, wire};
use serde::Serialize;

macro_rules! implements {
    ($type:ty: $($bounds:tt)+) => {
        const _: fn() = { fn f<T: Send + Sync + $($bounds)+>() {} f::<$type> };
    };
}

/// Reads each field of a wire object, and passes it to its setter.
macro_rules! fields {
    ($($name:ident { $($field:ident: $type:ty),+ })+) => {$($(
        const _: fn(wire::$name) -> wire::$name = |it| {
            let value: $type = it.$field.clone();
            it.$field(value)
        };
    )+)+};
}

macro_rules! objects {
    ($($name:ident($($required:ty),+))+) => {$(
        implements!(wire::$name: Clone + Debug + Eq + Json + Serialize);
        const _: &[&str] = wire::$name::FIELDS;
        const _: fn($($required),+) -> wire::$name = wire::$name::new;
        const _: fn(&Object<'_>) -> Result<wire::$name, Fault> = wire::$name::from_members;
        const _: fn(&wire::$name, &mut Members<'_>) = wire::$name::add_members;
    )+};
}

const _: fn(client::Join, bool) -> client::Join = client::Join::presence;
const _: fn(&Path) -> io::Result<SigningSecret> = SigningSecret::open;
const _: fn(&SigningSecret) -> Option<&str> = SigningSecret::warning;
const _: fn(&SigningSecret, &Wish<'_>) -> io::Result<String> = SigningSecret::sign;
const _: fn(wire::decode::Incoming<'_>) -> bool = |incoming| incoming.alarms;
const _: &[usize] = &[limits::ONE_SHOT_BYTES, limits::ONE_SHOT_WRITES];
const _: &[&str] = &[error_reason::BLOCKED, wire::tag::SERVER_LOST];

implements!(SigningSecret: Sized);
implements!(wire::Blocked: Copy);
implements!(wire::Unblocked: Copy);

objects! {
    AwaitedGateway(bool)
    Block(Subject)
    Blocked(u64)
    FormatSwitch(u32, u32, Vec<wire::AwaitedGateway>, bool)
    ServerLost(NodeId)
    Unblocked(bool)
}

fields! {
    AwaitedGateway { running: bool, node: Option<NodeId>, version: Option<String> }
    AwaitedGateway { urls: Option<Vec<String>>, until_ms: Option<u64> }
    Block { sub: Subject, ttl_s: Option<u64> }
    Blocked { expires_at_ms: u64 }
    Erase { nested: Option<bool>, state: Option<bool>, sent_since_ms: Option<u64> }
    FormatSwitch { from: u32, to: u32, waiting_for: Vec<wire::AwaitedGateway> }
    FormatSwitch { waiting_for_store: bool, until_ms: Option<u64> }
    MemberStatus { catching_up: Option<bool> }
    ServerLost { node: NodeId }
    Status { format_switch: Option<wire::FormatSwitch> }
    Unblocked { lifted: bool }
    Welcome { one_shot: Option<bool> }
}
