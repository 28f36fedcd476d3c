//! Improves a replica placement that only balanced replica counts, by considering data sizes and node health.
//!
//! Each newly assigned replica stays on its proposed node unless another node is better. So in a healthy cluster with
//! spare memory, nothing changes.

use std::cmp::Reverse;

use sunstar_base::collections::{ColdSort, VecMap};
use sunstar_base::{GroupId, NodeId};

use super::capacity::{CapacityStats, MemoryUtilization};
use super::safety_check::{group_members, meta_and_data_groups};
use crate::draft::MapDraft;
use crate::{GroupInfo, Master, Policy, ShardMap};

/// A group whose members are being chosen.
struct GroupToPlace<'a> {
    /// The group's map entry as the command computed it, before any adjustment for sizes and health.
    proposed_entry: &'a GroupInfo,
    old_members: &'a [NodeId],
    /// The nodes chosen so far to hold the group's replicas.
    members: Vec<NodeId>,
    /// The group's size before and after the command.
    old_new_bytes: (u64, u64),
    /// Whether the command gives the group its first slots. If so, even its current members may lack memory for them.
    is_gaining_its_first_slots: bool,
    /// Whether the cluster keeps its slots in few groups, so that this group's data should stay on its current nodes.
    keeps_slots_together: bool,
}

/// Chooses nodes for replicas, and tracks each node's memory use under the choices made so far.
struct ReplicaPlacer<'a> {
    stats: &'a CapacityStats,
    policy: &'a Policy,
    /// The bytes that stay on each node after the command.
    retained_bytes_by_node: VecMap<NodeId, u64>,
    /// The bytes of replicas that may leave each node. They occupy memory until the new replicas are copied.
    outgoing_replica_bytes: VecMap<NodeId, u64>,
    /// Per node, the part of `retained_bytes_by_node` that is already there, in replicas that were due for deletion but now stay.
    already_stored_bytes_by_node: VecMap<NodeId, u64>,
}

/// Options that allow more changes when a placement based on replica counts alone is corrected for data sizes.
#[derive(Clone, Copy)]
pub(super) struct PlacementOptions {
    /// Whether an empty group may be moved to other nodes when it receives its first slots.
    pub(super) moves_empty_groups: bool,
    /// Whether a replica that is too large for any other node may stay on a draining node until its group is split.
    pub(super) may_stay_on_draining_node: bool,
    /// The group whose members an operator has named, so that no others may be chosen.
    pub(super) fixed_group: Option<GroupId>,
}

/// Returns a copy of the proposed shard map `plain`, with replicas reassigned by data size and node health.
pub(super) fn improve_placement(
    stats: &CapacityStats,
    master: &Master,
    plain: &MapDraft,
    options: PlacementOptions,
) -> MapDraft {
    let (before, hosts) = (master.map(), plain.policy.eligible_nodes(&plain.map));
    let [old, new] = [before, &plain.map].map(|map| stats.sizes.by_group(map));
    let [former_owners, owners] = [before, &plain.map].map(ShardMap::slot_counts);
    let mut placer = ReplicaPlacer {
        stats,
        policy: &plain.policy,
        retained_bytes_by_node: VecMap::new(),
        outgoing_replica_bytes: VecMap::new(),
        already_stored_bytes_by_node: VecMap::new(),
    };
    let mut vacancies = Vec::new();
    for group in meta_and_data_groups(&plain.map) {
        let bytes = |all: &VecMap<GroupId, u64>| all.get(&group.id).copied().unwrap_or(0);
        let is_free = options.moves_empty_groups && !plain.policy.is_balancing_exempt(group.id);
        let (owns, old_members) = (owners.contains_key(&group.id), group_members(before, group.id));
        let mut pending = GroupToPlace {
            proposed_entry: group,
            old_members,
            members: Vec::new(),
            old_new_bytes: (bytes(&old), bytes(&new)),
            is_gaining_its_first_slots: is_free && owns && !former_owners.contains_key(&group.id),
            keeps_slots_together: owns && plain.map.layout.keeps_slots_together(),
        };
        for &node in old_members {
            *placer.outgoing_replica_bytes.entry(node).or_default() += pending.old_new_bytes.0;
            if group.members.contains(&node) && !pending.is_gaining_its_first_slots {
                placer.assign_replica(&mut pending, node);
            }
        }
        for &node in group.members.iter().filter(|_| options.fixed_group == Some(group.id)) {
            if !pending.members.contains(&node) {
                placer.assign_replica(&mut pending, node);
            }
        }
        vacancies.push(pending);
    }
    // Place large groups first, because they are the hardest to fit.
    vacancies.cold_sort_by_key(|it| Reverse(it.old_new_bytes.1));
    let (mut draft, asks_for_more) =
        (plain.clone(), plain.policy.replicas > master.policy().replicas);
    for mut pending in vacancies {
        let may_lack = !pending.old_members.is_empty() && !asks_for_more;
        let mut drained = pending.old_members.to_vec();
        drained.retain(|it| options.may_stay_on_draining_node && plain.map.draining.contains(it));
        placer.choose_members(&mut pending, &hosts, may_lack, &drained);
        let leader = pending.choose_leader(before, &plain.policy, owners.len());
        let info = draft.map.group_mut(pending.proposed_entry.id).expect("it is from this map");
        pending.members.cold_sort();
        (info.members, info.preferred_leader) = (pending.members, leader);
    }
    if draft.map != plain.map {
        draft.replace_ineligible_leaders();
    }
    draft
}

