//! Archived messages. In each timeline, they are older than all messages in memory, so a stub's last revision divides
//! the history: a load lowers it part by part, and readers see the same history throughout.

use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use rollcall_shared::id::{Revision, Username};
use smol_str::SmolStr;

use super::tree::{Date, Dated as _};
use super::{Messages, Room, Scope, StoredMessage};
use crate::directory::archive::{
    Archived, Fill, Kind, Object, REMOVED_AT_ONCE, Rewrite, RoomKey, Span, Stub, Totals,
};
use crate::directory::{ChangeKind, MessageItem, Rule, count_visit};
use crate::fault::{Fault, planted};

/// What is derived from the stubs in the rooms' records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Stubs {
    totals: Totals,
    /// The rooms whose stubs the running change has resized, with their bytes before and after. Otherwise empty.
    resized: Vec<(RoomKey, usize, usize)>,
    loading: OrdSet<RoomKey>,
    /// The fetched objects that a reader added to its clone.
    attached: OrdMap<SmolStr, Arc<Object>>,
}

/// Where a room's state is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::directory) enum StatePlace {
    Memory,
    Archive,
}

impl Room {
    /// The archived public or direct messages.
    pub(in crate::directory) fn span(&self, is_direct: bool) -> Span {
        self.stub.as_ref().map_or_else(Span::default, |it| it.spans[usize::from(is_direct)])
    }
}

