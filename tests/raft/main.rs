//! The Raft library driven from outside, as a host would: golden scripts, and clusters that suffer.
//!
//! - `scripts`: every file under `tests/scripts/raft` is run and compared with what it says.
//!   `UPDATE_EXPECT=1 cargo test --test raft` rewrites them.
//! - `storms`: randomised clusters with drops, reordering, crashes, cuts and changing members, each
//!   with a climate of its own, checked after every step and for progress afterwards.
//!   `SUNSTAR_RAFT_SEEDS=from..to cargo test --test raft storm` runs others than usual.
//! - `defaults`: hosts that keep `RaftConfig::new` and start with the same seed and time in every life.
//! - `losses`: several replicas in doubt at once, and disks that go back in time.
//! - `paper`: what the Raft paper says, sentence by sentence.
//! - `matrix`: scenarios of replication, each with and without drops, pre-vote, a shared failure
//!   detector, and disks and state machines that take their time.
//! - `witnesses`: a leader that asks only a quorum to confirm its reads.
//! - `planted`: storms or scripts must find every mistake made on purpose.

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
#[cfg(debug_assertions)]
mod planted;
mod scripts;
mod storm;
mod storms;
mod submissions;
mod tally;
mod witnesses;
mod world;
