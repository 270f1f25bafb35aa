//! The archive's faults in the log, from format 7 on, so that every server reports what one of them
//! has observed.
//!
//! The order of variants and fields is part of the stored format.

use rollcall_shared::id::NodeId;
use serde::{Deserialize, Serialize};

use super::{Archived, Condition, Fill, Key, Kind, ObjectId, Op, Stub, require};
use crate::command::Call;
use crate::directory::Database;
use crate::format::OnlySince;
use crate::{Format, Rule, Since};

/// The problems of the archive as a whole, as opposed to those of one server or one stored object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Faults {
    /// The archiver cannot read, store or confirm its canaries, the empty objects with which it
    /// tests the storage.
    pub is_stalled: bool,
    /// The last sweep for unreferenced objects could not list or delete objects in the storage.
    pub cannot_delete: bool,
    /// A copy of this cluster has written to this cluster's archive folder, and
    /// `rollcall archive verify` has not completed since.
    pub is_shared: bool,
    /// The servers that gave up being leader or coordinator because they could not use the
    /// archive's storage, the most recent one last.
    resigned: Vec<NodeId>,
    resigned_at_ms: u64,
    /// The uploads of the archiver's jobs keep failing, although the storage is readable.
    #[serde(with = "Since::<8>")]
    pub cannot_upload: bool,
}

/// How full a limit such as `archive_bytes` is, for a room rule that has an archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Space {
    /// More than an eighth is free.
    Ample,
    /// At most an eighth of the limit is free. If the limit is a memory budget, loading archived
    /// data into it is refused. If it is `archive_bytes`, a member's first message in a new room is
    /// refused.
    Scarce,
    /// Nothing is free.
    UsedUp,
}

/// A step that records or clears a fault.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum FaultOp {
    Stalled(bool),
    /// Records whether a sweep that was allowed to delete unreferenced objects has failed.
    Swept {
        has_failed: bool,
    },
    /// Clears the fault `is_shared` (a copy of the cluster wrote to its folder), because a
    /// verification of the archive that started afterwards has completed.
    Verified,
    Lost {
        key: Key,
        id: ObjectId,
        is_lost: bool,
    },
    /// Records that a server cannot use the archive's storage and gives up its role. A gateway
    /// thereby becomes the last choice as coordinator. A leader transfers its leadership outside
    /// the log.
    Resign(NodeId),
    /// Flags an archived object whose reads keep failing. A later `FaultOp::Lost` entry for the
    /// object clears the flag, whether that entry reports the object as lost or as intact.
    Unreadable(#[serde(with = "OnlySince::<8>")] Key, ObjectId),
    Uploads {
        #[serde(with = "OnlySince::<8>")]
        are_failing: bool,
    },
}

impl FaultOp {
    /// The first log format that records unreadable objects and failing uploads.
    const JOBS_SINCE: Format = Format(8);

    pub(crate) fn condition(archived: &Archived, condition: Condition) -> Self {
        let key = archived.key();
        let id = archived.id();
        match condition {
            Condition::Intact => Self::Lost { key, id, is_lost: false },
            Condition::Lost => Self::Lost { key, id, is_lost: true },
            Condition::Unreadable => Self::Unreadable(key, id),
        }
    }
}

impl Space {
    const fn of(fill: Fill) -> Self {
        if fill.is_below_last_eighth() {
            Self::Ample
        } else if fill.used < fill.limit {
            Self::Scarce
        } else {
            Self::UsedUp
        }
    }
}

impl From<FaultOp> for Call {
    fn from(op: FaultOp) -> Self {
        Op::Fault(op).into()
    }
}

impl Faults {
    /// Whether a leader or coordinator that cannot use the archive's storage may give up its role
    /// now. At most one server may do so per minute.
    pub(crate) const fn allows_resigning(&self, now_ms: u64) -> bool {
        self.resigned.is_empty() || now_ms.abs_diff(self.resigned_at_ms) >= RESIGN_MS
    }

    /// The position of a gateway among those that gave up the coordinator's role for lack of
    /// storage, or `None` if it never did.
    ///
    /// Candidates for that role are sorted by this value. A gateway that never resigned comes
    /// first, and the one that resigned most recently comes last.
    pub(crate) fn resignation(&self, node: NodeId) -> Option<usize> {
        self.resigned.iter().position(|it| *it == node)
    }
}

impl Database {
    /// The faults that the log has recorded.
    #[must_use]
    pub fn archive_faults(&self) -> &Faults {
        &self.archive.head.faults
    }

