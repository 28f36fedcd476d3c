//! How the table of users reaches every core, and when a core may trust its copy. It also holds the cluster's settings.
//!
//! Owns [`AclUserReplicator`](state::AclUserReplicator). Emits `Effects::user_table` for authenticating clients, and handles
//! `changes` on the shard
//! master.
//!
//! ```text
//!  group 0's log ──▶ core 0 ──▶ the other cores, and the disk
//!                      │ ▲
//!     every batch names│ │a node with an older version asks for the table
//!     its version      ▼ │
//!                   other nodes
//! ```
//!
//! A change is answered once a majority of every group has stored it, except for groups that serve no slots. So a node
//! that has heard from a majority of group 0, or of any group that owns slots, has heard of every answered change.
//! Until it has, and while it knows of a version that it lacks, its table
//! is not `Freshness::Current` and no keys are served. Group 0 is needed only for changes.

mod changes;
mod propagation;
pub(crate) mod state;
