//! A machine's state outside the machine: written as a snapshot, restored from one, read by a backup, or being freed.

pub(crate) mod decisions;
pub(crate) mod image;
pub(crate) mod remains;
pub(crate) mod restore;
pub(crate) mod writer;
