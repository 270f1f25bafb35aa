//! Checks a commit (a room state transaction) against the state and its limits, and applies all of it or nothing.

use std::collections::btree_map::Entry as Slot;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rollcall_shared::id::{ClientId, Device, Revision, RoomName, Subject, Username};
use rollcall_shared::limits;
use rollcall_shared::meta::Data;

use super::{Entry, Owner, RoomStates, StateEvent, Value, entry_bytes, member_of};
use crate::archive::{Blocked, Fill, Obstacle};
use crate::command::{Cause, Commit, EntryId, Operation, Uncommitted};
use crate::directory::{Change, Database, Directory, Edges, Effect, Event, MembersWrite, Rule};
use crate::fault::{Fault, planted};

/// Why a commit changed nothing.
pub(in crate::directory) enum Failure {
    /// This is the commit's result.
    Refused(Uncommitted),
    Blocked(Blocked),
}

impl From<Uncommitted> for Failure {
    fn from(why: Uncommitted) -> Self {
        Self::Refused(why)
    }
}

/// The state entries that a transaction would change, computed before any of them is stored.
type Plan<'a> = BTreeMap<&'a EntryId, Planned>;

struct Planned {
    before: Option<Arc<Entry>>,
    after: Option<Arc<Entry>>,
    /// The position, within the transaction, of its last change to this state entry.
    index: usize,
}

/// How a room state transaction changes a byte total that has a limit, such as the size of one room's state.
#[derive(Clone, Copy, Default)]
struct Growth {
    removed: usize,
    /// The part of `removed` that the commit's subject held.
    removed_own: usize,
    added: usize,
    /// The position, within the transaction, of the last change that makes a state entry larger.
    index: usize,
}

impl Directory {
    /// Applies a commit (a room state transaction) from the session of `client`, or from no session, and returns its
    /// first revision and the new value after each increment.
    pub(in crate::directory) fn commit(
        &mut self,
        commit: &Commit,
        client: Option<&ClientId>,
        at_ms: u64,
        effects: &mut Vec<Effect>,
    ) -> Result<(Revision, Vec<i64>), Failure> {
        let first = self.revision().next();
        self.check_member(commit, client)?;
        self.database.check_stubs(commit, at_ms).map_err(Failure::Blocked)?;
        let state = self.database.state();
        state.check_conditions(commit)?;
        if planted(Fault::PartialCommit)
            && let Err(Uncommitted { index, .. }) = state.plan(commit, client, first, at_ms)
        {
            let changes = commit.changes[..index as usize].to_vec();
            self.commit(&Commit { changes, ..commit.clone() }, client, at_ms, effects)?;
            return Err(refusal(Cause::NotText, index as usize).into());
        }
        let (plan, values) = state.plan(commit, client, first, at_ms)?;
        state.check_bytes(&plan, commit, &self.database, at_ms)?;
        state.check_ephemeral(&plan, client)?;
        self.database.check_messages(commit).map_err(Failure::Blocked)?;
        let (state, rules) = self.database.state_mut();
        for (id, planned) in plan {
            state.put(id, planned.after, at_ms, rules);
        }
        self.announce(&commit.changes, &values, commit.by.as_ref(), false, effects);
        for publication in &commit.messages {
            self.publish(publication.clone(), at_ms, effects);
        }
        Ok((first, values))
    }

    /// Assigns a revision to each state change of one transaction, and passes the change to webhooks and subscribers.
    /// Each increment becomes a `Set` of the next of `values`.
    pub(super) fn announce(
        &mut self,
        changes: &[(EntryId, Operation)],
        values: &[i64],
        by: Option<&Username>,
        is_expiry: bool,
        effects: &mut Vec<Effect>,
    ) {
        let (mut last, mut values) = (BTreeMap::new(), values.iter());
        last.extend(changes.iter().enumerate().map(|(index, (id, _))| (&id.room, index)));
        for (index, (id, operation)) in changes.iter().enumerate() {
            let revision = self.revision().next();
            self.database.set_revision(revision);
            let (more, username) = (index < last[&id.room], id.room.prefix().first_username());
            let operation = match operation {
                Operation::Increment(_) => {
                    let value = integer_data(
                        *values.next().expect("the plan has a value for each increment"),
                    );
                    Operation::Set { value, is_bytes: false, ttl_s: None, is_ephemeral: false }
                }
                other => other.clone(),
            };
            let event = StateEvent { id: id.clone(), operation, by: by.cloned(), more, is_expiry };
            let (device, edges, event) =
                (Device::default(), Edges::default(), Event::State(Arc::new(event)));
            self.emit(
                Change { revision, username, device, event, edges, previous: Revision(0) },
                effects,
            );
        }
    }

