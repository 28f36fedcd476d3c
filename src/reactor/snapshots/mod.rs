//! Snapshots: written to the disk, sent to followers, and received from leaders.
//!
//! Offers to write and install a snapshot (`making`), and to send or receive one (`transfer`). Their bytes and their
//! progress are in `state::snapshots`. `storage`, `memory` and `merging` decide when one is needed.

pub(crate) mod making;
pub(crate) mod transfer;
