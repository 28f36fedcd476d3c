//! Load shedding for a replica whose disk or state machine cannot keep up.
//!
//! Raft commits by a majority, so the group never waits for one slow replica, even the leader. That replica would
//! accumulate all new entries in memory. So it drops appends as if they were lost, and hands its leadership over. It
//! still answers heartbeats and votes.

use sunstar_base::{Micros, Time};

use super::super::{Entry, EntryKind, MessageBody};

/// How long a replica stays unfit to lead after a disk stall, in election timeouts.
const STALL_COOLDOWN_TIMEOUTS: u64 = 5;

/// How much work a replica can accept. Each level also declines everything that the previous levels do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fitness {
    /// The replica accepts all messages.
    #[default]
    Fit,
    /// The replica declines leadership transfers, for example because its disk is nearly full.
    Unfit,
    /// The replica drops appends with commands, but accepts the small entries that a new leader needs to serve reads.
    Saturated,
    /// The replica drops all entries, even empty ones, which in a multi-leader group are frequent enough to fill a disk.
    Exhausted,
    /// The replica drops even empty appends, because their responses would queue behind its stalled disk.
    Stalled,
}

impl Fitness {
    /// Returns when a log write started at `started_at` counts as stalled. By then an election costs less than waiting.
    pub fn stalls_at(started_at: Time, election_timeout: Micros) -> Time {
        started_at + election_timeout
    }

    /// Returns until when a replica should not lead after a disk stall at `stalled_at`, since a slow disk soon stalls
    /// again.
    pub fn unfit_until(stalled_at: Time, election_timeout: Micros) -> Time {
        stalled_at + Micros(STALL_COOLDOWN_TIMEOUTS * election_timeout.0)
    }

    /// Returns whether a replica at this fitness level drops the message, as if the network had lost it.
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
