use sunstar_base::GroupId;

use super::*;

fn all_assignments(items: usize, holders: &[u8]) -> Vec<Vec<u8>> {
    cartesian_product(&vec![holders.to_vec(); items])
}

fn is_even(owners: &[u8], holders: &[u8]) -> bool {
    let count = |holder: &u8| owners.iter().map(|owner| usize::from(owner == holder)).sum();
    max_minus_min(holders.iter().map(count)) <= 1
}

fn count_moves(before: &[u8], after: &[u8]) -> usize {
    before.iter().zip(after).filter(|(before, after)| before != after).count()
}

/// Compares with brute force, for every assignment of six items to four holders, of which some may be removed.
#[test]
fn assign_evenly_moves_the_fewest_items() {
    for holders in [&[1, 2, 3][..], &[1, 2, 3, 4], &[2, 4], &[3]] {
        let even: Vec<Vec<u8>> =
            all_assignments(6, holders).into_iter().filter(|way| is_even(way, holders)).collect();
        for before in all_assignments(6, &[1, 2, 3, 4]) {
            let mut after = before.clone();
            assign_evenly(&mut after, holders);
            assert!(is_even(&after, holders), "{before:?} to {after:?}");
            let fewest = even.iter().map(|way| count_moves(&before, way)).min().expect("some way");
            let moves = count_moves(&before, &after);
            assert_eq!(moves, fewest, "{before:?} to {after:?} of {holders:?}");
            let mut again = after.clone();
            assign_evenly(&mut again, holders);
            assert_eq!(again, after, "what is even stays");
        }
    }
}

fn group_info(id: u32, members: &[u64], leader: u64) -> GroupInfo {
    let members = members.iter().copied().map(NodeId).collect();
    let founders = Vec::new();
    GroupInfo { founders, ..GroupInfo::new(GroupId(id), members, NodeId(leader), 1) }
}

fn random_groups(random: &mut fastrand::Rng, nodes: u64) -> Vec<GroupInfo> {
    let mut all: Vec<u64> = (1..=nodes).collect();
    let count = random.u32(1..20);
    let one = |id| {
        random.shuffle(&mut all);
        let mut members = all[..all.len().min(3)].to_vec();
        let leader = *random.choice(&members).expect("members");
        members.sort_unstable();
        group_info(id, &members, leader)
    };
    (1..=count).map(one).collect()
}

#[test]
fn a_group_grows_with_the_cluster() {
    let mut groups = [group_info(1, &[1], 1), group_info(2, &[1], 1)];
    spread_replicas(&mut groups, &[1, 2].map(NodeId), &Policy::default(), &VecMap::new());
    assert_eq!(groups, [group_info(1, &[1, 2], 1), group_info(2, &[1, 2], 1)]);
    spread_replicas(&mut groups, &[1, 2, 3, 4].map(NodeId), &Policy::default(), &VecMap::new());
    assert!(groups.iter().all(|group| group.members.len() == 3), "{groups:?}");
}

fn replica_count(groups: &[GroupInfo], node: u64) -> usize {
    groups.iter().filter(|group| group.members.contains(&NodeId(node))).count()
}

fn leader_count(groups: &[GroupInfo], node: u64) -> usize {
    groups.iter().filter(|group| group.preferred_leader == NodeId(node)).count()
}

fn max_minus_min(counts: impl Iterator<Item = usize>) -> usize {
    let counts: Vec<usize> = counts.collect();
    counts.iter().max().expect("some") - counts.iter().min().expect("some")
}

