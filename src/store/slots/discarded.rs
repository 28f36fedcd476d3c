//! Tables that were dropped whole and whose memory is given back in steps.
//!
//! A slot may hold millions of keys, and to free each one's storage takes time: some 50 ns where keys or
//! values lie on the heap, that is 50 ms for a million of them, during which the core would do nothing
//! else. So a large table is taken out of the state at once, and freed by a bounded number of keys a call.
//!
//! A table that a snapshot or an export still holds is kept until they let go of it, so that its keys
//! count as not freed yet.
//!
//! The event loop frees nothing while a call runs, and one log entry may hold many calls. So commands also free in
//! proportion to their work: otherwise a loop that replaces one large value would pile up all its versions.
//!
//! This is not replicated state: replicas may free at different paces.

use std::collections::VecDeque;

use sunstar_meter as meter;

use crate::table::Table;
use crate::tree::{LazyFreeHandle, LazyFreeQueue};

pub(crate) const EAGER_FREE_KEYS_MAX: usize = 1_024;

/// The CPU cost charged for freeing a tree node or a key. Creating one costs several times as much.
const FREE_CPU_COST: u64 = 8;

#[derive(Default)]
pub(crate) struct DiscardedTables {
    tables: VecDeque<Table>,
    /// The tree nodes of large collections that are waiting to be freed, and the queues taken over by `append`.
    lazy_free_queue: LazyFreeQueue,
    adopted_lazy_free_queues: Vec<LazyFreeQueue>,
}

impl DiscardedTables {
    /// Frees `table` now if it is small, and otherwise queues it for [`Self::free`].
    pub(crate) fn push(&mut self, table: Table) {
        if table.len() > EAGER_FREE_KEYS_MAX {
            self.tables.push_back(table);
        }
    }

    /// Queues `table` for [`Self::free`] even if it is small, for callers that discard many tables at once.
    pub(crate) fn queue_for_lazy_free(&mut self, table: Table) {
        if table.len() > 0 {
            self.tables.push_back(table);
        }
    }

    /// Moves the tables and tree nodes that `other` has not freed yet into this queue.
    pub(crate) fn append(&mut self, mut other: Self) {
        self.tables.append(&mut other.tables);
        self.adopted_lazy_free_queues
            .extend(other.adopted_lazy_free_queues.into_iter().chain([other.lazy_free_queue]));
        self.adopted_lazy_free_queues.retain(LazyFreeQueue::is_in_use);
    }

    /// Returns the handle through which large collections queue their nodes for freeing.
    pub(crate) fn lazy_free_handle(&self) -> LazyFreeHandle {
        self.lazy_free_queue.lazy_free_handle()
    }

    pub(crate) fn unfreed_subtree_count(&self) -> usize {
        self.lazy_free_queue.len()
            + self.adopted_lazy_free_queues.iter().map(LazyFreeQueue::len).sum::<usize>()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.tables.is_empty() && self.unfreed_subtree_count() == 0
    }

    /// Frees up to about `keys_max` keys, skipping tables that are still shared. Returns whether more can be freed now.
    pub(crate) fn free(&mut self, keys_max: usize) -> bool {
        let mut left = keys_max;
        for _ in 0..self.tables.len() {
            let Some(mut table) = self.tables.pop_front() else { break };
            if table.is_shared() {
                self.tables.push_back(table);
                continue;
            }
            let before = table.len();
            table.free_tail_blocks(before.saturating_sub(left));
            left -= (before - table.len()).min(left);
            if table.len() > 0 {
                self.tables.push_front(table);
                break;
            }
        }
        let mut queues = self.adopted_lazy_free_queues.iter().chain([&self.lazy_free_queue]);
        let has_nodes = queues.any(|it| it.free_some(keys_max));
        has_nodes || self.tables.iter().any(|table| !table.is_shared())
    }

    /// Frees queued memory in proportion to the running command's CPU cost, so that freeing outpaces allocation.
    #[inline]
    pub(crate) fn free_proportional_to_cpu(&mut self) {
        if self.lazy_free_queue.len() > 0 || !self.tables.is_empty() {
            self.free_incrementally(meter::used() / FREE_CPU_COST);
        }
    }

    /// Frees up to `count` keys and tree nodes. Stops at the first table that a snapshot still uses, as the rest may be
    /// in use too.
    #[cold]
    fn free_incrementally(&mut self, count: u64) {
        let mut left = usize::try_from(count).unwrap_or(usize::MAX);
        while left > 0 {
            let step = left.min(EAGER_FREE_KEYS_MAX);
            let has_nodes = self.lazy_free_queue.free_some(step);
            let table = self.tables.front_mut().filter(|table| !table.is_shared());
            let has_keys =
                table.map(|it| it.free_tail_blocks(it.len().saturating_sub(step))).is_some();
            self.tables.pop_front_if(|table| table.len() == 0);
            meter::tick(step as u64 * FREE_CPU_COST);
            left = if has_nodes || has_keys { left - step } else { 0 };
        }
    }

    /// Returns the number of keys that are not freed yet.
    pub(crate) fn key_count(&self) -> usize {
        self.tables.iter().map(Table::len).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::{KeyMeta, Name};

    fn table_with_keys(keys: usize) -> Table {
        let mut table = Table::new();
        (0..keys).for_each(|key| {
            table.push(Name::of_user_key(&key.to_le_bytes()), b"v", KeyMeta::default());
        });
        table
    }

    #[test]
    fn large_tables_are_freed_in_steps_once_nobody_else_holds_them() {
        let mut discarded = DiscardedTables::default();
        discarded.push(table_with_keys(EAGER_FREE_KEYS_MAX));
        assert_eq!(discarded.key_count(), 0);
        let (first, second) = (table_with_keys(3_000), table_with_keys(2_000));
        let snapshot = first.clone();
        discarded.push(first);
        discarded.push(second);
        assert!(discarded.free(1_500));
        let remaining = discarded.key_count();
        assert_eq!(remaining, 3_500 + 4, "a block of eight keys is freed as a whole or not");
        assert!(!discarded.free(1_500), "what is left is held elsewhere");
        assert_eq!((discarded.key_count(), snapshot.len()), (3_000, 3_000));
        assert_eq!(snapshot.entries().count(), 3_000);
        drop(snapshot);
        assert!(discarded.free(2_000));
        assert!(!discarded.free(2_000));
        assert_eq!(discarded.key_count(), 0);
    }
}
