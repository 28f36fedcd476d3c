//! Builds a replica's status reports.

use sunstar_kv::Evictable;
use sunstar_raft::RoleKind;

use super::{GroupStatus, HashMismatchStatus, ReplicaView};
use crate::recovery::losses;
use crate::replica::Replica;

impl Replica {
    pub(crate) fn status(&self, with_hash: bool, evictable: Evictable) -> GroupStatus {
        let mismatch = self.divergence.hashes.last_mismatch();
        GroupStatus {
            group: self.group,
            role: match self.raft.role() {
                RoleKind::Follower => "follower",
                RoleKind::PreCandidate => "pre-candidate",
                RoleKind::Candidate => "candidate",
                RoleKind::Leader => "leader",
            },
            state_bytes: self.last_usage.state_bytes,
            kept_bytes: match evictable {
                // Nothing is evictable, so use the total size. The exact data size is slow to get while slots migrate.
                Evictable::None => self.last_usage.state_bytes,
                _ => self.machine.data_size().unevictable_bytes(evictable),
            },
            term: self.raft.term(),
            leader: self.raft.leader(),
            doubt: self.raft.doubt().map(losses::loss_kind_name),
            awaits: self.raft.unheard().collect(),
            commit_index: self.raft.commit_index(),
            applied_index: self.applied_index(),
            last_index: self.raft.last_index(),
            snapshot_index: self.durable.snapshot_index,
            unapplied: self.unapplied_count(),
            catching_up: self.catching_up.remaining_entries(&self.raft),
            merge_wait_us: self.lanes.mean_merge_wait_us(),
            lanes: self.lanes.lane_statuses(),
            slots: self.machine.served_slot_count(),
            keys: self.machine.key_count(),
            expiring_keys: self.machine.expiring_key_count(),
            expiring_in_ms: self.machine.average_ttl().unwrap_or(0),
            sessions: self.machine.session_count() as u64,
            recovering: self.slots.awaits_slots_after_recovery()
                || self.shard_master.awaits_reconciliation(),
            // Loading a snapshot is part of catching up, and must raise no alarm.
            quarantined: self.is_quarantined() && !self.awaits_spooled_snapshot(),
            stalled: self.is_memory_stalled(),
            heal_attempts: self.divergence.repair_backoff.attempts(),
            agreed_index: self.divergence.hashes.agreed_index(),
            difference: mismatch.map(HashMismatchStatus::from_mismatch),
            epoch: self.slots.epoch(),
            version: self.machine.cluster_version().0,
            arriving: self.slots.arriving_slots().len(),
            leaving: self.slots.leaving_slots().len(),
            state_hash: (with_hash && !self.lanes.has_no_state_machine())
                .then(|| format!("{:016x}", self.machine.recomputed_state_hash())),
        }
    }

    pub(crate) fn view(&self) -> ReplicaView {
        let has_state = !self.lanes.has_no_state_machine();
        ReplicaView {
            group: self.group,
            term: self.raft.term(),
            is_leader: self.is_leader(),
            leader: self.raft.leader(),
            is_intact: self.raft.doubt().is_none(),
            is_voter: self.raft.configuration().voters.contains(&self.raft.config().node),
            commit_index: self.raft.commit_index(),
            applied_index: self.applied_index(),
            last_index: self.raft.last_index(),
            unapplied_entries: self.unapplied_count(),
            version: self.machine.cluster_version(),
            epoch: self.slots.epoch(),
            members_epoch: self.slots.members_epoch(),
            arriving_slots: self.slots.arriving_slots().len(),
            leaving_slots: self.slots.leaving_slots().len(),
            state_hash: if has_state { self.machine.state_hash() } else { 0 },
            has_dropped_keys: self.has_dropped_keys(),
        }
    }
}
