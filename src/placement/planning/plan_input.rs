//! The cluster state on which automatic steps are planned, with the queries that the planners share.

use std::collections::BTreeSet;

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Micros, NodeId, WallTime, is_majority};

use super::admission::MasterView;
use super::capacity::{CapacityStats, MemoryUtilization};
use super::formatting::{join, join_truncated};
use super::report::{GroupUsage, NodeState};
use super::safety_check::{group_members, meta_and_data_groups};
use super::split::with_member_replaced;
use crate::draft::MapDraft;
use crate::{
    Action, Change, ChangeReason, Command, GroupInfo, META, PlacementStep, Policy, ShardMap,
};

/// The longest wait, in seconds, before the planner may undo its own change. Below this cap, the wait is twice the
/// delay after which a dead node is replaced.
const UNDO_COOLDOWN_MAX_S: u64 = 600;

/// The size from which a group counts as large. Only one large group is copied to a node at a time.
const LARGE_GROUP_BYTES: u64 = 4 << 20;

/// How long a step that copies data must remain necessary before it is taken: three report intervals.
pub(super) const DATA_MOVE_DEBOUNCE_DELAY: Micros = Micros::from_secs(6);

/// A node's health, as the shard master's leader sees it.
#[derive(Clone, Copy, Debug)]
pub(super) enum NodeHealth<'a> {
    /// The node has reported continuously for this many seconds.
    Up(u64, &'a NodeState),
    /// The node sends no reports, but some peer reaches it.
    NotReporting,
    /// The node has been unreachable for this many seconds.
    Down(u64),
}

/// A snapshot of everything that the planning of automatic steps uses.
pub(super) struct PlanInput<'a> {
    pub(super) view: MasterView<'a>,
    /// The latest shard map, or the result of the steps planned so far.
    pub(super) map: &'a ShardMap,
    pub(super) policy: &'a Policy,
    /// The shard master's current log time.
    pub(super) now: WallTime,
    /// Seconds since the shard master's current leader received its first status report from a node.
    pub(super) since_first_report_s: u64,
    pub(super) health: VecMap<NodeId, NodeHealth<'a>>,
    /// The nodes that are rejected because they connect with a new data directory.
    pub(super) rejected_nodes: BTreeSet<NodeId>,
    /// The usage of each group whose leader reports.
    pub(super) group_usage: VecMap<GroupId, &'a GroupUsage>,
    pub(super) stats: &'a CapacityStats,
    /// The bytes of one replica of each group.
    pub(super) group_bytes: VecMap<GroupId, u64>,
    pub(super) slot_counts: VecMap<GroupId, u16>,
}

/// A candidate for the next automatic step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ProposedStep {
    pub(super) reason: String,
    pub(super) action: Action,
    /// How long the proposed map change must stay necessary before it is made, so that brief states cause no copying.
    pub(super) debounce_delay: Micros,
}

impl<'a> NodeHealth<'a> {
    /// Returns the node's latest report, if the node is up.
    pub(super) const fn state(self) -> Option<&'a NodeState> {
        if let Self::Up(_, state) = self { Some(state) } else { None }
    }

    /// Returns for how many seconds the node has been down, if it is.
    pub(super) const fn downtime_s(self) -> Option<u64> {
        if let Self::Down(seconds) = self { Some(seconds) } else { None }
    }
}

impl ProposedStep {
    /// Returns the command that logs this step, which was planned on `map`.
    pub(super) fn to_command(&self, map: &ShardMap) -> Command {
        let Self { reason, action, .. } = self.clone();
        Command::Take(PlacementStep { epoch: map.epoch, reason, action })
    }
}

/// The size of a group, or of all replicas on a node. Ordered by bytes, then slots, then replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct GroupOrNodeSize {
    pub(super) bytes: u64,
    slot_count: u64,
    replica_count: u64,
}

/// The replica moves of one automatic step, and the resulting amount of data on each node.
pub(super) struct MoveBatch<'a> {
    plan_input: &'a PlanInput<'a>,
    sizes_by_node: VecMap<NodeId, GroupOrNodeSize>,
    /// Nodes that are receiving a large group.
    nodes_receiving_large_group: BTreeSet<NodeId>,
    changed_groups: BTreeSet<GroupId>,
    pub(super) new_members_by_group: Vec<(GroupId, Vec<NodeId>)>,
}

