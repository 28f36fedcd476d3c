//! Whether a replica is here, may decide, may serve and may apply.

use sunstar_base::{ClusterVersion, Index, NodeId};
use sunstar_placement::ShardMap;

use super::Replica;
use crate::core::Core;
use crate::state::membership::Presence;

impl Replica {
    /// Whether the replica is on this core, so that messages and clients reach it.
    pub(crate) fn is_here(&self) -> bool {
        matches!(self.membership.presence, Presence::Here | Presence::Leaving { .. })
    }

    /// Takes from a new map the group's preferred leader, its members and their epoch. With several
    /// lanes, every node also has to learn commits at once, since other lanes wait for them.
    pub(crate) fn follow(&mut self, map: &ShardMap) {
        let info = map.group(self.group);
        self.raft.set_preferred_leader(info.map(|info| info.preferred_leader));
        self.membership.epoch = info.map_or(0, |info| info.members_epoch);
        self.membership.placed = info.map(|info| info.members.clone()).unwrap_or_default();
        if map.has_lanes(self.group) {
            self.raft.count_everywhere();
        }
    }

    pub(crate) fn is_quarantined(&self) -> bool {
        self.agreement.quarantine.is_some()
    }

    /// Whether the replica leads and is not quarantined, so that it may decide by its state.
    pub(crate) fn governs(&self) -> bool {
        self.is_leader() && !self.is_quarantined()
    }

    /// Whether a received state at `index` is to replace this one. It must not be older than the
    /// newest snapshot here, which would count again after a restart.
    pub(crate) fn wants_state(&self, index: Index) -> bool {
        let heals = self.is_quarantined() && index >= self.durable.snapshot_index();
        self.raft.wants_snapshot(index) || heals
    }

    /// Whether requests wait for the next leader, or for a transfer to fail.
    pub(crate) fn awaits_leader(&self) -> bool {
        self.leadership.waits() || self.raft.transfer_target().is_some()
    }

    /// Whether the replica receives every entry of its group: it is a sound voter that stays and
    /// knows its leader.
    pub(crate) fn hears_all(&self, node: NodeId) -> bool {
        self.membership.stays()
            && self.raft.leader().is_some()
            && self.raft.configuration().voters.contains(&node)
            && !self.is_quarantined()
    }

    /// Whether the replica must serve nothing, because its group was recovered and its slots may be
    /// another group's.
    pub(crate) fn is_fenced(&self, core: &Core) -> bool {
        self.slots.is_fenced() || self.owes_recovery(core.peers.versions.in_force)
    }

    /// Whether the log has to repeat `Recovered`: the group was recovered under rules that know no
    /// reconciliation, and the cluster has newer ones by now.
    pub(crate) fn owes_recovery(&self, in_force: ClusterVersion) -> bool {
        self.slots.early_recovery().is_some() && in_force.rules().reconciles()
    }

    /// Whether committed entries wait for memory.
    pub(crate) const fn waits_to_apply(&self) -> bool {
        self.room.gate.stall.is_some() || self.room.gate.is_paused
    }

    /// Whether committed entries have waited for memory for at least an election timeout.
    pub(crate) fn is_stalled(&self) -> bool {
        self.room.gate.stall.is_some_and(|stall| stall.is_declared)
    }
}
