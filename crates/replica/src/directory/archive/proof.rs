//! The replicated record of *canaries*, from log format 7 on. A canary is an empty object with a
//! random name, which the archiver logs, stores and reads back.
//!
//! A server that can read the newest confirmed canary knows that its storage is current, and not an
//! outdated copy (A12). A canary that the log does not know shows that a copy of the cluster writes
//! to the same folder (A8). The archiver's side is in `archiver/canary.rs`.
//!
//! The order of variants and fields is part of the stored format.

use std::collections::BTreeMap;
use std::sync::Arc;

use rollcall_shared::id::NodeId;
use serde::{Deserialize, Serialize};

use super::{Folder, Head, ObjectId, Op, require};
use crate::Format;
use crate::command::Call;
use crate::directory::Database;

/// What the log knows about the canaries in the current archive folder. A canary is an empty object
/// that the archiver stores and reads back to test the storage.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Proof {
    /// Increases whenever a canary is logged or confirmed. A new canary must name the current
    /// version, so an outdated archiver cannot add one.
    pub(crate) version: u64,
    /// The longest time that the running archiver lets pass between storing two canaries (test
    /// objects).
    pub(crate) interval_ms: u64,
    /// Whether an archiver created the folder and has not yet confirmed a canary (test object) in
    /// it. Uploads start only after that, so such a folder holds no data.
    pub(crate) is_new: bool,
    /// The canaries (test objects) that the most recent archivers have logged, with one record for
    /// each archiver's term of office, oldest first.
    runs: Vec<Run>,
    /// The first round (sweep number) from which `runs` lists every canary. An unlisted canary of
    /// an earlier round may still be this cluster's, because `runs` drops its oldest records.
    remembered_from: u32,
    /// The last canary (test object) that was logged. Only this one can still be confirmed as
    /// readable.
    pub(crate) latest: Option<ObjectId>,
    /// Whether the canary `latest` has been stored, and the servers are voting on whether they can
    /// read it.
    is_pending: bool,
    pub(crate) confirmed: Option<ObjectId>,
    pub(crate) reports: BTreeMap<NodeId, Report>,
    /// The first round (sweep number) whose canaries must not be deleted yet. Those of earlier
    /// rounds are over five minutes old.
    young_from: u32,
    /// The number (round) of a recent sweep for unreferenced objects, and when that sweep began.
    /// Five minutes later, this round is copied to `young_from`, which allows deleting the test
    /// objects (canaries) stored before that sweep.
    aging: RoundStart,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct RoundStart {
    round: u32,
    at_ms: u64,
}

/// The canaries (test objects) of one archiver's term as leader or coordinator. Their numbers are
/// consecutive, so the first and the last describe all of them.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Run {
    first: ObjectId,
    last: ObjectId,
}

/// One server's report of which test objects it can read from the archive's storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Report {
    /// Whether the server's storage is up to date: it has the last confirmed canary (test object)
    /// or, if there is none yet, the folder's marker object.
    pub(crate) is_current: bool,
    pub(crate) vote: Option<Vote>,
}

/// Whether a server could read a newly stored canary (test object). The votes show whether the
/// archiver writes to the storage that the other servers read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Vote {
    #[serde(rename = "claim")]
    pub(crate) canary: ObjectId,
    pub(crate) is_seen: bool,
}

/// A log step that changes the [`Proof`], the record of the canaries (empty objects) with which the
/// archiver tests its storage.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum ProofOp {
    /// Records a canary (test object) before it is stored. `first` is the number of the first
    /// canary that this archiver made in its term.
    #[serde(rename = "Claim")]
    Canary {
        id: ObjectId,
        first: u32,
        version: u64,
        interval_ms: u64,
    },
    /// Records that this canary (test object) has been stored, which asks every server to report
    /// whether it can read it.
    Stored(ObjectId),
    Seen {
        node: NodeId,
        folder: Folder,
        report: Report,
    },
    Confirm(ObjectId),
    /// Makes the cluster stop writing to this folder of the archive storage, so that the archiver
    /// creates a new one, as it does after `rollcall rescue`. With `only_if_new`, the step applies
    /// only to a folder that holds no data yet.
    Abandon {
        folder: Folder,
        only_if_new: bool,
    },
}

/// The objects that a server reads to check its storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Probe {
    /// The current folder, whose marker shows that the storage is this cluster's.
    pub folder: Folder,
    /// The newest confirmed canary, an empty test object. An outdated copy of the storage lacks it.
    pub confirmed: Option<ObjectId>,
    /// A newly stored canary (test object). Each server tries to read it and reports the result as
    /// its vote.
    pub pending: Option<ObjectId>,
}

impl Probe {
    /// The name of the object that a server reads to check that its storage is up to date: the
    /// confirmed canary (test object), or else the folder's marker.
    pub(crate) fn name(&self) -> String {
        self.confirmed.map_or_else(|| self.folder.marker(), |it| it.to_string())
    }
}

impl From<ProofOp> for Call {
    fn from(op: ProofOp) -> Self {
        Op::Proof(op).into()
    }
}

impl Database {
    /// What a server must read to check its storage. `None` while there is no folder.
    #[must_use]
    pub fn archive_probe(&self) -> Option<Probe> {
        self.archive.head.probe()
    }

    /// The call that reports which of the test objects in `probe` the server `node` could read from
    /// its archive storage. `None` if the log already has the same report.
    #[must_use]
    pub fn report_probe(
        &self,
        node: NodeId,
        probe: Probe,
        is_current: bool,
        sees_pending: bool,
    ) -> Option<Call> {
        let vote = probe.pending.map(|canary| Vote { canary, is_seen: sees_pending });
        let logged = self.archive.head.proof.reports.get(&node);
        let is_logged = logged
            .is_some_and(|it| it.is_current == is_current && (vote.is_none() || it.vote == vote));
        let seen =
            ProofOp::Seen { node, folder: probe.folder, report: Report { is_current, vote } };
        (!is_logged).then(|| seen.into())
    }

