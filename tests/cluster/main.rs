//! Whole clusters: real processes, real sockets, real disks. Needs nothing but the server's binary: the
//! one that cargo builds, or the one that `SUNSTAR_TESTBED_PROGRAM` names.
//!
//! Nothing here waits by the clock: each step waits for a condition, and a deadline, generous enough
//! for a small machine with a slow disk, only ends what has failed. A failed test prints the ends of
//! its nodes' logs.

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
