//! Bugs planted in the merging of lanes' logs, for the tests to find (`base::planted`).

sunstar_base::planted_bugs! {
    /// A lane's log counts as complete up to the timestamp of an uncommitted entry, which may still be lost.
    FrontierFromUncommitted,
    /// A lane's log counts as complete up to its leader's clock reading, although the next leader may be behind.
    FrontierFromPromise,
    /// A write that returns no result is acknowledged once committed, before its order among all lanes is final.
    AnsweredWhenCommitted,
    /// Entries with equal timestamps are ordered by local arrival time.
    TieBrokenByArrival,
    /// Entries are numbered per lane instead of across lanes, so client sessions are not shared between lanes.
    OncePerLane,
    /// A snapshot records one lane's last committed entry as included, instead of its last merged entry.
    CutOfSeveralMoments,
    /// A read waits only for the entries of the lane that served it.
    ReadOfOneLane,
    /// Merging continues with a newly added lane before that lane's earlier entries are known.
    LaneNotAwaited,
}