impl ReplicaPlacer<'_> {
    /// Chooses a group's remaining members. With `may_lack`, a replica that was already missing may stay missing. The
    /// `drained` members stay if the best other node is unsuitable.
    fn choose_members(
        &mut self,
        pending: &mut GroupToPlace<'_>,
        hosts: &[NodeId],
        may_lack: bool,
        mut drained: &[NodeId],
    ) {
        while pending.members.len() < pending.proposed_entry.members.len() {
            let free = hosts.iter().filter(|node| !pending.members.contains(node));
            let best = free.min_by_key(|&&node| self.placement_cost(pending, node));
            let Some(&best) = best else { return };
            let zone_peers = |node| self.policy.in_zone(&pending.members, node, node);
            let is_unusable =
                self.cannot_host_replica(pending, best) || self.stats.down_nodes.contains(&best);
            let is_worse = |&from: &NodeId| is_unusable || zone_peers(best) > zone_peers(from);
            if drained.first().is_some_and(is_worse) {
                self.assign_replica(pending, drained[0]);
                drained = &drained[1..];
            } else if is_unusable && may_lack && pending.members.len() >= pending.old_members.len()
            {
                return;
            } else {
                self.assign_replica(pending, best);
            }
        }
    }

    fn assign_replica(&mut self, pending: &mut GroupToPlace<'_>, node: NodeId) {
        *self.retained_bytes_by_node.entry(node).or_default() += pending.peak_bytes_on_node(node);
        *self.already_stored_bytes_by_node.entry(node).or_default() +=
            self.unmapped_replica_bytes(pending, node);
        if pending.old_members.contains(&node) {
            *self.outgoing_replica_bytes.entry(node).or_default() -= pending.old_new_bytes.0;
        }
        pending.members.push(node);
    }

    fn node_bytes_if_placed(&self, pending: &GroupToPlace<'_>, node: NodeId) -> u64 {
        self.retained_bytes_by_node.get(&node).copied().unwrap_or(0)
            + pending.peak_bytes_on_node(node)
    }

    fn unmapped_replica_bytes(&self, pending: &GroupToPlace<'_>, node: NodeId) -> u64 {
        self.stats.unmapped_bytes(node, pending.proposed_entry.id, pending.peak_bytes_on_node(node))
    }

    fn cannot_host_replica(&self, pending: &GroupToPlace<'_>, node: NodeId) -> bool {
        let is_new = !pending.old_members.contains(&node);
        let leaving = self.outgoing_replica_bytes.get(&node).copied().unwrap_or(0);
        let regained = self.already_stored_bytes_by_node.get(&node).copied().unwrap_or(0);
        let has_already = self.unmapped_replica_bytes(pending, node);
        let peak = self.node_bytes_if_placed(pending, node) + leaving - regained - has_already;
        let grows = (is_new || pending.is_gaining_its_first_slots)
            && pending.peak_bytes_on_node(node) > has_already;
        is_new && self.policy.away.contains(&node) || grows && !self.stats.fits(node, peak)
    }

    /// Ranks `node` as a member for the group; lower is better.
    fn placement_cost(&self, pending: &GroupToPlace<'_>, node: NodeId) -> impl Ord + use<> {
        let share = self.stats.utilization(node, self.node_bytes_if_placed(pending, node));
        let is_tight = share > MemoryUtilization::HALF_FULL && pending.old_new_bytes.1 > 0;
        let (is_former, is_chosen) =
            (pending.old_members.contains(&node), pending.proposed_entry.members.contains(&node));
        (
            self.cannot_host_replica(pending, node),
            self.stats.down_nodes.contains(&node),
            self.policy.in_zone(&pending.members, node, node),
            is_tight.then_some(share),
            !(is_former && pending.keeps_slots_together),
            (!is_chosen, !is_former),
            share,
        )
    }
}

impl GroupToPlace<'_> {
    /// Returns the group's peak size on `node`. A new member first copies all of the group's current data.
    fn peak_bytes_on_node(&self, node: NodeId) -> u64 {
        if self.old_members.contains(&node) {
            self.old_new_bytes.1
        } else {
            self.old_new_bytes.0.max(self.old_new_bytes.1)
        }
    }

    /// Chooses the group's preferred leader. A group that owns all slots keeps its current one, because the clients
    /// connected to that node would slow down if their commands had to go to another.
    fn choose_leader(&self, before: &ShardMap, policy: &Policy, owners: usize) -> NodeId {
        let (chosen, may_lead) =
            (self.proposed_entry.preferred_leader, policy.electable_members(&self.members));
        let former = before.group(self.proposed_entry.id).map(|it| it.preferred_leader);
        let keeps = self.keeps_slots_together && owners == 1 || !self.members.contains(&chosen);
        former.filter(|node| keeps && may_lead.contains(node)).unwrap_or(chosen)
    }
}
