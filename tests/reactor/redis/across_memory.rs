//! Work across groups on a node whose memory is full. `a`, `b` and `c` belong to three groups.

use sunstar::base::{ConnectionId, NodeId};

use crate::gateways::Gateways;

const NODE: NodeId = NodeId(1);

/// A node that holds much more than its memory, so that not even the reserve is left, and a client of it.
fn overfull(keys: &[String]) -> (Gateways, ConnectionId) {
    let mut gateways = Gateways::atomic(1);
    // Plain writes are replayed in one turn. After calls, the last group would find the memory taken, and stall.
    gateways.first.relax_pipeline_order();
    let client = gateways.connect(1);
    for key in keys {
        gateways.ask(client, &format!("SET {key} 1"));
    }
    for tag in ["a", "b", "c"] {
        gateways.say(client, &format!("SETRANGE {{{tag}}}ballast 2000000 x"));
    }
    gateways.cluster.restart_with_memory(1 << 20);
    gateways.restart(false);
    gateways.pass(2_000);
    let client = gateways.connect(2);
    for tag in ["a", "b", "c"] {
        assert!(
            gateways.say(client, &format!("WATCH {{{tag}}}absent")).starts_with("-OOM"),
            "{tag}"
        );
    }
    (gateways, client)
}

#[test]
fn keys_of_many_slots_are_removed() {
    let keys: Vec<_> = (0..10_000).map(|number| format!("key:{number}")).collect();
    let (mut gateways, client) = overfull(&keys);
    for (name, keys, told) in [("UNLINK", &keys[..10], ":10"), ("DEL", &keys[..], ":9990")] {
        let args: Vec<_> = [name].into_iter().chain(keys.iter().map(String::as_str)).collect();
        gateways.ask_with(client, &args);
        assert_eq!(gateways.hear_all(client), told);
    }
    assert!(gateways.say(client, "MSET a 1 b 1").starts_with("-OOM"));
    assert_eq!(gateways.say(client, "DBSIZE\r\nFLUSHALL\r\nDBSIZE"), ":3 +OK :0");
}

#[test]
fn a_removal_whose_gateway_dies_leaves_nothing_held() {
    let (mut gateways, client) = overfull(&["a", "b", "c"].map(String::from));
    gateways.lost = Some(b"TRYHOLD");
    assert_eq!(gateways.say_briefly(client, "DEL a b c"), "");
    assert_eq!(gateways.cluster.reactor(NODE).open_txns().len(), 2);
    gateways.restart(true);
    gateways.pass(8_000);
    assert_eq!(gateways.cluster.reactor(NODE).open_txns(), []);
}

#[test]
fn a_gateway_collects_no_more_replies_than_its_budget_holds() {
    let (mut gateways, client) = Gateways::atomic(1).with_client();
    gateways.say(client, "SETRANGE a 900000 x\r\nSETRANGE b 900000 x\r\nSETRANGE c 900000 x");
    // Other cores use the whole memory budget.
    gateways.first.sync_memory_usage(1 << 30);
    let reads = "GET a\r\nGET b\r\nGET c\r\n".repeat(2);
    for request in ["MGET a a b b c c".to_owned(), format!("MULTI\r\nSET d 1\r\n{reads}EXEC")] {
        let reply = gateways.say(client, &request);
        assert!(reply.contains("OOM long commands and replies"), "{reply:.200}");
    }
    assert_eq!(gateways.say(client, "EXISTS a b c d"), ":3");
}
