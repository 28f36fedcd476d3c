//! A state that has shrunk much gets a snapshot.
//!
//! A node that restarts goes through each group's sizes since its last snapshot, and each group at its own pace. Groups
//! that had the same memory one after the other would then need it all at once. And the old snapshot would keep its
//! space on the disk.

use crate::core::Core;
use crate::effects::Effects;
use crate::host::Host;
use crate::replica::Replica;

/// Without a snapshot, all groups together may shrink by the node's memory divided by this, and
/// each by half of its size. So a snapshot costs no more than twice what was freed.
const SHRUNK_PART: u64 = 4;

/// The fewest freed bytes that are worth a snapshot.
const SHRUNK_MIN: u64 = 1 << 20;

impl Replica {
    /// Takes note of the state's size.
    #[inline]
    pub(super) fn note_size(&mut self, core: &mut Core) {
        self.room.peak = self.room.peak.max(self.counted.state);
        if self.room.peak - self.counted.state > SHRUNK_MIN && self.has_shrunk(core) {
            core.memory.shrunk.insert(self.group);
        }
    }

    fn has_shrunk(&self, core: &Core) -> bool {
        let each = core.config.memory_max / SHRUNK_PART / core.memory.node_replicas();
        let each = each.min(core.config.short_log_bytes());
        self.room.peak.saturating_sub(self.counted.state) > each.max(self.counted.state / 2)
    }
}

/// Begins a snapshot of a state that has shrunk, if there is one.
pub(crate) fn cover_shrunk(host: &mut Host, effects: &mut Effects) {
    while let Some(group) = host.core.memory.shrunk.pop_first() {
        let Some(i) = host.position(group).filter(|&i| host.may_cover(i)) else { continue };
        let replica = &mut host.replicas[i];
        if !replica.has_shrunk(&host.core) {
            continue;
        }
        if replica.machine.is_suspended() {
            // `note_size` lists the group again after its next turn.
            continue;
        }
        replica.room.peak = replica.counted.state;
        if replica.durable.snapshot_index() < replica.covers(group) {
            return host.core.make_trim(replica, effects);
        }
    }
}
