//! What cluster version 7 added to the recording of `consumers.rs`: random numbers that each replay must draw again,
//! sessions that gateways own, long replies across groups, a group that was split and one that was replaced.

use serde_json::{Value, json};
use sunstar_testbed::Cluster;

use super::across::Contents;
use super::consumers;

pub(super) const CONTENTS: Contents = Contents { audit, ..consumers::CONTENTS };

fn audit(cluster: &Cluster) -> Option<String> {
    let placement = cluster.all()[0].json("/placement");
    let groups = placement["groups"].as_array().into_iter().flatten();
    let groups: Value =
        groups.map(|it| json!([it["group"], it["members"], it["slot_count"]])).collect();
    if groups != json!([[1, [1, 2, 3], 5462], [2, [1, 2, 3], 5461], [4, [1, 2, 3], 5461]]) {
        return Some(format!("the groups have changed: {groups}"));
    }
    (consumers::CONTENTS.audit)(cluster)
}
