//! Tests real clusters under faults, bad input and operators' mistakes. They need only the server binary that
//! cargo builds, or the one that `SUNSTAR_TESTBED_PROGRAM` names.
//!
//! No test sleeps for a fixed time. Each step waits for a condition, with a timeout that is generous enough
//! for a small machine with a slow disk. A failed test prints the tails of its nodes' logs.

mod backup;
mod cases;
mod cores;
mod cpuset;
mod descriptors;
mod exactly_once;
mod exporting;
mod first_start;
mod founding;
mod garbage;
mod gathering;
mod importing;
mod kill;
mod leader_zone;
mod leaving;
mod lifecycle;
mod lost_files;
mod merged;
mod nodes;
mod operators;
mod parting;
mod replacement;
mod rot;
mod routing;
#[cfg(test)]
mod security;
mod settings;
mod skipping;
mod starts;
mod supervision;
#[expect(dead_code, unused_imports, reason = "`tests/features` uses the rest")]
#[path = "../support/cluster/mod.rs"]
mod support;
mod tour;

const SERVER: &str = env!("CARGO_BIN_EXE_sunstar-tested");
const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