    /// The number of archived objects that were missing or corrupt at their last read.
    #[must_use]
    pub const fn lost_objects(&self) -> usize {
        self.state().archived_totals().lost + self.messages().archived_totals().lost
    }

    /// The number of archived objects whose reads keep failing, but that are not known to be lost.
    #[must_use]
    pub const fn unreadable_objects(&self) -> usize {
        self.state().archived_totals().unreadable + self.messages().archived_totals().unreadable
    }

    /// How full the `archive_bytes` of a rule is, if it has that setting.
    #[must_use]
    pub fn archive_space(&self, rule: &Rule) -> Option<Space> {
        self.archive_fill(rule).map(Space::of)
    }

    /// The bytes in use of a rule's memory budget for `kind`, if the rule has an archive and that
    /// budget is at least seven eighths full.
    #[must_use]
    pub fn crowded_budget(&self, rule: &Rule, kind: Kind) -> Option<usize> {
        let fill = rule.is_archived().then(|| self.fill(rule, kind))?;
        (fill.used > 0 && !fill.is_below_last_eighth()).then_some(fill.used)
    }

    /// The call that records in the log whether an archived object is intact, lost or unreadable.
    /// `None` if the log already has that condition, or the room no longer refers to the object.
    #[must_use]
    pub fn report_condition(&self, archived: &Archived, condition: Condition) -> Option<Call> {
        let current = self.named(&archived.key(), archived.id())?;
        let op = FaultOp::condition(archived, condition);
        (current.condition() != condition).then(|| op.into())
    }

    /// The call to submit after all archived objects of this state have been verified.
    ///
    /// It clears the fault `is_shared`, which means that a copy of this cluster has written to the
    /// same folder and may have damaged objects. Returns `None` if that fault is not set.
    #[must_use]
    pub fn report_verification(&self) -> Option<Call> {
        self.archive_faults().is_shared.then(|| FaultOp::Verified.into())
    }

    /// Applies a step that records or clears a fault. Returns `None` if the step is outdated.
    pub(super) fn apply_fault(&mut self, op: &FaultOp, at_ms: u64) -> Option<()> {
        match *op {
            FaultOp::Stalled(is_stalled) => self.head_mut().faults.is_stalled = is_stalled,
            FaultOp::Swept { has_failed } => {
                let head = self.head_mut();
                head.faults.cannot_delete = has_failed;
                head.deleted_at_ms = if has_failed { head.deleted_at_ms } else { at_ms };
            }
            FaultOp::Verified => self.head_mut().faults.is_shared = false,
            FaultOp::Lost { ref key, id, is_lost } => {
                let condition = if is_lost { Condition::Lost } else { Condition::Intact };
                self.set_condition(key, id, condition)?;
            }
            FaultOp::Unreadable(ref key, id) => {
                self.set_condition(key, id, Condition::Unreadable)?
            }
            FaultOp::Uploads { are_failing } => self.head_mut().faults.cannot_upload = are_failing,
            FaultOp::Resign(node) => {
                require(self.archive_faults().allows_resigning(at_ms))?;
                let Faults { resigned, resigned_at_ms, .. } = &mut self.head_mut().faults;
                resigned.retain(|it| *it != node);
                resigned.push(node);
                resigned.drain(..resigned.len().saturating_sub(RESIGNED));
                *resigned_at_ms = at_ms;
            }
        }
        Some(())
    }

    fn set_condition(&mut self, key: &Key, id: ObjectId, condition: Condition) -> Option<()> {
        let archived = self.named(key, id)?;
        let mut stub = Stub::clone(&archived.stub);
        stub.is_lost = condition == Condition::Lost;
        stub.is_unreadable = condition == Condition::Unreadable;
        // If the damaged object was partly loaded into memory, end that load, because it cannot
        // finish and would keep the room's newer messages from being archived. The messages that
        // were already loaded are now both in memory and in the object, so `has_evicted` marks the
        // object to be rewritten without them.
        if condition != Condition::Intact
            && key.kind == Kind::Messages
            && self.format() >= FaultOp::JOBS_SINCE
        {
            stub.has_evicted |= stub.loaded.take().is_some();
        }
        self.set_stub(key, archived.position, stub);
        Some(())
    }
}

/// The least time between two servers giving up the leader's or coordinator's role for lack of
/// storage. Changing it requires a new log format.
const RESIGN_MS: u64 = 60_000;
/// How many servers the log remembers as having given up their role for lack of storage. Changing
/// it requires a new log format.
const RESIGNED: usize = 64;
