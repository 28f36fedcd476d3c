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
    /// With whom the work shares a [`Route::Commit`], also one that it only falls back to.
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
    /// Reads of several groups, which count if a check shows that they are of one moment. Otherwise a commit follows.
    ValidatedRead(Validation),
    /// A transaction across groups (`routing/commit`).
    Commit,
    /// One call for each slot or run of slots. Each is atomic, the whole is not.
    Split,
    /// The command may wait for an element.
    Wait(Line),
    /// The client is told `CROSSSLOT`.
    CrossSlot,
}

/// The forms of a single call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Call {
    /// The command as it is, for its one slot, wherever that moves.
    Plain,
    /// `ACROSS`: for several slots of one group. If one has just left, the work is split or fails.
    Across { may_split: bool },
    /// `CROSS LOCAL`: for a group that seems to have all keys. If it lacks one, a commit follows, and the commands behind it in
    /// its chain wait for that if the group `stops_chain`.
    Tentative { stops_chain: bool },
}

/// What a validated read checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Validation {
    /// None of the named keys has changed between two rounds (`routing/stamped_read.rs`).
    Stamps,
    /// No key has come or gone while all slots were read (`routing/census.rs`).
    Census,
    /// Each step has waited for the locked batches that had begun before it (`routing/survey.rs`).
    Survey,
}

/// Where a blocking command waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Line {
    /// In the group that has its keys (`blocking`). If they part, the gateway takes the wait over if it `may_part`.
    OneGroup { may_part: bool },
    /// At the gateway, with a watcher in each group (`routing/waiting`).
    Gateway,
}

/// With whom work shares a transaction across groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sharing {
    Nobody,
    /// With other clients' work on the same keys.
    Clients,
    /// Also with the other commands of its burst, among which it keeps its place.
    Burst,
    /// As `Burst`, although one group could run the work: a *rider* saves the rounds of a burst of its own.
    Rider,
}

/// How the commands of a burst travel. A command joins them only if it travels the same way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Company {
    /// No command is in flight.
    Empty,
    /// No command is in flight, and the last ones that came together were for several groups. So may the next ones be.
    Scattered,
    /// Each is sent at once.
    Direct,
    /// They are a locked batch.
    Locked,
    /// They share transactions across groups. The last `riders` of them had no need of that.
    Merged { riders: usize },
}

impl Plan {
    /// What the work takes up of its burst.
    #[inline]
    pub(crate) fn footprint(self) -> Reach {
        if self.is_exclusive { Way::Exclusive.into() } else { self.reach }
    }

    #[inline]
    pub(crate) const fn is_pipelined(self) -> bool {
        matches!(self.sharing, Sharing::Burst | Sharing::Rider)
    }
}
