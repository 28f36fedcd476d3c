//! The shard map of one epoch, and the questions asked of it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use sunstar_base::collections::ColdSort;
use sunstar_base::limits::{ADDRESS_MAX, NODES_MAX};
use sunstar_base::{CoreId, GroupId, Incarnation, NodeId, SLOT_COUNT, Slot, SlotSet};

use super::handovers::{Handover, Handovers};
use super::ranges::runs_of;
use super::{Layout, META, PlacementError, SlotRange};

/// A node and where it listens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeInfo {
    /// The node.
    pub id: NodeId,
    /// Where clients reach it, `host:port`.
    pub client_address: String,
    /// Where other nodes reach it, `host:port`.
    pub peer_address: String,
}

/// A group and who holds it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupInfo {
    /// The group.
    pub id: GroupId,
    /// The nodes with a replica, ascending.
    pub members: Vec<NodeId>,
    /// The member that should lead while all is well, so that leaders are spread.
    pub preferred_leader: NodeId,
    /// The members with which it began; ascending. Some may be no nodes of the cluster any more.
    pub founders: Vec<NodeId>,
    /// The epoch in which it began.
    pub born: u64,
    /// The epoch in which the map named other members last, or in which it began.
    pub members_epoch: u64,
    /// Which incarnations its founders were when it began, ascending; each is in `founders`. No other one
    /// of them counts until the group's log names it. Empty at a first start, when nobody knows any.
    pub incarnations: Vec<(NodeId, Incarnation)>,
}

impl GroupInfo {
    /// A group that begins in the epoch `born` with these members, ascending.
    pub fn new(id: GroupId, members: Vec<NodeId>, preferred_leader: NodeId, born: u64) -> Self {
        let founders = members.clone();
        let (members_epoch, incarnations) = (born, Vec::new());
        Self { id, members, preferred_leader, founders, born, members_epoch, incarnations }
    }

    /// Which incarnation of a founder it began with, if that was known.
    pub fn incarnation_of(&self, founder: NodeId) -> Option<Incarnation> {
        let named = self.incarnations.iter().find(|named| named.0 == founder);
        named.map(|named| named.1)
    }
}

/// Slot → group and group → members, numbered by epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardMap {
    /// Which map this is: a later one has a higher epoch; the first is 1.
    pub epoch: u64,
    /// The nodes, ascending by id.
    pub nodes: Vec<NodeInfo>,
    /// The group [`META`](super::META), which keeps the map and owns no slot.
    pub meta: GroupInfo,
    /// The groups that may own slots, ascending by id; the meta group is not among them.
    pub groups: Vec<GroupInfo>,
    /// The lanes of groups with several leaders, ascending by id; but the first of each group, which is the group
    /// itself. They own no slots, and are held by whoever holds their group.
    pub lanes: Vec<GroupInfo>,
    /// The nodes that are to hold nothing; each is in `nodes`.
    pub draining: BTreeSet<NodeId>,
    /// The groups that are to own nothing; each is in `groups`.
    pub leaving: BTreeSet<GroupId>,
    /// How the slots came to be where they are.
    pub layout: Layout,
    /// The owner of each slot, `SLOT_COUNT` of them; each is in `groups`.
    pub(super) slots: Vec<GroupId>,
    /// What changed hands in the latest epochs, this one included.
    pub(super) handovers: Handovers,
}

/// What a map is made of, as another node told it: nothing of it is checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MapParts {
    /// See [`ShardMap::epoch`].
    pub epoch: u64,
    /// In any order.
    pub nodes: Vec<NodeInfo>,
    /// See [`ShardMap::meta`].
    pub meta: GroupInfo,
    /// Those that may own slots, and lanes; in any order.
    pub groups: Vec<GroupInfo>,
    /// In any order.
    pub draining: Vec<NodeId>,
    /// In any order.
    pub leaving: Vec<GroupId>,
    /// See [`ShardMap::layout`].
    pub layout: Layout,
    /// As [`ShardMap::ranges`] gives them, in any order.
    pub ranges: Vec<SlotRange>,
    /// See [`ShardMap::handovers`].
    pub handovers: Vec<Handover>,
}

/// Far more epochs than there will be, and far from what an integer holds.
const EPOCH_MAX: u64 = 1 << 62;

