//! Tests that groups whose leaders run on the same core share one connection.

use sunstar_base::{CoreId, PeerCore, SLOT_COUNT, Slot};

use super::*;
use crate::core::link::{IDLE_TIMEOUT, LinkPhase, LinkPurpose};

/// Enough groups for each node to lead four, on two cores.
const GROUP_COUNT: u32 = 12;
const KEY_COUNT: u64 = 200;

fn two_core_world(options: Options) -> World {
    let mut world = World::new(GROUP_COUNT, 1, options);
    world.cluster.smp = 2;
    world
}

/// Creates a two-core world whose client has appended once to every key.
fn connected_world(options: Options) -> World {
    let mut world = two_core_world(options);
    append_all(&mut world, 0);
    world
}

/// Appends to every key in every group, and waits for the outcomes.
fn append_all(world: &mut World, round: u64) {
    world.submit_appends(round * KEY_COUNT, 0..KEY_COUNT, b"x");
    world.await_outcomes((round + 1) * KEY_COUNT);
}

fn ready_links(world: &World) -> Vec<ConnectionId> {
    let links = world.core.shared.links.iter();
    let ready = links.filter(|(_, link)| link.phase == LinkPhase::Ready);
    ready.map(|(&connection, _)| connection).collect()
}

/// Makes `leader` lead the groups that node 1 leads initially.
fn move_first_nodes_groups(world: &mut World, leader: NodeId) {
    (1..=GROUP_COUNT).step_by(3).for_each(|group| world.cluster.set_leader(GroupId(group), leader));
}

#[test]
fn groups_led_on_one_core_share_a_connection() {
    let mut world = two_core_world(Options::default());
    for round in 0..5 {
        append_all(&mut world, round);
    }
    world.assert_value_lengths(0..KEY_COUNT, 5);
    assert_eq!(world.cluster.session_count(), 12, "each group was asked");
    assert_eq!(world.core.counters().connections, 1 + 3 * 2, "for the map, and for each core");
    assert_eq!(world.cluster.forwarded, 0, "frames go where their groups are");
}

#[test]
fn frames_for_many_groups_are_sent_together() {
    let mut world = connected_world(Options::default());
    let frames = world.core.counters().frames_sent;
    for number in 0..KEY_COUNT {
        world.submit(KEY_COUNT + number, Command::Append { key: &key(number), value: b"x" });
        world.submit(2 * KEY_COUNT + number, Command::Get { key: &key(number) });
    }
    let mut sends = BTreeSet::new();
    while let Some(action) = world.core.poll_action() {
        let Action::Send { connection } = action else { panic!("{action:?}") };
        let count = world.core.unsent(connection).len();
        world.core.handle_sent(connection, count);
        assert!(sends.insert(connection), "one write for all that goes to one core");
    }
    assert_eq!(sends.len(), 3 * 2);
    assert_eq!(world.core.counters().frames_sent - frames, 2 * 12);
}

#[test]
fn the_number_of_cores_is_learnt_from_the_node_if_no_map_says_it() {
    let mut world = two_core_world(Options::default());
    world.cluster.smp_unsaid = true;
    append_all(&mut world, 0);
    world.assert_value_lengths(0..KEY_COUNT, 1);
    assert_eq!(world.cluster.forwarded, 0);
    assert_eq!(world.core.counters().connections, 1 + 3 * 2);
}

#[test]
fn a_nodes_own_core_count_overrides_the_map() {
    let mut world = connected_world(Options::default());
    world.cluster.smp = 3;
    for connection in ready_links(&world) {
        world.deliver(Event::Closed(connection));
    }
    append_all(&mut world, 1);
    append_all(&mut world, 2);
    world.assert_value_lengths(0..KEY_COUNT, 3);
    assert_eq!(world.cluster.forwarded, 0);
}

#[test]
fn a_lost_connection_fails_over_every_group_on_it() {
    let mut world = connected_world(Options::default());
    move_first_nodes_groups(&mut world, NodeId(2));
    world.submit_appends(KEY_COUNT, 0..KEY_COUNT, b"x");
    world.perform_actions();
    // The first node dies while all of its requests are in flight.
    world.network_faults.connect_refused = 100;
    for connection in ready_links(&world) {
        let node = world.core.shared.links[&connection].purpose;
        if matches!(node, LinkPurpose::Commands(home) if home.node == NodeId(1)) {
            world.deliver(Event::Closed(connection));
        }
    }
    world.await_outcomes(2 * KEY_COUNT);
    world.assert_value_lengths(0..KEY_COUNT, 2);
    let counters = world.core.counters();
    assert_eq!(counters.connections_lost, 2, "of the first node's two cores");
    assert_eq!(counters.connections, 1 + 3 * 2, "the others' connections serve these groups too");
}

#[test]
fn one_groups_leader_change_keeps_the_shared_connection() {
    let mut world = connected_world(Options::default());
    let before = ready_links(&world);
    for round in 1..10 {
        let leader = NodeId(round % 3 + 1);
        world.cluster.set_leader(GroupId(1), leader);
        world.cluster.set_leader(GroupId(2), leader);
        append_all(&mut world, round);
    }
    world.assert_value_lengths(0..KEY_COUNT, 10);
    assert_eq!(ready_links(&world), before);
    assert_eq!(world.core.counters().connections, 1 + 3 * 2);
    assert_eq!(world.core.counters().connections_lost, 0);
}

