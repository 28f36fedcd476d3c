//! Deliberate bugs in merging a multi-leader group's Raft logs, for the tests to find (`base::planted`).

sunstar_base::planted_bugs! {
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
}