impl<'a> PlanInput<'a> {
    /// Returns a copy of this planner input that uses the proposed shard map and policy in `draft`.
    pub(super) fn with_proposed_map<'b>(&self, draft: &'b MapDraft) -> PlanInput<'b>
    where
        'a: 'b,
    {
        let MapDraft { map, policy, .. } = draft;
        PlanInput {
            map,
            policy,
            health: self.health.clone(),
            rejected_nodes: self.rejected_nodes.clone(),
            group_usage: self.group_usage.clone(),
            group_bytes: self.stats.sizes.by_group(map),
            slot_counts: map.slot_counts(),
            ..*self
        }
    }

    /// Returns the shard master's group and the data groups, without the extra Raft logs of multi-leader groups.
    pub(super) fn groups(&self) -> impl Iterator<Item = &'a GroupInfo> + use<'a> {
        meta_and_data_groups(self.map)
    }

    /// Whether no slot is migrating, so that each slot's size is counted in exactly one group.
    pub(super) fn no_slot_is_migrating(&self) -> bool {
        let mut owners = self.slot_counts.keys();
        owners.all(|group| self.group_usage.get(group).is_none_or(|it| it.epoch == self.map.epoch))
    }

    /// Whether a majority of a group's members is not down.
    pub(super) fn has_majority(&self, group: &GroupInfo) -> bool {
        is_majority(&group.members, |it| self.downtime_s(it).is_none())
    }

    pub(super) fn downtime_s(&self, node: NodeId) -> Option<u64> {
        self.health[&node].downtime_s()
    }

    pub(super) fn has_replicas(&self, node: NodeId) -> bool {
        self.groups().any(|group| group.members.contains(&node))
    }

    pub(super) fn available_nodes(&self) -> Vec<NodeId> {
        self.stats.available_nodes(self.map, self.policy)
    }

    pub(super) fn group_size(&self, group: GroupId) -> GroupOrNodeSize {
        GroupOrNodeSize {
            bytes: self.group_bytes.get(&group).copied().unwrap_or(0),
            slot_count: self.slot_counts.get(&group).copied().unwrap_or(0).into(),
            replica_count: (group != META).into(),
        }
    }

    pub(super) fn sizes_by_node(&self) -> VecMap<NodeId, GroupOrNodeSize> {
        let mut held: VecMap<_, _> =
            self.health.keys().map(|&it| (it, GroupOrNodeSize::default())).collect();
        for group in self.groups() {
            let footprint = self.group_size(group.id);
            for node in &group.members {
                held.entry(*node).or_default().add(footprint);
            }
        }
        held
    }

    /// Returns the node with the highest memory utilization among those that may receive a replica.
    pub(super) fn fullest_node(&self) -> Option<(MemoryUtilization, NodeId)> {
        let held = self.sizes_by_node();
        let nodes = self.available_nodes().into_iter();
        nodes.map(|node| (self.stats.utilization(node, held[&node].bytes), node)).max()
    }

    /// Returns how many seconds must pass before the planner may reverse an automatic shard map change.
    pub(super) fn undo_cooldown_s(&self) -> u64 {
        match self.policy.replace_after_s {
            0 => UNDO_COOLDOWN_MAX_S,
            seconds => (2 * u64::from(seconds)).min(UNDO_COOLDOWN_MAX_S),
        }
    }

    /// Returns the automatic shard map changes that are too recent to reverse, newest first. They come from the map's
    /// history, so they survive leader changes.
    pub(super) fn recent_automatic_steps(&self) -> impl Iterator<Item = &'a Change> + use<'a> {
        let since = WallTime(self.now.0.saturating_sub(1_000_000 * self.undo_cooldown_s()));
        let changes =
            self.view.master.map_history().rev().take_while(move |change| change.at > since);
        changes.filter(|change| matches!(change.reason, ChangeReason::Step(_)))
    }

    /// Returns the members and leader that `group` had before each recent automatic change of the shard map.
    pub(super) fn recent_group_placements(
        &self,
        group: GroupId,
    ) -> impl Iterator<Item = &'a GroupInfo> + use<'a> {
        let recent = self.recent_automatic_steps();
        let former = recent.flat_map(|it| it.group_diff.old_items.iter().chain(&it.old_meta_group));
        former.filter(move |info| info.id == group)
    }

    /// Returns the slot ranges that recently left `group`, and so must not move back yet.
    pub(super) fn ranges_recently_moved_from(&self, group: Option<GroupId>) -> Vec<(u16, u16)> {
        let ranges = self.recent_automatic_steps().flat_map(|change| &change.moved_ranges);
        ranges.filter(|range| Some(range.2) == group).map(|range| (range.0, range.1)).collect()
    }
}

