//! Applies the outbox's commits. Each also updates the *cursor*, the state entry that records how
//! many calls have been applied.
//!
//! A commit is conditional on the cursor's revision, so a relay (the task that delivers the calls)
//! can change nothing once another relay has replaced it.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use rollcall_replica::Refused;
use rollcall_replica::archive::{Blocked, Obstacle};
use rollcall_replica::command::{Call, Cause, Commit, Uncommitted};
use rollcall_replica::gate::Share;
use rollcall_replica::operation::{Outcome, Rejection};
use rollcall_shared::id::{Prefix, Revision};

use super::cursor::{self, Cursor, Revisions};
use super::host::Host;
use super::plan;
use crate::runtime::clock;

pub(super) struct Writer<'a, H> {
    host: &'a H,
    /// The cursor that this relay wrote last, or `None` if a later write has an unknown outcome.
    /// The relay continues from it if the stored cursor has expired or was erased.
    pub(super) written: Option<Cursor>,
    pub(super) revisions: Revisions,
    /// Whether a commit may wait for the archive to load a room, which delays all later commits.
    ///
    /// While loads are quick, waiting lets a transaction be applied as one commit. The flag is
    /// cleared after one wait has timed out, because an outage of the archive would otherwise cost
    /// a timeout for each archived room.
    pub(super) is_patient: bool,
    /// When the database formed the current batch. Each commit carries this time, so that the
    /// cluster can find the data of the batches that a restored database has lost. It is `None` if
    /// the log's format cannot store it.
    pub(super) batch_us: Option<u64>,
    /// The most commits to have in flight at once. It shrinks after a failure, because each commit
    /// depends on the previous one, so all commits after a failed one are wasted.
    depth: usize,
}

/// Why a commit was not applied, and the explanation for the operator.
pub(super) struct Failure {
    pub(super) kind: FailureKind,
    pub(super) message: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FailureKind {
    /// A call is invalid, or exceeds a limit or the memory.
    Refused,
    /// The commit has waited in vain for a room to be loaded from the archive, or for space in a
    /// full memory budget.
    Blocked,
    /// The commit needs more archived rooms than fit into their memory budget at once.
    TooWide,
    /// The failure has nothing to do with the calls, for example because there is no quorum. The
    /// commit may have been applied.
    Interrupted,
}

impl<'a, H: Host> Writer<'a, H> {
    pub(super) fn new(host: &'a H) -> Self {
        let revisions = Revisions::default();
        Self { host, written: None, revisions, is_patient: true, batch_us: None, depth: MAX_DEPTH }
    }

    /// Reserves the name prefix of the room in which the outbox records its progress (the cursor).
    /// That hides the room from webhooks and listings.
    pub(super) async fn reserve(&self) -> Result<(), String> {
        if self.host.database().reserved_prefix(cursor::PREFIX).is_some() {
            return Ok(());
        }

        let prefix = Prefix::new(cursor::PREFIX).expect("the prefix is valid");
        match self.host.apply(Share::Exempt, Call::Reserve(prefix)).await {
            Ok(Outcome::Rejected(_)) => Err("the cluster has too many reserved prefixes".into()),
            Ok(_) => Ok(()),
            Err(failure) => Err(self.host.explain_failure(failure)),
        }
    }

    /// Stores a cursor in a commit of its own, without applying any call.
    pub(super) async fn store(&mut self, cursor: Cursor) -> Result<(), String> {
        let result = self.commit(Share::Exempt, Commit::default(), cursor, true).await;
        result.map_err(|failure| format!("cannot store the cursor: {}", failure.message))
    }

    pub(super) async fn apply(
        &mut self,
        calls: &[plan::Call],
        cursor: Cursor,
    ) -> Result<(), Failure> {
        let commit = self.admit(calls)?;
        self.commit(self.host.share(), commit, cursor, self.is_patient).await
    }

    /// Applies the first `units` (ranges of calls that must stay together) in several commits that
    /// are in flight at once, and so share their disk writes. Returns the number of units applied.
    ///
    /// This must directly follow a commit that stored the cursor. It does not report why a commit
    /// was rejected, because the caller then tries that commit again alone.
    pub(super) async fn pipeline(
        &mut self,
        calls: &[plan::Call],
        units: &[Range<usize>],
        cursor: &mut Cursor,
    ) -> Result<usize, String> {
        let share = self.host.share();
        let host = self.host;
        let mut rest = units;
        let mut commits = Vec::new();
        while !rest.is_empty() && commits.len() < self.depth {
            let count = plan::sharing(calls, rest);
            let next = Cursor { offset: rest[count - 1].end, ..*cursor };
            let Ok(mut commit) = self.admit(&calls[rest[0].start..next.offset]) else { break };

            let index = commit.changes.len() as u64;
            next.append(&mut commit, self.revisions, commits.len());
            let call = Call::Commit { commit: Arc::new(commit), key: None };
            let result = host.apply(share, call);
            commits.push(async move { (count, next, index, result.await) });
            rest = &rest[count..];
        }

        let mut applied = 0;
        for (done, (count, next, index, result)) in join_all(commits).await.into_iter().enumerate()
        {
            match result {
                Ok(Outcome::Committed { first, .. }) => {
                    self.revisions.trail = Revision(first.0 + index);
                    self.written = Some(next);
                    *cursor = next;
                    applied += count;
                }
                Err(Refused::OutcomeUnknown) => {
                    self.written = None;
                    return Err(self.host.explain_failure(Refused::OutcomeUnknown));
                }
                Ok(_) | Err(_) => {
                    self.depth = done.max(1);
                    return Ok(applied);
                }
            }
        }
        self.depth = (self.depth * 2).min(MAX_DEPTH);
        Ok(applied)
    }

