//! Offline access to a stopped core: inspects its replicas, and forces new voters after a lost quorum.
//!
//! ```text
//!   recovered ──▶ OfflineCore ──force──▶ staged ──issue──▶ writes, segments ──written──▶ is_durable
//! ```
//!
//! The log is written as a running core writes it, so that the node, started again, finds an entry like any other. No
//! time passes here and no message is sent: no replica stands for election.
//!
//! After the new voters the log says `Recovered`, so that the group serves nothing before it is
//! reconciled with the others (`master::reconciling`).
//!
//! There each slot stays with the group that has its newest copy, and older copies are deleted. It then moves to the
//! owner in the newest map that any node has. A recovered `g0` waits five seconds for such maps, and as long for an
//! abandoned group to answer. A group's lanes are recovered with it. The shard master and groups without slots get
//! their replicas back by themselves.

use sunstar_base::collections::VecMap;
use sunstar_base::{Bytes, GroupId, Index, NodeId, SlotSet, Term, Time, WallTime};
use sunstar_raft::{Configuration, EntryKind, ForceError};
use sunstar_wal::{SegmentId, WriteId};
use sunstar_wire::frame::{FrameKind, trusted_frames};
use sunstar_wire::movement::{Order, parse_order};

use super::Recovered;
use crate::config::{ReactorConfig, RecoverError};
use crate::core::CoreState;
use crate::effects::Effects;
use crate::recovery;
use crate::replica::Replica;
use crate::state::movement::state::slots_of;
use crate::state::storage::persistence::StagingRole;

/// A constant stand-in for the current time, used while a stopped node's replicas are recovered offline.
const NOW: Time = Time(0);

/// A summary of one replica found on a stopped node's disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SurvivingReplica {
    /// The group that the replica belongs to.
    pub group: GroupId,
    /// The latest term that the replica has seen.
    pub term: Term,
    /// The replica's last entry. Survivors are compared by its term, then by its index.
    pub last_index: Index,
    /// The term of the replica's last entry.
    pub last_term: Term,
    /// The group's members, as the replica's log has them.
    pub configuration: Configuration,
    /// The timestamp of the replica's last entry.
    pub last_entry_timestamp: WallTime,
    /// The slots that the replica holds or awaits at the end of its log.
    pub slots: SlotSet,
}

/// What `recover-quorum` writes to one node's logs: the new voters, the groups given up as lost, and timestamps.
#[derive(Clone, Debug)]
pub struct VoterOverride {
    voters: Vec<NodeId>,
    abandoned_groups: Vec<GroupId>,
    /// For each group, the timestamp of the `Recovered` entry that marks the forced recovery. A group's logs are merged
    /// by timestamp, so it must be later than all old entries and those that set the new voters, and precede new
    /// entries.
    recovery_entry_timestamps: VecMap<GroupId, WallTime>,
}

impl VoterOverride {
    /// Plans a forced recovery. `abandoned` lists the groups with no replica left anywhere, and `survivors` the
    /// replicas on all cores of this node.
    pub fn new(voters: &[NodeId], abandoned: &[GroupId], survivors: &[SurvivingReplica]) -> Self {
        let mut recovery_entry_timestamps: VecMap<GroupId, WallTime> = VecMap::new();
        for survivor in survivors {
            let stamp = recovery_entry_timestamps.entry(survivor.group.base()).or_default();
            stamp.0 = stamp.0.max(survivor.last_entry_timestamp.0.saturating_add(2));
        }
        let abandoned_groups = abandoned.to_vec();
        Self { voters: voters.to_vec(), abandoned_groups, recovery_entry_timestamps }
    }
}

/// The replicas of a core whose node does not run.
pub struct OfflineCore {
    core: CoreState,
    replicas: Vec<Replica>,
}

impl OfflineCore {
    /// Recovers a core as it was when its process ended.
    ///
    /// # Errors
    /// If the node could not start from this data either.
    pub fn recover(config: ReactorConfig, recovered: Recovered) -> Result<Self, RecoverError> {
        let (core, mut replicas) = recovery::recover(NOW, config, recovered)?;
        // A group that has left this node keeps only its term and vote here.
        replicas.retain(Replica::is_hosted);
        Ok(Self { core, replicas })
    }

