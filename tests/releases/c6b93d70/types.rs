//! Uses the public items that this release added to the client, shared and server crates. A changed type or a removed
//! item stops this file from compiling.

use std::fmt::Debug;
use std::hash::Hash;

use rollcall_client::{self as client, error_reason};
use rollcall_server::{Config, Server};
use rollcall_shared::id::{NodeId, Prefix, Revision, RoomName, Subject, SubscriptionId, Username};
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

/// Reads each field of a struct that has no setters.
macro_rules! reads {
    ($($name:ty { $($field:ident: $type:ty),+ })+) => {$($(
        const _: fn($name) -> $type = |it| it.$field;
    )+)+};
}

const _: fn(&client::Client) -> Option<wire::Rights> = client::Client::rights;
const _: fn(client::GetMessages, Option<&str>) -> client::GetMessages =
    client::GetMessages::reaction_summary;
const _: fn(client::Listen, Option<&str>) -> client::Listen = client::Listen::reaction_summary;
const _: fn(client::Join, bool) -> client::Join = client::Join::reaction_summary;
const _: fn(client::ReactionSummary) -> Vec<(String, wire::ReactionCount)> = |it| it;
const _: fn(client::ReactionCount) -> wire::ReactionCount = |it| it;
const _: fn(&Config) -> Vec<String> = Server::rule_summaries;

reads! {
    client::Reaction { count: Option<u32>, summary: Option<client::ReactionCount> }
    client::RoomChange { imported: bool, reaction_summary: client::ReactionSummary }
    wire::decode::Incoming<'_> { bundle_bytes: Option<usize> }
}

const _: &[usize] = &[limits::REACTION_JSON_BYTES, limits::REACTION_SUMMARY_NAMES];
const _: char = wire::compact::BUNDLE_SEPARATOR;
const _: &[&str] = &[
    error_reason::TOKEN_TOO_LARGE,
    error_reason::TOKEN_UNAVAILABLE,
    wire::feature::REACTION_SUMMARY,
    wire::tag::MESSAGES_EVICTED,
];

const _: fn(&wire::ReactionSummary) -> &[(String, wire::ReactionCount)] =
    wire::ReactionSummary::as_slice;
implements!(wire::ReactionSummary: Clone + Debug + Default + Eq + Hash + Json + From<client::ReactionSummary>);
implements!(wire::ReactionCount: Hash);
implements!(wire::Latency: Clone + Debug + Default + Eq + Json + Serialize);
implements!(wire::Erase: Clone + Debug + Eq + Json + Serialize);
implements!(wire::ErasureReport: Clone + Debug + Default + Eq + Json + Serialize);
const _: fn() -> wire::Latency = wire::Latency::new;
const _: fn() -> wire::Erase = wire::Erase::new;

objects! {
    MessagesEvicted(SubscriptionId, RoomName, Revision)
    ReactionCount(u32)
    RoomGroup(Vec<String>)
    RoundTrip(NodeId, u64)
    StatusWarning(String, String)
}

fields! {
    Change { imported: Option<bool>, reaction_summary: Option<wire::ReactionSummary> }
    Erase { user: Option<Subject>, room: Option<RoomName>, prefix: Option<Prefix>, dry_run: Option<bool> }
    ErasureReport { messages: u64, direct_messages: u64, notifications: u64, reactions: u64, state_entries: u64 }
    ErasureReport { sessions: u64, rooms: u64, first_rooms: Vec<String>, rooms_with_state: Vec<String> }
    ErasureReport { warnings: Vec<String>, erase_within_s: u64, dry_run: bool, done: bool, error: Option<String> }
    GetMessages { reaction_summary: Option<bool>, by: Option<Username> }
    Latency { round_trips: Option<Vec<wire::RoundTrip>> }
    Latency { sync_us: Option<u64>, archive_us: Option<u64>, store_us: Option<u64> }
    MemberStatus { latency: Option<wire::Latency> }
    Message { imported: Option<bool>, reaction_summary: Option<wire::ReactionSummary> }
    MessageReacted { count: Option<u32> }
    MessagesEvicted { subscription: SubscriptionId, room: RoomName, through: Revision }
    ReactionCount { count: u32, own: Option<bool>, names: Option<Vec<String>> }
    Rights { room_groups: Option<Vec<wire::RoomGroup>> }
    RoomGroup { rooms: Vec<String>, send: Option<bool>, edit: Option<bool>, react: Option<bool> }
    RoomGroup { write: Option<Vec<String>> }
    RoundTrip { node: NodeId, us: u64 }
    Status { warnings: Option<Vec<wire::StatusWarning>>, write_faults: Option<Vec<wire::StatusWarning>> }
    StatusWarning { code: String, message: String }
    Subscribe { reaction_summary: Option<bool>, by: Option<Username>, evictions: Option<bool> }
}