#[test]
fn a_connection_that_nobody_uses_is_closed_after_a_while() {
    let mut world = connected_world(Options::default());
    move_first_nodes_groups(&mut world, NodeId(2));
    append_all(&mut world, 1);
    assert_eq!(ready_links(&world).len(), 3 * 2, "it may be needed again");
    world.run_for(IDLE_TIMEOUT);
    assert_eq!(ready_links(&world).len(), 2 * 2);
    move_first_nodes_groups(&mut world, NodeId(1));
    append_all(&mut world, 2);
    world.assert_value_lengths(0..KEY_COUNT, 3);
    assert_eq!(ready_links(&world).len(), 3 * 2);
    assert_eq!(world.core.counters().connections_lost, 0, "none of them failed");
}

/// A group that stops answering, as after losing its quorum, must not affect others on the same connection.
#[test]
fn a_silent_group_does_not_affect_other_groups() {
    let request_timeout = Micros::from_millis(200);
    let operation_timeout = Micros::from_secs(2);
    let options = Options { operation_timeout, request_timeout, ..Options::default() };
    let mut world = connected_world(options);
    let before = ready_links(&world);
    let started_at = world.now;
    world.cluster.mute.insert(GroupId(1));
    let (silent, healthy): (Vec<_>, Vec<_>) =
        (0..KEY_COUNT).map(key).partition(|key| Slot::of_key(key).number() < SLOT_COUNT / 12);
    assert_ne!(silent, [] as [Vec<u8>; 0]);
    for (ticket, key) in (1_000..).zip(&silent) {
        world.submit(ticket, Command::Append { key, value: b"y" });
    }
    let mut ticket = 2_000;
    while world.now.since(started_at) < Micros::from_secs(3) {
        for key in &healthy {
            world.submit(ticket, Command::Append { key, value: b"y" });
            ticket += 1;
        }
        world.run_for(Micros::from_millis(50));
    }
    let applied = |ticket: u64| matches!(world.outcomes[&ticket], OwnedOutcome::Applied { .. });
    assert!((2_000..ticket).all(applied), "nobody waits for the silent group");
    for (ticket, _) in (1_000..).zip(&silent) {
        assert_eq!(world.outcomes[&ticket], Unknown(Doubt::TimedOut));
    }
    assert_eq!(world.core.counters().connections_lost, 0);
    assert_eq!(ready_links(&world), before);
    world.cluster.mute.clear();
    world.submit(ticket, Command::Append { key: &silent[0], value: b"z" });
    world.await_outcomes(world.outcomes.len() as u64 + 1);
    assert!(world.cluster.store[&silent[0]].ends_with(b"z"));
}

/// If a connection receives nothing at all, the first timeout fails over every group that uses it.
#[test]
fn a_silent_connection_is_given_up_for_every_group_on_it() {
    let options = Options { request_timeout: Micros::from_millis(200), ..Options::default() };
    let mut world = connected_world(options);
    let before = ready_links(&world);
    world.blackholed.extend(&before);
    append_all(&mut world, 1);
    world.assert_value_lengths(0..KEY_COUNT, 2);
    assert_eq!(world.core.counters().connections_lost, before.len() as u64);
    assert_eq!(world.core.counters().connections, 1 + 2 * 3 * 2);
}

/// Limits the client's connections as for a gateway on `core` of a fourth node with 16 cores.
fn limit_connection_count(world: &mut World, core: u16) {
    world.core.limit_links(PeerCore { node: NodeId(4), core: CoreId(core) }, 16);
}

#[test]
fn gateways_use_two_connections_per_node_and_distinct_relay_cores() {
    for hide_smp in [false, true] {
        let mut relaying = BTreeSet::new();
        for core in 0..16 {
            let mut world = World::new(48, 1, Options::default());
            (world.cluster.smp, world.cluster.smp_unsaid) = (16, hide_smp);
            limit_connection_count(&mut world, core);
            append_all(&mut world, 0);
            world.assert_value_lengths(0..KEY_COUNT, 1);
            assert_eq!(world.core.counters().connections, 1 + 3 * 2);
            let links = world.core.shared.links.values();
            relaying.extend(links.filter_map(|link| match link.purpose {
                LinkPurpose::Commands(end) if link.channel_count > 1 => Some(end),
                _ => None,
            }));
        }
        assert_eq!(relaying.len(), 3 * 16);
    }
}

#[test]
fn requests_are_not_relayed_with_only_one_group_or_two_cores() {
    for (groups, smp) in [(1, 16), (GROUP_COUNT, 2)] {
        let mut world = World::new(groups, 1, Options::default());
        world.cluster.smp = smp;
        limit_connection_count(&mut world, 5);
        append_all(&mut world, 0);
        assert_eq!(world.cluster.forwarded, 0);
    }
}
