//! A replica's status checks: whether it is hosted here, and whether it may lead, serve and apply.

use sunstar_base::{ClusterVersion, Index, NodeId};
use sunstar_placement::ShardMap;

use super::Replica;
use crate::core::CoreState;
use crate::state::membership::Presence;

impl Replica {
    /// Whether the replica is on this core, so that messages and clients reach it.
    pub(crate) fn is_hosted(&self) -> bool {
        matches!(self.membership.presence, Presence::Hosted | Presence::NonMember { .. })
    }

    /// Copies the group's preferred leader, members and membership epoch from a new shard map. In a group with several
    /// logs, also makes every node learn of commits at once, because merging the logs waits for each log's commits.
    pub(crate) fn update_from_shard_map(&mut self, map: &ShardMap) {
        let info = map.group(self.group);
        self.raft.set_preferred_leader(info.map(|info| info.preferred_leader));
        self.membership.assigned_in_epoch = info.map_or(0, |info| info.members_epoch);
        self.membership.members_in_shard_map = info.map_or_default(|info| info.members.clone());
        if map.is_multi_leader(self.group) {
            self.raft.count_everywhere();
        }
    }

    pub(crate) fn is_quarantined(&self) -> bool {
        self.divergence.quarantine.is_some()
    }

    pub(crate) fn has_dropped_keys(&self) -> bool {
        self.divergence.quarantine.as_ref().is_some_and(|it| it.bytes_before_drop.is_some())
    }

    /// Whether the replica takes no entries, because a snapshot from its spool is about to replace its log. If a new
    /// leader's entries overtook that snapshot, they might have left memory before it could be caught up with them.
    pub(crate) fn awaits_spooled_snapshot(&self) -> bool {
        let receiver = self.incoming_snapshot.receiver.as_ref();
        receiver
            .is_some_and(|it| it.is_replacing_state && self.raft.wants_snapshot(it.last_entry.0))
    }

    /// Whether the replica leads and is not quarantined, so that decisions may be based on its state.
    pub(crate) fn is_trusted_leader(&self) -> bool {
        self.is_leader() && !self.is_quarantined()
    }

    /// Whether a received snapshot at `index` should replace the state. It must not be older than the newest local
    /// snapshot, which would be loaded again after a restart.
    pub(crate) fn wants_snapshot(&self, index: Index) -> bool {
        let heals = self.is_quarantined() && index >= self.durable.snapshot_index;
        self.raft.wants_snapshot(index) || heals
    }

    /// Whether client requests are held back, because a leader election or a leadership transfer is in progress.
    pub(crate) fn awaits_leader(&self) -> bool {
        self.leadership.awaits_leader() || self.raft.transfer_target().is_some()
    }

    /// Whether the replica receives every entry of its group: it is a healthy voter, is not leaving, and knows its leader.
    pub(crate) fn is_healthy_voter(&self, node: NodeId) -> bool {
        self.membership.is_staying()
            && self.raft.leader().is_some()
            && self.raft.configuration().voters.contains(&node)
            && !self.is_quarantined()
    }

    /// Whether the replica must serve nothing, because after a forced recovery another group may own its slots.
    pub(crate) fn awaits_slots_after_recovery(&self, core: &CoreState) -> bool {
        self.slots.awaits_slots_after_recovery()
            || self.must_relog_quorum_recovery(core.cluster_version())
    }

    /// Whether the group must log its forced recovery (`Recovered`) again. The cluster version at that time could not
    /// resolve slot ownership between groups after a recovery, but the current one can.
    pub(crate) fn must_relog_quorum_recovery(&self, in_force: ClusterVersion) -> bool {
        self.slots.lost_groups_awaiting_upgrade().is_some() && in_force.is_served()
    }

    /// Whether the group has yet to log a version at which clients are served (`master/versions`).
    #[inline]
    pub(crate) const fn awaits_upgrade(&self) -> bool {
        !self.machine.cluster_version().is_served()
    }

    /// Whether committed entries wait for memory.
    pub(crate) const fn awaits_memory_to_apply(&self) -> bool {
        self.memory.apply_backpressure.memory_stall.is_some()
            || self.memory.apply_backpressure.is_paused
    }

    /// Whether committed entries have waited for memory for at least an election timeout.
    pub(crate) fn is_memory_stalled(&self) -> bool {
        self.memory.apply_backpressure.memory_stall.is_some_and(|stall| stall.has_timed_out)
    }
}
