//! Tests that no key is expired or evicted while `CLIENT PAUSE` blocks writes.

use sunstar::base::{ConnectionId, NodeId};

use super::eviction::{MAXMEMORY, fill, left, limited, limited_gateways};
use super::rivals::gateway_setups;
use crate::gateways::Gateways;

/// Pauses the writes of every node's clients. Returns a client of each.
fn pause_all(gateways: &mut Gateways, millis: u64) -> [ConnectionId; 3] {
    [1, 2, 3].map(|node| {
        let client = gateways.connect_to(node);
        assert_eq!(gateways.call(client, &format!("CLIENT PAUSE {millis} WRITE")), "+OK");
        client
    })
}

/// The keys that have expired, and those that were evicted.
fn removed(gateways: &Gateways) -> (u64, u64) {
    let statuses =
        gateways.cluster.ids().into_iter().map(|node| gateways.cluster.brief_status(node));
    statuses.fold((0, 0), |sum, it| (sum.0 + it.expired_keys, sum.1 + it.evicted_keys))
}

#[test]
fn a_due_key_is_hidden_but_neither_removed_nor_announced() {
    for (mut gateways, is_lifted) in gateway_setups(3).zip([false, true]) {
        let (client, listener) = (gateways.connect_to(1), gateways.connect_to(2));
        assert_eq!(gateways.call(client, "CONFIG SET notify-keyspace-events Ex"), "+OK");
        gateways.call(listener, "SUBSCRIBE __keyevent@0__:expired");
        gateways.call(client, "SET a 1 PX 200\r\nSET b 1 PX 200\r\nSET c 1 PX 200");
        let pausers = pause_all(&mut gateways, if is_lifted { 60_000 } else { 900 });
        gateways.pass(400);
        assert_eq!(gateways.call(client, "GET a\r\nEXISTS a b c\r\nTTL c"), "$-1 :0 :-2");
        gateways.pass(200);
        assert_eq!((removed(&gateways), gateways.heard(listener)), ((0, 0), String::new()));

        for pauser in pausers.into_iter().filter(|_| is_lifted) {
            gateways.call(pauser, "CLIENT UNPAUSE");
        }
        gateways.pass(500);
        assert_eq!(removed(&gateways), (3, 0));
        assert_eq!(gateways.heard(listener).matches("message").count(), 3);
        gateways.cluster.assert_replicas_agree();
    }
}

#[test]
fn a_lower_limit_evicts_only_after_the_pause() {
    for mut gateways in gateway_setups(3) {
        let client = limited(&mut gateways, "allkeys-lru");
        fill(&mut gateways, client, "key", 0..300, "");
        pause_all(&mut gateways, 1_000);
        assert_eq!(
            gateways.call(client, &format!("CONFIG SET maxmemory {}", MAXMEMORY / 4)),
            "+OK"
        );
        gateways.pass(600);
        assert_eq!(removed(&gateways), (0, 0));
        gateways.pass(1_000);
        assert!(left(&mut gateways, client, "key", 0..300) < 150);
    }
}

#[test]
fn a_paused_leader_still_makes_room_for_the_clients_of_other_nodes() {
    let (mut gateways, client) = limited_gateways(3, 1, "allkeys-lru");
    fill(&mut gateways, client, "old", 0..400, "");
    let NodeId(leader) = gateways.cluster.leader(gateways.cluster.map().groups[0].id).unwrap();
    let (pauser, writer) = (gateways.connect_to(leader), gateways.connect_to(leader % 3 + 1));
    gateways.call(pauser, "CLIENT PAUSE 60000 WRITE");
    fill(&mut gateways, writer, "new", 0..600, "");
    gateways.pass(300);
    assert!(removed(&gateways).1 > 400, "{:?}", removed(&gateways));
}
