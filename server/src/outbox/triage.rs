//! Finds the calls of a batch that cannot be applied, by trying all of them on a clone of the
//! state. One pass decides thousands of calls, whereas trying them through the log would take an
//! entry for each.
//!
//! For example, a batch sets `lot` in the full room `a`, sets `lot` in the room `b`, whose archive
//! is down, and publishes to `a`, `b` and `c`. The first call is refused, and a deletion takes its
//! place, or `a` would keep showing the old lot. The second is parked in the *lane* of `b`, a queue
//! that is retried later, and the message for `b` follows it there, because it must not overtake.
//! The messages for `a` and `c` stay.

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::slice::from_ref;
use std::time::Duration;

use rollcall_replica::archive::Obstacle;
use rollcall_replica::command::{Commit, Mutation};
use rollcall_replica::operation::{Operation, Rejection};
use rollcall_replica::{Database, RoomStates};
use serde::Serialize;

use super::host::Host;
use super::plan::{self, Call, Kind};

/// The decision on one call of an outbox batch, such as to keep it, refuse it or retry it later.
/// The SQL function `amend` reads these decisions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub(super) enum Verdict {
    Keep {},
    /// The call stays in the batch, but the calls of its SQL transaction may be applied in several
    /// commits instead of one.
    Split {
        splits: bool,
    },
    Park {
        lane: Scope,
        reason: &'static str,
    },
    Refuse {
        reason: String,
        /// For a `set`, how many free bytes its room would need to accept it.
        bytes: Option<usize>,
        /// Whether a deletion replaces the refused `set`, because the key may still have an old
        /// value.
        deletes: bool,
    },
}

/// Which later calls for the same room or user must wait behind a call that is parked, which means
/// set aside for a later retry.
///
/// A parked state change holds up all calls for its room. A parked message holds up only messages.
/// If it held up state changes too, the room would keep showing values that the database has
/// replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Scope {
    Room,
    Publish,
    Notify,
}

pub(super) struct Triage<'a, H> {
    host: &'a H,
    /// A clone of the state, to which the calls that stay in the batch have been applied.
    database: Database,
    now_ms: u64,
    /// Whether a call for an archived room may wait in its commit until the room is loaded, instead
    /// of being set aside for later. The second argument is whether the call's room or user shares
    /// a transaction with another one.
    may_wait: &'a dyn Fn(&Call, bool) -> bool,
    /// The rooms and users for which the batch has a transaction that also has calls for another
    /// room or user.
    linked: HashSet<&'a str>,
    /// The rooms and users for which a call of this batch has been set aside for later, each with
    /// the reason. Their later calls within the `Scope` must wait behind that call.
    lanes: HashMap<(Scope, &'a str), &'static str>,
    /// The archived rooms with a change that stays in the batch, and whose commit will wait for the
    /// room to be loaded. That change could not be applied to the cloned state, so later changes of
    /// these rooms cannot be tried on the clone.
    uncertain: HashSet<&'a str>,
}

impl<'a, H: Host> Triage<'a, H> {
    pub(super) fn new(
        host: &'a H,
        database: Database,
        now_ms: u64,
        may_wait: &'a dyn Fn(&Call, bool) -> bool,
    ) -> Self {
        Self {
            host,
            database,
            now_ms,
            may_wait,
            linked: HashSet::new(),
            lanes: HashMap::new(),
            uncertain: HashSet::new(),
        }
    }

    /// Decides for each call in `units` whether it stays in the batch, is refused or is set aside
    /// for later. Each unit is a range of `calls` that belongs in one commit, normally a SQL
    /// transaction.
    pub(super) fn run(mut self, calls: &'a [Call], units: &[Range<usize>]) -> Vec<Verdict> {
        self.linked = plan::linked_targets(calls, units);
        units.iter().flat_map(|unit| self.decide_unit(&calls[unit.clone()])).collect()
    }

