//! All that planning knows, and the questions that its parts share.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::{GroupId, Micros, NodeId, WallTime};

use super::admission::Seat;
use super::check::groups;
use super::report::{GroupUsage, NodeState};
use super::room::{Facts, Share};
use super::split::replaced;
use super::words::{listed, named};
use crate::draft::Draft;
use crate::{Action, Change, Command, GroupInfo, META, Policy, Reason, ShardMap, Step};

/// No step is undone within twice the time after which a node is replaced, or within so many seconds.
const HOLD_MAX_S: u64 = 600;

/// A node receives only one group of so many bytes at a time.
const LARGE: u64 = 4 << 20;

/// How long a step that copies data must have been wanted: three reports.
pub(super) const PATIENCE: Micros = Micros::from_secs(6);

/// How a node is.
#[derive(Clone, Copy, Debug)]
pub(super) enum Health<'a> {
    /// It has reported for so many seconds without a break.
    Up(u64, &'a NodeState),
    /// It does not report, but somebody reaches it.
    Silent,
    /// Nobody has reached it for so many seconds.
    Down(u64),
}

/// The cluster at one moment.
pub(super) struct Situation<'a> {
    pub(super) seat: Seat<'a>,
    /// The latest, or one that planned steps lead to.
    pub(super) map: &'a ShardMap,
    pub(super) policy: &'a Policy,
    /// By the clock of the shard master's log.
    pub(super) now: WallTime,
    /// For so many seconds this leader has had reports.
    pub(super) watched_s: u64,
    /// Of every node of the map.
    pub(super) health: BTreeMap<NodeId, Health<'a>>,
    /// The nodes that call with a new data directory.
    pub(super) refused: BTreeSet<NodeId>,
    /// Of the groups whose leaders report.
    pub(super) usage: BTreeMap<GroupId, &'a GroupUsage>,
    pub(super) facts: &'a Facts,
    /// What a replica of each group takes.
    pub(super) sizes: BTreeMap<GroupId, u64>,
    /// How many each group owns that has any.
    pub(super) slots: BTreeMap<GroupId, u16>,
}

/// A step that could be taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Proposal {
    pub(super) why: String,
    pub(super) action: Action,
    /// So long it must have been wanted: a passing state is no reason to copy.
    pub(super) patience: Micros,
}

impl Proposal {
    /// As it is logged, having been planned on `map`.
    pub(super) fn command(&self, map: &ShardMap) -> Command {
        Command::Take(Step { epoch: map.epoch, why: self.why.clone(), action: self.action.clone() })
    }
}

/// What a node holds, or a group weighs. Where bytes are equal, as in a new cluster, slots decide, and then replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Weight {
    pub(super) bytes: u64,
    slots: u64,
    replicas: u64,
}

/// Replicas that move in one step, and what the nodes hold afterwards.
pub(super) struct Batch<'a> {
    situation: &'a Situation<'a>,
    held: BTreeMap<NodeId, Weight>,
    /// Nodes that are receiving a large group.
    busy: BTreeSet<NodeId>,
    /// The IDs in `groups`.
    changed: BTreeSet<GroupId>,
    pub(super) groups: Vec<(GroupId, Vec<NodeId>)>,
}

