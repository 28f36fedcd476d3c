//! Bugs planted in the log, for the tests to find (`base::planted`).
//!
//! Not planted, since nothing comes of it: a batch's run left unchecked when it follows another. The run is in
//! the header that the chain is made of, so that a batch of an earlier life hangs on another one anyway.

sunstar_base::planted_bugs! {
    /// A batch counts as durable when its own write completes, be those before it what they may.
    AcksOutOfOrder,
    /// A batch says that all issued before it were durable.
    DurableUptoOfIssued,
    /// No closing batch when the log falls idle: damage to the last one passes for a torn write.
    NoClosingBatch,
    /// The salt of a segment is that of every other: a recycled segment's old batches look like new ones.
    SaltReused,
    /// The next life of the process goes by the number of the last.
    RunReused,
    /// A segment that was given up is written over before a batch says so.
    RecycledTooSoon,
    /// A segment is given up before what freed it is durable.
    GivenUpTooSoon,
    /// One entry more than the snapshot covers is given up.
    TrimsTooFar,
    /// A new segment does not repeat the votes of the old ones.
    PreambleWithoutVotes,
    /// A new segment does not repeat the restarts of groups.
    PreambleWithoutResets,
    /// A new segment does not repeat the doubts.
    PreambleWithoutDoubts,
    /// Headers are believed whatever their checksum.
    HeaderUnchecked,
    /// Payloads are believed whatever their checksum.
    PayloadUnchecked,
    /// Batches of other segments' lives are believed.
    SaltUnchecked,
    /// A batch follows any that has the number before it.
    ChainUnchecked,
    /// Damage to what was durable is cut off like a torn write.
    DamageCutOff,
    /// The end mark is ignored: a log whose last batches are gone passes for one that ended earlier.
    TailLossUnnoticed,
    /// Entries behind a lost one count.
    HolesIgnored,
    /// A reset drops nothing.
    ResetForgotten,
    /// Entries written again are not found.
    CopiesForgotten,
    /// An entry written again replaces what follows it, like one written first.
    CopyReplaces,
    /// A snapshot's parts are believed whatever the footer says of them.
    FooterUnchecked,
    /// A replica that left its group and comes back is sure of all that it has.
    LeavesWithoutDoubt,
}
