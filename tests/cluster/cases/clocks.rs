//! Wall clocks that are wrong.

use std::time::{Duration, Instant};

use sunstar_testbed::resp::Connection;
use sunstar_testbed::{Shape, ShiftedClock, wait_until};

use crate::support::testbed;

/// Kind: log time that jumps ahead, then stands still. A node whose clock is 20 s ahead led and went; a key that is
/// set to live 500 ms afterwards does not live until the other clocks have caught up.
#[test]
#[expect(clippy::disallowed_methods, reason = "a time to live is promised in real time")]
fn ttl_after_a_fast_clock() {
    let mut cluster = testbed().prepare(Shape { nodes: 3, smp: 1 });
    let address = cluster.serve_resp()[0];
    cluster.set("groups", 1);
    cluster.set("resp-forward", true);
    ShiftedClock::install(cluster.node(1).config_mut(), 20_000);
    cluster.start_all();
    wait_until("the fast clock is noticed", || cluster.all()[0].get("/health").1.contains("clock"));
    cluster.ctl().done(&["move-leader", "g1", "n2"]);
    let mut redis = Connection::connect(address);
    wait_until("the fast node has stamped a write", || {
        redis.ask("SET before 1") == "+OK" && cluster.all()[1].status().unwrap().led() == [1]
    });
    assert!(cluster.node(1).terminate().success());
    wait_until("the others take a write", || redis.ask("SET lock 1 PX 500") == "+OK");

    // Only a read that is sent too late and still finds the key fails, so a slow machine cannot make it fail.
    let acknowledged = Instant::now();
    wait_until("the key expires", || {
        let age = acknowledged.elapsed();
        let left = redis.ask("PTTL lock");
        let is_there = left.starts_with(':') && left != ":-2";
        assert!(!is_there || age < Duration::from_secs(3), "PTTL is {left} after {age:?}");
        left == ":-2"
    });
}
