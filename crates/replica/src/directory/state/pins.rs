//! The rooms that each token subject can keep from being archived, because it has an entry with a lifetime there.
//!
//! Such a room counts toward the subject's share as a whole. Otherwise a few tiny entries in the large rooms of others
//! could keep a budget full. The index is derived from the entries, and is not stored.

use std::collections::BTreeSet;

use imbl::OrdMap;
use rollcall_shared::id::{RoomName, Subject};
use smol_str::SmolStr;

use super::{Entry, RoomStates, resize};
use crate::directory::admission::Pinned;
use crate::directory::archive::STAYS_MS;
use crate::directory::{Rule, Rules, count_visit};

/// The number of entries with a lifetime, by subject, room and [`Entry::pins_from_ms`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Pins(OrdMap<(Subject, SmolStr, u64), usize>);

impl Pins {
    /// Follows the replacement of an entry, given as it was and as it is.
    pub(super) fn replace(&mut self, room: &RoomName, entries: [Option<&Entry>; 2]) {
        let [old, new] = entries.map(|it| it?.subject.as_ref().zip(it?.pins_from_ms()));
        if old == new {
            return;
        }
        if let Some((subject, from_ms)) = old {
            resize(&mut self.0, &(subject.clone(), room.as_str().into(), from_ms), 1, 0);
        }
        if let Some((subject, from_ms)) = new {
            resize(&mut self.0, &(subject.clone(), room.as_str().into(), from_ms), 0, 1);
        }
    }

    /// Whether the subject has an ephemeral entry in the room, so that further lifetimes there pin nothing new.
    pub(super) fn is_lasting(&self, subject: &Subject, room: &RoomName) -> bool {
        self.0.contains_key(&(subject.clone(), room.as_str().into(), 0))
    }

    /// The subject's rooms that a rule's prefix matches, each with the start of its first pin. `docs/` also matches
    /// the room `docs`.
    fn rooms(&self, subject: &Subject, prefix: &str) -> impl Iterator<Item = (&str, u64)> {
        let seek = move |room: SmolStr, from_ms| {
            let start = (subject.clone(), room, from_ms);
            let (key, _) = self.0.range(start..).inspect(count_visit).next()?;
            (key.0 == *subject).then_some(key)
        };
        let own = prefix.strip_suffix('/');
        let own = own.and_then(|room| seek(room.into(), 0).filter(|it| it.1 == room));
        // No pin starts at `u64::MAX`, so this skips the room's other entries.
        let nested =
            std::iter::successors(seek(prefix.into(), 0), move |it| seek(it.1.clone(), u64::MAX));
        let nested = nested.take_while(move |it| it.1.starts_with(prefix));
        own.into_iter().chain(nested).map(|it| (it.1.as_str(), it.2))
    }
}

impl Entry {
    /// The Unix time from which the entry keeps its room in memory; 0 only if it is ephemeral.
    pub(super) fn pins_from_ms(&self) -> Option<u64> {
        if self.owner.is_some() {
            return Some(0);
        }
        self.expires_at_ms.map(|it| it.saturating_sub(STAYS_MS).max(1))
    }
}

impl RoomStates {
    /// What `subject` pins under `rule` at `at_ms`, together with the rooms `added`.
    pub(super) fn pinned(
        &self,
        subject: &Subject,
        added: &[&RoomName],
        rule: &Rule,
        rules: &Rules,
        at_ms: u64,
    ) -> Pinned {
        let prefix = rule.prefix.as_deref().unwrap_or_default();
        let indexed: Vec<_> = self.pins.rooms(subject, prefix).take(MEASURED_ROOMS + 1).collect();
        if indexed.len() > MEASURED_ROOMS {
            let bytes = self.budget_bytes(rule);
            return Pinned { rooms: indexed.len(), bytes, of_others: bytes };
        }
        let rooms = indexed.into_iter().filter(|(_, from_ms)| *from_ms <= at_ms);
        let rooms = rooms.filter_map(|(name, _)| self.rooms.get_key_value(name));
        let rooms: BTreeSet<_> = rooms.map(|it| it.0).chain(added.iter().copied()).collect();
        let mut pinned = Pinned::default();
        for name in rooms.into_iter().filter(|it| rules.of_room(it).prefix == rule.prefix) {
            let bytes = self.room_bytes(name);
            pinned.rooms += 1;
            pinned.bytes += bytes;
            pinned.of_others += bytes.saturating_sub(self.shares.held_in(name, subject));
        }
        pinned
    }
}

/// A subject with lifetimes in more rooms counts as pinning the whole budget, which bounds the work of a commit.
/// Changing it requires a new log format.
const MEASURED_ROOMS: usize = 1024;
