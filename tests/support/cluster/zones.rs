//! Starts clusters in zones, and waits for their repair and balance.

use serde_json::{Value, json};
use sunstar_testbed::resp::Connection;
use sunstar_testbed::{Cluster, Ctl, Node, Shape, wait_for, wait_until};

use crate::support::{items, set_each, testbed};

/// Starts one node per letter of `zones`, in the zone that the letter names.
pub(crate) fn in_zones(zones: &str, arguments: &[&str]) -> (Cluster, Connection) {
    let mut cluster = testbed().prepare(Shape { nodes: zones.len(), smp: 1 });
    let gateways = cluster.serve_resp();
    cluster.pass(&[&["--resp-forward"], arguments].concat());
    set_each(&mut cluster, "zone", zones.chars());
    cluster.start_all();
    (cluster, Connection::connect(gateways[0]))
}

pub(crate) fn fill(redis: &mut Connection, keys: usize) {
    for first in (0..keys).step_by(500) {
        let lines: Vec<_> =
            (first..first + 500).map(|key| format!("SETRANGE key:{key} 499 x")).collect();
        assert!(redis.ask_all(&lines).expect("replies").iter().all(|it| it == ":500"));
    }
}

/// Waits until the answer to a command satisfies `test`.
pub(crate) fn await_ctl(
    cluster: &Cluster,
    command: &str,
    what: &str,
    test: impl Fn(&Value) -> bool,
) -> Value {
    let running = cluster.all().iter().filter(|node| node.is_started()).map(Node::config);
    let ctl = Ctl::new(&cluster.all()[0].config().program, running.map(|it| it.admin));
    wait_for(what, || Some(ctl.json(&[command])).filter(|it| it.0 == 0 && test(&it.1))).1
}

pub(crate) fn members(view: &Value) -> Vec<Vec<u64>> {
    let groups = items(&view["groups"]).chain([&view["meta"]]);
    groups.map(|group| items(&group["members"]).filter_map(Value::as_u64).collect()).collect()
}

pub(crate) fn await_spread(cluster: &Cluster) {
    await_ctl(cluster, "health", "no zone's loss would stop anything", |it| {
        items(&it["zones"]).filter(|zone| zone["stops"] == json!([])).count() == 3
    });
}

pub(crate) fn state_bytes(cluster: &Cluster, position: usize) -> u64 {
    let status = wait_for("the node answers", || cluster.all()[position].status());
    status.cores.iter().map(|core| core.state_bytes).sum()
}

pub(crate) fn await_even(cluster: &Cluster, positions: &[usize]) {
    wait_until("the nodes of a zone hold about the same", || {
        let bytes = positions.iter().map(|&it| state_bytes(cluster, it));
        bytes.clone().min().map(|it| 5 * it) > bytes.max().map(|it| 4 * it)
    });
}
