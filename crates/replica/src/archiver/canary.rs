//! Stores a test object (canary) at every interval, and holds back the archiver's other work until
//! its first canary is confirmed (A12).
//!
//! A *canary* is an empty object with a new name. The archiver records the name in the log, stores
//! the object, and reads it back. The newest confirmed canary is the *proof*: storage that has it
//! is current. A fresh copy of the storage has the proof too, so the servers vote on a term's first
//! canary.
//!
//! # Example
//!
//! An operator copies the bucket, and points server 1 at the copy by mistake. Servers 2 and 3 still
//! use the original. Then server 1 becomes the leader.
//!
//! 1. Its archiver finds the proof, because the copy is fresh.
//! 2. It logs a new canary and stores it in the copy. It reads the proof and the canary back, and
//!    asks for a vote.
//! 3. Servers 2 and 3 report that they can read the proof, but not the new canary. They are a
//!    majority, so server 1 is outvoted.
//! 4. Server 1 resigns, and transfers its leadership. It has archived and deleted nothing.
//!
//! Without the vote, server 1 would move rooms out of memory into a bucket that the other servers
//! cannot read.

use rollcall_shared::id::NodeId;

use super::{Archiver, Notice, Owner, RETRY_MS, Reply, Task};
use crate::archive::{FaultOp, Folder, Head, ObjectId, Proof, ProofOp, View};
use crate::command::Called;
use crate::fault::{Fault, planted};

/// The servers that vote on whether they can read the archiver's test object (canary). The default
/// is a single server.
#[derive(Clone, Debug, Default)]
pub struct Servers {
    /// The archiver's own server.
    pub own: Option<NodeId>,
    /// The other members of the cluster or the other live gateways.
    pub others: Vec<Voter>,
    /// Whether another server runs a different version. Backups of an unchanged state are then not
    /// skipped, because that version might report the last backup as overdue.
    pub are_mixed: bool,
}

/// Another server that votes on a canary.
#[derive(Clone, Copy, Debug)]
pub struct Voter {
    /// The server's id.
    pub node: NodeId,
    /// Whether it is up, so that its vote is worth waiting for.
    pub is_up: bool,
}

#[derive(Debug, Default)]
pub(super) struct Canaries {
    pub(super) servers: Servers,
    /// When this archiver started, which is the start of its server's term as leader or
    /// coordinator.
    started_at_ms: Option<u64>,
    run: Option<Run>,
    stage: Stage,
    /// When the last canary was begun, and when the last attempt ended.
    began_at_ms: u64,
    ended_at_ms: u64,
    /// The pause after the last attempt, if it failed.
    retry_ms: Option<u64>,
    /// Since when the archiver has been waiting, either for its storage to become usable or for a
    /// new test object (canary) to be confirmed as readable. After too long, it counts as stalled.
    waits_since_ms: Option<u64>,
    /// Whether the last read of the object that identifies the right storage (the proof) was
    /// answered with "not found", rather than succeeding or failing otherwise.
    pub(super) lacks_proof: bool,
    /// When the archiver may next log a storage fault, or a request to give up this server's role.
    /// By then, the copy of the replicated state that it polls includes its previous entry, so it
    /// does not submit that one twice.
    quiet_until_ms: u64,
}

/// The test objects (canaries) that this archiver has begun in one folder. Their numbers are
/// consecutive, so `first` and `count` identify them all.
#[derive(Clone, Copy, Debug)]
struct Run {
    folder: Folder,
    first: u32,
    count: u32,
    /// How many test objects (canaries) this archiver had begun when a backup, or the deletion of
    /// old backups, last requested a new one. Only a later canary satisfies that request.
    outdated: u32,
}

#[derive(Debug, Default)]
enum Stage {
    #[default]
    Idle,
    Logging(Canary),
    Storing(Canary),
    /// The canary is stored. The archiver now reads the previous proof (an older canary or the
    /// folder's marker), because a directory whose volume was unmounted still accepts uploads.
    Checking(Canary),
    /// The archiver reads the new canary back. This read is last, because a volume that was
    /// unmounted during the upload and then mounted again would have the older objects but not the
    /// canary.
    Reading(Canary),
    Announcing(Canary),
    /// The other servers are reporting whether they can read the new canary. The vote began at
    /// `since_ms`.
    Voting {
        canary: Canary,
        since_ms: u64,
    },
    /// Most servers cannot read the new canary, so they use other storage than this server does.
    Outvoted,
    Confirming,
}

