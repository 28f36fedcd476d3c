//! Which commands a replica takes, so that its memory and the reserve of its disk stay bounded.

use sunstar_base::NodeId;
use sunstar_raft::hosting::Fitness;

use super::lane::Lane;
use super::replica::Replica;
use crate::protocol::context::Context;

impl Replica {
    /// What a lane takes from its leader.
    pub(super) fn fitness(&self, context: &Context, lane: &Lane) -> Fitness {
        // The lane that the merge waits for has no committed entry in it, and must go on.
        let is_ahead =
            || self.merge.point(lane.log).is_some_and(|it| it.index < lane.raft.commit_index());
        let is_saturated =
            self.merge.admit(lane.log, 0).is_err() && is_ahead() || self.awaits_sync(context);
        context.journal.fitness().max(if is_saturated { Fitness::Saturated } else { Fitness::Fit })
    }

    /// Whether this member may propose or forward an entry of this size.
    pub(super) fn has_room(&self, context: &Context, lane: &Lane, bytes: usize) -> bool {
        context.journal.has_room()
            && self.merge.admit(lane.log, bytes).is_ok()
            && !self.awaits_sync(context)
    }

    /// Whether a machine on disk has fallen behind with its syncs. The log since the last one is in memory.
    pub(super) fn awaits_sync(&self, context: &Context) -> bool {
        self.snapshots.is_overdue(context) && self.machine.stored().is_some()
    }

    /// Whether commands are refused, because this host's disk is full, or no majority has room.
    pub(super) fn lacks_space(&self, context: &Context) -> bool {
        let voters = &self.lanes[0].raft.configuration().voters;
        let is_full = |node: NodeId| context.peers.health(node).is_some_and(|it| it.is_full);
        let with_room =
            voters.iter().filter(|&&node| self.reaches(context, node) && !is_full(node));
        context.journal.is_full()
            || voters.iter().copied().any(is_full) && 2 * with_room.count() <= voters.len()
    }
}
