//! Bugs planted in the log, for the tests to find (`base::planted`).
//!
//! No bug skips the check of which process run wrote a batch, because that would have no effect: the chained header
//! checksum covers the run's ID, so a batch from before a restart fails that check anyway.

sunstar_base::planted_bugs! {
    /// A batch counts as durable when its own write completes, even if earlier writes are in flight.
    AcksOutOfOrder,
    /// A batch header reports all earlier batches as durable, even those in flight.
    DurableUptoOfIssued,
    /// An idle log writes no final empty batch, so damage to its last batch looks like a torn write.
    NoClosingBatch,
    /// All segments have the same salt, so a recycled segment's old batches look like new ones.
    SaltReused,
    /// A restarted process does not increment the restart counter that it writes into the log's headers.
    RunReused,
    /// A released segment is overwritten before its release is durable.
    RecycledTooSoon,
    /// A segment is released before the records that freed it are durable.
    GivenUpTooSoon,
    /// Trimming releases one entry more than the snapshot covers.
    TrimsTooFar,
    /// A new segment does not repeat the votes of the old ones.
    PreambleWithoutVotes,
    /// A new segment's first batch omits each group's latest log reset record.
    PreambleWithoutResets,
    /// A new segment does not repeat the records of possible data loss.
    PreambleWithoutDoubts,
    /// Batch header checksums are not verified.
    HeaderUnchecked,
    /// Payload checksums are not verified.
    PayloadUnchecked,
    /// Salts are not verified, so stale batches in a recycled segment are accepted.
    SaltUnchecked,
    /// A batch is accepted by its number alone, without checking its predecessor's checksum.
    ChainUnchecked,
    /// Damaged durable batches are truncated like a torn write.
    DamageCutOff,
    /// Recovery ignores the file that records where the log ends, so the loss of the last batches goes unnoticed.
    TailLossUnnoticed,
    /// Recovery keeps the entries that follow a lost entry.
    HolesIgnored,
    /// Replaying a log reset does not drop the group's entries.
    ResetForgotten,
    /// Recovery ignores rewritten entries.
    CopiesForgotten,
    /// A rewritten entry truncates the entries after it, as a new entry does.
    CopyReplaces,
    /// A snapshot's parts are not verified against its footer.
    FooterUnchecked,
    /// A replica that left its group and returns is not marked as having lost entries.
    LeavesWithoutDoubt,
}
