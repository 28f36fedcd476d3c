//! Load shedding for a replica whose disk or state machine cannot keep up.
//!
//! Raft commits by a majority, so the group never waits for one slow replica, even the leader. That replica would
//! accumulate all new entries in memory. So it drops appends as if they were lost, and hands its leadership over. It
//! still answers heartbeats and votes.

use super::super::{Entry, EntryKind, MessageBody};

/// A replica's level of load shedding. Each level also drops all messages that the previous levels drop.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fitness {
    /// The replica is healthy, so it drops no incoming Raft messages.
    #[default]
    Fit,
    /// The replica declines leadership transfers, for example because its disk is nearly full.
    Unfit,
    /// The replica is overloaded. It drops appends of client commands, but accepts the small entries that a new leader
    /// must commit before it can serve reads.
    Saturated,
    /// The replica drops all incoming entries. Even empty ones could fill its disk: multi-leader groups send many.
    Exhausted,
    /// The replica drops even empty appends, because their responses would queue behind its stalled disk.
    Stalled,
}

impl Fitness {
    /// Returns whether a replica at this level of overload drops the message, as if the network had lost it.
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
