//! Leader election: voting, stepping down, failure detection and leadership transfer (Raft, section 5.2).

mod liveness;
mod quiescence;
mod step_down;
mod transfer;
mod voting;
