//! Keys stay together until spreading pays.

use serde_json::{Value, json};
use sunstar_testbed::resp::Connection;
use sunstar_testbed::{Cluster, Shape, wait_until};

use crate::support::{STEADY, testbed};

fn start(shape: Shape, arguments: &[&str]) -> (Cluster, Connection) {
    let mut cluster = testbed().prepare(shape);
    let address = cluster.serve_resp()[0];
    cluster.pass(arguments);
    cluster.start_all();
    (cluster, Connection::connect(address))
}

fn status(cluster: &Cluster) -> Value {
    serde_json::from_str(&cluster.all()[0].get("/status").1).expect("JSON")
}

/// Pipelines increments of keys all over the slots, until the slots rest in that layout. Returns their owners.
fn count_until(cluster: &Cluster, redis: &mut Connection, layout: &str) -> Value {
    let lines: Vec<_> = (0..50).map(|key| format!("INCR {layout}{key}")).collect();
    let (lines, mut count) = (lines.iter().map(String::as_str).collect::<Vec<_>>(), 0);
    wait_until(layout, || {
        let rests =
            status(cluster)["keys"]["layout"] == layout && cluster.ctl().json(&["health"]).0 == 0;
        count += 1;
        for reply in redis.ask_all(&lines).expect("replies") {
            assert_eq!(reply, format!(":{count}"));
        }
        rests
    });
    status(cluster)["keys"]["groups"].take()
}

#[test]
fn a_new_cluster_is_gathered_when_it_is_ready_and_fills_an_added_node() {
    let (mut cluster, mut redis) = start(Shape { nodes: 3, smp: 1 }, &["--resp-forward", STEADY]);
    assert_eq!(status(&cluster)["cores"][0]["groups"][1]["slots"], 16_384);
    let said = cluster.ctl().command(&["status"]).output().expect("the program runs").stdout;
    let said = String::from_utf8_lossy(&said);
    assert!(said.contains("Keys are in g1: gathered at the first start"), "{said}");
    wait_until("all nodes report their load", || status(&cluster)["keys"]["forecast"].is_object());

    cluster.join(4, 1);
    assert_eq!(count_until(&cluster, &mut redis, "widened"), json!([1, 2, 3]));
    let epochs = cluster.ctl().done(&["epochs"]).to_string();
    assert!(epochs.contains("to fill the nodes evenly"), "{epochs}");
}

#[test]
fn an_operator_gathers_and_spreads_under_load() {
    let (cluster, mut redis) = start(Shape { nodes: 1, smp: 2 }, &["--resp-forward", "--groups=2"]);
    assert_eq!(count_until(&cluster, &mut redis, "manual"), json!([1, 2]));
    cluster.ctl().done(&["gather"]);
    assert_eq!(count_until(&cluster, &mut redis, "pinned"), json!([1]));
    cluster.ctl().done(&["spread"]);
    assert_eq!(count_until(&cluster, &mut redis, "spread"), json!([1, 2]));
}

#[test]
fn a_cluster_that_was_founded_otherwise_stays_as_it_is() {
    for at_first in ["--resp-forward=false", "--auto-placement=false", "--cluster-version-max=4"] {
        let (mut cluster, _) = start(Shape { nodes: 1, smp: 2 }, &["--resp-forward", at_first]);
        cluster.kill_all();
        cluster
            .node(0)
            .config_mut()
            .set("resp-forward", true)
            .unset("auto-placement")
            .unset("cluster-version-max");
        cluster.start_all();
        wait_until("the version allows it", || {
            status(&cluster)["cores"][0]["groups"][0]["version"].as_u64() >= Some(5)
        });
        assert_eq!(cluster.ctl().done(&["groups"])["epoch"], 1, "{at_first}");
    }
}
