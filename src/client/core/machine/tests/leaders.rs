//! Tests of leader selection in multi-leader groups, and of reads during a leader change.

use super::*;

/// Creates a world in which all nodes lead, with node 1 farthest from the client and node 2 nearest.
fn multi_leader_world(seed: u64) -> World {
    let mut world = World::new(1, seed, Options::default());
    world.cluster.all_lead = true;
    for (node, delay) in [(1, 40), (2, 5), (3, 20)] {
        world.address_delays.insert(format!("node-{node}"), Micros::from_millis(delay));
    }
    world
}

/// Makes every node a leader of the multi-leader group, all with equal latency, and lets the client discover them.
fn with_equidistant_leaders(mut world: World) -> World {
    world.cluster.all_lead = true;
    let delays = (1..=3).map(|node| (format!("node-{node}"), Micros::from_millis(10)));
    world.address_delays.extend(delays);
    world.append_serially(10);
    world
}

/// The nodes that commands are sent to.
fn target_nodes(world: &World) -> Vec<u64> {
    let used = world.core.shared.links.iter().filter(|(_, link)| link.is_used_by_channel());
    used.filter_map(|(&link, _)| Some(world.core.shared.remote_node(link)?.0)).collect()
}

#[test]
fn the_nearest_leader_is_asked() {
    for seed in 0..10 {
        let mut world = multi_leader_world(seed);
        world.append_serially(10);
        assert_eq!(world.append_serially(300), [0, 300, 0], "seed {seed}");
        assert_eq!(world.core.counters().redirects, 0);
    }
}

#[test]
fn equally_near_leaders_take_turns() {
    for seed in 0..10 {
        let mut world = with_equidistant_leaders(World::new(1, seed, Options::default()));
        assert_eq!(world.append_serially(30), [10, 10, 10], "seed {seed}");
    }
}

#[test]
fn a_client_can_keep_its_writes_to_one_leader() {
    let mut world = with_equidistant_leaders(World::new(1, 1, Options::default()));
    world.core.write_to_one_leader(true);
    assert!(world.append_serially(30).contains(&30));
}

#[test]
fn writes_that_would_fit_one_frame_are_divided_unless_they_are_ordered() {
    for (in_order, expected) in [(false, [8, 8, 8]), (true, [0, 0, 24])] {
        let mut world =
            with_equidistant_leaders(World::new(1, 1, Options { in_order, ..Options::default() }));
        for ticket in 10..34 {
            world.submit(ticket, Command::Put { key: b"k", value: &[0; 4096] });
        }
        world.await_outcomes(34);
        let mut writes = world.take_write_counts();
        writes.sort_unstable();
        assert_eq!(writes, expected);
    }
}

#[test]
fn ordered_writes_keep_their_order_over_all_leaders() {
    let options = Options { in_order: true, frame_commands_max: 2, ..Options::default() };
    let mut world = with_equidistant_leaders(World::new(1, 1, options));
    for byte in 10..70 {
        world.submit(byte.into(), Command::Append { key: b"list", value: &[byte] });
    }
    world.await_outcomes(70);
    assert_eq!(world.take_write_counts(), [20, 20, 20]);
    assert!(world.cluster.store[&b"list"[..]].iter().copied().eq(10..70));
}

#[test]
fn a_recovered_leader_receives_writes_again() {
    let mut world = with_equidistant_leaders(World::new(1, 1, Options::default()));
    world.cluster.deposed = Some(NodeId(3));
    assert_eq!(world.append_serially(100)[2], 1, "one refusal is enough");
    world.cluster.deposed = None;
    world.append_serially(60);
    assert_eq!(world.append_serially(30), [10, 10, 10]);
}

#[test]
fn writes_move_from_a_silent_lane_leader_to_its_successor() {
    let mut world = with_equidistant_leaders(World::new(1, 1, Options::default()));
    (world.cluster.stopped, world.cluster.deposed) = (Some(NodeId(3)), Some(NodeId(3)));
    let started_at = world.now;
    world.append_serially(6);
    assert!(world.now.since(started_at) < Micros::from_millis(500));
    assert_eq!(world.core.counters().frames_repeated, 1);
    assert_eq!(world.cluster.store[&b"k"[..]].len(), 16);
}

#[test]
fn a_gateway_uses_its_nodes_lane_and_returns_to_it_after_a_refusal() {
    let mut world = with_equidistant_leaders(World::with_gateway(3, 0, Options::default()));
    world.report_leader(3);
    assert_eq!(world.append_serially(100), [0, 0, 100]);
    assert_eq!(target_nodes(&world), [3]);
    world.cluster.deposed = Some(NodeId(3));
    world.append_serially(10);
    world.cluster.deposed = None;
    world.report_leader(3);
    world.append_serially(5);
    assert_eq!(world.append_serially(10), [0, 0, 10]);
}

#[test]
fn the_gateways_of_a_node_without_a_lane_use_different_leaders() {
    let writes = [0, 1, 2].map(|core| {
        let mut world = with_equidistant_leaders(World::with_gateway(6, core, Options::default()));
        world.report_leader(1);
        world.append_serially(60);
        world.append_serially(10)
    });
    assert_eq!(writes, [[10, 0, 0], [0, 10, 0], [0, 0, 10]]);
}

#[test]
fn the_session_survives_losing_the_nearest_leader() {
    let mut world = multi_leader_world(1);
    world.append_serially(10);
    world.submit(10, APPEND);
    world.perform_actions();
    let links: Vec<ConnectionId> = world.core.shared.links.keys().copied().collect();
    for connection in links {
        world.deliver(Event::Closed(connection));
    }
    world.await_outcomes(11);
    assert!(!target_nodes(&world).contains(&2));
    assert_eq!(world.cluster.store[&b"k"[..]].len(), 11);
    assert_eq!(world.cluster.session_count(), 1);
}

#[test]
fn reads_follow_a_new_leader_unless_it_cannot_be_reached() {
    for (distance, expected_node) in [(Micros::from_millis(1), 3), (Micros::from_secs(600), 2)] {
        let mut world = World::new(1, 1, Options::default());
        world.address_delays.insert("node-3".to_owned(), distance);
        world.cluster.set_leader(GroupId(1), NodeId(2));
        for ticket in 0..40 {
            if ticket == 5 {
                world.cluster.set_leader(GroupId(1), NodeId(3));
                world.cluster.serving_follower = Some(NodeId(2));
            }
            let started_at = world.now;
            world.execute(ticket, Command::Get { key: b"k" });
            let elapsed = world.now.since(started_at);
            assert!(elapsed < Micros::from_millis(200), "read {ticket} has waited");
            world.run_for(Micros::from_millis(200));
        }
        assert_eq!(target_nodes(&world), [expected_node]);
    }
}
