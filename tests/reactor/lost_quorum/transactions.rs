//! Tests quorum loss during a cross-group transaction: the operator is warned, and all locks are released.

use sunstar::base::ClusterVersion;
use tracing::Level;

use super::{A, B, Cluster, Past, ROUNDS, history, is_at_rest};
use crate::gateways::Gateways;
use crate::logged::logged;

/// The images of the survivors: before the transaction, between its commit and its `RUN`, and after its end.
const BEFORE: usize = 0;
const COMMITTED: usize = 1;
const ENDED: usize = 2;

fn gateways_before(cluster: Cluster) -> Gateways {
    let mut gateways = Gateways::before(cluster, true, ClusterVersion::NEWEST);
    gateways.first.enable_cross_group_txns();
    gateways
}

/// Commits a transaction whose home slot is B's slot 15495, and leaves A's slot 3300 locked.
fn committed() -> Past {
    let Past { cluster, images } = Past::new();
    let (mut gateways, client) = gateways_before(cluster).with_client();
    gateways.lost = Some(b"\x03\0\0\0RUN");
    assert_eq!(gateways.say_within(client, "MSET a 1 b 1", 300), "+OK");
    let mut past = Past { cluster: *gateways.cluster, images };
    past.rest();
    past
}

/// Finishes all transactions, as the gateways of all nodes would.
fn resolved(cluster: Cluster) -> Gateways {
    let mut gateways = gateways_before(cluster);
    for _ in 0..100 {
        let nodes = gateways.cluster.nodes.values();
        let unfinished: Vec<_> = nodes.flat_map(|node| node.reactor.open_txns()).collect();
        if unfinished.is_empty() {
            return gateways;
        }
        gateways.first.resolve_abandoned_txns(&unfinished, gateways.cluster.now);
        gateways.pass(100);
    }
    panic!("something stays held");
}

/// Asserts the warning that is logged about the transaction, if any, and the final values of `a` and `b`.
fn assert_outcome(mut cluster: Cluster, line: Option<&str>, values: &str) {
    let warnings = logged(Level::WARN, || {
        cluster.run_until(ROUNDS, |it| is_at_rest(it) && !history(it).is_empty());
    });
    let prefix = "a transaction across groups may be left in part: ";
    let told = warnings.iter().filter_map(|it| it.strip_prefix(prefix));
    let told: Vec<_> = told.filter_map(|it| it.split("; it began at").next()).collect();
    assert_eq!(told, Vec::from_iter(line));
    let epoch = history(&mut cluster).remove(0);
    let slots = epoch.split_once("left in part: ").map(|(_, slots)| slots);
    assert_eq!(slots, line.map(|_| "3300,15495"), "{epoch}");
    let (mut gateways, client) = resolved(cluster).with_client();
    assert_eq!(gateways.say(client, "MGET a b"), values);
}

#[test]
fn a_transaction_that_may_be_left_in_part_is_named_and_resolved() {
    let lacking = "it has committed in slots 3300,15495, but slots 3300 may lack its writes";
    let discarded = "slots 3300 discard its writes, but it may have committed in slot 15495 and others; \
                     held in 3300: SET \"b\"";
    let past = committed();
    assert_outcome(past.recovered(&[(A, BEFORE)], 0), Some(lacking), "*2 $1 1 $1 0");
    assert_outcome(past.recovered(&[(B, BEFORE)], 0), Some(discarded), "*2 $-1 $1 0");
    assert_outcome(past.recovered(&[(B, COMMITTED)], 0), None, "*2 $1 1 $1 1");

    let mut past = Past { cluster: *resolved(past.cluster).cluster, images: past.images };
    past.rest();
    assert_outcome(past.recovered(&[(A, COMMITTED)], 0), Some(discarded), "*2 $1 1 $1 0");
    assert_outcome(past.recovered(&[(A, ENDED)], 0), None, "*2 $1 1 $1 1");
    // The manual documents that this case cannot be detected.
    assert_outcome(past.recovered(&[(A, BEFORE)], 0), None, "*2 $1 1 $1 0");
}
