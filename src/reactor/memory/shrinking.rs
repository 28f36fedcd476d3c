//! Takes a snapshot of a group whose data has shrunk substantially.
//!
//! Otherwise, replaying the log after a restart would grow the group back to its peak size. Groups replay at their own
//! pace, so peaks that were at different times could coincide and exhaust the memory. The old, large snapshot would
//! also keep its disk space, and a restart would take as long as if nothing had been deleted.

use crate::core::CoreState;
use crate::effects::Effects;
use crate::host::Host;
use crate::replica::Replica;

/// A snapshot is forced once a group has shrunk by its share of 1/N of the node's memory, where N is this value. It
/// must also have shrunk by half its remaining size, so the snapshot writes at most twice the bytes freed.
const SHRINK_THRESHOLD_DIVISOR: u64 = 4;

/// It is also taken once this many times the remaining size is freed, when it costs next to nothing.
const CHEAP_SHRINK_FACTOR: u64 = 8;

/// The fewest freed bytes that are worth a snapshot.
const SHRINK_BYTES_MIN: u64 = 1 << 20;

impl Replica {
    /// Updates the state's peak size, and queues a snapshot if the state has shrunk far below it.
    #[inline]
    pub(super) fn track_peak_size(&mut self, core: &mut CoreState) {
        self.memory.peak_bytes = self.memory.peak_bytes.max(self.last_usage.state_bytes);
        let freed_bytes = self.memory.peak_bytes - self.last_usage.state_bytes;
        if freed_bytes > SHRINK_BYTES_MIN && self.has_state_shrunk_enough(core) {
            core.memory.shrunk_groups_to_snapshot.insert(self.group);
        }
    }

    fn has_state_shrunk_enough(&self, core: &CoreState) -> bool {
        let (config, left) = (&core.config, self.last_usage.state_bytes);
        let each = config.memory_max / SHRINK_THRESHOLD_DIVISOR / core.memory.node_replica_count();
        let cheap = (CHEAP_SHRINK_FACTOR * left).max(config.segment_bytes / 4);
        let enough = each.min(config.always_allowed_log_bytes()).min(cheap);
        self.memory.peak_bytes.saturating_sub(left) > enough.max(left / 2)
    }
}

/// Begins a snapshot of a state that has shrunk, if there is one.
pub(crate) fn snapshot_shrunk_state(host: &mut Host, effects: &mut Effects) {
    while let Some(group) = host.core.memory.shrunk_groups_to_snapshot.pop_first() {
        let Some(i) = host.index_of(group).filter(|&i| host.may_snapshot(i)) else { continue };
        let replica = &mut host.replicas[i];
        if !replica.has_state_shrunk_enough(&host.core) {
            continue;
        }
        if replica.machine.is_suspended() {
            // Skip a group in the middle of a long command. `track_peak_size` queues it again when its replica next runs.
            continue;
        }
        replica.memory.peak_bytes = replica.last_usage.state_bytes;
        if replica.durable.snapshot_index < replica.applied_index_of_lane(group) {
            return host.core.start_compaction_snapshot(replica, effects);
        }
    }
}
