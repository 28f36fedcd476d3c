//! What keeps a gateway's costs from growing with restarts, cores and groups.

use sunstar::base::call::call_of;
use sunstar::base::{AlignedBuf, ClusterVersion, ConnectionId, CoreId, GroupId, NodeId};
use sunstar::reactor::{CoreMessage, Effects, Input, Recovered};
use sunstar::wire::client::OperationKind;

use crate::client::Client;
use crate::front_door::Door;

#[test]
fn a_gateway_that_dies_again_and_again_keeps_one_session() {
    let mut door = Door::atomic(1);
    for run in 1..=4 {
        let client = door.connect(run);
        assert_eq!(door.say(client, "INCR n"), format!(":{run}"));
        assert_eq!(door.cluster.groups().iter().map(|(_, it)| it.sessions).max(), Some(1));
        door.restart(false);
    }
}

#[test]
fn nothing_is_popped_for_a_client_that_has_left_another_core() {
    let (node, from, connection) = (NodeId(1), CoreId(2), ConnectionId(77));
    for (has_left, length) in [(false, ":0"), (true, ":1")] {
        let mut door = Door::atomic_of(1, ClusterVersion::NEWEST);
        let mut waiter = Client::open(&mut door.cluster, 1, GroupId(1));
        waiter.sequence += 1;
        let (call, mut frame) = (call_of("BLOCK START id BLPOP k 0".split(' ')), Vec::new());
        waiter.frame(OperationKind::Call, "k", &call)(1, &mut frame);
        let frame = &AlignedBuf::copy_of(&frame);
        let mut relay = door.cluster.start_core(node, from, Recovered::default());
        // The replies for the relaying core are dropped.
        door.cluster.loading.extend([node]);
        let last = if has_left { Input::ClientClosed { connection } } else { Input::Tick };
        for input in [Input::ClientFrame { connection, frame }, last] {
            let mut effects = Effects::default();
            relay.step(door.cluster.now, input);
            relay.finish_turn(door.cluster.now, &mut effects);
            for sent in effects.core_sends {
                if let CoreMessage::Request { .. } | CoreMessage::ClientClosed { .. } = sent.message
                {
                    assert_eq!(sent.to, CoreId(1));
                    door.cluster.step(node, Input::CoreMessage { from, message: sent.message });
                }
            }
            door.pass(50);
        }
        let client = door.connect(1);
        assert_eq!(door.say(client, "RPUSH k x"), ":1");
        assert_eq!(door.say(client, "LLEN k"), length);
    }
}
