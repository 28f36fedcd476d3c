//! Evens things out with few moves, and the same moves on every replica.
//!
//! - **Slots over groups**: counts differ by one at most. Which groups get the one more is free, so those
//!   that have most already do: no choice moves fewer slots.
//! - **Replicas over zones**: a replica moves while another zone has fewer of its group.
//! - **Replicas over nodes**: as even as that allows, no group twice on a node. Without zones, while the fullest node
//!   has two more than the emptiest, some group is on the one and not on the other: one replica of it moves.
//! - **Leaders over nodes**: only who leads changes, among members, as even as those allow. The surplus of a
//!   node may have to pass through others, which lead as many afterwards as before.
//! - **Leaders over cores**: a group's core is its number modulo the node's cores, of which a map knows nothing. So
//!   of nodes that lead as many, a new group is to be led where few others would share its core, however many
//!   cores there are. Were they taken in turn, every second of two nodes' groups would fall on the same cores.
//! - **Lanes** go with their group, each led by another node unless an operator has chosen otherwise.
//!
//! Nothing is drawn by chance and nothing depends on the order of arrival: ties go to the lower id.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::{GroupId, NodeId};

use super::{GroupInfo, Policy};

/// Leaders are spread over the cores of nodes with up to so many; with more it is nearly even, too.
const CORES_CONSIDERED: u32 = 8;

/// Gives each item to one of `holders`, which are ascending and not empty, so that their counts differ by
/// one at most. Items whose holder is not listed all move; of the others, as few as possible, those at the end
/// of a holder's first.
///
/// # Panics
/// If there is no holder: a bug of the caller's.
pub(super) fn even_out<T: Copy + Ord>(owners: &mut [T], holders: &[T]) {
    assert!(!holders.is_empty(), "{} items, and nobody to hold them", owners.len());
    let mut missing = targets(owners, holders);
    let mut given_up = Vec::new();
    for (position, owner) in owners.iter().enumerate() {
        match missing.get_mut(owner) {
            // Kept, as long as there is room for it.
            Some(rest) if *rest > 0 => *rest -= 1,
            _ => given_up.push(position),
        }
    }
    let mut given_up = given_up.into_iter();
    for (holder, rest) in missing {
        for position in given_up.by_ref().take(rest) {
            owners[position] = holder;
        }
    }
    assert!(given_up.next().is_none(), "the targets add up to the number of items");
}

/// How many items each holder is to have.
fn targets<T: Copy + Ord>(owners: &[T], holders: &[T]) -> BTreeMap<T, usize> {
    let mut counts: BTreeMap<T, usize> = holders.iter().map(|&holder| (holder, 0)).collect();
    for owner in owners {
        if let Some(count) = counts.get_mut(owner) {
            *count += 1;
        }
    }
    let mut by_count: Vec<(T, usize)> = counts.into_iter().collect();
    by_count.sort_by_key(|&(holder, count)| (Reverse(count), holder));
    let (each, rest) = (owners.len() / holders.len(), owners.len() % holders.len());
    let target =
        |(place, (holder, _)): (usize, (T, usize))| (holder, each + usize::from(place < rest));
    by_count.into_iter().enumerate().map(target).collect()
}

/// Has `nodes`, ascending, hold the policy's number of replicas of each of `groups`, or one on each if there are fewer
/// nodes. What is elsewhere goes, what is missing is added where there is least, and then so many move that zones and
/// nodes are even. Who is to lead may be no member any more: `spread_leaders` follows.
///
/// `slots`: of the groups that own some, in a cluster that balances by bytes. Counts must not undo that, so such a group
/// moves only to a node that had nothing, and that then has fewer slots than the giver had.
pub(super) fn spread_replicas(
    groups: &mut [GroupInfo],
    nodes: &[NodeId],
    policy: &Policy,
    slots: &BTreeMap<GroupId, u16>,
) {
    let mut counts = Counts::of(groups, nodes);
    let newcomers: Vec<_> = counts.0.iter().filter(|it| *it.1 == 0).map(|it| *it.0).collect();
    let may_move = |groups: &[GroupInfo], at: usize, from: NodeId, to: NodeId| {
        let held = |node: NodeId| {
            let own = groups.iter().filter(|it| it.members.contains(&node));
            own.filter_map(|it| slots.get(&it.id)).sum::<u16>()
        };
        let gains = |own: &u16| newcomers.contains(&to) && held(to) + own < held(from);
        policy.may_replace(&groups[at].members, from, to)
            && slots.get(&groups[at].id).is_none_or(gains)
    };
    for group in groups.iter_mut() {
        counts.complete(group, policy);
    }
    while let Some((at, from, to)) = counts.widest_gap(groups, policy, may_move) {
        counts.replace(&mut groups[at], from, to);
    }
}

