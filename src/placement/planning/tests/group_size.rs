//! Tests the splitting of groups that are too large for one core.

use super::*;

const CORES_PER_NODE: u16 = 32;

/// Creates nodes with 200 GiB each, and `gibibytes` of keys in one group.
fn large_cluster(nodes: usize, gibibytes: u64) -> World {
    let mut world = World::with_gathered_slots(&vec![200 << 10; nodes], 0);
    world.reports.values_mut().for_each(|state| state.cores = CORES_PER_NODE);
    world.fill_percent = 100 * gibibytes;
    world
}

fn set_size_limit(world: &mut World, bytes: u64) {
    world.report_mut(2).group_bytes_max = Some(bytes);
}

#[test]
fn spreading_under_memory_pressure_uses_many_groups_and_cores() {
    let mut world = large_cluster(6, 120);
    world.converge();
    let mut cores = BTreeMap::<_, u64>::new();
    for (group, bytes) in world.group_sizes() {
        assert!(bytes <= 8 << 30, "{group} has {bytes}");
        for &node in &world.shard_map().group(group).unwrap().members {
            *cores.entry((node, ShardMap::core_of_group(group, CORES_PER_NODE))).or_default() +=
                bytes;
        }
    }
    assert!(world.group_sizes().len() <= 30, "{cores:?}");
    assert!(cores.values().all(|&it| it <= 8 << 30), "{cores:?}");
}

#[test]
fn a_single_group_is_split_only_with_an_explicit_size_limit() {
    let mut world = large_cluster(3, 60);
    assert_eq!((world.converge().len(), world.group_sizes().len()), (0, 1));
    let message = world.placement_supervisor.respond(NodeId(1), NodeId(1)).spreading.unwrap();
    assert!(message.contains("a restart takes roughly 8 min"), "{message}");
    set_size_limit(&mut world, 20 << 30);
    assert_eq!(world.converge().len(), 1);
    assert!(world.group_sizes().values().all(|bytes| (10 << 30..=20 << 30).contains(bytes)));
}

#[test]
fn an_oversized_slot_causes_no_endless_splitting() {
    let mut world = large_cluster(3, 1);
    world.slot_usage = |slot| (if slot < 512 { 2 << 20 } else { 0 }, 0);
    set_size_limit(&mut world, 1 << 19);
    assert!(world.converge().len() < 40);
}
