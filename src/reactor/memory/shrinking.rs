//! Takes a snapshot of a state that has shrunk substantially.
//!
//! A node that restarts replays each group's sizes since its last snapshot, and each group at its own pace. Groups that
//! had the same memory one after the other would then need it all at once. And the old snapshot would keep its space on
//! the disk.

use crate::core::Core;
use crate::effects::Effects;
use crate::host::Host;
use crate::replica::Replica;

/// The divisor N: before a snapshot is forced, all groups together may shrink by 1/N of the node's memory, and each by
/// half of its size. So a snapshot costs at most twice the freed bytes.
const SHRINK_THRESHOLD_DIVISOR: u64 = 4;

/// The fewest freed bytes that are worth a snapshot.
const SHRINK_BYTES_MIN: u64 = 1 << 20;

impl Replica {
    /// Updates the state's peak size, and queues a snapshot if the state has shrunk far below it.
    #[inline]
    pub(super) fn track_peak_size(&mut self, core: &mut Core) {
        self.memory.peak_bytes = self.memory.peak_bytes.max(self.last_usage.state);
        let freed_bytes = self.memory.peak_bytes - self.last_usage.state;
        if freed_bytes > SHRINK_BYTES_MIN && self.has_shrunk(core) {
            core.memory.shrunk_groups.insert(self.group);
        }
    }

    fn has_shrunk(&self, core: &Core) -> bool {
        let each = core.config.memory_max / SHRINK_THRESHOLD_DIVISOR / core.memory.node_replicas();
        let each = each.min(core.config.base_log_bytes());
        self.memory.peak_bytes.saturating_sub(self.last_usage.state)
            > each.max(self.last_usage.state / 2)
    }
}

/// Begins a snapshot of a state that has shrunk, if there is one.
pub(crate) fn snapshot_shrunk_state(host: &mut Host, effects: &mut Effects) {
    while let Some(group) = host.core.memory.shrunk_groups.pop_first() {
        let Some(i) = host.index_of(group).filter(|&i| host.may_snapshot(i)) else { continue };
        let replica = &mut host.replicas[i];
        if !replica.has_shrunk(&host.core) {
            continue;
        }
        if replica.machine.is_suspended() {
            // `track_peak_size` queues the group again the next time that its replica runs.
            continue;
        }
        replica.memory.peak_bytes = replica.last_usage.state;
        if replica.durable.snapshot_index < replica.applied_in_lane(group) {
            return host.core.start_compaction(replica, effects);
        }
    }
}
