//! Why the gateway closes a client's connection at once.

/// The reason for closing a client's connection at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DropReason {
    /// The client's unread output exceeds `client-output-buffer-limit`.
    OutputLimit,
    /// The client reads no replies, and its pipeline exceeds `client-query-buffer-limit`.
    PipelineTooLong,
    /// The client reads no replies, and the core's pool is used up.
    OverMemoryBudget,
    /// The commands behind a blocked one exceed `client-query-buffer-limit`.
    BlockedPipelineTooLong,
    /// A slow upload fits neither the core's pool nor the disk.
    NoRoomForUpload,
    /// A blocked client's commands fit neither the core's pool nor the disk.
    NoRoomWhileBlocked,
    /// The client is idle, and holds room in the pool that other clients need.
    IdleHoldingMemory,
    /// A reason that has nothing to do with the client's own buffers. The text is only for the log.
    Other(&'static str),
}

impl DropReason {
    /// Whether the client is cut off for the size of its buffers.
    pub const fn is_buffer_limit(self) -> bool {
        !matches!(self, Self::Other(_))
    }

    /// The reason as the log gives it.
    pub const fn text(self) -> &'static str {
        match self {
            Self::OutputLimit => "it did not take what it was sent (client-output-buffer-limit)",
            Self::PipelineTooLong => {
                "it takes no replies, and its pipeline exceeds client-query-buffer-limit: send shorter pipelines, or \
                 read while writing"
            }
            Self::OverMemoryBudget => {
                "it does not take its replies or messages, and the core's pool is full: send shorter pipelines, \
                 read while writing, or raise --memory"
            }
            Self::BlockedPipelineTooLong => {
                "the commands behind its blocked command exceed client-query-buffer-limit: await the reply of a \
                 blocking command before sending more"
            }
            Self::NoRoomForUpload => {
                "its command arrives slowly, and fits neither the core's pool nor the disk: free disk space"
            }
            Self::NoRoomWhileBlocked => {
                "it is blocked, and its commands fit neither the core's pool nor the disk: free disk space, or await \
                 the reply of a blocking command before sending more"
            }
            Self::IdleHoldingMemory => {
                "it has left a command unfinished or replies untaken for too long, and other clients need the memory"
            }
            Self::Other(text) => text,
        }
    }
}
