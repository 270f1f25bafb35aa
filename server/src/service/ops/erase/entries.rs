//! Erases or reports the state entries that the scan for a user finds.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use rollcall_replica::archive::RoomKey;
use rollcall_replica::command::{Call, ErasedEntries, ErasedState};
use rollcall_replica::operation::Outcome;
use rollcall_replica::scan::{Filter, Item};
use rollcall_replica::webhooks::EventType;
use rollcall_shared::id::{Revision, RoomName, StateKey};
use rollcall_shared::wire::{Error, StateEntry};
use tokio::runtime::Handle;

use super::pace::{Pace, ROOMS_AT_ONCE, STEP_ITEMS};
use super::retry::{Backoff, Setback, attempt};
use super::tally::Tally;
use crate::service::Service;
use crate::service::scan::Scan;

/// What an erasure does with the state entries that its filter selects.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Entries {
    Keep,
    Erase,
}

impl Entries {
    /// Decides from the request's parameter `state` whether state entries are erased too. By
    /// default, erasing a room includes them, and erasing a user does not.
    pub(crate) fn requested(filter: &Filter, state: Option<bool>) -> Result<Self, Error> {
        let refuse = |message| Err(Error::in_field("state", message));
        match (&filter.user, state) {
            (None, Some(_)) => {
                refuse("state needs a user; a room always loses both messages and state")
            }
            (_, Some(true)) if filter.sent_since_ms.is_some() => {
                refuse("sent_since_ms selects only messages; omit it or state")
            }
            (None, None) | (_, Some(true)) => Ok(Self::Erase),
            (Some(_), None | Some(false)) => Ok(Self::Keep),
        }
    }
}

pub(super) struct EntryEraser<'a> {
    service: &'a Service,
    tally: &'a Tally,
    entries: Entries,
    began: Revision,
    /// The runtime of the request's shard.
    runtime: Handle,
    pace: Pace<'a>,
    selected: Vec<Selected>,
}

/// Entries of one room that remain to be erased.
struct Selected {
    name: RoomName,
    keys: Vec<StateKey>,
}

impl<'a> EntryEraser<'a> {
    pub(super) fn new(
        service: &'a Service,
        scan: &Scan,
        entries: Entries,
        runtime: Handle,
        tally: &'a Tally,
    ) -> Self {
        let pace = Pace::new(service, tally, &[EventType::StateChanged]);
        Self {
            service,
            tally,
            entries,
            began: scan.database().revision(),
            runtime,
            pace,
            selected: Vec::new(),
        }
    }

    /// Remembers the state entries among `items` that must be erased, and returns whether there are
    /// any.
    pub(super) fn select(&mut self, room: &RoomKey, items: &[Item]) -> bool {
        let Some(name) = room.name() else { return false };
        let (kept, erased): (Vec<_>, Vec<_>) = items
            .iter()
            .filter_map(entry_of)
            .partition(|entry| self.entries == Entries::Keep || is_part_of_document(entry));

        if !kept.is_empty() {
            self.tally.add_room_with_state(room);
            if self.entries == Entries::Erase {
                self.tally.warn(YJS);
            }
        }
        if erased.is_empty() {
            return false;
        }

        let keys: Vec<_> = erased.into_iter().map(|entry| entry.key.clone()).collect();
        if self.tally.is_dry_run() {
            self.tally.totals().state_entries += keys.len() as u64;
        } else {
            self.selected.push(Selected { name, keys });
        }
        true
    }

    /// Erases the selected entries, and fails unless all are gone.
    pub(super) async fn finish(mut self) -> Result<(), String> {
        // An entry that has changed since the erasure's scan found it is not erased, because it may
        // now hold another user's data.
        let mut changed_room = None;
        let selected = std::mem::take(&mut self.selected);
        let mut entries =
            selected.iter().flat_map(|room| room.keys.iter().map(|key| (&room.name, key)));
        let mut pending: Vec<(&RoomName, &StateKey)> = Vec::new();
        loop {
            pending.extend(entries.by_ref().take(STEP_ITEMS - pending.len()));
            if pending.is_empty() {
                break;
            }
            let rooms: Vec<RoomKey> = pending.iter().map(|(room, _)| (*room).into()).collect();
            let size = self.pace.next_step(&Vec::from_iter(&rooms)).await.min(pending.len());
            let step: Vec<_> = pending.drain(..size).collect();
            changed_room = self.erase_step(&step).await?.or(changed_room);
        }

        let Some(room) = changed_room else { return Ok(()) };
        Err(format!(
            "entries in room {room:?} have changed since the erasure began, and stay; block the user"
        ))
    }

    /// Erases the state entries in `step`, several rooms at a time. If some entries were kept
    /// because they have changed since the erasure began, returns one of their rooms.
    async fn erase_step(
        &self,
        step: &[(&RoomName, &StateKey)],
    ) -> Result<Option<RoomName>, String> {
        let erase_room = async |entries: &[(&RoomName, &StateKey)]| {
            let room = entries[0].0;
            let keys = entries.iter().map(|(_, key)| (*key).clone()).collect();
            let erased = self.erase(room, keys).await;
            if erased.map_err(|cause| format!("room {room:?}: {cause}"))? == Outcome::Done {
                return Ok(Some(room.clone()));
            }
            self.tally.totals().state_entries += entries.len() as u64;
            Ok::<_, String>(None)
        };

        let rooms = stream::iter(step.chunk_by(|one, next| one.0 == next.0));
        let results = rooms.map(erase_room).buffered(ROOMS_AT_ONCE);
        results.try_fold(None, async |earlier, changed| Ok(changed.or(earlier))).await
    }

    async fn erase(&self, room: &RoomName, keys: Vec<StateKey>) -> Result<Outcome, String> {
        let erased = ErasedState {
            room: room.clone(),
            entries: ErasedEntries::Listed(keys),
            began: self.began,
        };
        let backoff = Backoff::start();
        loop {
            match self.load_and_apply(erased.clone()).await {
                Ok(outcome) => return Ok(outcome),
                Err(setback) => backoff.wait(setback).await?,
            }
        }
    }

    async fn load_and_apply(&self, erased: ErasedState) -> Result<Outcome, Setback> {
        let archived = self.service.backend.state().database.archived_state(&erased.room);
        if let Some(archived) = archived {
            // Start loading the room's archived state on the shard's runtime. Clients' writes may
            // wait for the same load, so it must continue even if the erasure and its own runtime
            // end.
            let load = {
                let _entered = self.runtime.enter();
                self.service.archive.loads.start(&None, archived, || {})
            };
            load.wait().await.map_err(|_| Setback::Archive)?;
        }
        attempt(self.service, Call::EraseState(Box::new(erased))).await
    }
}

const fn entry_of(item: &Item) -> Option<&StateEntry> {
    if let Item::Entry(found) = item { Some(&found.entry) } else { None }
}

/// Whether a state entry is an update of a Yjs document. Such entries are not erased, because an
/// update can hold the text of several authors, and later updates depend on it. The Yjs provider's
/// entries with `ephemeral` set, which last only as long as their session, are not updates: they
/// hold only cursors and names.
fn is_part_of_document(entry: &StateEntry) -> bool {
    entry.key.as_str().starts_with("yjs/") && entry.ephemeral != Some(true)
}

const YJS: &str = "Yjs documents stay whole, with the user's text; edit them, or erase their rooms";
