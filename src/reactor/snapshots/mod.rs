//! Snapshots: written to the disk, sent to followers, and received from leaders.
//!
//! `making` writes and installs snapshots, and `transfer` sends and receives them. `replacing` makes room for a
//! received one. Their bytes and their progress are in `state::snapshots`. `storage`, `memory` and `merging` decide when
//! one is needed.

pub(crate) mod making;
mod replacing;
pub(crate) mod transfer;
