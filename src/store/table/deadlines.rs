//! A tournament tree that finds the next entry of a table to expire.
//!
//! ```text
//!                 10:03                  a tournament: each node has the earlier of its two children
//!         10:04           10:03
//!     10:04   11:00   none    10:03      the first deadline of each block
//!     ▯▯▯▯▯   ▯▯▯▯▯   ▯▯▯▯▯   ▯▯▯▯▯      blocks of entries, which hold their own deadlines
//! ```
//!
//! An index row for each key would cost more than a short key does. This costs some four bytes a key, and a write
//! touches it only if its key was or becomes the first of its block. It is exact, so the order of removal follows from
//! the content alone, and nothing piles up that a later entry of the log would have to sort out.

use super::entry::Entry;
use crate::cache::prefetch;
use crate::relocation::Relocation;

/// The sort key that orders an entry's expiry within its slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ExpirySortKey {
    /// The entry's earliest deadline, on its slot's clock.
    pub(crate) deadline: u64,
    pub(crate) name_hash: u64,
}

/// A tournament tree over the earliest [`ExpirySortKey`] of each block of a table.
#[derive(Clone, Default)]
pub(super) struct ExpiryTree {
    /// The tree as an array: node 1 is the root, and node `n` has the children `2n` and `2n + 1`. The second half holds
    /// one leaf per table block. Empty until an entry has a deadline.
    nodes: Box<[ExpirySortKey]>,
}

impl ExpirySortKey {
    /// The key for "no deadline", which sorts after all others.
    const NEVER: Self = Self { deadline: u64::MAX, name_hash: u64::MAX };

    #[inline]
    fn new(deadline: u64, name_hash: u64) -> Self {
        if deadline == 0 { Self::NEVER } else { Self { deadline, name_hash } }
    }

    fn none_if_never(self) -> Option<Self> {
        (self != Self::NEVER).then_some(self)
    }
}

/// Returns the earliest deadline in `entries`, or 0 if there is none.
#[inline]
pub(super) fn first_deadline(entries: &[Entry]) -> u64 {
    let before = entries.iter().map(|entry| entry.deadlines().earliest().wrapping_sub(1)).min();
    before.map_or(0, |before| before.wrapping_add(1))
}

/// Returns the first of `entries` to expire. Hashes only the names of the entries with the earliest deadline.
pub(super) fn first_expiry(entries: &[Entry]) -> Option<ExpirySortKey> {
    let deadline = Some(first_deadline(entries)).filter(|&deadline| deadline != 0)?;
    let tied = entries.iter().filter(|entry| entry.deadlines().earliest() == deadline);
    tied.map(|entry| ExpirySortKey { deadline, name_hash: entry.name_hash() }).min()
}

pub(super) fn first_matching_expiry(
    entries: &[Entry],
    filter: &dyn Fn(ExpirySortKey) -> bool,
) -> Option<ExpirySortKey> {
    let all =
        entries.iter().map(|it| ExpirySortKey::new(it.deadlines().earliest(), it.name_hash()));
    all.filter_map(ExpirySortKey::none_if_never).filter(|&due| filter(due)).min()
}

impl ExpiryTree {
    /// Returns whether the tree is empty because no entry of the table has had a deadline yet.
    #[inline]
    pub(super) const fn is_unused(&self) -> bool {
        self.nodes.is_empty()
    }

    pub(super) fn earliest(&self) -> Option<ExpirySortKey> {
        self.nodes.get(1)?.none_if_never()
    }

    #[inline]
    pub(super) fn prefetch_block(&self, block: usize) {
        self.nodes.get(self.leaf_count() + block).into_iter().for_each(prefetch);
    }

    /// Returns the earliest expiry in `block`, or `NEVER` if it has none.
    #[inline]
    pub(super) fn earliest_in_block(&self, block: usize) -> ExpirySortKey {
        self.nodes.get(self.leaf_count() + block).copied().unwrap_or(ExpirySortKey::NEVER)
    }

