//! Tests of slot migration and group removal.

use sunstar_base::{SLOT_COUNT, Slot};

use super::*;
use crate::core::link::IDLE_TIMEOUT;

/// Starts migrating the slot of `key` to the other of two groups, and returns the slot's number.
fn start_migration(world: &mut World, key: &[u8]) -> u16 {
    let slot = Slot::of_key(key).number();
    world.cluster.set_out(slot, GroupId(if slot < SLOT_COUNT / 2 { 2 } else { 1 }));
    slot
}

/// Creates a world whose client has appended once to every key.
fn connected_world(groups: u32, options: Options) -> World {
    let mut world = World::new(groups, 4, options);
    append_all(&mut world, 0);
    world
}

fn append_all(world: &mut World, round: u64) {
    world.submit_appends(round * 50, 0..50, b"x");
    world.await_outcomes((round + 1) * 50);
}

#[test]
fn hints_are_followed_without_a_map() {
    let mut world = connected_world(3, Options::default());
    let (maps, frames) = (world.cluster.map_requests, world.cluster.write_frames);
    for round in 1..10 {
        world.cluster.rotate_owners();
        world.now = world.now + Micros::from_millis(100);
        append_all(&mut world, round);
    }
    world.assert_value_lengths(0..50, 10);
    assert_eq!(world.cluster.map_requests, maps, "the groups say where slots are");
    assert_eq!(world.core.counters().rerouted, 9 * 50, "each command is sent on once a round");
    assert_eq!(world.cluster.write_frames - frames, 9 * 6, "together: three frames, then three");
}

#[test]
fn a_map_is_fetched_if_a_redirect_names_no_owner() {
    let mut world = World::new(3, 4, Options::default());
    world.cluster.faults.owner_unsaid = 100;
    for round in 0..10 {
        world.cluster.rotate_owners();
        world.cluster.publish();
        append_all(&mut world, round);
    }
    world.assert_value_lengths(0..50, 10);
}

#[test]
fn a_newer_epoch_in_a_reply_triggers_a_map_fetch() {
    let mut world = connected_world(3, Options::default());
    world.cluster.rotate_owners();
    world.cluster.publish();
    let maps = world.cluster.map_requests;
    append_all(&mut world, 1);
    while world.advance() && world.cluster.map_requests == maps {}
    world.run_while(|it| it.core.shared.map_stale);
    let rerouted = world.core.counters().rerouted;
    append_all(&mut world, 2);
    assert_eq!(world.core.counters().rerouted, rerouted, "the map is followed now");
    assert_eq!(world.cluster.map_requests, maps + 1);
}

#[test]
fn only_commands_for_a_migrating_slot_wait() {
    let mut world = connected_world(2, Options::default());
    let slot = start_migration(&mut world, b"held");
    for ticket in 100..150 {
        world.submit(ticket, Command::Increment { key: b"held", delta: 1 });
        world.submit(ticket + 100, Command::Get { key: &key(ticket) });
    }
    let (started_at, frames) = (world.now, world.cluster.write_frames);
    world.await_outcomes(50 + 50);
    assert!(world.now.since(started_at) < Micros::from_millis(20), "reads waited for the slot");
    world.run_while(|world| world.now.since(started_at) < Micros::from_secs(1));
    let frames_sent = world.cluster.write_frames - frames;
    let is_paced = (50..1_000).contains(&frames_sent);
    assert!(is_paced, "pauses of 1 to 5 ms: {frames_sent} frames in a second");
    world.cluster.arrive(slot);
    let arrived = world.now;
    world.await_outcomes(50 + 50 + 50);
    assert!(world.now.since(arrived) < Micros::from_millis(20), "nobody waits for long");
    assert_eq!(world.cluster.store[&b"held"[..]], b"50");
}

/// Newer commands for the same slot must not extend the first command's deadline.
#[test]
fn a_stuck_migration_rejects_commands_by_their_deadline() {
    let operation_timeout = Micros::from_secs(2);
    let options = Options { operation_timeout, ..Options::default() };
    let mut world = World::new(2, 4, options);
    world.execute(0, APPEND);
    start_migration(&mut world, b"k");
    let started_at = world.now;
    for ticket in 1..400 {
        world.submit(ticket, APPEND);
        world.run_for(Micros::from_millis(10));
        let age = world.now.since(started_at).0;
        let late = (age.saturating_sub(operation_timeout.0) / 10_000).saturating_sub(60);
        assert!(world.outcomes.len() as u64 > late, "{} after {age}", world.outcomes.len());
    }
    world.await_outcomes(400);
    let moving = |ticket: &u64| world.outcomes[ticket] == Rejected(Rejection::SlotMoving);
    let certain = (1..400).filter(moving).count();
    assert_eq!(certain, 399, "all are told that it did not happen");
    assert_eq!(world.cluster.store[&b"k"[..]], b"x");
}