impl GroupOrNodeSize {
    const fn add(&mut self, other: Self) {
        self.bytes += other.bytes;
        self.slot_count += other.slot_count;
        self.replica_count += other.replica_count;
    }

    const fn remove(&mut self, other: Self) {
        self.bytes -= other.bytes;
        self.slot_count -= other.slot_count;
        self.replica_count -= other.replica_count;
    }
}

impl<'a> MoveBatch<'a> {
    pub(super) fn new(input: &'a PlanInput<'a>) -> Self {
        let is_copied = |group: &&GroupInfo| {
            !input.view.groups_matching_map.contains(&group.id)
                && input.group_size(group.id).bytes >= LARGE_GROUP_BYTES
                && group.members.iter().all(|&node| input.downtime_s(node).is_none())
        };
        let busy = input.groups().filter(is_copied).flat_map(|it| &it.members).copied();
        Self {
            plan_input: input,
            sizes_by_node: input.sizes_by_node(),
            nodes_receiving_large_group: busy.collect(),
            changed_groups: BTreeSet::new(),
            new_members_by_group: Vec::new(),
        }
    }

    /// Returns a sort key for how full `node` would be with `group`: just its replica count if `group` has no slots.
    pub(super) fn fullness_sort_key(
        &self,
        node: NodeId,
        group: GroupOrNodeSize,
    ) -> (MemoryUtilization, u64, u64) {
        let GroupOrNodeSize { bytes, slot_count, replica_count } = self.sizes_by_node[&node];
        let share = self.plan_input.stats.utilization(node, bytes + group.bytes);
        if group.slot_count == 0 {
            return (MemoryUtilization(0), 0, replica_count);
        }
        (share, slot_count, replica_count)
    }

    /// Picks the node in `targets` with enough memory and the fewest group members in its zone, then the emptiest.
    pub(super) fn pick_target_node(
        &self,
        group: GroupId,
        members: &[NodeId],
        from: NodeId,
        targets: &[NodeId],
    ) -> Option<NodeId> {
        let (input, footprint) = (self.plan_input, self.plan_input.group_size(group));
        let has_room = |node: &NodeId| {
            footprint.bytes == 0
                || input.stats.fits(*node, self.sizes_by_node[node].bytes + footprint.bytes)
        };
        let free = targets.iter().copied().filter(|node| !members.contains(node)).filter(has_room);
        free.min_by_key(|&to| {
            (input.policy.in_zone(members, to, from), self.fullness_sort_key(to, footprint))
        })
    }

    /// Adds `to` to `members` and removes `from`, if present. Returns `false` if `to` is busy with another large group.
    pub(super) fn try_replace_member(
        &mut self,
        group: GroupId,
        members: &mut Vec<NodeId>,
        from: NodeId,
        to: NodeId,
    ) -> bool {
        let footprint = self.plan_input.group_size(group);
        if footprint.bytes >= LARGE_GROUP_BYTES && !self.nodes_receiving_large_group.insert(to) {
            return false;
        }
        if members.contains(&from) {
            self.sizes_by_node.entry(from).or_default().remove(footprint);
        }
        self.sizes_by_node.entry(to).or_default().add(footprint);
        *members = with_member_replaced(members, from, to);
        if !self.changed_groups.insert(group) {
            self.new_members_by_group.retain(|(known, _)| *known != group);
        }
        self.new_members_by_group.push((group, members.clone()));
        true
    }

    /// Describes the new replicas, such as `g1 on n5, g4 on n2`.
    pub(super) fn describe(&self) -> String {
        let place = |(group, members): &(GroupId, Vec<NodeId>)| {
            let old = group_members(self.plan_input.map, *group);
            format!("{group} on {}", join(members.iter().filter(|it| !old.contains(it))))
        };
        join_truncated(self.new_members_by_group.iter().map(place), ", ")
    }
}
