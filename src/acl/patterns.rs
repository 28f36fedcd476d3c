//! A selector's patterns of keys or of channels.
//!
//! A name can match a pattern only if it begins with the pattern's *literal prefix*, the bytes before its first special
//! one. So patterns are sorted by that prefix, and a name is compared with few of them, however many there are.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use sunstar_base::collections::ColdSort;
use sunstar_base::glob::Budget;
use sunstar_commands::rights::{KeyAccess, ends_in_wildcard};

/// Patterns with the access that each grants. After a [`push`](Self::push), call [`build_index`](Self::build_index)
/// before any lookup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct AclPatternSet {
    /// The patterns and their access, in insertion order.
    rules: Vec<(Vec<u8>, KeyAccess)>,
    /// The literal prefix of each rule, sorted by prefix and then by pattern.
    prefixes: Vec<LiteralPrefix>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LiteralPrefix {
    /// The position in `rules`.
    rule_index: usize,
    length: usize,
    /// The index of the nearest earlier entry whose prefix is a prefix of this one.
    parent: Option<usize>,
}

impl AclPatternSet {
    pub(crate) fn push(&mut self, pattern: &[u8], access: KeyAccess) {
        self.rules.push((pattern.to_vec(), access));
    }

    /// Merges duplicate patterns into their first occurrence, and sorts the index of literal prefixes.
    pub(crate) fn build_index(&mut self) {
        let mut positions = BTreeMap::new();
        for (pattern, access) in std::mem::take(&mut self.rules) {
            match positions.entry(pattern) {
                Entry::Vacant(entry) => {
                    self.rules.push((entry.key().clone(), access));
                    entry.insert(self.rules.len() - 1);
                }
                Entry::Occupied(entry) => {
                    let (_, granted) = &mut self.rules[*entry.get()];
                    *granted = granted.and(access);
                }
            }
        }
        let prefix = |(pattern, &rule_index): (&Vec<u8>, _)| {
            let length = literal_prefix(pattern).len();
            LiteralPrefix { rule_index, length, parent: None }
        };
        let mut prefixes: Vec<_> = positions.iter().map(prefix).collect();
        prefixes.cold_sort_by_key(|prefix| self.prefix_bytes(prefix));
        for at in 1..prefixes.len() {
            let mut parent = Some(at - 1);
            while let Some(other) = parent.map(|it| prefixes[it])
                && !self.prefix_bytes(&prefixes[at]).starts_with(self.prefix_bytes(&other))
            {
                parent = other.parent;
            }
            prefixes[at].parent = parent;
        }
        self.prefixes = prefixes;
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &(Vec<u8>, KeyAccess)> {
        self.rules.iter()
    }

    /// Whether exactly this pattern is present, and grants the `wanted` access.
    pub(crate) fn contains(&self, pattern: &[u8], wanted: KeyAccess) -> bool {
        let target = (literal_prefix(pattern), pattern);
        let sort_key =
            |it: &LiteralPrefix| (self.prefix_bytes(it), &self.rules[it.rule_index].0[..]);
        let found = self.prefixes.binary_search_by_key(&target, sort_key);
        found.is_ok_and(|at| self.rules[self.prefixes[at].rule_index].1.covers(wanted))
    }

    /// Whether a pattern that grants the `wanted` access matches `name`; `None` if the matching budget runs out.
    pub(crate) fn matches(
        &self,
        name: &[u8],
        wanted: KeyAccess,
        budget: &mut Budget,
    ) -> Option<bool> {
        self.any_matches(name, budget, |_, access| access.covers(wanted))
    }

    /// Like [`Self::matches`], for all names that begin with `prefix`. One pattern must match them all.
    pub(crate) fn covers_prefix(
        &self,
        prefix: &[u8],
        wanted: KeyAccess,
        budget: &mut Budget,
    ) -> Option<bool> {
        self.any_matches(prefix, budget, |it, access| access.covers(wanted) && ends_in_wildcard(it))
    }

    fn any_matches(
        &self,
        name: &[u8],
        budget: &mut Budget,
        suffices: impl Fn(&[u8], KeyAccess) -> bool,
    ) -> Option<bool> {
        // Find the last literal prefix that sorts at or before `name`. Every prefix of `name` is it or an ancestor.
        let mut next = self
            .prefixes
            .partition_point(|prefix| self.prefix_bytes(prefix) <= name)
            .checked_sub(1);
        while let Some(prefix) = next.map(|at| self.prefixes[at]) {
            let (pattern, access) = &self.rules[prefix.rule_index];
            if budget.matches(pattern, name)? && suffices(pattern, *access) {
                return Some(true);
            }
            next = prefix.parent;
        }
        Some(false)
    }

    fn prefix_bytes(&self, prefix: &LiteralPrefix) -> &[u8] {
        &self.rules[prefix.rule_index].0[..prefix.length]
    }
}

fn literal_prefix(pattern: &[u8]) -> &[u8] {
    pattern.split(|byte| b"*?[\\".contains(byte)).next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use sunstar_base::glob;

    use super::*;

    #[test]
    fn a_prefix_is_covered_only_if_all_its_keys_match() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut word = |bytes: &[u8], length_max: usize| -> Vec<u8> {
            (0..random.usize(1..=length_max)).map(|_| bytes[random.usize(..bytes.len())]).collect()
        };
        let mut covered = 0;
        for _ in 0..50_000 {
            let (pattern, prefix) = (word(b"a***?[[]^-\\", 6), word(b"a*]", 2));
            let mut patterns = AclPatternSet::default();
            patterns.push(&pattern, KeyAccess::READ);
            patterns.build_index();
            let covers = |access| patterns.covers_prefix(&prefix, access, &mut Budget::default());
            assert_eq!(covers(KeyAccess::WRITE), Some(false));
            if covers(KeyAccess::READ) == Some(true) {
                covered += 1;
                for rest in ["", "*", "z", "a]"] {
                    let key = [&prefix, rest.as_bytes()].concat();
                    assert!(glob::matches(&pattern, &key), "{}", pattern.escape_ascii());
                }
            }
        }
        assert!(covered > 1_000, "{covered}");
    }

    #[test]
    fn the_prefix_index_misses_no_pattern() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut word = |bytes: &[u8]| -> Vec<u8> {
            (0..random.usize(..5)).map(|_| bytes[random.usize(..bytes.len())]).collect()
        };
        for round in 0..1_000 {
            let given: Vec<_> = (0..round % 16).map(|_| word(b"aaabb*?[\\")).collect();
            let mut patterns = AclPatternSet::default();
            for pattern in &given {
                patterns.push(pattern, KeyAccess::READ);
            }
            patterns.build_index();
            for name in (0..20).map(|_| word(b"aabb*")) {
                let fits = given.iter().any(|pattern| glob::matches(pattern, &name));
                let found = patterns.matches(&name, KeyAccess::READ, &mut Budget::default());
                assert_eq!(found, Some(fits));
                assert_eq!(patterns.contains(&name, KeyAccess::READ), given.contains(&name));
                assert!(!patterns.contains(&name, KeyAccess::WRITE));
            }
        }
    }
}
