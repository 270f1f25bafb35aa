//! Room state: each room's map from keys to JSON values, with its indexes and byte totals.
//!
//! Entries are never evicted. `commit` checks and applies clients' commits, `demand` measures them
//! against the limits, and `expiry` removes entries whose lifetime has ended. All rooms share one
//! persistent map, so a room with a single entry needs no tree of its own.

mod commit;
mod demand;
mod expiry;
mod growth;
mod import;
mod marks;
mod pins;
mod prefixes;
mod shares;
mod stubs;
mod transition;
mod trial;
mod usage;
mod value;
mod version;

use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use rollcall_shared::id::{ClientId, Revision, RoomName, StateKey, Subject, Username};
use rollcall_shared::meta::Data;
use rollcall_shared::wire::{self, Encoding, StateOperation};
use serde::{Deserialize, Serialize};

use super::{Rule, Rules, count_visit};
use crate::Since;
use crate::command::{EntryId, Mutation};
use crate::fault::{Fault, planted};
pub(super) use commit::Failure;
use pins::Pins;
pub use prefixes::KeyPrefixes;
pub(super) use shares::Holding;
use shares::Shares;
pub(crate) use stubs::Movable;
use stubs::Stubs;
pub(super) use transition::Transition;
use value::Value;
pub use version::StateVersion;

/// The key-value state of all rooms. Cloning is cheap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoomStates {
    entries: OrdMap<EntryId, Arc<Entry>>,
    /// The rooms that have state entries and are not archived.
    rooms: OrdMap<RoomName, Room>,
    bytes: usize,
    /// The bytes of room state under each room rule that sets its own `state_bytes` limit, by the
    /// rule's prefix. All other state counts against the top-level limit.
    budgets: OrdMap<String, usize>,
    /// The bytes of each room member's own state entries (keys that start with `<member>/`), by
    /// room and member.
    members: OrdMap<EntryId, usize>,
    shares: Shares,
    /// An index of the ephemeral entries, which are deleted when their session ends. Each *pins*
    /// its room, which means that the room cannot be archived.
    pins: Pins,
    /// An index of the entries that are ephemeral (end with their session) or have a time to live.
    /// It is used only while the log is in format 6, in which both kinds can keep their room from
    /// being archived.
    format6_pins: Pins,
    /// The state entries that have a time to live (`ttl_s`), by room and by their expiry in Unix
    /// milliseconds.
    ttls: OrdSet<(RoomName, u64, StateKey)>,
    /// For each room that is not archived, the earliest expiry among its entries in `ttls`, sorted
    /// by that time.
    by_expiry: OrdSet<(u64, RoomName)>,
    /// The rooms whose state expires when idle (`state_age_s`), by their expiry in Unix
    /// milliseconds.
    by_age: OrdSet<(u64, RoomName)>,
    /// For each session, the state entries that are deleted when it ends (ephemeral entries). An
    /// entry that was written as a room member is listed with the member's name, because it is also
    /// deleted when the session loses that name.
    by_owner: OrdMap<ClientId, OrdSet<(Option<Username>, EntryId)>>,
    /// The change of room rules that is still being applied to the rooms' state, if any.
    pub(super) transition: Option<Arc<Transition>>,
    stubs: Stubs,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Entry {
    value: Value,
    revision: Revision,
    expires_at_ms: Option<u64>,
    owner: Option<Arc<Owner>>,
    /// The token subject whose share of the memory budget for state this entry counts against.
    subject: Option<Subject>,
    /// Whether the entry was last set by the outbox, which relays writes from a PostgreSQL
    /// database. If that database is restored to an earlier state, only such entries may have to be
    /// deleted from the cluster.
    is_marked: bool,
}

/// The session that owns an ephemeral state entry. The entry is deleted when that session ends.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Owner {
    client: ClientId,
    /// The owning session's member name in the state entry's room. The entry is also deleted when
    /// the session loses that name.
    by: Option<Username>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Room {
    entries: usize,
    bytes: usize,
    /// When a client last changed the room's state, in Unix milliseconds.
    changed_at_ms: u64,
    ephemeral: usize,
}

