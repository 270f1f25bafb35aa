//! The unsent part of a subscription's snapshot.
//!
//! A snapshot must show the state at one revision, however slowly the client reads it. Keeping that
//! whole state would keep in memory everything that any room has replaced since. A *view* instead
//! moves on to newer states, and saves the old version of each unsent member and entry that
//! changes. Those versions are all that a slow reader keeps alive, and they count against
//! `buffer_bytes`.

use std::borrow::Borrow;
use std::collections::{BTreeMap, HashSet, VecDeque};
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::rc::Rc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::time::{Duration, Instant};

use rollcall_replica::archive::Archived;
use rollcall_replica::command::EntryId;
use rollcall_replica::directory::{KeyPrefixes, StateVersion};
use rollcall_replica::{Change, Database, Event, User};
use rollcall_shared::id::{Revision, RoomName, StateKey, Username};
use rollcall_shared::wire::StateEntry;

use super::user_bytes;
use crate::archive::FetchedObjects;
use crate::runtime::clock;

/// The handle through which a response reads the unsent part of a subscription's snapshot. It may
/// be used on a helper thread that encodes the response.
pub(crate) struct View(Arc<Shared>);

/// The handle through which the shard makes a partly sent snapshot read its remaining items from a
/// newer state, so that the old state can be freed. Unsent items that have changed are saved first,
/// so the client still receives the snapshot's versions.
pub(crate) struct Follower {
    view: Weak<Shared>,
    /// Changes that arrived while a helper thread was reading the view.
    missed: Vec<Rc<Changed>>,
}

/// What has changed between two states, each item with the revision of its last change.
#[derive(Default)]
pub(crate) struct Changed {
    users: BTreeMap<Username, Revision>,
    entries: BTreeMap<RoomName, BTreeMap<StateKey, Revision>>,
    discarded: HashSet<RoomName>,
    /// The size of the edited messages, before and after the edits.
    edited_bytes: usize,
}

/// The users that one section of a snapshot lists.
#[derive(Clone)]
pub(super) enum Members {
    Room(RoomName),
    Prefix(String),
}

struct Shared {
    unsent: Mutex<Unsent>,
    /// The last result of [`Unsent::bytes`].
    bytes: AtomicUsize,
    /// The memory of the archived objects that the snapshot holds, and the time from which that
    /// memory counts against the connection's limit.
    held: OnceLock<(usize, Instant)>,
}

struct Unsent {
    /// The revision of the snapshot.
    revision: Revision,
    /// The state from which the unsent items are read. It is at the snapshot's revision or later.
    database: Arc<Database>,
    members: VecDeque<(Members, Section<Username, User>)>,
    entries: VecDeque<(RoomName, Section<StateKey, StateVersion>)>,
    /// For each room in `entries` whose state was ever erased, the revision of its last erasure.
    erasures: BTreeMap<RoomName, Revision>,
    keys: KeyPrefixes,
    /// The archived objects (room data fetched from storage) that the snapshot includes. When the
    /// snapshot switches to reading from a newer state, their data is made readable through that
    /// state too, if it still refers to them.
    held: Option<FetchedObjects>,
    /// The size of the unsent messages, which the response holds.
    message_bytes: usize,
    /// An upper bound on the bytes of the messages that the replicated state has evicted, deleted
    /// or edited since the snapshot was taken.
    dropped_bytes: usize,
}

/// The progress through one sorted list of a snapshot.
struct Section<K, V> {
    /// The key of the last item sent.
    after: Option<K>,
    /// The unsent items that have changed since the snapshot, as they were then, with their sizes.
    saved: BTreeMap<K, (V, usize)>,
    bytes: usize,
}

impl View {
    pub(super) fn new(database: &Database, members: Vec<Members>, message_bytes: usize) -> Self {
        let unsent = Mutex::new(Unsent {
            revision: database.revision(),
            database: Arc::new(database.clone()),
            members: members.into_iter().map(|members| (members, Section::new())).collect(),
            entries: VecDeque::new(),
            erasures: BTreeMap::new(),
            keys: KeyPrefixes::default(),
            held: None,
            message_bytes,
            dropped_bytes: 0,
        });
        Self(Arc::new(Shared { unsent, bytes: AtomicUsize::new(0), held: OnceLock::new() }))
    }

