//! Snapshots, restores and backup views of the state, and incremental freeing of discarded states.

pub(crate) mod backup_view;
pub(crate) mod decisions;
pub(crate) mod garbage_queue;
pub(crate) mod restore;
pub(crate) mod writer;
