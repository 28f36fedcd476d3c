//! What a node tells the shard master every two seconds, and what it is answered.
//!
//! Nodes of different versions exchange this as JSON: add fields, but never change the type of one.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use sunstar_base::{GroupId, NodeId};

use crate::{BackupStatus, Choices, Chores, Policy};

/// A node as it sees itself and others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeState {
    /// Its `--zone`, or empty.
    pub zone: String,
    /// Its flags for the policy.
    pub flags: Choices,
    /// The version of its program.
    pub program: String,
    /// Seconds since it started.
    pub uptime_s: u64,
    /// Its `--memory`.
    pub memory: u64,
    /// Its cores; 0 from a node that does not say.
    pub cores: u16,
    /// Its `--max-group-size`, if that is set.
    pub group_bytes_max: Option<u64>,
    /// The cluster's `maxmemory`; 0: none.
    pub maxmemory: u64,
    /// Whether the policy evicts any keys at that limit.
    pub evicts: bool,
    /// The memory that each of its replicas takes. Nodes of release 0.1.3 do not say.
    pub replicas: Vec<(GroupId, u64)>,
    /// If the policy evicts keys: the bytes of each replica that it may not evict. Nodes of release 0.1.4 do not say.
    pub kept: Vec<(GroupId, u64)>,
    /// The replicas that are still being loaded or copied, so that their groups may be of any size.
    pub partial: Vec<GroupId>,
    /// That of its busiest core.
    pub busy_percent: u64,
    /// The nodes that it cannot reach, and for how many seconds.
    pub down: Vec<(NodeId, u64)>,
    /// Those that call with one other data directory than they had.
    pub refused: Vec<NodeId>,
    /// The groups that it leads.
    pub groups: Vec<GroupUsage>,
    /// Its part in the schedule of backups.
    pub backup: BackupWork,
    /// The groups and lanes that this node leads, and whose members are not the map's.
    pub deviations: Vec<Deviation>,
    /// The reads that it serves as a follower, by group.
    pub reads: Vec<(GroupId, Vec<Part>)>,
}

/// A group's real members, where they differ from the map or from the nodes that are up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Deviation {
    /// The group or lane.
    pub group: GroupId,
    /// The members that vote.
    pub voters: Vec<NodeId>,
    /// The others.
    pub learners: Vec<NodeId>,
    /// The members that are up with another data directory than the group names.
    pub uncounted: Vec<NodeId>,
}

/// A group as its leader sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupUsage {
    /// The group.
    pub group: GroupId,
    /// The epoch whose slots it has; 0 while some move.
    pub epoch: u64,
    /// The members that are up.
    pub reached: Vec<NodeId>,
    /// Its keys, in a few dozen runs of slots.
    pub parts: Vec<Part>,
}

/// A group's slots from one to another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// The first slot and the last.
    pub run: (u16, u16),
    /// Of their keys and values.
    pub bytes: u64,
    /// A second.
    pub commands: u64,
}

/// What a node does for the schedule of backups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupWork {
    /// It is taking or deleting one.
    pub is_busy: bool,
    /// Why its last attempt failed, and how many seconds ago.
    pub failure: Option<(String, u64)>,
    /// It failed because its directory has none of the backups that it took.
    pub misses_backups: bool,
    /// It reads backups back before it lists them or deletes others. Nodes of release 0.1.3 do not, and get no work.
    pub verifies: bool,
    /// The [`Chores::tidy`] of its last work.
    pub tidied: Option<u64>,
}

/// What the shard master makes of all nodes' states.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Outlook {
    /// The rules in force.
    pub policy: Policy,
    /// The next step, and why.
    pub next: Option<String>,
    /// What else is to be done, and what it waits for.
    pub waits: Vec<String>,
    /// The last steps that were taken, newest first: each one's Unix milliseconds, and why.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<(u64, String)>,
    /// When gathered slots will spread for memory.
    pub spreading: Option<String>,
    /// See [`BackupStatus`].
    pub backups: BackupStatus,
    /// What the node that is answered is to do.
    #[serde(skip_serializing_if = "Chores::is_empty")]
    pub chores: Chores,
}

impl NodeState {
    /// The replicas whose sizes are those of their groups.
    pub(super) fn whole_replicas(&self) -> impl Iterator<Item = &(GroupId, u64)> {
        let partial: BTreeSet<GroupId> = self.partial.iter().copied().collect();
        self.replicas.iter().filter(move |it| !partial.contains(&it.0))
    }
}

impl GroupUsage {
    pub(super) fn bytes(&self) -> u64 {
        self.parts.iter().map(|part| part.bytes).sum()
    }

    pub(super) fn commands(&self) -> u64 {
        self.parts.iter().map(|part| part.commands).sum()
    }
}
