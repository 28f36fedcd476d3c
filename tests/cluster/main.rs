//! Tests of whole clusters with real processes, sockets and disks. They need only the server binary that
//! cargo builds, or the one that `SUNSTAR_TESTBED_PROGRAM` names.
//!
//! No test sleeps for a fixed time. Each step waits for a condition, with a timeout that is generous enough
//! for a small machine with a slow disk. A failed test prints the tails of its nodes' logs.

mod across;
mod backup;
mod cores;
mod cpuset;
mod descriptors;
mod exactly_once;
mod exporting;
mod first_start;
mod founding;
mod garbage;
mod gathering;
mod history;
mod importing;
mod inspect;
mod keys;
mod kill;
mod lanes;
mod leader_zone;
mod leaving;
mod lifecycle;
mod load;
mod long_values;
mod lost_files;
mod machine;
mod manual;
mod membership;
mod memory;
mod merged;
mod metrics;
mod modes;
mod nodes;
mod operators;
mod parting;
mod pubsub;
mod quorum;
mod replacement;
mod resp;
mod ring;
mod rot;
mod routing;
#[cfg(test)]
mod security;
mod settings;
mod skipping;
mod starts;
mod supervision;
mod support;
mod transactions;
