//! Checks a commit against the room state, computes the resulting entries, and stores all of them
//! or none. The module `admission` checks the size limits.

use std::collections::btree_map::Entry as Slot;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rollcall_shared::id::{ClientId, Device, Revision};
use rollcall_shared::limits;
use rollcall_shared::meta::Data;

use super::{Entry, Owner, RoomStates, StateEvent, Value};
use crate::archive::Blocked;
use crate::command::{Cause, Commit, EntryId, Mutation, Uncommitted};
use crate::directory::admission::Denial;
use crate::directory::{Change, Database, Directory, Edges, Effect, Event};
use crate::fault::{Fault, planted};

/// Why a commit changed nothing.
pub(in crate::directory) enum Failure {
    /// The commit is refused, and that is its final result. A `Blocked` commit, in contrast, may be
    /// submitted again.
    Refused(Uncommitted),
    Blocked(Blocked),
}

impl From<Uncommitted> for Failure {
    fn from(why: Uncommitted) -> Self {
        Self::Refused(why)
    }
}

/// The state entries that a transaction would change, computed before any of them is stored.
pub(super) type Plan<'a> = BTreeMap<&'a EntryId, Planned>;

pub(super) struct Planned {
    pub(super) before: Option<Arc<Entry>>,
    pub(super) after: Option<Arc<Entry>>,
    /// The position, within the transaction, of its last change to this state entry.
    pub(super) index: usize,
}

impl Directory {
    /// Applies a commit from the session of `client`, or from no session, and returns its first
    /// revision and the new value after each increment.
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

        let values = self.database.store_changes(commit, client, at_ms)?;
        self.announce(&commit.changes, &values, Some(commit), false, effects);
        let provenance = commit.provenance.as_deref();
        for (index, publication) in commit.messages.iter().enumerate() {
            let mark = provenance.and_then(|it| it.mark_of_message(index));
            self.publish(publication.clone(), mark, at_ms, effects);
        }
        if let Some(provenance) = provenance {
            let newest_us = &mut self.database.outbox.newest_us;
            *newest_us = provenance.batch_us.max(*newest_us);
        }
        Ok((first, values))
    }

    /// Assigns a revision to each state change of one commit, and passes the change to webhooks and
    /// subscribers.
    ///
    /// `values` has the result of each increment, in order. An increment is passed on as a `Set` of
    /// the entry to that result.
    pub(super) fn announce(
        &mut self,
        changes: &[(EntryId, Mutation)],
        values: &[i64],
        commit: Option<&Commit>,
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
                Mutation::Increment(_) => {
                    let value = integer_data(
                        *values.next().expect("the plan has a value for each increment"),
                    );
                    Mutation::Set { value, is_bytes: false, ttl_s: None, is_ephemeral: false }
                }
                other => other.clone(),
            };
            let event = StateEvent {
                id: id.clone(),
                operation,
                by: commit.and_then(|commit| commit.by.clone()),
                more,
                is_expiry,
                subject: commit.and_then(|commit| commit.subject.clone()),
            };
            let (device, edges, event) =
                (Device::default(), Edges::default(), Event::State(Arc::new(event)));
            self.emit(
                Change { revision, username, device, event, edges, previous: Revision(0) },
                effects,
            );
        }
    }

    /// If the transaction names a room member in `by`, checks that the session is registered as
    /// `<room>/<by>` in every changed room.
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

impl Database {
    /// Checks a commit against every limit, stores its changes, and returns the new value after
    /// each increment. Its rooms must be in memory.
    pub(super) fn store_changes(
        &mut self,
        commit: &Commit,
        client: Option<&ClientId>,
        at_ms: u64,
    ) -> Result<Vec<i64>, Failure> {
        let (plan, values) = self.state().plan(commit, client, self.revision().next(), at_ms)?;
        self.admit(&plan, commit, client, at_ms).map_err(|denial| match denial {
            Denial::Refused(cause, index) => refusal(cause, index).into(),
            Denial::Blocked(by, index) => {
                Failure::Blocked(Blocked { room: (&commit.changes[index].0.room).into(), by })
            }
        })?;
        self.check_messages(commit).map_err(Failure::Blocked)?;

        let (state, rules) = self.state_mut();
        for (id, planned) in plan {
            state.put(id, planned.after, at_ms, rules);
        }
        Ok(values)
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

    /// Computes the state entries that result from a transaction whose first change gets the
    /// revision `first`, and the new value after each increment.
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
                Mutation::Set { ref value, is_bytes, ttl_s, is_ephemeral } => {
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
                        is_marked: commit.marks(id),
                    })
                }
                Mutation::Append { ref text, offset } => {
                    let appended = append(planned.after.as_deref(), text, offset, revision);
                    let entry = appended.map_err(|cause| refusal(cause, index))?;
                    Some(Entry { subject: commit.subject.clone(), ..entry })
                }
                Mutation::Increment(by) => {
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
                        is_marked: old.is_some_and(|it| it.is_marked),
                    })
                }
                Mutation::Delete => None,
            };
            (planned.after, planned.index) = (entry.map(Arc::new), index);
        }
        Ok((plan, values))
    }
}

/// The state entry that results from appending `text` to the entry `old`. It keeps the lifetime of
/// `old`.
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
        is_marked: false,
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
