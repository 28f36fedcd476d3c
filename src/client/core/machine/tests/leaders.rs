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

/// Appends ten times.
fn append(world: &mut World, round: u64) {
    for ticket in 10 * round..10 * (round + 1) {
        world.submit(ticket, Command::Append { key: b"k", value: b"x" });
        world.run_until(ticket + 1);
    }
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
        append(&mut world, 0);
        assert_eq!(asked(&world), [2], "seed {seed}");
        world.wait(Micros::from_secs(3));
        append(&mut world, 1);
        assert_eq!(world.core.shared.links.len(), 1, "the others are not kept waiting");
        assert_eq!(world.core.counters().redirects, 0);
    }
}

#[test]
fn when_the_nearest_leader_is_lost_another_goes_on_with_the_session() {
    let mut world = world(1);
    append(&mut world, 0);
    world.submit(10, Command::Append { key: b"k", value: b"x" });
    world.perform();
    let links: Vec<ConnectionId> = world.core.shared.links.keys().copied().collect();
    for connection in links {
        world.cluster.disconnect(connection);
        world.core.handle_closed(connection, world.now);
    }
    world.run_until(11);
    assert_ne!(asked(&world), [2]);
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
