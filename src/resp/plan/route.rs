//! The routes that the planner chooses among.

use super::reach::{Reach, Way};

/// How one command or transaction is executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) route: Route,
    /// What the work reads or writes, which decides what may be in flight beside it.
    pub(crate) reach: Reach,
    /// The work is alone in its burst, because later commands could overtake it.
    pub(crate) is_exclusive: bool,
    /// Who shares the work's [`Route::Commit`], whether that is its planned route or its fallback.
    pub(crate) sharing: Sharing,
    /// The reply is followed by the keys that the work's scripts have read, for a caching client.
    pub(crate) reports_reads: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// No group is needed.
    Local,
    /// One call to one group.
    OneGroup(Call),
    /// One call, which waits in its connection's queue until the sequencer can send it in order (`routing/locked`).
    LockedBatch,
    /// Reads of several groups, with a check that they are consistent. [`Validation`] says which check.
    ValidatedRead(Validation),
    /// A transaction across groups (`routing/commit`).
    Commit,
    /// One call for each slot or run of slots. Each is atomic, the whole is not.
    Split,
    /// The command may wait for an element.
    Wait(Line),
    /// The client gets the error `CROSSSLOT`.
    CrossSlot,
}

/// The forms of a single call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Call {
    /// The command as it is, sent to whichever group has its one slot.
    Plain,
    /// An `ACROSS` call, for several slots of one group. If a slot has just moved, the work is split or fails.
    Across { may_split: bool },
    /// A `CROSS LOCAL` call, for a group that seems to have all keys. If the group lacks one, a commit follows.
    /// `stops_chain`: the later commands of the chain wait for that commit.
    Tentative { stops_chain: bool },
}

/// What a validated read checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Validation {
    /// None of the named keys has changed between two rounds (`routing/stamped_read.rs`). Otherwise a commit follows.
    Stamps,
    /// No key has come or gone while all slots were read (`routing/census.rs`). Otherwise a commit follows.
    Census,
    /// Each step has waited for the locked batches that had begun before it (`routing/survey.rs`).
    Survey,
}

/// Where a blocking command waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Line {
    /// In the group that has its keys (`blocking`). `may_part`: the gateway takes over if they move to different groups.
    OneGroup { may_part: bool },
    /// At the gateway, with a watcher in each group (`routing/waiting`).
    Gateway,
}

/// Whose work shares a commit across groups with the planned work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sharing {
    Nobody,
    /// The commit is shared with other clients' work on the same keys.
    Clients,
    /// The commit is also shared with the other commands of the burst, which keep their order in it.
    Burst,
    /// As `Burst`, for a script whose declared keys are in one group: that group runs it as its part of the commit.
    Delegated,
    /// As `Burst`, although one group could run the work: a *rider* saves the rounds of a burst of its own.
    Rider,
}

/// How the commands of a burst travel. A command joins them only if it travels the same way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Company {
    /// No command is in flight.
    Empty,
    /// No command is in flight, but the last burst was for several groups, so the next one probably is too.
    Scattered,
    /// Each command is sent at once.
    Direct,
    /// The commands are a locked batch.
    Locked,
    /// The commands share commits across groups. One group could have run each of the last `riders` of them.
    Merged { riders: usize },
}

impl Plan {
    /// The reach with which the work joins its burst: [`Way::Exclusive`] if it has to be alone.
    #[inline]
    pub(crate) fn footprint(self) -> Reach {
        if self.is_exclusive { Way::Exclusive.into() } else { self.reach }
    }

    #[inline]
    pub(crate) const fn is_pipelined(self) -> bool {
        matches!(self.sharing, Sharing::Burst | Sharing::Delegated | Sharing::Rider)
    }
}
