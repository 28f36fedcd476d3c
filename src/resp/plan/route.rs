//! The routes that the planner chooses among.

use super::access_set::{Access, AccessMode};

/// How one command or transaction is executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) route: Route,
    /// The slots that the work reads or writes, which decide what may be in flight beside it.
    pub(crate) access: Access,
    /// Whether the work must run alone, because later commands could overtake it.
    pub(crate) is_exclusive: bool,
    /// Which other commands share the work's [`Route::Commit`], whether that is its planned route or its fallback.
    pub(crate) sharing: Sharing,
    /// The reply is followed by the keys that the work's scripts have read, for a caching client.
    pub(crate) reports_reads: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// The gateway executes the command itself, without contacting a group.
    Local,
    /// One call to one group.
    OneGroup(CallKind),
    /// One call, which waits in its connection's queue until the sequencer can send it in order (`routing/locked`).
    LockedBatch,
    /// Reads of several groups, with a check that they are consistent. [`ReadValidation`] says which check.
    ValidatedRead(ReadValidation),
    /// A transaction across groups (`routing/commit`).
    Commit,
    /// One call for each slot or slot range. Each is atomic, the whole is not.
    Split,
    /// A blocking command, which may wait for an element.
    Wait(WaitSite),
    CrossSlot,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallKind {
    /// The unmodified command, sent to the group that owns its single slot.
    Plain,
    /// A call on several slots of one group (`ACROSS`). If a slot has just moved, the work is split or fails.
    MultiSlot { may_split: bool },
    /// An optimistic call to the group that seems to own all keys. If it lacks one, a cross-group commit follows. The
    /// flag makes later pipelined commands wait for that commit.
    Optimistic { blocks_pipeline: bool },
}

/// The consistency check of a cross-group read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadValidation {
    /// None of the named keys has changed between two rounds (`routing/stamped_read.rs`). Otherwise a commit follows.
    KeysUnchanged,
    /// No key was added or removed during the scan (`routing/consistent_scan.rs`). Otherwise it is retried as a commit.
    KeySetUnchanged,
    /// Each read waits for the pipeline locks that were held when it started (`routing/lock_aware_scan.rs`).
    WaitForLocks,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitSite {
    /// The command waits in its keys' group (`blocking`). `may_split`: the gateway takes over if they move to different
    /// groups.
    OneGroup { may_split: bool },
    /// The command waits at the gateway, with a watcher in each group (`routing/waiting`).
    Gateway,
}

/// Which other commands may share the planned work's cross-group commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sharing {
    Never,
    /// The commit is shared with other clients' work on the same keys.
    OtherClients,
    /// The commit is also shared with the client's other pipelined commands, which keep their order in it.
    Pipeline,
    /// Like `Pipeline`, for a script whose declared keys are in one group: that group runs it as its part of the commit.
    ScriptInGroup,
    /// Like `Pipeline`, for single-group work that joins the commit only to save round trips.
    Piggybacked,
}

/// How a connection's commands in flight are routed. A new command joins them only if it is routed the same way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Routing {
    /// No command is in flight.
    Empty,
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
    /// Returns the access to check for conflicts with commands in flight; exclusive if the work must run alone.
    #[inline]
    pub(crate) fn effective_access(self) -> Access {
        if self.is_exclusive { AccessMode::Exclusive.into() } else { self.access }
    }

    #[inline]
    pub(crate) const fn is_pipelined(self) -> bool {
        matches!(self.sharing, Sharing::Pipeline | Sharing::ScriptInGroup | Sharing::Piggybacked)
    }
}
