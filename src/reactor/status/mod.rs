//! A core's status reports.
//!
//! This module defines the status types, which `report` and `turn::queries` fill in, and decides whether the core is
//! ready (`readiness`). Its only state is that of the search for large keys (`usage`).

pub(crate) mod readiness;
mod report;
pub(crate) mod usage;

use serde::Serialize;
use sunstar_base::{ClusterVersion, CoreId, GroupId, Index, NodeId, Term};
use sunstar_placement::ShardMap;

use crate::messages::lanes::LaneStatus;
use crate::state::agreement::hashes::HashMismatch;

/// One core's summary.
#[derive(Clone, Debug, Default, Serialize)]
pub struct CoreStatus {
    /// The ID of the core.
    pub core: CoreId,
    /// The core's groups, by ID.
    pub groups: Vec<GroupStatus>,
    /// The core's groups that rely on this node, although it does not count in their quorums.
    #[serde(skip)]
    pub groups_lacking_vote: Vec<GroupId>,
    /// The bytes of state held: data and working memory.
    pub state_bytes: u64,
    /// The part of `state_bytes` that is working memory, which `maxmemory` does not count.
    pub working_bytes: u64,
    /// The part of `working_bytes` that old revisions of feeds take.
    pub history_bytes: u64,
    /// The core's share of the node's memory, roughly proportional to its states. The shares add up to `--memory`.
    pub memory_max: u64,
    /// The bytes reserved for the growth of the core's state machines.
    pub reserved_bytes: u64,
    /// Whether the node is out of memory: writes that need more are refused.
    pub memory_full: bool,
    /// The cluster's `maxmemory`, and whether its policy evicts keys.
    #[serde(skip)]
    pub data_limit: (Option<u64>, bool),
    /// Whether writes are refused because the log cannot grow.
    pub disk_full: bool,
    /// The number of event-loop turns that the core has run.
    pub turns: u64,
    /// The number of commands applied.
    pub commands: u64,
    /// The number of reads answered.
    pub reads: u64,
    /// Retries answered from a session's memory instead of being executed again.
    pub deduplicated: u64,
    /// Keys that expired in groups led here at the time.
    pub expired_keys: u64,
    /// Keys that were evicted in groups led here at the time.
    pub evicted_keys: u64,
    /// The number of log batches issued to the disk.
    pub log_writes: u64,
    /// The bytes of the log batches written.
    pub log_bytes: u64,
    /// How often the log was blocked waiting for a new segment file while the disk was not full.
    pub log_segment_waits: u64,
    /// The total time that log writes have waited for a new segment file, in ms.
    pub log_segment_wait_ms: u64,
    /// The longest wait for a segment, in ms.
    pub log_segment_wait_max_ms: u64,
    /// Reads of old entries from the log, for followers that are behind or to free a segment.
    pub log_reads: u64,
    /// Log segments in use.
    pub log_segments: u64,
    /// The bytes of the log segments in use.
    pub log_size_bytes: u64,
    /// The bytes of log entries held in memory, about.
    pub entries_in_memory_bytes: u64,
    /// The bytes of commands and reads that wait, and of entries that are not applied.
    pub under_way_bytes: u64,
    /// The limit of `under_way_bytes`; past it clients are told that this node is overloaded.
    pub under_way_max: u64,
    /// The most bytes of state that snapshots being written or sent may hold. Data that is overwritten meanwhile is in
    /// memory twice.
    pub snapshots_frozen_bytes: u64,
    /// The approximate bytes held only by the copy-on-write images of snapshots, slot moves and backups.
    pub images_bytes: u64,
    /// The bytes of the snapshots being received.
    pub snapshots_received_bytes: u64,
    /// The number of keys of dropped slots and discarded state machines whose memory is not freed yet.
    pub unreclaimed_keys: u64,
    /// The number of snapshots finished since startup.
    pub snapshots: u64,
    /// Whether a snapshot is being written.
    pub makes_snapshot: bool,
    /// How often a replica here was found to differ from the majority, or replicas to differ
    /// without a majority. Always 0, unless memory or Sunstar has failed.
    pub divergences: u64,
}

