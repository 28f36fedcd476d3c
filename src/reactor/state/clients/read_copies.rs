//! Which of a core's replicas keep something from one read to the next: a long reply, or the scratch copy of a script across
//! groups.

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Time};

#[derive(Default)]
pub(crate) struct ReadCopies {
    /// Their groups, each with the bytes of its scratch copies. A replica that is suspended keeps its last figure.
    pub groups: VecMap<GroupId, u64>,
    /// When their leases are looked at next. Set whenever `groups` is not empty.
    pub sweep_at: Option<Time>,
}

impl ReadCopies {
    /// The bytes of the scratch copies of all other groups.
    pub(crate) fn bytes_beside(&self, group: GroupId) -> u64 {
        self.groups.iter().filter(|(other, _)| **other != group).map(|(_, bytes)| bytes).sum()
    }
}
