//! Stores messages and evicts them by size and age.
//!
//! With room rules, retention is *fair*. When a budget is full, its newest messages, up to half of
//! the limit, are exempt from eviction. Among the older messages, the room with the most bytes
//! loses one. Until a leader has written room rules to the replicated log, the oldest message of
//! any room is evicted, as in releases without room rules.

use std::ops::Bound;
use std::sync::Arc;

use rollcall_shared::id::Revision;
use serde::{Deserialize, Serialize};

use super::index::{Taken, Update};
use super::records::Floors;
use super::{FIXED_BYTES, MessageBounds, Messages, StoredMessage};
use crate::command::Command;
use crate::directory::Rules;
use crate::directory::timeline::Timeline::{Direct, Public};
use crate::directory::timeline::{Ranges, RevisionRange};
use crate::fault::{Fault, planted};
use crate::{Format, clock};

/// The message retention data in a snapshot, besides the messages and the per-room records. It
/// includes the room rules. The field order is part of the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Retention {
    rules: Rules,
    floors: Floors,
    /// The revision of the oldest message to which the current room rules have not been applied
    /// yet.
    unsorted_from: Option<Revision>,
}

/// The limits that a new message counts against.
pub(crate) struct Inserted {
    /// The bytes that count against the limit of the message's room, including the new message.
    room_bytes: usize,
    /// The index of the memory budget that the message counts against, or `None` if it has not been
    /// assigned to one.
    budget: Option<usize>,
}

impl Messages {
    /// Adds a new message's size to the total bytes sent, and retains the message unless it is
    /// transient. The message must have the highest revision so far.
    pub(crate) fn push(&mut self, stored: Arc<StoredMessage>) {
        self.total_bytes += stored.bytes() as u64;
        if stored.transient {
            return;
        }
        let is_sorted = self.index.unsorted.is_empty();
        let Inserted { room_bytes, budget } = self.insert(&stored, is_sorted);
        if !self.is_fair {
            if room_bytes > self.bounds.room_limit() {
                self.trim_whole_room(&stored.history_key());
            }
            self.trim_oldest();
        } else if !self.can_retain(&stored) {
            self.evict(stored.message.revision);
        } else if is_sorted {
            self.make_space(&stored, stored.bytes(), room_bytes, budget);
        } else {
            // The room rules have changed, and the retained messages are still being sorted into
            // the retention queues of the new rules. No limit applies to a message until it is
            // sorted, so sort messages faster than new ones arrive.
            self.sort(2 * stored.bytes().div_ceil(FIXED_BYTES));
        }
    }

    /// Replaces the retained message that has the same revision, room and recipient. Growth may
    /// evict other messages.
    pub fn replace(&mut self, stored: Arc<StoredMessage>) {
        let revision = stored.message.revision;
        let Some(before) = self.index.get(revision).map(|old| old.bytes()) else {
            return self.replace_archived(stored);
        };
        let Taken { budget, .. } =
            self.swap(revision, Some(Arc::clone(&stored))).expect("the message exists");
        if self.is_fair && !self.can_retain(&stored) {
            self.evict(revision);
        } else if self.is_fair {
            let room = &self.rooms[&*stored.history_key()];
            let room_bytes = room.resident(stored.timeline()).bytes;
            self.make_space(&stored, stored.bytes().saturating_sub(before), room_bytes, budget);
        }
    }

    /// Replaces an archived message by updating its *patch*, the copy in memory that overrides the
    /// archived one. If the message has grown, the archiver enforces the room's limit later.
    fn replace_archived(&mut self, stored: Arc<StoredMessage>) {
        let revision = stored.message.revision;
        let key = stored.history_key().into_owned();
        let fits = self.can_retain(&stored);
        let changed = stored.last_change().unwrap_or(revision);
        if self.change_patch(&key, revision.into(), fits.then_some(stored), changed).is_some()
            && !fits
        {
            self.record_losses(&key, Ranges::only(Public, Some(RevisionRange::single(revision))));
        }
    }

    /// Whether the message `stored` by itself fits its room's byte limit and the shared byte limit.
    /// If not, evicting other messages for it is pointless.
    pub(in crate::directory) fn can_retain(&self, stored: &StoredMessage) -> bool {
        let rule = self.rules.of_history(&stored.history_key());
        stored.bytes() <= self.rules.largest_retained(rule).0
    }

