//! Chooses the archiver's next jobs. It sorts the rooms itself, from read-only copies of the
//! replicated state, so that writes need not maintain an index for the archiver.

use std::collections::{BTreeMap, BinaryHeap};
use std::ops::Bound::{Excluded, Unbounded};

use rollcall_shared::id::{Revision, RoomName};
use rollcall_shared::limits::OUTBOX_ROOM;

use super::history::Visit;
use super::job::JobKind;
use super::recent::Recent;
use super::{Archiver, Owner, Task};
use crate::archive::{Archived, Fill, Folder, Key, Kind, Movable, Op, RoomKey, Stub, View};
use crate::fault::{Fault, planted};
use crate::{Rule, Rules};

#[derive(Debug, Default)]
pub(super) struct Planner {
    /// For each room rule's prefix, the rooms whose state is next to be moved to the archive.
    candidates: BTreeMap<Option<String>, Candidates>,
    /// The progress of each running load (of an archived object back into memory) at the last
    /// check. The archiver takes over a load that has not advanced since.
    loads: BTreeMap<Key, Option<u32>>,
    next_check_ms: u64,
    /// `Some` while a scan of all archived rooms is running. The inner value is the last room that
    /// the scan has reached, or `None` at its start.
    scan: Option<Option<Key>>,
    scanned_at_ms: Option<u64>,
    /// The rooms whose archived messages may need more jobs, such as eviction or applying edits,
    /// each with the progress of that series of jobs (its visit).
    pub(super) visits: BTreeMap<RoomKey, Visit>,
    /// The last room that was offered a job from `visits`. The next pass starts after it, so that
    /// the rooms take turns.
    visited: Option<RoomKey>,
    /// The room rules and the storage folder as they were when the last scan of all archived rooms
    /// began. A change to either causes a new scan.
    rules: Rules,
    folder: Option<Folder>,
    /// The expiry time and name of the last room that `load_expiring` examined. The next call
    /// continues after it, so that rooms that cannot be loaded do not hide later ones.
    expiring: Option<(u64, RoomName)>,
    /// For each rule's prefix, when the next archived room with overdue expiries may be loaded into
    /// memory. These loads are spaced out, so that they leave space in the budget for clients.
    next_overdue_ms: BTreeMap<Option<String>, u64>,
    /// The archived rooms that were recently loaded into memory because something in their state
    /// was about to expire. Such a load counts against no user's rate limit, so the archiver spaces
    /// out further loads of these rooms.
    expired: Recent,
    /// The rooms that a write changed during their last upload. Their writes are paused for the
    /// next upload, so that it can succeed (A10).
    pub(super) contention: Recent,
    /// Whether a job that loads, copies or rewrites archived data has failed or been skipped since
    /// the last scan of all archived rooms began. The next scan then starts early, to repeat the
    /// job.
    pub(super) has_failed: bool,
    /// How many bytes of room state to move to the archive because the server is short of memory,
    /// even if the rooms' budgets have space. [`Archiver::set_surplus`] sets it.
    pub(super) surplus: usize,
}

#[derive(Debug, Default)]
struct Candidates {
    /// The ranked rooms. The one to archive first is last.
    rooms: Vec<(Rank, RoomName)>,
    ranked_at_ms: u64,
}

/// The order in which rooms are archived, lowest first. The fields are compared in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    expires_soon: bool,
    has_members: bool,
    changed_at_ms: u64,
}

/// The bytes that the running jobs will remove from a budget, and add to it.
#[derive(Default)]
struct Pending {
    freed: usize,
    added: usize,
}

impl Planner {
    /// Schedules a series of jobs (a visit) on a room's archived messages, unless too many rooms
    /// are waiting. In that case the periodic scan of all archived rooms gets to the room later.
    pub(super) fn add_visit(&mut self, room: RoomKey, visit: Visit) {
        let limit = if visit.folded.is_some() { VISITS } else { FLUSH_VISITS };
        if self.visits.len() < limit || self.visits.contains_key(&room) {
            self.visits.insert(room, visit);
        }
    }
}

