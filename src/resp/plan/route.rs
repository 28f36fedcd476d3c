//! The routes that the planner chooses among.

use super::access_set::{Access, AccessMode};

/// How one command or transaction is executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) route: Route,
    /// The slots that the command or transaction reads or writes, which decide what may run concurrently with it.
    pub(crate) access: Access,
    /// Whether the command or transaction must run alone on its connection, because later commands could overtake it.
    pub(crate) is_exclusive: bool,
    /// Which other commands may be batched into this one's [`Route::Commit`], be that its planned route or its fallback.
    pub(crate) sharing: CommitSharing,
    /// Whether the group appends the keys that scripts have read to its reply, for `CLIENT TRACKING`.
    pub(crate) reports_read_keys: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// The gateway executes the command itself, without contacting a group.
    Local,
    /// One call to one group.
    OneGroup(CallKind),
    /// One request, which is queued so that key locks can keep its pipeline in order across groups (`routing/locked`).
    LockedBatch,
    /// Reads of several groups, with a check that they are consistent. [`ReadValidation`] says which check.
    ValidatedRead(ReadValidation),
    /// A transaction across groups (`routing/commit`).
    Commit,
    /// One call for each slot or slot range. Each is atomic, the whole is not.
    Split,
    /// A blocking command, which may wait for an element.
    Blocking(BlockingLocation),
    CrossSlot,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallKind {
    /// The unmodified command, sent to the group that owns its single slot.
    Plain,
    /// One request on several slots of one group. If a slot has just moved, the command is split by slot or fails.
    MultiSlot { may_split: bool },
    /// An optimistic call to the group that seems to own all keys. If it lacks one, a cross-group commit follows. The
    /// flag makes later pipelined commands wait for that commit.
    Optimistic { blocks_pipeline: bool },
}

/// The consistency check of a cross-group read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadValidation {
    /// Two rounds of reads must find the keys unchanged (`routing/stamped_read.rs`). Otherwise the read is retried as a
    /// cross-group transaction.
    KeysUnchanged,
    /// No key was added or removed during the scan (`routing/consistent_scan.rs`). Otherwise it is retried as a commit.
    KeySetUnchanged,
    /// Each read waits for the pipeline locks that were held when it started (`routing/lock_aware_scan.rs`).
    WaitForLocks,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BlockingLocation {
    /// The command waits in its keys' group (`blocking`). `may_move_to_gateway`: the gateway takes over if they move to
    /// different groups.
    OneGroup { may_move_to_gateway: bool },
    /// The command blocks at the gateway, which joins its keys' wait queues in each group (`routing/waiting`).
    Gateway,
}

/// Which other commands may be batched with a command into one cross-group commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommitSharing {
    Never,
    /// The cross-group commit is shared with other clients' transactions on the same keys.
    OtherClients,
    /// The cross-group commit is also shared with the client's other pipelined commands, which keep their order in it.
    Pipeline,
    /// Like `Pipeline`, for a script whose declared keys are in one group: that group runs it as its part of the commit.
    ScriptInGroup,
    /// Like `Pipeline`, for a single-group command that joins the cross-group commit only to save round trips.
    Piggybacked,
}

/// How a connection's commands in flight are routed. A new command joins them only if it is routed the same way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BatchRouting {
    /// No command is in flight.
    Idle,
    /// No command is in flight, but the last batch spanned several groups, so the next one probably does too.
    MultiGroup,
    /// Each command is sent at once.
    Direct,
    /// The commands are a locked batch: their keys are locked first, to keep their order across groups.
    Locked,
    /// The commands share cross-group commits. The last `single_group_tail` of them each need only one group.
    Merged { single_group_tail: usize },
}

impl Plan {
    /// Returns the slot access to check against the commands in flight; exclusive if the command must run alone.
    #[inline]
    pub(crate) fn effective_access(self) -> Access {
        if self.is_exclusive { AccessMode::Exclusive.into() } else { self.access }
    }

    #[inline]
    pub(crate) const fn is_pipelined(self) -> bool {
        use CommitSharing::{Piggybacked, Pipeline, ScriptInGroup};
        matches!(self.sharing, Pipeline | ScriptInGroup | Piggybacked)
    }
}
