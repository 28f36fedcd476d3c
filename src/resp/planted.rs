//! Bugs planted in the gateway, for the tests to find (`base::planted`).

sunstar_base::planted_bugs! {
    /// A command that may have run gets an error after which clients retry.
    UncertainInvitesRetry,
    /// A pipelined read does not wait for the write before it.
    ReadOvertakesWrite,
    /// Changes that another core applied do not invalidate this core's cached copies.
    ChangesStayOnCore,
    /// An element that was popped for a disconnected client is dropped.
    PoppedForNobody,
    /// A client that closes its sending half is cut off at once.
    HalfCloseDropsCommands,
    /// A read of several groups does not check whether its keys have changed between its two rounds.
    ReadsNotCompared,
    /// Pipelined commands that need key locks are sent whether or not the locks were granted.
    ClaimsIgnored,
    /// A pipeline's lock-free read is accepted although its key may have changed since it was sent, breaking order.
    AgesIgnored,
    /// Clients that share a commit get each other's replies.
    MergedRepliesSwapped,
    /// A commit batched for several clients is decided in a group that some of their transactions do not use.
    PrimaryOfStranger,
    /// The gateway waits forever for the next pipeline of a client that usually sends it at once.
    RegularAwaitedForEver,
}
