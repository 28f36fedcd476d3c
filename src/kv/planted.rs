//! Bugs planted in the state machine, for the tests to find (`base::planted`).

sunstar_base::planted_bugs! {
    /// A retry is executed again.
    RetryExecuted,
    /// A session's results are not in the snapshot.
    SnapshotWithoutResults,
    /// A retry's answer names the entry that it came in, not the one of its execution.
    RepeatedElsewhere,
    /// What a session has forgotten is executed.
    ForgottenExecuted,
    /// In an atomic batch, the commands before the one that fails take effect.
    HalfBatch,
    /// An export of a slot counts as final although the slot is still served.
    FinalBeforeFrozen,
    /// A frozen slot is read.
    FrozenRead,
    /// An arrival that begins anew goes on with what came before.
    RestartKeepsContent,
    /// Only entries remove expired keys, some hundreds each, and no entry is made sooner for them.
    DueKeysPileUp,
    /// A slot that comes from a group with a later log time brings that time to all slots.
    SlotSetsClock,
    /// The remembered replies of `ONCE` are lost when a slot moves.
    OnceLeftBehind,
    /// A transaction is carried out although what it watches has changed.
    WatchIgnored,
    /// A key's version is only the index of its entry, so different groups give the same versions.
    VersionsOfOneLog,
    /// A new waiter goes to the head of the line.
    NewestWaiterFirst,
    /// Two elements are popped for one waiter.
    WaiterServedTwice,
    /// A script's random numbers follow from an address in the replica's process.
    ScriptSeededLocally,
    /// A call may grow the state beyond its entry's allowance.
    AllowanceIgnored,
    /// A long call runs to its end without a pause.
    LongCallHoldsCore,
    /// Only the first piece of a staged call is kept, and zeros for the others.
    PieceDropped,
    /// A transaction commits although a resolver was told that it never would.
    FenceIgnored,
    /// A prepared slot's requests run at another time, and with other random numbers, than their replies had.
    HeldRunsLater,
    /// A command runs although its pipeline's lock has lapsed.
    LapsedClaimEntered,
    /// A prepared slot's requests are refused for lack of memory, although their transaction has committed.
    RunNeedsRoom,
    /// A prepared slot's requests draw other random numbers than their replies had, at the right time.
    RunDrawsAnew,
    /// A read of one slot does not wait for its locks.
    HeldSlotRead,
    /// A native write does not wait for the locks of its slot.
    HeldSlotWritten,
    /// A call on several slots of one group looks only at the locks of the first.
    HeldNeighbourUsed,
    /// A primary slot whose transaction was abandoned tells every resolver that it is alive.
    AskingRenewsHold,
    /// The stamp of a key that is not there stays the same although it has come and gone.
    StampMissesRemovals,
    /// A command on all keys of one group does not wait for locks.
    KeyspaceIgnoresHolds,
    /// A range of slots gets its receipt while others have locks in it.
    RunOverHeldSlots,
    /// A slot of a locked range moves away.
    HeldRunFrozen,
    /// A backup keeps a prepared slot as it is, although its transaction has committed.
    BackupIgnoresDecisions,
    /// A blocking command that meets a lock on a later key is taken to wait, although it has no deadline.
    HeldPopWaits,
    /// The writes of a committed transaction meet a limit, and nobody learns of it.
    CommitMeetsLimit,
    /// A command runs although the one that it follows could not.
    ChainGoesOn,
    /// A key that is not there counts as free.
    AbsentKeyUnlocked,
    /// A new lock passes those who wait for its keys.
    LockPassesQueue,
    /// A slot that is to leave keeps no new locks away.
    MoveStarves,
    /// A key stays reserved for a blocked client that has been served from another.
    ReservationLeftBehind,
    /// A guest is served from a later key although an earlier one has an element.
    GuestSkipsEarlierKeys,
    /// Each slot of a transaction goes by its own clock.
    OwnDates,
    /// A rehearsed transaction commits although a key that it has only read has changed.
    RehearsedReadIgnored,
    /// A rehearsal that only reads does not look at its keys a second time.
    RehearsalNotValidated,
    /// A rehearsal uses the copy that an earlier one has left, although the key has changed since.
    CachedCopyTrusted,
    /// A slot moves away although the record of its prepared writes is in another slot.
    GroupedSlotLeaves,
    /// Two keepers of one transaction that a move has brought into one group prepare the same slot.
    KeepersShareGroup,
    /// The writes of a script that its group has prepared are not kept for the commit.
    ScriptWritesNotPrepared,
    /// A backup finishes a grouped transaction only in the slot that has its record.
    BackupFinishesKeepersOnly,
    /// A `SET` on the direct path does not wait for the locks of others.
    DirectWritePassesLock,
}