impl Messages {
    /// The objects that [`Messages::newest`] needs for the same arguments, those with the newest messages first. The
    /// flag tells whether some were left out, because there are more than 256.
    pub fn archived_for<'f>(
        &self,
        filter: impl Into<Scope<'f>>,
        inbox: Option<&Username>,
        since: Revision,
        most: usize,
        accepts: impl Fn(&StoredMessage) -> bool,
    ) -> (Vec<Archived>, bool) {
        let scope = filter.into();
        if most == 0 || self.archived_after(scope, inbox, since, most).next().is_none() {
            return (Vec::new(), false);
        }
        let in_memory =
            (most < usize::MAX).then(|| self.newest(scope, inbox, since, most, accepts));
        let since =
            in_memory.filter(|it| it.len() == most).map_or(since, |it| it[0].message.revision);
        let mut found: Vec<Archived> = Vec::new();
        for room in self.archived_after(scope, inbox, since, most) {
            let Some(stub) = &room.stub else { continue };
            if found.iter().any(|it| Arc::ptr_eq(&it.stub, stub)) {
                continue;
            }
            // A set of rooms is limited when it is subscribed, and must be complete.
            if found.len() == READ_OBJECTS && !matches!(scope, Scope::Rooms(_)) {
                return (found, true);
            }
            found.push(Archived::new(RoomKey::new(&room.key), Kind::Messages, stub));
        }
        (found, false)
    }

    /// The rooms with an archived message after `since` that a subscription reads: the room of `inbox`, then the
    /// others, newest first, as far as the `most` newest messages reach. A room may be listed twice.
    fn archived_after<'a>(
        &'a self,
        scope: Scope<'a>,
        inbox: Option<&'a Username>,
        since: Revision,
        mut most: usize,
    ) -> impl Iterator<Item = &'a Room> {
        let rooms = self.has_stubs().then(|| {
            let inbox = Scope::Usernames(&[]).named(&self.rooms, inbox);
            let named = scope.named(&self.rooms, None).filter(|it| it.span(false).last > since);
            let mut named: Vec<_> = named.collect();
            named.sort_by_key(|room| std::cmp::Reverse(room.span(false).last));
            let nested = scope.nested(&self.rooms, Date::Archived, since, false);
            // Each has a message at its date, unless a load has made that an upper bound.
            let nested = nested.take_while(move |room| {
                let is_exact = room.stub.as_ref().is_some_and(|it| it.loaded.is_none());
                most.checked_sub(usize::from(is_exact)).map(|rest| most = rest).is_some()
            });
            inbox.filter(move |room| room.span(true).last > since).chain(named).chain(nested)
        });
        rooms.into_iter().flatten()
    }

    /// The rooms of [`Messages::archived_after`] whose objects are not attached, so that a read lacks their messages.
    pub(super) fn unread<'a>(
        &'a self,
        scope: Scope<'a>,
        inbox: Option<&'a Username>,
        since: Revision,
    ) -> impl Iterator<Item = &'a Room> {
        let rooms = self.archived_after(scope, inbox, since, usize::MAX);
        rooms.filter(|room| !self.is_attached(room) && !planted(Fault::ArchivedGapUnreported))
    }

    pub(super) fn is_attached(&self, room: &Room) -> bool {
        self.stubs.attached.contains_key(&room.key)
    }

    pub(in crate::directory) fn attach(&mut self, object: &Arc<Object>) {
        self.stubs.attached.insert(object.key().0.history().into(), Arc::clone(object));
    }

    /// The public or direct messages that only the room's attached object holds, oldest first.
    fn attached(&self, key: &str, is_direct: bool) -> &[Arc<StoredMessage>] {
        let Some(object) = self.stubs.attached.get(key) else { return &[] };
        let items = self.rooms.get(key).map_or(0, |room| room.span(is_direct).items);
        object.timelines[usize::from(is_direct)].get(..items).unwrap_or_default()
    }

    /// The attached public messages of the one room that `scope` selects.
    pub(super) fn attached_page(&self, scope: Scope<'_>) -> &[Arc<StoredMessage>] {
        let object =
            (!self.stubs.attached.is_empty()).then(|| scope.select(&self.stubs.attached).next());
        object.flatten().map_or(&[], |it| self.attached(it.key().0.history(), false))
    }

    /// Adds the attached messages to `found`, the result of [`Messages::newest`] in memory.
    pub(super) fn add_attached(
        &self,
        found: &mut Vec<Arc<StoredMessage>>,
        (scope, inbox): (Scope<'_>, Option<&Username>),
        (since, most): (Revision, usize),
        accepts: impl Fn(&&Arc<StoredMessage>) -> bool,
    ) {
        if self.stubs.attached.is_empty() {
            return;
        }
        let public = scope.select(&self.stubs.attached);
        let public = public.map(|it| self.attached(it.key().0.history(), false));
        let direct = inbox.map(|name| self.attached(super::room_of(name.as_str()), true));
        let mut timelines: Vec<_> = public.chain(direct).collect();
        let mut older = Vec::new();
        let last = |timeline: &[Arc<StoredMessage>]| Some(timeline.last()?.message.revision);
        while older.len() < most
            && let Some(timeline) = timelines.iter_mut().max_by_key(|it| last(it))
            && let Some((stored, rest)) = timeline.split_last()
            && stored.message.revision > since
        {
            older.extend(Some(stored).filter(&accepts).cloned());
            *timeline = rest;
        }
        found.extend(older);
        found.sort_by_key(|stored| stored.message.revision);
        found.drain(..found.len().saturating_sub(most));
    }

    pub(in crate::directory) const fn has_stubs(&self) -> bool {
        self.stubs.totals.objects > 0
    }

    pub(in crate::directory) fn stub(&self, key: &str) -> Option<&Arc<Stub>> {
        self.rooms.get(key)?.stub.as_ref()
    }

    /// The rooms from `start` on that have a stub of either kind.
    pub(in crate::directory) fn stubbed_rooms(
        &self,
        start: Bound<&str>,
    ) -> impl Iterator<Item = RoomKey> + use<'_> {
        self.rooms.iter_from(start, Some(Date::Stubbed)).map(|(key, _)| RoomKey::new(key))
    }

    /// The key of the first room from `start` on that has a public message in memory or a stub of either kind.
    pub(in crate::directory) fn next_history(&self, start: &str) -> Option<SmolStr> {
        let start = Bound::Included(start.max(super::scope::AFTER_SUBJECTS));
        let first = |date| Some(self.rooms.iter_from(start, Some(date)).next()?.0.clone());
        [Date::Message, Date::Stubbed].into_iter().filter_map(first).min()
    }

    pub(in crate::directory) const fn archived_totals(&self) -> &Totals {
        &self.stubs.totals
    }

    pub(in crate::directory) fn has_in_memory(&self, key: &str) -> bool {
        self.rooms.get(key).is_some_and(|room| room.bytes() > 0)
    }

    pub(in crate::directory) fn last_state_change(&self, key: &str) -> Revision {
        self.rooms.get(key).map_or(Revision(0), |room| room.date(Date::Change(ChangeKind::State)))
    }

    pub(in crate::directory) fn loading(&self) -> impl Iterator<Item = &RoomKey> {
        self.stubs.loading.iter()
    }

    /// How full the budget of the rooms under `rule` is.
    pub(in crate::directory) fn fill(&self, rule: &Rule) -> Fill {
        let at = self.index.budget_of(rule);
        let Some(budget) = self.index.budgets.get(at) else { return Fill::default() };
        let keys = self.loading().map(RoomKey::history);
        let keys = keys.filter(|key| self.index.budget_of(self.rules.of_history(key)) == at);
        let reserved: usize = keys.filter_map(|key| Some(self.stub(key)?.bytes())).sum();
        Fill { used: budget.bytes + reserved, limit: budget.limit }
    }

    /// The rooms under `rule` that have messages outside the window, those with the most first, and the newest revision
    /// outside the window. A room may be listed twice.
    pub(in crate::directory) fn outside_window(
        &self,
        rule: &Rule,
    ) -> impl Iterator<Item = (RoomKey, Revision)> + use<'_> {
        self.index.budgets.get(self.index.budget_of(rule)).into_iter().flat_map(|budget| {
            let rooms = budget.ranking.victims().map(|oldest| self.listed(oldest).history_key());
            rooms.map(|key| (RoomKey::new(&key), budget.boundary))
        })
    }

    /// A room's oldest `most` public and direct messages in memory, up to the revision `through`.
    pub(in crate::directory) fn oldest(
        &self,
        key: &str,
        through: Revision,
        most: usize,
    ) -> Vec<&Arc<StoredMessage>> {
        let timelines = self.rooms.get(key).into_iter().flat_map(|it| [it.public(), it.direct()]);
        let revisions = timelines.flat_map(|timeline| {
            timeline.revisions.iter().map(|it| it.0).take_while(|it| *it <= through).take(most)
        });
        let mut revisions: Vec<_> = revisions.collect();
        revisions.sort_unstable();
        revisions.into_iter().take(most).inspect(count_visit).map(|it| self.listed(it)).collect()
    }

    /// The bytes of a room's public and direct messages in memory.
    pub(in crate::directory) fn timeline_bytes(&self, key: &str) -> [usize; 2] {
        self.rooms.get(key).map_or([0; 2], |room| [room.public().bytes, room.direct().bytes])
    }

    /// Applies a rewrite, unless the data that it copied or the previous stub has changed (A2).
    pub(in crate::directory) fn rewrite(&mut self, rewrite: &Rewrite) -> bool {
        let Rewrite { room, previous, through, copied, as_of, limits, evicted, stub } = rewrite;
        let (key, rule) = (room.history(), self.rules.of_history(room.history()));
        let moved = self.oldest(key, *through, REMOVED_AT_ONCE + 1);
        let is_edited = moved.iter().any(|it| it.message.edit_revision > Some(*as_of));
        let is_current = self.stub(key).map(Arc::as_ref) == previous.as_ref()
            && (previous.is_some() || *copied > 0)
            && (rule.is_archived() || *copied == 0)
            && *limits == (rule.message_age_ms, rule.room_message_bytes)
            && moved.len() == *copied
            && (!is_edited || planted(Fault::StaleCopyArchived));
        if !is_current {
            return false;
        }
        let moved: Vec<_> = moved.iter().map(|it| it.message.revision).collect();
        moved.into_iter().for_each(|revision| _ = self.swap(revision, None));
        for (is_direct, range) in [false, true].into_iter().zip(evicted) {
            range
                .iter()
                .for_each(|(first, last)| _ = self.record_loss(key, is_direct, *first, *last));
        }
        self.set_stub(key, stub.clone());
        true
    }

    /// Moves the newest archived messages of a room into memory. `stub` has the load's new progress.
    pub(in crate::directory) fn load(&mut self, key: &str, mut stub: Stub, items: &[MessageItem]) {
        for stored in items.iter().cloned().map(MessageItem::into_stored) {
            let (span, revision) =
                (&mut stub.spans[usize::from(stored.is_direct())], stored.message.revision);
            // The timeline's archived messages may have been evicted since the object was written.
            if revision > span.last || span.items == 0 {
                continue;
            }
            let (bytes, last) =
                (span.bytes.saturating_sub(stored.bytes()), Revision(revision.0 - 1));
            *span = match span.items - 1 {
                0 => Span::default(),
                items => Span { items, bytes, last },
            };
            self.insert_oldest(Arc::new(stored));
        }
        self.set_stub(key, Some(stub));
    }

    /// Evicts a room's archived public or direct messages, as selected.
    pub(in crate::directory) fn evict_archived(&mut self, key: &str, timelines: [bool; 2]) {
        let Some(mut stub) = self.stub(key).map(|it| Stub::clone(it)) else { return };
        let is_due = |at: &usize| timelines[*at] && stub.spans[*at].items > 0;
        let due: Vec<_> = (0..2).filter(is_due).collect();
        for &at in &due {
            let span = std::mem::take(&mut stub.spans[at]);
            self.record_loss(key, at == 1, stub.first, span.last);
        }
        if !due.is_empty() {
            self.set_stub(key, Some(Stub { has_evicted: true, ..stub }));
        }
    }

    /// Sets a room's message stub. One without messages is dropped.
    pub(in crate::directory) fn set_stub(&mut self, key: &str, stub: Option<Stub>) {
        let (stub, room) = (stub.filter(|it| !it.is_empty()), RoomKey::new(key));
        let old = self.stub(key).cloned();
        self.stubs.totals.replace(old.as_deref(), stub.as_ref());
        if stub.as_ref().is_some_and(|it| it.loaded.is_some()) {
            self.stubs.loading.insert(room.clone());
        } else {
            self.stubs.loading.remove(&room);
        }
        let [before, after] = [old.as_deref(), stub.as_ref()].map(|it| it.map_or(0, Stub::bytes));
        self.stubs.resized.push((room, before, after));
        self.update_record(key, |room| room.stub = stub.map(Arc::new));
    }

    /// The stubs that were set since the last call, in order: each room with its archived bytes before and after.
    pub(in crate::directory) fn take_resized_stubs(&mut self) -> Vec<(RoomKey, usize, usize)> {
        std::mem::take(&mut self.stubs.resized)
    }

    /// Notes in a room's record where its state is, if it has any.
    pub(in crate::directory) fn mark_state(&mut self, key: &str, place: Option<StatePlace>) {
        self.update_record(key, |room| {
            room.marks.has_state = place.is_some();
            room.has_state_stub = place == Some(StatePlace::Archive);
        });
    }

    fn update_record(&mut self, key: &str, update: impl FnOnce(&mut Room)) {
        let room = self.room_mut(key);
        update(room);
        if room.is_idle() || room.marks.is_droppable() {
            self.update_idle(key);
        }
    }
}

/// The most objects that one subscription reads.
const READ_OBJECTS: usize = 256;