    /// Records that an entry's earliest deadline in `block` changed from `old` to `new`, where 0 means no deadline or
    /// no entry. `entries` returns the block's current entries.
    #[inline]
    pub(super) fn update<'a>(
        &mut self,
        block: usize,
        hash: u64,
        old: u64,
        new: u64,
        entries: impl FnOnce() -> &'a [Entry],
    ) {
        let first = self.earliest_in_block(block);
        if ExpirySortKey::new(new, hash) < first {
            self.set_earliest_in_block(block, ExpirySortKey::new(new, hash));
        } else if old != 0 && ExpirySortKey::new(old, hash) == first {
            let earliest = first_expiry(entries()).unwrap_or(ExpirySortKey::NEVER);
            self.set_earliest_in_block(block, earliest);
        }
    }

    /// Returns the earliest expiry for which `filter` is true, skipping blocks that cannot beat the best so far.
    pub(super) fn earliest_matching<'a>(
        &self,
        entries: &dyn Fn(usize) -> &'a [Entry],
        filter: &dyn Fn(ExpirySortKey) -> bool,
    ) -> Option<ExpirySortKey> {
        let (mut best, mut open) = (ExpirySortKey::NEVER, vec![1]);
        while let Some(node) = open.pop() {
            if self.nodes.get(node).is_none_or(|&first| first >= best) {
                continue;
            }
            if let Some(block) = node.checked_sub(self.leaf_count()) {
                let earliest = first_matching_expiry(entries(block), filter);
                best = best.min(earliest.unwrap_or(ExpirySortKey::NEVER));
            } else {
                let earlier = 2 * node + usize::from(self.nodes[2 * node + 1] == self.nodes[node]);
                open.extend([earlier ^ 1, earlier]);
            }
        }
        best.none_if_never()
    }

    /// Picks a table block that contains an expiring entry, using the bits of a random number.
    pub(super) fn random_block_with_expiry(&self, mut draw: u64) -> Option<usize> {
        self.earliest()?;
        let mut node = 1;
        while node < self.leaf_count() {
            let child = 2 * node + usize::from(draw & 1 == 1);
            node = if self.nodes[child] == ExpirySortKey::NEVER { child ^ 1 } else { child };
            draw >>= 1;
        }
        Some(node - self.leaf_count())
    }

    /// Shrinks the tree if the table has far fewer blocks than the tree has leaves.
    pub(super) fn maybe_shrink(&mut self, blocks: usize) {
        if self.leaf_count() > 4 * blocks.max(1) {
            self.resize(self.leaf_count() / 2);
        }
    }

    /// Returns the number of leaves in the tree. Each leaf tracks the earliest expiry in one block of the table.
    #[inline]
    const fn leaf_count(&self) -> usize {
        self.nodes.len() / 2
    }

    fn set_earliest_in_block(&mut self, block: usize, first: ExpirySortKey) {
        if block >= self.leaf_count() {
            self.resize((block + 1).next_power_of_two());
        }
        let (mut node, mut winner) = (self.leaf_count() + block, first);
        while node > 0 && self.nodes[node] != winner {
            self.nodes[node] = winner;
            winner = winner.min(self.nodes[node ^ 1]);
            node /= 2;
        }
    }

    fn resize(&mut self, width: usize) {
        let (mut nodes, kept) =
            (vec![ExpirySortKey::NEVER; 2 * width], self.leaf_count().min(width));
        nodes[width..][..kept].copy_from_slice(&self.nodes[self.leaf_count()..][..kept]);
        for node in (1..width).rev() {
            nodes[node] = nodes[2 * node].min(nodes[2 * node + 1]);
        }
        self.nodes = nodes.into();
    }

    pub(super) fn relocate(&mut self, step: &mut Relocation<'_>) {
        step.visit_slice(&mut self.nodes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::{KeyMeta, Name, Table};

    #[test]
    fn a_table_tracks_its_next_entry_to_expire() {
        for keys in [5, 12, 40, 700] {
            let (mut rng, mut table) = (fastrand::Rng::with_seed(keys), Table::new());
            for step in 0..6_000 {
                let is_growing = step / 1_500 % 2 == 0;
                let key = rng.u64(..keys).to_le_bytes();
                // Use few distinct deadlines, so that many entries share one.
                let (name, meta) =
                    (Name::of_user_key(&key), KeyMeta { version: 1, expiry: rng.u64(..9) });
                match table.find(name.hash(), name) {
                    Some(at) if rng.u8(..8) == 0 => {
                        let entry = table.remove(at);
                        table.undo_remove(at, entry);
                    }
                    Some(at) if !is_growing || rng.u8(..8) == 0 => drop(table.remove(at)),
                    Some(at) => {
                        let old = table.entry(at).unwrap().expiry();
                        table.entry_mut(at).0.set_meta(meta);
                        table.update_deadline(at, name.hash(), old, meta.expiry);
                    }
                    None if is_growing => _ = table.push(name, b"value", meta),
                    None => {}
                }
                let expiring = table.entries().filter(|it| it.expiry() != 0);
                let all: Vec<_> =
                    expiring.map(|it| ExpirySortKey::new(it.expiry(), it.name_hash())).collect();
                let (first, filter) =
                    (all.iter().copied().min(), |it: ExpirySortKey| it.name_hash % 16 == 1);
                assert_eq!(table.first_expiry(), first, "{keys} keys, step {step}");
                assert_eq!(table.first_deadline(), first.map_or(0, |it| it.deadline));
                let first_fitting = all.into_iter().filter(|&it| filter(it)).min();
                assert_eq!(table.first_matching_expiry(&filter), first_fitting);
                let any =
                    table.random_expiring_position(rng.u64(..)).map(|at| table.entry(at).unwrap());
                assert_eq!(any.map(|it| it.expiry() != 0), first.map(|_| true));
            }
        }
    }
}
