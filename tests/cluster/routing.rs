//! Tests requests that reach the wrong core or the wrong node.

use sunstar::base::{GroupId, Sequence};
use sunstar::wire::client::{Outcome, Status};
use sunstar_testbed::wait_until;

use crate::support::{ONE_SMP2, RawConnection, RawReply, THREE_SMP2, key_of, testbed};

#[test]
fn any_core_serves_its_node_and_any_node_names_the_leader() {
    let cluster = testbed().start(THREE_SMP2);
    // Leadership may move between looking and asking: then the whole round is repeated.
    wait_until("one round in which no leadership moved", || {
        let leaders = cluster.await_leader_of_each();
        let groups: Vec<_> = leaders.keys().map(|id| GroupId(*id)).collect();
        assert_eq!(groups.len(), 6, "nodes × cores");
        cluster.configs().all(|config| {
            groups.iter().all(|group| {
                // The core of `group`, and the node's other core.
                [*group, GroupId(group.0 + 1)].into_iter().all(|greeted| {
                    let (mut connection, hello) = RawConnection::greet(config.client, greeted);
                    assert_eq!(hello.node.0, config.id);
                    assert_eq!(u32::from(hello.core.0), greeted.0 % 2, "the core wanted");
                    let reply = connection.open_session(77, *group);
                    is_as_leaders_say(&reply, config.id, leaders[&group.0])
                })
            })
        })
    });
}

fn is_as_leaders_say(reply: &RawReply, node: u64, leader: u64) -> bool {
    assert_eq!(reply.request, 77, "{reply:?}");
    match reply.outcome {
        Outcome::Ok => {
            assert_ne!(reply.session.0, 0, "{reply:?}");
            node == leader
        }
        Outcome::NotLeader => reply.leader == leader && node != leader,
        Outcome::Superseded | Outcome::Unknown => false,
        _ => panic!("{reply:?}"),
    }
}

#[test]
fn a_command_through_the_wrong_core_is_executed_once() {
    let mut cluster = testbed().start(ONE_SMP2);
    let (mut connection, _) = RawConnection::greet(cluster.node(0).config().client, GroupId(1));
    let map = connection.map();
    assert_eq!(map.groups.len(), 2);
    for group in [GroupId(1), GroupId(2)] {
        let key = key_of(&map, group);
        await_service(&mut connection, group, &key);
        let session = connection.open_session(1, group).session;
        for request in 2..5 {
            // The sequence number repeats, as with a client that lost the replies.
            let reply =
                connection.append(request, (group, session, Sequence(1)), &key, b"once").unwrap();
            assert_eq!((reply.outcome, reply.status), (Outcome::Ok, Some(Status::Ok)));
            assert_eq!((reply.request, reply.number), (request, 4));
        }
        assert_eq!(connection.read(9, group, &key).value, b"once");
    }
}

#[test]
fn what_a_node_does_not_own_it_refuses_by_name() {
    let mut cluster = testbed().start(ONE_SMP2);
    let (mut connection, _) = RawConnection::greet(cluster.node(0).config().client, GroupId(1));
    let key = key_of(&connection.map(), GroupId(2));
    await_service(&mut connection, GroupId(2), &key);
    assert_eq!(connection.open_session(1, GroupId(999)).outcome, Outcome::WrongGroup);
    assert_eq!(connection.read(2, GroupId(1), &key).status, Some(Status::WrongSlot));
    let reply = connection.read(3, GroupId(2), &key);
    assert_eq!((reply.outcome, reply.status), (Outcome::Ok, Some(Status::NotFound)));
}

/// Waits until a group serves its slots, which it does once it has applied its first shard map.
fn await_service(connection: &mut RawConnection, group: GroupId, key: &[u8]) {
    wait_until("the group serves its slots", || {
        let reply = connection.read(0, group, key);
        assert_eq!(reply.outcome, Outcome::Ok, "{reply:?}");
        reply.status != Some(Status::WrongSlot)
    });
}