impl Archiver {
    pub(super) fn plan(&mut self, view: View<'_>) {
        if self.now_ms >= self.planner.next_check_ms {
            self.planner.next_check_ms = self.after(CHECK_MS);
            self.resting.retain(|_, until_ms| self.now_ms < *until_ms);
            self.planner.next_overdue_ms.retain(|_, at_ms| self.now_ms < *at_ms);
            self.planner.expired.expire(self.now_ms);
            self.planner.contention.expire(self.now_ms);
            self.expire_damaged();
            self.finish_abandoned_loads(view);
            self.visit_crowded(view);
        }
        self.upload_held(view);
        // Take one room of each budget in turn, so that a busy budget does not delay the others.
        let rules: Vec<_> = view.rules().iter().filter(|rule| rule.is_archived()).collect();
        let mut budgets: Vec<_> =
            rules.iter().flat_map(|rule| [(*rule, Kind::State), (*rule, Kind::Messages)]).collect();
        let first = (self.next_random() as usize).checked_rem(budgets.len()).unwrap_or(0);
        budgets.rotate_left(first);
        self.load_expiring(view);
        self.scan(view);
        self.continue_visits(view);
        while !budgets.is_empty() {
            budgets.retain(|(rule, kind)| self.relieve(view, rule, *kind).is_some());
        }
        self.continue_visits(view);
    }

    /// Starts archiving one room under `rule`, if the memory budget is over three quarters full or
    /// the server is short of memory. Returns `None` if no further room should be archived now.
    fn relieve(&mut self, view: View<'_>, rule: &Rule, kind: Kind) -> Option<()> {
        let fill = view.fill(rule, kind);
        let surplus = if kind == Kind::State { self.planner.surplus.min(fill.used) } else { 0 };
        let excess = fill.excess().max(surplus);
        if excess == 0
            || !self.may_start_archiving()
            || excess <= self.pending(view, rule, kind).freed
        {
            return None;
        }
        if kind == Kind::State {
            let (name, room) = self.next_state(view, rule)?;
            // If the budget has space, and only the server's memory is short, archive only rooms
            // without members. The shortage may come from other data and persist, and a room in use
            // would then be archived and loaded again and again.
            if fill.excess() == 0 && view.has_members(&name) {
                return None;
            }
            self.archive_state(view, &name, &room);
        } else {
            let (room, through) = view
                .outside_window(rule)
                .find(|(room, _)| self.may_archive(view, &Key::new(room.clone(), kind)))?;
            self.archive_messages(view, room, through);
        }
        Some(())
    }

    fn next_state(&mut self, view: View<'_>, rule: &Rule) -> Option<(RoomName, Movable)> {
        if view.is_trimming_state() {
            return None;
        }
        let mut candidates = self.planner.candidates.remove(&rule.prefix).unwrap_or_default();
        // Ranking the rooms for archiving examines every room in memory, so the more rooms there
        // are, the longer the pause between two rankings.
        let pause_ms = (view.resident_count() / RANKED_PER_MS) as u64;
        let pause_ms = if candidates.rooms.is_empty() { pause_ms + 1 } else { 10 * pause_ms + 100 };
        if self.now_ms.abs_diff(candidates.ranked_at_ms) >= pause_ms {
            candidates = Candidates { rooms: self.rank(view, rule), ranked_at_ms: self.now_ms };
        }
        let next = std::iter::from_fn(|| candidates.rooms.pop()).find_map(|(rank, name)| {
            let (current, room) = self.candidate(view, rule, &name)?;
            (current <= rank).then_some((name, room))
        });
        self.planner.candidates.insert(rule.prefix.clone(), candidates);
        next
    }

    fn rank(&self, view: View<'_>, rule: &Rule) -> Vec<(Rank, RoomName)> {
        let prefix = rule.prefix.as_deref().unwrap_or_default();
        let mut best = BinaryHeap::new();
        for name in view.resident(prefix.strip_suffix('/').unwrap_or(prefix)) {
            best.extend(self.candidate(view, rule, name).map(|(rank, _)| (rank, name)));
            if best.len() > CANDIDATES {
                best.pop();
            }
        }
        best.into_sorted_vec().into_iter().rev().map(|(rank, name)| (rank, name.clone())).collect()
    }

