//! A *hold* pauses the writes to a room's state or messages while the archiver uploads them (rule
//! A10 of docs/internals/archive.md).
//!
//! A write during an upload makes the uploaded copy outdated, so the room stays in memory. Without
//! holds, a client that keeps writing could keep any number of rooms in memory.

use std::collections::BTreeMap;
use std::sync::Arc;

use rollcall_shared::id::RoomName;
use serde::{Deserialize, Serialize};

use super::{Blocked, Key, Kind, Obstacle, RoomKey};
use crate::directory::Database;
use crate::fault::{Fault, planted};
use crate::{Format, clock};

/// The *holds*, which pause the writes to a room while the archiver uploads it. Each has the time
/// at which it times out, in Unix milliseconds.
///
/// The log entry for a message edit carries no timestamp, so applying it cannot check whether a
/// hold has timed out. The command `ExpireRecords` therefore removes timed-out holds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Holds(BTreeMap<Key, u64>);

impl Holds {
    pub(crate) fn contains(&self, room: &RoomKey, kind: Kind) -> bool {
        self.0.contains_key(&Key::new(room.clone(), kind))
    }

    pub(in crate::directory) fn has_state(&self, room: &RoomName) -> bool {
        !self.0.is_empty() && self.contains(&room.into(), Kind::State)
    }

    pub(in crate::directory) fn next_expiry_ms(&self) -> Option<u64> {
        self.0.values().copied().min()
    }
}

impl Database {
    pub(in crate::directory) fn holds(&self) -> &Holds {
        &self.archive.head.holds
    }

    /// Starts a *hold*, which pauses the writes to a room's state or messages during their upload.
    /// Returns `None` if the data cannot be archived or too many holds exist. A hold is never
    /// extended.
    pub(super) fn hold(&mut self, room: &RoomKey, kind: Kind, at_ms: u64) -> Option<()> {
        let is_movable = match kind {
            Kind::State => self.state().movable(&room.name()?).is_some(),
            Kind::Messages => self.messages().has_in_memory(room.history()),
        };
        if !is_movable || !self.rule_of(room).is_archived() || self.holds().0.len() >= HOLDS {
            return None;
        }
        self.holds_mut()
            .entry(Key::new(room.clone(), kind))
            .or_insert_with(|| at_ms.saturating_add(HOLD_MS));
        Some(())
    }

    pub(super) fn end_hold(&mut self, room: &RoomKey, kind: Kind) {
        if self.holds().contains(room, kind) {
            self.holds_mut().remove(&Key::new(room.clone(), kind));
        }
    }

    pub(in crate::directory) fn expire_holds(&mut self, now_ms: u64) {
        if self.has_ended_hold(now_ms) {
            let format = self.format();
            self.holds_mut().retain(|_, until_ms| !has_ended(*until_ms, now_ms, format));
        }
    }

    pub(in crate::directory) fn has_ended_hold(&self, now_ms: u64) -> bool {
        self.holds().0.values().any(|until_ms| has_ended(*until_ms, now_ms, self.format()))
    }

    /// Refuses a write if one of its `rooms` has a hold on this kind of data, that is if writes are
    /// paused while the archiver uploads it.
    pub(super) fn check_holds(
        &self,
        mut rooms: impl Iterator<Item = RoomKey>,
        kind: Kind,
    ) -> Result<(), Blocked> {
        if self.holds().0.is_empty() || planted(Fault::HoldIgnored) {
            return Ok(());
        }
        let held = rooms.find(|room| self.holds().contains(room, kind));
        held.map_or(Ok(()), |room| Err(Blocked { room, by: Obstacle::Held }))
    }

    fn holds_mut(&mut self) -> &mut BTreeMap<Key, u64> {
        &mut Arc::make_mut(&mut self.archive.head).holds.0
    }
}

/// Whether a hold (a pause of a room's writes during an upload) is over.
///
/// A hold that ends implausibly late was dated by a wrong clock. It would block its room until that
/// date, so it ends at once.
fn has_ended(until_ms: u64, now_ms: u64, format: Format) -> bool {
    until_ms <= now_ms || format >= clock::SINCE && until_ms - now_ms > MISDATED_MS
}

/// A hold (a pause of a room's writes) that ends more than this far in the future was dated by a
/// wrong clock. Changing it requires a new log format.
const MISDATED_MS: u64 = 60_000;
/// The longest time for which a room's writes are paused for an upload. Changing it requires a new
/// log format.
const HOLD_MS: u64 = 5000;
/// The most holds (pauses of a room's writes) at once. It allows one for each upload that an
/// archiver runs, and as many that failed uploads have left behind. Changing it requires a new log
/// format.
const HOLDS: usize = 64;