    /// Deletes a message that is in memory, or an archived one that has been copied into memory, at
    /// the revision `deletion`. Unlike an eviction, a deletion is not reported as a gap in the
    /// history.
    pub(crate) fn delete(&mut self, stored: &StoredMessage, deletion: Revision) {
        let key = stored.history_key();
        if self.swap(stored.message.revision, None).is_none() {
            self.change_patch(&key, stored.id(), None, deletion);
            return;
        }
        // Record the deletion of a direct message. The archiver may be uploading a copy of the
        // message, and that upload must be refused, or the message would come back. The deletion
        // event for subscribers cannot serve as this record, because no such event exists for a
        // room without a valid name.
        if stored.timeline() == Direct {
            self.record_direct_deletion(&key, deletion);
        }
        self.update_idle(&key);
    }

    /// Evicts the earlier messages of the room of `stored`, as for a Pusher cache channel, which
    /// keeps only its last message. This happens even if `stored` itself was too large to retain.
    pub(crate) fn keep_only(&mut self, stored: &StoredMessage) {
        for _ in 0..TRIMMED_AT_ONCE {
            let Some(oldest) = self.oldest_except(stored, stored.message.revision) else { return };
            self.evict(oldest);
        }
    }

    /// Switches to `rules` and takes the first step of applying them to the retained messages.
    pub(crate) fn set_rules(&mut self, rules: Rules) {
        let is_different = self.index.budgets.is_empty() || !self.rules.retains_like(&rules);
        self.bounds = rules.top().message_bounds();
        self.rules = rules;
        if is_different {
            self.index.reset(&self.rules);
            self.count_patches();
        }
        self.trim(0, Format::NEWEST);
    }

    /// Takes one bounded step in evicting the messages that exceed the room rules' size and age
    /// limits at `now_ms`, in Unix milliseconds.
    pub(crate) fn trim(&mut self, now_ms: u64, format: Format) {
        if let Some(key) = self.erasing.get_min().cloned() {
            self.remove_hidden(&key);
        }
        for _ in 0..self.sort(TRIMMED_AT_ONCE) {
            let expired = self.expired_in(format, now_ms);
            let Some(revision) = expired.or_else(|| self.excess()) else { return };
            debug_assert!(
                self.is_beyond_limit(revision, now_ms),
                "a message goes before its limit"
            );
            self.evict(revision);
        }
    }

    /// Whether message eviction has a backlog at `now_ms`, so that [`Command::Trim`] steps should
    /// follow each other quickly.
    pub(crate) fn is_trim_behind(&self, now_ms: u64) -> bool {
        self.is_applying_rules()
            || !self.erasing.is_empty()
            || self.excess().is_some()
            || self.expired(now_ms.saturating_sub(OVERDUE_MS)).is_some()
    }

    /// Whether the retained messages are still being sorted into the budgets of changed room rules.
    /// The budgets' totals are incomplete until that ends.
    pub(crate) const fn is_applying_rules(&self) -> bool {
        !self.index.unsorted.is_empty()
    }

    /// When the next message exceeds its age limit, in Unix milliseconds.
    pub(crate) fn next_expiry_ms(&self) -> Option<u64> {
        let expiries = self.index.queues.iter().filter_map(|queue| {
            let age_ms = if self.is_fair { queue.age_ms } else { self.bounds.age_ms };
            Some(queue.messages.first()?.1.stored_at_ms().saturating_add(age_ms))
        });
        expiries.min()
    }

    /// The log command, if one is needed, that evicts the messages due at `date_ms`. While the log
    /// has no room rules, it may instead set the retention limits to `bounds`.
    pub(crate) fn retention_command(
        &self,
        mut bounds: MessageBounds,
        date_ms: Option<u64>,
    ) -> Option<Command> {
        if self.is_fair {
            let now_ms = date_ms.unwrap_or(0);
            let is_due = self.is_trim_behind(now_ms) || self.expired(now_ms).is_some();
            return is_due.then_some(Command::Trim(now_ms));
        }
        bounds.room_bytes.take_if(|bytes| *bytes == MessageBounds::ROOM_BYTES);
        if self.bounds != bounds {
            return Some(Command::SetMessageRetention(bounds));
        }
        let before = date_ms?.saturating_sub(bounds.age_ms);
        (self.oldest_ms()? < before).then_some(Command::EvictMessages(before))
    }

    /// Sets the global message retention limits and evicts what exceeds them. Does nothing once the
    /// log has room rules.
    pub(crate) fn set_bounds(&mut self, bounds: MessageBounds) {
        if self.is_fair {
            return;
        }
        self.bounds = bounds;
        for (key, _) in self.rooms.clone().iter_from(Bound::Unbounded, None) {
            self.trim_whole_room(key);
        }
        self.trim_oldest();
    }