    /// The room's rank in the order in which rooms are archived, and a description of its state.
    /// Returns `None` if `rule` is not the room rule that applies to this room, or if the room's
    /// state may not be archived now.
    fn candidate(&self, view: View<'_>, rule: &Rule, name: &RoomName) -> Option<(Rank, Movable)> {
        // `OUTBOX_ROOM` is never archived. The outbox, which relays writes from an application's
        // PostgreSQL database, stores its cursor there. Each of its commits needs that room, so an
        // outage of the archive would stop all of them.
        if name.as_str() == OUTBOX_ROOM {
            return None;
        }

        let room = view.movable(name)?;
        let key = Key::new(RoomKey::from(name), Kind::State);
        let idle_ms = rule.state_age_ms.map(|age_ms| room.changed_at_ms.saturating_add(age_ms));
        let soon_ms = self.expiry_ms().saturating_add(SOON_MS);
        let expires_soon = idle_ms.into_iter().chain(room.first_ttl_ms).any(|it| it < soon_ms);
        let is_eligible =
            view.rule_of(&key.room).prefix == rule.prefix && self.may_archive(view, &key);
        is_eligible.then(|| {
            let has_members = view.has_members(name);
            (Rank { expires_soon, has_members, changed_at_ms: room.changed_at_ms }, room)
        })
    }

    /// Finishes the loads of archived objects into memory that have made no progress since the last
    /// check, for example because the server that began them has crashed.
    fn finish_abandoned_loads(&mut self, view: View<'_>) {
        let before = std::mem::take(&mut self.planner.loads);
        for archived in view.loading() {
            let key = archived.key();
            let progress = archived.stub.loaded;
            let is_abandoned =
                before.get(&key) == Some(&progress) && !planted(Fault::LoadAbandoned);
            let is_ready = self.may_fetch(&archived);
            if is_abandoned && is_ready && self.may_start_maintenance(TAKEOVER_JOBS) {
                self.load(view, &archived);
            }
            self.planner.loads.insert(key, progress);
        }
    }

    /// Loads archived room state back into memory shortly before something in it expires, so that
    /// subscribers receive the usual events for the expiry.
    fn load_expiring(&mut self, view: View<'_>) {
        let mut last = self.planner.expiring.take();
        let mut rooms = view.expiring(last.clone(), self.expiry_ms().saturating_add(LEAD_MS));
        for _ in 0..SCANNED_AT_ONCE {
            if !self.may_start_maintenance(MAINTENANCE_JOBS) {
                break;
            }
            let Some(next @ (expiry_ms, name)) = rooms.next() else { return };
            last = Some(next.clone());
            let key = Key::new(RoomKey::from(name), Kind::State);
            let archived = view.stub(&key).filter(|it| it.stub.loaded.is_none());
            let Some(archived) = archived.filter(|it| self.may_fetch(it)) else { continue };
            if self.admit_expiring(view, &archived, *expiry_ms < self.expiry_ms()) {
                self.planner.expired.insert(key, self.now_ms);
                self.load(view, &archived);
            }
        }
        self.planner.expiring = last;
    }

