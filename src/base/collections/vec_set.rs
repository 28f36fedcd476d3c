//! An ordered set in a vector.

use std::{fmt, slice, vec};

/// A `BTreeSet` for few keys; see [`VecMap`](super::VecMap).
#[derive(Clone, PartialEq, Eq)]
pub struct VecSet<K>(
    /// The keys, strictly ascending.
    Vec<K>,
);

impl<K> VecSet<K> {
    /// An empty set.
    pub const fn new() -> Self {
        Self(Vec::new())
    }

    /// The number of keys.
    pub const fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the set is empty.
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The keys, in order.
    pub fn iter(&self) -> slice::Iter<'_, K> {
        self.0.iter()
    }

    /// Removes the least key.
    pub fn pop_first(&mut self) -> Option<K> {
        (!self.is_empty()).then(|| self.0.remove(0))
    }

    /// Retains only the keys for which `keeps` returns true, visiting them in order.
    pub fn retain(&mut self, keeps: impl FnMut(&K) -> bool) {
        self.0.retain(keeps);
    }

    /// Removes all keys.
    pub fn clear(&mut self) {
        self.0.clear();
    }
}

impl<K: Ord> VecSet<K> {
    /// Whether the set contains `key`.
    pub fn contains(&self, key: &K) -> bool {
        self.0.binary_search(key).is_ok()
    }

    /// The keys that are in exactly one of the two sets.
    #[must_use]
    pub fn symmetric_difference(&self, other: &Self) -> Self
    where
        K: Copy,
    {
        let all = self.iter().chain(other).copied();
        all.filter(|key| self.contains(key) != other.contains(key)).collect()
    }

    /// Inserts `key`, and returns whether it was absent.
    pub fn insert(&mut self, key: K) -> bool {
        let Err(at) = self.0.binary_search(&key) else { return false };
        self.0.insert(at, key);
        true
    }

    /// Removes `key`, and returns whether it was present.
    pub fn remove(&mut self, key: &K) -> bool {
        let Ok(at) = self.0.binary_search(key) else { return false };
        self.0.remove(at);
        true
    }
}

impl<K> Default for VecSet<K> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: fmt::Debug> fmt::Debug for VecSet<K> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_set().entries(self).finish()
    }
}

impl<K: Ord> Extend<K> for VecSet<K> {
    fn extend<I: IntoIterator<Item = K>>(&mut self, keys: I) {
        for key in keys {
            self.insert(key);
        }
    }
}

impl<K: Ord> FromIterator<K> for VecSet<K> {
    fn from_iter<I: IntoIterator<Item = K>>(keys: I) -> Self {
        let mut set = Self::new();
        set.extend(keys);
        set
    }
}

impl<K> IntoIterator for VecSet<K> {
    type Item = K;
    type IntoIter = vec::IntoIter<K>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

impl<'a, K> IntoIterator for &'a VecSet<K> {
    type Item = &'a K;
    type IntoIter = slice::Iter<'a, K>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}
