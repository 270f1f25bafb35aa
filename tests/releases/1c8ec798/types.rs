//! Uses the public items that this release added to the client crate. A changed type or a removed item stops this file
//! from compiling.

use std::sync::Arc;

use rollcall_client::{
    Builder, Change, ChangeKind, Client, Code, Data, Error, Event, History, Join, Meta, Reaction,
    Revision, Room, RoomChange, RoomCount, RoomEventKind, RoomEvents, State, StateEntry,
    StateEvent, StatePage, UnreadCount, error_reason, rustls,
};
use serde::Serialize;

macro_rules! serializable {
    ($($type:ty),+) => {$(
        const _: fn() = { fn f<T: Send + Sync + Serialize>() {} f::<$type> };
    )+};
}

/// The result may borrow from the parsed value.
macro_rules! parsable {
    ($($type:ty),+) => {$(
        const _: fn(&$type) -> Result<Vec<&str>, serde_json::Error> = |content| content.parse();
    )+};
}

serializable!(Change, ChangeKind, Code, Error, Event, History, Reaction, RoomChange, RoomCount);
serializable!(RoomEventKind, State, StateEntry, StateEvent, StatePage, UnreadCount);
parsable!(Data, Meta, RoomChange, StateEntry);

const _: fn(Builder, rustls::ClientConfig) -> Builder = Builder::tls_config;
const _: fn(Builder, Arc<rustls::ClientConfig>) -> Builder = Builder::tls_config;
const _: fn(&Client) = Client::wake;
const _: fn(Revision, &str, &str) -> Reaction = Reaction::new;
const _: fn(RoomEventKind, Revision) -> RoomChange = RoomChange::new;
const _: fn(RoomChange, u8) -> Result<RoomChange, Error> = RoomChange::with_data;
const _: fn(&str, u8, Revision) -> Result<StateEntry, Error> = StateEntry::new;
const _: fn(&str, &str, Revision) -> StateEvent = StateEvent::new;
const _: &str = error_reason::WRITE_BACKLOG;

fn join(join: Join) -> impl Future<Output = Result<(Room, RoomEvents), Error>> + Send {
    join.without_backlog()
}
