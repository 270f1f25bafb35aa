//! A bounded list of recent records in which each user has a share, for `GET /who`.
//!
//! Every connection ends with a record, so recording visits no other user's entries.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::{Mutex, MutexGuard};

use serde_json::Value;

use super::user::User;
use crate::runtime::clock;

pub(crate) struct PerUser<T>(Mutex<Entries<T>>);

pub(crate) trait Record {
    fn user(&self) -> &User;

    /// Whether both have one cause, so that the older is the first to be evicted.
    fn shares_cause(&self, other: &Self) -> bool;

    /// Takes over the count of `earlier` if this record repeats it, and returns whether it does.
    fn absorb(&mut self, _earlier: &Self) -> bool {
        false
    }

    /// Whether erasing `name` deletes this record.
    fn names(&self, name: &str) -> bool {
        self.user().has_name(name)
    }

    fn describe(&self) -> Value;
}

struct Entries<T> {
    last_seq: u64,
    by_seq: BTreeMap<u64, Box<Entry<T>>>,
    /// Each user's sequence numbers, oldest first. No queue is empty.
    by_user: HashMap<Box<str>, VecDeque<u64>>,
}

struct Entry<T> {
    at_ms: u64,
    record: T,
}

impl<T> Default for PerUser<T> {
    fn default() -> Self {
        Self(Mutex::new(Entries { last_seq: 0, by_seq: BTreeMap::new(), by_user: HashMap::new() }))
    }
}

impl<T: Record> PerUser<T> {
    /// Adds a record, unless it has no name by which it could be found.
    pub(crate) fn record(&self, mut record: T) {
        let Some(key) = record.user().key().map(Box::<str>::from) else { return };
        let entries = &mut *self.entries();
        entries.remove_first(&key, |earlier| record.absorb(earlier));
        entries.last_seq += 1;
        entries
            .by_seq
            .insert(entries.last_seq, Box::new(Entry { at_ms: clock::unix_millis(), record }));
        let own = entries.by_user.entry(key).or_default();
        own.push_back(entries.last_seq);
        let evicted = if own.len() > ENTRIES_PER_USER {
            // The reconnects during an outage must not displace the one entry that explains it.
            let record = |seq: &u64| &entries.by_seq[seq].record;
            let repeats = |seq: &&u64| {
                own.iter().any(|later| later > *seq && record(later).shares_cause(record(seq)))
            };
            own.iter().find(repeats).or_else(|| own.front())
        } else {
            entries.by_seq.keys().next().filter(|_| entries.by_seq.len() > ENTRIES)
        };
        if let Some(&seq) = evicted {
            entries.remove(seq);
        }
    }

    /// Visits a user's records until `removes` selects one, and deletes it.
    pub(super) fn remove_first(&self, user: &User, removes: impl FnMut(&mut T) -> bool) {
        if let Some(key) = user.key() {
            self.entries().remove_first(key, removes);
        }
    }

    /// The newest records of the selected users, oldest first, each with `seq` and `at_ms`.
    pub(crate) fn read_where(&self, selects: impl Fn(&User) -> bool) -> Vec<Value> {
        let entries = self.entries();
        let selected =
            entries.by_seq.iter().rev().filter(|(_, entry)| selects(entry.record.user()));
        let mut found = Vec::new();
        for (&seq, entry) in selected.take(LISTED) {
            let mut fields = entry.record.describe();
            fields["seq"] = seq.into();
            fields["at_ms"] = entry.at_ms.into();
            found.push(fields);
        }
        found.reverse();
        found
    }

    /// Deletes the records that name a subject or member.
    pub(crate) fn forget(&self, name: &str) {
        let mut entries = self.entries();
        let named = entries.by_seq.iter().filter(|(_, entry)| entry.record.names(name));
        let named: Vec<_> = named.map(|(seq, _)| *seq).collect();
        for seq in named {
            entries.remove(seq);
        }
    }

    fn entries(&self) -> MutexGuard<'_, Entries<T>> {
        self.0.lock().expect("no holder of the lock panics")
    }
}

impl<T: Record> Entries<T> {
    fn remove_first(&mut self, key: &str, mut removes: impl FnMut(&mut T) -> bool) {
        let mut own = self.by_user.get(key).into_iter().flatten().copied();
        let found = own
            .find(|seq| self.by_seq.get_mut(seq).is_some_and(|entry| removes(&mut entry.record)));
        if let Some(seq) = found {
            self.remove(seq);
        }
    }

    fn remove(&mut self, seq: u64) {
        let entry = self.by_seq.remove(&seq).expect("the caller has found the entry");
        let key = entry.record.user().key().expect("only named users are recorded");
        let own = self.by_user.get_mut(key).expect("every entry is indexed");
        own.retain(|other| *other != seq);
        if own.is_empty() {
            self.by_user.remove(key);
        }
    }
}

const ENTRIES: usize = 10_000;
/// A client that reconnects in a loop replaces only its own entries.
const ENTRIES_PER_USER: usize = 10;
/// The most entries in a report. One member name can belong to many subjects.
const LISTED: usize = 100;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::disconnects::{Disconnect, Disconnects};
    use crate::telemetry::requests::Transport;

    fn record(list: &Disconnects, subject: &str) {
        record_cause(list, subject, "");
    }

    fn record_cause(list: &Disconnects, subject: &str, cause: &'static str) {
        list.record(Disconnect {
            user: User { subject: subject.parse().ok(), member: None },
            arrival: Transport::WebSocket.at([192, 0, 2, 1].into()),
            age_ms: 0,
            code: None,
            cause,
        });
    }

    fn count(list: &Disconnects, name: &str) -> usize {
        list.read_where(|user| user.has_name(name)).len()
    }

    #[test]
    fn a_reconnect_loop_evicts_only_its_own_entries() {
        let list = Disconnects::default();
        record(&list, "ann");
        (0..=ENTRIES).for_each(|_| record(&list, "bob"));
        assert_eq!(count(&list, "ann"), 1);
        assert_eq!(count(&list, "bob"), ENTRIES_PER_USER);
        list.forget("bob");
        assert_eq!(list.entries().by_user.keys().collect::<Vec<_>>(), [&Box::from("ann")]);
    }

    #[test]
    fn a_reconnect_loop_keeps_the_latest_entry_of_another_cause() {
        let list = Disconnects::default();
        (0..2).for_each(|_| record_cause(&list, "ann", "partitioned"));
        (0..ENTRIES_PER_USER).for_each(|_| record(&list, "ann"));
        assert_eq!(list.read_where(|_| true)[0]["seq"], 2);
        assert_eq!(count(&list, "ann"), ENTRIES_PER_USER);
    }

    #[test]
    fn many_users_evict_the_oldest_entry() {
        let list = Disconnects::default();
        (0..=ENTRIES).for_each(|user| record(&list, &user.to_string()));
        assert_eq!(count(&list, "0"), 0);
        assert_eq!(count(&list, "1"), 1);
        assert_eq!(list.entries().by_user.len(), ENTRIES);
    }
}
