//! Measures calls and transfers between distant nodes, in simulated time.

mod budgets;
mod bulk;
mod contention;
mod long_values;
mod pipelines;
mod reads;

use sunstar::base::{GroupId, Micros, NodeId};
use sunstar::client::Reply;
use sunstar::sim::{ClusterSpec, Testbench};

const ROUND_TRIP: Micros = Micros::from_millis(80);

/// Starts a cluster whose nodes are all one `ROUND_TRIP` apart.
fn distant(spec: ClusterSpec) -> Testbench {
    let mut bench = Testbench::new(1, spec);
    bench.set_all_round_trips(ROUND_TRIP);
    bench.run_for(Micros::from_secs(2));
    bench
}

#[test]
fn a_write_takes_the_distance_to_its_leader_and_on_to_the_nearest_follower() {
    let mut bench = distant(ClusterSpec::for_measuring(3));
    bench.set_round_trip(NodeId(1), NodeId(2), Micros::from_millis(30));
    let key = bench.tag_in(GroupId(1));
    for (node, millis) in [(1, 30), (2, 60), (3, 110)] {
        let client = bench.connect(NodeId(node));
        // The first write opens a connection and a session.
        bench.call(client, &["SET", &key, "1"]);
        let (reply, took) = bench.call(client, &["INCR", &key]);
        assert_eq!(reply, Reply::Integer(2));
        assert!((millis..millis + 10).contains(&(took.0 / 1_000)), "n{node}: {took:?}");
    }
}