/// A state entry as a snapshot stores it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct StoredEntry {
    value: Data,
    is_bytes: bool,
    pub(super) revision: Revision,
    expires_at_ms: Option<u64>,
    owner: Option<Owner>,
    #[serde(with = "Since::<6>")]
    subject: Option<Subject>,
    #[serde(with = "Since::<10>")]
    is_marked: bool,
}

/// An applied change to a state entry, for subscribers and webhooks.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct StateEvent {
    /// The id of the changed state entry.
    pub id: EntryId,
    /// The operation applied to the state entry.
    pub operation: Mutation,
    /// The name of the room member that made the change, without the `<room>/` prefix.
    pub by: Option<Username>,
    /// Whether the same commit has a further change in this room.
    pub more: bool,
    /// Whether the state entry was deleted because its lifetime ended, and not by a client's write.
    pub is_expiry: bool,
    /// The token subject that made the change. Erasing that user's data uses this field to find the
    /// change in the server's history of recent changes. The field is neither written to disk nor
    /// sent to clients.
    #[serde(skip)]
    pub subject: Option<Subject>,
}

impl RoomStates {
    /// The number of state entries in all rooms that are not archived.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len() - self.stubs.hidden
    }

    /// The size of the state of all rooms that are not archived.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The number of entries in memory that reads do not see, because their room counts as
    /// archived. They are being loaded from the archive, or have been archived and await removal.
    pub(super) const fn hidden(&self) -> usize {
        self.stubs.hidden
    }

    /// Whether no room has a state entry.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The number of rooms that have state entries and are not archived.
    #[must_use]
    pub fn rooms(&self) -> usize {
        self.rooms.len()
    }

    /// The size of a room's state in bytes, as counted against the limit `room_state_bytes`.
    #[must_use]
    pub fn room_bytes(&self, room: &RoomName) -> usize {
        let archived = || self.stub(room.as_str()).map_or(0, |stub| stub.bytes());
        self.rooms.get(room).map_or_else(archived, |room| room.bytes)
    }

    /// The total bytes of state in the rooms under `rule`, which must set its own `state_bytes`
    /// limit.
    #[must_use]
    pub fn budget_bytes(&self, rule: &Rule) -> usize {
        match &rule.prefix {
            Some(prefix) => self.budgets.get(prefix).copied().unwrap_or(0),
            None => self.bytes - self.budgets.values().sum::<usize>(),
        }
    }

    /// A room's entries whose keys start with `prefix` and sort after `after`, in order.
    pub fn entries<'a>(
        &'a self,
        room: &'a RoomName,
        prefix: Option<&'a StateKey>,
        after: Option<&StateKey>,
    ) -> impl Iterator<Item = wire::StateEntry> + use<'a> {
        self.select(room, prefix, after).map(|(id, entry)| entry.to_wire(&id.key))
    }

    /// Like [`RoomStates::entries`], with each entry's lifetime.
    pub(super) fn entries_with_lifetimes<'a>(
        &'a self,
        room: &'a RoomName,
        prefix: Option<&'a StateKey>,
        after: Option<&StateKey>,
    ) -> impl Iterator<Item = wire::StateEntry> + use<'a> {
        self.select(room, prefix, after).map(|(id, entry)| entry.with_lifetime(&id.key))
    }

    /// The first `limit` keys that [`RoomStates::entries`] would list for a room, without their
    /// values.
    #[must_use]
    pub fn keys(
        &self,
        room: &RoomName,
        prefix: Option<&StateKey>,
        after: Option<&StateKey>,
        limit: usize,
    ) -> Vec<StateKey> {
        self.select(room, prefix, after).take(limit).map(|(id, _)| id.key.clone()).collect()
    }

    fn select<'a>(
        &'a self,
        room: &'a RoomName,
        prefix: Option<&'a StateKey>,
        after: Option<&StateKey>,
    ) -> impl Iterator<Item = (&'a EntryId, &'a Arc<Entry>)> + use<'a> {
        let id = |key: &StateKey| EntryId { room: room.clone(), key: key.clone() };
        let start = match (prefix, after) {
            (_, Some(key)) if after >= prefix => Excluded(id(key)),
            (Some(key), _) => Included(id(key)),
            _ => Included(EntryId::first_of(room)),
        };
        let prefix = prefix.map_or("", StateKey::as_str);
        let attached = self.attached(room, &start);
        let in_memory = (!self.is_archived(room)).then(|| self.entries.range((start, Unbounded)));
        let entries = attached.chain(in_memory.into_iter().flatten()).inspect(count_visit);
        entries.take_while(move |(id, _)| id.room == *room && id.key.as_str().starts_with(prefix))
    }

    /// The ids of a room's entries in memory, including those that reads do not see because the
    /// room is being archived or loaded.
    fn ids<'a>(&'a self, room: &'a RoomName) -> impl Iterator<Item = &'a EntryId> {
        let ids = self.entries.range(EntryId::first_of(room)..).map(|(id, _)| id);
        ids.take_while(move |id| id.room == *room)
    }

    /// The entry of a room that expires first, with its time.
    fn first_ttl(&self, room: &RoomName) -> Option<&(RoomName, u64, StateKey)> {
        let EntryId { room, key } = EntryId::first_of(room);
        let first = (room, 0, key);
        self.ttls.get_next(&first).filter(|it| it.0 == first.0)
    }

    fn first_ttl_ms(&self, room: &RoomName) -> Option<u64> {
        self.first_ttl(room).map(|it| it.1)
    }

    /// Whether room state still needs `Trim`, the log command that does cleanup in bounded steps.
    /// It applies changed room rules to rooms, and removes from memory the entries that reads no
    /// longer see, such as those of a room that was just archived.
    pub(super) fn is_trim_behind(&self) -> bool {
        self.transition.is_some() || self.next_leaving().is_some()
    }

    /// Whether any state entry has a limited lifetime, and so can disappear without a client's
    /// write.
    pub(crate) fn has_lifetimes(&self) -> bool {
        !(self.by_expiry.is_empty() && self.by_age.is_empty() && self.by_owner.is_empty())
    }

    /// Inserts, replaces or removes a state entry. `at_ms` is the time of a client's change, or 0
    /// for any other change.
    fn put(&mut self, id: &EntryId, new: Option<Arc<Entry>>, at_ms: u64, rules: &Rules) {
        let old = self.replace(id, new.as_ref(), at_ms, rules);
        let [old, new] = [old.as_deref(), new.as_deref()]
            .map(|entry| Some((entry?.subject.as_ref()?, entry_bytes(id, entry))));
        if old == new {
            return;
        }
        let rules = self.rules_of(&id.room, rules).clone();
        let mut resize = |subject: &Subject, before, after| {
            let holding = (id.room.clone(), subject.clone());
            self.shares.resize(&holding, rules.of_room(&id.room), before, after);
        };
        if let Some((subject, bytes)) = new {
            resize(subject, 0, bytes);
        }
        if let Some((subject, bytes)) = old {
            resize(subject, bytes, 0);
        }
    }

    /// Inserts, replaces or removes a state entry, and returns the previous one. Unlike
    /// [`RoomStates::put`], it does not update the count of bytes that each token subject holds.
    fn replace(
        &mut self,
        id: &EntryId,
        new: Option<&Arc<Entry>>,
        at_ms: u64,
        rules: &Rules,
    ) -> Option<Arc<Entry>> {
        let has_ttls = !self.ttls.is_empty() || new.is_some_and(|it| it.expires_at_ms.is_some());
        let first_ttl_ms = |this: &Self| has_ttls.then(|| this.first_ttl_ms(&id.room)).flatten();
        let (first_before, previous) = (first_ttl_ms(self), self.swap(id, new));
        let first_after = first_ttl_ms(self);
        reindex(&mut self.by_expiry, &id.room, first_before, first_after);
        let (old, new) = (previous.as_deref(), new.map(Arc::as_ref));
        self.change_owner(id, old.and_then(Entry::owner), new.and_then(Entry::owner));
        let (before, after) = (entry_bytes(id, old), entry_bytes(id, new));
        let rules = self.rules_of(&id.room, rules).clone();
        let rule = rules.of_room(&id.room);
        if before != after {
            self.bytes = self.bytes + after - before;
            self.resize_budget(rule, before, after);
        }
        let ephemeral = |entry: Option<&Entry>| usize::from(entry.and_then(Entry::owner).is_some());
        self.update_room(&id.room, rule, |room| {
            room.entries = room.entries + usize::from(new.is_some()) - usize::from(old.is_some());
            room.bytes = room.bytes + after - before;
            room.changed_at_ms = room.changed_at_ms.max(at_ms);
            room.ephemeral = room.ephemeral + ephemeral(new) - ephemeral(old);
        });
        previous
    }

    /// Inserts, replaces or removes an entry, without updating the byte totals of its room and
    /// budget.
    ///
    /// Some entries are in memory although their room counts as archived, such as during a load.
    /// This updates only the indexes that include those entries too: `pins`, `format6_pins`, `ttls`
    /// and `members`.
    fn swap(&mut self, id: &EntryId, new: Option<&Arc<Entry>>) -> Option<Arc<Entry>> {
        let previous = match new {
            Some(entry) => self.entries.insert(id.clone(), Arc::clone(entry)),
            None => self.entries.remove(id),
        };
        let entries = [previous.as_deref(), new.map(Arc::as_ref)];
        self.pins.replace(&id.room, entries.map(|it| it.filter(|it| it.owner.is_some())));
        self.format6_pins.replace(&id.room, entries);
        let [old, new] = entries.map(|entry| entry?.expires_at_ms);
        if old != new {
            let ttl = |at_ms| (id.room.clone(), at_ms, id.key.clone());
            old.into_iter().for_each(|at_ms| _ = self.ttls.remove(&ttl(at_ms)));
            self.ttls.extend(new.map(ttl));
        }
        let [before, after] = entries.map(|entry| entry_bytes(id, entry));
        if before != after
            && let Some(member) = member_of(id)
        {
            resize(&mut self.members, &member, before, after);
        }
        previous
    }

    fn update_room(&mut self, name: &RoomName, rule: &Rule, update: impl FnOnce(&mut Room)) {
        let room = self.rooms.entry(name.clone()).or_default();
        let before = room.expiry_ms(rule);
        update(room);
        reindex(&mut self.by_age, name, before, room.expiry_ms(rule));
        if room.entries == 0 {
            self.rooms.remove(name);
        }
    }

    fn resize_budget(&mut self, rule: &Rule, before: usize, after: usize) {
        if let Some(prefix) = own_budget(rule) {
            resize(&mut self.budgets, prefix, before, after);
        }
    }

    fn change_owner(&mut self, id: &EntryId, old: Option<&Owner>, new: Option<&Owner>) {
        if old == new {
            return;
        }
        if let Some(Owner { client, by }) = old
            && let Some(owned) = self.by_owner.get_mut(client)
        {
            owned.remove(&(by.clone(), id.clone()));
            if owned.is_empty() {
                self.by_owner.remove(client);
            }
        }
        if let Some(Owner { client, by }) = new {
            self.by_owner.entry(client.clone()).or_default().insert((by.clone(), id.clone()));
        }
    }

    /// The state entries from `start` on, for a snapshot.
    pub(super) fn stored_entries(
        &self,
        start: Bound<&EntryId>,
    ) -> impl Iterator<Item = (EntryId, StoredEntry)> {
        let entries = self.entries.range((start.cloned(), Unbounded));
        entries.map(|(id, entry)| (id.clone(), entry.to_stored()))
    }

    /// A room's entries in their stored form, for uploading to the archive.
    pub(super) fn stored_room(&self, room: &RoomName) -> Vec<(StateKey, StoredEntry)> {
        self.select(room, None, None).map(|(id, it)| (id.key.clone(), it.to_stored())).collect()
    }

    /// How many bytes of state each token subject holds in each room, from `start` on, for a
    /// snapshot.
    pub(super) fn stored_holdings(
        &self,
        start: Bound<&Holding>,
    ) -> impl Iterator<Item = (Holding, usize)> {
        self.shares.holdings(start).map(|(holding, bytes)| (holding.clone(), bytes))
    }

    /// The rooms from `start` on with the time of their last change, for a snapshot.
    pub(super) fn stored_rooms(
        &self,
        start: Bound<&RoomName>,
    ) -> impl Iterator<Item = (RoomName, u64)> {
        let rooms = self.rooms.range((start.cloned(), Unbounded));
        rooms.map(|(name, room)| (name.clone(), room.changed_at_ms))
    }

    pub(super) fn restore_entry(&mut self, id: &EntryId, stored: StoredEntry, rules: &Rules) {
        let mut entry = Entry::from_stored(stored, self.entries.get_max().map(|it| &*it.1));
        entry.expires_at_ms.take_if(|_| planted(Fault::TtlLostInSnapshot));
        self.replace(id, Some(&Arc::new(entry)), 0, rules);
    }

    pub(super) fn restore_holding(&mut self, holding: &Holding, bytes: usize, rules: &Rules) {
        let rules = self.rules_of(&holding.0, rules).clone();
        self.shares.resize(holding, rules.of_room(&holding.0), 0, bytes);
    }

    /// Restores the time of a room's last state change from a snapshot. The room's entries must be
    /// restored first.
    pub(super) fn restore_room(&mut self, name: &RoomName, changed_at_ms: u64, rules: &Rules) {
        let rules = self.rules_of(name, rules).clone();
        self.update_room(name, rules.of_room(name), |room| room.changed_at_ms = changed_at_ms);
    }
}

