//! Admission control, which bounds a replica's memory and its use of reserved disk space.

use sunstar_base::{NodeId, is_majority};
use sunstar_raft::hosting::Fitness;

use super::lane::Lane;
use super::replica::Replica;
use crate::protocol::context::Context;

impl Replica {
    /// Returns how overloaded this replica is, which decides the messages that `lane` accepts from its Raft leader.
    pub(super) fn backpressure_level(&self, context: &Context, lane: &Lane) -> Fitness {
        // Throttle a Raft log (lane) only if it is ahead of the group's others. The slowest must be free to catch up.
        let is_ahead =
            || self.merge.point(lane.log).is_some_and(|it| it.index < lane.raft.commit_index());
        let is_saturated =
            self.merge.admit(lane.log, 0).is_err() && is_ahead() || self.is_sync_overdue(context);
        context.write_queue.backpressure_level().max(if is_saturated {
            Fitness::Saturated
        } else {
            Fitness::Fit
        })
    }

    /// Whether this member may propose or forward an entry of this size.
    pub(super) fn can_accept_entry(&self, context: &Context, lane: &Lane, bytes: usize) -> bool {
        context.write_queue.has_capacity()
            && self.merge.admit(lane.log, bytes).is_ok()
            && !self.is_sync_overdue(context)
    }

    /// Whether an on-disk machine's sync is overdue. The log since its last sync is held in memory.
    pub(super) fn is_sync_overdue(&self, context: &Context) -> bool {
        self.snapshots.is_overdue(context) && self.machine.stored().is_some()
    }

    /// Whether commands are rejected because this host's disk is full, or no majority has disk space.
    pub(super) fn lacks_disk_space(&self, context: &Context) -> bool {
        let voters = &self.lanes[0].raft.configuration().voters;
        let is_full = |node: NodeId| context.peers.health(node).is_some_and(|it| it.is_disk_full);
        let has_space = |node| self.can_reach(context, node) && !is_full(node);
        context.write_queue.is_disk_full()
            || voters.iter().copied().any(is_full) && !is_majority(voters, has_space)
    }
}
