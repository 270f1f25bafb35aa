//! Uses the public items that this release added to the client, shared and server crates. A changed type or a removed
//! item stops this file from compiling. A type of an internal crate appears as `_`.

use std::fmt::{Debug, Display};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;

use rollcall_client as client;
use rollcall_server::config::{ArchiveLocation, Config};
use rollcall_server::data::{self, DataError, Restored, RestoredArchive, Taken, Verifier};
use rollcall_shared::client_session::{self as session, RoomLost, Session, WatchOptions};
use rollcall_shared::id::{Revision, RoomName, StateKey, Subject, SubscriptionId};
use rollcall_shared::json::{Fault, Json, Members, Object};
use rollcall_shared::wire::compact::state::{StateEncoder, StateForm, StateRun};
use rollcall_shared::{limits, time::Instant, wire};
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

async fn client_calls(
    client: &client::Client,
    commit: client::Commit,
    state: &client::SharedState,
    data: impl Serialize,
) {
    let _: Result<(Vec<Revision>, Vec<i64>), client::CommitError> = commit.with_values().await;
    let _: Result<Revision, client::Error> =
        client.edit_message_with_lock("room", Revision(1), data, Some(true)).await;
    let _: Result<i64, client::CommitError> = state.increment("key", -1_i64).await;
    let _: Result<Option<Arc<client::StateEntry>>, client::Error> = state.try_get("key");
    let mut view: client::OptimisticState = state.optimistic();
    let _: Option<Arc<client::StateEntry>> = view.get("key");
    let _: Vec<Arc<client::StateEntry>> = view.entries("prefix");
    let _: Vec<String> = view.pending_keys();
    let _: bool = view.changed().await;
}

fn client_builders(
    join: client::Join,
    listen: client::Listen,
    prefixes: impl IntoIterator<Item = impl Into<String>> + Clone,
) -> (client::Join, client::Listen) {
    (join.state_prefixes(prefixes.clone()), listen.state_prefixes(prefixes).partial(true))
}

implements!(client::OptimisticState: Clone + Debug);
const _: fn(&str, i64) -> client::StateChange = client::StateChange::increment;
const _: fn(client::Watch) -> client::RoomEvents = client::Watch::into_events;
const _: fn(&client::RoomEvents) -> u32 = client::RoomEvents::gaps;
const _: fn(client::RoomChange) -> Option<client::Error> = |it| it.error;
const _: client::RoomEventKind = client::RoomEventKind::Lost;

fn server_data(stream: impl Read + Clone, file: data::Unfinished, archive: RestoredArchive) {
    let mut verifier: Verifier = Verifier::new("name");
    let () = verifier.push(&[0_u8][..]);
    let _: Option<&_> = verifier.error();
    let _: (bool, usize) = (verifier.awaits_objects(), verifier.objects());
    let _: Result<Taken, DataError> = verifier.finish();
    let _: Result<Taken, DataError> = file.finish_with(Verifier::new("name"));
    let RestoredArchive { location, objects, folder, .. } = archive;
    let _: (&ArchiveLocation, usize, Option<String>) = (&location, objects, folder);
    let _: Result<Restored, DataError> =
        data::restore_from("name", stream.clone(), Path::new("data"), Some(1_u64));
    let _: Result<(Restored, Option<RestoredArchive>), DataError> =
        data::restore_with_archive("name", stream, Path::new("data"), Some(1_u64), Some(&location));
}

implements!(Verifier: Debug);
implements!(RestoredArchive: Clone + Debug);
implements!(ArchiveLocation: Clone + Debug + Eq + Display + FromStr<Err = String>);
const _: ArchiveLocation = ArchiveLocation::directory(PathBuf::new());
const _: fn(&ArchiveLocation) -> Option<&Path> = ArchiveLocation::as_directory;
const _: fn(&Config) -> Option<&ArchiveLocation> = Config::archive;
const _: fn(&mut Config, Option<String>) = Config::set_client_address_header;

fn shared_session(session: Session, now: Instant, link: session::LinkId, lost: RoomLost) {
    let mut session: Session = session.compact_state();
    let _: Option<Vec<String>> = session.expand_all(link, "[]");
    let RoomLost { room, error, revision, .. } = lost.clone();
    let _: (&RoomName, &session::Error, Revision) = (&room, &error, revision);
    let mut filter = wire::Filter::Room(room);
    let _: Option<RoomLost> = RoomLost::take(&mut filter, &error);
    let since: Option<session::Cursor> = None;
    let _: (session::CallId, session::WatchId) =
        session.subscribe_with(now, wire::Subscribe::new(filter), since, WatchOptions::default());
    let _ = session::WatchEvent::Lost(Arc::new(lost));
}

implements!(RoomLost: Clone + Debug + Eq);
implements!(WatchOptions: Copy + Debug + Default);
const _: WatchOptions = WatchOptions::of_room_handle().partial(true);

const _: [u64; 2] = [limits::SESSION_MESSAGES_S, limits::SAFE_INTEGER];
const _: [usize; 2] = [limits::STATE_PREFIXES, limits::COMMIT_INCREMENTS];
const _: [&str; 2] = [wire::feature::EDIT_LOCK, wire::feature::INCREMENT];
const _: [&str; 2] = [wire::feature::STATE_PREFIXES, wire::tag::PROGRESS];
const _: fn(i64) -> wire::StateOperation = wire::StateOperation::Increment;
const _: fn(&wire::decode::Incoming<'_>) -> bool = |it| it.compact_state;
const _: fn(wire::KeyPatterns) -> Vec<(String, Vec<String>)> = |it| it.0;
implements!(wire::KeyPatterns: Clone + Debug + Default + Eq + Json + From<Vec<(String, Vec<String>)>>);
implements!(i64: Json);

implements!(StateRun: Debug);
implements!(StateForm: Copy + Debug + Eq);
implements!(StateEncoder: Debug + Default);
const _: fn(&[wire::StateChanged]) -> StateRun = StateRun::new;
const _: fn(&StateRun, StateForm, SubscriptionId) -> String = StateRun::frame;
const _: fn(&mut StateEncoder, &StateRun, SubscriptionId) -> StateForm = StateEncoder::advance;
const _: fn(&mut wire::compact::Decoder, &str) -> Option<Vec<String>> =
    wire::compact::Decoder::expand_all;

objects! {
    Progress(SubscriptionId, Revision)
    StateCleared(u64)
    StateSubject(Subject, u64)
}
implements!(wire::Progress: Copy);
implements!(wire::StateCleared: Copy);

fields! {
    Committed { values: Option<Vec<i64>> }
    EditMessage { lock: Option<bool> }
    GetState { lifetimes: Option<bool> }
    MessagePatch { lock: Option<bool> }
    Progress { subscription: SubscriptionId, revision: Revision }
    Rights { send: Option<Vec<String>>, write: Option<wire::KeyPatterns> }
    RoomUsage { archived_bytes: Option<u64> }
    StateCleared { deleted: u64 }
    StateEntry { expires_at_ms: Option<u64>, ephemeral: Option<bool> }
    StatePage { now_ms: Option<u64> }
    StateRoom { subject_bytes: Option<u64>, archived_bytes: Option<u64> }
    StateRooms { subjects: Option<Vec<wire::StateSubject>>, archived_bytes: Option<u64> }
    StateSubject { subject: Subject, bytes: u64, prefix: Option<String> }
    Subscribe { state_prefixes: Option<Vec<StateKey>> }
    Welcome { session_messages_s: Option<u64> }
}