impl ShardMap {
    /// A map as another node told it.
    ///
    /// # Errors
    /// As for [`ShardMap::initial`]; also if something names a node or a group that is not listed, or
    /// the ranges do not give each slot to exactly one listed group.
    pub fn from_parts(parts: MapParts) -> Result<Self, PlacementError> {
        let MapParts {
            epoch,
            nodes,
            mut meta,
            groups,
            draining,
            leaving,
            layout,
            ranges,
            handovers,
        } = parts;
        if !(1..=EPOCH_MAX).contains(&epoch) {
            return Err(PlacementError::Epoch(epoch));
        }
        let nodes = checked_nodes(nodes)?;
        let (groups, lanes) = checked_groups(groups, &nodes)?;
        if meta.id != META {
            return Err(PlacementError::NotMeta(meta.id));
        }
        check_members(&mut meta, &ids_of(&nodes))?;
        let slots = checked_slots(&ranges, &groups)?;
        let (draining, leaving) = (draining.into_iter().collect(), leaving.into_iter().collect());
        let handovers = Handovers::leading_to(epoch, handovers)?;
        let map =
            Self { epoch, nodes, meta, groups, lanes, draining, leaving, layout, slots, handovers };
        map.check_on_the_way_out()?;
        Ok(map)
    }

    /// What [`ShardMap::from_parts`] makes the same map of.
    pub fn parts(&self) -> MapParts {
        let Self { epoch, nodes, meta, draining, leaving, layout, .. } = self.clone();
        let groups = self.listed();
        let (draining, leaving) = (draining.into_iter().collect(), leaving.into_iter().collect());
        let (ranges, handovers) = (self.ranges(), self.handovers().cloned().collect());
        MapParts { epoch, nodes, meta, groups, draining, leaving, layout, ranges, handovers }
    }

    /// The groups that may own slots, and all lanes; ascending.
    pub(super) fn listed(&self) -> Vec<GroupInfo> {
        self.groups.iter().chain(&self.lanes).cloned().collect()
    }