impl<'a> Situation<'a> {
    /// This situation as it would be under the map of `draft`.
    pub(super) fn under<'b>(&self, draft: &'b Draft) -> Situation<'b>
    where
        'a: 'b,
    {
        let Draft { map, policy, .. } = draft;
        Situation {
            map,
            policy,
            health: self.health.clone(),
            refused: self.refused.clone(),
            usage: self.usage.clone(),
            sizes: self.facts.weights.by_group(map),
            slots: map.slot_counts(),
            ..*self
        }
    }

    /// Group 0 and those that may own slots.
    pub(super) fn groups(&self) -> impl Iterator<Item = &'a GroupInfo> + use<'a> {
        groups(self.map)
    }

    /// Whether all slots are where the map has them, so that each counts for one group.
    pub(super) fn slots_rest(&self) -> bool {
        self.slots
            .keys()
            .all(|group| self.usage.get(group).is_none_or(|it| it.epoch == self.map.epoch))
    }

    /// Whether a majority of a group's members is not down.
    pub(super) fn has_majority(&self, group: &GroupInfo) -> bool {
        let up = group.members.iter().filter(|&&it| self.down_s(it).is_none()).count();
        2 * up > group.members.len()
    }

    pub(super) fn down_s(&self, node: NodeId) -> Option<u64> {
        if let Health::Down(seconds) = self.health[&node] { Some(seconds) } else { None }
    }

    pub(super) fn holds_any(&self, node: NodeId) -> bool {
        self.groups().any(|group| group.members.contains(&node))
    }

    /// The nodes that may be given a replica now.
    pub(super) fn takers(&self) -> Vec<NodeId> {
        self.facts.takers(self.map, self.policy)
    }

    pub(super) fn weight(&self, group: GroupId) -> Weight {
        Weight {
            bytes: self.sizes.get(&group).copied().unwrap_or(0),
            slots: self.slots.get(&group).copied().unwrap_or(0).into(),
            replicas: (group != META).into(),
        }
    }

    pub(super) fn held(&self) -> BTreeMap<NodeId, Weight> {
        let mut held: BTreeMap<_, _> =
            self.health.keys().map(|&it| (it, Weight::default())).collect();
        for group in self.groups() {
            let weight = self.weight(group.id);
            for node in &group.members {
                held.entry(*node).or_default().add(weight);
            }
        }
        held
    }

    /// The node that uses the largest share of its memory, of those that may be given a replica.
    pub(super) fn fullest(&self) -> Option<(Share, NodeId)> {
        let held = self.held();
        self.takers()
            .into_iter()
            .map(|node| (self.facts.share(node, held[&node].bytes), node))
            .max()
    }

    /// For how many seconds no step is undone.
    pub(super) fn hold_s(&self) -> u64 {
        match self.policy.replace_after_s {
            0 => HOLD_MAX_S,
            seconds => (2 * u64::from(seconds)).min(HOLD_MAX_S),
        }
    }

    /// The cluster's own steps that are not to be undone yet, newest first. The history has them, so a new leader does.
    pub(super) fn recent(&self) -> impl Iterator<Item = &'a Change> + use<'a> {
        let since = WallTime(self.now.0.saturating_sub(1_000_000 * self.hold_s()));
        let changes = self.seat.master.history().rev().take_while(move |change| change.at > since);
        changes.filter(|change| matches!(change.reason, Reason::Step(_)))
    }

    /// Those groups as they were before such steps.
    pub(super) fn formerly(&self, group: GroupId) -> impl Iterator<Item = &'a GroupInfo> + use<'a> {
        let former = self.recent().flat_map(|change| change.groups.old.iter().chain(&change.meta));
        former.filter(move |info| info.id == group)
    }

    /// The runs of slots that have just left a group, and so may not go there.
    pub(super) fn just_given_by(&self, group: Option<GroupId>) -> Vec<(u16, u16)> {
        let ranges = self.recent().flat_map(|change| &change.ranges);
        ranges.filter(|range| Some(range.2) == group).map(|range| (range.0, range.1)).collect()
    }
}

impl Weight {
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

impl<'a> Batch<'a> {
    pub(super) fn new(situation: &'a Situation<'a>) -> Self {
        let is_copied = |group: &&GroupInfo| {
            !situation.seat.settled.contains(&group.id)
                && situation.weight(group.id).bytes >= LARGE
                && group.members.iter().all(|&node| situation.down_s(node).is_none())
        };
        let busy = situation.groups().filter(is_copied).flat_map(|it| &it.members).copied();
        Self {
            situation,
            held: situation.held(),
            busy: busy.collect(),
            changed: BTreeSet::new(),
            groups: Vec::new(),
        }
    }

    /// How full a node would be with a group of this weight. An idle one goes where few replicas are.
    pub(super) fn fullness(&self, node: NodeId, group: Weight) -> (Share, u64, u64) {
        let Weight { bytes, slots, replicas } = self.held[&node];
        let share = self.situation.facts.share(node, bytes + group.bytes);
        if group.slots == 0 { (Share(0), 0, replicas) } else { (share, slots, replicas) }
    }

    /// The least full of the `takers` that have room and share their zone with the fewest other members.
    pub(super) fn taker(
        &self,
        group: GroupId,
        members: &[NodeId],
        from: NodeId,
        takers: &[NodeId],
    ) -> Option<NodeId> {
        let (situation, weight) = (self.situation, self.situation.weight(group));
        let has_room = |node: &NodeId| {
            weight.bytes == 0 || situation.facts.fits(*node, self.held[node].bytes + weight.bytes)
        };
        let free = takers.iter().copied().filter(|node| !members.contains(node)).filter(has_room);
        free.min_by_key(|&to| {
            (situation.policy.crowd(members, to, from), self.fullness(to, weight))
        })
    }

    /// Has `to` take the place of `from`, which need be none of `members`, unless it is busy. Returns whether it does.
    pub(super) fn replace(
        &mut self,
        group: GroupId,
        members: &mut Vec<NodeId>,
        from: NodeId,
        to: NodeId,
    ) -> bool {
        let weight = self.situation.weight(group);
        if weight.bytes >= LARGE && !self.busy.insert(to) {
            return false;
        }
        if members.contains(&from) {
            self.held.entry(from).or_default().remove(weight);
        }
        self.held.entry(to).or_default().add(weight);
        *members = replaced(members, from, to);
        if !self.changed.insert(group) {
            self.groups.retain(|(known, _)| *known != group);
        }
        self.groups.push((group, members.clone()));
        true
    }

    /// `g1 on n5, g4 on n2`: who gets what.
    pub(super) fn text(&self) -> String {
        let place = |(group, members): &(GroupId, Vec<NodeId>)| {
            let old = self.situation.map.group(*group).map_or(&[][..], |it| &it.members);
            format!("{group} on {}", named(members.iter().filter(|it| !old.contains(it))))
        };
        listed(self.groups.iter().map(place), ", ")
    }
}
