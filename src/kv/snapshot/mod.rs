//! Snapshots, restores and backup views of the state, and incremental freeing of discarded states.

pub(crate) mod decisions;
pub(crate) mod image;
pub(crate) mod remains;
pub(crate) mod restore;
pub(crate) mod writer;