    /// Continues the periodic scan of all archived rooms.
    ///
    /// For each room, the scan applies retention limits and pending edits, loads the data back if
    /// the room's archive was turned off, and copies objects out of old storage folders.
    fn scan(&mut self, view: View<'_>) {
        let planner = &mut self.planner;
        let period_ms = self.period_ms / 2;
        let period_ms = if planner.has_failed { period_ms.min(CHECK_MS) } else { period_ms };
        let is_due = planner.scanned_at_ms.is_none_or(|it| self.now_ms.abs_diff(it) >= period_ms);
        let folder = view.head().folder;
        let has_changed = planner.rules != *view.rules() || planner.folder != folder;
        if planner.scan.is_none() && is_due || has_changed {
            planner.folder = folder;
            planner.scan = Some(None);
            planner.scanned_at_ms = Some(self.now_ms);
            planner.rules = view.rules().clone();
            planner.has_failed = false;
            planner.candidates.clear();
        }
        let Some(mut last) = planner.scan.take() else { return };
        let mut keys = view.keys(last.clone());
        for _ in 0..SCANNED_AT_ONCE {
            if !self.may_start_maintenance(MAINTENANCE_JOBS) {
                break;
            }
            let Some(key) = keys.next() else { return };
            if key.kind == Kind::Messages {
                let visit =
                    self.history(view, &key.room).visit(self.expiry_ms(), Some(Revision(0)));
                self.planner.visits.insert(key.room.clone(), visit);
                self.continue_visit(view, &key.room);
            } else if let Some(archived) = view.stub(&key).filter(|it| !it.is_loading())
                && self.may_fetch(&archived)
            {
                self.relocate(view, Some(archived.clone()), Some(archived));
            }
            last = Some(key);
        }
        self.planner.scan = Some(last);
    }

    /// Schedules a rewrite of the rooms whose edits of archived messages (patches) take too much
    /// memory. Writing the patches into the archive frees that memory without waiting for the next
    /// scan.
    fn visit_crowded(&mut self, view: View<'_>) {
        for room in view.crowded_by_patches() {
            if self.planner.visits.get(room).is_none_or(|it| it.folded.is_none()) {
                let visit = self.history(view, room).visit(self.expiry_ms(), Some(Revision(0)));
                self.planner.add_visit(room.clone(), visit);
            }
        }
    }

    /// Lets each room that has a series of maintenance jobs (a visit) pending start its next job.
    ///
    /// This runs both before and after the flushes (moves of messages to the archive) are planned.
    /// A visit skips one turn after each job, so its room's flush then goes first.
    fn continue_visits(&mut self, view: View<'_>) {
        let Planner { visits, visited, .. } = &self.planner;
        if visits.is_empty() || !self.may_start_maintenance(MAINTENANCE_JOBS) {
            return;
        }
        let later = visits.range((visited.as_ref().map_or(Unbounded, Excluded), Unbounded));
        let rooms = later.chain(visits).take(visits.len().min(VISITED_AT_ONCE));
        for room in rooms.map(|(room, _)| room.clone()).collect::<Vec<_>>() {
            if self.may_start_maintenance(MAINTENANCE_JOBS) {
                self.continue_visit(view, &room);
                self.planner.visited = Some(room);
            }
        }
    }

    /// Starts the next job of a room's series of maintenance jobs (its visit), unless the room is
    /// busy or it is a flush's turn. Ends the visit if no work is left.
    fn continue_visit(&mut self, view: View<'_>, room: &RoomKey) {
        let key = Key::new(room.clone(), Kind::Messages);
        if !self.is_free(&key) || !self.planner.visits.get_mut(room).is_some_and(Visit::take_turn) {
            return;
        }
        let Some(mut visit) = self.planner.visits.remove(room) else { return };
        let Some(newest) = view.stub(&key).filter(|it| !it.is_loading()) else { return };
        // Jobs that evict old messages (cuts) alternate with other work, such as writing edits into
        // the archive. A busy room at its size limit always needs a cut, and would otherwise never
        // get the other work.
        for applies_limits in [!visit.has_cut, visit.has_cut] {
            if !applies_limits {
                self.maintain(view, &newest, &mut visit);
            } else if let Some(draft) = self.history(view, room).next_cut(&mut visit) {
                self.rewrite(view, key.clone(), JobKind::Rewrite, draft);
            }
            if self.jobs.contains_key(&key) {
                self.planner.visits.insert(room.clone(), visit.after_job(applies_limits));
                return;
            }
        }
    }