#[derive(Debug)]
struct Canary {
    id: ObjectId,
    /// The version that the replicated record of canaries (`Proof`) has once this canary is logged.
    /// If the record gets a higher version during the vote, the archiver starts a new canary.
    version: u64,
    previous: String,
    needs_vote: bool,
}

impl Archiver {
    /// Advances the storage test, in which a new empty object (canary) is logged, stored and read
    /// back. Returns whether the storage is proven to be up to date, so that other work may start.
    pub(super) fn poll_canary(&mut self, view: View<'_>) -> bool {
        let head = view.head();
        // If the cluster uses neither the archive nor backups, no data can be lost by writing to
        // the wrong storage, and the other servers do not report whether they can read a test
        // object (canary). The storage then needs no test.
        let is_needed = self.needs_storage(view);
        let Some(folder) = head.folder.filter(|_| is_needed) else { return true };
        if self.canaries.run.is_none_or(|it| it.folder != folder) {
            self.canaries.run =
                Some(Run { folder, first: self.next_random() as u32, count: 0, outdated: 0 });
            self.canaries.began_at_ms = 0;
            self.canaries.ended_at_ms = 0;
        }
        let is_proven = head.proof.confirmed.is_some_and(|it| self.canaries.has_made(it));
        let since = |at_ms: u64| self.now_ms.abs_diff(at_ms);
        let since_begin_ms = since(self.canaries.began_at_ms);
        let since_end_ms = since(self.canaries.ended_at_ms);
        let is_due = match self.canaries.retry_ms {
            Some(retry_ms) => since_end_ms >= retry_ms,
            None if is_proven => {
                since_begin_ms >= self.interval_ms() || self.canaries.is_outdated()
            }
            None => since_end_ms >= LAG_MS,
        };
        self.canaries.stage = match std::mem::take(&mut self.canaries.stage) {
            Stage::Idle if is_due => self.begin_canary(head, is_proven),
            Stage::Voting { .. } | Stage::Outvoted if since_begin_ms >= CONFIRMATION_TIMEOUT_MS => {
                self.begin_canary(head, is_proven)
            }
            Stage::Voting { canary, .. } if canary.id.folder != folder => self.end_canary(Some(0)),
            Stage::Voting { canary, since_ms } => self.count_votes(head, canary, since_ms),
            stage => stage,
        };
        is_proven
    }

    fn begin_canary(&mut self, head: &Head, is_proven: bool) -> Stage {
        let run @ Run { folder, first, count, .. } =
            self.canaries.run.expect("the caller has started the run");
        self.canaries.run = Some(Run { count: count.saturating_add(1), ..run });
        self.canaries.began_at_ms = self.now_ms;
        let id = ObjectId { folder, round: head.round, number: first.wrapping_add(count).into() };
        // This cluster may have been started from a copy of another cluster's disks. The replicated
        // log records the longest interval between two test objects (canaries). An archiver waits
        // two such intervals before it deletes anything, so that a running original stores a canary
        // and reveals itself. The recorded interval is not lowered until that wait is over, or a
        // restart would shorten the wait.
        let least_ms = if self.has_outwaited(&head.proof) { 0 } else { head.proof.interval_ms };
        let version = head.proof.version;
        let interval_ms = self.interval_ms().max(least_ms);
        let canary = ProofOp::Canary { id, first, version, interval_ms };
        self.start(Owner::Canary, Task::Call(canary.into()));
        if is_proven {
            self.look_for_closure(folder);
        }
        let is_alone = self.canaries.servers.others.is_empty();
        let needs_vote = !is_proven && !is_alone && !planted(Fault::CanaryWithoutMajority);
        Stage::Logging(Canary { id, version: version + 1, previous: self.proof(), needs_vote })
    }

