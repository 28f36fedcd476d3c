//! Snapshots: written to the disk, sent to followers, and received from leaders.
//!
//! `making` writes and installs snapshots, and `transfer` sends and receives them. `replacing` makes room for a
//! received one. Their bytes and their progress are in `state::snapshots`. `storage`, `memory` and `merging` decide when
//! one is needed.
//!
//! A snapshot keeps an old value only until it has written it. The first write to a key also copies about 50 bytes for
//! each of up to eight other keys, and those keys themselves if they have at most 224 bytes with their values. In a large
//! collection it copies up to 2 KiB of elements and as much of the index. In a string above 1 MiB it copies 16 KiB.
//!
//! A leader adds to a spool only while its free disk space exceeds twice the node's data plus four segments per core. A
//! follower needs 1.5 times the data plus those segments.

pub(crate) mod making;
mod replacing;
pub(crate) mod transfer;
