//! Groups with several leaders, some of them nearer than others, and readers whose leader changes.

use super::*;
use crate::core::link::Purpose;

/// Far from the first node, near the second.
fn world(seed: u64) -> World {
    let mut world = World::new(1, seed, Options::default());
    world.cluster.all_lead = true;
    for (node, delay) in [(1, 40), (2, 5), (3, 20)] {
        world.far.insert(format!("node-{node}"), Micros::from_millis(delay));
    }
    world
}

/// Makes all nodes leaders at the same distance, and lets the client find them.
fn equally_near(mut world: World) -> World {
    world.cluster.all_lead = true;
    world.far.extend((1..=3).map(|node| (format!("node-{node}"), Micros::from_millis(10))));
    world.append_singly(10);
    world
}

/// The nodes that commands are sent to.
fn asked(world: &World) -> Vec<u64> {
    let links = world.core.shared.links.values().filter(|link| link.is_used());
    let nodes = links.filter_map(|link| match link.purpose {
        Purpose::Commands(home) => Some(home.node.0),
        Purpose::Map => None,
    });
    nodes.collect()
}

#[test]
fn the_nearest_leader_is_asked() {
    for seed in 0..10 {
        let mut world = world(seed);
        world.append_singly(10);
        assert_eq!(world.append_singly(300), [0, 300, 0], "seed {seed}");
        assert_eq!(world.core.counters().redirects, 0);
    }
}

#[test]
fn equally_near_leaders_take_turns() {
    for seed in 0..10 {
        let mut world = equally_near(World::new(1, seed, Options::default()));
        assert_eq!(world.append_singly(30), [10, 10, 10], "seed {seed}");
    }
}

#[test]
fn writes_that_would_fit_one_frame_are_divided_unless_they_are_ordered() {
    for (in_order, expected) in [(false, [8, 8, 8]), (true, [0, 0, 24])] {
        let mut world = equally_near(World::new(1, 1, Options { in_order, ..Options::default() }));
        for ticket in 10..34 {
            world.submit(ticket, Command::Put { key: b"k", value: &[0; 4096] });
        }
        world.run_until(34);
        let mut writes = world.take_writes();
        writes.sort_unstable();
        assert_eq!(writes, expected);
    }
}

#[test]
fn ordered_writes_keep_their_order_over_all_leaders() {
    let options = Options { in_order: true, frame_commands_max: 2, ..Options::default() };
    let mut world = equally_near(World::new(1, 1, options));
    for byte in 10..70 {
        world.submit(byte.into(), Command::Append { key: b"list", value: &[byte] });
    }
    world.run_until(70);
    assert_eq!(world.take_writes(), [20, 20, 20]);
    assert!(world.cluster.store[&b"list"[..]].iter().copied().eq(10..70));
}

#[test]
fn a_leader_that_returns_gets_its_share_again() {
    let mut world = equally_near(World::new(1, 1, Options::default()));
    world.cluster.deposed = Some(NodeId(3));
    assert_eq!(world.append_singly(100)[2], 1, "one refusal is enough");
    world.cluster.deposed = None;
    world.append_singly(60);
    assert_eq!(world.append_singly(30), [10, 10, 10]);
}

#[test]
fn writes_leave_a_silent_leader_once_another_has_its_lane() {
    let mut world = equally_near(World::new(1, 1, Options::default()));
    (world.cluster.stopped, world.cluster.deposed) = (Some(NodeId(3)), Some(NodeId(3)));
    let began = world.now;
    world.append_singly(6);
    assert!(world.now.since(began) < Micros::from_millis(500));
    assert_eq!(world.core.counters().frames_repeated, 1);
    assert_eq!(world.cluster.store[&b"k"[..]].len(), 16);
}

#[test]
fn a_gateway_uses_its_nodes_lane_and_returns_to_it_after_a_refusal() {
    let mut world = equally_near(World::of_gateway(3, 0, Options::default()));
    world.see_leader(3);
    assert_eq!(world.append_singly(100), [0, 0, 100]);
    assert_eq!(asked(&world), [3]);
    world.cluster.deposed = Some(NodeId(3));
    world.append_singly(10);
    world.cluster.deposed = None;
    world.see_leader(3);
    world.append_singly(5);
    assert_eq!(world.append_singly(10), [0, 0, 10]);
}

#[test]
fn the_gateways_of_a_node_without_a_lane_use_different_leaders() {
    let writes = [0, 1, 2].map(|core| {
        let mut world = equally_near(World::of_gateway(6, core, Options::default()));
        world.see_leader(1);
        world.append_singly(60);
        world.append_singly(10)
    });
    assert_eq!(writes, [[10, 0, 0], [0, 10, 0], [0, 0, 10]]);
}

#[test]
fn when_the_nearest_leader_is_lost_another_goes_on_with_the_session() {
    let mut world = world(1);
    world.append_singly(10);
    world.submit(10, Command::Append { key: b"k", value: b"x" });
    world.perform();
    let links: Vec<ConnectionId> = world.core.shared.links.keys().copied().collect();
    for connection in links {
        world.cluster.disconnect(connection);
        world.core.handle_closed(connection, world.now);
    }
    world.run_until(11);
    assert!(!asked(&world).contains(&2));
    assert_eq!(world.cluster.store[&b"k"[..]].len(), 11);
    assert_eq!(world.cluster.session_count(), 1);
}

#[test]
fn reads_follow_a_new_leader_unless_it_cannot_be_reached() {
    for (distance, asked_then) in [(Micros::from_millis(1), 3), (Micros::from_secs(600), 2)] {
        let mut world = World::new(1, 1, Options::default());
        world.far.insert("node-3".to_owned(), distance);
        world.cluster.set_leader(GroupId(1), NodeId(2));
        for ticket in 0..40 {
            if ticket == 5 {
                world.cluster.set_leader(GroupId(1), NodeId(3));
                world.cluster.serving_follower = Some(NodeId(2));
            }
            let began = world.now;
            world.submit(ticket, Command::Get { key: b"k" });
            world.run_until(ticket + 1);
            assert!(world.now.since(began) < Micros::from_millis(200), "read {ticket} has waited");
            world.wait(Micros::from_millis(200));
        }
        assert_eq!(asked(&world), [asked_then]);
    }
}
