//! The two ends of a snapshot in transit.

use sunstar_base::{Index, NodeId, Time};
use sunstar_merge::Cut;

use crate::protocol::jobs::Pipe;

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
    /// When the leader is next asked again, or told that this member is busy.
    pub again_at: Time,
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
    /// After the transfer: the entries that the follower lacked when `ends_at` was last reached.
    pub lag: u64,
}

impl Fetching {
    pub(crate) fn deadline(&self) -> Time {
        self.again_at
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
