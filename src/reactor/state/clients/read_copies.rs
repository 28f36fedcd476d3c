//! Tracks the replicas that store data between reads: a long reply, or a cross-group script's scratch copy of keys.

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Time};

#[derive(Default)]
pub(crate) struct ReadBufferTracker {
    /// The groups that keep data from one read request for the next, each with the bytes of its temporary key copies
    /// for scripts. A group's byte count is not updated while a long-running command is suspended.
    pub groups: VecMap<GroupId, u64>,
    /// When the stored replies and scratch copies are next checked for expiry. Set whenever `groups` is not empty.
    pub next_expiry_check_at: Option<Time>,
}

impl ReadBufferTracker {
    pub(crate) fn other_groups_bytes(&self, group: GroupId) -> u64 {
        self.groups.iter().filter(|(other, _)| **other != group).map(|(_, bytes)| bytes).sum()
    }
}
