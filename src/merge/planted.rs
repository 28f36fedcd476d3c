//! Bugs planted in the merge, for the tests to find (`base::planted`).

sunstar_base::planted_bugs! {
    /// A lane has come as far as what its leader wrote, committed or not.
    FrontierFromUncommitted,
    /// A lane has come as far as its leader says that it will go on from.
    FrontierFromPromise,
    /// A write without a result is answered as soon as its lane has committed it.
    AnsweredWhenCommitted,
    /// Of two entries with one timestamp, the one that came here first is first.
    TieBrokenByArrival,
    /// Entries are known by their place in their lane, so that sessions are each lane's own.
    OncePerLane,
    /// A cut has one lane as far as it is committed, and the others as far as they are merged.
    CutOfSeveralMoments,
    /// A read waits for the entries of the lane that it was asked on.
    ReadOfOneLane,
    /// A lane takes part before it is known what it holds from before.
    LaneNotAwaited,
}
