//! Applies commands to a working copy of the shard map, so that a rejected command changes nothing.

mod amending;
mod steps;

use sunstar_base::collections::{ColdSort, VecMap};
use sunstar_base::limits::{ADDRESS_MAX, NODES_MAX};
use sunstar_base::{GroupId, Incarnation, NodeId, Slot};

use super::balance::{
    assign_evenly, place_lanes, place_meta_group, spread_leaders, spread_replicas,
};
use super::{
    ChangeReason, Command, GROUPS_MAX, GroupInfo, Layout, META, NodeInfo, Policy, Refusal, ShardMap,
};

/// A working copy of the shard map and policy, from which the next epoch is built.
#[derive(Clone)]
pub(super) struct MapDraft {
    pub(super) map: ShardMap,
    pub(super) next_group: GroupId,
    pub(super) policy: Policy,
    /// The group that already has its new members, because an operator changed them directly.
    manually_changed_group: Option<GroupId>,
}

impl MapDraft {
    pub(super) const fn new(map: ShardMap, next_group: GroupId, policy: Policy) -> Self {
        Self { map, next_group, policy, manually_changed_group: None }
    }

    pub(super) fn apply(&mut self, command: &Command) -> Result<ChangeReason, Refusal> {
        self.track_manual_changes(command);
        match command {
            Command::Join { groups, lanes, incarnations } => {
                self.add_groups(*groups, *lanes, incarnations)?;
                self.place_replicas();
                self.balance_slots();
                Ok(ChangeReason::Join { added_group_count: *groups })
            }
            Command::JoinGroup { group, members, lanes, incarnations } => {
                self.join_group(*group, members, *lanes, incarnations)
            }
            Command::Leave { groups } => self.mark_groups_leaving(groups),
            Command::Move { slots, to } => self.move_slots(slots, *to),
            Command::AddNode(node) => self.add_node(node, None),
            Command::AddNodeIn(node, zone) => self.add_node(node, Some(zone)),
            Command::Drain(node) => self.drain_node(*node),
            Command::Undrain(node) => self.undrain_node(*node),
            Command::RemoveNode(node) => self.remove_node(*node),
            Command::Forget(group) => self.forget_group(*group),
            Command::SetMembers { group, members, epoch } => {
                self.set_members(*group, members, *epoch)
            }
            Command::SetLeader { group, leader } => self.set_leader(*group, *leader),
            Command::Arrange(layout) => self.set_layout(*layout),
            Command::SetPolicy(change) => self.set_policy(change),
            Command::Take(step) => self.apply_step(step),
            Command::Amended(plain, amendment) => self.apply_amended(plain, amendment),
            // A change to the list of backups does not affect the shard map.
            Command::Catalogue(_) => Err(Refusal::NoChange),
        }
    }

    /// Records which groups an operator has placed manually, until a command rebalances all groups. A cluster with the
    /// default policy records none, as before cluster version 5.
    fn track_manual_changes(&mut self, command: &Command) {
        use Command::{AddNode, AddNodeIn, Drain, Forget, Join, SetLeader, SetMembers, Undrain};
        let has_policy = self.policy != Policy::default();
        let (map, Policy { handled, pinned, .. }) = (&self.map, &mut self.policy);
        match command {
            // Always record a manually chosen leader for an extra log (lane) of a multi-leader group, even under the
            // default policy. Otherwise it would be recomputed from the group's leader.
            SetLeader { group, .. } if group.lane() > 0 => handled.extend([*group, group.base()]),
            _ if !has_policy => {}
            SetMembers { group, .. } | SetLeader { group, .. } => _ = handled.insert(*group),
            Command::JoinGroup { .. } => handled.extend(command.group_with_named_members()),
            Command::Move { slots, to } => {
                handled.extend(slots.iter().map(|&slot| map.group_of(slot)).chain([*to]));
            }
            AddNode(node) | AddNodeIn(node, _) if map.node(node.id).is_some() => {}
            AddNode(_) | AddNodeIn(..) | Drain(_) | Undrain(_) | Join { .. } | Forget(_) => {
                handled.retain(|it| it.lane() > 0 && pinned.contains(&it.base()));
            }
            _ => {}
        }
    }

