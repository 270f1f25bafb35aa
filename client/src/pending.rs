//! The writes of one handle that its local copy does not show yet. Performs no I/O.
//!
//! A write's event can arrive before its response, and only the response has the revision that identifies the event.
//! So the writes of a key are not applied to the local copy, which may include some of them, but to a `base` that
//! includes none.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use rollcall_shared::limits::SAFE_INTEGER;
use rollcall_shared::wire::{StateChange, StateOperation};
use serde_json::Value;

use crate::content::decode;
use crate::entries::Entries;
use crate::{Revision, StateEntry};

#[derive(Clone, Debug, Default)]
pub(crate) struct PendingWrites {
    /// By room and key.
    queues: BTreeMap<(String, String), Queue>,
    last_commit: u64,
}

#[derive(Clone, Debug)]
struct Queue {
    base: Option<Arc<StateEntry>>,
    writes: VecDeque<Write>,
}

#[derive(Clone, Debug)]
struct Write {
    commit: u64,
    /// The change's position in its commit.
    index: usize,
    change: StateChange,
    /// Known once the commit has succeeded.
    revision: Option<Revision>,
}

impl PendingWrites {
    /// Adds the changes of a commit that `entries` will show, each with its index, and returns the commit's number.
    pub(crate) fn add<'a>(
        &mut self,
        entries: &Entries,
        changes: impl Iterator<Item = (usize, &'a StateChange)>,
    ) -> u64 {
        self.last_commit += 1;
        for (index, change) in changes {
            let (room, key) = (change.room.as_str(), change.key.as_str());
            if entries.has_room(room) {
                let new = || Queue { base: entries.get(room, key), writes: VecDeque::new() };
                let queue =
                    self.queues.entry((room.to_owned(), key.to_owned())).or_insert_with(new);
                let (commit, change) = (self.last_commit, change.clone());
                queue.writes.push_back(Write { commit, index, change, revision: None });
            }
        }
        self.last_commit
    }

    /// Records the revisions of a commit. Without any, the commit has failed.
    pub(crate) fn answer(&mut self, commit: u64, revisions: &[Revision]) {
        for queue in self.queues.values_mut() {
            queue.writes.retain_mut(|write| {
                if write.commit == commit {
                    write.revision = revisions.get(write.index).copied();
                }
                write.commit != commit || write.revision.is_some()
            });
        }
    }

    /// Removes the writes up to revision `shown`, and those of lost rooms.
    pub(crate) fn settle(&mut self, entries: &Entries, shown: Revision) {
        self.queues.retain(|(room, key), Queue { base, writes }| {
            while let Some(Write { change, revision: Some(revision), .. }) = writes.front()
                && *revision <= shown
            {
                // The write's exact result also has what others changed before it.
                let exact = entries.get(room, key).filter(|it| it.revision == *revision);
                *base = exact.or_else(|| apply(base.take(), change));
                writes.pop_front();
            }
            !writes.is_empty() && entries.has_room(room)
        });
    }

    /// The keys of a room that have pending writes, sorted.
    pub(crate) fn keys<'a>(&'a self, room: &'a str) -> impl Iterator<Item = &'a str> {
        self.queues.keys().filter(move |(it, _)| it == room).map(|(_, key)| key.as_str())
    }

    /// The entry as it will be after the pending writes.
    pub(crate) fn get(&self, entries: &Entries, room: &str, key: &str) -> Option<Arc<StateEntry>> {
        let confirmed = entries.get(room, key);
        let Some(Queue { base, writes }) = self.queues.get(&(room.to_owned(), key.to_owned()))
        else {
            return confirmed;
        };
        let mut entry = writes.iter().fold(base.clone(), |entry, it| apply(entry, &it.change))?;
        Arc::make_mut(&mut entry).revision = confirmed.map_or(Revision(0), |it| it.revision);
        Some(entry)
    }
}

/// A change that the server will refuse because of the value's type changes nothing.
fn apply(entry: Option<Arc<StateEntry>>, change: &StateChange) -> Option<Arc<StateEntry>> {
    let old = entry.as_deref().map(|it| (&it.value, &it.bytes));
    let (value, bytes) = match (&change.operation, old) {
        (StateOperation::Set(data), _) => decode(data, change.encoding),
        (StateOperation::Delete, _) => return None,
        (StateOperation::Append(text), None) => (text.as_str().into(), None),
        (StateOperation::Append(text), Some((Value::String(old), None))) => {
            (format!("{old}{text}").into(), None)
        }
        (StateOperation::Increment(by), _) => {
            let start = old.map_or(Some(0), |(value, _)| value.as_i64());
            let sum = start.and_then(|it| it.checked_add(*by));
            let Some(sum) = sum.filter(|it| it.unsigned_abs() <= SAFE_INTEGER) else {
                return entry;
            };
            (sum.into(), None)
        }
        _ => return entry,
    };
    Some(Arc::new(StateEntry { key: change.key.to_string(), value, bytes, revision: Revision(0) }))
}