    pub(super) fn advance_canary(&mut self, reply: Reply) {
        self.canaries.stage = match (std::mem::take(&mut self.canaries.stage), reply) {
            (Stage::Logging(it), Reply::Called(Called::Done)) => {
                self.start(Owner::Canary, Task::Put(it.id.to_string(), Vec::new()));
                Stage::Storing(it)
            }
            (Stage::Storing(it), Reply::Done) => {
                self.start(Owner::Canary, Task::Get(it.previous.clone()));
                Stage::Checking(it)
            }
            (Stage::Checking(it), Reply::Bytes(_)) => {
                self.start(Owner::Canary, Task::Get(it.id.to_string()));
                Stage::Reading(it)
            }
            (Stage::Reading(it), Reply::Bytes(_)) if it.needs_vote => {
                self.start(Owner::Canary, Task::Call(ProofOp::Stored(it.id).into()));
                Stage::Announcing(it)
            }
            (Stage::Reading(it), Reply::Bytes(_)) => self.confirm(it.id),
            (Stage::Announcing(it), Reply::Called(Called::Done)) => {
                Stage::Voting { canary: it, since_ms: self.now_ms }
            }
            (Stage::Confirming, Reply::Called(Called::Done)) => {
                self.canaries.waits_since_ms = None;
                self.end_canary(None)
            }
            (Stage::Storing(_), _) => self.end_canary(Some(LAG_MS)),
            (Stage::Checking(_) | Stage::Reading(_), _) => {
                self.handle_storage_failure();
                self.end_canary(Some(RETRY_MS))
            }
            _ => self.end_canary(Some(RETRY_MS)),
        };
    }

    fn count_votes(&mut self, head: &Head, canary: Canary, since_ms: u64) -> Stage {
        if head.proof.version > canary.version {
            return self.end_canary(Some(RETRY_MS));
        }
        let others = &self.canaries.servers.others;
        let mut seen = 1;
        let mut unseen = 0;
        let mut elsewhere = 0;
        let mut is_complete = true;
        for Voter { node, is_up } in others {
            let report = head.proof.reports.get(node);
            let is_current = report.map(|it| it.is_current);
            match report.and_then(|it| it.vote).filter(|it| it.canary == canary.id) {
                Some(vote) if vote.is_seen => seen += 1,
                Some(_) => {
                    unseen += 1;
                    elsewhere += usize::from(is_current == Some(true));
                }
                None => is_complete &= !is_up || is_current == Some(false),
            }
        }
        let is_majority = |count: usize| 2 * count > others.len() + 1;
        // In a newly created storage folder, no test object (canary) is confirmed yet, so the other
        // servers cannot check whether their storage is the right one. If most of them cannot read
        // the first canary, this server may have created the folder in the wrong storage. It then
        // gives up its role as leader or coordinator, and lets another server try once.
        let is_misplaced = head.proof.is_new
            && is_majority(unseen)
            && head.faults.allows_resigning(self.stamp_ms());
        let wait_ms = if is_complete { VOTE_MS } else { SLOW_VOTE_MS };
        if is_majority(elsewhere) || is_misplaced {
            Stage::Outvoted
        } else if is_majority(seen) || seen > elsewhere && self.now_ms.abs_diff(since_ms) >= wait_ms
        {
            self.confirm(canary.id)
        } else {
            Stage::Voting { canary, since_ms }
        }
    }

    fn confirm(&mut self, id: ObjectId) -> Stage {
        self.start(Owner::Canary, Task::Call(ProofOp::Confirm(id).into()));
        Stage::Confirming
    }

    const fn end_canary(&mut self, retry_ms: Option<u64>) -> Stage {
        self.canaries.ended_at_ms = self.now_ms;
        self.canaries.retry_ms = retry_ms;
        Stage::Idle
    }

