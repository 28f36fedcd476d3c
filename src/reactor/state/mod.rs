//! The per-subsystem state of `Replica` and `CoreState`, and the logic that needs only that state.
//!
//! Nothing here depends on `Replica`. The code that acts on replicas is in the sibling folder with the subsystem's
//! name, whose `mod.rs` explains the subsystem.

pub(crate) mod agreement;
pub(crate) mod catching_up;
pub(crate) mod clients;
pub(crate) mod current_entry;
pub(crate) mod directory;
#[cfg(test)]
pub(crate) mod fixtures;
pub(crate) mod leadership;
pub(crate) mod master;
pub(crate) mod membership;
pub(crate) mod memory;
pub(crate) mod merging;
pub(crate) mod movement;
pub(crate) mod skipping;
pub(crate) mod snapshots;
pub(crate) mod storage;
pub(crate) mod time;
pub(crate) mod timers;

/// A replica's position in `Host::replicas`, which never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ReplicaIndex(pub usize);
