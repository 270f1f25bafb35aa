//! Erases whole rooms. Each takes one log entry, and its archived data need not be read.

use futures::future::try_join_all;
use rollcall_replica::Database;
use rollcall_replica::archive::RoomKey;
use rollcall_replica::command::Call;
use rollcall_replica::operation::Outcome;
use rollcall_replica::scan::{Filter, Place, Rooms};
use rollcall_replica::webhooks::EventType;
use rollcall_shared::id::Revision;
use tokio::task::yield_now;

use super::matches::Matches;
use super::pace::{Pace, STEP_ITEMS};
use super::retry;
use super::tally::Tally;
use crate::service::Service;

pub(super) async fn erase(
    service: &Service,
    start: &Database,
    filter: &Filter,
    tally: &Tally,
) -> Result<Matches, String> {
    assert!(filter.user.is_none(), "a user's erasure takes no whole room");
    assert!(!filter.is_empty(), "no erasure takes everything");
    let mut pace = Pace::new(service, tally, EVENTS);
    let mut found = start.erasable_rooms(filter);
    let mut pending = Vec::new();
    if let Rooms::One(room) = &filter.rooms {
        // Erase the room that the request names even if it has no messages or state. If data was
        // once imported into the room, the cluster may still hold a record of that import.
        pending.push(found.next().unwrap_or_else(|| room.into()));
        let nested = Filter { rooms: Rooms::Prefix(room.prefix()), ..Filter::default() };
        if rooms(start, &nested).any(|other| other.as_str() != room.as_str()) {
            tally.warn("nested rooms stay; the option `nested` includes them");
        }
    }
    loop {
        pending.extend(found.by_ref().take(STEP_ITEMS - pending.len()));
        if pending.is_empty() {
            let has_any = rooms(start, filter).next().is_some();
            return Ok(Matches { has_any, ..Matches::default() });
        }
        let mut size = step_size(&service.backend.state().database, &pending);
        if !tally.is_dry_run() {
            size = size.min(pace.next_step(&pending.iter().collect::<Vec<_>>()).await);
        }
        let is_selected = |room: &RoomKey| filter.has_place(&Place::Room(room.clone()));
        assert!(pending.iter().all(is_selected), "an erasure takes only its filter's rooms");
        let step = pending.drain(..size);
        try_join_all(step.map(|room| erase_room(service, room, start.revision(), tally))).await?;
        yield_now().await;
    }
}

/// How many of `rooms`, counted from the first, may be erased together before the erasure pauses.
fn step_size(database: &Database, rooms: &[RoomKey]) -> usize {
    let mut items = 0;
    let fitting = rooms.iter().take_while(|room| {
        let contents = database.room_contents(room);
        items += contents.messages + contents.direct_messages + contents.state_entries;
        items <= STEP_CONTENTS
    });
    fitting.count().max(MIN_STEP_ROOMS).min(rooms.len())
}

fn rooms(database: &Database, filter: &Filter) -> impl Iterator<Item = RoomKey> {
    database.places(filter).filter_map(|place| match place {
        Place::Room(room) => Some(room),
        Place::User(_) => None,
    })
}

async fn erase_room(
    service: &Service,
    room: RoomKey,
    began: Revision,
    tally: &Tally,
) -> Result<(), String> {
    let contents = service.backend.state().database.room_contents(&room);
    if !tally.is_dry_run() {
        let call = Call::EraseRoom { room: room.clone(), began: Some(began) };
        let erased = retry::apply(service, call).await;
        let outcome = erased.map_err(|cause| format!("room {:?}: {cause}", room.as_str()))?;
        if outcome == Outcome::Done {
            tally.warn(
                "skipped rooms that were erased since this erasure began; their newer data stays",
            );
            return Ok(());
        }
    }
    if !contents.is_empty() {
        tally.add_room(&room);
    }
    let mut totals = tally.totals();
    totals.messages += contents.messages as u64;
    totals.direct_messages += contents.direct_messages as u64;
    totals.state_entries += contents.state_entries as u64;
    Ok(())
}

/// The event types whose webhook endpoints the erasure must not overload. An endpoint that
/// subscribes only to deletions receives a `gap` event for an erased room, which takes space in its
/// backlog too.
const EVENTS: &[EventType] =
    &[EventType::RoomErased, EventType::MessageDeleted, EventType::StateChanged];
/// The number of rooms that may be erased together even if they are large. Erasing each of them may
/// then remove thousands of messages and state entries.
const MIN_STEP_ROOMS: usize = 8;
/// Beyond `MIN_STEP_ROOMS`, rooms are erased together only up to this total of messages and state
/// entries. Removing that many delays other writes by a few milliseconds.
const STEP_CONTENTS: usize = 2048;