    /// If the transaction names a room member in `by`, checks that the session is registered as `<room>/<by>` in every
    /// changed room.
    fn check_member(&self, commit: &Commit, client: Option<&ClientId>) -> Result<(), Uncommitted> {
        let Some(by) = &commit.by else { return Ok(()) };
        let is_held = |id: &EntryId| {
            let devices = self.database.user(&id.member(by)?)?.devices();
            devices.iter().find(|(_, it)| Some(it.holder.client()) == client)
        };
        let mut checked = BTreeSet::new();
        let mut ids = commit.changes.iter().map(|(id, _)| id);
        let stranger = ids.position(|id| checked.insert(&id.room) && is_held(id).is_none());
        stranger.map_or(Ok(()), |index| Err(refusal(Cause::NotMember, index)))
    }
}

impl RoomStates {
    fn check_conditions(&self, commit: &Commit) -> Result<(), Uncommitted> {
        for (index, (id, required)) in commit.conditions.iter().enumerate() {
            let found = self.entries.get(id).map_or(Revision(0), |entry| entry.revision);
            if found != *required
                && !(planted(Fault::ConditionOnOlderRevision) && found > *required)
            {
                return Err(refusal(Cause::Condition(found), index));
            }
        }
        Ok(())
    }

    /// Computes the state entries that result from a transaction whose first change gets the revision `first`, and
    /// the new value after each increment.
    fn plan<'a>(
        &self,
        commit: &'a Commit,
        client: Option<&ClientId>,
        first: Revision,
        at_ms: u64,
    ) -> Result<(Plan<'a>, Vec<i64>), Uncommitted> {
        let (mut plan, mut values) = (Plan::new(), Vec::new());
        for (index, (id, operation)) in commit.changes.iter().enumerate() {
            let planned = match plan.entry(id) {
                Slot::Occupied(slot) => slot.into_mut(),
                Slot::Vacant(slot) => {
                    let before = self.entries.get(id).cloned();
                    slot.insert(Planned { after: before.clone(), before, index })
                }
            };
            let revision = Revision(first.0 + index as u64);
            let entry = match *operation {
                Operation::Set { ref value, is_bytes, ttl_s, is_ephemeral } => {
                    let owner = client.filter(|_| is_ephemeral).cloned();
                    if is_ephemeral && owner.is_none() {
                        return Err(refusal(Cause::NotMember, index));
                    }
                    Some(Entry {
                        value: Value::new(value.clone(), is_bytes),
                        revision,
                        expires_at_ms: ttl_s
                            .map(|it| at_ms.saturating_add(it.saturating_mul(1000))),
                        owner: owner
                            .map(|client| Arc::new(Owner { client, by: commit.by.clone() })),
                        subject: commit.subject.clone(),
                    })
                }
                Operation::Append { ref text, offset } => {
                    let appended = append(planned.after.as_deref(), text, offset, revision);
                    let entry = appended.map_err(|cause| refusal(cause, index))?;
                    Some(Entry { subject: commit.subject.clone(), ..entry })
                }
                Operation::Increment(by) => {
                    let old = planned.after.as_deref();
                    let sum = add(old, by).map_err(|cause| refusal(cause, index))?;
                    values.push(sum);
                    let lifetime = old.filter(|_| !planted(Fault::IncrementDropsLifetime));
                    Some(Entry {
                        value: Value::new(integer_data(sum), false),
                        revision,
                        expires_at_ms: lifetime.and_then(|it| it.expires_at_ms),
                        owner: lifetime.and_then(|it| it.owner.clone()),
                        subject: commit.subject.clone(),
                    })
                }
                Operation::Delete => None,
            };
            (planned.after, planned.index) = (entry.map(Arc::new), index);
        }
        Ok((plan, values))
    }

    /// Refuses a transaction that makes the state of a room, of one member or of a group of rooms grow beyond its byte
    /// limit. A total that is already above a lowered limit may stay or shrink.
    fn check_bytes(
        &self,
        plan: &Plan<'_>,
        commit: &Commit,
        database: &Database,
        at_ms: u64,
    ) -> Result<(), Failure> {
        let rules = database.rules();
        let mut rooms = BTreeMap::<_, Growth>::new();
        let mut members = BTreeMap::<_, Growth>::new();
        // An entry with a lifetime can keep its whole room in memory, so it needs a share just as growth does.
        let pins = plan
            .iter()
            .filter_map(|(id, it)| it.after.as_ref()?.pins_from_ms().and(Some(&id.room)));
        let pins: Vec<_> = pins.collect();
        for (id, Planned { before, after, index }) in plan {
            let (removed, added) =
                (entry_bytes(id, before.as_deref()), entry_bytes(id, after.as_deref()));
            let is_own = before.as_ref().is_some_and(|it| it.subject == commit.subject);
            let removed_own = if is_own { removed } else { 0 };
            let growth = Growth { removed, removed_own, added, index: *index };
            rooms.entry(&id.room).or_default().add(growth);
            if commit.by.as_ref().is_some_and(|by| id.key_owner() == Some(by.as_str()))
                && let Some(member) = member_of(id)
            {
                members.entry(member).or_default().add(growth);
            }
        }
        let mut budgets = BTreeMap::new();
        for (room, growth) in rooms {
            let rule = rules.of_room(room);
            let bytes = self.room_bytes(room);
            growth.check(bytes, rule.room_state_bytes, Cause::RoomBytes)?;
            let rules = self.rules_of(room, rules);
            let (owner, limit) = rules.state_budget(rules.of_room(room));
            let (.., total, needed, has_larger_room) = budgets
                .entry(&owner.prefix)
                .or_insert_with(|| (owner, limit, Growth::default(), 0, false));
            total.add(growth);
            *needed += bytes;
            *has_larger_room |= growth.added > growth.removed;
        }
        for (member, growth) in members {
            let rule = rules.of_room(&member.room);
            if rule.members_write == MembersWrite::Own {
                let held = self.members.get(&member).copied().unwrap_or(0);
                growth.check(held, rule.room_state_bytes / MEMBER_SHARES, Cause::MemberBytes)?;
            }
        }
        budgets.into_values().try_for_each(|(owner, limit, growth, needed, has_larger_room)| {
            // Deleting in one room does not excuse growth in another, or a subject could keep moving others' space to
            // its own rooms.
            let is_checked = (has_larger_room || !pins.is_empty() && owner.is_archived())
                && !planted(Fault::NoStateShares);
            let subject = commit.subject.as_ref().filter(|_| is_checked);
            if owner.is_archived() {
                // The commit's own rooms must be in memory, so waiting for the archiver cannot make their space free.
                growth.check(needed, limit, Cause::BudgetBytes)?;
                if subject.is_some() && (Fill { used: needed, limit }).excess() > 0 {
                    return Err(refusal(Cause::ShareBytes, growth.index).into());
                }
                let by = self.obstacle(subject, owner, growth, &pins, database, at_ms);
                let blocked = by
                    .map(|by| Blocked { room: (&commit.changes[growth.index].0.room).into(), by });
                return blocked.map_or(Ok(()), |it| Err(Failure::Blocked(it)));
            }
            growth.check(self.fill(owner, rules).used, limit, Cause::BudgetBytes)?;
            if subject.is_some_and(|subject| self.exceeds_share(subject, owner, limit, growth)) {
                return Err(refusal(Cause::ShareBytes, growth.index).into());
            }
            Ok(())
        })
    }

    /// What keeps a commit from growing in the budget of a rule with `archive_bytes`.
    fn obstacle(
        &self,
        subject: Option<&Subject>,
        rule: &Rule,
        growth: Growth,
        pins: &[&RoomName],
        database: &Database,
        at_ms: u64,
    ) -> Option<Obstacle> {
        let (archived, limit) = (database.archive_used(rule), rule.archive_limit()?);
        let (fill, added) =
            (self.fill(rule, database.rules()), growth.added.saturating_sub(growth.removed));
        if added > 0 && archived >= limit {
            return Some(Obstacle::ArchiveBytes);
        }
        if subject.is_some_and(|it| archived + self.shares.weight(it, rule) > limit) {
            return Some(Obstacle::ArchiveShare);
        }
        if added > 0 && fill.lacks(added) {
            return Some(Obstacle::StateBudget);
        }
        let (subject, rules) = (subject?, database.rules());
        if fill.excess() > 0 {
            // What the archiver can move counts toward a subject's share only while it is making space.
            let pinned = self.pinned(subject, pins, rule, rules, at_ms).of_others;
            self.exceeds_share(subject, rule, fill.limit.saturating_sub(pinned), growth)
                .then_some(Obstacle::StateShare)
        } else if fill.used > fill.limit / 2
            && !pins.iter().all(|it| self.pins.is_lasting(subject, it))
        {
            // One room alone is allowed, however large it is.
            let pinned = self.pinned(subject, pins, rule, rules, at_ms);
            (pinned.rooms > 1 && fill.used + pinned.bytes > fill.limit).then_some(Obstacle::Pins)
        } else {
            None
        }
    }

    /// Whether a commit would leave a subject with more of the budget of `rule` than is still free. So one subject gets
    /// at most half of what the others leave, and no commit is refused while the budget is at most half full.
    fn exceeds_share(&self, subject: &Subject, rule: &Rule, limit: usize, growth: Growth) -> bool {
        let held =
            (self.shares.held(subject, rule) + growth.added).saturating_sub(growth.removed_own);
        let used = self.budget_bytes(rule) + growth.added - growth.removed;
        used + held > limit
    }

    fn check_ephemeral(
        &self,
        plan: &Plan<'_>,
        client: Option<&ClientId>,
    ) -> Result<(), Uncommitted> {
        let Some(client) = client else { return Ok(()) };
        let count = |entry: &Option<Arc<Entry>>| {
            usize::from(
                entry.as_deref().and_then(Entry::owner).is_some_and(|it| it.client == *client),
            )
        };
        let mut growth = Growth::default();
        for Planned { before, after, index } in plan.values() {
            let (removed, added) = (count(before), count(after));
            growth.add(Growth { removed, removed_own: removed, added, index: *index });
        }
        let owned = self.by_owner.get(client).map_or(0, |owned| owned.len());
        growth.check(owned, limits::EPHEMERAL_ENTRIES, Cause::Ephemeral)
    }
}

