//! Tests that slots stay in one group until spreading them is worthwhile.

use serde_json::{Value, json};
use sunstar_testbed::resp::Connection;
use sunstar_testbed::{Cluster, Node, Shape, wait_until};

use crate::support::resp::fill;
use crate::support::{ONE_SMP2, STEADY, start_redis};

fn status(cluster: &Cluster) -> Value {
    cluster.all()[0].json("/status")
}

/// Pipelines increments of keys all over the slots, until the slots rest in that layout. Returns their owners.
fn count_until(cluster: &Cluster, redis: &mut Connection, layout: &str) -> Value {
    let lines: Vec<_> = (0..50).map(|key| format!("INCR {layout}{key}")).collect();
    let mut count = 0;
    wait_until(layout, || {
        let rests =
            status(cluster)["keys"]["layout"] == layout && cluster.ctl().json(&["health"]).0 == 0;
        count += 1;
        assert_eq!(redis.ask_all(&lines).expect("replies"), vec![format!(":{count}"); lines.len()]);
        rests
    });
    status(cluster)["keys"]["groups"].take()
}

#[test]
fn a_new_cluster_is_gathered_when_it_is_ready_and_spreads_when_a_node_is_half_full() {
    let (cluster, mut redis) =
        start_redis(Shape { nodes: 4, smp: 1 }, &["--resp-forward", "--memory=64MiB", STEADY]);
    assert_eq!(status(&cluster)["cores"][0]["groups"][1]["slots"], 16_384);
    wait_until("all nodes report their load", || status(&cluster)["keys"]["forecast"].is_object());
    fill(&mut redis, "key:", 0..100);
    wait_until("the status says when the keys will spread", || {
        let said = cluster.ctl().command(&["status"]).output().expect("the program runs").stdout;
        let said = String::from_utf8_lossy(&said);
        assert!(said.contains("Keys are in g1: gathered at the first start"), "{said}");
        said.contains("They spread to n4 once a node uses over half of its memory")
    });

    fill(&mut redis, "key:", 100..370);
    assert_ne!(count_until(&cluster, &mut redis, "balanced"), json!([1]));
    wait_until("no node is half full", || {
        let mut statuses = cluster.all().iter().map(Node::status);
        statuses.all(|status| status.is_some_and(|it| it.cores[0].state_bytes < 32 << 20))
    });
    assert_eq!(redis.ask("DBSIZE"), ":420");
}

#[test]
fn an_operator_gathers_and_spreads_under_load() {
    let (cluster, mut redis) = start_redis(ONE_SMP2, &["--resp-forward", "--groups=2"]);
    assert_eq!(count_until(&cluster, &mut redis, "manual"), json!([1, 2]));
    cluster.ctl().done(&["gather"]);
    assert_eq!(count_until(&cluster, &mut redis, "pinned"), json!([1]));
    cluster.ctl().done(&["spread"]);
    assert_eq!(count_until(&cluster, &mut redis, "spread"), json!([1, 2]));
}