    /// Adds the state entries of `rooms` that match `keys` to the snapshot, and returns an upper
    /// bound on their size. The rooms must be distinct.
    pub(super) fn add_state(&self, rooms: &[RoomName], keys: &KeyPrefixes) -> usize {
        let mut unsent = self.lock();
        unsent.entries = rooms.iter().map(|room| (room.clone(), Section::new())).collect();
        unsent.keys = keys.clone();

        let messages = unsent.database.messages();
        let erasure = |room: &RoomName| Some((room.clone(), messages.last_state_erasure(room)?));
        unsent.erasures = rooms.iter().filter_map(erasure).collect();

        let state = unsent.database.state();
        let mut budget = if keys.is_all() { 0 } else { MEASURED_ENTRIES };
        let measure = |room: &RoomName| {
            let id = |key: &StateKey| EntryId { room: room.clone(), key: key.clone() };
            let entries = state.versions(room, keys, None).take(budget).inspect(|_| budget -= 1);
            let bytes = entries.map(|(key, version)| version.bytes(&id(key))).sum();
            if budget > 0 { bytes } else { state.room_bytes(room) }
        };
        rooms.iter().map(measure).sum()
    }

    /// Keeps `held`, the data that was fetched from the archive, in memory until the snapshot is
    /// sent. If the snapshot's messages have at most `message_limit` bytes, only the fetched room
    /// state is kept. `database` is the replicated state without the fetched data.
    pub(super) fn hold(&self, mut held: FetchedObjects, database: &Database, message_limit: usize) {
        self.update(|unsent| {
            if unsent.message_bytes <= message_limit {
                let stubs =
                    unsent.entries.iter().filter_map(|(room, _)| database.archived_state(room));
                let state: HashSet<_> = stubs.map(|it| it.id()).collect();
                let before = held.bytes();
                held.retain(|id| state.contains(&id));
                unsent.dropped_bytes += before - held.bytes();
                unsent.database = Arc::new(held.attach_to(database));
            }
            _ = self.0.held.set((held.bytes(), clock::timer_now() + HELD_GRACE));
            unsent.held = Some(held);
        });
    }

    pub(super) fn follower(&self) -> Follower {
        Follower { view: Arc::downgrade(&self.0), missed: Vec::new() }
    }

    /// About how many users are unsent, up to `max`.
    pub(super) fn count_users(&self, max: usize) -> usize {
        let unsent = self.lock();
        let count = |(members, section): &(Members, Section<Username, User>)| {
            let after = section.after.as_ref();
            section.saved.len()
                + match members {
                    Members::Room(room) => unsent.database.members(room, after).take(max).count(),
                    Members::Prefix(prefix) => {
                        unsent.database.visible(prefix, after).take(max).count()
                    }
                }
        };
        let below_max = |sum: usize, it| Some(sum + count(it)).filter(|sum| *sum < max);
        unsent.members.iter().try_fold(0, below_max).unwrap_or(max)
    }

    /// Passes the snapshot's unsent users to the callback `take` until it refuses one. The next
    /// call starts with the refused user. Returns whether no users remain.
    pub(super) fn take_users(&self, mut take: impl FnMut(&Username, &User) -> bool) -> bool {
        self.update(|Unsent { revision, database, members, .. }| {
            let is_old = |it: &(&Username, &User)| {
                database.revision() == *revision || is_older(it.1, *revision)
            };
            while let Some((scope, section)) = members.front_mut() {
                let after = section.after.as_ref();
                let is_complete = match scope {
                    Members::Room(room) => {
                        section.take(database.members(room, after).filter(is_old), &mut take)
                    }
                    Members::Prefix(prefix) => {
                        section.take(database.visible(prefix, after).filter(is_old), &mut take)
                    }
                };
                if !is_complete {
                    return false;
                }
                members.pop_front();
            }
            true
        })
    }

    /// The room whose state entries are sent next, or `None` if there are no more.
    pub(crate) fn room(&self) -> Option<RoomName> {
        self.lock().entries.front().map(|(room, _)| room.clone())
    }

    /// The revision at which the current room's state was last erased, as of the snapshot.
    pub(crate) fn erased(&self) -> Option<Revision> {
        let unsent = self.lock();
        unsent.erasures.get(&unsent.entries.front()?.0).copied()
    }

    /// Passes the current room's remaining state entries to the callback `take` until it refuses
    /// one. The next call starts with the refused entry. Returns whether the room has no entries
    /// left.
    pub(crate) fn take_entries(&self, mut take: impl FnMut(&StateEntry) -> bool) -> bool {
        self.update(|Unsent { revision, database, entries, keys, .. }| {
            let Some((room, section)) = entries.front_mut() else { return true };
            let (room, after) = (room.clone(), section.after.clone());
            let current = database.state().versions(&room, keys, after.as_ref());
            let current = current.filter(|(_, version)| version.revision() <= *revision);
            section.take(current, |key, version| take(&version.to_wire(key)))
                && entries.pop_front().is_some()
        })
    }

    pub(super) fn release_messages(&self, bytes: usize) {
        self.update(|unsent| unsent.message_bytes -= bytes);
    }

    fn update<T>(&self, change: impl FnOnce(&mut Unsent) -> T) -> T {
        let mut unsent = self.lock();
        let result = change(&mut unsent);
        self.0.bytes.store(unsent.bytes(), Ordering::Relaxed);
        result
    }

