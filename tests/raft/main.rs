//! Tests the Raft library through its host API, with golden scripts and random faults.
//!
//! - `scripts`: every file under `tests/scripts/raft` is run and compared with its expected trace.
//!   `UPDATE_EXPECT=1 cargo test --test raft` rewrites them.
//! - `storms`: randomised clusters with drops, reordering, crashes, cuts and changing members, each
//!   with its own fault rates, checked after every step and for progress afterwards.
//!   `SUNSTAR_RAFT_SEEDS=from..to cargo test --test raft storm` runs other seeds.
//! - `defaults`: hosts that keep `RaftConfig::new` and always restart with the same seed and clock value.
//! - `losses`: several replicas that may have lost data, and disks that revert to an older state.
//! - `paper`: what the Raft paper says, sentence by sentence.
//! - `matrix`: scenarios of replication, each with and without drops, pre-vote, a shared failure
//!   detector, and disks and state machines that take their time.
//! - `witnesses`: a leader that asks only a quorum to confirm its reads.

mod calm;
mod climate;
mod defaults;
mod dependencies;
mod disk;
mod group;
mod laws;
mod losses;
mod matrix;
mod node;
mod notation;
mod paper;
mod scripts;
mod storm;
mod storms;
mod submissions;
mod tally;
mod witnesses;
mod world;
