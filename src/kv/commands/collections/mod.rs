//! Hashes, lists, sets and sorted sets: a file for each family, and those for the commands that several share.

mod algebra;
mod elements;
mod fields;
pub(super) mod hashes;
pub(super) mod lists;
pub(super) mod pops;
mod ranges;
pub(super) mod sets;
pub(super) mod sorted_sets;
