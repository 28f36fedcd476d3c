//! Uses data sizes and node health to improve group memberships that were chosen by replica counts alone.
//!
//! Each newly assigned replica is placed again. The chosen node keeps it unless another is better, so a healthy cluster
//! with spare memory keeps the count-based result.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use sunstar_base::{GroupId, NodeId};

use super::capacity::{CapacityStats, MemoryUtilization};
use super::safety_check::{group_members, non_lane_groups};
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
    bytes: (u64, u64),
    /// Whether the command gives the group its first slots. If so, even its current members may lack memory for them.
    gets_first_slots: bool,
    /// Whether the cluster keeps its slots in few groups, so that this group's data should stay on its current nodes.
    keeps_slots_together: bool,
}

/// Chooses nodes for replicas, and tracks each node's memory use under the choices made so far.
struct ReplicaPlacer<'a> {
    stats: &'a CapacityStats,
    policy: &'a Policy,
    /// The bytes that stay on each node after the command.
    kept_bytes: BTreeMap<NodeId, u64>,
    /// The bytes of replicas that may leave each node. They occupy memory until the new replicas are copied.
    leaving_bytes: BTreeMap<NodeId, u64>,
    /// Per node, the part of `kept_bytes` that it already stores in replicas that were awaiting deletion.
    reused_bytes: BTreeMap<NodeId, u64>,
}

/// Options that let size-aware placement deviate further from the members that a command chose by count.
#[derive(Clone, Copy)]
pub(super) struct PlacementOptions {
    /// Whether an empty group may be moved to other nodes when it receives its first slots.
    pub(super) moves_empty_groups: bool,
    /// Whether a draining node may keep a replica that fits on no other node, until `evacuation` splits it.
    pub(super) may_defer_drain: bool,
}

