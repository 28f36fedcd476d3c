//! Tests Pub/Sub through all cores of three nodes, one of which is killed.

use std::net::SocketAddr;

use sunstar_testbed::resp::Connection;
use sunstar_testbed::wait_until;

use crate::support::THREE_SMP2;
use crate::support::resp::start;

/// Connects and subscribes, once the node has reached the others.
fn subscriber(gateway: SocketAddr) -> Connection {
    let mut redis = Connection::connect(gateway);
    wait_until("subscribers are served", || redis.ask("SUBSCRIBE news") == "subscribe news :1");
    redis
}

fn broadcast(gateway: SocketAddr, subscribers: &mut [Connection]) {
    let commands: Vec<_> =
        (0..300).map(|number| format!("PUBLISH news {gateway}-{number}")).collect();
    let replies = Connection::connect(gateway).ask_all(&commands).expect("replies");
    assert!(replies.iter().all(|reply| reply.starts_with(':')), "{replies:?}");
    for subscriber in subscribers {
        for command in &commands {
            let message = subscriber.receive().expect("a message").to_string();
            assert_eq!(message, command.replace("PUBLISH", "message"));
        }
    }
}

#[test]
fn messages_reach_all_subscribers_once_and_in_order() {
    let (mut cluster, gateways) = start(THREE_SMP2, true);
    let mut subscribers: Vec<_> =
        gateways.iter().flat_map(|&gateway| [gateway; 3]).map(subscriber).collect();
    let mut admin = Connection::connect(gateways[0]);
    wait_until("all subscribers are counted", || admin.ask("PUBSUB NUMSUB news") == "news :9");
    for &gateway in &gateways {
        broadcast(gateway, &mut subscribers);
    }

    cluster.node(2).kill();
    subscribers.truncate(6);
    broadcast(gateways[0], &mut subscribers);
    wait_until("the shard master has a leader", || cluster.node(0).ctl().json(&["epochs"]).0 == 0);
    assert_eq!(admin.ask("CONFIG SET notify-keyspace-events Ex"), "+OK");

    cluster.bring_back(2);
    let mut restarted = Connection::connect(gateways[2]);
    wait_until("the setting reaches the restarted node", || {
        restarted.ask("CONFIG GET notify-keyspace-events") == "notify-keyspace-events xE"
    });
    broadcast(gateways[2], &mut subscribers);
}

#[test]
fn a_message_longer_than_any_frame_reaches_all_cores_in_its_place() {
    let (_cluster, gateways) = start(THREE_SMP2, true);
    let mut subscribers: Vec<_> =
        gateways.iter().flat_map(|&gateway| [gateway; 2]).map(subscriber).collect();
    let mut publisher = Connection::connect(gateways[0]);
    wait_until("all subscribers are counted", || publisher.ask("PUBSUB NUMSUB news") == "news :6");
    let long = "0123456789".repeat(1_700_000);
    for message in ["before", &long, "after"] {
        let reply = publisher.call(&["PUBLISH", "news", message]).expect("a reply").to_string();
        assert!(reply.starts_with(':'), "{reply}");
    }
    for subscriber in &mut subscribers {
        for message in ["before", &long, "after"] {
            let heard = subscriber.receive_raw().expect("a message");
            assert!(heard.ends_with(format!("${}\r\n{message}\r\n", message.len()).as_bytes()));
        }
    }
}
