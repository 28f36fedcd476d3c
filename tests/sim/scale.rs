//! Measures the cost of moves, repairs and restarts on links, disks and cores with limited speed.

use sunstar::base::{Micros, NodeId};
use sunstar::sim::{ClusterSpec, PhaseCosts, ScaleRun};

const VALUE_BYTES: usize = 1_000;

/// A cluster spreads its keys, rests, loses a node, gains one and restarts.
fn life(nodes: u16, cores: u16, keys: u64) -> [(&'static str, PhaseCosts); 5] {
    let mut scale = ScaleRun::new(1, ClusterSpec::production_like(nodes, cores), keys, VALUE_BYTES);
    let shown = |phase, costs| {
        println!("{nodes} nodes with {cores} cores, {phase}: {costs:?}");
        (phase, costs)
    };
    let phases = [
        shown("spread", scale.spread_slots()),
        shown("rest", scale.run_steady_load()),
        shown("lose", scale.lose_node(NodeId(5))),
        shown("gain", scale.add_node()),
        shown("restart", scale.restart_all()),
    ];
    scale.verify_history();
    phases
}

#[test]
fn ten_times_the_groups_cost_a_node_at_most_twelve_times_as_much() {
    // `cargo xtask scale` sets the variable: 960 groups take minutes and gigabytes.
    let (few, many, keys) = match std::env::var_os("SUNSTAR_SCALE_LARGE") {
        Some(_) => ((32, 3), (30, 32), 50_000),
        None => ((5, 2), (5, 20), 8_000),
    };
    let [small, large] = [few, many].map(|(nodes, cores)| life(nodes, cores, keys));
    for ((phase, small), (_, large)) in small.into_iter().zip(large) {
        let is_in_proportion = large.peak_node_messages <= 12 * small.peak_node_messages;
        assert!(is_in_proportion, "{phase}: {small:?}, {large:?}");
        assert!(
            large.peak_node_sockets <= 12 * small.peak_node_sockets,
            "{phase}: {small:?}, {large:?}"
        );
    }
    for (_, spread) in [small[0], large[0]] {
        assert_eq!(spread.failed_commands, 0, "{spread:?}");
        // Each key goes to three replicas, and each slot takes a few messages and entries.
        assert!(
            spread.traffic_bytes < keys * VALUE_BYTES as u64 * 7 / 2 + 16_384 * 1_100,
            "{spread:?}"
        );
        assert!(spread.latency_max < Micros::from_millis(250), "{spread:?}");
    }
}

#[test]
fn a_follower_of_a_nearly_full_node_needs_one_snapshot() {
    let shape = ClusterSpec {
        groups: 1,
        concentrates_slots: false,
        memory_max: 32 << 20,
        segment_bytes: 2 << 20,
        live_segments_max: 2,
        ..ClusterSpec::production_like(3, 1)
    };
    let mut scale = ScaleRun::new(1, shape, 1_550, 16_000);
    let costs = scale.catch_up_node(NodeId(3), 8);
    assert_eq!((costs.snapshot_transfers, costs.failed_commands), (1, 0), "{costs:?}");
    scale.verify_history();
}
