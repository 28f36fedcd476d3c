//! The ways in which the gateway can send a command to the Raft groups that own its keys.

use super::access_set::{AccessMode, SlotAccess};

/// How one command or transaction is executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) route: Route,
    /// The slots that the command or transaction reads or writes, which decide what may run concurrently with it.
    pub(crate) access: SlotAccess,
    /// Whether the command or transaction must run alone on its connection, because later commands could overtake it.
    pub(crate) is_exclusive: bool,
    /// Which other commands may share this command's cross-group commit ([`Route::Commit`]), should it need one.
    pub(crate) commit_sharing: CommitSharing,
    /// Whether the group appends the keys that scripts have read to its reply, for `CLIENT TRACKING`.
    pub(crate) reports_keys_read_by_scripts: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// The gateway executes the command itself, without contacting a group.
    Local,
    /// One call to one group.
    OneGroup(OneGroupCallKind),
    /// The command joins a pipeline that spans groups, and that locks its keys to stay in order (`routing/locked`).
    LockedBatch,
    /// Reads of several groups, with a check that they are consistent. [`ReadConsistencyCheck`] says which check.
    CheckedMultiGroupRead(ReadConsistencyCheck),
    /// A transaction across groups (`routing/commit`).
    Commit,
    /// One call for each slot or slot range. Each is atomic, the whole is not.
    SplitBySlot,
    /// A blocking command, which may wait for an element.
    Blocking(BlockingWaitLocation),
    CrossSlot,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OneGroupCallKind {
    /// The unmodified command, sent to the group that owns its single slot.
    Plain,
    /// One request on several slots of one group. If a slot has just moved, the command is split by slot or fails.
    MultiSlot { may_split: bool },
    /// Try the call in the one group that seems to own all its keys, and fall back to a cross-group commit if it does
    /// not. With `blocks_pipeline`, later pipelined commands wait for that commit.
    Optimistic { blocks_pipeline: bool },
    /// Try a read of the whole keyspace as one call, and walk through the slots if that fails. Later reads then wait.
    Glance,
}

/// The consistency check of a cross-group read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadConsistencyCheck {
    /// The keys are read twice without locks, and must not change in between (`routing/stamped_read.rs`). If they do,
    /// the read is retried as a cross-group transaction.
    KeysUnchanged,
    /// The scan is valid if no key was added or removed while it ran (`routing/consistent_scan.rs`). Otherwise it is
    /// retried as a cross-group transaction.
    KeySetUnchanged,
    /// Each read waits for the pipeline locks that were held when it started (`routing/lock_aware_scan.rs`).
    WaitForLocks,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BlockingWaitLocation {
    /// The command blocks inside the one Raft group that has all its keys (`blocking`). With `allows_cross_group_wait`, the
    /// gateway manages the wait instead if slot migration splits the keys between groups.
    OneGroup { allows_cross_group_wait: bool },
    /// The command blocks at the gateway, which joins its keys' wait queues in each group (`routing/waiting`).
    Gateway,
}

/// Which other commands may be batched with a command into one cross-group commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommitSharing {
    Never,
    /// The command may share one two-phase commit with other clients' transactions on the same keys.
    WithClientsOnSameKeys,
    /// The client's other pipelined commands also join this cross-group transaction, and run in it in their order.
    WithOwnPipeline,
    /// A script that shares its pipeline's commit, like `WithOwnPipeline`, but runs in the one group that has its declared keys.
    SingleGroupScript,
    /// A single-group command that is added to its pipeline's cross-group commit only to save round trips.
    Piggybacked,
}

/// How a connection's commands in flight are routed. A new command joins them only if it is routed the same way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BatchRouting {
    /// No command is in flight.
    NothingInFlight,
    /// No command is in flight, but the last batch spanned several groups, so the next one probably does too.
    IdleAfterMultiGroup,
    /// Each command is sent at once.
    SendImmediately,
    /// The pipelined commands lock their keys before they run, so that they stay in order across groups.
    LockKeysFirst,
    /// The pipelined commands are combined into cross-group transactions. `trailing_one_group_commands` counts the commands at
    /// the end that each touch only one group.
    SharedCommit { trailing_one_group_commands: usize },
}

impl Plan {
    /// Returns the slot access to check against the commands in flight; exclusive if the command must run alone.
    #[inline]
    pub(crate) fn effective_access(self) -> SlotAccess {
        if self.is_exclusive { AccessMode::Exclusive.into() } else { self.access }
    }

    #[inline]
    pub(crate) const fn shares_pipeline_commit(self) -> bool {
        use CommitSharing::{Piggybacked, SingleGroupScript, WithOwnPipeline};
        matches!(self.commit_sharing, WithOwnPipeline | SingleGroupScript | Piggybacked)
    }
}
