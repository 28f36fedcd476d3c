//! One connection for all groups whose leaders are at home on one core.

use sunstar_base::{CoreId, PeerCore, SLOT_COUNT, Slot};

use super::*;
use crate::core::link::{LINGER, Phase, Purpose};

/// So many groups that each node leads four, on two cores.
const GROUPS: u32 = 12;
const KEYS: u64 = 200;

fn world(seed: u64, options: Options) -> World {
    let mut world = World::new(GROUPS, seed, options);
    world.cluster.smp = 2;
    world
}

/// Appends to all keys, of all groups, and waits for it.
fn append_all(world: &mut World, round: u64) {
    for number in 0..KEYS {
        let ticket = round * KEYS + number;
        world.submit(ticket, Command::Append { key: &key(number), value: b"x" });
    }
    world.run_until((round + 1) * KEYS);
}

fn appended(world: &World, times: usize) {
    for number in 0..KEYS {
        assert_eq!(world.cluster.store[&key(number)].len(), times);
    }
}

/// The connections that stand.
fn links(world: &World) -> Vec<ConnectionId> {
    let links = world.core.shared.links.iter();
    let ready = links.filter(|(_, link)| link.phase == Phase::Ready);
    ready.map(|(&connection, _)| connection).collect()
}

/// The groups led by a node.
fn led_by(node: u64) -> impl Iterator<Item = GroupId> {
    (1..=GROUPS).map(GroupId).filter(move |group| u64::from(group.0 - 1) % 3 + 1 == node)
}

#[test]
fn groups_led_on_one_core_share_a_connection() {
    let mut world = world(1, Options::default());
    for round in 0..5 {
        append_all(&mut world, round);
    }
    appended(&world, 5);
    assert_eq!(world.cluster.session_count(), 12, "each group was asked");
    assert_eq!(world.core.counters().connections, 1 + 3 * 2, "for the map, and for each core");
    assert_eq!(world.cluster.forwarded, 0, "frames go where their groups are");
}

