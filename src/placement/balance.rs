//! Balances slots, replicas and leaders deterministically and with few moves.
//!
//! - **Slots over groups**: counts differ by at most one. The largest groups get the remainder, which minimizes moves.
//! - **Replicas over zones**: a replica moves while another zone has fewer replicas of its group.
//! - **Replicas over nodes**: as even as zones allow, with no group twice on a node. Without zones, while the fullest
//!   node has two more than the emptiest, some group is only on the former, and that replica moves.
//! - **Leaders over nodes**: as even as memberships allow. A node's surplus may have to pass through other nodes, whose
//!   own counts stay the same.
//! - **Leaders over cores**: a group's core is its ID modulo the node's core count, which the map does not know. Among
//!   equally loaded nodes, a new group is therefore led where few others would share its core, for any core count. With
//!   round-robin over two nodes, each node would use only every second core.
//! - **Lanes** share their group's members. Each is led by a different node unless an operator chose otherwise.
//!
//! Nothing is random or depends on the order of arrival: ties go to the lower ID.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use sunstar_base::collections::{ColdSort, VecMap};
use sunstar_base::{GroupId, NodeId};

use super::{GroupInfo, Policy};

/// The largest core count for which leader placement is optimized. With more cores it is still nearly even.
const LEADER_BALANCE_CORES_MAX: u32 = 8;

