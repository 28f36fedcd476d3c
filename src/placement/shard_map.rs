//! The shard map of one epoch, with its lookups and validation.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use sunstar_base::collections::{ColdSort, VecMap};
use sunstar_base::limits::{ADDRESS_MAX, NODES_MAX};
use sunstar_base::{CoreId, GroupId, Incarnation, NodeId, SLOT_COUNT, Slot, SlotSet};

use super::handovers::{Handover, HandoverHistory};
use super::ranges::owner_ranges;
use super::{Layout, META, PlacementError, SlotRange};

/// A node's ID and addresses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeInfo {
    /// The node's ID.
    pub id: NodeId,
    /// The node's address for clients, as `host:port`.
    pub client_address: String,
    /// The node's address for other nodes, as `host:port`.
    pub peer_address: String,
}

/// A group's entry in the shard map.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupInfo {
    /// The group's ID.
    pub id: GroupId,
    /// The nodes with a replica, ascending.
    pub members: Vec<NodeId>,
    /// The member that should lead in a healthy cluster, chosen so that leaders are spread over the nodes.
    pub preferred_leader: NodeId,
    /// The group's initial members, ascending. Some may have left the cluster.
    pub founders: Vec<NodeId>,
    /// The epoch in which the group was created.
    pub born: u64,
    /// The epoch in which the map last changed the group's members, or created the group.
    pub members_epoch: u64,
    /// The data directory ID that each initial member had when the group was created, ascending. A member with a
    /// replaced directory counts only once the group's log records the new ID. Empty in a new cluster.
    pub incarnations: Vec<(NodeId, Incarnation)>,
}

impl GroupInfo {
    /// Builds the entry of a group created in shard map epoch `born`. `members` must be sorted.
    pub fn new(id: GroupId, members: Vec<NodeId>, preferred_leader: NodeId, born: u64) -> Self {
        let founders = members.clone();
        let (members_epoch, incarnations) = (born, Vec::new());
        Self { id, members, preferred_leader, founders, born, members_epoch, incarnations }
    }

    /// Returns the data directory ID that the initial member `founder` had when the group was created, if known.
    pub fn incarnation_of(&self, founder: NodeId) -> Option<Incarnation> {
        let named = self.incarnations.iter().find(|named| named.0 == founder);
        named.map(|named| named.1)
    }
}

/// The versioned map from each slot to its group, and from each group to its member nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardMap {
    /// The map's version, which starts at 1 and grows with every change.
    pub epoch: u64,
    /// The nodes, ascending by id.
    pub nodes: Vec<NodeInfo>,
    /// The group [`META`](super::META), which keeps the map and owns no slot.
    pub meta: GroupInfo,
    /// The groups that may own slots, ascending by id; the meta group is not among them.
    pub groups: Vec<GroupInfo>,
    /// The additional lanes of multi-leader groups, ascending by ID; lane 0 is the group itself. They own no slots, and
    /// have the same members as their group.
    pub lanes: Vec<GroupInfo>,
    /// The nodes whose replicas are being moved away; each is in `nodes`.
    pub draining: BTreeSet<NodeId>,
    /// The groups that are being removed, and so get no slots; each is in `groups`.
    pub leaving: BTreeSet<GroupId>,
    /// How the slots are distributed over groups, and why.
    pub layout: Layout,
    /// The owner of each slot, `SLOT_COUNT` of them; each is in `groups`.
    pub(super) slots: Vec<GroupId>,
    /// The slot moves of recent epochs, including this one.
    pub(super) handovers: HandoverHistory,
}

/// The unvalidated fields of a shard map, as received from another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MapParts {
    /// The map's version; see [`ShardMap::epoch`].
    pub epoch: u64,
    /// The nodes, in any order.
    pub nodes: Vec<NodeInfo>,
    /// The shard master's own group; see [`ShardMap::meta`].
    pub meta: GroupInfo,
    /// The data groups and the extra lanes of multi-leader groups, in any order.
    pub groups: Vec<GroupInfo>,
    /// The draining nodes, in any order.
    pub draining: Vec<NodeId>,
    /// The leaving groups, in any order.
    pub leaving: Vec<GroupId>,
    /// How the slots are distributed over groups; see [`ShardMap::layout`].
    pub layout: Layout,
    /// The slot ranges as in [`ShardMap::ranges`], in any order.
    pub slot_ranges: Vec<SlotRange>,
    /// The slot moves of recent epochs; see [`ShardMap::handovers`].
    pub handovers: Vec<Handover>,
}