/// One group's replica on this core.
#[derive(Clone, Debug, Default, Serialize)]
pub struct GroupStatus {
    /// The ID of the replica's group.
    pub group: GroupId,
    /// The replica's role: `leader`, `follower`, `candidate` or `pre-candidate`.
    pub role: &'static str,
    /// The replica's term.
    pub term: Term,
    /// The group's leader, if known.
    pub leader: Option<NodeId>,
    /// The data that the replica may have lost, which excludes it from quorums: `entries`, `votes` or `everything`.
    /// Absent once its peers have repaired it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub doubt: Option<&'static str>,
    /// The voters that must still answer before a replica that may have lost data counts in quorums again.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub awaits: Vec<NodeId>,
    /// The last committed entry known here.
    pub commit_index: Index,
    /// The last applied entry.
    pub applied_index: Index,
    /// The last entry in the log.
    pub last_index: Index,
    /// The entry the newest snapshot covers.
    pub snapshot_index: Index,
    /// The number of log entries not applied yet. For a multi-leader group, this covers all its Raft logs.
    pub unapplied: u64,
    /// The entries still to apply after a restart: those in the local log, or committed by the leader by then.
    pub catching_up: u64,
    /// For a multi-leader group: the recent mean time, in µs, that committed entries waited for its other logs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub merge_wait_us: Option<u64>,
    /// For a multi-leader group: the status of each of its Raft logs (lanes), as far as this core knows.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lanes: Vec<LaneStatus>,
    /// The number of slots that the group serves.
    pub slots: u32,
    /// The number of keys in the replica's state.
    pub keys: u64,
    /// How many of the keys have an expiry.
    pub expiring_keys: u64,
    /// The mean time to live of the keys with an expiry, about, in ms; 0 if there are none.
    pub expiring_in_ms: u64,
    /// The number of open client sessions.
    pub sessions: u64,
    /// The bytes of the replica's data and working memory.
    #[serde(skip)]
    pub state_bytes: u64,
    /// The bytes of the replica's data that the eviction policy may not evict; `state_bytes` if it evicts nothing.
    #[serde(skip)]
    pub kept_bytes: u64,
    /// The group was recovered by force, and serves nothing until all groups are reconciled.
    pub recovering: bool,
    /// Whether the replica's state has diverged from the majority's. It serves nothing until the leader repairs it.
    pub quarantined: bool,
    /// Whether the replica applies and serves nothing, because the node has no memory for its next entry.
    pub stalled: bool,
    /// How often the replica has asked its leader for the state, in this quarantine and in those
    /// shortly before. More than once or twice means that something keeps it from healing, which
    /// the node's log names.
    pub heal_attempts: u32,
    /// The last entry after which this replica, as leader, found all members' states equal.
    pub agreed_index: Index,
    /// The last mismatch found between the members' state hashes.
    pub difference: Option<HashMismatchStatus>,
    /// The epoch of the shard map that the group has adopted.
    pub epoch: u64,
    /// The cluster version under which the group applies its entries.
    pub version: u8,
    /// The number of slots that are migrating into the group and are not served by it yet.
    pub arriving: usize,
    /// The number of slots that are migrating out of the group and are not deleted from it yet.
    pub leaving: usize,
    /// Hash of keys, values and sessions at `applied_index`, 16 hex digits; only when asked for.
    pub state_hash: Option<String>,
}

/// A core's memory usage in bytes, for tests that check that no node exceeds its memory.
///
/// Over all cores of a node, states and reservations stay within `--memory`. The exceptions are results stored in
/// sessions, imports of frozen slots, and entries without a reservation, which may grow the states to `overcommit_bytes_max`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CoreMemoryStats {
    /// The bytes of keys, values and sessions.
    pub state_bytes: u64,
    /// Bytes reserved beyond `state_bytes`.
    pub reserved_bytes: u64,
    /// The bytes of old data that only copy-on-write snapshots keep in memory, as last measured.
    pub cow_image_bytes: u64,
    /// The bytes of the snapshots being received.
    pub incoming_snapshot_bytes: u64,
    /// How large the node's state machines may grow in total, when applying entries for which it reserved no memory.
    pub overcommit_bytes_max: u64,
}

