//! Deliberate bugs that tests inject to verify that the checks detect them.
//!
//! Faults need the `faults` feature, which only tests enable. Without it, `planted` is always false
//! and has no cost.

/// A deliberate violation of a protocol rule. Most of the early variants match the counterexamples
/// in section 10 of docs/internals/replication.md.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Fault {
    /// Injected bug: an entry commits once all connected servers have it, even if they are not a
    /// quorum.
    CommitWithoutQuorum,
    /// Injected bug: any set of promises elects a leader, even without a quorum.
    ElectWithoutQuorum,
    /// Injected bug: a leader answers reads without a lease, for as long as it believes it is the
    /// leader.
    ReadsWithoutLease,
    /// Injected bug: servers accept messages from lower epochs.
    OldEpochsAccepted,
    /// Injected bug: exactly half of the servers can elect a leader if they include the server that
    /// the least up-to-date of them last knew as the leader.
    TieByPresumedLeader,
    /// Injected bug: a restarted server forgets its promises.
    PromisesForgotten,
    /// Injected bug: exactly half of the servers can elect a leader if they include the server that
    /// would lead the highest epoch known to them, even if that epoch only received votes and never
    /// had an elected leader.
    TieByKnown,
    /// Injected bug: exactly half of the servers can elect a leader if that half includes the
    /// leader of the newest epoch whose log one of them holds. Votes for later epochs are ignored.
    TieByEstablished,
    /// Injected bug: a server stores only the highest epoch in which it has voted. It should store
    /// every epoch in which it has voted and whose election is still unresolved.
    HighestPromiseOnly,
    /// Injected bug: the leader grants a follower a lease to answer reads, relying on log entries
    /// that the follower received over an earlier connection that has since ended.
    ReceiptOutlivesLink,
    /// Injected bug: a server applies a commit index from any epoch to its current log.
    CommitOfOtherEpoch,
    /// Injected bug: all registrations removed by one session expiry get the same revision.
    ExpirySharesRevision,
    /// Injected bug: a follower acknowledges entries as durable before they are.
    AckBeforeDurable,
    /// Injected bug: a server sends its promise before the promise is durable.
    PromiseBeforeDurable,
    /// Injected bug: the leader treats entries as committed as soon as it appends them.
    ReplyBeforeCommit,
    /// Injected bug: a follower treats entries as committed as soon as it receives them.
    PushBeforeCommit,
    /// Injected bug: the leader's lease starts when acknowledgements arrive instead of when the
    /// heartbeat was sent.
    LeaseFromReceipt,
    /// Injected bug: an election ranks each server's log by the epoch of its last entry, instead of
    /// the epoch of the last leader whose log the server adopted.
    LogByLastEntry,
    /// Injected bug: a restarted leader continues to lead its old epoch.
    RestartResumesEpoch,
    /// Injected bug: snapshots omit the stored results that deduplicate retries.
    DedupeLostInSnapshot,
    /// Injected bug: snapshots omit the retained messages.
    MessagesLostInSnapshot,
    /// Injected bug: a session expires although its client has reconnected.
    ExpiryOfAttached,
    /// Injected bug: after an incident has disconnected many clients, their sessions expire
    /// although the clients are still reconnecting one after another.
    CrowdNotAwaited,
    /// Injected bug: after an incident has disconnected many clients, the sessions of those that
    /// never return are kept long after the others have stopped reconnecting.
    CrowdHeldTooLong,
    /// Injected bug: a sequence number is assigned when the request arrives instead of when it is
    /// applied.
    NumberAtArrival,
    /// Injected bug: a server with an empty disk votes before it has been admitted as a voter.
    BlankVotes,
    /// Injected bug: a follower's read lease may outlast the leader's own lease.
    GrantBeyondLease,
    /// Injected bug: a new leader commits while leases from earlier epochs may still be valid.
    NoWaitForOldLeases,
    /// Injected bug: the leader commits a log entry before every follower with a lease to answer
    /// reads has received it.
    NoWaitForLeaseHolders,
    /// Injected bug: a new server counts toward the quorum that commits the very log entry that
    /// admits it as a voter.
    AdmitCountsItself,
    /// Injected bug: an election counts the vote (promise) of a server's former instance, although
    /// the log has since admitted a replacement under the same node id.
    SupersededPromise,
    /// Injected bug: a server keeps its read lease after voting in a higher epoch.
    LeaseOutlivesPromise,
    /// Injected bug: local reads use the applied state although the log has later entries that may
    /// be committed.
    PublishedWithoutTail,
    /// Injected bug: a snapshot transfer resumes from the chunks of a different snapshot.
    ResumesOtherSnapshot,
    /// Injected bug: a server sends chunks of its newest snapshot instead of the one being
    /// transferred.
    PieceOfNewest,
    /// Injected bug: writes that waited for their connection's session to open are submitted last
    /// one first.
    LastWriteFirst,
    /// Injected bug: servers can copy a restored backup only from the cluster's first leader (epoch
    /// 0).
    RestoredByLeaderOnly,
    /// Injected bug: the log advances to a format that not every server supports.
    FormatBeforeAll,
    /// Injected bug: a gateway applies its own batch of writes as soon as it sends the batch to the
    /// log store, without waiting to read it back from the log.
    AppliedWhenSent,
    /// Injected bug: a gateway applies every duplicate of a batch in the log.
    BatchTwice,
    /// Injected bug: a gateway applies write batches from a gateway that has left the cluster.
    DepartedBatchApplied,
    /// Injected bug: a gateway continues reading past unread entries that were trimmed from the
    /// log.
    GapSkipped,
    /// Injected bug: a gateway fails clients' requests after the normal timeout, instead of waiting
    /// longer while a slow log store is still confirming the gateway's writes.
    SlowStoreTimesOut,
    /// Injected bug: the coordinator trims log entries that the snapshot in the log store does not
    /// cover yet.
    TrimBeforeSnapshot,
    /// Injected bug: servers use clocks that time synchronization can speed up or slow down by up
    /// to 1/12 (R20).
    SlewedClocks,
    /// Injected bug: writes and reads continue under the old member list after a membership change
    /// was appended to the log.
    ClosedLogContinues,
    /// Injected bug: a server votes under a new member list although it lacks the log entries that
    /// precede the membership change.
    VoteWithoutLog,
    /// Injected bug: a removed server still counts toward a quorum.
    RemovedCounts,
    /// Injected bug: when a server retries a write that belongs to no session (a call), the write
    /// is applied a second time.
    CallAppliedTwice,
    /// Injected bug: an idempotency key is not recorded.
    KeyForgotten,
    /// Injected bug: a full webhook backlog drops events without reporting a gap.
    WebhookGapOmitted,
    /// Injected bug: a session's write is applied although an earlier entry revoked its token.
    RevokedWriteApplied,
    /// Injected bug: a write outside a session is applied although an earlier entry revoked its
    /// token.
    RevokedCallApplied,
    /// Injected bug: a subscription that resumes in several rooms gets its missed events room by
    /// room, instead of in revision order across the rooms.
    RoomsReplayedInTurn,
    /// Injected bug: after a message is removed, the range of newest messages that is protected
    /// from eviction does not extend to older ones. A server that loaded a snapshot then evicts
    /// other messages than its peers.
    WindowNotRefilled,
    /// Injected bug: an eviction is not recorded for its room, so a resuming subscription skips the
    /// message without being told of a gap.
    EvictionNotRecorded,
    /// Injected bug: an eviction in any room is reported as a gap in every room.
    GapOfOtherRoom,
    /// Injected bug: the bytes of a commit's conditions do not count toward rate limits.
    ConditionsUncharged,
    /// Injected bug: rate limits count only a tenth of a commit's state changes, rounded up.
    ChangesUncharged,
    /// Injected bug: a room state transaction that is refused because of an append keeps its
    /// earlier changes.
    PartialCommit,
    /// Injected bug: a room state transaction's precondition holds even if the entry has changed
    /// since the required revision.
    ConditionOnOlderRevision,
    /// Injected bug: an ephemeral state entry remains after its session has lost the member name
    /// under which it was written.
    EphemeralOutlivesName,
    /// Injected bug: state changes are not recorded for their room, so a resuming subscription
    /// skips evicted ones without being told of a gap.
    StateGapUnreported,
    /// Injected bug: a subscriber to some state keys gets a change with the flag `more`, which
    /// promises further changes of the same commit, although those concern other keys and never
    /// reach it.
    MoreOfOtherKeys,
    /// Injected bug: loading a snapshot drops the `ttl_s` of state entries.
    TtlLostInSnapshot,
    /// Injected bug: when a server's history of recent changes is full, it evicts the oldest change
    /// of any room, instead of one from the room with the most older data.
    HistoryEvictsOldest,
    /// Injected bug: one token subject may fill a whole memory budget for room state, instead of
    /// only its share.
    NoStateShares,
    /// Injected bug: an increment makes its entry permanent.
    IncrementDropsLifetime,
    /// Injected bug: a commit that is retried with the same idempotency key gets a result without
    /// the new values of the entries that it incremented.
    KeyForgetsValues,
    /// Injected bug: a read of a room's archived state does not fetch that state from the archive,
    /// and so finds the room empty.
    StubReadsAsEmpty,
    /// Injected bug: a commit's conditions on archived state are checked without first loading that
    /// state into memory.
    ConditionIgnoresStub,
    /// Injected bug: a subscription resumes although it missed archived messages.
    ArchivedGapUnreported,
    /// Injected bug: a full budget evicts messages although its rule has `archive_bytes`.
    ArchiveBudgetEvicts,
    /// Injected bug: the archiver records an object as archived in the replicated log without
    /// waiting for its upload to finish.
    StubBeforeUpload,
    /// Injected bug: an uploaded object is accepted in place of a room's data in memory, although
    /// that data changed after it was copied for the upload.
    StaleCopyArchived,
    /// Injected bug: the log accepts an archived object that was named before the latest sweep
    /// began, although sweeps may delete that object as unreferenced.
    ClosedRoundAccepted,
    /// Injected bug: a cluster that was restored from a backup keeps using the original cluster's
    /// archive folder, and so deletes objects there.
    ForeignFolderSwept,
    /// Injected bug: while archived data is loaded back into memory, a part is applied although it
    /// comes from another object than the one that the room now refers to.
    PartOfOtherObject,
    /// Injected bug: a read of room state that is being loaded from the archive sees only the part
    /// loaded so far, instead of using the archived object.
    PartialLoadVisible,
    /// Injected bug: when a server stops partway through loading an archived object into memory,
    /// the archiver does not finish the load.
    LoadAbandoned,
    /// Injected bug: the archiver's sweeps never delete unreferenced objects.
    OrphanKept,
    /// Injected bug: the archiver keeps deleting unreferenced objects from the archive's storage
    /// (sweeping) while a backup is being taken.
    SweepDuringBackup,
    /// Injected bug: a sweep deletes objects that the newest periodic backup names.
    SweepBeforeBackup,
    /// Injected bug: a sweep deletes archived objects that only an older, retained backup needs.
    KeptBackupSwept,
    /// Injected bug: writes to a room are applied although the archiver has paused them for an
    /// upload.
    HoldIgnored,
    /// Injected bug: when archiving a room's messages, the archiver keeps trying to merge them with
    /// an existing archived object that cannot be read.
    UnreadableAbsorbed,
    /// Injected bug: the archiver never reads an unreadable object again.
    UnreadableForever,
    /// Injected bug: a token subject may enlarge rooms that cannot be archived because they hold
    /// its ephemeral (session-bound) entries, beyond its limit for such rooms.
    PinnedGrowthUnchecked,
    /// Injected bug: when a new room rule with a longer prefix takes over archived rooms from
    /// another rule, its default limits apply to those rooms at once.
    LongerPrefixUnheld,
    /// Injected bug: the leader lowers a limit of archived rooms as its own configuration demands,
    /// although the other servers' configurations do not agree.
    LeaderLowersAlone,
    /// Injected bug: when the configuration lowers a limit of rooms with an archive, the lower
    /// limit applies at once, instead of after the delay that should follow its announcement.
    ReductionWithoutDelay,
    /// Injected bug: after the wall clocks have jumped forward, and until the cluster accepts the
    /// jump, new data is dated by the time from before the jump. It could then expire as soon as
    /// the jump is accepted.
    CorrectionIgnored,
    /// Injected bug: lowering the limits of a room rule with an archive needs the agreement of all
    /// servers only once its rooms have archived objects, instead of from the start.
    YoungHistoryUnprotected,
    /// Injected bug: the recovery of a lost archive object accepts messages that are newer than any
    /// that the lost object had.
    AdoptsBeyondRange,
    /// Injected bug: a new archiver confirms its first test object (canary) without a vote on
    /// whether the other servers can read it.
    CanaryWithoutMajority,
    /// Injected bug: a new archiver deletes objects without first waiting to detect whether its
    /// cluster is a copy of another that still uses the same folder.
    CopyDeletesEarly,
    /// Injected bug: reads of a room's history skip the second of the archived objects (segments)
    /// that hold its older messages.
    SegmentSkipped,
    /// Injected bug: reads of archived messages ignore the later edits and deletions (patches) that
    /// memory holds for them.
    PatchIgnored,
    /// Injected bug: a rewrite of archived messages discards an edit or deletion (patch) that was
    /// made during its upload.
    FoldDropsNewerPatch,
    /// Injected bug: a message that is deleted while the archiver uploads a copy of it reappears
    /// from the archive.
    FlushRevivesDeleted,
    /// Injected bug: a reaction is lost if it is added while the archiver uploads the message, for
    /// the first time or in a rewrite of its archived object.
    ReactionLostInFold,
    /// Injected bug: an archived message is still counted after its deletion.
    CountIncludesDeleted,
    /// Injected bug: an archived message is copied back into memory for editing (lifted) from a
    /// segment that has since been replaced.
    StaleLiftAccepted,
    /// Injected bug: the in-memory edit (patch) of an archived message stays after the message is
    /// evicted.
    PatchOutlivesEviction,
    /// Injected bug: an archived object with several messages (a segment) is dropped as soon as its
    /// oldest message has expired, although the newer ones have not.
    DroppedEarly,
    /// Injected bug: whenever the archiver moves a room's messages to the archive, it rewrites all
    /// of the room's archived message objects.
    MergesEverything,
    /// Injected bug: newly archived messages are never merged with the room's small recent
    /// segments.
    NeverMerges,
    /// Injected bug: a segment keeps expired messages until all of them have expired.
    ExpiredNeverCut,
    /// Injected bug: edits and deletions of archived messages stay in memory, and the periodic scan
    /// never writes them into the archive.
    PatchNeverFolded,
    /// Injected bug: a server dates and expires data by its own wall clock.
    OwnClockTrusted,
    /// Injected bug: a leader without a lease answers a read once any acknowledgement arrives after
    /// it, even that of an earlier heartbeat.
    ConfirmedByEarlierHeartbeat,
    /// Injected bug: a server that is shutting down stops before it has answered a candidate with
    /// its vote (promise). The next leader must then wait for the old leases to expire.
    LeavesBeforePromise,
}

