//! Decides whether a write fits into its limits. The functions take sizes and return a verdict; the
//! callers measure the state and apply the write.
//!
//! # Example
//!
//! A rule has `archive_bytes`, and a `state_bytes` budget of 1,000 KiB. Ann and Bob each want to
//! add 20 KiB to a small room. Afterwards Ann would hold 300 KiB of the budget, and Bob 50 KiB.
//!
//! 1. While 600 KiB are used, either commit is admitted.
//! 2. At 800 KiB, the budget is over three quarters full, and the archiver is moving rooms out. A
//!    subject may now hold no more than stays free, which is 180 KiB. Bob's commit is admitted, and
//!    Ann's is blocked. Otherwise she could fill the rest while the storage is down, and stop Bob's
//!    writes too.
//! 3. At 990 KiB, neither commit fits, and both are blocked.
//!
//! A *blocked* commit has no result, and can be submitted again once the archiver has made space.
//! Without `archive_bytes` nothing would make space, so the same commits are *refused*, which is
//! final.
//!
//! # Formats
//!
//! A verdict is the result of a log entry, and every server must reach the same one when it replays
//! the log. So a released rule never changes, and neither does the order of the checks (R38). This
//! file has the limits that all log formats share. The rules that divide a budget with
//! `archive_bytes` among its users belong to a format, and are in a module named after it.

pub(super) mod format6;
pub(super) mod format7;

use rollcall_shared::limits;

use crate::Format;
use crate::archive::Obstacle;
use crate::command::Cause;

/// What a commit adds to and removes from every total that has a limit.
#[derive(Debug)]
pub(super) struct Demand<'a> {
    /// The size of the state of each room that the commit changes, in the order of the rooms'
    /// names. Each is limited by the setting `room_state_bytes`, the most state that one room may
    /// have.
    pub(super) rooms: &'a [Total],
    /// For each changed room whose rule has `members_write = "own"`, the size of the state entries
    /// that belong to the committing member. The limit in each `Total` is the whole room's, and one
    /// member may use only the fraction `1 / MEMBER_SHARES` of it.
    pub(super) members: &'a [Total],
    /// The budgets of the changed rooms, in the order of their prefixes.
    pub(super) budgets: &'a [Budget],
    /// The number of the session's ephemeral entries (state entries that are deleted when the
    /// session ends), and how the commit changes that number.
    pub(super) ephemeral: (usize, Growth),
}

/// A limited total before a commit, and how the commit changes it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Total {
    pub(super) fill: Fill,
    pub(super) growth: Growth,
}

/// How much of a limit is used. For a memory budget, that includes the space that is reserved for
/// data being loaded back from the archive.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Fill {
    pub(crate) used: usize,
    pub(crate) limit: usize,
}

/// How a commit changes a total.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Growth {
    pub(super) removed: usize,
    /// The part of `removed` that had counted toward the share of the committing token subject.
    pub(super) removed_own: usize,
    pub(super) added: usize,
    /// The position, within the commit, of the last change that makes an entry larger.
    pub(super) index: usize,
}

/// A `state_bytes` budget in which a commit changes rooms.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Budget {
    pub(super) fill: Fill,
    /// The part of `fill` that is reserved for rooms that are being loaded back from the archive.
    pub(super) reserved: usize,
    pub(super) growth: Growth,
    /// The bytes of the changed rooms before the commit.
    pub(super) own_rooms: usize,
    /// Whether the commit makes any room of this budget larger.
    ///
    /// The subject's share of the budget is then checked, even if the commit deletes as much in
    /// another room. Otherwise a subject could keep moving other users' space to its own rooms.
    pub(super) has_larger_room: bool,
    /// How much of the archive's size limit (the setting `archive_bytes`) is used. `None` if the
    /// room rule that defines this budget has no archive.
    pub(super) archive: Option<Fill>,
    /// How much of this budget the commit's token subject holds, or `None` if the commit has no
    /// subject.
    pub(super) share: Option<Share>,
}