/// One group's replica, for tests that compare replicas after every event-loop turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct ReplicaView {
    /// The ID of the replica's group.
    pub group: GroupId,
    /// The replica's term.
    pub term: Term,
    /// Whether the replica leads.
    pub is_leader: bool,
    /// The group's leader, if known.
    pub leader: Option<NodeId>,
    /// Whether the replica may count in quorums: it has forgotten no vote or acknowledgement.
    pub is_intact: bool,
    /// Whether the replica's own configuration names its node as a voter.
    pub is_voter: bool,
    /// The last committed entry known here.
    pub commit_index: Index,
    /// The last applied entry.
    pub applied_index: Index,
    /// The last entry in the log.
    pub last_index: Index,
    /// The number of log entries not applied yet. For a multi-leader group, this covers all its Raft logs.
    pub unapplied_entries: u64,
    /// The cluster version of the replica's state.
    pub version: ClusterVersion,
    /// The epoch of the shard map that the group has adopted.
    pub epoch: u64,
    /// The number of slots that are migrating into the group and are not served by it yet.
    pub arriving_slots: usize,
    /// The number of slots that are migrating out of the group and are not deleted from it yet.
    pub leaving_slots: usize,
    /// The latest epoch whose membership change the group has completed.
    pub members_epoch: u64,
    /// The running hash of all keys, values and sessions at `applied_index`. 0 for a multi-leader group's extra Raft
    /// log, which has no state machine.
    pub state_hash: u64,
    /// Whether the replica has freed its keys for its leader's snapshot. It then has no state, and serves nothing.
    pub has_dropped_keys: bool,
}

impl GroupStatus {
    /// Whether `map` still gives this replica to `node`. It does not say that of a group that it lacks.
    pub fn is_assigned_to(&self, node: NodeId, map: &ShardMap) -> bool {
        map.group(self.group).is_none_or(|it| it.members.contains(&node))
    }

    /// Why the group cannot be used here, if it cannot.
    pub fn unready_reason(&self) -> Option<String> {
        let names: Vec<String> = self.awaits.iter().map(NodeId::to_string).collect();
        match (self.leader, self.doubt) {
            _ if self.stalled => Some(format!("group {} waits for memory", self.group)),
            (Some(_), _) => None,
            (None, Some("everything")) if !names.is_empty() => Some(format!(
                "group {} waits for {} at its first start, or after its data here was lost",
                self.group,
                names.join(", ")
            )),
            (None, _) => Some(format!("group {} has no leader", self.group)),
        }
    }
}

/// Replicas that held different states after the same entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct HashMismatchStatus {
    /// The entry after which the hashes differ.
    pub index: Index,
    /// Each member's hash, as far as it is known, as 16 hex digits.
    pub hashes: Vec<(NodeId, String)>,
}

impl HashMismatchStatus {
    fn from_mismatch(difference: &HashMismatch) -> Self {
        let text = |(&node, hash): (&NodeId, &u64)| (node, format!("{hash:016x}"));
        Self { index: difference.index, hashes: difference.hashes.iter().map(text).collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waiting_group_names_the_nodes_that_it_waits_for() {
        let (group, leader) = (GroupId(1), Some(NodeId(1)));
        let awaits = vec![NodeId(2), NodeId(3)];
        let blank = GroupStatus { group, doubt: Some("everything"), awaits, ..Default::default() };
        let reason = blank.unready_reason().expect("it waits");
        assert!(reason.contains("group g1 waits for n2, n3"), "{reason}");
        let led = GroupStatus { leader, ..blank.clone() };
        assert_eq!(led.unready_reason(), None, "who leads is known: clients are sent there");
        let answered = GroupStatus { awaits: Vec::new(), ..blank };
        assert_eq!(answered.unready_reason().as_deref(), Some("group g1 has no leader"));
    }
}
