//! Why the gateway closes a client's connection at once.

/// The reason of an [`Output::Cut`](super::Output::Cut).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CutReason {
    /// The client's untaken output exceeds `client-output-buffer-limit`.
    Untaken,
    /// The client takes no replies, and its pipeline exceeds `client-query-buffer-limit`.
    PipelineTooLong,
    /// The client takes no replies, and the memory budget is used up.
    NoRoom,
    /// The client is idle, and holds memory of the budget that others need.
    HoldsRoom,
    /// A reason that has nothing to do with the client's own buffers. The text is only for the log.
    Other(&'static str),
}

impl CutReason {
    /// Whether the client is cut off for the size of its buffers.
    pub const fn is_for_buffers(self) -> bool {
        !matches!(self, Self::Other(_))
    }

    /// The reason as the log gives it.
    pub const fn text(self) -> &'static str {
        match self {
            Self::Untaken => "it did not take what it was sent (client-output-buffer-limit)",
            Self::PipelineTooLong => {
                "it takes no replies, and its pipeline exceeds client-query-buffer-limit: send shorter pipelines, or \
                 read while writing"
            }
            Self::NoRoom => {
                "it takes no replies, and what is held for such clients has reached half of --memory: send shorter \
                 pipelines, read while writing, or raise --memory"
            }
            Self::HoldsRoom => {
                "it has left a long command unfinished or long replies untaken for 10 seconds, and other clients need \
                 the memory"
            }
            Self::Other(text) => text,
        }
    }
}
