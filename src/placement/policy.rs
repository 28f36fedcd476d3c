//! The operator's placement policy: replica count, zones, and which automatic changes are allowed.
//!
//! The policy is stored outside the map, so a change that moves nothing starts no epoch. The default behaves like
//! cluster versions before 5, and makes no automatic change.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, NodeId, is_majority};

use super::{DEFAULT_REPLICAS, ShardMap};

/// The supported replica counts. An even count tolerates no more failures than the odd count below it.
pub const REPLICA_COUNTS: [u8; 4] = [1, 3, 5, 7];

const ZONE_NAME_BYTES_MAX: usize = 63;

/// How many seconds a new cluster waits before it replaces a node that is down.
const DEFAULT_REPLACE_AFTER_S: u32 = 300;

/// The operator's settings for replica placement, repair and balancing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Policy {
    /// The number of replicas per group, if there are enough nodes.
    pub replicas: u8,
    /// Seconds that a node may be down before its replicas are rebuilt on other nodes; 0 means never.
    pub replace_after_s: u32,
    /// Whether the cluster balances bytes and load across nodes automatically.
    pub balances: bool,
    /// Whether automatic repair and balancing are paused.
    pub is_paused: bool,
    /// The preferred zone for leaders; empty means any zone.
    pub leader_zone: String,
    /// The policy flags on which all nodes' command lines last agreed. A flag takes effect only when it changes, so
    /// that restarting a node does not undo an operator's later policy change.
    #[serde(skip)]
    pub flags: PolicyOverrides,
    /// Each node's zone. A node without an entry counts as its own zone.
    pub zones: BTreeMap<NodeId, String>,
    /// Nodes under maintenance: they are not replaced, and get no new replicas.
    pub away: BTreeSet<NodeId>,
    /// Nodes that were replaced after a failure. They get no replicas until they return.
    pub lost: BTreeSet<NodeId>,
    /// Groups that are exempt from automatic changes.
    pub pinned: BTreeSet<GroupId>,
    /// Groups whose slots, members or leader an operator chose. They are repaired but not balanced, until nodes or
    /// groups are added or removed. From cluster version 6 on, this includes lanes with a manually chosen leader.
    pub handled: BTreeSet<GroupId>,
}

/// Optional overrides for the settings of a [`Policy`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[expect(missing_docs, reason = "the policy describes its fields")]
pub struct PolicyOverrides {
    pub replicas: Option<u8>,
    pub replace_after_s: Option<u32>,
    pub balances: Option<bool>,
    pub is_paused: Option<bool>,
    pub leader_zone: Option<String>,
}

/// A change to a [`Policy`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PolicyChange {
    /// The settings that change.
    pub settings: PolicyOverrides,
    /// Whether the settings come from the nodes' command-line flags.
    pub is_from_flags: bool,
    /// Nodes with their new zones. An empty name removes the zone.
    pub zones: Vec<(NodeId, String)>,
    /// Nodes that enter (`true`) or leave maintenance.
    pub maintenance: Vec<(NodeId, bool)>,
    /// The groups to exempt from automatic placement changes (`true`), or to stop exempting (`false`).
    pub group_pin_changes: Vec<(GroupId, bool)>,
}

/// The impact that the loss of one zone would have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ZoneLossImpact {
    /// The zone's name.
    pub zone: String,
    /// The nodes in the zone.
    pub nodes: Vec<NodeId>,
    /// The groups that would lose their majority with the zone.
    pub stops: Vec<GroupId>,
    /// The number of slots owned by the groups in `stops`.
    pub slots: u32,
}

impl Default for Policy {
    fn default() -> Self {
        let (leader_zone, flags, zones, away, lost, pinned, handled) = Default::default();
        Self {
            replicas: DEFAULT_REPLICAS.try_into().expect("a few"),
            replace_after_s: 0,
            balances: false,
            is_paused: false,
            leader_zone,
            flags,
            zones,
            away,
            lost,
            pinned,
            handled,
        }
    }
}

impl PolicyOverrides {
    /// Returns the initial settings of a new cluster.
    pub fn for_new_cluster(balances: bool) -> Self {
        Self {
            replace_after_s: Some(DEFAULT_REPLACE_AFTER_S),
            balances: Some(balances),
            ..Self::default()
        }
    }

    /// Returns only the settings that differ from `earlier`.
    #[must_use]
    pub fn changed_since(&self, earlier: &Self) -> Self {
        let has_new_zone = self.leader_zone != earlier.leader_zone;
        Self {
            replicas: self.replicas.filter(|&it| Some(it) != earlier.replicas),
            replace_after_s: self.replace_after_s.filter(|&it| Some(it) != earlier.replace_after_s),
            balances: self.balances.filter(|&it| Some(it) != earlier.balances),
            is_paused: self.is_paused.filter(|&it| Some(it) != earlier.is_paused),
            leader_zone: self.leader_zone.clone().filter(|_| has_new_zone),
        }
    }