    /// Evicts the messages sent before `time_ms`, in Unix milliseconds. Does nothing once the log
    /// has room rules.
    pub(crate) fn evict_before(&mut self, time_ms: u64) {
        while !self.is_fair && self.oldest_ms().is_some_and(|oldest| oldest < time_ms) {
            self.evict_oldest();
        }
    }

    /// The retention data that a snapshot stores ahead of its messages, including the room rules.
    /// Returns `None` if no leader has written room rules to the replicated log yet.
    pub(crate) fn retention(&self) -> Option<Retention> {
        let unsorted_from = self.index.unsorted.oldest().map(|stored| stored.message.revision);
        let retention = Retention { rules: self.rules.clone(), floors: self.floors, unsorted_from };
        self.is_fair.then_some(retention)
    }

    /// Restores the retention settings and counters from a snapshot's header into an empty message
    /// history. Returns the revision from which the room rules have yet to be applied to messages.
    pub(crate) fn restore_head(
        &mut self,
        bounds: MessageBounds,
        evicted: Revision,
        total_bytes: u64,
        retention: Option<Retention>,
    ) -> Option<Revision> {
        self.bounds = bounds;
        self.total_bytes = total_bytes;
        self.eviction_floor = evicted;
        self.last_lost = evicted;
        let Retention { rules, floors, unsorted_from } = retention?;
        self.is_fair = true;
        self.floors = floors;
        self.last_lost = evicted.max(floors.dropped());
        self.last_erased = floors.dropped();
        self.set_rules(rules);
        unsorted_from
    }

    /// Adds the newest message without evicting any.
    pub(crate) fn insert(&mut self, stored: &Arc<StoredMessage>, is_sorted: bool) -> Inserted {
        let key = stored.history_key();
        let bytes = stored.bytes();
        let is_fair = self.is_fair;
        // Look the room up directly, and call `room_mut`, which creates a missing room, only if
        // that fails. `room_mut` would search the map twice for a room that exists.
        let room = match self.rooms.get_mut(&key) {
            Some(room) => Arc::make_mut(room),
            None => self.room_mut(&key),
        };
        let timeline = room.resident_mut(stored.timeline());
        timeline.revisions.insert(stored.message.revision, ());
        timeline.bytes += bytes;
        let room_bytes = if is_fair { timeline.bytes } else { room.bytes() };
        let is_hidden = stored.message.revision < room.erased();
        if room.marks.is_droppable() {
            self.update_idle(&key);
        }
        // The messages of an erased room are hidden at once, and removed in steps. A snapshot can
        // contain some that were not removed yet. When it is loaded, their removal must continue.
        if is_hidden {
            self.erasing.insert((*key).into());
        }
        self.len += 1;
        self.bytes += bytes;
        if !is_sorted {
            self.index.unsorted.push(Arc::clone(stored));
            return Inserted { room_bytes, budget: None };
        }
        Inserted { room_bytes, budget: self.enqueue(stored) }
    }

    /// Adds a message that is older than all others in memory among its room's public or direct
    /// messages, without evicting any.
    pub(super) fn insert_oldest(&mut self, stored: Arc<StoredMessage>) {
        let key = stored.history_key();
        let revision = stored.message.revision;
        let bytes = stored.bytes();
        let timeline = self.room_mut(&key).resident_mut(stored.timeline());
        let oldest = timeline.oldest().unwrap_or(revision);
        timeline.revisions.insert(revision, ());
        timeline.bytes += bytes;
        self.len += 1;
        self.bytes += bytes;
        if self.index.unsorted.oldest().is_some_and(|unsorted| unsorted.message.revision < revision)
        {
            return self.index.unsorted.push(stored);
        }
        let rule = self.rules.of_history(&key);
        let budget = self.index.insert(stored, rule, oldest);
        self.balance(budget, false);
    }

    fn enqueue(&mut self, stored: &Arc<StoredMessage>) -> Option<usize> {
        let rule = self.rules.of_history(&stored.history_key());
        let budget = self.index.push(Arc::clone(stored), rule)?;
        self.balance(budget, false);
        Some(budget)
    }

