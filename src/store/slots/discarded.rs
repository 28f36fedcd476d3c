//! Tables that were dropped whole and whose memory is given back in steps.
//!
//! A slot may hold millions of keys, and to free each one's storage takes time: some 50 ns where keys or
//! values lie on the heap, that is 50 ms for a million of them, during which the core would do nothing
//! else. So a large table is taken out of the state at once, and freed by a bounded number of keys a call.
//!
//! A table that a snapshot or an export still holds is kept until they let go of it: if they were the
//! last, they would free it in one go.
//!
//! Turns free nothing while a call runs, and one entry may hold many calls. So commands also free in proportion to their
//! work: otherwise a loop that replaces one large value would pile up all its versions.
//!
//! This is no part of the state: replicas may free at different paces.

use std::collections::VecDeque;

use sunstar_meter as meter;

use crate::table::Table;
use crate::tree::{LazyFree, LazyFreeQueue};

/// A table of so many keys is freed at once.
pub(crate) const AT_ONCE: usize = 1_024;

/// Instructions to free a node or a key. Making one takes several times as many.
const FREE_WORK: u64 = 8;

/// Tables waiting to be freed.
#[derive(Default)]
pub(crate) struct Discarded {
    tables: VecDeque<Table>,
    /// Of this state's large collections, and of those of the states that were appended.
    queue: LazyFreeQueue,
    inherited: Vec<LazyFreeQueue>,
}

impl Discarded {
    /// Has `table` freed: at once if it is small, by [`Self::free`] else.
    pub(crate) fn push(&mut self, table: Table) {
        if table.len() > AT_ONCE {
            self.tables.push_back(table);
        }
    }

    /// Has `table` freed by [`Self::free`], however small it is: it is one of many.
    pub(crate) fn keep(&mut self, table: Table) {
        if table.len() > 0 {
            self.tables.push_back(table);
        }
    }

    /// Has what another one holds freed by this one.
    pub(crate) fn append(&mut self, mut other: Self) {
        self.tables.append(&mut other.tables);
        self.inherited.extend(other.inherited.into_iter().chain([other.queue]));
        self.inherited.retain(LazyFreeQueue::is_in_use);
    }

    /// Where large collections are to leave their nodes.
    pub(crate) fn lazy_free(&self) -> LazyFree {
        self.queue.lazy_free()
    }

    /// Subtrees of collections that wait to be freed.
    pub(crate) fn subtrees(&self) -> usize {
        self.queue.len() + self.inherited.iter().map(LazyFreeQueue::len).sum::<usize>()
    }

    /// Whether everything is freed.
    pub(crate) fn is_empty(&self) -> bool {
        self.tables.is_empty() && self.subtrees() == 0
    }

    /// Frees about `keys_max` keys, or all there are; tables held by others are left alone. Returns
    /// whether there is more that can be freed now.
    pub(crate) fn free(&mut self, keys_max: usize) -> bool {
        let mut left = keys_max;
        for _ in 0..self.tables.len() {
            let Some(mut table) = self.tables.pop_front() else { break };
            if table.is_shared() {
                self.tables.push_back(table);
                continue;
            }
            let before = table.len();
            table.truncate(before.saturating_sub(left));
            left -= (before - table.len()).min(left);
            if table.len() > 0 {
                self.tables.push_front(table);
                break;
            }
        }
        let has_nodes = self.inherited.iter().chain([&self.queue]).any(|it| it.free(keys_max));
        has_nodes || self.tables.iter().any(|table| !table.is_shared())
    }

    /// Frees more than the current call can have made so far, if so much waits.
    #[inline]
    pub(crate) fn keep_pace(&mut self) {
        if self.queue.len() > 0 || !self.tables.is_empty() {
            self.free_in_slices(meter::used() / FREE_WORK);
        }
    }

    /// Looks only at the first table: all may be held by a snapshot, and every write would walk them.
    #[cold]
    fn free_in_slices(&mut self, count: u64) {
        let mut left = usize::try_from(count).unwrap_or(usize::MAX);
        while left > 0 {
            let step = left.min(AT_ONCE);
            let has_nodes = self.queue.free(step);
            let table = self.tables.front_mut().filter(|table| !table.is_shared());
            let has_keys = table.map(|it| it.truncate(it.len().saturating_sub(step))).is_some();
            self.tables.pop_front_if(|table| table.len() == 0);
            meter::pace(step as u64 * FREE_WORK);
            left = if has_nodes || has_keys { left - step } else { 0 };
        }
    }

    /// Keys whose memory is not given back yet.
    pub(crate) fn keys(&self) -> usize {
        self.tables.iter().map(Table::len).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::{Meta, Name};

    fn table(keys: usize) -> Table {
        let mut table = Table::new();
        (0..keys).for_each(|key| {
            table.push(Name::of_key(&key.to_le_bytes()), b"v", Meta::default());
        });
        table
    }

    #[test]
    fn large_tables_are_freed_in_steps_once_nobody_else_holds_them() {
        let mut discarded = Discarded::default();
        discarded.push(table(AT_ONCE));
        assert_eq!(discarded.keys(), 0);
        let (first, second) = (table(3_000), table(2_000));
        let held = first.clone();
        discarded.push(first);
        discarded.push(second);
        assert!(discarded.free(1_500));
        assert_eq!(discarded.keys(), 3_500 + 4, "a block of eight keys is freed as a whole or not");
        assert!(!discarded.free(1_500), "what is left is held elsewhere");
        assert_eq!((discarded.keys(), held.len()), (3_000, 3_000));
        assert_eq!(held.entries().count(), 3_000);
        drop(held);
        assert!(discarded.free(2_000));
        assert!(!discarded.free(2_000));
        assert_eq!(discarded.keys(), 0);
    }
}
