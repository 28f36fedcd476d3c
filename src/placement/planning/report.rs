//! The report that a node sends to the shard master every two seconds, and the response.
//!
//! Nodes of different versions exchange this as JSON: add fields, but never change the type of one.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use sunstar_base::{GroupId, NodeId};

use crate::{BackupStatus, NodeTasks, Policy, PolicyOverrides};

/// A node's periodic report on itself and its peers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeState {
    /// The node's `--zone`, or empty.
    pub zone: String,
    /// The policy settings from the node's command line.
    pub flags: PolicyOverrides,
    /// The node's software version.
    pub program: String,
    /// Seconds since the node started.
    pub uptime_s: u64,
    /// The node's `--memory`, in bytes.
    pub memory: u64,
    /// The node's core count; 0 if not reported.
    pub cores: u16,
    /// The node's `--auto-placement`.
    pub auto_placement: bool,
    /// The node's `--max-group-size`, if set.
    pub group_bytes_max: Option<u64>,
    /// The cluster's `maxmemory`; 0 means no limit.
    pub maxmemory: u64,
    /// Whether the eviction policy evicts keys at `maxmemory`.
    pub evicts: bool,
    /// The memory used by each replica on the node.
    pub replicas: Vec<(GroupId, u64)>,
    /// The unevictable bytes of each replica, if eviction is on.
    pub kept: Vec<(GroupId, u64)>,
    /// The groups whose replicas on this node are still being loaded or copied, so that their full size is unknown.
    pub partial: Vec<GroupId>,
    /// The utilization of the node's busiest core.
    pub busy_percent: u64,
    /// The peers that the node cannot reach, each with the seconds since it was lost.
    pub down: Vec<(NodeId, u64)>,
    /// The peers rejected for connecting with a new data directory. Omits peers seen with several new directories.
    pub refused: Vec<NodeId>,
    /// The usage of the groups that the node leads.
    pub groups: Vec<GroupUsage>,
    /// The state of the node's scheduled backup work.
    pub backup: BackupTaskState,
    /// The Raft groups (and their extra logs) led by this node whose actual members differ from the shard map.
    pub deviations: Vec<MemberMismatch>,
    /// The reads that the node serves as a follower, by group.
    pub reads: Vec<(GroupId, Vec<RangeUsage>)>,
}

/// A group's actual Raft membership, reported if it differs from the shard map or from the nodes that are up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberMismatch {
    /// The ID of the group, or lane of a multi-leader group, whose members differ from the shard map's.
    pub group: GroupId,
    /// The members that vote.
    pub voters: Vec<NodeId>,
    /// The non-voting members.
    pub learners: Vec<NodeId>,
    /// The members that are up but do not count in quorums, because their data directory is not the expected one.
    pub uncounted: Vec<NodeId>,
}

/// A group's size, load and health, as reported by its leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupUsage {
    /// The ID of the reported group.
    pub group: GroupId,
    /// The shard map epoch whose slot assignment the group has fully applied; 0 while its slots are migrating.
    pub epoch: u64,
    /// The members that are up.
    pub reached: Vec<NodeId>,
    /// The group's size and load, in a few dozen slot ranges.
    pub parts: Vec<RangeUsage>,
}

/// The size and load of a group's slots in one range.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeUsage {
    /// The first and last slot of the range.
    pub run: (u16, u16),
    /// The total size of the keys and values in the range.
    pub bytes: u64,
    /// Commands per second.
    pub commands: u64,
}

/// The state of a node's scheduled backup work.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupTaskState {
    /// Whether the node is taking or deleting a backup.
    pub is_busy: bool,
    /// The error from the node's last backup attempt, and how many seconds ago it occurred.
    pub failure: Option<(String, u64)>,
    /// Whether the attempt failed because the directory has none of the node's earlier backups.
    pub misses_backups: bool,
    /// Always set: a shard master of 0.1.7 gives backup tasks only to nodes that say that they verify backups.
    pub verifies: bool,
    /// Identifies the last request to delete expired backups that the node was given, by echoing `NodeTasks::tidy`.
    pub tidied: Option<u64>,
}

/// The shard master's summary of automatic repair, balancing and backups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PlanStatus {
    /// The current placement policy.
    pub policy: Policy,
    /// A description of the next planned repair or balancing change to the shard map.
    pub next: Option<String>,
    /// Status messages about pending repair and balancing changes, and what each is waiting for.
    pub waits: Vec<String>,
    /// The latest automatic shard map changes, newest first, as (Unix milliseconds, reason).
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<(u64, String)>,
    /// A text for the operator that says when growing memory use will spread the slots over more groups.
    pub spreading: Option<String>,
    /// The summary of the cluster's backups; see [`BackupStatus`].
    pub backups: BackupStatus,
    /// The tasks for the node that receives this response.
    #[serde(skip_serializing_if = "NodeTasks::is_empty")]
    pub chores: NodeTasks,
}

impl NodeState {
    /// Returns the fully loaded replicas, whose sizes therefore equal those of their groups.
    pub(super) fn loaded_replicas(&self) -> impl Iterator<Item = &(GroupId, u64)> {
        let partial: BTreeSet<GroupId> = self.partial.iter().copied().collect();
        self.replicas.iter().filter(move |it| !partial.contains(&it.0))
    }
}

impl GroupUsage {
    pub(super) fn bytes(&self) -> u64 {
        self.parts.iter().map(|part| part.bytes).sum()
    }

    pub(super) fn command_rate(&self) -> u64 {
        self.parts.iter().map(|part| part.commands).sum()
    }
}