/// How many bytes of a budget the state entries of the committing token subject take.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Share {
    /// The bytes in memory.
    pub(super) held: usize,
    /// The bytes that the subject's state counts against the archive's size limit, `archive_bytes`.
    pub(super) archived: usize,
}

/// An archived room that must be loaded for a commit.
#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    /// The position of the room's budget among those of the commit.
    pub(super) budget: usize,
    pub(super) bytes: usize,
    pub(super) has_started: bool,
}

/// A memory budget into which archived data is to be loaded back.
#[derive(Clone, Copy, Debug)]
pub(super) struct LoadBudget {
    pub(super) fill: Fill,
    /// Whether the budget's room rule still has `archive_bytes`. Only then does the archiver make
    /// space, by moving other rooms out of memory.
    pub(super) is_archived: bool,
    /// The size of the rooms that the commit needs and that are already in memory. Loading the
    /// commit's archived rooms could push these out to the archive. The value is 0 if the log's
    /// format is older than [`FORMAT_10`].
    pub(super) resident: usize,
}

/// What a write adds to a `message_bytes` budget whose rule has `archive_bytes`.
#[derive(Clone, Copy, Debug)]
pub(super) struct MessageDemand {
    pub(super) fill: Fill,
    pub(super) archive: Fill,
    pub(super) added: usize,
    /// The bytes of existing messages that must be in memory for the write.
    ///
    /// An edit in log format 6 needs all messages of its room. Later formats need at most the
    /// edited message, if that was copied back from the archive.
    pub(super) needed: usize,
}

/// Why a commit is not admitted. The number is the position, within the commit, of the change that
/// the error names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Denial {
    /// The commit is refused for good. Unlike `Blocked`, the refusal is the commit's final result.
    Refused(Cause, usize),
    /// The commit cannot be applied now. It changes nothing, and no result is stored for it, so a
    /// retry is checked afresh (rule A6 of docs/internals/archive.md).
    Blocked(Obstacle, usize),
}

/// Checks a commit whose rooms are in memory against each limit in turn, and reports the first that
/// it exceeds.
///
/// A budget whose room rule has `archive_bytes` is checked by the callback `archived`, because
/// those checks differ between log formats. The callback receives the budget's index in
/// `demand.budgets`, and how much of `archive_bytes` is used.
pub(super) fn admit(
    demand: &Demand<'_>,
    archived: impl Fn(usize, Fill) -> Result<(), Denial>,
) -> Result<(), Denial> {
    for Total { fill, growth } in demand.rooms {
        growth.check(*fill, Cause::RoomBytes)?;
    }
    for Total { fill, growth } in demand.members {
        growth.check(Fill { limit: fill.limit / MEMBER_SHARES, ..*fill }, Cause::MemberBytes)?;
    }
    for (at, budget) in demand.budgets.iter().enumerate() {
        match budget.archive {
            Some(archive) => archived(at, archive)?,
            None => admit_without_archive(budget)?,
        }
    }
    let (used, growth) = demand.ephemeral;
    growth.check(Fill { used, limit: limits::EPHEMERAL_ENTRIES }, Cause::Ephemeral)
}

fn admit_without_archive(budget: &Budget) -> Result<(), Denial> {
    budget.growth.check(budget.fill, Cause::BudgetBytes)?;
    let share = budget.share.filter(|_| budget.has_larger_room);
    if share.is_some_and(|share| budget.exceeds_share(share, budget.fill.limit)) {
        return Err(Denial::Refused(Cause::ShareBytes, budget.growth.index));
    }
    Ok(())
}

/// Refuses a commit that must load archived rooms if several of its rooms together exceed half of
/// their budget, or if a room does not fit into a budget without an archive. The error has the
/// position in `loads` of the room to report.
///
/// The commit's rooms in memory count too. Otherwise a commit to 75 rooms, of which 50 fit, loads
/// the missing 25, which evicts 25 others, and so on for ever.
fn check_load_sizes(loads: &[Load], budgets: &[LoadBudget]) -> Result<(), (Obstacle, usize)> {
    let in_memory = |budget: &LoadBudget| (usize::from(budget.resident > 0), budget.resident);
    let mut totals: Vec<_> = budgets.iter().map(in_memory).collect();
    for (at, load) in loads.iter().enumerate() {
        let (budget, (rooms, bytes)) = (budgets[load.budget], &mut totals[load.budget]);
        (*rooms, *bytes) = (*rooms + 1, *bytes + load.bytes);
        if *rooms > 1 && *bytes > budget.fill.limit / 2 {
            return Err((Obstacle::LoadBytes, at));
        }
        if !budget.is_archived && !load.has_started && !budget.has_space_for(load.bytes) {
            return Err((Obstacle::NoSpace, at));
        }
    }
    Ok(())
}