/// Returns a copy of the draft map `plain`, with the groups' members chosen by data size and node health.
pub(super) fn improve_placement(
    stats: &CapacityStats,
    master: &Master,
    plain: &MapDraft,
    options: PlacementOptions,
) -> MapDraft {
    let (before, hosts) = (master.latest(), plain.policy.eligible_nodes(&plain.map));
    let [old, new] = [before, &plain.map].map(|map| stats.sizes.by_group(map));
    let [former_owners, owners] = [before, &plain.map].map(ShardMap::slot_counts);
    let (kept_bytes, leaving_bytes, reused_bytes) = Default::default();
    let mut placer =
        ReplicaPlacer { stats, policy: &plain.policy, kept_bytes, leaving_bytes, reused_bytes };
    let mut vacancies = Vec::new();
    for group in non_lane_groups(&plain.map) {
        let bytes = |all: &BTreeMap<GroupId, u64>| all.get(&group.id).copied().unwrap_or(0);
        let is_free = options.moves_empty_groups && !plain.policy.skips_balancing(group.id);
        let (owns, old_members) = (owners.contains_key(&group.id), group_members(before, group.id));
        let mut pending = GroupToPlace {
            proposed_entry: group,
            old_members,
            members: Vec::new(),
            bytes: (bytes(&old), bytes(&new)),
            gets_first_slots: is_free && owns && !former_owners.contains_key(&group.id),
            keeps_slots_together: owns && plain.map.layout.keeps_slots_together(),
        };
        for &node in old_members {
            *placer.leaving_bytes.entry(node).or_default() += pending.bytes.0;
            if group.members.contains(&node) && !pending.gets_first_slots {
                placer.assign_replica(&mut pending, node);
            }
        }
        vacancies.push(pending);
    }
    // Place large groups first, because they are the hardest to fit.
    vacancies.sort_by_key(|it| Reverse(it.bytes.1));
    let (mut draft, asks_for_more) =
        (plain.clone(), plain.policy.replicas > master.policy().replicas);
    for mut pending in vacancies {
        let may_lack = !pending.old_members.is_empty() && !asks_for_more;
        let mut drained = pending.old_members.to_vec();
        drained.retain(|it| options.may_defer_drain && plain.map.draining.contains(it));
        placer.choose_members(&mut pending, &hosts, may_lack, &drained);
        let leader = pending.leader(before, &plain.policy, owners.len());
        let info = draft.map.group_mut(pending.proposed_entry.id).expect("it is from this map");
        pending.members.sort_unstable();
        (info.members, info.preferred_leader) = (pending.members, leader);
    }
    if draft.map != plain.map {
        draft.repair_leaders();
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
            let Some(&best) = free.min_by_key(|&&node| self.placement_cost(pending, node)) else {
                return;
            };
            let zone_peers = |node| self.policy.in_zone(&pending.members, node, node);
            let is_barred = self.is_ineligible(pending, best);
            let is_worse = |&from: &NodeId| {
                is_barred
                    || self.stats.down_nodes.contains(&best)
                    || zone_peers(best) > zone_peers(from)
            };
            if drained.first().is_some_and(is_worse) {
                self.assign_replica(pending, drained[0]);
                drained = &drained[1..];
            } else if is_barred && may_lack && pending.members.len() >= pending.old_members.len() {
                return;
            } else {
                self.assign_replica(pending, best);
            }
        }
    }

    fn assign_replica(&mut self, pending: &mut GroupToPlace<'_>, node: NodeId) {
        *self.kept_bytes.entry(node).or_default() += pending.peak_bytes_on(node);
        *self.reused_bytes.entry(node).or_default() += self.leftover_replica_bytes(pending, node);
        if pending.old_members.contains(&node) {
            *self.leaving_bytes.entry(node).or_default() -= pending.bytes.0;
        }
        pending.members.push(node);
    }

    fn bytes_with_group(&self, pending: &GroupToPlace<'_>, node: NodeId) -> u64 {
        self.kept_bytes.get(&node).copied().unwrap_or(0) + pending.peak_bytes_on(node)
    }

    fn leftover_replica_bytes(&self, pending: &GroupToPlace<'_>, node: NodeId) -> u64 {
        self.stats.leftover_bytes(node, pending.proposed_entry.id, pending.peak_bytes_on(node))
    }

    fn is_ineligible(&self, pending: &GroupToPlace<'_>, node: NodeId) -> bool {
        let is_new = !pending.old_members.contains(&node);
        let [leaving, regained] =
            [&self.leaving_bytes, &self.reused_bytes].map(|it| it.get(&node).copied().unwrap_or(0));
        let has_already = self.leftover_replica_bytes(pending, node);
        let peak = self.bytes_with_group(pending, node) + leaving - regained - has_already;
        let grows =
            (is_new || pending.gets_first_slots) && pending.peak_bytes_on(node) > has_already;
        is_new && self.policy.away.contains(&node) || grows && !self.stats.fits(node, peak)
    }

    /// Ranks `node` as a member for the group; lower is better.
    fn placement_cost(&self, pending: &GroupToPlace<'_>, node: NodeId) -> impl Ord + use<> {
        let share = self.stats.utilization(node, self.bytes_with_group(pending, node));
        let is_tight = share > MemoryUtilization::HALF && pending.bytes.1 > 0;
        let (is_former, is_chosen) =
            (pending.old_members.contains(&node), pending.proposed_entry.members.contains(&node));
        (
            self.is_ineligible(pending, node),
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
    fn peak_bytes_on(&self, node: NodeId) -> u64 {
        if self.old_members.contains(&node) { self.bytes.1 } else { self.bytes.0.max(self.bytes.1) }
    }

    /// Chooses the preferred leader. A group with all slots keeps its leader, since clients connected there are fastest.
    fn leader(&self, before: &ShardMap, policy: &Policy, owners: usize) -> NodeId {
        let (chosen, may_lead) =
            (self.proposed_entry.preferred_leader, policy.electable_members(&self.members));
        let former = before.group(self.proposed_entry.id).map(|it| it.preferred_leader);
        let keeps = self.keeps_slots_together && owners == 1 || !self.members.contains(&chosen);
        former.filter(|node| keeps && may_lead.contains(node)).unwrap_or(chosen)
    }
}