#[test]
fn replicas_are_even_and_no_more_move_than_must() {
    let mut random = fastrand::Rng::with_seed(5);
    for round in 0..2_000 {
        let before = random_groups(&mut random, 5);
        // Node 6 joins the cluster, and in two of three iterations another node leaves.
        let gone = round % 3;
        let nodes: Vec<NodeId> = (1..=6).filter(|&node| node != gone).map(NodeId).collect();
        let mut after = before.clone();
        spread_replicas(&mut after, &nodes, &Policy::default(), &VecMap::new());
        assert!(max_minus_min(nodes.iter().map(|node| replica_count(&after, node.0))) <= 1);
        let mut moved = 0;
        for (before, after) in before.iter().zip(&after) {
            assert_eq!(before.members.len(), after.members.len());
            assert!(after.members.is_sorted_by(|a, b| a < b), "{after:?}");
            assert!(after.members.iter().all(|member| nodes.contains(member)), "{after:?}");
            moved += after.members.iter().filter(|it| !before.members.contains(it)).count();
        }
        // At least as many replicas must move as the nodes lack for an even share.
        let total: usize = before.iter().map(|group| group.members.len()).sum();
        let had = |node: &NodeId| replica_count(&before, node.0);
        let must = fewest_moves(&nodes.iter().map(had).collect::<Vec<_>>(), total);
        // Tolerate extra moves if a node was removed, because its replicas cannot always go to the emptiest nodes.
        let slack = if gone == 0 { 0 } else { replica_count(&before, gone) };
        assert!((must..=must + slack).contains(&moved), "{moved}, {must}: {before:?} to {after:?}");
    }
}

/// Returns how many replicas must be added to nodes with these `counts` for each to have its share of `total`.
fn fewest_moves(counts: &[usize], total: usize) -> usize {
    let (each, rest) = (total / counts.len(), total % counts.len());
    let mut sorted = counts.to_vec();
    sorted.sort_unstable_by(|a, b| b.cmp(a));
    let target = |place: usize| each + usize::from(place < rest);
    sorted.iter().enumerate().map(|(place, &count)| target(place).saturating_sub(count)).sum()
}

#[test]
fn a_group_has_no_more_replicas_than_there_are_nodes() {
    let mut groups = [group_info(1, &[1, 2, 3], 3), group_info(2, &[1, 2, 3], 1)];
    spread_replicas(&mut groups, &[1, 2].map(NodeId), &Policy::default(), &VecMap::new());
    spread_leaders(&mut groups, &Policy::default());
    assert_eq!(groups, [group_info(1, &[1, 2], 2), group_info(2, &[1, 2], 1)]);
}

#[test]
fn leaders_are_even_wherever_members_allow_it() {
    let mut random = fastrand::Rng::with_seed(6);
    for _ in 0..2_000 {
        let mut groups = random_groups(&mut random, 6);
        let before = groups.clone();
        spread_leaders(&mut groups, &Policy::default());
        for (before, after) in before.iter().zip(&groups) {
            assert_eq!(before.members, after.members);
            assert!(after.members.contains(&after.preferred_leader));
        }
        // With every group on every node, membership does not constrain the leaders.
        for group in &mut groups {
            group.members = (1..=6).map(NodeId).collect();
        }
        spread_leaders(&mut groups, &Policy::default());
        assert!(max_minus_min((1..=6).map(|node| leader_count(&groups, node))) <= 1, "{groups:?}");
    }
}

#[test]
fn leaders_are_balanced_through_intermediate_nodes() {
    let mut groups = [
        group_info(1, &[1, 2], 1),
        group_info(2, &[1, 2], 1),
        group_info(3, &[2, 3], 2),
        group_info(4, &[2, 3], 2),
        group_info(5, &[1, 2], 1),
    ];
    spread_leaders(&mut groups, &Policy::default());
    assert_eq!([1, 2, 3].map(|node| leader_count(&groups, node)), [2, 2, 1], "{groups:?}");
}

fn subsets(nodes: &[u64], count: usize) -> Vec<Vec<u64>> {
    let Some((&first, rest)) = nodes.split_first() else {
        return if count == 0 { vec![vec![]] } else { vec![] };
    };
    let mut all = subsets(rest, count);
    if count > 0 {
        let with_first = |rest: Vec<u64>| [&[first][..], &rest].concat();
        all.extend(subsets(rest, count - 1).into_iter().map(with_first));
    }
    all
}