    /// Whether this server last reported that its storage is current. `None` without a report.
    #[must_use]
    pub fn has_current_storage(&self, node: NodeId) -> Option<bool> {
        self.archive.head.proof.reports.get(&node).map(|it| it.is_current)
    }

    /// Whether the log's format can record periodic tests of the storage (`ProofOp`) and the
    /// archive's faults (`FaultOp`).
    pub(super) fn has_proofs(&self) -> bool {
        self.format() >= SINCE
    }
}

/// The call that makes the cluster stop writing to the archive folder `folder`, so that the
/// archiver starts a new one.
#[must_use]
pub fn abandon_folder(folder: Folder) -> Call {
    ProofOp::Abandon { folder, only_if_new: false }.into()
}

impl Head {
    pub(crate) fn probe(&self) -> Option<Probe> {
        let Proof { confirmed, latest, is_pending, .. } = *self.proof;
        Some(Probe { folder: self.folder?, confirmed, pending: latest.filter(|_| is_pending) })
    }

    pub(super) fn proof_mut(&mut self) -> &mut Proof {
        Arc::make_mut(&mut self.proof)
    }

    /// Applies a log entry that changes the record of the archive's storage tests (`Proof`).
    /// Returns `None` if the entry is outdated.
    pub(super) fn apply_proof(&mut self, op: &ProofOp) -> Option<()> {
        match *op {
            ProofOp::Canary { id, first, version, interval_ms } => {
                require(self.folder == Some(id.folder) && id.round <= self.round)?;
                require(self.proof.version == version)?;
                self.proof_mut().add(id, first, interval_ms);
            }
            ProofOp::Stored(id) => {
                require(self.proof.is_unconfirmed(id))?;
                self.proof_mut().is_pending = true;
            }
            ProofOp::Seen { node, folder, report } => {
                require(self.folder == Some(folder))?;
                self.proof_mut().reports.insert(node, report);
            }
            ProofOp::Confirm(id) => {
                require(self.proof.is_unconfirmed(id))?;
                self.proof_mut().confirm(id);
            }
            ProofOp::Abandon { folder, only_if_new } => {
                require(self.folder == Some(folder) && (self.proof.is_new || !only_if_new))?;
                self.leave_folder();
            }
        }
        Some(())
    }
}

impl Proof {
    /// Whether this cluster has logged this canary (test object). One that is older than the
    /// remembered ones also counts, because it may be this cluster's.
    pub(super) fn knows(&self, id: ObjectId) -> bool {
        id.round < self.remembered_from || self.runs.iter().rev().any(|it| it.contains(id))
    }

    /// Whether this canary (test object) must not be deleted yet.
    ///
    /// A server may still read it to check its storage. A copy of the cluster may also still have
    /// to find it, to notice that the two share a folder.
    pub(crate) fn keeps(&self, id: ObjectId) -> bool {
        id.round >= self.young_from || [self.confirmed, self.latest].contains(&Some(id))
    }

    pub(super) const fn note_round(&mut self, round: u32, at_ms: u64) {
        if at_ms.abs_diff(self.aging.at_ms) >= KEPT_MS {
            self.young_from = self.aging.round;
            self.aging = RoundStart { round, at_ms };
        }
    }

    fn is_unconfirmed(&self, id: ObjectId) -> bool {
        self.latest == Some(id) && self.confirmed != Some(id)
    }

    fn add(&mut self, id: ObjectId, first: u32, interval_ms: u64) {
        match self.runs.last_mut().filter(|it| it.first.number == u64::from(first)) {
            Some(run) => run.last = ObjectId { round: id.round.max(run.last.round), ..id },
            None => {
                let first = ObjectId { number: first.into(), ..id };
                self.runs.push(Run { first, last: id });
            }
        }
        if self.runs.len() > RUNS {
            let dropped = self.runs.remove(0).last.round;
            self.remembered_from = self.remembered_from.max(dropped.saturating_add(1));
        }
        self.latest = Some(id);
        self.is_pending = false;
        self.version += 1;
        self.interval_ms = interval_ms;
    }

    fn confirm(&mut self, id: ObjectId) {
        if std::mem::take(&mut self.is_pending) {
            // Keep only the storage reports of the servers that voted on this canary. That removes
            // the reports of servers that have left the cluster. A server that was merely slow
            // reports again.
            self.reports.retain(|_, report| {
                report.is_current = report.vote == Some(Vote { canary: id, is_seen: true });
                report.vote.take().is_some_and(|it| it.canary == id)
            });
        }
        self.version += 1;
        self.confirmed = Some(id);
        self.is_new = false;
    }
}

impl Run {
    fn contains(&self, id: ObjectId) -> bool {
        let offset = |it: ObjectId| (it.number as u32).wrapping_sub(self.first.number as u32);
        (self.first.round..=self.last.round).contains(&id.round) && offset(id) <= offset(self.last)
    }
}

/// The first log format that records the archive's faults, and the canaries (empty objects) with
/// which the archiver periodically tests its storage.
const SINCE: Format = Format(7);
/// For how many archivers' terms the log remembers the canaries (test objects) that they stored.
/// Changing it requires a new log format.
const RUNS: usize = 256;
/// The least time for which a canary (test object) stays in the storage before a sweep may delete
/// it. Changing it requires a new log format.
const KEPT_MS: u64 = 300_000;
