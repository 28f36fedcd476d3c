//! What a replica declines while its disk or its state machine does not keep up.
//!
//! Raft commits by a majority, so nothing in it makes the group wait for one replica, not even for the leader. That
//! replica would keep every further entry in memory. So it drops appends as if they were lost, and hands its leadership
//! over. It still answers heartbeats and votes.

use sunstar_base::{Micros, Time};

use super::super::{Entry, EntryKind, MessageBody};

/// For how many election timeouts after a stall a replica stays unfit to lead.
const UNFIT_TIMEOUTS: u64 = 5;

/// How much work a replica can take. Each level declines all that the one before it does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fitness {
    /// The replica declines nothing.
    #[default]
    Fit,
    /// The replica does not take over as leader, as when its disk is down to the reserve.
    Unfit,
    /// The replica takes no commands from its leader. It takes the small entries that a new leader needs to serve reads.
    Saturated,
    /// The replica takes no entries. The empty ones of a lane come as often as commands, and would use up a reserve.
    Exhausted,
    /// The replica takes no appends at all, because even their answers would pile up behind its disk.
    Stalled,
}

impl Fitness {
    /// When a log write that began at `began` counts as stalled. By then an election costs less than waiting.
    pub fn stalls_at(began: Time, election_timeout: Micros) -> Time {
        began + election_timeout
    }

    /// Until when a replica whose disk was stalled at `stalled` is unfit. A slow disk stalls again with its next write.
    pub fn unfit_until(stalled: Time, election_timeout: Micros) -> Time {
        stalled + Micros(UNFIT_TIMEOUTS * election_timeout.0)
    }

    /// Whether a message is to be dropped as if it were lost.
    #[inline]
    pub fn declines(self, body: &MessageBody) -> bool {
        let has_command = |it: &Entry| it.kind == EntryKind::Command && !it.payload.is_empty();
        match (body, self) {
            (_, Self::Fit) => false,
            (MessageBody::TimeoutNow, _) | (MessageBody::Append { .. }, Self::Stalled) => true,
            (MessageBody::Append { entries, .. }, Self::Saturated) => {
                entries.iter().any(has_command)
            }
            (MessageBody::Append { entries, .. }, Self::Exhausted) => !entries.is_empty(),
            _ => false,
        }
    }
}
