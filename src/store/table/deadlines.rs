//! Which entry of a table is the first to go.
//!
//! ```text
//!                 10:03                  a tournament: each node has the earlier of its two children
//!         10:04           10:03
//!     10:04   11:00   none    10:03      the first deadline of each block
//!     ▯▯▯▯▯   ▯▯▯▯▯   ▯▯▯▯▯   ▯▯▯▯▯      blocks of entries, which hold their own deadlines
//! ```
//!
//! A row for each key would cost more than a short key does. This costs some four bytes a key, and a write touches it
//! only if its key was or becomes the first of its block. It is exact, so the order of removal follows from the content
//! alone, and nothing piles up that a later entry of the log would have to sort out.

use super::entry::Entry;

/// An entry's place in the order of removal within its slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Due {
    /// Its first deadline, in the time of its slot.
    pub(crate) deadline: u64,
    /// The hash of its name.
    pub(crate) hash: u64,
}

/// The first [`Due`] of each block of a table, and of all.
#[derive(Clone, Default)]
pub(super) struct Tournament {
    /// Node 1 is the root, and node `n` has the children `2n` and `2n + 1`. The second half are the blocks.
    /// Empty until an entry has a deadline.
    nodes: Box<[Due]>,
}

impl Due {
    /// Behind all others.
    const NEVER: Self = Self { deadline: u64::MAX, hash: u64::MAX };

    #[inline]
    fn of(deadline: u64, hash: u64) -> Self {
        if deadline == 0 { Self::NEVER } else { Self { deadline, hash } }
    }

    fn if_any(self) -> Option<Self> {
        (self != Self::NEVER).then_some(self)
    }
}

/// The first deadline of some entries; 0 if they have none.
#[inline]
pub(super) fn first_deadline(entries: &[Entry]) -> u64 {
    let before = entries.iter().map(|entry| entry.deadlines().first().wrapping_sub(1)).min();
    before.map_or(0, |before| before.wrapping_add(1))
}

/// The first of some entries. Only those of the first deadline are hashed.
pub(super) fn first_due(entries: &[Entry]) -> Option<Due> {
    let deadline = Some(first_deadline(entries)).filter(|&deadline| deadline != 0)?;
    let tied = entries.iter().filter(|entry| entry.deadlines().first() == deadline);
    tied.map(|entry| Due { deadline, hash: entry.hash() }).min()
}

/// The first of some entries that `fits`.
pub(super) fn first_fitting(entries: &[Entry], fits: &dyn Fn(Due) -> bool) -> Option<Due> {
    let all = entries.iter().filter_map(|it| Due::of(it.deadlines().first(), it.hash()).if_any());
    all.filter(|&due| fits(due)).min()
}

impl Tournament {
    /// Whether no entry has had a deadline.
    #[inline]
    pub(super) const fn is_unused(&self) -> bool {
        self.nodes.is_empty()
    }

    pub(super) fn first(&self) -> Option<Due> {
        self.nodes.get(1)?.if_any()
    }

    /// The first of a block; behind all others if it has none.
    #[inline]
    pub(super) fn of_block(&self, block: usize) -> Due {
        self.nodes.get(self.width() + block).copied().unwrap_or(Due::NEVER)
    }

