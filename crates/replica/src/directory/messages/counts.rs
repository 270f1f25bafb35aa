//! Counts a room's messages after a revision without reading an object. For that, each room keeps the revisions of its
//! newest archived messages.

use std::ops::Bound;
use std::sync::Arc;

use rollcall_shared::id::{Revision, RoomName, Username};
use rollcall_shared::{limits, wire};

use super::{Messages, Room, Scope};
use crate::directory::archive::RoomKey;
use crate::directory::count_visit;
use crate::fault::{Fault, planted};

/// The revisions of a room's newest archived public messages, as varint differences. From the first on, none is missing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Newest(Option<Arc<[u8]>>);

impl Newest {
    fn new(revisions: &[Revision]) -> Self {
        let kept = &revisions[revisions.len().saturating_sub(limits::MAX_COUNT as usize)..];
        let mut last = 0;
        let steps: Vec<_> =
            kept.iter().map(|it| it.0 - std::mem::replace(&mut last, it.0)).collect();
        let encode = || postcard::to_extend(&steps, Vec::new()).expect("numbers can be encoded");
        Self((!steps.is_empty()).then(|| encode().into()))
    }

    /// The revisions, oldest first.
    fn to_vec(&self) -> Vec<Revision> {
        let decode = |bytes| postcard::from_bytes(bytes).expect("`new` has encoded the list");
        let (steps, mut last): (Vec<u64>, _) = (self.0.as_deref().map_or_else(Vec::new, decode), 0);
        let sum = |step| {
            last += step;
            Revision(last)
        };
        steps.into_iter().map(sum).collect()
    }
}

impl Messages {
    /// Counts up to `max` public messages of a room after the revision `after`, or after a newer message in memory that
    /// the member `by` sent. The result has no `members`.
    #[must_use]
    pub fn count(
        &self,
        name: &RoomName,
        after: Revision,
        max: u32,
        by: Option<&Username>,
    ) -> wire::Room {
        let result = wire::Room::new(name.clone(), 0).count(0);
        let Some(room) = Scope::Room(name).named(&self.rooms, None).next() else { return result };
        let is_own = |revision, by: &Username| {
            self.listed(revision).message.username.as_str().get(room.key.len()..)
                == Some(by.as_str())
        };
        let (mut count, mut own, mut is_exact, max) = (0, None, true, max as usize);
        let newest = room.public().revisions.before(None).rev().map(|it| it.0);
        for revision in newest.take_while(|it| *it > after).take(max).inspect(count_visit) {
            if by.is_some_and(|by| is_own(revision, by)) {
                own = Some(revision);
                break;
            }
            count += 1;
        }
        if own.is_none() && count < max && room.span(false).last > after {
            let archived = self.count_archived(room, after, max - count);
            (count, is_exact) = (count + archived.0, archived.1);
        }
        let at_least = count >= max || !is_exact;
        let last = room.public().revisions.newest().unwrap_or_else(|| room.span(false).last);
        result
            .count(count.min(max) as u32)
            .at_least(at_least.then_some(true))
            .last((count > 0 || at_least).then_some(last))
            .own(own)
    }

    /// A lower bound for the number of archived public messages after `after`, and whether it is exact.
    fn count_archived(&self, room: &Room, after: Revision, max: usize) -> (usize, bool) {
        let listed = room.newest.to_vec();
        let count = listed.iter().filter(|it| **it > after).count();
        if count < listed.len() || count >= max {
            return (count, true);
        }
        let (mut certain, mut total) = (0, 0);
        let segments = room.segments[room.segments.first_after(false, after)..].iter().rev();
        for stub in segments.inspect(count_visit) {
            let items = self.patched_totals(&room.key, Some(stub)).0;
            total += items;
            certain += if stub.first > after {
                items
            } else {
                // During a load, `last` is only an upper bound.
                usize::from(
                    items > 0 && stub.loaded.is_none() && self.is_live(room, stub.spans[0].last),
                )
            };
            if certain >= max {
                return (certain, false);
            }
        }
        (count.max(certain), count.max(certain) == total)
    }

    /// Changes a room's list of its newest archived messages. `change` must keep the list sorted.
    pub(super) fn change_newest(
        &mut self,
        key: &str,
        change: impl FnOnce(&Room, &mut Vec<Revision>),
    ) {
        let Some(room) = self.rooms.get(key) else { return };
        let mut revisions = room.newest.to_vec();
        change(room, &mut revisions);
        let newest = Newest::new(&revisions);
        if newest != room.newest {
            self.room_mut(key).newest = newest;
        }
    }

    /// Stops counting an archived message that was deleted.
    pub(super) fn uncount(&mut self, key: &str, revision: Revision) {
        if !planted(Fault::CountIncludesDeleted) {
            self.change_newest(key, |_, list| list.retain(|it| *it != revision));
        }
    }

    /// Forgets which archived messages a room has up to the revision `last`, because a recovery replaces them.
    pub(in crate::directory) fn forget_newest(&mut self, key: &str, last: Revision) {
        self.change_newest(key, |_, list| list.retain(|it| *it > last));
    }

    /// The lists of the rooms after `after`, as a snapshot stores them.
    pub(in crate::directory) fn stored_newest(
        &self,
        after: Option<&RoomKey>,
    ) -> impl Iterator<Item = (RoomKey, Vec<u8>)> + use<'_> {
        let start = after.map_or(Bound::Unbounded, |it| Bound::Excluded(it.history()));
        self.stubbed_rooms(start).filter_map(|room| {
            let bytes = self.rooms[room.history()].newest.0.as_deref()?.to_vec();
            Some((room, bytes))
        })
    }

    /// Restores a list from a snapshot. Returns whether it is valid, and the room's segments cover it.
    pub(in crate::directory) fn restore_newest(&mut self, key: &str, bytes: &[u8]) -> bool {
        let steps: Vec<u64> = postcard::from_bytes(bytes).unwrap_or_default();
        let (segments, mut revisions) = (self.segments(key), Vec::<Revision>::new());
        for step in steps {
            let revision = Revision(revisions.last().map_or(0, |it| it.0).saturating_add(step));
            if step == 0 || segments.covering(revision).is_none() {
                return false;
            }
            revisions.push(revision);
        }
        let is_valid = !revisions.is_empty();
        self.change_newest(key, |_, list| *list = revisions);
        is_valid
    }
}