    /// Updates `members_epoch` of groups whose members changed, and records the initial members of new groups.
    pub(super) fn update_member_epochs(&mut self, before: &ShardMap) {
        let epoch = self.map.epoch;
        let ShardMap { meta, groups, lanes, .. } = &mut self.map;
        for info in std::iter::once(meta).chain(groups).chain(lanes) {
            match before.group(info.id) {
                Some(known)
                    if known.members == info.members
                        || self.manually_changed_group == Some(info.id.base()) => {}
                Some(_) => info.members_epoch = epoch,
                None => {
                    info.founders.clone_from(&info.members);
                    info.incarnations.retain(|named| info.founders.contains(&named.0));
                }
            }
        }
    }

    fn join_group(
        &mut self,
        group: GroupId,
        members: &[NodeId],
        lanes: u16,
        incarnations: &[(NodeId, Incarnation)],
    ) -> Result<ChangeReason, Refusal> {
        let is_new = group == self.next_group;
        if is_new {
            self.add_groups(1, lanes, incarnations)?;
        } else if !self.has_group(group)? {
            return Err(Refusal::UnknownGroup(group));
        } else if !self.map.leaving.remove(&group) {
            return Err(Refusal::NoChange);
        }
        if !members.is_empty() {
            self.check_members(members)?;
            members.clone_into(&mut self.map.group_mut(group).expect("it is listed").members);
            self.place_leaders();
        } else if is_new {
            self.place_replicas();
        }
        self.balance_slots();
        Ok(ChangeReason::JoinGroup(group))
    }

    /// Lists new groups. The caller gives them members, a leader and slots.
    fn add_groups(
        &mut self,
        added_group_count: u32,
        lanes: u16,
        incarnations: &[(NodeId, Incarnation)],
    ) -> Result<(), Refusal> {
        if added_group_count == 0 || lanes == 0 {
            return Err(Refusal::NoChange);
        }
        let replicas = self.eligible_nodes().len().min(self.policy.replicas.into());
        if usize::from(lanes) > replicas {
            return Err(Refusal::TooManyLanes { lanes: lanes.into(), replicas });
        }
        let after = self.next_free_id_after_adding(added_group_count, lanes)?;
        let born = self.map.epoch + 1;
        let new = |id| {
            let info = GroupInfo::new(id, Vec::new(), NodeId(0), born);
            GroupInfo { incarnations: incarnations.to_vec(), ..info }
        };
        for group in (self.next_group.0..after.0).map(GroupId) {
            self.map.groups.push(new(group));
            self.map.lanes.extend((1..lanes).map(|lane| new(group.with_lane(lane))));
        }
        self.map.lanes.cold_sort_by_key(|lane| lane.id);
        self.next_group = after;
        Ok(())
    }

    /// Returns the next free group ID after adding `groups` groups, or fails if they exceed the limits.
    fn next_free_id_after_adding(&self, groups: u32, lanes: u16) -> Result<GroupId, Refusal> {
        let listed = self.map.groups.len() + self.map.lanes.len();
        let has_room = listed + groups as usize * usize::from(lanes) <= GROUPS_MAX;
        let after = self.next_group.0.checked_add(groups).map(GroupId);
        after.filter(|&after| has_room && after <= GroupId::END).ok_or(Refusal::TooManyGroups)
    }

    fn mark_groups_leaving(&mut self, groups: &[GroupId]) -> Result<ChangeReason, Refusal> {
        let mut new = Vec::new();
        for &group in groups {
            if self.has_group(group)? && self.map.leaving.insert(group) {
                new.push(group);
            }
        }
        if new.is_empty() {
            return Err(Refusal::NoChange);
        }
        if self.map.leaving.len() == self.map.groups.len() {
            return Err(Refusal::LastGroup);
        }
        self.balance_slots();
        Ok(ChangeReason::Leave { leaving_groups: new })
    }

    fn move_slots(&mut self, slots: &[Slot], to: GroupId) -> Result<ChangeReason, Refusal> {
        if !self.has_group(to)? {
            return Err(Refusal::UnknownGroup(to));
        }
        if self.map.leaving.contains(&to) {
            return Err(Refusal::GroupLeaving(to));
        }
        self.map.layout = Layout::Manual;
        let mut moved = 0;
        for slot in slots {
            let owner = &mut self.map.slot_owners_mut()[slot.position()];
            moved += u32::from(*owner != to);
            *owner = to;
        }
        (moved > 0).then_some(ChangeReason::Move { slot_count: moved, to }).ok_or(Refusal::NoChange)
    }