impl Entry {
    fn owner(&self) -> Option<&Owner> {
        self.owner.as_deref()
    }

    fn to_stored(&self) -> StoredEntry {
        StoredEntry {
            value: self.value.to_data(),
            is_bytes: self.value.is_bytes(),
            revision: self.revision,
            expires_at_ms: self.expires_at_ms,
            owner: self.owner().cloned(),
            subject: self.subject.clone(),
            is_marked: self.is_marked,
        }
    }

    /// Creates an entry from its stored form. If the adjacent entry `neighbor` has the same token
    /// subject, as is usual, the new entry shares that subject's string instead of keeping a copy.
    /// Entries shared it in the same way before they were stored.
    fn from_stored(stored: StoredEntry, neighbor: Option<&Self>) -> Self {
        let StoredEntry { value, is_bytes, revision, expires_at_ms, owner, subject, is_marked } =
            stored;
        let (value, owner) = (Value::new(value, is_bytes), owner.map(Arc::new));
        let neighbor = neighbor.and_then(|entry| entry.subject.as_ref());
        let subject = neighbor.filter(|it| subject.as_ref() == Some(it)).cloned().or(subject);
        Self { value, revision, expires_at_ms, owner, subject, is_marked }
    }
}

impl Room {
    fn expiry_ms(&self, rule: &Rule) -> Option<u64> {
        Some(self.changed_at_ms.saturating_add(rule.state_age_ms.filter(|_| self.entries > 0)?))
    }
}

