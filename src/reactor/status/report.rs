//! Collects the status from all topics.

use sunstar_base::limits::DATABASES;
use sunstar_raft::RoleKind;
use sunstar_wire::map::SlotRun;

use super::{CoreStatus, DifferenceStatus, GroupStatus, MemoryView, ReplicaView};
use crate::Reactor;
use crate::movement::state::runs_of;
use crate::recovery::losses;
use crate::replica::Replica;

impl Reactor {
    /// The keys and the expiring keys of databases 1 and up, in the groups led here.
    pub fn database_sizes(&self) -> [(u64, u64); DATABASES as usize] {
        let mut totals = Default::default();
        for replica in self.replicas.iter().filter(|replica| replica.is_leader()) {
            replica.machine.add_database_sizes(&mut totals);
        }
        totals
    }

    /// A summary for the administration port; `with_hash` computes state hashes, O(state).
    pub fn status(&self, with_hash: bool) -> CoreStatus {
        let counters = self.core.outbox.counters();
        let (log_writes, log_bytes, waits) = self.core.persistence.totals();
        CoreStatus {
            core: self.core.config.core,
            groups: self.statuses(with_hash),
            state_bytes: self.core.held.state,
            memory_max: self.core.shown_share(),
            reserved_bytes: self.core.held.reserved,
            memory_full: self.core.is_out_of_memory(),
            disk_full: self.core.persistence.is_full(),
            turns: self.turns,
            commands: counters.commands,
            reads: counters.reads,
            deduplicated: counters.deduplicated,
            expired_keys: counters.expired,
            log_writes,
            log_bytes,
            log_segment_waits: waits.count,
            log_segment_wait_ms: waits.total.0 / 1_000,
            log_segment_wait_max_ms: waits.longest.0 / 1_000,
            log_reads: self.core.retention.reads(),
            log_segments: self.core.persistence.log().live_segments() as u64,
            log_size_bytes: self.core.persistence.log().live_bytes(),
            entries_in_memory_bytes: self.core.held.entries,
            under_way_bytes: self.under_way(),
            under_way_max: self.core.config.under_way_max(),
            snapshots_frozen_bytes: self.core.snapshots.frozen_bytes(),
            images_bytes: self.core.image_bytes(),
            snapshots_received_bytes: self.core.held.received,
            unreclaimed_keys: self.unreclaimed_keys(),
            snapshots: self.core.snapshots.finished(),
            makes_snapshot: self.core.snapshots.is_making(),
            divergences: self.core.divergences.count(),
        }
    }

    /// What it holds in memory; cheap.
    pub fn memory(&self) -> MemoryView {
        let (held, overdrawn_max) = (self.core.held, self.core.config.overdrawn_max());
        let (state, reserved, received) = (held.state, held.reserved, held.received);
        MemoryView { state, reserved, images: self.core.image_bytes(), received, overdrawn_max }
    }

    /// What its replicas that are here look like from outside, in no order that means anything; cheap.
    pub fn replicas(&self) -> impl Iterator<Item = ReplicaView> {
        self.replicas.iter().filter(|replica| replica.is_here()).map(Replica::view)
    }

    /// The slots that groups led here are still to receive or to give up, each run with its owner by the map.
    pub fn slots_in_transit(&self) -> impl Iterator<Item = SlotRun> {
        let led = self.replicas.iter().filter(|replica| replica.is_leader());
        let sets = led.flat_map(|it| [it.slots.arriving(), it.slots.leaving()]);
        sets.flat_map(|set| runs_of(set.iter().map(|&slot| (slot, self.core.map.group_of(slot)))))
    }

    fn statuses(&self, with_hash: bool) -> Vec<GroupStatus> {
        let here = self.replicas.iter().filter(|replica| replica.is_here());
        let mut statuses: Vec<_> = here.map(|replica| replica.status(with_hash)).collect();
        for lane in statuses.iter_mut().flat_map(|status| &mut status.lanes) {
            lane.leader = self.leader_of(lane.lane);
        }
        statuses.sort_by_key(|status| status.group);
        statuses
    }
}

impl Replica {
    fn status(&self, with_hash: bool) -> GroupStatus {
        GroupStatus {
            group: self.group,
            role: match self.raft.role() {
                RoleKind::Follower => "follower",
                RoleKind::PreCandidate => "pre-candidate",
                RoleKind::Candidate => "candidate",
                RoleKind::Leader => "leader",
            },
            term: self.raft.term(),
            leader: self.raft.leader(),
            doubt: self.raft.doubt().map(losses::word),
            awaits: self.raft.unheard().collect(),
            commit_index: self.raft.commit_index(),
            applied_index: self.applied_index(),
            last_index: self.raft.last_index(),
            snapshot_index: self.durable.snapshot_index(),
            unapplied: self.unapplied(),
            merge_wait_us: self.lanes.wait_us(),
            lanes: self.lanes.statuses(),
            slots: self.machine.slots(),
            keys: self.machine.keys(),
            expiring_keys: self.machine.expiring_keys(),
            expiring_in_ms: self.machine.mean_lifetime().unwrap_or(0),
            sessions: self.machine.sessions() as u64,
            recovering: self.slots.is_fenced() || self.shard_master.is_recovered(),
            quarantined: self.is_quarantined(),
            stalled: self.is_stalled(),
            heal_attempts: self.agreement.heal_attempts(),
            agreed_index: self.agreement.agreed(),
            difference: self.agreement.difference().map(DifferenceStatus::of),
            epoch: self.slots.epoch(),
            version: self.machine.version().0,
            arriving: self.slots.arriving().len(),
            leaving: self.slots.leaving().len(),
            state_hash: (with_hash && !self.lanes.is_stateless())
                .then(|| format!("{:016x}", self.machine.recomputed_state_hash())),
        }
    }

    fn view(&self) -> ReplicaView {
        ReplicaView {
            group: self.group,
            term: self.raft.term(),
            leads: self.is_leader(),
            leader: self.raft.leader(),
            certain: self.raft.doubt().is_none(),
            votes: self.raft.configuration().voters.contains(&self.raft.config().node),
            commit_index: self.raft.commit_index(),
            applied_index: self.applied_index(),
            last_index: self.raft.last_index(),
            unapplied: self.unapplied(),
            epoch: self.slots.epoch(),
            members_epoch: self.slots.members_epoch(),
            arriving: self.slots.arriving().len(),
            leaving: self.slots.leaving().len(),
            state_hash: if self.lanes.is_stateless() { 0 } else { self.machine.state_hash() },
        }
    }
}
