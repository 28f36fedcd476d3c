//! The cluster state on which automatic steps are planned, with the queries that the planners share.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::{GroupId, Micros, NodeId, WallTime};

use super::admission::MasterView;
use super::capacity::{CapacityStats, MemoryUtilization};
use super::formatting::{join, join_truncated};
use super::report::{GroupUsage, NodeState};
use super::safety_check::non_lane_groups;
use super::split::with_member_replaced;
use crate::draft::MapDraft;
use crate::{Action, Change, Command, GroupInfo, META, Policy, Reason, ShardMap, Step};

/// The cap in seconds on the cooldown before an automatic step may be reversed (twice the node replacement delay).
const UNDO_COOLDOWN_MAX_S: u64 = 600;

/// The size from which a group counts as large. Only one large group is copied to a node at a time.
const LARGE_GROUP_BYTES: u64 = 4 << 20;

/// How long a step that copies data must remain necessary before it is taken: three report intervals.
pub(super) const COPY_DEBOUNCE_DELAY: Micros = Micros::from_secs(6);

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
    pub(super) health: BTreeMap<NodeId, NodeHealth<'a>>,
    /// The nodes that are rejected because they connect with a new data directory.
    pub(super) rejected_nodes: BTreeSet<NodeId>,
    /// The usage of each group whose leader reports.
    pub(super) group_usage: BTreeMap<GroupId, &'a GroupUsage>,
    pub(super) stats: &'a CapacityStats,
    /// The bytes of one replica of each group.
    pub(super) group_bytes: BTreeMap<GroupId, u64>,
    pub(super) slot_counts: BTreeMap<GroupId, u16>,
}

/// A candidate for the next automatic step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ProposedStep {
    pub(super) reason: String,
    pub(super) action: Action,
    /// How long the proposed map change must stay necessary before it is made, so that brief states cause no copying.
    pub(super) delay: Micros,
}

impl<'a> NodeHealth<'a> {
    /// Returns the node's latest report, if the node is up.
    pub(super) const fn state(self) -> Option<&'a NodeState> {
        if let Self::Up(_, state) = self { Some(state) } else { None }
    }
}

impl ProposedStep {
    /// Returns the command that logs this step, which was planned on `map`.
    pub(super) fn to_command(&self, map: &ShardMap) -> Command {
        let Self { reason, action, .. } = self.clone();
        Command::Take(Step { epoch: map.epoch, reason, action })
    }
}

/// The size of a group, or a node's total. Ties in bytes, as in a new cluster, are broken by slots, then replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DataFootprint {
    pub(super) bytes: u64,
    slots: u64,
    replicas: u64,
}

/// The replica moves of one automatic step, and the resulting amount of data on each node.
pub(super) struct MoveBatch<'a> {
    plan_input: &'a PlanInput<'a>,
    node_footprints: BTreeMap<NodeId, DataFootprint>,
    /// Nodes that are receiving a large group.
    large_copy_targets: BTreeSet<NodeId>,
    changed_groups: BTreeSet<GroupId>,
    pub(super) groups: Vec<(GroupId, Vec<NodeId>)>,
}

impl<'a> PlanInput<'a> {
    /// Returns a copy of this planner input that uses the proposed shard map and policy in `draft`.
    pub(super) fn with_draft<'b>(&self, draft: &'b MapDraft) -> PlanInput<'b>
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

    /// Returns the meta group and the data groups, without the extra lanes of multi-leader groups.
    pub(super) fn groups(&self) -> impl Iterator<Item = &'a GroupInfo> + use<'a> {
        non_lane_groups(self.map)
    }

    /// Whether no slot is migrating, so that each slot's size is counted in exactly one group.
    pub(super) fn no_slot_is_migrating(&self) -> bool {
        let mut owners = self.slot_counts.keys();
        owners.all(|group| self.group_usage.get(group).is_none_or(|it| it.epoch == self.map.epoch))
    }

    /// Whether a majority of a group's members is not down.
    pub(super) fn has_majority(&self, group: &GroupInfo) -> bool {
        let up = group.members.iter().filter(|&&it| self.downtime_s(it).is_none()).count();
        2 * up > group.members.len()
    }

    pub(super) fn downtime_s(&self, node: NodeId) -> Option<u64> {
        if let NodeHealth::Down(seconds) = self.health[&node] { Some(seconds) } else { None }
    }

    pub(super) fn has_replicas(&self, node: NodeId) -> bool {
        self.groups().any(|group| group.members.contains(&node))
    }

    pub(super) fn candidates(&self) -> Vec<NodeId> {
        self.stats.available_nodes(self.map, self.policy)
    }

    pub(super) fn group_footprint(&self, group: GroupId) -> DataFootprint {
        DataFootprint {
            bytes: self.group_bytes.get(&group).copied().unwrap_or(0),
            slots: self.slot_counts.get(&group).copied().unwrap_or(0).into(),
            replicas: (group != META).into(),
        }
    }

    pub(super) fn node_footprints(&self) -> BTreeMap<NodeId, DataFootprint> {
        let mut held: BTreeMap<_, _> =
            self.health.keys().map(|&it| (it, DataFootprint::default())).collect();
        for group in self.groups() {
            let footprint = self.group_footprint(group.id);
            for node in &group.members {
                held.entry(*node).or_default().add(footprint);
            }
        }
        held
    }

    /// Returns the node with the highest memory utilization among those that may receive a replica.
    pub(super) fn fullest_node(&self) -> Option<(MemoryUtilization, NodeId)> {
        let held = self.node_footprints();
        let nodes = self.candidates().into_iter();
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
    pub(super) fn recent_steps(&self) -> impl Iterator<Item = &'a Change> + use<'a> {
        let since = WallTime(self.now.0.saturating_sub(1_000_000 * self.undo_cooldown_s()));
        let changes = self.view.master.history().rev().take_while(move |change| change.at > since);
        changes.filter(|change| matches!(change.reason, Reason::Step(_)))
    }

    /// Returns the members and leader that `group` had before each recent automatic step.
    pub(super) fn past_placements(
        &self,
        group: GroupId,
    ) -> impl Iterator<Item = &'a GroupInfo> + use<'a> {
        let former = self
            .recent_steps()
            .flat_map(|change| change.group_diff.old_items.iter().chain(&change.old_meta_group));
        former.filter(move |info| info.id == group)
    }

    /// Returns the slot ranges that recently left `group`, and so must not move back yet.
    pub(super) fn recently_moved_from(&self, group: Option<GroupId>) -> Vec<(u16, u16)> {
        let ranges = self.recent_steps().flat_map(|change| &change.moved_ranges);
        ranges.filter(|range| Some(range.2) == group).map(|range| (range.0, range.1)).collect()
    }
}