    fn admit(&self, calls: &[plan::Call]) -> Result<Commit, Failure> {
        let commit = plan::commit(calls).and_then(|commit| self.host.admit(commit));
        let mut commit = commit.map_err(|error| FailureKind::Refused.because(error.message))?;
        commit.provenance = self.batch_us.map(|batch_us| plan::provenance(calls, batch_us));

        if self.host.database().must_split(&commit) {
            return Err(FailureKind::TooWide.because("the commit has too many archived rooms"));
        }
        if self.host.lacks_memory(&commit) {
            return Err(FailureKind::Refused.because("the memory guard refuses the commit"));
        }
        Ok(commit)
    }

    /// Applies a commit that also stores `cursor`, the outbox's record of how many calls it has
    /// applied. The commit fails if another writer has changed the stored cursor.
    async fn commit(
        &mut self,
        share: Share,
        mut commit: Commit,
        cursor: Cursor,
        may_wait: bool,
    ) -> Result<(), Failure> {
        let index = commit.changes.len() as u64;
        cursor.store(&mut commit, self.revisions);
        let commit = Arc::new(commit);
        let call = Call::Commit { commit: Arc::clone(&commit), key: None };

        let started = clock::timer_now();
        loop {
            let outcome = self.submit(share, call.clone()).await?;
            if let Outcome::Committed { first, .. } = outcome {
                self.revisions =
                    Revisions { cursor: Revision(first.0 + index), trail: Revision(0) };
                self.written = Some(cursor);
                return Ok(());
            }
            let Outcome::Rejected(rejection) = outcome else {
                unreachable!("a commit is applied or rejected")
            };

            let Rejection::Blocked(blocked) = &rejection else {
                return Err(self.failure(rejection, &commit));
            };
            if !may_wait || !blocked.by.is_temporary() {
                return Err(self.failure(rejection, &commit));
            }

            let deadline = started + PATIENCE;
            if let Err(error) = self.host.unblock(blocked, &call, started, deadline).await {
                // If this wait timed out, later commits no longer wait for the archive. A quick
                // error does not have that effect, because it concerns only its own room and has
                // delayed no other.
                self.is_patient &= clock::timer_now() < deadline;
                return Err(FailureKind::Blocked.because(error.message));
            }
        }
    }

    async fn submit(&mut self, share: Share, call: Call) -> Result<Outcome, Failure> {
        let result = self.host.apply(share, call).await;
        if matches!(result, Err(Refused::OutcomeUnknown)) {
            self.written = None;
        }
        result.map_err(|why| FailureKind::Interrupted.because(self.host.explain_failure(why)))
    }

    fn failure(&self, rejection: Rejection, commit: &Commit) -> Failure {
        // The only conditions in an outbox commit check that the stored cursor (the record of
        // delivery progress) is unchanged. So a failed condition means that another writer has
        // changed the cursor.
        let is_fenced = matches!(
            rejection,
            Rejection::Uncommitted(Uncommitted { cause: Cause::Condition(_), .. })
        );
        // `LoadBytes` means that the commit needs an archived room, but that its rooms are together
        // too large to be loaded for one commit. The excess may come only from the outbox's own
        // room, in which every commit records its progress. So treat the failure as temporary: the
        // archived rooms can still be loaded separately from a commit.
        let is_blocked = matches!(
            rejection,
            Rejection::Blocked(Blocked { by, .. }) if by.is_temporary() || by == Obstacle::LoadBytes
        );

        let kind = if is_fenced {
            FailureKind::Interrupted
        } else if is_blocked {
            FailureKind::Blocked
        } else {
            FailureKind::Refused
        };
        kind.because(self.host.explain_rejection(rejection, commit))
    }
}

impl FailureKind {
    fn because(self, message: impl Into<String>) -> Failure {
        Failure { kind: self, message: message.into() }
    }
}

const MAX_DEPTH: usize = 100;
/// The longest time for which a commit waits for the archive.
const PATIENCE: Duration = Duration::from_secs(1);