impl StoredEntry {
    /// If the server's current state `own` has an equal value for the entry `id`, reuses that
    /// allocation, so that receiving a snapshot does not hold the value twice.
    pub(super) fn share_value(&mut self, id: &EntryId, own: &RoomStates) {
        self.share(own.entries.get(id).map(|entry| entry.value.to_data()));
    }

    /// If an undelivered webhook event carries the same value, reuses that allocation instead of
    /// keeping a second copy.
    pub(super) fn share_queued_value(&mut self, webhooks: &super::webhooks::Webhooks) {
        self.share(webhooks.queued_value(self.revision).cloned());
    }

    fn share(&mut self, other: Option<Data>) {
        if let Some(value) = other.filter(|value| value.as_str() == self.value.as_str()) {
            self.value = value;
        }
    }

    pub(super) const fn expires_at_ms(&self) -> Option<u64> {
        self.expires_at_ms
    }

    pub(super) const fn subject(&self) -> Option<&Subject> {
        self.subject.as_ref()
    }

    /// This entry without its token subject, so that it counts toward no user's share of the state
    /// budget.
    pub(super) fn without_subject(self) -> Self {
        Self { subject: None, ..self }
    }

    /// The client id of the session that owns this state entry, if the entry is ephemeral.
    pub(super) fn client(&self) -> Option<&ClientId> {
        self.owner.as_ref().map(|owner| &owner.client)
    }
}