#[test]
fn what_is_staged_for_many_groups_leaves_at_once() {
    let mut world = world(1, Options::default());
    append_all(&mut world, 0);
    let frames = world.core.counters().frames_sent;
    for number in 0..KEYS {
        world.submit(KEYS + number, Command::Append { key: &key(number), value: b"x" });
        world.submit(2 * KEYS + number, Command::Get { key: &key(number) });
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
    let mut world = world(1, Options::default());
    world.cluster.smp_unsaid = true;
    append_all(&mut world, 0);
    appended(&world, 1);
    assert_eq!(world.cluster.forwarded, 0);
    assert_eq!(world.core.counters().connections, 1 + 3 * 2);
}

#[test]
fn a_node_with_another_number_of_cores_than_the_map_says_is_followed() {
    let mut world = world(1, Options::default());
    append_all(&mut world, 0);
    world.cluster.smp = 3;
    for connection in links(&world) {
        world.cluster.disconnect(connection);
        world.core.handle_closed(connection, world.now);
    }
    append_all(&mut world, 1);
    append_all(&mut world, 2);
    appended(&world, 3);
    assert_eq!(world.cluster.forwarded, 0);
}

#[test]
fn a_lost_connection_fails_over_every_group_on_it() {
    let mut world = world(1, Options::default());
    append_all(&mut world, 0);
    for group in led_by(1) {
        world.cluster.set_leader(group, NodeId(2));
    }
    for number in 0..KEYS {
        world.submit(KEYS + number, Command::Append { key: &key(number), value: b"x" });
    }
    world.perform();
    // Everything is on its way to the first node when it dies.
    world.weather.refused = 100;
    for connection in links(&world) {
        let node = world.core.shared.links[&connection].purpose;
        if matches!(node, Purpose::Commands(home) if home.node == NodeId(1)) {
            world.cluster.disconnect(connection);
            world.core.handle_closed(connection, world.now);
        }
    }
    world.run_until(2 * KEYS);
    appended(&world, 2);
    let counters = world.core.counters();
    assert_eq!(counters.connections_lost, 2, "of the first node's two cores");
    assert_eq!(counters.connections, 1 + 3 * 2, "the others' connections serve these groups too");
}

#[test]
fn a_group_that_moves_to_another_leader_leaves_the_others_their_connection() {
    let mut world = world(1, Options::default());
    append_all(&mut world, 0);
    let before = links(&world);
    for round in 1..10 {
        let leader = NodeId(round % 3 + 1);
        world.cluster.set_leader(GroupId(1), leader);
        world.cluster.set_leader(GroupId(2), leader);
        append_all(&mut world, round);
    }
    appended(&world, 10);
    assert_eq!(links(&world), before);
    assert_eq!(world.core.counters().connections, 1 + 3 * 2);
    assert_eq!(world.core.counters().connections_lost, 0);
}

#[test]
fn a_connection_that_nobody_uses_is_closed_after_a_while() {
    let mut world = world(1, Options::default());
    append_all(&mut world, 0);
    for group in led_by(1) {
        world.cluster.set_leader(group, NodeId(2));
    }
    append_all(&mut world, 1);
    assert_eq!(links(&world).len(), 3 * 2, "it may be needed again");
    world.wait(LINGER);
    assert_eq!(links(&world).len(), 2 * 2);
    for group in led_by(1) {
        world.cluster.set_leader(group, NodeId(1));
    }
    append_all(&mut world, 2);
    appended(&world, 3);
    assert_eq!(links(&world).len(), 3 * 2);
    assert_eq!(world.core.counters().connections_lost, 0, "none of them failed");
}

/// The group has lost its majority, say: that is no reason to doubt what others are told.
#[test]
fn a_silent_group_takes_nobody_with_it() {
    let options = Options {
        request_timeout: Micros::from_millis(200),
        operation_timeout: Micros::from_secs(2),
        ..Options::default()
    };
    let mut world = world(1, options);
    append_all(&mut world, 0);
    let before = links(&world);
    let began = world.now;
    world.cluster.mute.insert(GroupId(1));
    let (mute, spoken): (Vec<_>, Vec<_>) =
        (0..KEYS).map(key).partition(|key| Slot::of_key(key).number() < SLOT_COUNT / 12);
    assert!(!mute.is_empty());
    for (ticket, key) in (1_000..).zip(&mute) {
        world.submit(ticket, Command::Append { key, value: b"y" });
    }
    let mut ticket = 2_000;
    while world.now.since(began) < Micros::from_secs(3) {
        for key in &spoken {
            world.submit(ticket, Command::Append { key, value: b"y" });
            ticket += 1;
        }
        world.wait(Micros::from_millis(50));
    }
    let applied = |ticket: u64| matches!(world.outcomes[&ticket], Kept::Applied { .. });
    assert!((2_000..ticket).all(applied), "nobody waits for the silent group");
    for (ticket, _) in (1_000..).zip(&mute) {
        assert_eq!(world.outcomes[&ticket], Kept::Unknown(Doubt::TimedOut));
    }
    assert_eq!(world.core.counters().connections_lost, 0);
    assert_eq!(links(&world), before);
    world.cluster.mute.clear();
    world.submit(ticket, Command::Append { key: &mute[0], value: b"z" });
    world.run_until(world.outcomes.len() as u64 + 1);
    assert!(world.cluster.store[&mute[0]].ends_with(b"z"));
}

/// Nothing at all comes any more: whoever waits there is told at once, by the first who runs out of
/// patience.
#[test]
fn a_silent_connection_is_given_up_for_every_group_on_it() {
    let options = Options { request_timeout: Micros::from_millis(200), ..Options::default() };
    let mut world = world(1, options);
    append_all(&mut world, 0);
    let before = links(&world);
    world.silent.extend(&before);
    append_all(&mut world, 1);
    appended(&world, 2);
    assert_eq!(world.core.counters().connections_lost, before.len() as u64);
    assert_eq!(world.core.counters().connections, 1 + 2 * 3 * 2);
}

/// Makes the client the gateway of `core` on a further node with 16 cores.
fn limit_links(world: &mut World, core: u16) {
    world.core.limit_links(Some(PeerCore { node: NodeId(4), core: CoreId(core) }), 16);
}

#[test]
fn a_gateway_has_two_connections_to_a_node_and_every_core_relays_for_one() {
    for smp_unsaid in [false, true] {
        let mut relaying = BTreeSet::new();
        for core in 0..16 {
            let mut world = World::new(48, 1, Options::default());
            (world.cluster.smp, world.cluster.smp_unsaid) = (16, smp_unsaid);
            limit_links(&mut world, core);
            append_all(&mut world, 0);
            appended(&world, 1);
            assert_eq!(world.core.counters().connections, 1 + 3 * 2);
            relaying.extend(world.core.shared.links.values().filter_map(
                |link| match link.purpose {
                    Purpose::Commands(end) if link.users > 1 => Some(end),
                    _ => None,
                },
            ));
        }
        assert_eq!(relaying.len(), 3 * 16);
    }
}

#[test]
fn nothing_is_relayed_to_a_single_group_or_to_two_cores() {
    for (groups, smp) in [(1, 16), (GROUPS, 2)] {
        let mut world = World::new(groups, 1, Options::default());
        world.cluster.smp = smp;
        limit_links(&mut world, 5);
        append_all(&mut world, 0);
        assert_eq!(world.cluster.forwarded, 0);
    }
}

#[test]
fn surplus_connections_end_when_the_limit_begins() {
    let mut world = world(1, Options::default());
    world.cluster.smp = 4;
    append_all(&mut world, 0);
    assert_eq!(links(&world).len(), 3 * 4);
    limit_links(&mut world, 0);
    append_all(&mut world, 1);
    world.wait(LINGER);
    appended(&world, 2);
    assert_eq!(links(&world).len(), 3 * 2);
}
