//! All that planning knows, and the questions that its parts share.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use sunstar_base::{GroupId, Micros, NodeId, WallTime};

use super::report::{GroupUsage, NodeState, Part};
use crate::{Action, Change, GroupInfo, META, Master, Policy, Reason, ShardMap};

/// No step is undone within twice the time after which a node is replaced, or within so many seconds.
const HOLD_MAX_S: u64 = 600;

/// Nodes are filled to this share of their memory at most.
const FULL_PERCENT: u64 = 90;

/// A node receives only one group of so many bytes at a time.
const LARGE: u64 = 4 << 20;

/// Items that a sentence names.
const NAMED_MAX: usize = 6;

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
    pub(super) master: &'a Master,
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
    /// The groups that have the members which the map names.
    pub(super) settled: &'a BTreeSet<GroupId>,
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
    pub(super) held: BTreeMap<NodeId, Weight>,
    /// Nodes that are receiving a large group.
    busy: BTreeSet<NodeId>,
    pub(super) groups: Vec<(GroupId, Vec<NodeId>)>,
}

impl<'a> Situation<'a> {
    /// Group 0 and those that may own slots.
    pub(super) fn groups(&self) -> impl Iterator<Item = &'a GroupInfo> + use<'a> {
        self.map.all_groups().filter(|group| group.id.lane() == 0)
    }

    pub(super) fn down_s(&self, node: NodeId) -> Option<u64> {
        if let Health::Down(seconds) = self.health[&node] { Some(seconds) } else { None }
    }

    pub(super) fn holds_any(&self, node: NodeId) -> bool {
        self.groups().any(|group| group.members.contains(&node))
    }

    /// The nodes that may be given a replica now.
    pub(super) fn takers(&self) -> Vec<NodeId> {
        let is_there =
            |node: &NodeId| self.down_s(*node).is_none() && !self.policy.away.contains(node);
        self.policy.hosts(self.map).into_iter().filter(is_there).collect()
    }

    pub(super) fn weight(&self, group: GroupId) -> Weight {
        Weight {
            bytes: self.usage.get(&group).map_or(0, |usage| usage.bytes()),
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

    /// Whether a node may hold so many bytes. One that does not report is presumed to.
    pub(super) fn fits(&self, node: NodeId, bytes: u64) -> bool {
        !matches!(self.health[&node], Health::Up(_, state) if bytes > state.memory / 100 * FULL_PERCENT)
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
        let changes = self.master.history().rev().take_while(move |change| change.at > since);
        changes.filter(|change| matches!(change.reason, Reason::Step(_)))
    }

    /// Those groups as they were before such steps.
    pub(super) fn formerly(&self, group: GroupId) -> impl Iterator<Item = &'a GroupInfo> + use<'a> {
        let former = self.recent().flat_map(|change| change.groups.old.iter().chain(&change.meta));
        former.filter(move |info| info.id == group)
    }

    /// The parts of a group that may go to another: none that has just come from there.
    pub(super) fn movable(&self, from: GroupId, to: Option<GroupId>) -> Vec<Part> {
        let ranges = self.recent().flat_map(|change| &change.ranges);
        let given: Vec<_> = ranges.filter(|range| Some(range.2) == to).collect();
        let is_free =
            |Part { run, .. }: &&Part| given.iter().all(|it| it.1 < run.0 || run.1 < it.0);
        self.usage
            .get(&from)
            .into_iter()
            .flat_map(|it| &it.parts)
            .filter(is_free)
            .copied()
            .collect()
    }

    /// Whether the cluster may change a group's slots.
    pub(super) fn may_shift(&self, group: GroupId) -> bool {
        !self.policy.is_fixed(group)
            && !self.map.leaving.contains(&group)
            && !self.map.has_lanes(group)
            && self.map.layout != crate::Layout::Pinned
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

    /// As far as it matters to a group of this weight: an idle one goes where few replicas are.
    pub(super) const fn felt_by(self, group: Self) -> Self {
        if group.slots == 0 { Self { bytes: 0, slots: 0, ..self } } else { self }
    }
}

impl<'a> Batch<'a> {
    pub(super) fn new(situation: &'a Situation<'a>) -> Self {
        let is_copied = |group: &&GroupInfo| {
            !situation.settled.contains(&group.id)
                && situation.weight(group.id).bytes >= LARGE
                && group.members.iter().all(|&node| situation.down_s(node).is_none())
        };
        let busy = situation.groups().filter(is_copied).flat_map(|it| &it.members).copied();
        Self { situation, held: situation.held(), busy: busy.collect(), groups: Vec::new() }
    }

    /// Of the `takers` with room, one in the zone that has fewest other members; of those, the one that holds least.
    pub(super) fn taker(
        &self,
        (group, members): (GroupId, &[NodeId]),
        from: NodeId,
        takers: &[NodeId],
    ) -> Option<NodeId> {
        let (situation, weight) = (self.situation, self.situation.weight(group));
        let has_room = |node: &NodeId| situation.fits(*node, self.held[node].bytes + weight.bytes);
        let free = takers.iter().copied().filter(|node| !members.contains(node)).filter(has_room);
        free.min_by_key(|&to| {
            (situation.policy.crowd(members, to, from), self.held[&to].felt_by(weight))
        })
    }

    /// Has `to` take the place of `from` among `members`, unless it is busy. Returns whether it does.
    pub(super) fn replace(
        &mut self,
        (group, members): (GroupId, &mut Vec<NodeId>),
        from: NodeId,
        to: NodeId,
    ) -> bool {
        let weight = self.situation.weight(group);
        if weight.bytes >= LARGE && !self.busy.insert(to) {
            return false;
        }
        self.held.entry(from).or_default().remove(weight);
        self.held.entry(to).or_default().add(weight);
        *members = replaced(members, from, to);
        self.groups.retain(|(known, _)| *known != group);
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

/// Ascending.
pub(super) fn replaced(members: &[NodeId], from: NodeId, to: NodeId) -> Vec<NodeId> {
    let mut members: Vec<_> =
        members.iter().copied().filter(|&it| it != from).chain([to]).collect();
    members.sort_unstable();
    members
}

/// `n1,n2`.
pub(super) fn named(items: impl IntoIterator<Item = impl Display>) -> String {
    listed(items.into_iter().map(|item| item.to_string()), ",")
}

fn listed(items: impl Iterator<Item = String>, separator: &str) -> String {
    let items: Vec<_> = items.collect();
    let first = items[..items.len().min(NAMED_MAX)].join(separator);
    match items.len().saturating_sub(NAMED_MAX) {
        0 => first,
        others => format!("{first} and {others} more"),
    }
}

/// Bytes for people: `0.3 MiB`.
pub fn mebibytes(bytes: u64) -> String {
    let tenths = bytes.saturating_mul(10).div_ceil(1 << 20);
    format!("{}.{} MiB", tenths / 10, tenths % 10)
}
