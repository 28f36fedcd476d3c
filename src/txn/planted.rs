//! Bugs planted in the coordinator, for the tests to find (`base::planted`).

sunstar_base::planted_bugs! {
    /// A gateway that does not know whether its transaction has committed releases the slots.
    DoubtDropsHolds,
    /// The record of the decision is removed although a slot has not executed its writes.
    DecisionForgottenEarly,
    /// A transaction is abandoned although its commit was sent.
    AbandonedAfterCommit,
    /// A read-only transaction that ran at the gateway validates its keys at a leader that may have been deposed.
    ValidatedByDeposedLeader,
}
