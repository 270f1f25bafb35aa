//! The operators' listing of the rooms and subjects that hold the most state.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Bound::Unbounded;

use rollcall_shared::id::Subject;
use rollcall_shared::wire::{StateRoom, StateRooms, StateSubject};

use super::RoomStates;
use crate::directory::Rules;

impl RoomStates {
    /// The `limit` rooms and subjects that hold the most bytes of state. With `subject`, lists only that subject, and
    /// the rooms in which it holds the most. This visits every room.
    #[must_use]
    pub fn largest(&self, limit: usize, subject: Option<&Subject>, rules: &Rules) -> StateRooms {
        let rooms = match subject {
            None => largest(limit, self.rooms.iter().map(|(name, room)| (name, room.bytes))),
            Some(subject) => {
                let held = self.shares.holdings(Unbounded).filter(|(it, _)| it.1 == *subject);
                largest(limit, held.map(|((room, _), bytes)| (room, bytes)))
            }
        };
        let rooms = rooms.into_iter().map(|(Reverse(bytes), name)| {
            let room = self.rooms.get(name).copied().unwrap_or_default();
            let limit = rules.of_room(name).room_state_bytes;
            StateRoom::new(name.clone(), room.entries as u64, room.bytes as u64, limit as u64)
                .subject_bytes(subject.map(|_| bytes as u64))
        });
        let totals = self.shares.totals().filter(|(key, _)| subject.is_none_or(|it| key.0 == *it));
        let subjects = largest(limit, totals).into_iter().map(|(Reverse(bytes), key)| {
            StateSubject::new(key.0.clone(), bytes as u64).prefix(key.1.clone())
        });
        let subjects: Vec<_> = subjects.collect();
        StateRooms::new(rooms.collect(), self.len() as u64, self.bytes as u64)
            .subjects((!subjects.is_empty()).then_some(subjects))
    }
}

/// The `limit` largest items, largest first.
fn largest<T: Ord>(
    limit: usize,
    sizes: impl Iterator<Item = (T, usize)>,
) -> Vec<(Reverse<usize>, T)> {
    let mut largest = BinaryHeap::new();
    for (item, bytes) in sizes {
        largest.push((Reverse(bytes), item));
        if largest.len() > limit {
            largest.pop();
        }
    }
    largest.into_sorted_vec()
}