/// The highest valid epoch: unreachable in practice, and far from overflow.
const EPOCH_MAX: u64 = 1 << 62;

impl ShardMap {
    /// Validates and builds a map received from another node.
    ///
    /// # Errors
    /// As for [`ShardMap::initial`]; also if something names a node or a group that is not listed, or
    /// the ranges do not give each slot to exactly one listed group.
    pub fn from_parts(parts: MapParts) -> Result<Self, PlacementError> {
        let MapParts { epoch, nodes, mut meta, groups, draining, leaving, layout, .. } = parts;
        if !(1..=EPOCH_MAX).contains(&epoch) {
            return Err(PlacementError::InvalidEpoch(epoch));
        }
        let nodes = checked_nodes(nodes)?;
        let (groups, lanes) = validate_and_split_groups(groups, &nodes)?;
        if meta.id != META {
            return Err(PlacementError::InvalidMetaId(meta.id));
        }
        check_members(&mut meta, &node_ids(&nodes))?;
        let slots = owners_from_ranges(&parts.slot_ranges, &groups)?;
        let (draining, leaving) = (draining.into_iter().collect(), leaving.into_iter().collect());
        let handovers = HandoverHistory::try_new(epoch, parts.handovers)?;
        let map =
            Self { epoch, nodes, meta, groups, lanes, draining, leaving, layout, slots, handovers };
        map.check_draining_and_leaving()?;
        Ok(map)
    }

    /// Returns the map's fields; the inverse of [`ShardMap::from_parts`].
    pub fn to_parts(&self) -> MapParts {
        let Self { epoch, nodes, meta, draining, leaving, layout, .. } = self.clone();
        let groups = self.groups_and_lanes();
        let (draining, leaving) = (draining.into_iter().collect(), leaving.into_iter().collect());
        let (slot_ranges, handovers) = (self.ranges(), self.handovers().cloned().collect());
        MapParts { epoch, nodes, meta, groups, draining, leaving, layout, slot_ranges, handovers }
    }

    /// Returns the data groups and the additional Raft logs (lanes) of multi-leader groups, sorted by ID.
    pub(super) fn groups_and_lanes(&self) -> Vec<GroupInfo> {
        self.groups.iter().chain(&self.lanes).cloned().collect()
    }

    /// Checks that all draining nodes and leaving groups are listed.
    pub(super) fn check_draining_and_leaving(&self) -> Result<(), PlacementError> {
        if let Some(&node) = self.draining.iter().find(|&&node| self.node(node).is_none()) {
            return Err(PlacementError::UnknownDraining(node));
        }
        let listed =
            |group: GroupId| group != META && group.lane() == 0 && self.group(group).is_some();
        match self.leaving.iter().find(|&&group| !listed(group)) {
            Some(&group) => Err(PlacementError::UnknownLeaving(group)),
            None => Ok(()),
        }
    }

    /// The group that owns `slot`.
    #[inline]
    pub fn group_of(&self, slot: Slot) -> GroupId {
        self.slots[slot.position()]
    }

    /// Iterates over the slot moves of recent epochs, oldest first.
    pub fn handovers(&self) -> impl DoubleEndedIterator<Item = &Handover> {
        self.handovers.entries()
    }

    /// Returns the owning group of each slot, indexed by slot number.
    pub(super) fn owners(&self) -> &[GroupId] {
        &self.slots
    }

    pub(super) fn slot_owners_mut(&mut self) -> &mut [GroupId] {
        &mut self.slots
    }

    /// The group with this id, the meta group and lanes included.
    pub fn group(&self, id: GroupId) -> Option<&GroupInfo> {
        if id == META {
            return Some(&self.meta);
        }
        let list = if id.lane() == 0 { &self.groups } else { &self.lanes };
        let position = list.binary_search_by_key(&id, |group| group.id).ok()?;
        Some(&list[position])
    }

    /// Returns the meta group or a data group. A multi-leader group's extra logs give `None`: they just mirror the group.
    pub(super) fn group_mut(&mut self, id: GroupId) -> Option<&mut GroupInfo> {
        let position = self.groups.binary_search_by_key(&id, |group| group.id).ok();
        if id == META { Some(&mut self.meta) } else { Some(&mut self.groups[position?]) }
    }

