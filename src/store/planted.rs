//! Bugs planted in the store, for the tests to find (`base::planted`).

sunstar_base::planted_bugs! {
    /// A read finds a key whose time is over, if no entry has said so yet.
    ReadsWhatIsDue,
    /// A key that came and went passes for one that was never there.
    MarkOutlivesKey,
    /// A round of changes leaves out what was removed from a large collection.
    RoundMissesElements,
    /// Changing a collection leaves its key's version as it was.
    EditKeepsVersion,
    /// A call that meets a limit keeps what it has written.
    LimitLeavesTrace,
    /// Keys of a held slot expire before its requests have run.
    HeldKeysExpire,
}