    /// Evicts messages after the message `stored` added `added` bytes to its room and to its
    /// budget.
    ///
    /// This frees only about as much as was added, so that the work stays proportional to the
    /// message's size. If changed room rules have left the room or budget further over its limit,
    /// [`Messages::trim`] evicts the rest later. If an edit enlarged `stored`, only other messages
    /// are evicted.
    fn make_space(
        &mut self,
        stored: &StoredMessage,
        added: usize,
        mut room_bytes: usize,
        budget: Option<usize>,
    ) {
        let budget =
            budget.map(|at| (at, &self.index.budgets[at])).filter(|(_, budget)| budget.evicts);
        let budget = budget.map(|(at, budget)| (at, budget.limit.max(budget.bytes - added)));
        let limit = self.rules.of_history(&stored.history_key()).room_message_bytes;
        let allowed = limit.max(room_bytes - added);
        let revision = stored.message.revision;
        while room_bytes > allowed
            && let Some(victim) = self.oldest_except(stored, revision)
        {
            debug_assert!(
                self.is_beyond_limit(victim, 0),
                "a room within its limit loses a message"
            );
            room_bytes -= self.evict(victim);
        }
        while let Some((at, allowed)) = budget
            && self.index.budgets[at].bytes > allowed
            && let Some(victim) = match stored.last_change() {
                Some(_) => self.victim_except(at, revision),
                None => self.index.budgets[at].ranking.next_victim(),
            }
        {
            debug_assert!(self.is_beyond_limit(victim, 0), "a budget evicts without need");
            self.evict(victim);
        }
    }

    /// The next message to evict from the memory budget with index `at`. It is never the message
    /// with the revision `spared`.
    fn victim_except(&self, at: usize, spared: Revision) -> Option<Revision> {
        let mut victims = self.index.budgets[at].ranking.victims();
        victims.find_map(|victim| self.oldest_except(self.listed(victim), spared)).or_else(|| {
            let queues = self.index.queues.iter().filter(|queue| queue.budget == at);
            queues
                .filter_map(|queue| {
                    queue.messages.iter().map(|entry| entry.0).find(|revision| *revision != spared)
                })
                .min()
        })
    }

    /// The oldest revision other than `spared` in the same room history (public or direct messages)
    /// as `stored`.
    fn oldest_except(&self, stored: &StoredMessage, spared: Revision) -> Option<Revision> {
        let timeline = self.rooms.get(&stored.history_key())?.resident(stored.timeline());
        timeline
            .oldest()
            .filter(|oldest| *oldest != spared)
            .or_else(|| timeline.revisions.iter().nth(1).map(|entry| entry.0))
    }

    /// Sorts messages into the retention queues of the current room rules, oldest first, in at most
    /// `steps` steps. Returns the number of steps left.
    fn sort(&mut self, steps: usize) -> usize {
        for step in 0..steps {
            let Some(stored) = self.index.unsorted.oldest().cloned() else { return steps - step };
            let key = stored.history_key();
            let bytes = self.rooms[&*key].resident(stored.timeline()).bytes;
            if bytes > self.rules.of_history(&key).room_message_bytes {
                self.evict(self.oldest_beside(&stored));
            } else {
                self.index.take(stored.message.revision, None);
                self.enqueue(&stored);
            }
        }
        0
    }

    /// Whether the room rule of a retained message allows its eviction at `now_ms`.
    ///
    /// Debug assertions use this to check the queues and rankings that chose the message, so it
    /// reads the rule itself. A full budget is no reason to evict if the rule has an archive.
    fn is_beyond_limit(&self, revision: Revision, now_ms: u64) -> bool {
        let stored = self.listed(revision);
        let key = stored.history_key();
        let rule = self.rules.of_history(&key);
        let budget = self.index.budgets.get(self.index.budget_of(rule));
        let may_evict = !rule.is_archived() || planted(Fault::ArchiveBudgetEvicts);
        stored.stored_at_ms() < now_ms.saturating_sub(rule.message_age_ms)
            || self.rooms[&*key].resident(stored.timeline()).bytes > rule.room_message_bytes
            || may_evict && budget.is_some_and(|budget| budget.bytes > budget.limit)
    }

    /// A message that at `now_ms` exceeds the age limit of its room.
    fn expired(&self, now_ms: u64) -> Option<Revision> {
        self.expired_in(Format::NEWEST, now_ms)
    }