/// Every twentieth reply is lost with its connection, while slots migrate back and forth.
#[test]
fn increments_happen_once_while_slots_move_and_replies_are_lost() {
    for seed in 0..20 {
        let options = Options { frame_commands_max: 4, ..Options::default() };
        let mut world = World::new(3, seed, options);
        world.network_faults.replies_until_loss = 20;
        world.cluster.faults =
            Faults { slots_move: 10, owner_unsaid: 10, leader_changes: 2, ..Faults::default() };
        let mut counts = [0; 8];
        for ticket in 0..1_000 {
            let number = world.random.usize(0..8);
            counts[number] += 1;
            let key = key(number as u64);
            world.submit(ticket, Command::Increment { key: &key, delta: 1 });
            world.await_outcomes((ticket + 1).saturating_sub(30));
        }
        world.await_outcomes(1_000);
        for (number, count) in (0..).zip(counts) {
            let stored = &world.cluster.store[&key(number)];
            assert_eq!(stored, count.to_string().as_bytes(), "seed {seed}, key {number}");
        }
        let applied = |it: &_| matches!(it, &OwnedOutcome::Applied { effect: Effect::Done, .. });
        assert!(world.outcomes.values().all(applied), "seed {seed}");
        assert!(world.cluster.repetitions > 0, "seed {seed}: no retry was one");
        assert!(world.core.counters().rerouted > 100, "seed {seed}: few slots moved");
    }
}

#[test]
fn a_group_that_is_gone_leaves_no_channel() {
    let mut world = connected_world(3, Options::default());
    assert_eq!(world.core.channel_by_group.len(), 3);
    world.cluster.merge_into(GroupId(2));
    append_all(&mut world, 1);
    assert_eq!(world.core.channel_by_group.keys().collect::<Vec<_>>(), [&GroupId(2)]);
    assert_eq!(world.core.free_channel_indexes.len(), 2);
    world.run_for(IDLE_TIMEOUT);
    assert_eq!(world.core.shared.links.len(), 1, "connections that nobody uses are closed");
}

/// The write's outcome is unknown, because only its group knew whether it ran, and that group no longer exists.
#[test]
fn an_unanswered_write_to_a_removed_group_is_unknown() {
    let mut world = connected_world(3, Options::default());
    world.network_faults.replies_until_loss = 1;
    world.submit_appends(50, 0..50, b"y");
    world.run_while(|world| world.replies_since_loss == 1 || world.cluster.write_frames < 6);
    world.network_faults = NetFaults::default();
    world.cluster.merge_into(GroupId(2));
    world.await_outcomes(100);
    assert_eq!(world.core.free_channel_indexes.len(), 2, "in the end their channels are gone");
    for number in 0..50 {
        let done = world.cluster.store[&key(number)].contains(&b'y');
        match &world.outcomes[&(50 + number)] {
            OwnedOutcome::Applied { .. } => assert!(done),
            Unknown(_) => {}
            Rejected(reason) => panic!("{number}: {reason}"),
        }
        let stored = str::from_utf8(&world.cluster.store[&key(number)]).expect("ascii");
        assert!(stored.matches('y').count() <= 1, "{number}: {stored}");
    }
    assert!(world.outcomes.values().any(|it| matches!(it, Unknown(_))), "nothing was in doubt");
}

#[test]
fn slots_that_left_a_dead_group_are_found() {
    let options = Options { operation_timeout: Micros::from_millis(500), ..Options::default() };
    let mut world = connected_world(2, options);
    // From here on, use only a key of group 2, because a reply from the other group would reveal the new map epoch.
    let key = &key(2);
    world.cluster.mute.insert(GroupId(2));
    world.cluster.merge_into(GroupId(1));
    for ticket in [50, 51] {
        world.submit(ticket, Command::Get { key });
        world.run_for(Micros::from_secs(1));
    }
    assert_eq!(world.outcomes[&50], Rejected(Rejection::TimedOut));
    assert_eq!(world.applied_result(51).2, b"x");
}

#[test]
fn a_group_whose_former_nodes_are_switched_off_is_found() {
    let mut world = World::new(1, 4, Options::default());
    world.cluster.move_group(GroupId(1), &[NodeId(1)]);
    append_all(&mut world, 0);
    world.cluster.move_group(GroupId(1), &[NodeId(2)]);
    world.address_delays.insert("node-1".to_owned(), Micros::from_secs(3_600));
    world.network_faults.request_lost = 100;
    world.submit(50, Command::Get { key: &key(0) });
    world.perform_actions();
    world.network_faults.request_lost = 0;
    world.await_outcomes(51);
    assert_eq!(world.applied_result(50).2, b"x");
}
