//! Which of a core's replicas keep something from one read to the next: a long reply, or the scratch copy of a script across
//! groups.

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Time};

#[derive(Default)]
pub(crate) struct ReadCopies {
    /// The groups that keep read copies, each with the bytes of its scratch copies. A suspended
    /// replica keeps its last figure.
    pub groups: VecMap<GroupId, u64>,
    /// When the copies' leases are checked next. Set whenever `groups` is not empty.
    pub sweep_at: Option<Time>,
}

impl ReadCopies {
    /// The bytes of the scratch copies of all groups but `group`.
    pub(crate) fn bytes_beside(&self, group: GroupId) -> u64 {
        self.groups.iter().filter(|(other, _)| **other != group).map(|(_, bytes)| bytes).sum()
    }
}