/// How many replicas each node has that may hold some.
struct Counts(BTreeMap<NodeId, usize>);

impl Counts {
    fn of(groups: &[GroupInfo], nodes: &[NodeId]) -> Self {
        let mut counts: BTreeMap<NodeId, usize> = nodes.iter().map(|&node| (node, 0)).collect();
        for member in groups.iter().flat_map(|group| &group.members) {
            if let Some(count) = counts.get_mut(member) {
                *count += 1;
            }
        }
        Self(counts)
    }

    /// Gives a group the members that it lacks, and parts those that share a zone.
    fn complete(&mut self, group: &mut GroupInfo, policy: &Policy) {
        group.members.retain(|member| self.0.contains_key(member));
        while group.members.len() < policy.replicas.into()
            && let Some((_, node)) = self.best_for(group, NodeId(0), policy)
        {
            self.replace(group, NodeId(0), node);
        }
        while !policy.is_fixed(group.id)
            && let Some((crowd @ 1.., from)) = self.worst_of(group, policy)
            && let Some((_, to)) = self.best_for(group, from, policy).filter(|it| it.0 < crowd)
        {
            self.replace(group, from, to);
        }
    }

    /// The node that is to take the place of `from`, and how many other members its zone has.
    fn best_for(
        &self,
        group: &GroupInfo,
        from: NodeId,
        policy: &Policy,
    ) -> Option<(usize, NodeId)> {
        let free = self.0.iter().filter(|(node, _)| !group.members.contains(node));
        let costs = free.map(|(&node, &count)| {
            (policy.crowd(&group.members, node, from), policy.away.contains(&node), count, node)
        });
        costs.min().map(|(crowd, .., node)| (crowd, node))
    }

    /// The member that is to go first, and how many others its zone has.
    fn worst_of(&self, group: &GroupInfo, policy: &Policy) -> Option<(usize, NodeId)> {
        let costs = group.members.iter().map(|&node| {
            let follows = node != group.preferred_leader;
            (policy.crowd(&group.members, node, node), follows, self.0.get(&node), node)
        });
        costs.max().map(|(crowd, .., node)| (crowd, node))
    }

    /// `NodeId(0)` stands for nobody.
    fn replace(&mut self, group: &mut GroupInfo, from: NodeId, to: NodeId) {
        group.members.push(to);
        group.members.retain(|&member| member != from && member != NodeId(0));
        group.members.sort_unstable();
        self.0.entry(to).and_modify(|count| *count += 1);
        self.0.entry(from).and_modify(|count| *count = count.saturating_sub(1));
    }

    /// The fullest node that can give a replica to one with two fewer, the emptiest such one, and the first such group.
    fn widest_gap(
        &self,
        groups: &[GroupInfo],
        policy: &Policy,
        may_move: impl Fn(&[GroupInfo], usize, NodeId, NodeId) -> bool,
    ) -> Option<(usize, NodeId, NodeId)> {
        let present = self.0.iter().filter(|(node, _)| !policy.away.contains(node));
        let mut emptiest: Vec<_> = present.map(|(&node, &count)| (count, node)).collect();
        emptiest.sort_unstable();
        let mut fullest = emptiest.clone();
        fullest.sort_unstable_by_key(|&(count, node)| (Reverse(count), node));
        fullest.into_iter().find_map(|(most, from)| {
            let is_there = |it: &GroupInfo| it.members.contains(&from) && !policy.is_fixed(it.id);
            let mut takers = emptiest.iter().take_while(|(count, _)| count + 1 < most).peekable();
            takers.peek()?;
            let there: Vec<_> = (0..groups.len()).filter(|&at| is_there(&groups[at])).collect();
            takers.find_map(|&(_, to)| {
                let at = there.iter().find(|&&at| may_move(groups, at, from, to))?;
                Some((*at, from, to))
            })
        })
    }
}

/// Takes from each group the members that are more than the policy wants.
pub(super) fn trim(groups: &mut [GroupInfo], policy: &Policy) {
    let members: Vec<_> = groups.iter().flat_map(|group| group.members.iter().copied()).collect();
    let mut counts = Counts::of(groups, &members);
    for group in groups.iter_mut().filter(|group| !policy.pinned.contains(&group.id)) {
        while group.members.len() > policy.replicas.into()
            && let Some((_, node)) = counts.worst_of(group, policy)
        {
            counts.replace(group, node, NodeId(0));
        }
    }
}

