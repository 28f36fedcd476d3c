//! Commands on hashes, lists, sets and sorted sets: one module per type, plus modules for shared commands.

mod elements;
mod fields;
pub(super) mod hashes;
pub(super) mod lists;
pub(super) mod pops;
mod ranges;
mod set_operations;
pub(super) mod sets;
pub(super) mod sorted_sets;
