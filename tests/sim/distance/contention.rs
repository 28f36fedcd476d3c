//! Clients of several nodes that want the same keys.

use sunstar::base::{GroupId, Micros, NodeId};
use sunstar::client::Reply;
use sunstar::sim::{ClusterSpec, Testbench};

use super::distant;

const SCRIPT: &str = "for _, key in ipairs(KEYS) do redis.call('INCR', key) end return 1";

/// The oldest gets a lock first, and no group has told its time to a gateway that has committed nothing yet.
#[test]
fn the_first_transaction_of_a_node_whose_clock_is_ahead_does_not_starve() {
    let mut bench = distant(ClusterSpec::for_measuring(3));
    for (node, ahead_us) in [(1, 0), (2, 3_600_000_000), (3, 0)] {
        bench.world.set_wall_skew(NodeId(node), ahead_us);
    }
    bench.run_for(Micros::from_secs(5));
    let [a, b, c] = [1, 2, 3].map(|group| bench.tag_in(GroupId(group)));
    let overtaken = count_overtakers(&mut bench, &["EVAL", SCRIPT, "3", &a, &b, &c]);
    assert!(overtaken <= 4, "{overtaken} transactions went first");
}

/// Lets clients of nodes 1 and 3 repeat `command`, and counts their replies while a client of node 2 sends it once.
fn count_overtakers(bench: &mut Testbench, command: &[&str]) -> usize {
    let [first, latecomer, third] = [1, 2, 3].map(|node| bench.connect(NodeId(node)));
    for client in [first, third] {
        bench.call(client, command);
    }
    for client in [first, third, latecomer] {
        bench.send(client, &[command]);
    }
    let mut count = 0;
    while count < 50 {
        bench.run_for(Micros::from_millis(1));
        if let Some((reply, _)) = bench.take_reply(latecomer) {
            assert_eq!(reply, Reply::Integer(1), "after {count} others");
            break;
        }
        for client in [first, third] {
            if bench.take_reply(client).is_some() {
                bench.send(client, &[command]);
                count += 1;
            }
        }
    }
    count
}
