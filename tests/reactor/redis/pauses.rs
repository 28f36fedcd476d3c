//! Tests that no key is expired or evicted while `CLIENT PAUSE` blocks writes.

use sunstar::base::{ClusterVersion, ConnectionId, NodeId};

use super::eviction::{MAXMEMORY, fill, left, limited, limited_door};
use super::rivals::doors;
use crate::front_door::Door;

/// Pauses the writes of every node's clients. Returns a client of each.
fn pause_all(door: &mut Door, millis: u64) -> [ConnectionId; 3] {
    [1, 2, 3].map(|node| {
        let client = door.connect_to(node);
        assert_eq!(door.call(client, &format!("CLIENT PAUSE {millis} WRITE")), "+OK");
        client
    })
}

/// The keys that have expired, and those that were evicted.
fn removed(door: &Door) -> (u64, u64) {
    let statuses = door.cluster.ids().into_iter().map(|node| door.cluster.brief_status(node));
    statuses.fold((0, 0), |sum, it| (sum.0 + it.expired_keys, sum.1 + it.evicted_keys))
}

#[test]
fn a_due_key_is_hidden_but_neither_removed_nor_announced() {
    for (mut door, is_lifted) in doors(3).zip([false, true]) {
        let (client, listener) = (door.connect_to(1), door.connect_to(2));
        assert_eq!(door.call(client, "CONFIG SET notify-keyspace-events Ex"), "+OK");
        door.call(listener, "SUBSCRIBE __keyevent@0__:expired");
        door.call(client, "SET a 1 PX 200\r\nSET b 1 PX 200\r\nSET c 1 PX 200");
        let pausers = pause_all(&mut door, if is_lifted { 60_000 } else { 900 });
        door.pass(400);
        assert_eq!(door.call(client, "GET a\r\nEXISTS a b c\r\nTTL c"), "$-1 :0 :-2");
        door.pass(200);
        assert_eq!((removed(&door), door.heard(listener)), ((0, 0), String::new()));

        for pauser in pausers.into_iter().filter(|_| is_lifted) {
            door.call(pauser, "CLIENT UNPAUSE");
        }
        door.pass(500);
        assert_eq!(removed(&door), (3, 0));
        assert_eq!(door.heard(listener).matches("message").count(), 3);
        door.cluster.assert_replicas_agree();
    }
}

#[test]
fn version_5_keeps_its_rule_that_every_entry_removes_due_keys() {
    let (mut door, client) = Door::of_version(1, true, ClusterVersion::FIFTH).with_client();
    door.call_and_pass(client, "SET a 1 PX 200\r\nCLIENT PAUSE 60000 WRITE", 400);
    assert_eq!(door.call(client, "GET a"), "$-1");
    assert_eq!(removed(&door), (1, 0));
}

#[test]
fn a_lower_limit_evicts_only_after_the_pause() {
    for mut door in doors(3) {
        let client = limited(&mut door, "allkeys-lru");
        fill(&mut door, client, "key", 0..300, "");
        pause_all(&mut door, 1_000);
        assert_eq!(door.call(client, &format!("CONFIG SET maxmemory {}", MAXMEMORY / 4)), "+OK");
        door.pass(600);
        assert_eq!(removed(&door), (0, 0));
        door.pass(1_000);
        assert!(left(&mut door, client, "key", 0..300) < 150);
    }
}

#[test]
fn a_paused_leader_still_makes_room_for_the_clients_of_other_nodes() {
    let (mut door, client) = limited_door(3, 1, "allkeys-lru");
    fill(&mut door, client, "old", 0..400, "");
    let NodeId(leader) = door.cluster.leader(door.cluster.map().groups[0].id).unwrap();
    let (pauser, writer) = (door.connect_to(leader), door.connect_to(leader % 3 + 1));
    door.call(pauser, "CLIENT PAUSE 60000 WRITE");
    fill(&mut door, writer, "new", 0..600, "");
    door.pass(300);
    assert!(removed(&door).1 > 400, "{:?}", removed(&door));
}
