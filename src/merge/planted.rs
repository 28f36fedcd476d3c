//! Bugs planted in the merge, for the tests to find (`base::planted`).

sunstar_base::planted_bugs! {
    /// Uncommitted entries advance the timestamp up to which a lane is merged.
    FrontierFromUncommitted,
    /// A leader's clock reading advances the timestamp up to which its lane is merged.
    FrontierFromPromise,
    /// A write whose reply needs no state is acknowledged once committed, before its merged position is final.
    AnsweredWhenCommitted,
    /// Entries with equal timestamps are ordered by local arrival time.
    TieBrokenByArrival,
    /// Entries are identified by their index in their lane, so sessions are not shared between lanes.
    OncePerLane,
    /// A snapshot position uses one lane's commit index, but the other lanes' merged indices.
    CutOfSeveralMoments,
    /// A read waits only for the entries of the lane that served it.
    ReadOfOneLane,
    /// A new lane joins the merge before its earlier entries are known.
    LaneNotAwaited,
}