    /// Whether a draining node is still a member of a group, which only a `MapAmendment` can cause.
    pub(super) fn has_draining_members(&self) -> bool {
        self.all_groups().flat_map(|group| &group.members).any(|node| self.draining.contains(node))
    }

    /// Whether every slot still has the owner that the cluster's initial map gave it.
    pub fn slots_have_initial_owners(&self) -> bool {
        self.layout == Layout::Manual && self.handovers().next().is_none()
    }

    /// All groups, ascending by id: the meta group first, lanes last.
    pub fn all_groups(&self) -> impl Iterator<Item = &GroupInfo> {
        std::iter::once(&self.meta).chain(&self.groups).chain(&self.lanes)
    }

    /// Returns the IDs of a group's Raft logs (lanes), starting with its own. Only a multi-leader group has several.
    pub fn lanes_of(&self, group: GroupId) -> impl Iterator<Item = GroupId> {
        // A multi-leader group's Raft logs (lanes) are numbered without gaps, so stop at the first missing one.
        let others = (1..GroupId::LANES_MAX).map(move |lane| group.with_lane(lane));
        std::iter::once(group).chain(others.take_while(|lane| self.group(*lane).is_some()))
    }

    /// Whether a group has several leaders.
    pub fn is_multi_leader(&self, group: GroupId) -> bool {
        self.group(group.base().with_lane(1)).is_some()
    }

    /// The node with this id.
    pub fn node(&self, id: NodeId) -> Option<&NodeInfo> {
        let position = self.nodes.binary_search_by_key(&id, |node| node.id).ok()?;
        Some(&self.nodes[position])
    }

    /// The slots that `group` owns.
    pub fn owned_slots(&self, group: GroupId) -> SlotSet {
        Slot::all().filter(|&slot| self.group_of(slot) == group).collect()
    }

    /// The groups that own a slot, ascending.
    pub fn owning_groups(&self) -> Vec<GroupId> {
        self.slot_counts().keys().copied().collect()
    }

    /// Returns the slot count of each group that owns slots.
    pub(super) fn slot_counts(&self) -> VecMap<GroupId, u16> {
        let mut counts = VecMap::new();
        for (first, last, owner) in self.ranges() {
            *counts.entry(owner).or_default() += last - first + 1;
        }
        counts
    }

    /// The groups that may be given slots, ascending.
    pub(super) fn active_groups(&self) -> impl Iterator<Item = &GroupInfo> {
        self.groups.iter().filter(|group| !self.leaving.contains(&group.id))
    }

    /// Returns the slot ranges in ascending order: first slot, last slot (inclusive) and owner.
    pub fn ranges(&self) -> Vec<SlotRange> {
        owner_ranges(&self.slots)
    }

    /// Returns the data groups that `node` runs on `core` when it has `smp` cores, ascending by ID.
    pub fn groups_on_core(
        &self,
        node: NodeId,
        core: CoreId,
        smp: u16,
    ) -> impl Iterator<Item = &GroupInfo> {
        self.groups.iter().filter(move |group| {
            Self::core_of_group(group.id, smp) == core && group.members.contains(&node)
        })
    }

    /// The core on which a node with `smp` cores runs its replica of `group`: `group mod smp`, with its lanes on the
    /// following cores, so that each lane writes to a different log.
    ///
    /// # Panics
    /// If `smp` is 0: every node has a core.
    pub fn core_of_group(group: GroupId, smp: u16) -> CoreId {
        assert!(smp > 0, "a node without cores");
        let core = (group.base().0 + group.lane()) % u32::from(smp);
        CoreId(u16::try_from(core).expect("less than smp, which is a u16"))
    }
}

/// Validates `nodes`, and sorts them by ID.
pub(super) fn checked_nodes(mut nodes: Vec<NodeInfo>) -> Result<Vec<NodeInfo>, PlacementError> {
    if nodes.len() > NODES_MAX {
        return Err(PlacementError::TooManyNodes(nodes.len()));
    }
    nodes.cold_sort_by_key(|node| node.id);
    if nodes.first().ok_or(PlacementError::NoNodes)?.id == NodeId(0) {
        return Err(PlacementError::ZeroNode);
    }
    if let Some(pair) = nodes.windows(2).find(|pair| pair[0].id == pair[1].id) {
        return Err(PlacementError::DuplicateNode(pair[0].id));
    }
    nodes.iter().try_for_each(check_addresses)?;
    Ok(nodes)
}

