//! Bugs planted in the state machine, for the tests to find (`base::planted`).

sunstar_base::planted_bugs! {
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
    /// Only log entries remove expired keys, a few hundred each, and no entry is proposed early to remove more.
    DueKeysPileUp,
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
}
