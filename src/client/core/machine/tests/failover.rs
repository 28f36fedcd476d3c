//! Tests of failover when a leader stops responding while commands are outstanding.

use super::*;

const ELECTION_TIME: Micros = Micros::from_millis(1_300);

/// Stops the leader, and lets a write and a read wait for it until the third node is elected.
fn fail_over_leader(world: &mut World) {
    world.cluster.stopped = Some(NodeId(1));
    world.submit(100, Command::Append { key: b"k", value: b"y" });
    world.submit(101, Command::Get { key: b"other" });
    world.run_for(ELECTION_TIME);
    world.cluster.set_leader(GroupId(1), NodeId(3));
}

fn assert_answered(world: &World) {
    assert_eq!(world.applied_result(100).0, Effect::Done);
    assert_eq!(world.applied_result(101).0, Effect::NotFound);
}

#[test]
fn a_client_finds_the_successor_whether_it_was_connected_or_not() {
    for earlier in [0, 1] {
        let mut world = World::new(1, 1, Options::default());
        world.run_for(ELECTION_TIME);
        world.append_serially(earlier);
        fail_over_leader(&mut world);
        world.cluster.serving_follower = Some(NodeId(2));
        world.run_for(Micros::from_millis(50));
        assert_answered(&world);
        world.run_for(Micros::from_secs(3));
        assert_eq!(world.core.shared.links.len(), 1, "the inquiry has ended");
    }
}

#[test]
fn a_gateway_follows_its_nodes_hint_without_probing() {
    let mut world = World::with_gateway(4, 0, Options::default());
    world.append_serially(1);
    world.report_leader(1);
    fail_over_leader(&mut world);
    world.report_leader(3);
    world.run_for(Micros::from_millis(15));
    assert_answered(&world);
    assert_eq!(world.cluster.read_frames, 1);
}

#[test]
fn a_gateway_keeps_the_leader_despite_a_wrong_hint() {
    let mut world = World::with_gateway(4, 0, Options::default());
    world.append_serially(1);
    world.report_leader(2);
    world.append_serially(1);
    world.run_for(Micros::from_secs(3));
    world.report_leader(2);
    assert_eq!(world.append_serially(10), [10, 0, 0]);
}

#[test]
fn a_slow_leader_gets_no_command_twice_and_soon_causes_no_probes() {
    let mut world = World::new(1, 1, Options::default());
    world.address_delays.insert("node-1".to_owned(), Micros::from_millis(300));
    world.cluster.serving_follower = Some(NodeId(2));
    assert_eq!(world.append_serially(10), [10, 0, 0]);
    let probes = world.cluster.read_frames;
    world.append_serially(10);
    assert!(probes > 0 && world.cluster.read_frames == probes);
}

/// The first read reaches the former leader only after its successor has answered the second.
#[test]
fn ordered_reads_are_answered_by_one_node() {
    let options = Options { frame_commands_max: 1, ..Options::default() };
    let mut world = World::with_gateway(4, 0, options);
    world.append_serially(1);
    let old_link = *world.core.shared.links.keys().next().expect("to the leader");
    world.submit(1, Command::Get { key: b"k" });
    while world.core.poll_action().is_some() {}
    let delayed = world.core.take_unsent(old_link);
    world.submit(2, Command::Get { key: b"k" });
    world.cluster.set_leader(GroupId(1), NodeId(3));
    world.address_delays.insert("node-3".to_owned(), Micros::from_millis(20));
    world.core.see_leaders(&|_| Some(NodeId(3)), &|node| node != NodeId(1));
    world.run_while(|world| world.cluster.read_frames < 2);
    world.cluster.store.insert(b"k".to_vec(), b"newer".to_vec());
    world.cluster.serving_follower = Some(NodeId(1));
    let late = world.cluster.receive(old_link, &delayed);
    world.core.handle_bytes(old_link, &late, world.now);
    world.await_outcomes(3);
    assert_eq!([world.applied_result(1).2, world.applied_result(2).2], [b"x", b"x"]);
}

#[test]
fn a_first_read_waits_for_a_distant_node_although_another_leads_by_then() {
    let mut world = World::with_gateway(4, 0, Options::default());
    world.address_delays.insert("node-1".to_owned(), Micros::from_millis(30));
    world.submit(0, Command::Get { key: b"k" });
    world.run_while(|it| it.core.counters().frames_sent == 0);
    world.report_leader(2);
    world.await_outcomes(1);
    assert_eq!(world.core.counters().frames_repeated, 0);
}