    fn lock(&self) -> MutexGuard<'_, Unsent> {
        self.0.unsent.lock().expect("no holder of the lock panics")
    }
}

impl Follower {
    /// Whether the snapshot was sent or abandoned.
    pub(crate) fn is_finished(&self) -> bool {
        self.view.strong_count() == 0
    }

    /// The memory that this partly sent snapshot keeps alive beyond the current state. If several
    /// snapshots keep the same old version of an item, each counts it.
    pub(crate) fn bytes(&self) -> usize {
        self.view.upgrade().map_or(0, |view| {
            let overdue = view.held.get().filter(|(_, from)| *from <= clock::timer_now());
            view.bytes.load(Ordering::Relaxed) + overdue.map_or(0, |(bytes, _)| *bytes)
        })
    }

    /// Moves the partly sent snapshot on to the newer state `database`. `changed` must cover all
    /// changes since the previous call, or since the snapshot.
    ///
    /// If a helper thread is reading the snapshot, this does not wait. It remembers the changes,
    /// and the next call makes the move.
    pub(crate) fn advance(&mut self, changed: &Rc<Changed>, database: &Arc<Database>) {
        let Some(view) = self.view.upgrade() else { return };
        self.missed.push(Rc::clone(changed));
        let Ok(mut unsent) = view.unsent.try_lock() else { return };
        for changed in self.missed.drain(..) {
            unsent.save_users(&changed);
            unsent.save_entries(&changed);
            unsent.dropped_bytes += changed.edited_bytes;
        }
        let dropped = dropped_bytes(database).saturating_sub(dropped_bytes(&unsent.database));
        unsent.dropped_bytes += usize::try_from(dropped).unwrap_or_default();
        unsent.save_archived(database);
        let attached = unsent.held.as_ref().map(|held| Arc::new(held.attach_to(database)));
        unsent.database = attached.unwrap_or_else(|| Arc::clone(database));
        view.bytes.store(unsent.bytes(), Ordering::Relaxed);
    }
}

impl Changed {
    /// Records which user, state entry or discarded room `change` affects, or the size of the
    /// message that it modifies. `before` is a replicated state from before the change.
    #[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
    pub(crate) fn add(&mut self, change: &Change, before: &Database) {
        match &change.event {
            Event::Connected(_) | Event::Updated(_) | Event::Disconnected { .. } => {
                self.users.insert(change.username.clone(), change.revision);
            }
            Event::State(event) => {
                let keys = self.entries.entry(event.id.room.clone()).or_default();
                keys.insert(event.id.key.clone(), change.revision);
            }
            Event::Edited(edit) => {
                let old = before.messages().get(edit.edited).map_or(0, |old| old.bytes());
                self.edited_bytes += old + change.memory_bytes();
            }
            Event::Reacted(it) => {
                // A reaction replaces the stored message with a new version, but both versions
                // share the message's payload. So a snapshot that keeps the old version costs only
                // that version's size without the payload.
                let old = before.messages().get(it.reacted);
                self.edited_bytes +=
                    old.map_or(0, |old| old.bytes() - old.message.data.as_str().len());
            }
            Event::Discarded(room) => _ = self.discarded.insert(room.clone()),
            Event::Erased(room) => self.discarded.extend(room.name()),
            Event::Message(_) | Event::Deleted(_) | Event::DirectDeleted(_) | Event::Erasing(_) => {
            }
        }
    }
}

impl Unsent {
    fn bytes(&self) -> usize {
        let members = self.members.iter().map(|(_, section)| section.bytes);
        let entries = self.entries.iter().map(|(_, section)| section.bytes);
        members.chain(entries).sum::<usize>() + self.message_bytes.min(self.dropped_bytes)
    }

    fn save_users(&mut self, changed: &Changed) {
        let Self { revision, database, members, .. } = self;
        for (scope, section) in members.iter_mut().filter(|_| !changed.users.is_empty()) {
            let prefix = match scope {
                Members::Room(room) => [room.as_str(), "/"].concat(),
                Members::Prefix(prefix) => prefix.clone(),
            };
            let is_listed = |name: &Username| match &*scope {
                Members::Room(room) => room.contains(name),
                Members::Prefix(_) => database
                    .reserved_prefix(name.as_str())
                    .is_none_or(|reserved| prefix.starts_with(reserved.as_str())),
            };
            let start = section
                .after
                .as_ref()
                .map_or(Included(prefix.as_str()), |it| Excluded(it.as_str()));
            let names = changed.users.range::<str, _>((start, Unbounded));
            for (name, at) in names.take_while(|(name, _)| name.as_str().starts_with(&prefix)) {
                if *at > database.revision()
                    && is_listed(name)
                    && let Some(user) = database.user(name).filter(|user| is_older(user, *revision))
                {
                    section.save(name, user.clone(), user_bytes(user));
                }
            }
        }
    }