    fn set_layout(&mut self, layout: Layout) -> Result<ChangeReason, Refusal> {
        let owners = layout.resulting_slot_owners(&self.map).ok_or(Refusal::NoChange)?;
        if layout == self.map.layout && owners == self.map.owning_groups() {
            return Err(Refusal::NoChange);
        }
        assign_evenly(self.map.slot_owners_mut(), &owners);
        self.map.layout = layout;
        Ok(ChangeReason::SetLayout(layout))
    }

    fn add_node(&mut self, node: &NodeInfo, zone: Option<&str>) -> Result<ChangeReason, Refusal> {
        self.check_node(node)?;
        let nodes = &mut self.map.nodes;
        match nodes.binary_search_by_key(&node.id, |known| known.id) {
            Ok(place) if nodes[place] == *node => return Err(Refusal::NoChange),
            Ok(place) => nodes[place] = node.clone(),
            Err(_) if nodes.len() == NODES_MAX => return Err(Refusal::TooManyNodes),
            Err(place) => {
                nodes.insert(place, node.clone());
                self.set_zone(node.id, zone.unwrap_or_default())?;
                self.place_replicas();
            }
        }
        Ok(ChangeReason::AddNode(node.id))
    }

    /// Checks that a node's ID and addresses are valid, and that no other node uses the addresses.
    fn check_node(&self, node: &NodeInfo) -> Result<(), Refusal> {
        if node.id == NodeId(0) {
            return Err(Refusal::ZeroNode);
        }
        for address in [&node.client_address, &node.peer_address] {
            if address.len() > ADDRESS_MAX {
                return Err(Refusal::LongAddress { length: address.len() });
            }
            let listens =
                |it: &&NodeInfo| [&it.client_address, &it.peer_address].contains(&address);
            if let Some(other) = self.map.nodes.iter().filter(|it| it.id != node.id).find(listens) {
                return Err(Refusal::AddressTaken { node: other.id, address: address.clone() });
            }
        }
        Ok(())
    }

    fn drain_node(&mut self, node: NodeId) -> Result<ChangeReason, Refusal> {
        self.map.node(node).ok_or(Refusal::UnknownNode(node))?;
        if !self.map.draining.insert(node) {
            return Err(Refusal::NoChange);
        }
        self.check_enough_nodes()?;
        self.place_replicas();
        Ok(ChangeReason::Drain(node))
    }

    /// Checks that enough eligible nodes remain for every group's replicas.
    fn check_enough_nodes(&self) -> Result<(), Refusal> {
        let left = self.eligible_nodes().len();
        let mut groups = self.map.groups.iter().chain([&self.map.meta]);
        groups.find(|group| group.members.len() > left).map_or(Ok(()), |group| {
            Err(Refusal::TooFewNodes { group: group.id, replicas: group.members.len(), left })
        })
    }

    fn undrain_node(&mut self, node: NodeId) -> Result<ChangeReason, Refusal> {
        self.map.node(node).ok_or(Refusal::UnknownNode(node))?;
        if !self.map.draining.remove(&node) {
            return Err(Refusal::NoChange);
        }
        self.place_replicas();
        Ok(ChangeReason::Undrain(node))
    }

    fn remove_node(&mut self, node: NodeId) -> Result<ChangeReason, Refusal> {
        if self.map.node(node).is_none() {
            return Err(Refusal::NoChange);
        }
        let is_member = self.map.all_groups().any(|group| group.members.contains(&node));
        if !self.map.draining.remove(&node) || is_member {
            return Err(Refusal::NotDrained(node));
        }
        self.map.nodes.retain(|known| known.id != node);
        self.policy.zones.remove(&node);
        self.policy.away.remove(&node);
        self.policy.lost.remove(&node);
        Ok(ChangeReason::RemoveNode(node))
    }

    fn forget_group(&mut self, group: GroupId) -> Result<ChangeReason, Refusal> {
        if !self.has_group(group)? {
            return Err(Refusal::NoChange);
        }
        if !self.map.leaving.remove(&group) {
            return Err(Refusal::NotLeaving(group));
        }
        self.map.groups.retain(|known| known.id != group);
        self.map.lanes.retain(|lane| lane.id.base() != group);
        self.policy.pinned.remove(&group);
        self.policy.handled.retain(|it| it.lane() == 0 || it.base() != group);
        self.place_replicas();
        Ok(ChangeReason::Forget(group))
    }

