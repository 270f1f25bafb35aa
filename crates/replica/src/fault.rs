//! Deliberate bugs that tests inject to verify that the checks detect them.
//!
//! Faults need the `faults` feature, which only tests enable. Without it, `planted` is always false and has no
//! cost.

/// A deliberate violation of a protocol rule. Most of the early variants match the counterexamples in section 10 of
/// docs/internals/replication.md.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Fault {
    /// Injected bug: an entry commits once all connected servers have it, even if they are not a quorum.
    CommitWithoutQuorum,
    /// Any set of promises elects a leader, even without a quorum.
    ElectWithoutQuorum,
    /// A leader answers reads without a lease, for as long as it believes it is the leader.
    ReadsWithoutLease,
    /// Servers accept messages from lower epochs.
    OldEpochsAccepted,
    /// Injected bug: half of the servers can elect a leader if they include the leader known to their least
    /// informed member.
    TieByPresumedLeader,
    /// A restarted process loses its promises.
    PromisesForgotten,
    /// Injected bug: half of the servers can elect a leader if they include the leader of the highest known epoch,
    /// even a merely promised one.
    TieByKnown,
    /// Injected bug: half of the servers can elect a leader if they include the leader of the newest epoch whose
    /// log one of them holds, regardless of later promises.
    TieByEstablished,
    /// A server stores only its highest promise instead of all pending epochs.
    HighestPromiseOnly,
    /// Entries that a follower received on an earlier connection still count toward its read lease.
    ReceiptOutlivesLink,
    /// A server applies a commit index from any epoch to its current log.
    CommitOfOtherEpoch,
    /// All removals caused by one session expiry share a revision.
    ExpirySharesRevision,
    /// A follower acknowledges entries as durable before they are.
    AckBeforeDurable,
    /// A promise is sent before it is durable.
    PromiseBeforeDurable,
    /// The leader treats entries as committed as soon as it appends them.
    ReplyBeforeCommit,
    /// A follower treats entries as committed as soon as it receives them.
    PushBeforeCommit,
    /// The leader's lease starts when acknowledgements arrive instead of when the heartbeat was sent.
    LeaseFromReceipt,
    /// An election selects the log by the epoch of its last entry.
    LogByLastEntry,
    /// A restarted leader continues to lead its old epoch.
    RestartResumesEpoch,
    /// Snapshots omit the stored results that deduplicate retries.
    DedupeLostInSnapshot,
    /// Snapshots omit the retained messages.
    MessagesLostInSnapshot,
    /// A session expires although its client has reconnected.
    ExpiryOfAttached,
    /// A sequence number is assigned when the request arrives instead of when it is applied.
    NumberAtArrival,
    /// Injected bug: a server with an empty disk votes before it has been admitted as a voter.
    BlankVotes,
    /// A follower's read grant may outlast the leader's own lease.
    GrantBeyondLease,
    /// A new leader commits while leases from earlier epochs may still be valid.
    NoWaitForOldLeases,
    /// A commit does not wait for followers that hold a read lease.
    NoWaitForLeaseHolders,
    /// Injected bug: a server's acknowledgement counts toward committing the entry that makes it a voter.
    AdmitCountsItself,
    /// The promise of a replaced server counts toward an election.
    SupersededPromise,
    /// A server keeps its read lease after promising a higher epoch.
    LeaseOutlivesPromise,
    /// Injected bug: local reads use the applied state although the log has later entries that may be committed.
    PublishedWithoutTail,
    /// A snapshot transfer resumes from the chunks of a different snapshot.
    ResumesOtherSnapshot,
    /// A server sends chunks of its newest snapshot instead of the one being transferred.
    PieceOfNewest,
    /// Injected bug: writes that waited for their connection's session to open are submitted last one first.
    LastWriteFirst,
    /// The restored backup can be copied only from the leader of epoch 0.
    RestoredByLeaderOnly,
    /// The log advances to a format that not every server supports.
    FormatBeforeAll,
    /// A gateway applies its batch when it sends it, without waiting to read it from the log.
    AppliedWhenSent,
    /// A gateway applies every duplicate of a batch in the log.
    BatchTwice,
    /// A gateway applies batches from a departed gateway.
    DepartedBatchApplied,
    /// A gateway continues reading past unread entries that were trimmed from the log.
    GapSkipped,
    /// The coordinator trims the log beyond the snapshot in the store.
    TrimBeforeSnapshot,
    /// Servers use clocks that time synchronization slews by up to 1/12 (R20).
    SlewedClocks,
    /// Writes and reads continue under the old member list after the log has named a new one.
    ClosedLogContinues,
    /// A server votes under a new member list without the log that precedes it.
    VoteWithoutLog,
    /// A removed server still counts toward a quorum.
    RemovedCounts,
    /// Injected bug: a server's retry of a call (a write outside a session) is applied again.
    CallAppliedTwice,
    /// Injected bug: an idempotency key is not recorded.
    KeyForgotten,
    /// A full webhook backlog drops events without reporting a gap.
    WebhookGapOmitted,
    /// A session's write is applied although an earlier entry revoked its token.
    RevokedWriteApplied,
    /// Injected bug: a write outside a session is applied although an earlier entry revoked its token.
    RevokedCallApplied,
}

