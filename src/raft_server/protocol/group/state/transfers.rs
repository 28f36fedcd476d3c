//! The two ends of a snapshot in transit.

use sunstar_base::{Index, NodeId, Time};
use sunstar_merge::Cut;

use crate::protocol::deadline::NEVER;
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
    /// While the next chunk is asked for: when to ask again, and when to give up.
    pub asked: Option<(Time, Time)>,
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

impl Fetching {
    pub(crate) fn deadline(&self) -> Time {
        self.asked.map_or(NEVER, |(again_at, _)| again_at)
    }
}

impl Sending {
    pub(crate) fn deadline(&self) -> Time {
        self.ends_at
    }
}
