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
    /// Of an atomic batch, what comes before the command that fails is done.
    HalfBatch,
    /// What is read out of a slot passes for the last of it, though it is served.
    FinalBeforeFrozen,
    /// A frozen slot is read.
    FrozenRead,
    /// An arrival that begins anew goes on with what came before.
    RestartKeepsContent,
    /// Keys that are due go some hundreds an entry, and no entry is made sooner for them.
    DueKeysPileUp,
    /// A slot that comes from a group with a later log time brings that time to all slots.
    SlotSetsClock,
    /// What clients were told of their `ONCE`s is gone once a slot has moved.
    OnceLeftBehind,
    /// A transaction is carried out although what it watches has changed.
    WatchIgnored,
    /// What changes has the index of its entry for a version, whoever's log that is.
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
    /// Of a staged call only the first piece is kept, and zeros for the others.
    PieceDropped,
    /// A transaction commits although somebody was told that it never would.
    FenceIgnored,
    /// A held slot's requests run at another time, and with other random numbers, than their replies had.
    HeldRunsLater,
    /// A command runs although its claim has lapsed.
    LapsedClaimEntered,
    /// A held slot's requests are refused for want of memory, although their transaction has committed.
    RunNeedsRoom,
    /// A held slot's requests draw other random numbers than their replies had, at the right time.
    RunDrawsAnew,
    /// A read of one slot does not wait for its hold.
    HeldSlotRead,
    /// A write that is no call does not wait for the hold of its slot.
    HeldSlotWritten,
    /// A call on several slots of one group looks only at the locks of the first.
    HeldNeighbourUsed,
    /// A home whose hold was abandoned tells everybody who asks that its transaction is alive.
    AskingRenewsHold,
    /// The stamp of a key that is not there stays the same although it has come and gone.
    StampMissesRemovals,
    /// A command on all keys of one group does not wait for held slots.
    KeyspaceIgnoresHolds,
    /// A run of slots gets its receipt while others hold some of them.
    RunOverHeldSlots,
    /// A slot of a held run moves away.
    HeldRunFrozen,
    /// A backup keeps a held slot as it is, although its transaction has committed.
    BackupIgnoresDecisions,
    /// A blocking command that meets a hold on a later key is taken to wait, although it has no deadline.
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
    /// Each slot of a transaction goes by its own clock.
    OwnDates,
    /// A rehearsed transaction commits although a key that it has only read has changed.
    RehearsedReadIgnored,
    /// A rehearsal that only reads does not look at its keys a second time.
    RehearsalNotValidated,
}
