//! Bugs planted in the store, for the tests to find (`base::planted`).

sunstar_base::planted_bugs! {
    /// A read returns an expired key if no log entry has expired it yet.
    ReadsWhatIsDue,
    /// `WATCH` on an absent key misses that the key was created and deleted again.
    MarkOutlivesKey,
    /// An incremental slot transfer omits the removals from a large collection.
    RoundMissesElements,
    /// Changing a collection leaves its key's version as it was.
    EditKeepsVersion,
    /// A call that exceeds a limit is not rolled back.
    LimitLeavesTrace,
    /// Bug: keys expire while a prepared transaction has their slot locked, before its commands have run.
    HeldKeysExpire,
}
