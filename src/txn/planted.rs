//! Bugs planted in the coordinator, for the tests to find (`base::planted`).

sunstar_base::planted_bugs! {
    /// Bug: a gateway releases a transaction's locks although it does not know whether the transaction has committed.
    DoubtDropsHolds,
    /// The record of the decision is removed although a slot has not executed its writes.
    DecisionForgottenEarly,
    /// A transaction is abandoned although its commit was sent.
    AbandonedAfterCommit,
    /// A read-only cross-group transaction rechecks its reads at a leader without confirming that it still leads.
    ValidatedByDeposedLeader,
}
