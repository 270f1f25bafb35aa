//! The rules of storage format 6 that divide an archived budget, one whose room rule sets
//! `archive_bytes`, among that budget's users. Released logs replay with them, so they are frozen.

use super::{Budget, Denial, Fill, Load, LoadBudget, MessageDemand, Share, check_load_sizes};
use crate::archive::Obstacle;
use crate::command::Cause;

/// Whether a commit writes entries with a lifetime, in any budget. Such an entry can *pin* its
/// room, which keeps the whole room in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::directory) enum Lifetimes {
    None,
    /// The commit writes state entries with a lifetime, but only in rooms that its token subject
    /// already keeps in memory with an ephemeral entry (one that ends with its session).
    InPinnedRooms,
    InOtherRooms,
}

/// The rooms of one budget that a token subject *pins*, that is keeps in memory by having entries
/// with a lifetime in them.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::directory) struct Pinned {
    pub(in crate::directory) rooms: usize,
    pub(in crate::directory) bytes: usize,
    /// The part of `bytes` that does not count toward this token subject's own share, such as other
    /// users' entries in the rooms that it keeps in memory.
    pub(in crate::directory) of_others: usize,
}

/// Checks whether the archived rooms that a commit needs may be loaded into memory.
///
/// The error has the obstacle and the position in `loads` of the room to report. [`Obstacle::Stub`]
/// means that the room is merely still archived: no limit is in the way, so the loads may start.
///
/// `held` receives a position in `budgets`. It returns the bytes of that budget that the commit's
/// token subject holds or keeps in memory, or `None` if the commit has no subject. It is called at
/// most once per budget.
pub(in crate::directory) fn admit_loads(
    loads: &[Load],
    budgets: &[LoadBudget],
    held: impl Fn(usize) -> Option<usize>,
) -> Result<(), (Obstacle, usize)> {
    check_load_sizes(loads, budgets)?;
    // While the budget is over three quarters full, a token subject that holds more of it than is
    // free may load no room. It could otherwise fill the budget by loading archived rooms and
    // keeping them in memory.
    let mut is_checked = vec![false; budgets.len()];
    for (at, load) in loads.iter().enumerate().filter(|(_, load)| !load.has_started) {
        let LoadBudget { fill, is_archived, .. } = budgets[load.budget];
        if is_archived
            && fill.excess() > 0
            && !std::mem::replace(&mut is_checked[load.budget], true)
            && held(load.budget).is_some_and(|held| fill.used + held > fill.limit)
        {
            return Err((Obstacle::StateShare, at));
        }
    }
    if loads.is_empty() { Ok(()) } else { Err((Obstacle::Stub, 0)) }
}

/// Checks whether a commit fits into one state budget that has an archive. `archive` is how much of
/// the rule's `archive_bytes` is used.
pub(in crate::directory) fn admit_growth(
    budget: &Budget,
    archive: Fill,
    lifetimes: Lifetimes,
    pinned: impl FnOnce() -> Pinned,
) -> Result<(), Denial> {
    let Budget { fill, growth, .. } = *budget;
    // An entry with a lifetime keeps its whole room in memory. A commit that writes one is
    // therefore checked against the subject's share of the budget, even if no room grows.
    let share = budget.share.filter(|_| budget.has_larger_room || lifetimes != Lifetimes::None);
    // The rooms that the commit changes must be in memory, so the archiver cannot move them out. If
    // they alone exceed the budget, waiting would not help, and the refusal is final.
    let own_rooms = Fill { used: budget.own_rooms, limit: fill.limit };
    growth.check(own_rooms, Cause::BudgetBytes)?;
    if share.is_some() && own_rooms.excess() > 0 {
        return Err(Denial::Refused(Cause::ShareBytes, growth.index));
    }
    let obstacle = if growth.is_positive() && archive.is_full() {
        Some(Obstacle::ArchiveBytes)
    } else if share.is_some_and(|share| archive.used + share.archived > archive.limit) {
        Some(Obstacle::ArchiveShare)
    } else if growth.is_positive() && fill.lacks(growth.added - growth.removed) {
        Some(Obstacle::StateBudget)
    } else {
        share.and_then(|share| share_obstacle(budget, share, lifetimes, pinned))
    };
    obstacle.map_or(Ok(()), |it| Err(Denial::Blocked(it, growth.index)))
}

fn share_obstacle(
    budget: &Budget,
    share: Share,
    lifetimes: Lifetimes,
    pinned: impl FnOnce() -> Pinned,
) -> Option<Obstacle> {
    let Fill { used, limit } = budget.fill;
    if budget.fill.excess() > 0 {
        // The budget is over three quarters full, so the archiver is moving rooms out of memory. In
        // this case, all state that the token subject holds counts toward its share. In an emptier
        // budget, only the rooms that it keeps in memory with expiring entries are limited.
        let limit = limit.saturating_sub(pinned().of_others);
        budget.exceeds_share(share, limit).then_some(Obstacle::StateShare)
    } else if used > limit / 2 && lifetimes == Lifetimes::InOtherRooms {
        // Limit the rooms that the subject pins (keeps in memory with entries that have a
        // lifetime). A single pinned room is always allowed, however large it is.
        let Pinned { rooms, bytes, .. } = pinned();
        (rooms > 1 && used + bytes > limit).then_some(Obstacle::Pins)
    } else {
        None
    }
}

/// Checks the bytes that new or edited messages add to one budget. Format 7 uses the same rule, but
/// does not need an edited message's whole room in memory.
pub(in crate::directory) const fn admit_messages(demand: MessageDemand) -> Result<(), Obstacle> {
    let MessageDemand { fill: Fill { used, limit }, archive, added, needed } = demand;
    // The archiver never moves the newest messages out of memory, and they can take half of the
    // budget. A write may also need existing messages in memory (`needed`), as an edit does. If
    // those take over a quarter of the budget, they might never fit beside the newest ones. They
    // are then not counted as used, so that the write does not wait forever.
    let used = if needed > limit / 4 { used.saturating_sub(needed) } else { used };
    if added == 0 {
        Ok(())
    } else if archive.is_full() {
        Err(Obstacle::ArchiveBytes)
    } else if (Fill { used, limit }).lacks(added) {
        Err(Obstacle::MessageBudget)
    } else {
        Ok(())
    }
}
