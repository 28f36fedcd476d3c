//! What an operator wants of the placement: how many replicas, in which zones, and what the cluster may do by itself.
//!
//! It lies beside the map and not in it, so a change that moves nothing begins no epoch. The default does what cluster
//! versions before 5 did, and takes no step.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use sunstar_base::{GroupId, NodeId};

use super::{REPLICAS, ShardMap};

/// The numbers of replicas that may be chosen. An even one survives no more than the odd one below it.
pub const REPLICA_COUNTS: [u8; 4] = [1, 3, 5, 7];

/// Bytes of a zone's name, at most.
const ZONE_MAX: usize = 63;

/// After so many seconds a new cluster replaces a node that is down.
const REPLACE_AFTER_S: u32 = 300;

/// The rules of placement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Policy {
    /// Of each group, where there are that many nodes.
    pub replicas: u8,
    /// The replicas of a node that is down for so long are rebuilt on others; 0: never.
    pub replace_after_s: u32,
    /// Whether bytes and load are evened out.
    pub balances: bool,
    /// The cluster takes no step by itself.
    pub is_paused: bool,
    /// Where leaders are to be; empty: anywhere.
    pub leader_zone: String,
    /// The nodes' flags when they last agreed. Only one that changes counts again, so a restart undoes no command.
    #[serde(skip)]
    pub flags: Choices,
    /// A node that has none counts as a zone of its own.
    pub zones: BTreeMap<NodeId, String>,
    /// Nodes under maintenance: they are not replaced, and get nothing new.
    pub away: BTreeSet<NodeId>,
    /// Nodes that were replaced: they are to hold nothing until they return.
    pub lost: BTreeSet<NodeId>,
    /// Groups that the cluster leaves alone.
    pub pinned: BTreeSet<GroupId>,
    /// Groups whose slots, members or leader were chosen by hand. They are only repaired, until nodes or groups come or go.
    /// From cluster version 6 on also lanes whose leader was chosen by hand.
    pub handled: BTreeSet<GroupId>,
}

/// Some settings of a [`Policy`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[expect(missing_docs, reason = "the policy describes its fields")]
pub struct Choices {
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
    pub choices: Choices,
    /// They are the nodes' flags.
    pub are_flags: bool,
    /// Nodes with their new zones; an empty name: none.
    pub zones: Vec<(NodeId, String)>,
    /// Nodes that go away, or are back.
    pub away: Vec<(NodeId, bool)>,
    /// Groups that are pinned, or released.
    pub pins: Vec<(GroupId, bool)>,
}

/// A zone, and what depends on it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Exposure {
    /// Its name.
    pub zone: String,
    /// Its nodes.
    pub nodes: Vec<NodeId>,
    /// The groups that have no majority without them.
    pub stops: Vec<GroupId>,
    /// How many slots those own.
    pub slots: u32,
}

