//! Measures what a planned commit demands of each limit, and lets `admission` decide.

use std::collections::BTreeMap;
use std::sync::Arc;

use rollcall_shared::id::{ClientId, RoomName, Subject};
use smallvec::SmallVec;

use super::commit::{Plan, Planned};
use super::{Entry, entry_bytes, member_of};
use crate::command::{Commit, EntryId};
use crate::directory::admission::{
    self, Budget, Demand, Denial, Fill, Growth, Lifetimes, Pinned, Share, Total,
};
use crate::directory::{Database, MembersWrite, Rule};
use crate::fault::{Fault, planted};

/// Most commits change one room.
type Few<T> = SmallVec<[T; 1]>;

impl Database {
    /// Checks the planned entries of a commit from the session of `client`, or from no session, against every limit.
    pub(super) fn admit(
        &self,
        plan: &Plan<'_>,
        commit: &Commit,
        client: Option<&ClientId>,
        at_ms: u64,
    ) -> Result<(), Denial> {
        let (state, rules) = (self.state(), self.rules());
        let subject = commit.subject.as_ref().filter(|_| !planted(Fault::NoStateShares));
        let mut by_room = BTreeMap::<_, Growth>::new();
        for (id, planned) in plan {
            by_room.entry(&id.room).or_default().add(growth(id, planned, commit));
        }
        let (mut rooms, mut budgets) = (Few::new(), BTreeMap::new());
        for (room, growth) in by_room {
            let (used, limit) = (state.room_bytes(room), rules.of_room(room).room_state_bytes);
            rooms.push(Total { fill: Fill { used, limit }, growth });
            let rules = state.rules_of(room, rules);
            let (owner, limit) = rules.state_budget(rules.of_room(room));
            let (_, budget) = budgets
                .entry(&owner.prefix)
                .or_insert_with(|| (owner, self.budget(owner, limit, subject)));
            budget.growth.add(growth);
            budget.own_rooms += used;
            budget.has_larger_room |= growth.is_positive();
        }
        let (owners, budgets): (Few<_>, Few<_>) = budgets.into_values().unzip();
        let pins = plan
            .iter()
            .filter_map(|(id, it)| it.after.as_ref()?.pins_from_ms().and(Some(&id.room)));
        let pins: Vec<_> = pins.collect();
        let demand = Demand {
            rooms: &rooms,
            members: &self.members_demand(plan, commit),
            budgets: &budgets,
            ephemeral: client.map(|it| self.ephemeral_demand(plan, it)).unwrap_or_default(),
            lifetimes: self.lifetimes(&pins, subject),
        };
        admission::admit(&demand, |at| {
            subject.map_or_else(Pinned::default, |it| {
                state.pinned(it, &pins, owners[at], rules, at_ms)
            })
        })
    }

    /// The budget that `owner` sets, before the commit. While the rules are changing, `owner` may be an old rule.
    fn budget(&self, owner: &Rule, limit: usize, subject: Option<&Subject>) -> Budget {
        let state = self.state();
        let (used, archive) = (state.fill(owner, self.rules()).used, self.archive_fill(owner));
        let share = subject.map(|subject| Share {
            held: state.shares.held(subject, owner),
            archived: archive.map_or(0, |_| state.shares.weight(subject, owner)),
        });
        let reserved = used - state.budget_bytes(owner);
        Budget { fill: Fill { used, limit }, reserved, archive, share, ..Budget::default() }
    }

    fn members_demand(&self, plan: &Plan<'_>, commit: &Commit) -> Few<Total> {
        let Some(by) = &commit.by else { return Few::new() };
        let mut members = BTreeMap::<_, Growth>::new();
        for (id, planned) in plan.iter().filter(|(id, _)| id.key_owner() == Some(by.as_str())) {
            if let Some(member) = member_of(id) {
                members.entry(member).or_default().add(growth(id, planned, commit));
            }
        }
        let totals = members.into_iter().filter_map(|(member, growth)| {
            let rule = self.rules().of_room(&member.room);
            (rule.members_write == MembersWrite::Own).then(|| {
                let used = self.state().members.get(&member).copied().unwrap_or(0);
                Total { fill: Fill { used, limit: rule.room_state_bytes }, growth }
            })
        });
        totals.collect()
    }

    fn ephemeral_demand(&self, plan: &Plan<'_>, client: &ClientId) -> (usize, Growth) {
        let count = |entry: &Option<Arc<Entry>>| {
            let owner = entry.as_deref().and_then(Entry::owner);
            usize::from(owner.is_some_and(|it| it.client == *client))
        };
        let mut growth = Growth::default();
        for Planned { before, after, index } in plan.values() {
            let (removed, added) = (count(before), count(after));
            growth.add(Growth { removed, removed_own: removed, added, index: *index });
        }
        (self.state().by_owner.get(client).map_or(0, |owned| owned.len()), growth)
    }

    /// `pins` has the room of each planned entry with a lifetime.
    fn lifetimes(&self, pins: &[&RoomName], subject: Option<&Subject>) -> Lifetimes {
        let is_pinned =
            |room: &&RoomName| subject.is_some_and(|it| self.state().pins.is_lasting(it, room));
        match pins {
            [] => Lifetimes::None,
            _ if pins.iter().all(is_pinned) => Lifetimes::InPinnedRooms,
            _ => Lifetimes::InOtherRooms,
        }
    }
}

/// How the bytes of one entry change.
fn growth(id: &EntryId, Planned { before, after, index }: &Planned, commit: &Commit) -> Growth {
    let (removed, added) = (entry_bytes(id, before.as_deref()), entry_bytes(id, after.as_deref()));
    let is_own = before.as_ref().is_some_and(|it| it.subject == commit.subject);
    Growth { removed, removed_own: if is_own { removed } else { 0 }, added, index: *index }
}