impl DataFootprint {
    const fn add(&mut self, other: Self) {
        self.bytes += other.bytes;
        self.slots += other.slots;
        self.replicas += other.replicas;
    }

    const fn remove(&mut self, other: Self) {
        self.bytes -= other.bytes;
        self.slots -= other.slots;
        self.replicas -= other.replicas;
    }
}

impl<'a> MoveBatch<'a> {
    pub(super) fn new(input: &'a PlanInput<'a>) -> Self {
        let is_copied = |group: &&GroupInfo| {
            !input.view.converged_groups.contains(&group.id)
                && input.group_footprint(group.id).bytes >= LARGE_GROUP_BYTES
                && group.members.iter().all(|&node| input.downtime_s(node).is_none())
        };
        let busy = input.groups().filter(is_copied).flat_map(|it| &it.members).copied();
        Self {
            plan_input: input,
            node_footprints: input.node_footprints(),
            large_copy_targets: busy.collect(),
            changed_groups: BTreeSet::new(),
            groups: Vec::new(),
        }
    }

    /// Ranks how full `node` would be with `group` added. For a group without slots, only the replica count matters.
    pub(super) fn fullness(
        &self,
        node: NodeId,
        group: DataFootprint,
    ) -> (MemoryUtilization, u64, u64) {
        let DataFootprint { bytes, slots, replicas } = self.node_footprints[&node];
        let share = self.plan_input.stats.utilization(node, bytes + group.bytes);
        if group.slots == 0 {
            (MemoryUtilization(0), 0, replicas)
        } else {
            (share, slots, replicas)
        }
    }

    /// Picks the node in `targets` with enough memory and the fewest group members in its zone, then the emptiest.
    pub(super) fn pick_target_node(
        &self,
        group: GroupId,
        members: &[NodeId],
        from: NodeId,
        targets: &[NodeId],
    ) -> Option<NodeId> {
        let (input, footprint) = (self.plan_input, self.plan_input.group_footprint(group));
        let has_room = |node: &NodeId| {
            footprint.bytes == 0
                || input.stats.fits(*node, self.node_footprints[node].bytes + footprint.bytes)
        };
        let free = targets.iter().copied().filter(|node| !members.contains(node)).filter(has_room);
        free.min_by_key(|&to| {
            (input.policy.in_zone(members, to, from), self.fullness(to, footprint))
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
        let footprint = self.plan_input.group_footprint(group);
        if footprint.bytes >= LARGE_GROUP_BYTES && !self.large_copy_targets.insert(to) {
            return false;
        }
        if members.contains(&from) {
            self.node_footprints.entry(from).or_default().remove(footprint);
        }
        self.node_footprints.entry(to).or_default().add(footprint);
        *members = with_member_replaced(members, from, to);
        if !self.changed_groups.insert(group) {
            self.groups.retain(|(known, _)| *known != group);
        }
        self.groups.push((group, members.clone()));
        true
    }

    /// Describes the new replicas, such as `g1 on n5, g4 on n2`.
    pub(super) fn describe(&self) -> String {
        let place = |(group, members): &(GroupId, Vec<NodeId>)| {
            let old = self.plan_input.map.group(*group).map_or(&[][..], |it| &it.members);
            format!("{group} on {}", join(members.iter().filter(|it| !old.contains(it))))
        };
        join_truncated(self.groups.iter().map(place), ", ")
    }
}