    fn decide_unit(&mut self, calls: &'a [Call]) -> Vec<Verdict> {
        let mut verdicts = vec![Verdict::Keep {}; calls.len()];
        let whole = if calls.len() > 1 { self.admit(calls).ok() } else { None };
        let lacks_memory = whole.as_ref().is_some_and(|commit| self.host.lacks_memory(commit));
        let is_held = |call| self.follow_lane(call).is_some() || self.is_uncertain(call);
        if let Some(commit) = whole
            && !lacks_memory
            && !calls.iter().any(is_held)
            && self.database.try_commit(&commit, self.now_ms).is_ok()
        {
            return verdicts;
        }

        // The transaction cannot be applied as one commit, so its calls are tried one by one. Size
        // limits apply to the state after a commit, and not to the steps within it. So only each
        // key's last change is tried, and changes that free space go first.
        let mut keys = HashSet::new();
        let mut replaced = HashSet::new();
        let mut trials = Vec::new();
        for (index, call) in calls.iter().enumerate().rev() {
            let is_last = call.is_message() || keys.insert(key_of(call));
            match self.admit(from_ref(call)) {
                Ok(commit) if is_last => trials.push((index, commit)),
                Ok(_) => _ = replaced.insert(key_of(call)),
                Err(_) if self.follow_lane(call).is_some() => {}
                Err(reason) => verdicts[index] = self.refuse(call, reason, None),
            }
        }
        trials.sort_by_cached_key(|(index, commit)| {
            (calls[*index].is_message(), self.grows(commit), *index)
        });
        for (index, commit) in trials {
            verdicts[index] = self.decide(&calls[index], &commit, lacks_memory);
        }

        for (call, verdict) in calls.iter().zip(&mut verdicts) {
            if let Some(parked) = self.follow_lane(call) {
                // One of the transaction's calls for this room or user was set aside for later. The
                // calls that must not overtake it are set aside too, even if the loop above has
                // already decided otherwise.
                *verdict = parked;
            } else if let Verdict::Refuse { deletes, .. } = verdict {
                // An earlier call of this transaction may set the same key. That call stays in the
                // batch, but was not tried on the cloned state. Its value would remain when the
                // later `set` is refused, so the key must be deleted.
                *deletes |= call.kind == Kind::Set && replaced.contains(&key_of(call));
            }
        }
        verdicts
    }

    /// Decides whether one call stays in the batch, is refused or is set aside for later.
    /// `shares_shortage` is whether the server lacks the memory for the call's transaction as a
    /// whole, in which case none of that transaction's calls may add data.
    fn decide(&mut self, call: &'a Call, commit: &Commit, shares_shortage: bool) -> Verdict {
        if let Some(parked) = self.follow_lane(call) {
            return parked;
        }
        if self.host.lacks_memory(commit) || shares_shortage && self.grows(commit) {
            return self.decide_without_memory(call, commit);
        }
        if self.is_uncertain(call) {
            return Verdict::Keep {};
        }

        let Err(rejection) = self.database.try_commit(commit, self.now_ms) else {
            return Verdict::Keep {};
        };
        let obstacle =
            if let Rejection::Blocked(blocked) = &rejection { Some(blocked.by) } else { None };
        let is_linked = self.linked.contains(call.target.as_str());
        match obstacle {
            Some(obstacle) if obstacle.is_temporary() && (self.may_wait)(call, is_linked) => {
                if !call.is_message() {
                    self.uncertain.insert(&call.target);
                }
                Verdict::Keep {}
            }
            Some(Obstacle::Stub) => self.park(call, NOT_LOADED),
            Some(Obstacle::NoSpace) => self.park(call, NOT_LOADABLE),
            Some(obstacle) if obstacle.is_temporary() => self.park(call, NOT_ARCHIVED),
            _ => {
                let reason = self.host.explain_rejection(rejection, commit);
                self.refuse(call, reason, entry_bytes(commit))
            }
        }
    }