    /// Returns a summary of each replica of the core.
    pub fn surviving_replicas(&self) -> Vec<SurvivingReplica> {
        self.replicas.iter().map(summarize_replica).collect()
    }

    /// Makes the voters of `plan` the whole group: see `Raft::force_configuration`. That is durable once the effects
    /// of `issue_writes` are done.
    ///
    /// # Errors
    /// If the voters cannot be forced. Nothing is to be written then.
    ///
    /// # Panics
    /// If the group is not among the survivors.
    pub fn force_voters(
        &mut self,
        group: GroupId,
        plan: &VoterOverride,
    ) -> Result<SurvivingReplica, ForceError> {
        let replica = self.replicas.iter_mut().find(|replica| replica.group == group);
        let replica = replica.expect("one of the survivors");
        replica.raft.force_configuration(&plan.voters, &mut replica.raft_output)?;
        let mut payload = Vec::new();
        if group.lane() == 0 {
            Order::Recovered { lost_groups: plan.abandoned_groups.clone() }.encode(&mut payload);
        }
        let stamp = plan.recovery_entry_timestamps[&group.base()];
        replica.raft.force_command(stamp, Bytes::copy_of(&payload), &mut replica.raft_output);
        self.core.persistence.stage(group, &mut replica.raft_output, StagingRole::Other);
        Ok(summarize_replica(replica))
    }

    /// Asks the caller, through `effects`, to write the buffered log records and create the segment files for them.
    pub fn issue_writes(&mut self, effects: &mut Effects) {
        self.core.persistence.issue_writes(NOW, effects);
    }

    /// Records that a requested segment exists.
    pub fn segment_ready(&mut self, segment: SegmentId) {
        self.core.persistence.segment_ready(segment);
    }

    /// Records that a log write is durable.
    pub fn write_completed(&mut self, write: WriteId) {
        // Drop the messages that waited for this write, because Raft does not run offline.
        drop(self.core.persistence.write_completed(write));
    }

    /// Whether every voter change that was forced after the quorum loss has been written to disk.
    pub fn are_forced_changes_durable(&self) -> bool {
        self.core.persistence.is_quiescent()
    }
}

fn summarize_replica(replica: &Replica) -> SurvivingReplica {
    let (raft, last_index) = (&replica.raft, replica.raft.last_index());
    SurvivingReplica {
        last_entry_timestamp: raft.last_timestamp(),
        slots: slots_at_log_end(replica),
        group: replica.group,
        term: raft.term(),
        last_index,
        last_term: raft.term_at(last_index).expect("the last entry's, or the snapshot's"),
        configuration: raft.configuration().clone(),
    }
}

/// Scans a replica's log to predict which slots it will have once the log is applied.
fn slots_at_log_end(replica: &Replica) -> SlotSet {
    let (machine, raft) = (&replica.machine, &replica.raft);
    let mut slots = machine.served_slots().clone();
    machine.migrating_slots().for_each(|(slot, _)| slots.insert(slot));
    let entries = raft.entries_between(replica.durable.snapshot_index, raft.last_index());
    for entry in entries.into_iter().flatten().filter(|it| it.kind == EntryKind::Command) {
        for frame in trusted_frames(&entry.payload) {
            let order = (frame.kind == FrameKind::Order).then(|| parse_order(&frame).ok()?);
            match order.flatten() {
                Some(Order::BeginEpoch { gained_slots, .. }) => {
                    slots_of(&gained_slots).for_each(|slot| slots.insert(slot));
                }
                Some(Order::Adopt { owned_slots, lost_slots, .. }) => {
                    slots = slots_of(&owned_slots).chain(slots_of(&lost_slots)).collect();
                }
                Some(Order::Settle(assignment)) => slots = slots_of(&assignment.slots).collect(),
                _ => {}
            }
        }
    }
    slots
}