    /// Removes lost groups in one step, since no replica remains that clients could query.
    pub(super) fn remove_lost_groups(&mut self, groups: &[GroupId]) -> Result<(), Refusal> {
        let listed = self.map.groups.iter().map(|info| info.id);
        let (lost, left): (Vec<_>, Vec<_>) = listed.partition(|id| groups.contains(id));
        if left.is_empty() {
            return Err(Refusal::LastGroup);
        }
        if lost.is_empty() {
            return Ok(());
        }
        if left.iter().all(|id| self.map.leaving.contains(id)) {
            self.map.leaving.clear();
        }
        self.map.leaving.extend(&lost);
        self.balance_slots();
        lost.into_iter().try_for_each(|group| self.forget_group(group).map(|_| ()))
    }

    fn set_members(
        &mut self,
        group: GroupId,
        members: &[NodeId],
        since: u64,
    ) -> Result<ChangeReason, Refusal> {
        if !self.has_group(group)? {
            return Err(Refusal::UnknownGroup(group));
        }
        // An operator may choose any node that is not draining, even one that was replaced after a failure.
        let nodes = self.map.nodes.iter().map(|node| node.id);
        let mut hosts: Vec<_> = nodes.filter(|node| !self.map.draining.contains(node)).collect();
        let is_valid = members.iter().all(|member| hosts.contains(member)) && !members.is_empty();
        hosts.retain(|host| members.contains(host));
        let epoch = self.map.epoch + 1;
        let info = self.map.groups.iter_mut().find(|info| info.id == group).expect("it is listed");
        if info.members_epoch != since || is_valid && info.members == hosts {
            return Err(Refusal::NoChange);
        }
        info.members = hosts;
        if is_valid {
            spread_leaders(&mut self.map.groups, &self.policy);
            place_lanes(&mut self.map.lanes, &self.map.groups, &self.policy.handled);
            self.manually_changed_group = Some(group);
        } else {
            // The reported members are not allowed, so force a membership change, even if the map's member list is
            // unchanged.
            info.members_epoch = epoch;
            self.place_replicas();
        }
        Ok(ChangeReason::SetMembers(group))
    }

    fn set_leader(&mut self, group: GroupId, leader: NodeId) -> Result<ChangeReason, Refusal> {
        let ShardMap { meta, groups, lanes, .. } = &mut self.map;
        let mut groups = std::iter::once(meta).chain(groups).chain(lanes);
        let info = groups.find(|info| info.id == group).ok_or(Refusal::UnknownGroup(group))?;
        if !info.members.contains(&leader) {
            return Err(Refusal::UnknownNode(leader));
        }
        if std::mem::replace(&mut info.preferred_leader, leader) == leader {
            return Err(Refusal::NoChange);
        }
        place_lanes(&mut self.map.lanes, &self.map.groups, &self.policy.handled);
        Ok(ChangeReason::SetLeader { group, leader })
    }

    /// Whether a data group is still in the map. Fails for the meta group and for IDs that were never allocated.
    fn has_group(&self, group: GroupId) -> Result<bool, Refusal> {
        if group == META {
            return Err(Refusal::MetaGroup);
        }
        if group >= self.next_group {
            return Err(Refusal::UnknownGroup(group));
        }
        Ok(self.map.group(group).is_some())
    }

    fn eligible_nodes(&self) -> Vec<NodeId> {
        self.policy.eligible_nodes(&self.map)
    }

    /// Spreads every group's replicas evenly over zones and eligible nodes, then chooses the leaders.
    fn place_replicas(&mut self) {
        let hosts = self.eligible_nodes();
        let slots = if self.policy.balances { self.map.slot_counts() } else { VecMap::new() };
        spread_replicas(&mut self.map.groups, &hosts, &self.policy, &slots);
        self.place_leaders();
    }

    fn place_leaders(&mut self) {
        let (hosts, map) = (self.eligible_nodes(), &mut self.map);
        spread_leaders(&mut map.groups, &self.policy);
        place_lanes(&mut map.lanes, &map.groups, &self.policy.handled);
        place_meta_group(&mut map.meta, &map.groups, &hosts, &self.policy);
    }

    /// Spreads the slots evenly over the groups that are not leaving.
    fn balance_slots(&mut self) {
        let serving: Vec<GroupId> = self.map.active_groups().map(|group| group.id).collect();
        self.map.layout = Layout::Manual;
        assign_evenly(self.map.slot_owners_mut(), &serving);
    }
}