/// Has `nodes` hold the replicas of the meta group. Who holds one goes on doing so unless it is not among `nodes` or
/// shares its zone; who is to lead, too. Else those come who hold or lead least of the other `groups`.
pub(super) fn keep_meta(
    meta: &mut GroupInfo,
    groups: &[GroupInfo],
    nodes: &[NodeId],
    policy: &Policy,
) {
    Counts::of(groups, nodes).complete(meta, policy);
    let candidates = candidates(meta, policy);
    if !candidates.contains(&meta.preferred_leader) {
        let leads =
            |node: NodeId| groups.iter().filter(|group| group.preferred_leader == node).count();
        let fewest = candidates.into_iter().min_by_key(|&node| (leads(node), Reverse(node)));
        meta.preferred_leader = fewest.expect("a cluster has a node that may hold replicas");
    }
}

/// The members among which a group's leader is chosen.
fn candidates(group: &GroupInfo, policy: &Policy) -> Vec<NodeId> {
    let leader = group.preferred_leader;
    let is_kept = policy.pinned.contains(&group.id) && group.members.contains(&leader);
    if is_kept { vec![leader] } else { policy.may_lead(&group.members) }
}

/// Chooses who is to lead among each group's members, so that the numbers of groups led are as even as members
/// allow: the sum of their squares is the least there is. Of such choices it takes one with the fewest
/// changes of a leader. Who was to lead and is no member any more does not count.
pub(super) fn spread_leaders(groups: &mut [GroupInfo], policy: &Policy) {
    let mut leaders = Leaders::of(groups, policy);
    for group in 0..groups.len() {
        leaders.add(group);
    }
    for (group, &leader) in groups.iter_mut().zip(&leaders.chosen) {
        group.preferred_leader = leaders.nodes[leader];
    }
}

/// Changes only the leaders that cannot stay: to the member that leads the fewest `slots`, and then groups.
pub(super) fn fill_leaders(
    groups: &mut [GroupInfo],
    slots: &BTreeMap<GroupId, u16>,
    policy: &Policy,
) {
    let mut led = BTreeMap::<NodeId, (usize, usize)>::new();
    let has_one = |it: &GroupInfo| {
        let is_chosen =
            policy.handled.contains(&it.id) && it.members.contains(&it.preferred_leader);
        is_chosen || candidates(it, policy).contains(&it.preferred_leader)
    };
    let (kept, others): (Vec<_>, Vec<_>) = groups.iter_mut().partition(|it| has_one(it));
    for group in kept.into_iter().chain(others) {
        let owned = slots.get(&group.id).map_or(0, |&count| usize::from(count));
        if !has_one(group) {
            let cost = |node: &NodeId| {
                let (slots, groups) = led.get(node).copied().unwrap_or_default();
                (slots * owned.min(1), groups)
            };
            let best = candidates(group, policy).into_iter().min_by_key(cost);
            group.preferred_leader = best.expect("a group has members");
        }
        let sums = led.entry(group.preferred_leader).or_default();
        *sums = (sums.0 + owned, sums.1 + 1);
    }
}

/// Puts each lane on the members of its group, and has it led by the next of them. So all members lead one lane while
/// all is well, if there are as many.
///
/// A lane in `handled` keeps the leader that an operator gave it, and the others avoid that member if they can.
pub(super) fn place_lanes(
    lanes: &mut [GroupInfo],
    groups: &[GroupInfo],
    handled: &BTreeSet<GroupId>,
) {
    let mut chosen = BTreeMap::new();
    for lane in lanes.iter().filter(|lane| handled.contains(&lane.id)) {
        if group_of(lane, groups).members.contains(&lane.preferred_leader) {
            chosen.insert(lane.id, lane.preferred_leader);
        }
    }
    for lane in lanes {
        let group = group_of(lane, groups);
        lane.members.clone_from(&group.members);
        if chosen.contains_key(&lane.id) {
            continue;
        }
        let first = group.members.iter().position(|member| *member == group.preferred_leader);
        let first = first.expect("who is to lead is a member");
        let member = |places: usize| group.members[(first + places) % group.members.len()];
        let siblings = || chosen.iter().filter(|(id, _)| id.base() == group.id);
        let mut free = (1..group.members.len())
            .map(member)
            .filter(|node| siblings().all(|(_, leader)| leader != node));
        let number = lane.id.lane() as usize;
        let served_before = number - 1 - siblings().filter(|(id, _)| **id < lane.id).count();
        lane.preferred_leader = free.nth(served_before).unwrap_or_else(|| member(number));
    }
}

fn group_of<'a>(lane: &GroupInfo, groups: &'a [GroupInfo]) -> &'a GroupInfo {
    let found = groups.binary_search_by_key(&lane.id.base(), |group| group.id);
    &groups[found.expect("a lane goes with its group")]
}