fn cartesian_product<T: Clone>(options: &[Vec<T>]) -> Vec<Vec<T>> {
    let mut all = vec![Vec::new()];
    for option in options {
        let pairs =
            all.iter().flat_map(|prefix: &Vec<T>| option.iter().map(move |item| (prefix, item)));
        all = pairs
            .map(|(prefix, item)| [&prefix[..], std::slice::from_ref(item)].concat())
            .collect();
    }
    all
}

/// Finds by brute force the fewest replica moves that balance the nodes.
fn fewest_replicas_to_move(before: &[GroupInfo], nodes: &[u64], replicas: usize) -> usize {
    let sets = subsets(nodes, replicas);
    let holds = |way: &[Vec<u64>], node| way.iter().filter(|set| set.contains(node)).count();
    let is_even = |way: &[Vec<u64>]| max_minus_min(nodes.iter().map(|node| holds(way, node))) <= 1;
    let assignments =
        cartesian_product(&vec![sets; before.len()]).into_iter().filter(|way| is_even(way));
    let moved = |way: Vec<Vec<u64>>| {
        let added = way.iter().zip(before).map(|(set, group)| {
            set.iter().filter(|&&node| !group.members.contains(&NodeId(node))).count()
        });
        added.sum::<usize>()
    };
    assignments.map(moved).min().expect("some way")
}

#[test]
fn spread_replicas_moves_the_fewest_replicas() {
    let mut random = fastrand::Rng::with_seed(7);
    for _ in 0..40 {
        let sets = subsets(&[1, 2, 3, 4], 2);
        let one = |id| {
            let members = random.choice(&sets).expect("some").clone();
            group_info(id, &members, members[0])
        };
        let before: Vec<GroupInfo> = (1..=4).map(one).collect();
        for nodes in [&[1, 2, 3, 4][..], &[1, 2, 3, 4, 5], &[2, 3, 4], &[1, 3, 4, 5], &[2, 3]] {
            let mut after = before.clone();
            let ids: Vec<_> = nodes.iter().copied().map(NodeId).collect();
            let policy = Policy { replicas: 2, ..Policy::default() };
            spread_replicas(&mut after, &ids, &policy, &VecMap::new());
            let counts = nodes.iter().map(|&node| replica_count(&after, node));
            assert!(max_minus_min(counts) <= 1, "{after:?}");
            let added = after.iter().zip(&before).map(|(after, before)| {
                after.members.iter().filter(|member| !before.members.contains(member)).count()
            });
            let fewest = fewest_replicas_to_move(&before, nodes, 2);
            assert_eq!(added.sum::<usize>(), fewest, "{before:?} on {nodes:?} to {after:?}");
        }
    }
}

/// Returns the sum of the squared per-node leader counts, which is smaller for a better balance.
fn unevenness(leaders: &[u64], nodes: u64) -> usize {
    let leads = |node| leaders.iter().filter(|&&leader| leader == node).count();
    (1..=nodes).map(|node| leads(node).pow(2)).sum()
}

#[test]
fn spread_leaders_is_optimal_in_balance_and_changes() {
    let mut random = fastrand::Rng::with_seed(8);
    for round in 0..3_000 {
        let nodes = 3 + round % 4;
        let mut before = random_groups(&mut random, nodes);
        before.truncate(6);
        if round % 2 == 0 {
            for group in &mut before {
                group.members.truncate(2);
            }
        }
        let members =
            |group: &GroupInfo| group.members.iter().map(|node| node.0).collect::<Vec<_>>();
        let assignments = cartesian_product(&before.iter().map(members).collect::<Vec<_>>());
        let leaders = |groups: &[GroupInfo]| -> Vec<u64> {
            groups.iter().map(|group| group.preferred_leader.0).collect()
        };
        let former = leaders(&before);
        let cost = |assignment: &Vec<u64>| {
            let changed = assignment.iter().zip(&former).filter(|(a, b)| a != b).count();
            (unevenness(assignment, nodes), changed)
        };
        let mut after = before.clone();
        spread_leaders(&mut after, &Policy::default());
        let least = assignments.iter().map(cost).min();
        assert_eq!(Some(cost(&leaders(&after))), least, "{before:?} to {after:?}");
    }
}