impl Default for Policy {
    fn default() -> Self {
        let (leader_zone, flags, zones, away, lost, pinned, handled) = Default::default();
        Self {
            replicas: REPLICAS.try_into().expect("a few"),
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

impl Choices {
    /// What a new cluster begins with.
    pub fn of_new_cluster(balances: bool) -> Self {
        Self { replace_after_s: Some(REPLACE_AFTER_S), balances: Some(balances), ..Self::default() }
    }

    /// Those that differ from `earlier`.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        fn changed<T: Clone + PartialEq>(now: Option<&T>, earlier: Option<&T>) -> Option<T> {
            now.filter(|_| now != earlier).cloned()
        }
        Self {
            replicas: changed(self.replicas.as_ref(), earlier.replicas.as_ref()),
            replace_after_s: changed(
                self.replace_after_s.as_ref(),
                earlier.replace_after_s.as_ref(),
            ),
            balances: changed(self.balances.as_ref(), earlier.balances.as_ref()),
            is_paused: changed(self.is_paused.as_ref(), earlier.is_paused.as_ref()),
            leader_zone: changed(self.leader_zone.as_ref(), earlier.leader_zone.as_ref()),
        }
    }

    /// These, and for the rest those of `other`.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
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
    /// Takes the settings that are given.
    pub fn choose(&mut self, choices: &Choices) {
        self.replicas = choices.replicas.unwrap_or(self.replicas);
        self.replace_after_s = choices.replace_after_s.unwrap_or(self.replace_after_s);
        self.balances = choices.balances.unwrap_or(self.balances);
        self.is_paused = choices.is_paused.unwrap_or(self.is_paused);
        if let Some(zone) = &choices.leader_zone {
            self.leader_zone.clone_from(zone);
        }
    }

    /// The nodes that may hold replicas, ascending.
    pub fn hosts(&self, map: &ShardMap) -> Vec<NodeId> {
        let nodes = map.nodes.iter().map(|node| node.id);
        nodes.filter(|node| !map.draining.contains(node) && !self.lost.contains(node)).collect()
    }

    /// How many of `members` are in the zone of `node`, apart from itself and from `leaving`.
    pub(super) fn crowd(&self, members: &[NodeId], node: NodeId, leaving: NodeId) -> usize {
        let Some(zone) = self.zones.get(&node) else { return 0 };
        let others = members.iter().filter(|&&it| it != node && it != leaving);
        others.filter(|it| self.zones.get(it) == Some(zone)).count()
    }

    /// Whether a group is spread over zones at least as well with `to` in the place of `from`.
    pub(super) fn may_replace(&self, members: &[NodeId], from: NodeId, to: NodeId) -> bool {
        !members.contains(&to) && self.crowd(members, to, from) <= self.crowd(members, from, from)
    }

    /// The members that may lead: those in the leaders' zone, if any is.
    pub(super) fn may_lead(&self, members: &[NodeId]) -> Vec<NodeId> {
        let is_there = |node: &NodeId| self.zones.get(node) == Some(&self.leader_zone);
        let there: Vec<_> = members.iter().copied().filter(is_there).collect();
        if there.is_empty() { members.to_vec() } else { there }
    }

    /// Whether only a repair may change a group.
    pub(super) fn is_fixed(&self, group: GroupId) -> bool {
        self.pinned.contains(&group) || self.handled.contains(&group)
    }

    /// What the loss of each zone would stop, by the members that `map` names, while those in `down` are down.
    pub fn exposures(&self, map: &ShardMap, down: &[NodeId]) -> Vec<Exposure> {
        let counts = if self.zones.is_empty() { BTreeMap::new() } else { map.slot_counts() };
        let groups = map.all_groups().filter(|it| it.id.lane() == 0);
        let groups =
            groups.map(|it| (it.id, &it.members[..], counts.get(&it.id).copied().unwrap_or(0)));
        self.exposures_of(&groups.collect::<Vec<_>>(), down)
    }

    /// The same for these groups, each with its members and its number of slots.
    pub fn exposures_of(
        &self,
        groups: &[(GroupId, &[NodeId], u16)],
        down: &[NodeId],
    ) -> Vec<Exposure> {
        let mut zones = BTreeMap::<&String, Vec<NodeId>>::new();
        for (&node, zone) in &self.zones {
            zones.entry(zone).or_default().push(node);
        }
        let exposure = |(zone, nodes): (&String, Vec<NodeId>)| {
            let stopped = groups.iter().filter(|(_, members, _)| {
                2 * members.iter().filter(|it| nodes.contains(it) || down.contains(it)).count()
                    >= members.len()
            });
            let slots = stopped.clone().map(|it| u32::from(it.2)).sum();
            let stops = stopped.map(|it| it.0).collect();
            Exposure { zone: zone.clone(), nodes, stops, slots }
        };
        zones.into_iter().map(exposure).collect()
    }
}

/// Checks the name of a zone.
///
/// # Errors
/// What a name may be.
pub fn check_zone(name: &str) -> Result<(), String> {
    let is_plain = |letter: char| letter.is_alphanumeric() || "-_./:".contains(letter);
    if (1..=ZONE_MAX).contains(&name.len()) && name.chars().all(is_plain) {
        return Ok(());
    }
    Err(format!("a zone's name has 1 to {ZONE_MAX} bytes of letters, digits and - _ . / :"))
}
