//! Bugs planted in the client, for the tests to find (`base::planted`).

sunstar_base::planted_bugs! {
    /// What was sent on a lost connection is not in doubt.
    DoubtForgotten,
    /// A later attempt's refusal is taken for the first one's.
    RefusalEndsDoubt,
    /// What was in doubt when its session ended is sent again in the next.
    ExpiryEndsDoubt,
    /// What was sent on a lost connection is sent again as something new.
    RetriedAsNew,
    /// A reply is taken for that of the first frame with as many commands.
    ReplyToAnyFrame,
    /// Groups may forget what is still awaited.
    AwaitedForgotten,
    /// A write whose reply did not fit is sent again as something new.
    ExecutedSentAgain,
    /// Only the first command that meets a hold waits, and those behind it are sent again at once.
    PipelinePassesHold,
    /// An ordered client takes a former target's late answer to reads that it has sent elsewhere since.
    AbandonedReadCounts,
}
