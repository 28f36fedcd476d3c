//! Tests that a gateway's costs do not grow with the number of restarts, cores and groups.

use sunstar::base::call::call_of;
use sunstar::base::{AlignedBuf, ClusterVersion, ConnectionId, CoreId, GroupId, NodeId};
use sunstar::reactor::{CoreMessage, Effects, Input, PlacementOperation, Recovered};
use sunstar::wire::client::OperationKind;

use crate::client::Client;
use crate::gateways::Gateways;

#[test]
fn a_gateway_that_dies_again_and_again_keeps_one_session() {
    let mut gateways = Gateways::atomic(1);
    for run in 1..=4 {
        let client = gateways.connect(run);
        assert_eq!(gateways.say(client, "INCR n"), format!(":{run}"));
        assert_eq!(gateways.cluster.groups().iter().map(|(_, it)| it.sessions).max(), Some(1));
        gateways.restart(false);
    }
}

#[test]
fn nothing_is_reserved_for_a_client_that_has_left_another_core() {
    let (node, from, connection) = (NodeId(1), CoreId(2), ConnectionId(77));
    for has_left in [false, true] {
        let mut gateways = Gateways::atomic_of(1, ClusterVersion::NEWEST);
        let mut waiter = Client::open(&mut gateways.cluster, 1, GroupId(1));
        waiter.sequence += 1;
        let (call, mut frame) = (call_of("BLOCK START id BLPOP k 0".split(' ')), Vec::new());
        waiter.frame(OperationKind::Call, "k", &call)(1, &mut frame);
        let frame = &AlignedBuf::copy_of(&frame);
        let mut relay = gateways.cluster.start_core(node, from, Recovered::default());
        // The replies for the relaying core are dropped.
        gateways.cluster.loading.extend([node]);
        let last = if has_left { Input::ClientClosed { connection } } else { Input::Tick };
        for input in [Input::ClientFrame { connection, frame }, last] {
            let mut effects = Effects::default();
            relay.step(gateways.cluster.now, input);
            relay.finish_turn(gateways.cluster.now, &mut effects);
            for sent in effects.core_sends {
                if let CoreMessage::Request { .. } | CoreMessage::ClientClosed { .. } = sent.message
                {
                    assert_eq!(sent.to, CoreId(1));
                    gateways.cluster.step(node, Input::CoreMessage { from, message: sent.message });
                }
            }
            gateways.pass(50);
        }
        let client = gateways.connect(1);
        assert_eq!(gateways.say(client, "RPUSH k x"), ":1");
        // A client that has not left is silent here, so its reservation must lapse first.
        let (delay, length) = gateways.time(client, "LLEN k");
        assert_eq!((delay < 500, &*length), (has_left, ":1"), "{delay}");
    }
}

/// Returns a command's latency in a cluster of `groups` groups, as a multiple of the latency of one read.
fn round_trips(groups: u32, command: &str) -> u64 {
    let (mut gateways, client) =
        Gateways::atomic_of(groups, ClusterVersion::NEWEST).with_setup("GET k");
    gateways.time(client, command).0.div_ceil(gateways.time(client, "GET k").0)
}

#[test]
fn commands_on_all_keys_read_many_groups_at_once() {
    for (command, most) in [("DBSIZE", 6), ("KEYS *", 7), ("RANDOMKEY", 9)] {
        let taken = round_trips(48, command);
        assert!(taken <= most, "{command}: {taken}");
    }
}

#[test]
fn a_stale_map_makes_no_key_count_twice_or_not_at_all() {
    let (mut gateways, client) = Gateways::atomic_of(8, ClusterVersion::NEWEST).with_client();
    let words: Vec<_> = (0..400).map(|it| it.to_string()).collect();
    gateways.say(client, &format!("MSET {}", words.join(" ")));
    // One run grows over the start of the next, and another is cut in three.
    for (run, to) in [((4_096, 4_300), 2), ((9_000, 9_200), 1)] {
        gateways
            .cluster
            .governed(NodeId(1), &PlacementOperation::Move { slots: vec![run], to: GroupId(to) });
        for _ in 0..10 {
            assert_eq!(gateways.say(client, "DBSIZE"), ":200");
            assert!(gateways.say(client, "KEYS *").starts_with("*200 "));
            gateways.pass(100);
        }
    }
}