    /// Fills the unset settings from `other`.
    #[must_use]
    pub fn with_defaults(self, other: Self) -> Self {
        Self {
            replicas: self.replicas.or(other.replicas),
            replace_after_s: self.replace_after_s.or(other.replace_after_s),
            balances: self.balances.or(other.balances),
            is_paused: self.is_paused.or(other.is_paused),
            leader_zone: self.leader_zone.or(other.leader_zone),
        }
    }
}

impl Policy {
    /// Copies into the policy each setting that is `Some` in `choices`.
    pub fn apply_settings(&mut self, choices: &PolicyOverrides) {
        self.replicas = choices.replicas.unwrap_or(self.replicas);
        self.replace_after_s = choices.replace_after_s.unwrap_or(self.replace_after_s);
        self.balances = choices.balances.unwrap_or(self.balances);
        self.is_paused = choices.is_paused.unwrap_or(self.is_paused);
        if let Some(zone) = &choices.leader_zone {
            self.leader_zone.clone_from(zone);
        }
    }

    /// The nodes that may hold replicas, ascending.
    pub fn eligible_nodes(&self, map: &ShardMap) -> Vec<NodeId> {
        let nodes = map.nodes.iter().map(|node| node.id);
        nodes.filter(|node| !map.draining.contains(node) && !self.lost.contains(node)).collect()
    }

    /// Counts the `members` in the zone of `node`, excluding `node` and `leaving`.
    pub(super) fn in_zone(&self, members: &[NodeId], node: NodeId, leaving: NodeId) -> usize {
        let Some(zone) = self.zones.get(&node) else { return 0 };
        let others = members.iter().filter(|&&it| it != node && it != leaving);
        others.filter(|it| self.zones.get(it) == Some(zone)).count()
    }

    /// Whether a group is spread over zones at least as well with `to` in the place of `from`.
    pub(super) fn swap_keeps_zones(&self, members: &[NodeId], from: NodeId, to: NodeId) -> bool {
        !members.contains(&to)
            && self.in_zone(members, to, from) <= self.in_zone(members, from, from)
    }

    /// Returns the members in the preferred leader zone, or all members if none is in it.
    pub(super) fn electable_members(&self, members: &[NodeId]) -> Vec<NodeId> {
        let is_in_zone = |node: &NodeId| self.zones.get(node) == Some(&self.leader_zone);
        let in_zone: Vec<_> = members.iter().copied().filter(is_in_zone).collect();
        if in_zone.is_empty() { members.to_vec() } else { in_zone }
    }

    /// Whether `group` is exempt from balancing, because it is pinned or was placed manually.
    pub(super) fn is_balancing_exempt(&self, group: GroupId) -> bool {
        self.pinned.contains(&group) || self.handled.contains(&group)
    }

    /// Computes the impact of losing each zone in addition to the `down` nodes, using the members in `map`.
    pub fn zone_loss_impacts(&self, map: &ShardMap, down: &[NodeId]) -> Vec<ZoneLossImpact> {
        let counts = if self.zones.is_empty() { VecMap::new() } else { map.slot_counts() };
        let groups = map.all_groups().filter(|it| it.id.lane() == 0);
        let groups =
            groups.map(|it| (it.id, &it.members[..], counts.get(&it.id).copied().unwrap_or(0)));
        self.zone_loss_impacts_on(&groups.collect::<Vec<_>>(), down)
    }

    /// Computes the impact of losing each zone on `groups`, each given with its members and slot count.
    pub fn zone_loss_impacts_on(
        &self,
        groups: &[(GroupId, &[NodeId], u16)],
        down: &[NodeId],
    ) -> Vec<ZoneLossImpact> {
        let mut zones = VecMap::<&String, Vec<NodeId>>::new();
        for (&node, zone) in &self.zones {
            zones.entry(zone).or_default().push(node);
        }
        let exposure = |(zone, nodes): (&String, Vec<NodeId>)| {
            let stopped = groups.iter().filter(|(_, members, _)| {
                !is_majority(*members, |it| !nodes.contains(&it) && !down.contains(&it))
            });
            let slots = stopped.clone().map(|it| u32::from(it.2)).sum();
            let stops = stopped.map(|it| it.0).collect();
            ZoneLossImpact { zone: zone.clone(), nodes, stops, slots }
        };
        zones.into_iter().map(exposure).collect()
    }
}

/// Checks the name of a zone.
///
/// # Errors
/// If the name is invalid. The message describes valid names.
pub fn check_zone(name: &str) -> Result<(), String> {
    let is_plain = |letter: char| letter.is_alphanumeric() || "-_./:".contains(letter);
    if (1..=ZONE_NAME_BYTES_MAX).contains(&name.len()) && name.chars().all(is_plain) {
        return Ok(());
    }
    Err(format!(
        "a zone's name has 1 to {ZONE_NAME_BYTES_MAX} bytes of letters, digits and - _ . / :"
    ))
}