/// Whether a member may send the first message of a room, given how much of the archive's size
/// limit, `archive_bytes`, is used.
///
/// The last eighth of that limit is reserved for rooms that already have messages. A room's first
/// message counts as 64 KiB toward the limit, and messages have no limit per user. One member could
/// otherwise create rooms until the existing ones have no space left.
pub(super) const fn admits_new_room(archive: Fill) -> bool {
    archive.is_below_last_eighth()
}

impl Fill {
    /// The bytes that the archiver must move to leave the budget three quarters full.
    pub(crate) const fn excess(self) -> usize {
        self.used.saturating_sub(self.limit - self.limit / 4)
    }

    /// Whether a write that adds this many bytes must wait for the archiver. The archiver makes
    /// space only in a budget that is over three quarters full. Below that, a large write would
    /// wait forever, so it may overfill the budget.
    const fn lacks(self, added: usize) -> bool {
        self.excess() > 0 && self.used + added > self.limit
    }

    pub(crate) const fn is_below_last_eighth(self) -> bool {
        self.used < self.limit - self.limit / 8
    }

    const fn is_full(self) -> bool {
        self.used >= self.limit
    }
}

impl Growth {
    pub(super) fn add(&mut self, other: Self) {
        self.removed += other.removed;
        self.removed_own += other.removed_own;
        self.added += other.added;
        if other.is_positive() {
            self.index = self.index.max(other.index);
        }
    }

    pub(super) const fn is_positive(self) -> bool {
        self.added > self.removed
    }

    /// Refuses growth beyond the limit. A total that is already above a lowered limit may stay or
    /// shrink.
    const fn check(self, fill: Fill, cause: Cause) -> Result<(), Denial> {
        let fits = !self.is_positive() || fill.used + self.added - self.removed <= fill.limit;
        if fits { Ok(()) } else { Err(Denial::Refused(cause, self.index)) }
    }
}

impl Budget {
    /// Whether the commit would leave its token subject holding more bytes than remain free of
    /// `limit`.
    ///
    /// One subject thus gets at most half of what the others leave: if they use 400 of 1,000 KiB,
    /// it may hold 300 KiB. No commit fails this check while the budget is at most half full.
    const fn exceeds_share(&self, share: Share, limit: usize) -> bool {
        let Growth { removed, removed_own, added, .. } = self.growth;
        let held = (share.held + added).saturating_sub(removed_own);
        let used = self.fill.used - self.reserved + added - removed;
        used + held > limit
    }
}

impl LoadBudget {
    /// Whether an archived object of this size may start to be loaded into the budget.
    ///
    /// If the budget has an archive, the load may overfill it, because the archiver then moves
    /// other data out. Otherwise the whole object must fit.
    pub(super) const fn has_space_for(self, bytes: usize) -> bool {
        if self.is_archived {
            self.fill.is_below_last_eighth()
        } else {
            self.fill.used + bytes <= self.fill.limit
        }
    }
}

/// The first log format in which the rules of [`format7`] divide a budget among its users.
pub(super) const FORMAT_7: Format = Format(7);
/// The first log format in which a commit's rooms that are already in memory
/// ([`LoadBudget::resident`]) count toward the limit on what it may load from the archive.
pub(super) const FORMAT_10: Format = Format(10);
/// Under the setting `members_write = "own"`, one member's state entries may use the room's limit
/// `room_state_bytes` divided by this number.
const MEMBER_SHARES: usize = 8;

#[cfg(test)]
mod tests;