    /// A message that exceeds its room's age limit at `now_ms`, by the rules of the log format
    /// `format`. Older formats do not check whether the room's archived messages have expired too.
    fn expired_in(&self, format: Format, now_ms: u64) -> Option<Revision> {
        self.index.queues.iter().filter(|_| self.is_fair).find_map(|queue| {
            let (revision, stored) = queue.messages.first()?;
            let before_ms = now_ms.saturating_sub(queue.age_ms);
            let has_expired = stored.stored_at_ms() < before_ms
                && (format < clock::SINCE || self.is_archive_before(stored, before_ms));
            has_expired.then_some(*revision)
        })
    }

    /// The next message to evict because a budget is exceeded.
    fn excess(&self) -> Option<Revision> {
        self.index
            .budgets
            .iter()
            .find(|budget| budget.evicts && budget.bytes > budget.limit)?
            .ranking
            .next_victim()
    }

    /// The oldest revision in the same room history (public or direct messages) as `stored`. That
    /// history must not be empty.
    pub(super) fn oldest_beside(&self, stored: &StoredMessage) -> Revision {
        oldest_beside(&self.rooms, stored)
    }

    fn balance(&mut self, budget: usize, may_grow: bool) {
        let rooms = &self.rooms;
        self.index.balance(budget, may_grow, |stored| oldest_beside(rooms, stored));
    }

    /// Enforces a room's byte limit for as long as no leader has written room rules to the
    /// replicated log. Until then, one limit covers the room's public and direct messages together.
    fn trim_whole_room(&mut self, key: &str) {
        while let Some(room) =
            self.rooms.get(key).filter(|room| room.bytes() > self.bounds.room_limit())
            && let Some(oldest) =
                room.public().oldest().into_iter().chain(room.direct().oldest()).min()
        {
            self.evict(oldest);
        }
    }

    /// Enforces the total byte limit for messages while the log has no room rules, by evicting the
    /// oldest ones.
    fn trim_oldest(&mut self) {
        while self.bytes > self.bounds.bytes {
            self.evict_oldest();
        }
    }

    fn evict_oldest(&mut self) {
        if let Some(&(oldest, _)) = self.index.queues[0].messages.first() {
            self.evict(oldest);
        }
    }

    /// Evicts a retained message and returns its size in bytes.
    pub(super) fn evict(&mut self, revision: Revision) -> usize {
        let Taken { stored, .. } =
            self.swap(revision, None).expect("only retained messages are evicted");
        // A room's history must have no holes, so evicting a message also evicts the older ones in
        // the archive. The exception is a message that is evicted only because it is too large to
        // retain.
        if self.has_stubs() && self.can_retain(&stored) {
            self.evict_archived(&stored.history_key(), stored.timeline());
        }
        self.record_eviction(&stored);
        stored.bytes()
    }

    /// Removes a message, or swaps it for `replacement`.
    pub(super) fn swap(
        &mut self,
        revision: Revision,
        replacement: Option<Arc<StoredMessage>>,
    ) -> Option<Taken> {
        let after = replacement.as_ref().map_or(0, |stored| stored.bytes());
        let Taken { stored, budget } = self.index.take(revision, replacement)?;
        let before = stored.bytes();
        let room = self.rooms.get_mut(&stored.history_key()).expect("every message is in a room");
        let room = Arc::make_mut(room);
        let timeline = room.resident_mut(stored.timeline());
        let oldest = timeline.oldest().unwrap_or(revision);
        if after == 0 {
            timeline.revisions.remove(revision);
            self.len -= 1;
        }
        timeline.bytes = timeline.bytes - before + after;
        self.bytes = self.bytes - before + after;
        let oldest = Update { before: oldest, after: timeline.oldest().unwrap_or(oldest) };
        room.resident[stored.timeline()].take_if(|resident| resident.revisions.is_empty());
        if revision < room.erased() && !room.has_hidden() {
            self.erasing.remove(&room.key);
        }
        if let Some(at) = budget
            && self.index.budgets[at].resize(revision, Update { before, after }, oldest)
        {
            self.balance(at, !planted(Fault::WindowNotRefilled));
        }
        Some(Taken { stored, budget })
    }
}

fn oldest_beside(rooms: &super::Rooms, stored: &StoredMessage) -> Revision {
    let timeline = rooms[&*stored.history_key()].resident(stored.timeline());
    timeline.oldest().expect("the timeline has a message")
}

/// The maximum number of messages that one log command evicts or sorts into retention queues: a few
/// milliseconds of work.
pub(crate) const TRIMMED_AT_ONCE: usize = 4096;
/// How long an expired message may await eviction, in milliseconds, before eviction counts as
/// behind. Eviction steps, which normally run once per second, then follow each other quickly.
const OVERDUE_MS: u64 = 2_000;
