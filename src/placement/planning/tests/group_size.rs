//! Groups that outgrow one core.

use super::*;

const CORES: u16 = 32;

/// Nodes with 200 GiB each, whose gathered keys have so many GiB.
fn large(nodes: usize, gibibytes: u64) -> World {
    let mut world = World::gathered(&vec![200 << 10; nodes], 0);
    world.states.values_mut().for_each(|state| state.cores = CORES);
    world.fill_percent = 100 * gibibytes;
    world
}

fn bound(world: &mut World, bytes: u64) {
    world.states.get_mut(&NodeId(2)).unwrap().group_bytes_max = Some(bytes);
}

#[test]
fn keys_that_spread_for_memory_use_many_groups_and_cores() {
    let mut world = large(6, 120);
    world.settle();
    let mut cores = BTreeMap::<_, u64>::new();
    for (group, bytes) in world.sizes() {
        assert!(bytes <= 8 << 30, "{group} has {bytes}");
        for &node in &world.master.latest().group(group).unwrap().members {
            *cores.entry((node, ShardMap::home_core(group, CORES))).or_default() += bytes;
        }
    }
    assert!(world.sizes().len() <= 30 && cores.values().all(|&it| it <= 8 << 30), "{cores:?}");
}

#[test]
fn keys_stay_together_unless_a_node_names_a_bound() {
    let mut world = large(3, 60);
    assert_eq!((world.settle().len(), world.sizes().len()), (0, 1));
    let told = world.supervisor.answer(NodeId(1), NodeId(1)).spreading.unwrap();
    assert!(told.contains("a restart takes roughly 8 min"), "{told}");
    bound(&mut world, 20 << 30);
    assert_eq!(world.settle().len(), 1);
    assert!(world.sizes().values().all(|bytes| (10 << 30..=20 << 30).contains(bytes)));
}

#[test]
fn a_slot_beyond_the_bound_causes_no_endless_steps() {
    let mut world = large(3, 1);
    world.slot = |slot| (if slot < 512 { 2 << 20 } else { 0 }, 0);
    bound(&mut world, 1 << 19);
    assert!(world.settle().len() < 40);
}