    /// Starts a room's next job other than eviction: writing edits into a segment (an archived
    /// object with messages), loading a segment into memory, or copying one to the cluster's
    /// current storage folder. `newest` is the room's newest segment.
    ///
    /// It does nothing if `visit`, the room's series of jobs, only has to apply the retention
    /// limits after messages were archived.
    fn maintain(&mut self, view: View<'_>, newest: &Archived, visit: &mut Visit) {
        let key = newest.key();
        let history = self.history(view, &newest.room);
        if visit.folded.is_none() {
            return;
        }
        if let Some(draft) = history.next_fold(visit) {
            return self.rewrite(view, key, JobKind::Rewrite, draft);
        }
        let foreign = history.find(|stub| self.is_in_old_folder(stub));
        let readable = Some(newest.clone()).filter(|it| history.is_readable(&it.stub));
        self.relocate(view, readable, foreign.and_then(|it| view.stub_at(&key, it)));
        if view.has_abandoned_patch(&key.room, self.stamp_ms()) {
            self.start(Owner::Report, Task::Call(Op::DropLifted(key.room).into()));
        }
    }

    /// Loads the room's `newest` archived object into memory, if the room's archive was turned off
    /// and the object fits. Otherwise copies the object `other` to the cluster's current storage
    /// folder, if it is still in a folder that the cluster used earlier, as before a restore.
    fn relocate(&mut self, view: View<'_>, newest: Option<Archived>, other: Option<Archived>) {
        let is_wanted = |it: &Archived| {
            !view.rule_of(&it.room).is_archived() && self.fill_after(view, it).excess() == 0
        };
        if let Some(archived) = newest.filter(is_wanted) {
            self.load(view, &archived);
        } else if let Some(archived) = other.filter(|it| self.is_in_old_folder(&it.stub)) {
            self.copy(view, &archived);
        }
    }

    fn is_in_old_folder(&self, stub: &Stub) -> bool {
        self.place.is_some_and(|place| place.folder != stub.id.folder)
    }

    /// Whether a room's archived state, in which something expires, may be loaded into memory now.
    ///
    /// In a budget with an archive, these loads must leave space for the loads that clients cause.
    /// If the budget is over three quarters full, or the room was recently loaded for another
    /// expiry, the room waits until its expiry is overdue. Such rooms are loaded one by one, with a
    /// pause after each.
    fn admit_expiring(&mut self, view: View<'_>, archived: &Archived, is_overdue: bool) -> bool {
        let rule = view.rule_of(&archived.room);
        let Fill { used, limit } = self.fill_after(view, archived);
        if !rule.is_archived() {
            return used <= limit;
        }
        let before = Fill { used: used - archived.bytes(), limit };
        if before.excess() == 0 && !self.planner.expired.contains(&archived.key()) {
            return true;
        }
        let is_due =
            self.planner.next_overdue_ms.get(&rule.prefix).is_none_or(|it| *it <= self.now_ms);
        if !(is_overdue && is_due && before.is_below_last_eighth()) {
            return false;
        }
        let pause_ms = OVERDUE_FILL_MS * archived.bytes().min(limit) as u64 / limit as u64;
        self.planner.next_overdue_ms.insert(rule.prefix.clone(), self.after(pause_ms + 1));
        true
    }

    /// How full the memory budget of this archived object will be, once the object and those that
    /// running jobs are loading have arrived in memory.
    fn fill_after(&self, view: View<'_>, archived: &Archived) -> Fill {
        let rule = view.rule_of(&archived.room);
        let Fill { used, limit } = view.fill(rule, archived.kind);
        let added = self.pending(view, rule, archived.kind).added;
        Fill { used: used + added + archived.bytes(), limit }
    }

