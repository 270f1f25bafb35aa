//! A bounded queue of changes that is fair between rooms. It evicts like the message history: the newest changes, up to
//! half of the capacity (the window), are protected, and the room with the most older data loses its oldest change.

use std::cmp::Reverse;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use rollcall_shared::id::Revision;

use super::HistoryItem;
use crate::directory::{ChangeKind, Scope, Users, count_visit};
use crate::fault::{Fault, planted};

/// The retained changes of one kind. Each counts against the byte capacity with a *weight*: its size, but at least the
/// capacity divided by the maximum number of changes.
#[derive(Clone, Debug)]
pub(crate) struct Queue<C: Clone> {
    all: OrdMap<Revision, C>,
    /// The revisions of all changes, by [`Room::id`]. One set serves all rooms, because most have few changes.
    by_room: OrdSet<(Revision, Revision)>,
    rooms: OrdMap<Arc<str>, Room>,
    /// The rooms that have changes before the window, in eviction order: the most such data first, then the oldest
    /// change.
    order: OrdSet<(Reverse<usize>, Revision)>,
    capacity: usize,
    min_weight: usize,
    weight: usize,
    window_weight: usize,
    /// The revision of the newest change before the window.
    boundary: Revision,
    /// The revision after which no change is missing.
    pub(super) floor: Revision,
}

/// A room that has retained changes.
#[derive(Clone, Copy, Debug)]
struct Room {
    /// The revision of the change that created this record.
    id: Revision,
    oldest: Revision,
    /// The total weight of the room's changes before the window.
    outside: usize,
}

impl<C: HistoryItem> Queue<C> {
    pub(super) fn new(floor: Revision, max_changes: usize, max_bytes: usize) -> Self {
        // Cap the capacity, so that adding the size of one more change to a full queue cannot overflow.
        let capacity = if max_changes == 0 { 0 } else { max_bytes.min(usize::MAX / 2) };
        Self {
            all: OrdMap::new(),
            by_room: OrdSet::new(),
            rooms: OrdMap::new(),
            order: OrdSet::new(),
            capacity,
            min_weight: capacity / max_changes.max(1),
            weight: 0,
            window_weight: 0,
            boundary: floor,
            floor,
        }
    }

    /// Adds the newest change, and passes to `evicted` the changes that make space for it.
    pub(super) fn push(&mut self, item: C, mut evicted: impl FnMut(&C)) {
        let (revision, weight) = (item.change().revision, self.weight_of(&item));
        let key = item.change().history_key();
        let id = self.rooms.get(&*key).map(|room| room.id).unwrap_or_else(|| {
            self.rooms.insert(key.into(), Room { id: revision, oldest: revision, outside: 0 });
            revision
        });
        self.by_room.insert((id, revision));
        self.all.insert(revision, item);
        (self.weight, self.window_weight) = (self.weight + weight, self.window_weight + weight);
        while self.window_weight > self.capacity / 2 && self.shrink_window().is_some() {}
        while self.weight > self.capacity
            && let Some(victim) = self.victim()
        {
            evicted(&self.evict(victim));
        }
    }

    pub(crate) fn get(&self, revision: Revision) -> Option<&C> {
        self.all.get(&revision)
    }

    /// The changes after `revision`, oldest first.
    pub(crate) fn after(&self, revision: Revision) -> impl Iterator<Item = &C> {
        self.all.range((Excluded(revision), Unbounded)).map(|(_, item)| item)
    }

    /// The revisions of the changes after `since`, for each room in `scope`.
    pub(crate) fn revisions_by_room(
        &self,
        since: Revision,
        scope: Scope<'_>,
    ) -> impl Iterator<Item = impl Iterator<Item = Revision>> {
        scope.select(&self.rooms, None).map(move |room| {
            let range = (Excluded((room.id, since)), Included((room.id, Revision(u64::MAX))));
            self.by_room.range(range).inspect(count_visit).map(|(_, revision)| *revision)
        })
    }

    /// Whether a change after `since` in a room of `scope` may be missing. A room loses its oldest change first, so its
    /// last missing change is the predecessor of its oldest retained one.
    pub(super) fn has_gap_after(
        &self,
        since: Revision,
        users: &Users,
        scope: Scope<'_>,
        kind: ChangeKind,
    ) -> bool {
        if since >= self.floor {
            return false;
        }
        let rooms = users.messages().records_since(since, Some(scope));
        let Some(mut rooms) = rooms.filter(|_| self.floor <= users.revision()) else { return true };
        rooms.any(|record| {
            let last = record.last_change(kind);
            let previous = |room: &Room| self.all[&room.oldest].change().previous;
            last > since && self.rooms.get(&record.key).map_or(last, previous) > since
        })
    }

    /// Moves the oldest change out of the window, if the window has one.
    fn shrink_window(&mut self) -> Option<()> {
        let (revision, item) = self.all.get_next(&self.boundary.next())?;
        let weight = self.weight_of(item);
        let room = self.rooms.get_mut(&*item.change().history_key()).expect(HAS_ROOM);
        self.order.remove(&room.rank());
        room.outside += weight;
        self.order.insert(room.rank());
        (self.boundary, self.window_weight) = (*revision, self.window_weight - weight);
        Some(())
    }

    fn victim(&self) -> Option<Revision> {
        if planted(Fault::HistoryEvictsOldest) {
            return self.order.iter().map(|(_, oldest)| *oldest).min();
        }
        self.order.get_min().map(|(_, oldest)| *oldest)
    }

    /// Removes a room's oldest change, which is before the window.
    fn evict(&mut self, revision: Revision) -> C {
        let item = self.all.remove(&revision).expect("a room's oldest change is retained");
        let (key, weight) = (item.change().history_key(), self.weight_of(&item));
        let room = self.rooms.get_mut(&*key).expect(HAS_ROOM);
        self.order.remove(&room.rank());
        self.by_room.remove(&(room.id, revision));
        match self.by_room.get_next(&(room.id, revision)) {
            Some(&(id, next)) if id == room.id => {
                (room.oldest, room.outside) = (next, room.outside - weight);
                self.order.extend((room.outside > 0).then(|| room.rank()));
            }
            _ => _ = self.rooms.remove(&*key),
        }
        (self.weight, self.floor) = (self.weight - weight, self.floor.max(revision));
        item
    }

    fn weight_of(&self, item: &C) -> usize {
        item.memory_bytes().max(self.min_weight)
    }
}

impl Room {
    const fn rank(&self) -> (Reverse<usize>, Revision) {
        (Reverse(self.outside), self.oldest)
    }
}

const HAS_ROOM: &str = "a retained change has its room's record";