    /// Records in the replicated log whether the archiver is stalled, that is whether it has waited
    /// too long for its storage to pass a test.
    ///
    /// If it is stalled or outvoted, and another running server may have working storage, this
    /// server resigns as leader or coordinator instead, provided that the log allows a resignation
    /// now.
    pub(super) fn watch_canaries(&mut self, view: View<'_>, may_work: bool) {
        let head = view.head();
        let now_ms = self.now_ms;
        let stamp_ms = self.stamp_ms();
        let is_needed = self.needs_storage(view);
        let canaries = &mut self.canaries;
        canaries.started_at_ms.get_or_insert(now_ms);
        let is_idle = matches!(canaries.stage, Stage::Idle) && canaries.retry_ms.is_none();
        let waits = is_needed && !(may_work && is_idle);
        canaries.waits_since_ms = waits.then(|| canaries.waits_since_ms.unwrap_or(now_ms));
        if !is_needed || now_ms < canaries.quiet_until_ms {
            return;
        }
        let waited_ms = canaries.waits_since_ms.map_or(0, |it| now_ms.saturating_sub(it));
        let is_stalled =
            waited_ms >= if canaries.lacks_proof { MISSING_MS } else { CONFIRMATION_TIMEOUT_MS };
        let has_storage = |node| {
            let is_current = head.proof.reports.get(node).is_some_and(|it| it.is_current);
            is_current || head.folder.is_none() || head.proof.is_new
        };
        let resigns = (is_stalled || matches!(canaries.stage, Stage::Outvoted))
            && head.faults.allows_resigning(stamp_ms)
            && canaries.servers.others.iter().any(|it| it.is_up && has_storage(&it.node));
        let (owner, op) = match canaries.servers.own {
            Some(own) if resigns => (Owner::Resign, FaultOp::Resign(own)),
            _ if is_stalled != head.faults.is_stalled && (is_stalled || may_work) => {
                (Owner::Report, FaultOp::Stalled(is_stalled))
            }
            _ => return,
        };
        canaries.quiet_until_ms = now_ms + LAG_MS;
        if matches!(op, FaultOp::Resign(_)) {
            self.notify(Notice::Resigning);
        }
        self.start(owner, Task::Call(op.into()));
    }

    /// The time from which this archiver may delete objects: two canary intervals after its start.
    ///
    /// This cluster may have been started from a copy of another's disks. If the original is still
    /// running, it has stored a new test object (canary) by that time, so a sweep finds the unknown
    /// canary and does not delete the original's objects (A8).
    pub(super) fn outwaited_at_ms(&self, proof: &Proof) -> u64 {
        let wait_ms = if planted(Fault::CopyDeletesEarly) { 0 } else { proof.interval_ms };
        self.canaries.started_at_ms.unwrap_or(self.now_ms).saturating_add(wait_ms.saturating_mul(2))
    }

    pub(super) fn has_outwaited(&self, proof: &Proof) -> bool {
        self.outwaited_at_ms(proof) <= self.now_ms
    }

    fn interval_ms(&self) -> u64 {
        (self.period_ms / 2).clamp(1, INTERVAL_MS)
    }
}

impl Canaries {
    /// Requests a new test of the storage. A test object (canary) that was begun before this call
    /// does not satisfy the request.
    pub(super) const fn renew(&mut self) {
        if let Some(run) = &mut self.run {
            run.outdated = run.count;
        }
    }

    /// Whether a test object (canary) that was begun after the last [`Self::renew`] has been
    /// confirmed as readable.
    pub(super) fn is_renewed(&self, proof: &Proof) -> bool {
        let Some((run, id)) = self.run.zip(proof.confirmed) else { return false };
        (run.outdated..run.count).contains(&(id.number as u32).wrapping_sub(run.first))
    }

    /// Whether this archiver made the newest test object (canary) in the replicated log. If not,
    /// another server's archiver may have taken over.
    pub(super) fn is_latest(&self, proof: &Proof) -> bool {
        proof.latest.is_some_and(|id| self.has_made(id))
    }

    fn is_outdated(&self) -> bool {
        self.run.is_some_and(|run| run.outdated == run.count)
    }

    fn has_made(&self, id: ObjectId) -> bool {
        self.run.is_some_and(|run| (id.number as u32).wrapping_sub(run.first) < run.count)
    }
}

/// The longest time between two canaries.
const INTERVAL_MS: u64 = 60_000;
/// How long the archiver waits for the servers to report (vote) whether they can read a new test
/// object, before it decides without a majority. [`SLOW_VOTE_MS`] applies instead while a server
/// that is up, and may have archive storage, has not voted.
const VOTE_MS: u64 = 2000;
const SLOW_VOTE_MS: u64 = 10_000;
/// How long the archiver waits for a new test object (canary) to be confirmed as readable, before
/// it counts as stalled.
const CONFIRMATION_TIMEOUT_MS: u64 = 15_000;
/// Replaces [`CONFIRMATION_TIMEOUT_MS`] if the storage responds but lacks the object that
/// identifies it (the proof).
///
/// Every server tests its storage every 5 s, so after this time the log shows whether another
/// server can read the proof and could take over.
const MISSING_MS: u64 = 6000;
/// How long the archiver's copy of the replicated state may take to show a log entry that was
/// applied. It is also the pause after the upload of a test object (canary) has failed.
const LAG_MS: u64 = 1000;
