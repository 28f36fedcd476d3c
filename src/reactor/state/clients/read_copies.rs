//! Tracks the replicas that store data between reads: a long reply, or a cross-group script's scratch copy of keys.

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Time};

#[derive(Default)]
pub(crate) struct ReadBufferTracker {
    /// The groups that keep data from one read request for the next, and how much. That is not updated while a long-running
    /// command is suspended.
    pub groups: VecMap<GroupId, ReadBuffers>,
    /// When the stored replies and scratch copies are next checked for expiry. Set whenever `groups` is not empty.
    pub next_expiry_check_at: Option<Time>,
}

#[derive(Clone, Copy)]
pub(crate) struct ReadBuffers {
    /// Temporary copies of keys, for scripts.
    pub copy_bytes: u64,
    /// Long replies that wait to be fetched.
    pub reply_bytes: u64,
}

impl ReadBufferTracker {
    pub(crate) fn other_groups_copy_bytes(&self, group: GroupId) -> u64 {
        self.groups.iter().filter(|(other, _)| **other != group).map(|(_, it)| it.copy_bytes).sum()
    }

    pub(crate) fn reply_bytes(&self) -> u64 {
        self.groups.values().map(|it| it.reply_bytes).sum()
    }
}
