//! How a log in format 7 shares a budget with `archive_bytes` among its users.
//!
//! An ephemeral entry *pins* its room, which keeps the room in memory. The archiver can move every
//! other room, so it is enough to limit the bytes that a subject *keeps* in memory. Those are the
//! rooms that it pins and the rooms of its commit, at their size after the commit and without the
//! largest one. The callbacks named `kept` measure them, and return `None` if the subject pins no
//! room.
//!
//! For example, 700 KiB of a budget of 1,000 KiB are used. Ann pins rooms of 200, 150 and 150 KiB,
//! and wants to pin another of 150 KiB. She would keep 450 KiB. That exceeds both the free 300 KiB
//! and a quarter of the budget, so her commit fails with [`Obstacle::Pins`]. Otherwise she could
//! fill the budget with rooms that the archiver cannot move, and block every other user's writes.

use super::{Budget, Denial, Fill, Load, LoadBudget, check_load_sizes};
use crate::archive::Obstacle;
use crate::command::Cause;
use crate::fault::{Fault, planted};

/// Checks whether the archived rooms that a commit needs may be loaded into memory.
///
/// The error has the obstacle and the position in `loads` of the room to report. [`Obstacle::Stub`]
/// means that no limit is in the way, so the loads may start.
///
/// `kept` receives a position in `budgets`, and returns the bytes that the commit's token subject
/// keeps in memory in that budget. It is called at most once per budget.
pub(in crate::directory) fn admit_loads(
    loads: &[Load],
    budgets: &[LoadBudget],
    kept: impl Fn(usize) -> Option<usize>,
) -> Result<(), (Obstacle, usize)> {
    check_load_sizes(loads, budgets)?;
    for (at, budget) in budgets.iter().enumerate().filter(|(_, it)| it.is_archived) {
        let is_new = |load: &Load| load.budget == at && !load.has_started;
        let Some(first) = loads.iter().position(is_new) else { continue };
        let added: usize = loads.iter().filter(|it| is_new(it)).map(|it| it.bytes).sum();
        if let Some(obstacle) = pin_obstacle(budget.fill, budget.fill.used + added, || kept(at)) {
            return Err((obstacle, first));
        }
    }
    if loads.is_empty() { Ok(()) } else { Err((Obstacle::Stub, 0)) }
}

/// Checks whether a commit fits into one state budget that has an archive. `archive` is how much of
/// the rule's `archive_bytes` is used.
///
/// `adds_pin` is whether the commit gives its token subject an ephemeral entry in a room of the
/// budget where it had none. Such an entry *pins* the room: it keeps the room in memory.
pub(in crate::directory) fn admit_growth(
    budget: &Budget,
    archive: Fill,
    adds_pin: bool,
    kept: impl FnOnce() -> Option<usize>,
) -> Result<(), Denial> {
    let Budget { fill, growth, has_larger_room, .. } = *budget;
    // The rooms that the commit changes must be in memory, so the archiver cannot move them out. If
    // they alone exceed the budget, waiting would not help, and the refusal is final.
    growth.check(Fill { used: budget.own_rooms, limit: fill.limit }, Cause::BudgetBytes)?;
    let share = budget.share.filter(|_| has_larger_room);
    let obstacle = if growth.is_positive() && archive.is_full() {
        Some(Obstacle::ArchiveBytes)
    } else if share.is_some_and(|share| archive.used + share.archived > archive.limit) {
        Some(Obstacle::ArchiveShare)
    } else if growth.is_positive() && fill.lacks(growth.added - growth.removed) {
        Some(Obstacle::StateBudget)
    } else if fill.excess() > 0 && share.is_some_and(|it| budget.exceeds_share(it, fill.limit)) {
        // The token subject would hold more of the budget than stays free. Without this check, it
        // could fill the budget while the archive's storage is down and nothing can be moved out,
        // and so block all other subjects.
        Some(Obstacle::StateShare)
    } else if adds_pin || has_larger_room && !planted(Fault::PinnedGrowthUnchecked) {
        pin_obstacle(fill, fill.used + growth.added - growth.removed, kept)
    } else {
        None
    };
    obstacle.map_or(Ok(()), |it| Err(Denial::Blocked(it, growth.index)))
}

/// Limits the bytes that a token subject keeps in memory with ephemeral entries, whose rooms cannot
/// be archived.
///
/// The commit changes the budget's use from `fill` to `used_after`. In a budget that is over half
/// full, the subject may keep as much as stays free, or a quarter of the budget if that is more.
fn pin_obstacle(
    fill: Fill,
    used_after: usize,
    kept: impl FnOnce() -> Option<usize>,
) -> Option<Obstacle> {
    let allowed = fill.limit.saturating_sub(used_after).max(fill.limit / 4);
    // The choice of obstacle (the reason why a commit is blocked) decides what happens to a commit
    // whose token subject keeps too much in memory: with `StateShare` it waits and is retried, and
    // with `Pins` it fails. Waiting helps only while the budget is over three quarters full,
    // because only then does the archiver make space.
    let obstacle = if fill.excess() > 0 { Obstacle::StateShare } else { Obstacle::Pins };
    (fill.used > fill.limit / 2 && kept()? > allowed).then_some(obstacle)
}

/// Whether another archived message may get a *patch*, a copy in memory that a write can change.
/// `patches` is how much of `message_bytes` the existing patches take.
///
/// The newest messages, which stay in memory, take up to half of that budget. Patches get only a
/// quarter, so that the archiver has other messages to move out before the budget is full.
pub(in crate::directory) const fn admit_patch(patches: Fill) -> Result<(), Obstacle> {
    if patches.used > patches.limit / 4 { Err(Obstacle::MessageBudget) } else { Ok(()) }
}
