//! Tests that groups follow the nodes' cores.

use super::*;

/// Creates a cluster that began with one core on each node, and whose keys are gathered or spread.
fn cluster(nodes: usize, is_gathered: bool) -> World {
    let mut world = World::with_gathered_slots(&vec![1 << 20; nodes], 0);
    if !is_gathered {
        _ = world.apply(&Command::Arrange(Layout::Spread));
    }
    restart(&mut world, &vec![1; nodes]);
    assert_eq!(world.shard_map().groups.len(), nodes);
    world
}

/// Gives the nodes these cores. Returns the number of groups, and of those that own slots.
fn restart(world: &mut World, cores: &[u16]) -> (usize, usize) {
    for (state, &cores) in world.reports.values_mut().zip(cores) {
        (state.cores, state.auto_placement) = (cores, true);
    }
    world.converge();
    (world.shard_map().groups.len(), world.shard_map().owning_groups().len())
}

#[test]
fn new_groups_get_slots_only_if_the_keys_are_spread() {
    for (nodes, cores) in [(1, 2), (3, 4), (5, 3)] {
        let (cores, all) = (vec![cores; nodes], nodes * usize::from(cores));
        assert_eq!(restart(&mut cluster(nodes, false), &cores), (all, all));
        let mut gathered = cluster(nodes, true);
        assert_eq!(restart(&mut gathered, &cores), (all, 1));
        gathered.apply(&Command::Arrange(Layout::Spread)).unwrap();
        for node in gathered.reports.keys() {
            let led = gathered.shard_map().groups.iter().filter(|it| it.preferred_leader == *node);
            assert_eq!(led.count(), usize::from(cores[0]), "{node} of {nodes}");
        }
    }
}

#[test]
fn one_large_node_gets_a_group_for_each_core_and_fewer_cores_remove_none() {
    let mut world = cluster(3, false);
    assert_eq!(restart(&mut world, &[2, 1, 1]), (3, 3));
    assert_eq!(restart(&mut world, &[8, 1, 1]), (8, 8));
    assert_eq!(restart(&mut world, &[1, 1, 1]), (8, 8));
    world.join(4, "");
    assert_eq!(restart(&mut world, &[4; 4]), (12, 12));
}

#[test]
fn an_operators_placement_gets_no_groups() {
    let leave = Command::Leave { groups: vec![GroupId(3)] };
    let cases = [
        vec![Command::Arrange(Layout::Pinned)],
        vec![Command::Move { slots: vec![Slot::default()], to: GroupId(2) }],
        vec![leave.clone()],
        vec![leave, Command::Forget(GroupId(3))],
    ];
    for commands in cases {
        let mut world = cluster(3, false);
        for command in &commands {
            world.apply(command).unwrap();
        }
        let before = world.shard_map().groups.len();
        assert_eq!(restart(&mut world, &[4; 3]).0, before, "{commands:?}");
    }
    let mut world = cluster(3, false);
    world.report_mut(3).auto_placement = false;
    assert_eq!(restart(&mut world, &[4; 2]).0, 3);
}