/// Checks that a node's addresses are within the length limit.
pub(super) fn check_addresses(node: &NodeInfo) -> Result<(), PlacementError> {
    let length = node.client_address.len().max(node.peer_address.len());
    if length <= ADDRESS_MAX {
        return Ok(());
    }
    Err(PlacementError::LongAddress { node: node.id, length })
}

pub(super) fn node_ids(nodes: &[NodeInfo]) -> BTreeSet<NodeId> {
    nodes.iter().map(|node| node.id).collect()
}

/// Validates and sorts `groups`, and splits them into data groups and the extra lanes of multi-leader groups.
pub(super) fn validate_and_split_groups(
    mut groups: Vec<GroupInfo>,
    nodes: &[NodeInfo],
) -> Result<(Vec<GroupInfo>, Vec<GroupInfo>), PlacementError> {
    groups.cold_sort_by_key(|group| group.id);
    match groups.first().ok_or(PlacementError::NoGroups)?.id {
        META => return Err(PlacementError::ZeroGroup),
        first if first.lane() > 0 => return Err(PlacementError::NoGroups),
        _ => {}
    }
    if groups.len() > usize::from(SLOT_COUNT) {
        return Err(PlacementError::TooManyGroups(u32::try_from(groups.len()).unwrap_or(u32::MAX)));
    }
    if let Some(pair) = groups.windows(2).find(|pair| pair[0].id == pair[1].id) {
        return Err(PlacementError::DuplicateGroup(pair[0].id));
    }
    let known = node_ids(nodes);
    for group in &mut groups {
        check_members(group, &known)?;
    }
    let lanes = groups.split_off(groups.partition_point(|group| group.id.lane() == 0));
    let is_with_its_group = |lane: &&GroupInfo| {
        // Compute the ID of the group's previous Raft log (lane). The first log's ID is the group's own.
        let before = GroupId(lane.id.0 - GroupId::END.0);
        let is_before = |list: &[GroupInfo]| {
            let found = list.binary_search_by_key(&before, |group| group.id);
            found.is_ok_and(|found| list[found].members == lane.members)
        };
        is_before(&groups) || is_before(&lanes)
    };
    if let Some(lane) = lanes.iter().find(|lane| !is_with_its_group(lane)) {
        return Err(PlacementError::InvalidLane(lane.id));
    }
    Ok((groups, lanes))
}

/// Checks one group's members and puts them in order.
pub(super) fn check_members(
    group: &mut GroupInfo,
    known: &BTreeSet<NodeId>,
) -> Result<(), PlacementError> {
    for list in [&mut group.members, &mut group.founders] {
        list.cold_sort();
        list.dedup();
    }
    if group.members.is_empty() {
        return Err(PlacementError::NoMembers(group.id));
    }
    if let Some(&node) = group.members.iter().find(|&node| !known.contains(node)) {
        return Err(PlacementError::UnknownNode { group: group.id, node });
    }
    group.incarnations.cold_sort();
    group.incarnations.dedup_by_key(|named| named.0);
    let is_not_founder = |named: &&(NodeId, Incarnation)| !group.founders.contains(&named.0);
    if let Some(&(node, _)) = group.incarnations.iter().find(is_not_founder) {
        return Err(PlacementError::NotAFounder { group: group.id, node });
    }
    if !group.members.contains(&group.preferred_leader) {
        let node = group.preferred_leader;
        return Err(PlacementError::LeaderNotMember { group: group.id, node });
    }
    Ok(())
}

/// Expands `ranges` to per-slot owners, and checks that each slot has exactly one listed owner.
fn owners_from_ranges(
    ranges: &[SlotRange],
    groups: &[GroupInfo],
) -> Result<Vec<GroupId>, PlacementError> {
    let mut owners: Vec<Option<GroupId>> = vec![None; usize::from(SLOT_COUNT)];
    for &(first, last, group) in ranges {
        let listed = groups.binary_search_by_key(&group, |group| group.id).is_ok();
        for slot in first..=last {
            match owners.get_mut(usize::from(slot)) {
                Some(owner @ None) if listed => *owner = Some(group),
                _ => return Err(PlacementError::BadOwner(slot)),
            }
        }
    }
    let by_slot = (0..SLOT_COUNT).zip(owners);
    by_slot.map(|(slot, owner)| owner.ok_or(PlacementError::BadOwner(slot))).collect()
}

#[cfg(test)]
mod tests;