    /// The entry of this hash had the first deadline `old` in `block` and now has `new`; 0 is none, also if it has come or
    /// gone. `entries`: those of the block as they are now.
    #[inline]
    pub(super) fn replace<'a>(
        &mut self,
        block: usize,
        hash: u64,
        old: u64,
        new: u64,
        entries: impl FnOnce() -> &'a [Entry],
    ) {
        let first = self.of_block(block);
        if Due::of(new, hash) < first {
            self.set(block, Due::of(new, hash));
        } else if old != 0 && Due::of(old, hash) == first {
            self.set(block, first_due(entries()).unwrap_or(Due::NEVER));
        }
    }

    /// The first that `fits`. It looks only into blocks that have an earlier one than the best so far.
    pub(super) fn first_fitting<'a>(
        &self,
        entries: &dyn Fn(usize) -> &'a [Entry],
        fits: &dyn Fn(Due) -> bool,
    ) -> Option<Due> {
        let (mut best, mut open) = (Due::NEVER, vec![1]);
        while let Some(node) = open.pop() {
            if self.nodes.get(node).is_none_or(|&first| first >= best) {
                continue;
            }
            if let Some(block) = node.checked_sub(self.width()) {
                best = best.min(first_fitting(entries(block), fits).unwrap_or(Due::NEVER));
            } else {
                let earlier = 2 * node + usize::from(self.nodes[2 * node + 1] == self.nodes[node]);
                open.extend([earlier ^ 1, earlier]);
            }
        }
        best.if_any()
    }

    /// A block that has a deadline, chosen by the bits of a random number.
    pub(super) fn any_block(&self, mut draw: u64) -> Option<usize> {
        self.first()?;
        let mut node = 1;
        while node < self.width() {
            let child = 2 * node + usize::from(draw & 1 == 1);
            node = if self.nodes[child] == Due::NEVER { child ^ 1 } else { child };
            draw >>= 1;
        }
        Some(node - self.width())
    }

    /// Gives memory back if the table has far fewer blocks than it had.
    pub(super) fn maybe_shrink(&mut self, blocks: usize) {
        if self.width() > 4 * blocks.max(1) {
            self.resize(self.width() / 2);
        }
    }

    /// How many blocks it has room for.
    #[inline]
    const fn width(&self) -> usize {
        self.nodes.len() / 2
    }

    fn set(&mut self, block: usize, first: Due) {
        if block >= self.width() {
            self.resize((block + 1).next_power_of_two());
        }
        let (mut node, mut winner) = (self.width() + block, first);
        while node > 0 && self.nodes[node] != winner {
            self.nodes[node] = winner;
            winner = winner.min(self.nodes[node ^ 1]);
            node /= 2;
        }
    }

    fn resize(&mut self, width: usize) {
        let (mut nodes, kept) = (vec![Due::NEVER; 2 * width], self.width().min(width));
        nodes[width..][..kept].copy_from_slice(&self.nodes[self.width()..][..kept]);
        for node in (1..width).rev() {
            nodes[node] = nodes[2 * node].min(nodes[2 * node + 1]);
        }
        self.nodes = nodes.into();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::{Meta, Name, Table};

    #[test]
    fn a_table_knows_its_first_entry_to_go() {
        for keys in [5, 12, 40, 700] {
            let (mut rng, mut table) = (fastrand::Rng::with_seed(keys), Table::new());
            for step in 0..6_000 {
                let is_growing = step / 1_500 % 2 == 0;
                let key = rng.u64(..keys).to_le_bytes();
                // Few deadlines, so that many are tied.
                let (name, meta) = (Name::of_key(&key), Meta { version: 1, expiry: rng.u64(..9) });
                match table.find(name.hash(), name) {
                    Some(at) if rng.u8(..8) == 0 => {
                        let entry = table.remove(at);
                        table.put_back(at, entry);
                    }
                    Some(at) if !is_growing || rng.u8(..8) == 0 => drop(table.remove(at)),
                    Some(at) => {
                        let old = table.entry(at).unwrap().expiry();
                        table.entry_mut(at).0.restamp(meta);
                        table.refile(at, name.hash(), old, meta.expiry);
                    }
                    None if is_growing => _ = table.push(name, b"value", meta),
                    None => {}
                }
                let expiring = table.entries().filter(|it| it.expiry() != 0);
                let all: Vec<_> = expiring.map(|it| Due::of(it.expiry(), it.hash())).collect();
                let (first, fits) = (all.iter().copied().min(), |it: Due| it.hash % 16 == 1);
                assert_eq!(table.first_due(), first, "{keys} keys, step {step}");
                assert_eq!(table.first_deadline(), first.map_or(0, |it| it.deadline));
                assert_eq!(
                    table.first_fitting(&fits),
                    all.into_iter().filter(|&it| fits(it)).min()
                );
                let any = table.any_expiring(rng.u64(..)).map(|at| table.entry(at).unwrap());
                assert_eq!(any.map(|it| it.expiry() != 0), first.map(|_| true));
            }
        }
    }
}
