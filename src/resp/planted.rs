//! Bugs planted in the gateway, for the tests to find (`base::planted`).

sunstar_base::planted_bugs! {
    /// A command that may have run gets an error after which clients retry.
    UncertainInvitesRetry,
    /// A pipelined read does not wait for the write before it.
    ReadOvertakesWrite,
    /// Changes that another core applied do not invalidate this core's cached copies.
    ChangesStayOnCore,
    /// An element that was popped for a client that has left is dropped.
    PoppedForNobody,
    /// A client that closes its sending half is cut off at once.
    HalfCloseDropsCommands,
    /// A read of several groups does not check whether its keys have changed between its two rounds.
    ReadsNotCompared,
    /// The commands of a locked batch are sent whether or not their locks were granted.
    ClaimsIgnored,
    /// The reads of a locked batch are accepted although their keys have changed too recently.
    AgesIgnored,
    /// Clients that share a commit get each other's replies.
    MergedRepliesSwapped,
    /// The primary slot of a shared commit is in a group that some of its clients do not need.
    PrimaryOfStranger,
    /// A closed-loop client that does not come back is waited for without an end.
    RegularAwaitedForEver,
}
