//! Tests every feature on real clusters of the server that Cargo builds, or that `SUNSTAR_TESTBED_PROGRAM` names.
//!
//! Everybody waits for these tests, so a feature's further faults and refusals belong in `tests/cluster`.

mod across;
mod backup;
mod collections;
mod coordination;
mod core_ports;
mod cores;
mod feeds;
mod files;
mod following;
mod gathering;
mod history;
mod importing;
mod inspect;
mod keys;
mod kill;
mod lanes;
mod live_import;
mod load;
mod long_values;
mod machine;
mod manual;
mod membership;
mod memory;
mod metrics;
mod modes;
mod nodes;
mod pubsub;
mod quorum;
mod resp;
mod ring;
mod rot;
mod settings;
mod simulator;
mod skipping;
mod supervision;
#[cfg(test)]
mod tls;
mod tokio_client;
mod transactions;
mod users;

#[expect(dead_code, unused_imports, reason = "`tests/cluster` uses the rest")]
#[path = "../support/cluster/mod.rs"]
mod support;

const SERVER: &str = env!("CARGO_BIN_EXE_sunstar");
const REPOSITORY: &str = env!("CARGO_MANIFEST_DIR");