impl StateEvent {
    /// The state change's payload that subscribers and webhooks receive.
    #[must_use]
    pub fn to_wire(&self, revision: Revision) -> wire::StateChanged {
        let (operation, is_bytes) = match &self.operation {
            Mutation::Set { value, is_bytes, .. } => {
                (StateOperation::Set(value.clone()), *is_bytes)
            }
            Mutation::Append { text, .. } => (StateOperation::Append(text.to_string()), false),
            Mutation::Delete => (StateOperation::Delete, false),
            Mutation::Increment(by) => (StateOperation::Increment(*by), false),
        };
        wire::StateChanged::new(self.id.room.clone(), self.id.key.clone(), operation, revision)
            .encoding(is_bytes.then_some(Encoding::Base64))
            .by(self.by.clone())
            .more(self.more.then_some(true))
    }

    /// The size of the event's key, value and member name. This size decides which undelivered
    /// webhook events are evicted. All servers must evict the same ones, so it must not depend on
    /// the build.
    pub(super) fn bytes(&self) -> usize {
        let by = self.by.as_ref().map_or(0, |by| by.as_str().len());
        self.id.key.as_str().len() + self.operation.bytes() + by
    }
}

/// The size in bytes that a state entry counts against the limits, or 0 if the entry is absent.
fn entry_bytes(id: &EntryId, entry: Option<&Entry>) -> usize {
    entry.map_or(0, |entry| ENTRY_BYTES + id.key.as_str().len() + entry.value.json_bytes())
}

