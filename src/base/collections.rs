//! Hash maps without random state, and ordered collections that are quick to compile.
//!
//! All hash maps use one fixed seed, so that a run can be replayed. Their order of iteration means nothing and is never
//! relied upon (`clippy::iter_over_hash_type`).

mod sort;
#[cfg(test)]
mod tests;
mod vec_map;
mod vec_set;

use foldhash::fast::FixedState;
pub use sort::ColdSort;
pub use vec_map::{Entry, VecMap};
pub use vec_set::VecSet;

/// A hash map whose behaviour is the same in every run.
pub type Map<K, V> = std::collections::HashMap<K, V, FixedState>;

/// A hash set whose behaviour is the same in every run.
pub type Set<K> = std::collections::HashSet<K, FixedState>;