/// Assigns each item to one of the ascending `holders`, so that their counts differ by at most one. Items of unlisted
/// holders all move. As few other items as possible move, starting with each holder's last.
///
/// # Panics
/// If `holders` is empty.
pub(super) fn assign_evenly<T: Copy + Ord>(owners: &mut [T], holders: &[T]) {
    assert!(!holders.is_empty(), "{} items, and nobody to hold them", owners.len());
    let mut missing = even_share_counts(owners, holders);
    let mut given_up = Vec::new();
    for (position, owner) in owners.iter().enumerate() {
        match missing.get_mut(owner) {
            // An item keeps its current holder until that holder has its even share; the remaining items are reassigned.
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

/// Returns how many items each of `holders` should have in an even split. `owners` has each item's current holder.
fn even_share_counts<T: Copy + Ord>(owners: &[T], holders: &[T]) -> VecMap<T, usize> {
    let mut counts: VecMap<T, usize> = holders.iter().map(|&holder| (holder, 0)).collect();
    for owner in owners {
        if let Some(count) = counts.get_mut(owner) {
            *count += 1;
        }
    }
    let mut by_count: Vec<(T, usize)> = counts.into_iter().collect();
    by_count.cold_sort_by_key(|&(holder, count)| (Reverse(count), holder));
    let (each, rest) = (owners.len() / holders.len(), owners.len() % holders.len());
    let target =
        |(place, (holder, _)): (usize, (T, usize))| (holder, each + usize::from(place < rest));
    by_count.into_iter().enumerate().map(target).collect()
}

/// Places the policy's number of replicas of each group on the ascending `nodes`, at most one per node. Removes
/// replicas from other nodes, adds missing ones to the emptiest nodes, and then balances zones and nodes. A preferred
/// leader may lose its replica, so call `spread_leaders` afterwards.
///
/// `slots` has the slot count of each owning group if the cluster balances by bytes. To preserve that balance, an
/// owning group moves only to a node that was empty and ends up with fewer slots than the source node had.
pub(super) fn spread_replicas(
    groups: &mut [GroupInfo],
    nodes: &[NodeId],
    policy: &Policy,
    slots: &VecMap<GroupId, u16>,
) {
    let mut counts = ReplicaCounts::new(groups, nodes);
    let newcomers: Vec<_> = counts.0.iter().filter(|it| *it.1 == 0).map(|it| *it.0).collect();
    let may_move = |groups: &[GroupInfo], at: usize, from: NodeId, to: NodeId| {
        let held = |node: NodeId| {
            let own = groups.iter().filter(|it| it.members.contains(&node));
            own.filter_map(|it| slots.get(&it.id)).sum::<u16>()
        };
        let gains = |own: &u16| newcomers.contains(&to) && held(to) + own < held(from);
        policy.swap_keeps_zones(&groups[at].members, from, to)
            && slots.get(&groups[at].id).is_none_or(gains)
    };
    for group in groups.iter_mut() {
        counts.fill_members(group, policy);
    }
    while let Some((at, from, to)) = counts.next_move(groups, policy, may_move) {
        counts.replace_member(&mut groups[at], from, to);
    }
}

/// The number of replicas on each eligible node.
struct ReplicaCounts(VecMap<NodeId, usize>);

impl ReplicaCounts {
    fn new(groups: &[GroupInfo], nodes: &[NodeId]) -> Self {
        let mut counts: VecMap<NodeId, usize> = nodes.iter().map(|&node| (node, 0)).collect();
        for member in groups.iter().flat_map(|group| &group.members) {
            if let Some(count) = counts.get_mut(member) {
                *count += 1;
            }
        }
        Self(counts)
    }

    /// Adds a group's missing members, and separates members that share a zone.
    fn fill_members(&mut self, group: &mut GroupInfo, policy: &Policy) {
        group.members.retain(|member| self.0.contains_key(member));
        while group.members.len() < policy.replicas.into()
            && let Some((_, node)) = self.best_replacement(group, NodeId(0), policy)
        {
            self.replace_member(group, NodeId(0), node);
        }
        while !policy.is_balancing_exempt(group.id)
            && let Some((zone_peers @ 1.., from)) = self.member_to_remove(group, policy)
            && let Some((_, to)) =
                self.best_replacement(group, from, policy).filter(|it| it.0 < zone_peers)
        {
            self.replace_member(group, from, to);
        }
    }

    /// Returns the best node to replace `from`, with the number of other members in its zone.
    fn best_replacement(
        &self,
        group: &GroupInfo,
        from: NodeId,
        policy: &Policy,
    ) -> Option<(usize, NodeId)> {
        let free = self.0.iter().filter(|(node, _)| !group.members.contains(node));
        let costs = free.map(|(&node, &count)| {
            (policy.in_zone(&group.members, node, from), policy.away.contains(&node), count, node)
        });
        costs.min().map(|(zone_peers, .., node)| (zone_peers, node))
    }

    /// Returns the member to remove first, with the number of other members in its zone.
    fn member_to_remove(&self, group: &GroupInfo, policy: &Policy) -> Option<(usize, NodeId)> {
        let costs = group.members.iter().map(|&node| {
            let follows = node != group.preferred_leader;
            (policy.in_zone(&group.members, node, node), follows, self.0.get(&node), node)
        });
        costs.max().map(|(zone_peers, .., node)| (zone_peers, node))
    }

    /// Replaces member `from` with `to`. Pass `NodeId(0)` for either to only add or only remove.
    fn replace_member(&mut self, group: &mut GroupInfo, from: NodeId, to: NodeId) {
        group.members.push(to);
        group.members.retain(|&member| member != from && member != NodeId(0));
        group.members.cold_sort();
        self.0.entry(to).and_modify(|count| *count += 1);
        self.0.entry(from).and_modify(|count| *count = count.saturating_sub(1));
    }

    /// Finds a replica to move from the fullest possible node to the emptiest possible one that has at least two fewer.
    fn next_move(
        &self,
        groups: &[GroupInfo],
        policy: &Policy,
        may_move: impl Fn(&[GroupInfo], usize, NodeId, NodeId) -> bool,
    ) -> Option<(usize, NodeId, NodeId)> {
        let present = self.0.iter().filter(|(node, _)| !policy.away.contains(node));
        let mut emptiest: Vec<_> = present.map(|(&node, &count)| (count, node)).collect();
        emptiest.cold_sort();
        let mut fullest = emptiest.clone();
        fullest.cold_sort_by_key(|&(count, node)| (Reverse(count), node));
        fullest.into_iter().find_map(|(most, from)| {
            let is_movable =
                |it: &GroupInfo| it.members.contains(&from) && !policy.is_balancing_exempt(it.id);
            let mut targets = emptiest.iter().take_while(|(count, _)| count + 1 < most).peekable();
            targets.peek()?;
            let movable: Vec<_> = (0..groups.len()).filter(|&at| is_movable(&groups[at])).collect();
            targets.find_map(|&(_, to)| {
                let at = movable.iter().find(|&&at| may_move(groups, at, from, to))?;
                Some((*at, from, to))
            })
        })
    }
}

/// Removes the members beyond the policy's replica count from each unpinned group.
pub(super) fn remove_excess_replicas(groups: &mut [GroupInfo], policy: &Policy) {
    let members: Vec<_> = groups.iter().flat_map(|group| group.members.iter().copied()).collect();
    let mut counts = ReplicaCounts::new(groups, &members);
    for group in groups.iter_mut().filter(|group| !policy.pinned.contains(&group.id)) {
        while group.members.len() > policy.replicas.into()
            && let Some((_, node)) = counts.member_to_remove(group, policy)
        {
            counts.replace_member(group, node, NodeId(0));
        }
    }
}

/// Places the meta group on `nodes`. Its members and leader stay unless they are not in `nodes` or share a zone.
/// Replacements are the nodes that hold or lead the fewest of the other `groups`.
pub(super) fn place_meta_group(
    meta: &mut GroupInfo,
    groups: &[GroupInfo],
    nodes: &[NodeId],
    policy: &Policy,
) {
    ReplicaCounts::new(groups, nodes).fill_members(meta, policy);
    let candidates = leader_candidates(meta, policy);
    if !candidates.contains(&meta.preferred_leader) {
        let leads =
            |node: NodeId| groups.iter().filter(|group| group.preferred_leader == node).count();
        let fewest = candidates.into_iter().min_by_key(|&node| (leads(node), Reverse(node)));
        meta.preferred_leader = fewest.expect("a cluster has a node that may hold replicas");
    }
}

fn leader_candidates(group: &GroupInfo, policy: &Policy) -> Vec<NodeId> {
    let leader = group.preferred_leader;
    let is_kept = policy.pinned.contains(&group.id) && group.members.contains(&leader);
    if is_kept { vec![leader] } else { policy.electable_members(&group.members) }
}

/// Chooses preferred leaders so that the sum of the squared per-node leader counts is minimal, with the fewest leader
/// changes. Replacing a leader that is no longer a member does not count as a change.
pub(super) fn spread_leaders(groups: &mut [GroupInfo], policy: &Policy) {
    let mut leaders = LeaderAssignment::new(groups, policy);
    for group in 0..groups.len() {
        leaders.assign_group_leader(group);
    }
    for (group, &leader) in groups.iter_mut().zip(&leaders.chosen_leaders) {
        group.preferred_leader = leaders.nodes[leader];
    }
}

/// Replaces each ineligible leader with the member that leads the fewest `slots`, then the fewest groups.
pub(super) fn replace_invalid_leaders(
    groups: &mut [GroupInfo],
    slots: &VecMap<GroupId, u16>,
    policy: &Policy,
) {
    let mut led = VecMap::<NodeId, (usize, usize)>::new();
    let has_one = |it: &GroupInfo| {
        let is_chosen =
            policy.handled.contains(&it.id) && it.members.contains(&it.preferred_leader);
        is_chosen || leader_candidates(it, policy).contains(&it.preferred_leader)
    };
    let (kept, others): (Vec<_>, Vec<_>) = groups.iter_mut().partition(|it| has_one(it));
    for group in kept.into_iter().chain(others) {
        let owned = slots.get(&group.id).map_or(0, |&count| usize::from(count));
        if !has_one(group) {
            let cost = |node: &NodeId| {
                let (slots, groups) = led.get(node).copied().unwrap_or_default();
                (slots * owned.min(1), groups)
            };
            let best = leader_candidates(group, policy).into_iter().min_by_key(cost);
            group.preferred_leader = best.expect("a group has members");
        }
        let sums = led.entry(group.preferred_leader).or_default();
        *sums = (sums.0 + owned, sums.1 + 1);
    }
}

/// Gives each extra log (lane) of a multi-leader group that group's members, and picks leaders round-robin.
///
/// A lane in `handled` keeps the leader that an operator chose, and the other lanes avoid that member if they can.
pub(super) fn place_lanes(
    lanes: &mut [GroupInfo],
    groups: &[GroupInfo],
    handled: &BTreeSet<GroupId>,
) {
    let mut chosen = VecMap::new();
    for lane in lanes.iter().filter(|lane| handled.contains(&lane.id)) {
        if group_of_lane(lane, groups).members.contains(&lane.preferred_leader) {
            chosen.insert(lane.id, lane.preferred_leader);
        }
    }
    for lane in lanes {
        let group = group_of_lane(lane, groups);
        lane.members.clone_from(&group.members);
        if chosen.contains_key(&lane.id) {
            continue;
        }
        let first = group.members.iter().position(|member| *member == group.preferred_leader);
        let first = first.expect("who is to lead is a member");
        let member = |places: usize| group.members[(first + places) % group.members.len()];
        let siblings = || chosen.iter().filter(|(id, _)| id.base() == group.id);
        let members = (1..group.members.len()).map(member);
        let mut free = members.filter(|node| siblings().all(|(_, leader)| leader != node));
        let number = lane.id.lane() as usize;
        let served_before = number - 1 - siblings().filter(|(id, _)| **id < lane.id).count();
        lane.preferred_leader = free.nth(served_before).unwrap_or_else(|| member(number));
    }
}

fn group_of_lane<'a>(lane: &GroupInfo, groups: &'a [GroupInfo]) -> &'a GroupInfo {
    let found = groups.binary_search_by_key(&lane.id.base(), |group| group.id);
    &groups[found.expect("a lane goes with its group")]
}

/// Assigns leaders as a minimum-cost flow from groups to nodes, by successive shortest paths. The assignment stays
/// optimal as each group is added (Ahuja, Magnanti, Orlin, "Network Flows", section 9.7).
struct LeaderAssignment {
    /// All members, ascending. The other fields identify a node by its index in this list.
    nodes: Vec<NodeId>,
    groups: Vec<GroupId>,
    /// Each group's leader candidates.
    candidate_nodes_by_group: Vec<Vec<usize>>,
    /// Each group's previous preferred leader, if it is still a member.
    previous_leaders: Vec<Option<usize>>,
    /// The leader chosen for each group processed so far, as an index into `nodes`.
    chosen_leaders: Vec<usize>,
    /// How many groups each node leads, among the groups that have been assigned a leader so far.
    leader_counts: Vec<usize>,
}

impl LeaderAssignment {
    fn new(groups: &[GroupInfo], policy: &Policy) -> Self {
        let nodes: BTreeSet<NodeId> =
            groups.iter().flat_map(|group| &group.members).copied().collect();
        let nodes: Vec<NodeId> = nodes.into_iter().collect();
        let place = |node: &NodeId| nodes.binary_search(node).expect("a member of some group");
        let members =
            groups.iter().map(|group| leader_candidates(group, policy).iter().map(place).collect());
        let before = |group: &GroupInfo| {
            let leader = &group.preferred_leader;
            group.members.contains(leader).then(|| place(leader))
        };
        Self {
            groups: groups.iter().map(|group| group.id).collect(),
            candidate_nodes_by_group: members.collect(),
            previous_leaders: groups.iter().map(before).collect(),
            chosen_leaders: Vec::with_capacity(groups.len()),
            leader_counts: vec![0; nodes.len()],
            nodes,
        }
    }

    /// Picks a leader for `group`, which may change other groups' leaders. Prefers the node that leads the fewest
    /// groups, then the fewest leader changes, then the fewest other leaders on the same CPU core.
    fn assign_group_leader(&mut self, group: usize) {
        let (paths, neighbours) =
            (self.cheapest_augmenting_paths(group), self.same_core_leader_counts(group));
        let reached = |node: &usize| paths[*node].is_some();
        let nodes = (0..self.nodes.len()).filter(reached);
        let changes = |node: usize| paths[node].map(|path| path.leader_changes);
        let cost =
            |&node: &usize| (self.leader_counts[node], changes(node), neighbours[node], node);
        let mut node = nodes.min_by_key(cost).expect("a group has members");
        self.leader_counts[node] += 1;
        self.chosen_leaders.push(node);
        while let Some(path) = paths[node] {
            let from = std::mem::replace(&mut self.chosen_leaders[path.group], node);
            if path.group == group {
                return;
            }
            node = from;
        }
    }

    /// Scores, for each node, how likely `group` is to share a core with the groups that the node leads: one point per
    /// group and possible core count for which they would. Returns zeros if `group` already had a leader.
    fn same_core_leader_counts(&self, group: usize) -> Vec<usize> {
        let mut neighbours = vec![0; self.nodes.len()];
        if self.previous_leaders[group].is_none() {
            for (other, &leader) in self.chosen_leaders.iter().enumerate() {
                let distance = self.groups[other].0.abs_diff(self.groups[group].0);
                let shared =
                    (2..=LEADER_BALANCE_CORES_MAX).filter(|cores| distance.is_multiple_of(*cores));
                neighbours[leader] += shared.count();
            }
        }
        neighbours
    }

    /// Finds each node's cheapest augmenting path for leading one more group (Bellman-Ford).
    fn cheapest_augmenting_paths(&self, group: usize) -> Vec<Option<AugmentingPathEdge>> {
        let mut paths = vec![None; self.nodes.len()];
        for &node in &self.candidate_nodes_by_group[group] {
            let leader_changes = self.leader_change_cost(group, node);
            paths[node] = Some(AugmentingPathEdge { group, leader_changes });
        }
        let mut is_new = true;
        while is_new {
            is_new = false;
            for (group, &leader) in self.chosen_leaders.iter().enumerate() {
                let Some(to_leader) = paths[leader] else { continue };
                let base_changes =
                    to_leader.leader_changes - self.leader_change_cost(group, leader);
                for &node in &self.candidate_nodes_by_group[group] {
                    let leader_changes = base_changes + self.leader_change_cost(group, node);
                    if paths[node].is_none_or(|path| leader_changes < path.leader_changes) {
                        paths[node] = Some(AugmentingPathEdge { group, leader_changes });
                        is_new = true;
                    }
                }
            }
        }
        paths
    }

    /// Returns 1 if choosing `node` would change the leader of `group`, else 0.
    fn leader_change_cost(&self, group: usize, node: usize) -> i64 {
        i64::from(self.previous_leaders[group].is_some_and(|before| before != node))
    }
}

/// The last step in a chain of leader reassignments (an augmenting path) that gives a node one more group to lead.
#[derive(Clone, Copy, Debug)]
struct AugmentingPathEdge {
    /// The group that the node would lead: the one that needs a leader, or one whose leader moves to another group.
    group: usize,
    /// The net number of additional groups whose leader changes if this augmenting path is applied.
    leader_changes: i64,
}

#[cfg(test)]
mod tests;
