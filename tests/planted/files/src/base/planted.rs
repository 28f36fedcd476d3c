//! The bugs that are planted outside Raft. `SUNSTAR_MISTAKE` names one, and the whole process has it.

use std::sync::LazyLock;

/// Whether the named bug is enabled in this process.
#[macro_export]
macro_rules! planted {
    ($name:ident) => {
        *$crate::planted::CHOSEN == Some($crate::planted::Bug::$name)
    };
}

/// Declares the enum `Bug`, and `BUGS`.
#[macro_export]
macro_rules! planted_bugs {
    ($($(#[$doc:meta])+ $name:ident,)+) => {
        /// A deliberate bug that tests must find.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Bug {
            $($(#[$doc])+ $name,)+
        }

        /// Every bug, with its name.
        pub const BUGS: &[(&str, Bug)] = &[$((stringify!($name), Bug::$name)),+];
    };
}

/// The bug of this process. An unknown name panics, because the run would seem to show that the bug does no harm.
pub static CHOSEN: LazyLock<Option<Bug>> = LazyLock::new(|| {
    let name = std::env::var("SUNSTAR_MISTAKE").ok()?;
    let found = BUGS.iter().find(|it| it.0 == name);
    Some(found.unwrap_or_else(|| panic!("SUNSTAR_MISTAKE={name}: no such bug")).1)
});

/// The name of each bug, crate by crate.
pub fn names() -> Vec<&'static str> {
    BUGS.iter().map(|it| it.0).collect()
}

/// Whether a hunt is to look for this bug. `SUNSTAR_BUG` may list parts of names, with commas between them.
pub fn is_wanted(name: &str) -> bool {
    std::env::var("SUNSTAR_BUG").unwrap_or_default().split(',').any(|part| name.contains(part))
}

planted_bugs! {
    // --- wal ---
    // No bug skips the check of which process run wrote a batch, because that would have no effect: the chained header
    // checksum covers the run's ID, so a batch from before a restart fails that check anyway.
    /// A batch counts as durable when its own write completes, even if earlier writes are in flight.
    AcksOutOfOrder,
    /// A batch header reports all earlier batches as durable, even those in flight.
    DurableUptoOfIssued,
    /// An idle log writes no final empty batch, so damage to its last batch looks like a torn write.
    NoClosingBatch,
    /// All segments have the same salt, so a recycled segment's old batches look like new ones.
    SaltReused,
    /// A restarted process does not increment the restart counter that it writes into the log's headers.
    RunReused,
    /// A released segment is overwritten before its release is durable.
    RecycledTooSoon,
    /// A segment is released before the records that freed it are durable.
    GivenUpTooSoon,
    /// Trimming releases one entry more than the snapshot covers.
    TrimsTooFar,
    /// A new segment does not repeat the votes of the old ones.
    PreambleWithoutVotes,
    /// A new segment's first batch omits each group's latest log reset record.
    PreambleWithoutResets,
    /// A new segment does not repeat the records of possible data loss.
    PreambleWithoutDoubts,
    /// Batch header checksums are not verified.
    HeaderUnchecked,
    /// Payload checksums are not verified.
    PayloadUnchecked,
    /// Salts are not verified, so stale batches in a recycled segment are accepted.
    SaltUnchecked,
    /// A batch is accepted by its number alone, without checking its predecessor's checksum.
    ChainUnchecked,
    /// Damaged durable batches are truncated like a torn write.
    DamageCutOff,
    /// Recovery ignores the file that records where the log ends, so the loss of the last batches goes unnoticed.
    TailLossUnnoticed,
    /// Recovery keeps the entries that follow a lost entry.
    HolesIgnored,
    /// Replaying a log reset does not drop the group's entries.
    ResetForgotten,
    /// Recovery ignores rewritten entries.
    CopiesForgotten,
    /// A rewritten entry truncates the entries after it, as a new entry does.
    CopyReplaces,
    /// A snapshot's parts are not verified against its footer.
    FooterUnchecked,
    /// A replica that left its group and returns is not marked as having lost entries.
    LeavesWithoutDoubt,

    // --- reactor ---
    /// Messages that must wait for a log write to be durable are sent as soon as the write is issued.
    ReleasedWhenIssued,
    /// A snapshot counts as complete when its first chunk is on disk.
    SnapshotDoneTooSoon,
    /// A read is answered as soon as its read index is confirmed, before that index is applied.
    ReadBeforeApplied,
    /// Writes are accepted although the disk is full.
    WritesWhenFull,
    /// Entries from leaders use up the log space that is reserved for votes.
    ReserveUsedUp,
    /// Replicas do not compare the hashes of their state machines.
    StatesNotCompared,
    /// A quarantined replica serves reads.
    QuarantinedServes,
    /// A damaged snapshot is treated as if no snapshot existed.
    LostSnapshotIgnored,
    /// A replica whose snapshot file is missing starts with what its log still holds.
    MissingSnapshotIgnored,
    /// Responses count even if a member sends them from a data directory (incarnation) that has been replaced.
    AnyIncarnationCounts,
    /// A replica with a blank disk wrongly assumes that it never voted.
    BlankDiskVotes,
    /// A follower ignores the leader's evidence that its disk has lost entries that it once acknowledged.
    RollbackUnnoticed,
    /// A client whose entry was overwritten by another leader's gets the result of that other entry.
    SettledByIndex,
    /// A deposed leader tells clients that the entries which it proposed will not be applied.
    StepDownSettles,
    /// A replica answers reads from what it has applied, without a read index.
    ReadsUnasked,
    /// A core adopts a shard map before it is durable.
    MapUnkept,
    /// A change of users is answered before a majority of every group has stored it.
    UsersAnsweredEarly,
    /// A node cut off from the majority keeps using its ACL users, although they may be outdated.
    UsersTrustedAlone,
    /// A node reports that it is not ready while a group without slots lacks a leader.
    IdleGroupBlocksReadiness,
    /// A new leader timestamps entries from its own wall clock, instead of continuing the group's clock.
    StampsWallClock,
    /// After all members were down, the clock for entry timestamps is simply set to the wall clock.
    OutageSetsClock,
    /// A group begins the next epoch before it has finished the slot moves of the previous one.
    EpochBeginsTooSoon,
    /// A slot's old owner drops it before the new one serves it.
    DropsBeforeTaken,
    /// The changes to a slot during its export are not sent.
    SkipsLastRound,
    /// Messages between two leaders are never relayed when their direct link is broken.
    NothingPassedOn,
    /// Two leaders of a multi-leader group both keep leading their logs, although they cannot reach each other.
    LanesStayApart,
    /// A new owner that is out of memory stops fetching a slot, even if the old owner has already stopped serving it.
    FrozenAwaitsMemory,
    /// A destination group with full disks still requests migrating slots, so their source stops serving them.
    FreezesForFullDisk,
    /// A slot's new owner, when out of memory or disk, rejects writes that it should redirect to the old owner.
    FullOwnerHidesSlots,
    /// A lagging group asks for each missed shard map in turn instead of the newest, although old maps are discarded.
    EpochsOneByOne,
    /// A slot is requested only from its previous owner in the map; other holders do not offer it.
    NothingOffered,
    /// A slot stays frozen although the destination group has refused it.
    NeverThaws,
    /// A group that received a slot, and then migrated it to another group, claims that it never received the slot.
    PassedOnIsRefused,
    /// A group refuses a migrating slot, is later assigned it again, and then imports the outdated first copy.
    RefusedIsTaken,
    /// After a forced recovery from a lost quorum, groups serve the slots that their surviving replicas last knew of.
    RecoveryKeepsOwners,
    /// Bug: a diverged replica that has the newest log neither becomes leader nor lets another replica be elected.
    QuarantinedWithholdsLog,
    /// A node promises the same memory to each of its groups.
    RoomPromisedTwice,
    /// Copy-on-write images are never dropped, however much memory they retain.
    ImagesOutgrowRoom,
    /// With full memory, a delete is refused with the writes that share its frame.
    FullMemoryRefusesFrames,
    /// A multi-leader group's Raft log discards entries once they are applied, before a snapshot includes them.
    LaneForgetsTooSoon,
    /// A script's read waits until a group's lane is as long as all lanes together, or until it is sent again.
    ReadAwaitsMergedIndex,
    /// A replica applies entries without commands at its own wall clock, not at the leader's
    /// timestamp.
    OwnTime,
    /// Keys expire by the replica's local clock instead of by log time.
    ExpiresByOwnClock,
    /// Each log entry removes only a few hundred expired keys, and no extra entry is proposed to remove the rest.
    DueKeysPileUp,
    /// Reads that were held back for batching do not request a read index until another event wakes their group.
    BeatForgetsReads,

    // --- merge ---
    /// The merge treats a Raft log as complete up to an uncommitted entry's timestamp, though that entry may be lost.
    FrontierFromUncommitted,
    /// Bug: the merge assumes that a log will get no entry with a timestamp before its leader's current time. That is
    /// wrong, because the next leader's clock may be behind.
    FrontierFromPromise,
    /// Bug: a write with no result is acknowledged on commit, before its place in the merged order of all logs is final.
    AnsweredWhenCommitted,
    /// Entries with equal timestamps are ordered by local arrival time.
    TieBrokenByArrival,
    /// Each of a group's Raft logs numbers its entries separately, so the logs do not share client sessions.
    OncePerLane,
    /// A snapshot claims to cover one of the logs up to its commit index, although fewer entries were applied.
    CutOfSeveralMoments,
    /// A read in a multi-leader group waits only for the log that it was sent to, and misses the other logs' writes.
    ReadOfOneLane,
    /// After a Raft log (lane) is added to a group, merging the logs goes on without waiting for its earlier entries.
    LaneNotAwaited,
    /// A lane that was removed before an installed snapshot stays in the merge.
    InstallKeepsRemovedLane,
    /// Installing a snapshot drops the committed entries that wait behind it.
    InstallDropsLaterEntries,

    // --- hosts of Raft ---
    /// A snapshot resets a log that has its last entry, so a crash can lose the acknowledged entries after it.
    MatchingLogIsReset,
    /// The Raft server resends a proposal of an earlier term, although an installed snapshot may have applied it.
    ResentAfterSnapshot,

    // --- store ---
    /// A read returns an expired key if no log entry has expired it yet.
    ReadsWhatIsDue,
    /// `WATCH` on an absent key misses that the key was created and deleted again.
    MarkOutlivesKey,
    /// An incremental slot transfer omits the removals from a large collection.
    RoundMissesElements,
    /// Changing a collection leaves its key's version as it was.
    EditKeepsVersion,
    /// A call that exceeds a limit is not rolled back.
    LimitLeavesTrace,
    /// Bug: keys expire while a prepared transaction has their slot locked, before its commands have run.
    HeldKeysExpire,
    /// The writes that a prepare tries out and undoes enter their feed.
    FeedHasPrepares,
    /// A feed compares only the number of a cursor, and not its hash.
    FeedHashIgnored,

    // --- kv ---
    /// A retried command is executed again instead of being answered from its session's cache.
    RetryExecuted,
    /// A session's results are not in the snapshot.
    SnapshotWithoutResults,
    /// A retry's answer has the retry's log position instead of that of the first execution.
    RepeatedElsewhere,
    /// A command is executed again after its session has discarded its result.
    ForgottenExecuted,
    /// In an atomic batch, the commands before the one that fails take effect.
    HalfBatch,
    /// A migration's export is marked as the final round although the source group still serves the slot.
    FinalBeforeFrozen,
    /// A slot that is frozen for migration still serves reads.
    FrozenRead,
    /// A restarted slot import keeps the data of the previous attempt.
    RestartKeepsContent,
    /// Importing a slot from a group whose clock is ahead wrongly advances the clock of all slots, not just that one.
    SlotSetsClock,
    /// The remembered replies of `ONCE` are lost when a slot moves.
    OnceLeftBehind,
    /// A transaction executes although a watched key has changed.
    WatchIgnored,
    /// A key's version is only the log index of its last write, so versions from different groups can collide.
    VersionsOfOneLog,
    /// A newly blocked client is put at the front of the wait queue.
    NewestWaiterFirst,
    /// Two elements are popped for one waiter.
    WaiterServedTwice,
    /// A script's random numbers are seeded from a memory address, which differs between replicas.
    ScriptSeededLocally,
    /// A call may grow the state beyond its log entry's memory limit.
    AllowanceIgnored,
    /// A long call runs to completion without yielding to the event loop.
    LongCallHoldsCore,
    /// A call uploaded in pieces keeps only its first piece; the rest is replaced by zeros.
    PieceDropped,
    /// A transaction commits although its home slot has already reported it as aborted.
    FenceIgnored,
    /// Prepared writes are committed with another time and other random numbers than they were prepared with.
    HeldRunsLater,
    /// Bug: a pipelined command still runs after the key lock that keeps its pipeline in order has expired.
    LapsedClaimEntered,
    /// A slot rejects its prepared writes for lack of memory, although their transaction has committed.
    RunNeedsRoom,
    /// Prepared writes are committed with the right time but with different random numbers.
    RunDrawsAnew,
    /// A read of one slot does not wait for its locks.
    HeldSlotRead,
    /// A native write does not wait for the locks of its slot.
    HeldSlotWritten,
    /// A call on several slots of one group checks only the first slot's locks.
    HeldNeighbourUsed,
    /// Each status query renews an abandoned transaction's lock, so the transaction never expires.
    AskingRenewsHold,
    /// A lock-free read across groups does not notice that a missing key was created and deleted again meanwhile.
    StampMissesRemovals,
    /// A command that reads a group's whole keyspace ignores the locks that it should wait for.
    KeyspaceIgnoresHolds,
    /// A transaction locks a whole slot range for its commit, although others still hold locks in that range.
    RunOverHeldSlots,
    /// A slot migrates although a transaction has locked a slot range that includes it.
    HeldRunFrozen,
    /// A backup omits a slot's prepared writes although their transaction has committed.
    BackupIgnoresDecisions,
    /// A blocking command that finds one of its later keys locked waits as if for an element, with no deadline set.
    HeldPopWaits,
    /// Resource limits wrongly apply to a transaction that is already committed, so its writes can fail silently.
    CommitMeetsLimit,
    /// A pipelined command runs although the preceding command could not run.
    ChainGoesOn,
    /// A missing key counts as unlocked.
    AbsentKeyUnlocked,
    /// A new lock is granted ahead of the requests queued for its keys.
    LockPassesQueue,
    /// A slot that is waiting to migrate still grants new locks.
    MoveStarves,
    /// A key stays reserved for a blocked client that was served from another key.
    ReservationLeftBehind,
    /// A client blocked on keys in several slots is served from a later key although an earlier key has an element.
    GuestSkipsEarlierKeys,
    /// Each slot of a transaction uses its own clock.
    OwnDates,
    /// A transaction commits although a key that it read, but did not write, has changed since the gateway ran it.
    RehearsedReadIgnored,
    /// A read-only cross-group transaction does not check at its end that the keys it read are unchanged.
    RehearsalNotValidated,
    /// The gateway runs a cross-group transaction on a cached copy of a key that has since changed.
    CachedCopyTrusted,
    /// A slot migrates while a transaction's prepared writes to it are stored in another slot, and leaves them behind.
    GroupedSlotLeaves,
    /// After a migration puts two hold records of one transaction into one group, both prepare the same slot.
    KeepersShareGroup,
    /// A script's writes are left out of the hold record, so the commit does not apply them.
    ScriptWritesNotPrepared,
    /// A backup applies a committed transaction's writes only in the slot with its hold record, not in the others.
    BackupFinishesKeepersOnly,
    /// A `SET` on the fast path ignores other clients' locks.
    DirectWritePassesLock,
    /// A prepare locks only the keys that it writes in a feed, so a later write can enter the feed first.
    FeedSlotUnlocked,
    /// The keys of a slot that arrives from another group enter their feed again.
    FeedHasArrivals,

    // --- client ---
    /// A frame sent on a lost connection is assumed not to have executed.
    DoubtForgotten,
    /// A rejected retry is treated as proof that the first attempt did not execute.
    RefusalEndsDoubt,
    /// A write with an unknown outcome is resent in a new session after its own session expires.
    ExpiryEndsDoubt,
    /// A write sent on a lost connection is retried under a new sequence number.
    RetriedAsNew,
    /// The client wrongly matches a reply to the first request frame that has the same number of commands.
    ReplyToAnyFrame,
    /// The client lets groups discard results that it is still waiting for.
    AwaitedForgotten,
    /// A write whose reply did not fit in a frame is resent as a new command.
    ExecutedSentAgain,
    /// Bug: while a command waits for a lock, later commands of its pipeline are resent at once and can overtake it.
    PipelinePassesHold,
    /// After resending reads to another node, a client that must keep order still accepts the first node's late reply.
    AbandonedReadCounts,
    /// A gateway sends a read with a voucher that it requested before that read arrived.
    VoucherCoversLaterReads,
    /// A pipeline uses the results of a further frame of reads, although the frame before it has none yet.
    ContinuationOvertakes,
    /// Reads skip their read-index round if their frame begins with a request for a piece of a long reply.
    ReadPassesAsPiece,
    /// A replica reports a long reply as gone without a read-index round, although it may only lag.
    MissingPieceTrusted,

    // --- txn ---
    /// Bug: a gateway releases a transaction's locks although it does not know whether the transaction has committed.
    DoubtDropsHolds,
    /// The record of the decision is removed although a slot has not executed its writes.
    DecisionForgottenEarly,
    /// A transaction is abandoned although its commit was sent.
    AbandonedAfterCommit,
    /// A read-only cross-group transaction rechecks its reads at a leader without confirming that it still leads.
    ValidatedByDeposedLeader,

    // --- resp ---
    /// A command that may have run gets an error after which clients retry.
    UncertainInvitesRetry,
    /// A pipelined read does not wait for the write before it.
    ReadOvertakesWrite,
    /// Changes that another core applied do not invalidate this core's cached copies.
    ChangesStayOnCore,
    /// An element that was popped for a disconnected client is dropped.
    PoppedForNobody,
    /// A client that closes its sending half is cut off at once.
    HalfCloseDropsCommands,
    /// A read of several groups does not check whether its keys have changed between its two rounds.
    ReadsNotCompared,
    /// Pipelined commands that need key locks are sent whether or not the locks were granted.
    ClaimsIgnored,
    /// A pipeline's lock-free read is accepted although its key may have changed since it was sent, breaking order.
    AgesIgnored,
    /// Clients that share a commit get each other's replies.
    MergedRepliesSwapped,
    /// A commit batched for several clients is decided in a group that some of their transactions do not use.
    PrimaryOfStranger,
    /// The gateway waits forever for the next pipeline of a client that usually sends it at once.
    RegularAwaitedForEver,

    // --- peering ---
    /// An initial node that was removed mistakes a reply without a map for the cluster's first start.
    RetiredFounderBegins,
    /// A node configured for an existing cluster wrongly stops on meeting another cluster with the same initial settings.
    StrangerStopsCluster,
}
