//! Commands on the cluster.

use super::{Command, Run};
use crate::commands::cluster;

pub(super) const ROWS: &[Command] = &[
    Command {
        name: "asking",
        arity: 1,
        flags: "fast",
        keys: &[],
        group: "cluster",
        since: "3.0.0",
        summary: "Signals that a cluster client is following an -ASK redirect.",
        run: Run::Here(cluster::asking),
    },
    Command {
        name: "cluster",
        arity: -2,
        flags: "",
        keys: &[],
        group: "cluster",
        since: "3.0.0",
        summary: "A container for Redis Cluster commands.",
        run: Run::Words(cluster::CLUSTER),
    },
    Command {
        name: "readonly",
        arity: 1,
        flags: "loading stale fast",
        keys: &[],
        group: "cluster",
        since: "3.0.0",
        summary: "Enables read-only queries for a connection to a Redis Cluster replica node.",
        run: Run::Here(cluster::read_only),
    },
    Command {
        name: "readwrite",
        arity: 1,
        flags: "loading stale fast",
        keys: &[],
        group: "cluster",
        since: "3.0.0",
        summary: "Enables read-write queries for a connection to a Redis Cluster replica node.",
        run: Run::Here(cluster::read_write),
    },
];