impl Growth {
    fn add(&mut self, other: Self) {
        self.removed += other.removed;
        self.removed_own += other.removed_own;
        self.added += other.added;
        if other.added > other.removed {
            self.index = self.index.max(other.index);
        }
    }

    const fn check(self, total: usize, limit: usize, cause: Cause) -> Result<(), Uncommitted> {
        let fits = self.added <= self.removed || total + self.added - self.removed <= limit;
        if fits { Ok(()) } else { Err(refusal(cause, self.index)) }
    }
}

/// The state entry that results from appending `text` to the entry `old`. It keeps the lifetime of `old`.
fn append(
    old: Option<&Entry>,
    text: &str,
    offset: Option<u64>,
    revision: Revision,
) -> Result<Entry, Cause> {
    let empty = || Entry {
        value: Value::empty_text(),
        revision,
        expires_at_ms: None,
        owner: None,
        subject: None,
    };
    let mut entry = old.map_or_else(empty, |old| Entry { revision, ..old.clone() });
    let length = entry.value.text_bytes().ok_or(Cause::NotText)? as u64;
    if offset.is_some_and(|offset| offset != length) {
        return Err(Cause::Offset(length));
    }
    entry.value.append(text);
    if entry.value.json_bytes() > limits::STATE_VALUE_BYTES {
        Err(Cause::ValueBytes)
    } else {
        Ok(entry)
    }
}

/// The sum of `by` and the integer of the entry `old`, or of 0 if it is absent.
fn add(old: Option<&Entry>, by: i64) -> Result<i64, Cause> {
    let old = old.map_or(Some(0), |entry| entry.value.integer()).ok_or(Cause::NotInteger)?;
    let sum = old.checked_add(by).filter(|sum| sum.unsigned_abs() <= limits::SAFE_INTEGER);
    sum.ok_or(Cause::Overflow(old))
}

fn integer_data(integer: i64) -> Data {
    Data::trusted(&integer.to_string())
}

const fn refusal(cause: Cause, index: usize) -> Uncommitted {
    Uncommitted { cause, index: index as u32 }
}

/// Under the setting `members_write = "own"`, one member's state entries may use the room's limit `room_state_bytes`
/// divided by this number.
const MEMBER_SHARES: usize = 8;