    fn decide_without_memory(&mut self, call: &'a Call, commit: &Commit) -> Verdict {
        let is_overdue = call.waited.is_some_and(|waited| waited >= MEMORY_WAIT);
        // A call without a SQL transaction does not come from the application: the outbox is
        // sending a key again by itself. If the cluster has no old value for that key, refuse the
        // call at once. Retrying it until memory is free would hold up the room's later calls, for
        // a key that the application has not just changed.
        let is_repair = call.tx.is_none() && !self.may_have_value(call);
        if call.kind == Kind::Set && (is_overdue || is_repair) {
            return self.refuse(call, NO_MEMORY.to_owned(), entry_bytes(commit));
        }
        self.park(call, NO_MEMORY)
    }

    fn refuse(&mut self, call: &Call, reason: String, bytes: Option<usize>) -> Verdict {
        let deletes = call.kind == Kind::Set && self.may_have_value(call);
        if deletes && let Some(id) = call.entry() {
            let deletion = Commit { changes: vec![(id, Mutation::Delete)], ..Commit::default() };
            // Deleting the key from the cloned state fails if the room is archived. That can be
            // ignored here: the database puts the deletion into the batch in place of the refused
            // `set`, and the deletion is then tried like any call, and set aside for later.
            let _ = self.database.try_commit(&deletion, self.now_ms);
        }
        Verdict::Refuse { reason, bytes, deletes }
    }

    fn park(&mut self, call: &'a Call, reason: &'static str) -> Verdict {
        let lane = own_scope(call);
        self.lanes.insert((lane, &call.target), reason);
        Verdict::Park { lane, reason }
    }

    /// If an earlier call of this batch was set aside for later and `call` must not overtake it,
    /// returns the verdict that queues `call` behind it.
    fn follow_lane(&self, call: &Call) -> Option<Verdict> {
        let first = if call.kind == Kind::Notify { Scope::Notify } else { Scope::Room };
        [first, own_scope(call)].into_iter().find_map(|lane| {
            let reason = self.lanes.get(&(lane, call.target.as_str()))?;
            Some(Verdict::Park { lane, reason })
        })
    }

    fn admit(&self, calls: &[Call]) -> Result<Commit, String> {
        plan::commit(calls).and_then(|commit| self.host.admit(commit)).map_err(|it| it.message)
    }

    fn grows(&self, commit: &Commit) -> bool {
        self.database.growth(Operation::Commit { commit, after: None }) > 0
    }

    fn is_uncertain(&self, call: &Call) -> bool {
        !call.is_message() && self.uncertain.contains(call.target.as_str())
    }

    fn may_have_value(&self, call: &Call) -> bool {
        let state = self.database.state();
        call.entry().is_some_and(|id| {
            state.version(&id).is_some() || state.is_archived(&id.room) || self.is_uncertain(call)
        })
    }
}

/// The kind of queue in which a call waits if it cannot be applied yet. State changes, room
/// messages and notifications each have their own kind.
const fn own_scope(call: &Call) -> Scope {
    match call.kind {
        Kind::Set | Kind::Delete => Scope::Room,
        Kind::Publish => Scope::Publish,
        Kind::Notify => Scope::Notify,
    }
}

fn key_of(call: &Call) -> (&str, Option<&str>) {
    (&call.target, call.name.as_deref())
}

/// For a commit that consists of one `set`, the size of the state entry that it writes: key, value
/// and a fixed overhead.
fn entry_bytes(commit: &Commit) -> Option<usize> {
    let (id, Mutation::Set { value, .. }) = commit.changes.first()? else { return None };
    Some(RoomStates::ENTRY_BYTES + id.key.as_str().len() + value.as_str().len())
}

/// How long a `set` that the server has no memory for is set aside and retried. Its room shows the
/// key's old value meanwhile. After this time the `set` is refused, and the old value is deleted.
const MEMORY_WAIT: Duration = Duration::from_secs(5);

const NO_MEMORY: &str = "the server is close to its memory limit (`memory_guard`); delete data or \
                         give it more memory";
const NOT_LOADED: &str = "its state is archived and not loaded yet; if this lasts, run `rollcall \
                          archive verify`";
const NOT_LOADABLE: &str = "its archived state does not fit into `state_bytes`; raise that, or set \
                            `archive_bytes`";
const NOT_ARCHIVED: &str = "the archive has not made space in its budget yet";
