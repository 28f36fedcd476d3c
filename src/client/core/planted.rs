//! Bugs planted in the client, for the tests to find (`base::planted`).

sunstar_base::planted_bugs! {
    /// A frame sent on a lost connection is assumed not to have executed.
    DoubtForgotten,
    /// A rejected retry is treated as proof that the first attempt did not execute.
    RefusalEndsDoubt,
    /// A write with an unknown outcome is resent in a new session after its own session expires.
    ExpiryEndsDoubt,
    /// A write sent on a lost connection is retried under a new sequence number.
    RetriedAsNew,
    /// The client wrongly matches a reply to the first request frame that has the same number of commands.
    ReplyToAnyFrame,
    /// The client lets groups discard results that it is still waiting for.
    AwaitedForgotten,
    /// A write whose reply did not fit in a frame is resent as a new command.
    ExecutedSentAgain,
    /// Bug: while a command waits for a lock, later commands of its pipeline are resent at once and can overtake it.
    PipelinePassesHold,
    /// After resending reads to another node, a client that must keep order still accepts the first node's late reply.
    AbandonedReadCounts,
}