/// For a state key that starts with `<member>/`, the room and the member whose quota the entry
/// counts against.
fn member_of(id: &EntryId) -> Option<EntryId> {
    Some(EntryId { room: id.room.clone(), key: StateKey::new(id.key_owner()?).ok()? })
}

/// The prefix of a room rule that sets its own `state_bytes` limit, or `None` if the top-level
/// limit applies.
fn own_budget(rule: &Rule) -> Option<&String> {
    rule.state_bytes.and(rule.prefix.as_ref())
}

/// Updates a byte total in a map, by subtracting `before` and adding `after`. A total of 0 is not
/// stored.
fn resize<K: Ord + Clone>(totals: &mut OrdMap<K, usize>, key: &K, before: usize, after: usize) {
    match totals.get_mut(key) {
        Some(total) if *total + after > before => *total = *total + after - before,
        Some(_) => _ = totals.remove(key),
        None if after > 0 => _ = totals.insert(key.clone(), after),
        None => {}
    }
}

/// Moves `key` from one time to another in an expiry index.
fn reindex<K: Ord + Clone>(
    index: &mut OrdSet<(u64, K)>,
    key: &K,
    old: Option<u64>,
    new: Option<u64>,
) {
    if old == new {
        return;
    }
    if let Some(at_ms) = old {
        index.remove(&(at_ms, key.clone()));
    }
    if let Some(at_ms) = new {
        index.insert((at_ms, key.clone()));
    }
}

/// The fixed overhead in bytes that each state entry counts against the limits, besides its key and
/// value. It decides which writes are refused, so changing it requires a new log format.
const ENTRY_BYTES: usize = 320;