    /// That whoever is to go is there.
    pub(super) fn check_on_the_way_out(&self) -> Result<(), PlacementError> {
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

    /// What changed hands in the latest epochs in which something did, the oldest first.
    pub fn handovers(&self) -> impl DoubleEndedIterator<Item = &Handover> {
        self.handovers.list()
    }

    /// The owner of each slot, by number.
    pub(super) fn owners(&self) -> &[GroupId] {
        &self.slots
    }

    /// The same, to be changed.
    pub(super) fn owners_mut(&mut self) -> &mut [GroupId] {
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

    /// The meta group or one that may own slots, to be changed. Lanes follow their groups.
    pub(super) fn group_mut(&mut self, id: GroupId) -> Option<&mut GroupInfo> {
        let position = self.groups.binary_search_by_key(&id, |group| group.id).ok();
        if id == META { Some(&mut self.meta) } else { Some(&mut self.groups[position?]) }
    }

    /// Whether a node that is to hold nothing is still a member of a group. Only an amendment leaves it one.
    pub(super) fn has_drained_members(&self) -> bool {
        self.all_groups().flat_map(|group| &group.members).any(|node| self.draining.contains(node))
    }

    /// Whether the slots are still where the first map has put them.
    pub fn is_untouched(&self) -> bool {
        self.layout == Layout::Manual && self.handovers().next().is_none()
    }

    /// All groups, ascending by id: the meta group first, lanes last.
    pub fn all_groups(&self) -> impl Iterator<Item = &GroupInfo> {
        std::iter::once(&self.meta).chain(&self.groups).chain(&self.lanes)
    }

    /// The lanes of a group, the group itself as the first.
    pub fn lanes_of(&self, group: GroupId) -> impl Iterator<Item = GroupId> {
        // They are numbered without gaps.
        let others = (1..GroupId::LANES_MAX).map(move |lane| group.with_lane(lane));
        std::iter::once(group).chain(others.take_while(|lane| self.group(*lane).is_some()))
    }

    /// Whether a group has several leaders.
    pub fn has_lanes(&self, group: GroupId) -> bool {
        self.group(group.base().with_lane(1)).is_some()
    }

    /// The node with this id.
    pub fn node(&self, id: NodeId) -> Option<&NodeInfo> {
        let position = self.nodes.binary_search_by_key(&id, |node| node.id).ok()?;
        Some(&self.nodes[position])
    }

    /// The slots that `group` owns.
    pub fn owned(&self, group: GroupId) -> SlotSet {
        Slot::all().filter(|&slot| self.group_of(slot) == group).collect()
    }

    /// The groups that own a slot, ascending.
    pub fn owning_groups(&self) -> Vec<GroupId> {
        self.slot_counts().into_keys().collect()
    }

    /// How many slots each of those owns.
    pub(super) fn slot_counts(&self) -> BTreeMap<GroupId, u16> {
        let mut counts = BTreeMap::new();
        for (first, last, owner) in self.ranges() {
            *counts.entry(owner).or_default() += last - first + 1;
        }
        counts
    }

    /// The groups that may be given slots, ascending.
    pub(super) fn staying(&self) -> impl Iterator<Item = &GroupInfo> {
        self.groups.iter().filter(|group| !self.leaving.contains(&group.id))
    }

    /// The slots as runs of one owner each, ascending: first slot, last slot (included), owner.
    pub fn ranges(&self) -> Vec<SlotRange> {
        runs_of(&self.slots)
    }

    /// The groups that may own slots with a replica on `node` whose home is `core` when the node runs
    /// `smp` cores, ascending by id.
    pub fn groups_on(
        &self,
        node: NodeId,
        core: CoreId,
        smp: u16,
    ) -> impl Iterator<Item = &GroupInfo> {
        self.groups.iter().filter(move |group| {
            Self::home_core(group.id, smp) == core && group.members.contains(&node)
        })
    }

    /// The core on which a node with `smp` cores runs its replica of `group`: `group mod smp`, and its lanes on the
    /// cores behind that one, so that each has a log of its own to write.
    ///
    /// # Panics
    /// If `smp` is 0: every node has a core.
    pub fn home_core(group: GroupId, smp: u16) -> CoreId {
        assert!(smp > 0, "a node without cores");
        let core = (group.base().0 + group.lane()) % u32::from(smp);
        CoreId(u16::try_from(core).expect("less than smp, which is a u16"))
    }
}

/// The nodes, ascending.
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

/// That a node's addresses are no longer than what others accept.
pub(super) fn check_addresses(node: &NodeInfo) -> Result<(), PlacementError> {
    let length = node.client_address.len().max(node.peer_address.len());
    if length <= ADDRESS_MAX {
        return Ok(());
    }
    Err(PlacementError::LongAddress { node: node.id, length })
}

pub(super) fn ids_of(nodes: &[NodeInfo]) -> BTreeSet<NodeId> {
    nodes.iter().map(|node| node.id).collect()
}

/// The groups that may own slots, and the lanes; both with their members, ascending.
pub(super) fn checked_groups(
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
    let known = ids_of(nodes);
    for group in &mut groups {
        check_members(group, &known)?;
    }
    let lanes = groups.split_off(groups.partition_point(|group| group.id.lane() == 0));
    let is_with_its_group = |lane: &&GroupInfo| {
        // Of the first other lane it is the group itself.
        let before = GroupId(lane.id.0 - GroupId::END.0);
        let is_before = |list: &[GroupInfo]| {
            let found = list.binary_search_by_key(&before, |group| group.id);
            found.is_ok_and(|found| list[found].members == lane.members)
        };
        is_before(&groups) || is_before(&lanes)
    };
    if let Some(lane) = lanes.iter().find(|lane| !is_with_its_group(lane)) {
        return Err(PlacementError::LaneElsewhere(lane.id));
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
    let stranger = |named: &&(NodeId, Incarnation)| !group.founders.contains(&named.0);
    if let Some(&(node, _)) = group.incarnations.iter().find(stranger) {
        return Err(PlacementError::NotAFounder { group: group.id, node });
    }
    if !group.members.contains(&group.preferred_leader) {
        let node = group.preferred_leader;
        return Err(PlacementError::LeaderNotMember { group: group.id, node });
    }
    Ok(())
}

/// The owner of each slot.
fn checked_slots(
    ranges: &[SlotRange],
    groups: &[GroupInfo],
) -> Result<Vec<GroupId>, PlacementError> {
    let mut owners: Vec<Option<GroupId>> = vec![None; usize::from(SLOT_COUNT)];
    for &(first, last, group) in ranges {
        let listed = groups.binary_search_by_key(&group, |group| group.id).is_ok();
        for slot in first..=last {
            match owners.get_mut(usize::from(slot)) {
                Some(owner @ None) if listed => *owner = Some(group),
                _ => return Err(PlacementError::SlotOwners(slot)),
            }
        }
    }
    (0..SLOT_COUNT)
        .zip(owners)
        .map(|(slot, owner)| owner.ok_or(PlacementError::SlotOwners(slot)))
        .collect()
}

#[cfg(test)]
mod tests;
