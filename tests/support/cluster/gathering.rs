//! Asks where a cluster's slots are.

use serde_json::{Value, json};
use sunstar_testbed::resp::Connection;
use sunstar_testbed::{Cluster, wait_until};

pub(crate) fn status(cluster: &Cluster) -> Value {
    cluster.all()[0].json("/status")
}

/// Pipelines increments of keys all over the slots, until the slots rest in that layout. Returns their owners.
pub(crate) fn count_until(cluster: &Cluster, redis: &mut Connection, layout: &str) -> Value {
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