impl Fault {
    /// Every bug that tests can inject.
    pub const ALL: [Self; 50] = [
        Self::CommitWithoutQuorum,
        Self::ElectWithoutQuorum,
        Self::ReadsWithoutLease,
        Self::OldEpochsAccepted,
        Self::TieByPresumedLeader,
        Self::PromisesForgotten,
        Self::TieByKnown,
        Self::TieByEstablished,
        Self::HighestPromiseOnly,
        Self::ReceiptOutlivesLink,
        Self::CommitOfOtherEpoch,
        Self::ExpirySharesRevision,
        Self::AckBeforeDurable,
        Self::PromiseBeforeDurable,
        Self::ReplyBeforeCommit,
        Self::PushBeforeCommit,
        Self::LeaseFromReceipt,
        Self::LogByLastEntry,
        Self::RestartResumesEpoch,
        Self::DedupeLostInSnapshot,
        Self::MessagesLostInSnapshot,
        Self::ExpiryOfAttached,
        Self::NumberAtArrival,
        Self::BlankVotes,
        Self::GrantBeyondLease,
        Self::NoWaitForOldLeases,
        Self::NoWaitForLeaseHolders,
        Self::AdmitCountsItself,
        Self::SupersededPromise,
        Self::LeaseOutlivesPromise,
        Self::PublishedWithoutTail,
        Self::ResumesOtherSnapshot,
        Self::PieceOfNewest,
        Self::LastWriteFirst,
        Self::RestoredByLeaderOnly,
        Self::FormatBeforeAll,
        Self::AppliedWhenSent,
        Self::BatchTwice,
        Self::DepartedBatchApplied,
        Self::GapSkipped,
        Self::TrimBeforeSnapshot,
        Self::SlewedClocks,
        Self::ClosedLogContinues,
        Self::VoteWithoutLog,
        Self::RemovedCounts,
        Self::CallAppliedTwice,
        Self::KeyForgotten,
        Self::WebhookGapOmitted,
        Self::RevokedWriteApplied,
        Self::RevokedCallApplied,
    ];
}

#[cfg(feature = "faults")]
thread_local! {
    static PLANTED: std::cell::Cell<Option<Fault>> = const { std::cell::Cell::new(None) };
}

/// Injects `fault` into all servers that run on this thread. `None` clears it.
#[cfg(feature = "faults")]
pub fn plant(fault: Option<Fault>) {
    PLANTED.set(fault);
}

/// Whether `fault` is injected on this thread.
#[cfg(feature = "faults")]
#[must_use]
pub fn planted(fault: Fault) -> bool {
    PLANTED.get() == Some(fault)
}

/// Always false, because faults cannot be injected without the `faults` feature.
#[cfg(not(feature = "faults"))]
#[must_use]
pub const fn planted(_: Fault) -> bool {
    false
}