impl Fault {
    /// Every bug that tests can inject.
    pub const ALL: [Self; 112] = [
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
        Self::CrowdNotAwaited,
        Self::CrowdHeldTooLong,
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
        Self::SlowStoreTimesOut,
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
        Self::RoomsReplayedInTurn,
        Self::WindowNotRefilled,
        Self::EvictionNotRecorded,
        Self::GapOfOtherRoom,
        Self::ConditionsUncharged,
        Self::ChangesUncharged,
        Self::PartialCommit,
        Self::ConditionOnOlderRevision,
        Self::EphemeralOutlivesName,
        Self::StateGapUnreported,
        Self::MoreOfOtherKeys,
        Self::TtlLostInSnapshot,
        Self::HistoryEvictsOldest,
        Self::NoStateShares,
        Self::IncrementDropsLifetime,
        Self::KeyForgetsValues,
        Self::StubReadsAsEmpty,
        Self::ConditionIgnoresStub,
        Self::ArchivedGapUnreported,
        Self::ArchiveBudgetEvicts,
        Self::StubBeforeUpload,
        Self::StaleCopyArchived,
        Self::ClosedRoundAccepted,
        Self::ForeignFolderSwept,
        Self::PartOfOtherObject,
        Self::PartialLoadVisible,
        Self::LoadAbandoned,
        Self::OrphanKept,
        Self::SweepDuringBackup,
        Self::SweepBeforeBackup,
        Self::KeptBackupSwept,
        Self::HoldIgnored,
        Self::UnreadableAbsorbed,
        Self::UnreadableForever,
        Self::PinnedGrowthUnchecked,
        Self::LongerPrefixUnheld,
        Self::LeaderLowersAlone,
        Self::ReductionWithoutDelay,
        Self::CorrectionIgnored,
        Self::YoungHistoryUnprotected,
        Self::AdoptsBeyondRange,
        Self::CanaryWithoutMajority,
        Self::CopyDeletesEarly,
        Self::SegmentSkipped,
        Self::PatchIgnored,
        Self::FoldDropsNewerPatch,
        Self::FlushRevivesDeleted,
        Self::ReactionLostInFold,
        Self::CountIncludesDeleted,
        Self::StaleLiftAccepted,
        Self::PatchOutlivesEviction,
        Self::DroppedEarly,
        Self::MergesEverything,
        Self::NeverMerges,
        Self::ExpiredNeverCut,
        Self::PatchNeverFolded,
        Self::OwnClockTrusted,
        Self::ConfirmedByEarlierHeartbeat,
        Self::LeavesBeforePromise,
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