    fn save_entries(&mut self, changed: &Changed) {
        let Self { revision, database, entries, keys: followed, .. } = self;
        for (room, section) in entries {
            if changed.discarded.contains(&*room) {
                section.save_room(database, room, followed, *revision);
            }
            let Some(keys) = changed.entries.get(&*room) else { continue };
            let start = section.after.clone().map_or(Unbounded, Excluded);
            for (key, _) in
                keys.range((start, Unbounded)).filter(|(_, at)| **at > database.revision())
            {
                let id = EntryId { room: room.clone(), key: key.clone() };
                if followed.contains(key)
                    && let Some(old) =
                        database.state().version(&id).filter(|it| it.revision() <= *revision)
                {
                    let bytes = old.bytes(&id);
                    section.save(key, old, bytes);
                }
            }
        }
    }

    /// Saves the unsent entries of each room that is archived in the state `next`, unless the
    /// snapshot holds that room's archived object. Those entries could not be read from `next`.
    fn save_archived(&mut self, next: &Database) {
        let Self { revision, database, entries, keys, held, .. } = self;
        for (room, section) in entries.iter_mut().filter(|_| next.uses_archive()) {
            let is_held = |it: &Archived| held.as_ref().is_some_and(|held| held.contains(it.id()));
            if next.archived_state(room).is_some_and(|it| !is_held(&it)) {
                section.save_room(database, room, keys, *revision);
            }
        }
    }
}

impl Section<StateKey, StateVersion> {
    /// Copies into `saved` the entries of `room` that the snapshot has not sent yet, and that are
    /// unchanged in `database` since the snapshot's `revision`.
    fn save_room(
        &mut self,
        database: &Database,
        room: &RoomName,
        keys: &KeyPrefixes,
        revision: Revision,
    ) {
        let after = self.after.clone();
        for (key, version) in database.state().versions(room, keys, after.as_ref()) {
            if version.revision() <= revision {
                let bytes = version.bytes(&EntryId { room: room.clone(), key: key.clone() });
                self.save(key, version, bytes);
            }
        }
    }
}

impl<K: Ord + Clone, V> Section<K, V> {
    const fn new() -> Self {
        Self { after: None, saved: BTreeMap::new(), bytes: 0 }
    }

    /// Keeps the old version of an unsent item that has changed, so that the snapshot can still
    /// send it. If a version is already saved, that older one stays.
    fn save(&mut self, key: &K, item: V, bytes: usize) {
        if !self.saved.contains_key(key) {
            self.saved.insert(key.clone(), (item, bytes));
            self.bytes += bytes;
        }
    }

    /// Passes the unsent items to the callback `take` in key order, until it refuses one. They come
    /// from the saved old versions of changed items, and from the unchanged items in `current`.
    /// Returns whether all were taken.
    fn take<'a>(
        &mut self,
        current: impl Iterator<Item = (&'a K, impl Borrow<V>)>,
        mut take: impl FnMut(&K, &V) -> bool,
    ) -> bool
    where
        K: 'a,
    {
        let mut current = current.peekable();
        loop {
            let saved = self.saved.keys().next();
            if let Some((key, item)) = current.next_if(|(key, _)| saved.is_none_or(|it| *key < it))
            {
                if !take(key, item.borrow()) {
                    return false;
                }
                self.after = Some(key.clone());
            } else if let Some(first) = self.saved.first_entry() {
                if !take(first.key(), &first.get().0) {
                    return false;
                }
                let (key, (_, bytes)) = first.remove_entry();
                current.next_if(|(it, _)| **it == key);
                (self.after, self.bytes) = (Some(key), self.bytes - bytes);
            } else {
                return true;
            }
        }
    }
}

/// Whether all of a user's devices date from `revision` or earlier.
fn is_older(user: &User, revision: Revision) -> bool {
    user.devices().iter().all(|(_, registration)| registration.revision <= revision)
}

/// The size of all messages that were ever sent and are no longer retained. Evicting a message
/// causes no event, so only a rise of this total shows that one was evicted.
fn dropped_bytes(database: &Database) -> u64 {
    database.messages().total_bytes().saturating_sub(database.messages().bytes() as u64)
}

/// How long the archived objects of an unsent snapshot count only against the archive's memory
/// limits.
///
/// Those limits allow more than one connection's share of `buffer_bytes`, which is safe only if the
/// client reads promptly. After this time, the objects count against the connection too.
const HELD_GRACE: Duration = Duration::from_secs(5);
/// The most entries that are measured one by one to find the size of a snapshot with key prefixes.
/// Measuring blocks the shard, so beyond this number a room counts with the size of its whole
/// state.
const MEASURED_ENTRIES: usize = 4096;
