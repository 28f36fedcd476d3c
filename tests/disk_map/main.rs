//! Tests the on-disk map example of `docs/raft-disk.md` in real processes, with default settings and TLS.
//!
//! `faults` is the test. `cluster` runs the processes, `network` stands between them, and `clients` records what they answer.

mod clients;
#[path = "../raft_server/cluster.rs"]
#[expect(dead_code, reason = "the counter's tests use the rest")]
mod cluster;
mod faults;
mod network;
