//! Each concern of the reactor's `Replica` keeps its fields to itself: other folders call its methods.
//!
//! Rust cannot say this, because a concern's state lies in `state/`, below the `Replica` that holds it, and its
//! steps lie in a folder above.

use crate::source::{SourceFile, tokens};

/// A field of `Replica`, and the folder of `src/reactor` that owns it. `requests` and `durable` are missing because
/// they are the replica's queues and log positions, which every concern works on.
const OWNERS: &[(&str, &str)] = &[
    ("catching_up", "recovery"),
    ("clock_state", "time"),
    ("divergence", "agreement"),
    ("event_publisher", "pubsub"),
    ("incoming_snapshot", "snapshots"),
    ("lanes", "merging"),
    ("leadership", "leadership"),
    ("membership", "members"),
    ("memory", "memory"),
    ("shard_master", "master"),
    ("slot_migration", "movement"),
];

/// The folders that define, rebuild or report a whole replica.
const WHOLE: &[&str] = &["state", "replica", "recovery", "status"];

pub(crate) fn violations(file: &SourceFile) -> Vec<String> {
    let folder = file.path.split('/').nth(2).unwrap_or_default();
    if WHOLE.contains(&folder) || file.path.contains("tests") {
        return Vec::new();
    }
    let found = tokens(&file.text);
    let reaches = found.windows(6).filter_map(|window| {
        let [holder, dot, concern, second_dot, field, next] =
            std::array::from_fn(|at| window[at].text.as_str());
        let (_, owner) = OWNERS.iter().find(|(name, _)| *name == concern)?;
        // The core and the shard map have fields of the same names.
        let is_of_replica = dot == "." && !["core", "map", "self"].contains(&holder);
        (is_of_replica && second_dot == "." && next != "(" && *owner != folder).then(|| {
            format!("{}:{}: `{concern}.{field}` belongs to `{owner}`", file.path, window[4].line)
        })
    });
    reaches.collect()
}