/// Who leads, group after group: the cheapest flow from groups to nodes, by successive shortest paths. What was
/// chosen for those before is the best for them alone, and stays the best with each that is added. (Ahuja,
/// Magnanti, Orlin, "Network Flows", section 9.7.)
struct Leaders {
    /// All members, ascending; below, a node is its place here.
    nodes: Vec<NodeId>,
    groups: Vec<GroupId>,
    /// Of each group.
    members: Vec<Vec<usize>>,
    /// Who was to lead each group, if that is a member still.
    before: Vec<Option<usize>>,
    /// Who is to lead; of those groups only that were added.
    chosen: Vec<usize>,
    /// How many of those each node leads.
    leads: Vec<usize>,
}

impl Leaders {
    fn of(groups: &[GroupInfo], policy: &Policy) -> Self {
        let nodes: BTreeSet<NodeId> =
            groups.iter().flat_map(|group| &group.members).copied().collect();
        let nodes: Vec<NodeId> = nodes.into_iter().collect();
        let place = |node: &NodeId| nodes.binary_search(node).expect("a member of some group");
        let members =
            groups.iter().map(|group| candidates(group, policy).iter().map(place).collect());
        let before = |group: &GroupInfo| {
            let leader = &group.preferred_leader;
            group.members.contains(leader).then(|| place(leader))
        };
        Self {
            groups: groups.iter().map(|group| group.id).collect(),
            members: members.collect(),
            before: groups.iter().map(before).collect(),
            chosen: Vec::with_capacity(groups.len()),
            leads: vec![0; nodes.len()],
            nodes,
        }
    }

    /// One more group is to have a leader: of all nodes that can lead one more, if others hand on what they
    /// lead, one that leads least; of those, the one at which the fewest leaders change; and where the group had no
    /// leader, the one whose cores have room for it.
    fn add(&mut self, group: usize) {
        let (ways, neighbours) = (self.ways_for(group), self.neighbours_of(group));
        let reached = |node: &usize| ways[*node].is_some();
        let nodes = (0..self.nodes.len()).filter(reached);
        let changes = |node: usize| ways[node].map(|way| way.changes);
        let cost = |&node: &usize| (self.leads[node], changes(node), neighbours[node], node);
        let mut node = nodes.min_by_key(cost).expect("a group has members");
        self.leads[node] += 1;
        self.chosen.push(node);
        while let Some(way) = ways[node] {
            let from = std::mem::replace(&mut self.chosen[way.group], node);
            if way.group == group {
                return;
            }
            node = from;
        }
    }

    /// How many groups of each node would share a core with this one, added up over the numbers of cores that a
    /// node may have. Nothing is asked of a group that had a leader.
    fn neighbours_of(&self, group: usize) -> Vec<usize> {
        let mut neighbours = vec![0; self.nodes.len()];
        if self.before[group].is_none() {
            for (other, &leader) in self.chosen.iter().enumerate() {
                let distance = self.groups[other].0.abs_diff(self.groups[group].0);
                let shared = (2..=CORES_CONSIDERED).filter(|cores| distance.is_multiple_of(*cores));
                neighbours[leader] += shared.count();
            }
        }
        neighbours
    }

    /// The cheapest way for each node to come to lead one more, by Bellman and Ford.
    fn ways_for(&self, group: usize) -> Vec<Option<Way>> {
        let mut ways = vec![None; self.nodes.len()];
        for &node in &self.members[group] {
            ways[node] = Some(Way { group, changes: self.change(group, node) });
        }
        let mut is_new = true;
        while is_new {
            is_new = false;
            for (group, &leader) in self.chosen.iter().enumerate() {
                let Some(to_leader) = ways[leader] else { continue };
                let handed_on = to_leader.changes - self.change(group, leader);
                for &node in &self.members[group] {
                    let changes = handed_on + self.change(group, node);
                    if ways[node].is_none_or(|way| changes < way.changes) {
                        ways[node] = Some(Way { group, changes });
                        is_new = true;
                    }
                }
            }
        }
        ways
    }

    /// 1 if `node` would be a new leader of `group`.
    fn change(&self, group: usize, node: usize) -> i64 {
        i64::from(self.before[group].is_some_and(|before| before != node))
    }
}

/// How a node comes to lead one more group.
#[derive(Clone, Copy, Debug)]
struct Way {
    /// Which: the one that is added, or one that its leader hands on because it gets another, and so on.
    group: usize,
    /// By how much this changes the number of groups whose leader changes.
    changes: i64,
}

#[cfg(test)]
mod tests;
