//! The two ends of a snapshot in transit.

use sunstar_base::{Index, NodeId, Time};
use sunstar_merge::Cut;

use crate::protocol::jobs::Pipe;

/// Election timeouts without a word from the other side, after which a transfer is given up.
pub(crate) const SILENCE_TIMEOUTS: u64 = 10;

pub(crate) struct Fetching {
    pub from: NodeId,
    pub transfer: u64,
    /// The chunk that comes next, and whether it was the last.
    pub sequence: u64,
    pub is_whole: bool,
    /// The snapshot's place in the merged order, once its header has come.
    pub merged: Index,
    /// To the job, which begins with the header.
    pub pipe: Option<Pipe>,
    /// While the next chunk is asked for: since when nothing was heard of it.
    pub silent_since: Option<Time>,
    /// When that chunk is asked for again.
    pub again_at: Time,
    /// When the leaders are next told that the transfer goes on.
    pub tell_at: Time,
}

pub(crate) struct Sending {
    pub transfer: u64,
    /// That of the snapshot, or of an older one.
    pub cut: Cut,
    pub pipe: Pipe,
    /// The job's end of the pipe, until the job begins.
    pub unbegun: Option<Pipe>,
    /// The chunks sent, and the last of them, in case it is asked for again.
    pub count: u64,
    pub last: Vec<u8>,
    pub is_next_wanted: bool,
    pub ends_at: Time,
}

/// A member for which the log is kept.
pub(crate) struct Laggard {
    /// The chunks of its snapshot so far.
    pub chunks: u64,
    pub review_at: Time,
    /// The entries that it lacked at the last review.
    pub lag: u64,
}

impl Fetching {
    pub(crate) fn deadline(&self) -> Time {
        self.silent_since.map_or(self.tell_at, |_| self.again_at.min(self.tell_at))
    }
}

impl Sending {
    /// Whether the chunk that ends the snapshot has left.
    pub(crate) fn is_whole(&self) -> bool {
        self.count > 0 && self.last.is_empty()
    }

    pub(crate) fn deadline(&self) -> Time {
        self.ends_at
    }
}