    fn pending(&self, view: View<'_>, rule: &Rule, kind: Kind) -> Pending {
        let owner = |rule: &'_ Rule| match kind {
            Kind::State => rule.state_bytes.and_then(|_| rule.prefix.clone()),
            Kind::Messages => rule.message_bytes.and_then(|_| rule.prefix.clone()),
        };
        let budget = owner(rule);
        let jobs = self.jobs.iter();
        let jobs =
            jobs.filter(|(key, _)| key.kind == kind && owner(view.rule_of(&key.room)) == budget);
        let mut pending = Pending::default();
        for (_, job) in jobs {
            match job.kind {
                JobKind::Archive { freed } => pending.freed += freed,
                JobKind::Load { added } => pending.added += added,
                JobKind::Rewrite | JobKind::Copy => {}
            }
        }
        pending
    }

    pub(super) fn may_archive(&self, view: View<'_>, key: &Key) -> bool {
        self.is_free(key)
            && !view.was_just_loaded(key, self.stamp_ms())
            && view.stub(key).is_none_or(|it| !it.is_loading())
    }

    /// Whether a job that needs this object may start.
    fn may_fetch(&self, archived: &Archived) -> bool {
        self.is_free(&archived.key())
            && !archived.is_unreadable()
            && !self.damaged.contains_key(&archived.id())
    }

    fn is_free(&self, key: &Key) -> bool {
        !self.jobs.contains_key(key) && self.resting.get(key).is_none_or(|it| *it <= self.now_ms)
    }

    pub(super) fn may_start_archiving(&self) -> bool {
        self.has_capacity(ARCHIVING_JOBS, |kind| !kind.is_maintenance())
    }

    fn may_start_maintenance(&self, limit: usize) -> bool {
        self.has_capacity(limit, JobKind::is_maintenance)
    }

    /// Whether another job of the kinds that `is_counted` accepts may start. Jobs that archive data
    /// and all other jobs have separate limits, so that neither group starves the other.
    fn has_capacity(&self, limit: usize, is_counted: impl Fn(JobKind) -> bool) -> bool {
        let jobs = || self.jobs.values().filter(|job| is_counted(job.kind));
        jobs().count() < limit && jobs().map(|job| job.extent.bytes).sum::<usize>() < JOB_BYTES
    }
}

/// The most rooms that are being archived at once.
const ARCHIVING_JOBS: usize = 32;
/// The most rooms that are being loaded, copied or rewritten at once.
const MAINTENANCE_JOBS: usize = 16;
/// The limit that replaces `MAINTENANCE_JOBS` for finishing a stalled load of archived data into
/// memory. It is higher because clients' writes may be waiting for that data.
const TAKEOVER_JOBS: usize = 64;
/// No further maintenance job starts while the running ones hold this many bytes. The same applies
/// to archiving.
const JOB_BYTES: usize = 16 << 20;
/// The most rooms that are remembered as the next ones to archive, each time that a budget's rooms
/// are ranked.
const CANDIDATES: usize = 4096;
/// The pause between two rankings of a budget's rooms is at least one millisecond for every this
/// many rooms in memory.
const RANKED_PER_MS: usize = 200;
/// The most rooms that the periodic scan, or the search for expiring archived state, examines in
/// one poll of the archiver. The scan counts a room's state and its messages separately.
const SCANNED_AT_ONCE: usize = 4096;
/// The most rooms that may be queued for a rewrite because their edits of archived messages
/// (patches) take too much memory.
const VISITS: usize = 16_384;
/// The most rooms that may be queued for applying retention limits after their messages were
/// archived.
///
/// A longer queue would delay the jobs of the periodic scan, which erase deleted messages from the
/// storage.
const FLUSH_VISITS: usize = 256;
/// The most queued rooms that one pass of `continue_visits` offers a job.
const VISITED_AT_ONCE: usize = 256;
/// The interval at which the archiver checks the running loads of archived objects into memory. It
/// takes over a load that has made no progress since the previous check.
const CHECK_MS: u64 = 1000;
/// State in which something expires within this time is archived last, because it must soon be
/// loaded again.
const SOON_MS: u64 = 60_000;
/// Limits how fast archived rooms are loaded into memory to process their overdue expiries: at a
/// rate that would fill the whole memory budget in this time.
///
/// A loaded room stays in memory for 10 s, a sixteenth of this time, so these rooms together take a
/// sixteenth of the budget.
const OVERDUE_FILL_MS: u64 = 160_000;
/// How long before an expiry archived state is loaded.
const LEAD_MS: u64 = 5000;
