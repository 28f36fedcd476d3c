//! Frees the slot tables of discarded state machines and snapshots, a bounded number of keys at a time.

use std::collections::VecDeque;
use std::rc::Rc;

use super::discarded::DiscardedTables;
use super::page::{Pages, SlotPage};
use super::tables::SlotTables;

/// A queue of discarded slot tables to free gradually. For one still shared, only the reference is dropped.
#[derive(Default)]
pub struct TableFreeQueue {
    pages_to_free: VecDeque<Rc<SlotPage>>,
    /// The slot tables being freed: those last taken from `pages`, and those of previously dropped slots.
    tables_to_free: DiscardedTables,
}

impl TableFreeQueue {
    /// Queues all of a group's keys for freeing, including those of its dropped slots.
    pub fn add_tables(&mut self, tables: SlotTables) {
        self.tables_to_free.append(tables.discarded_tables);
        self.add_pages(tables.slot_table_pages);
    }

    /// Queues the slot tables in `pages` to be freed incrementally.
    pub fn add_pages(&mut self, pages: Pages) {
        self.pages_to_free.extend(pages.into_iter().flatten());
    }

    /// Takes the tables of the first `count` slots out of `page`, and queues them to be freed incrementally.
    pub fn add_first_tables(&mut self, page: &mut Rc<SlotPage>, count: usize) {
        let mut taken = SlotPage::EMPTY;
        taken.tables[..count].swap_with_slice(&mut Rc::make_mut(page).tables[..count]);
        self.pages_to_free.push_back(Rc::new(taken));
    }

    /// Frees about `keys_max` keys, or all there are. Returns whether more can be freed now.
    pub fn free_some(&mut self, keys_max: usize) -> bool {
        let mut left = keys_max;
        while left > 0 {
            let before = self.tables_to_free.key_count();
            let more = self.tables_to_free.free(left);
            left = left.saturating_sub(before - self.tables_to_free.key_count());
            if more {
                break;
            }
            let Some(page) = self.pages_to_free.pop_front() else { break };
            // Count each page against the budget, because freeing it takes time even if it has no keys.
            left = left.saturating_sub(1);
            if let Some(page) = Rc::into_inner(page) {
                let unshared = page.into_tables().filter(|table| !table.is_shared());
                unshared.for_each(|table| self.tables_to_free.queue_for_lazy_free(table));
            }
        }
        !self.pages_to_free.is_empty() || self.tables_to_free.free(0)
    }

    /// Returns the number of keys that are not freed yet.
    pub fn key_count(&self) -> usize {
        let pages = self.pages_to_free.iter().map(|page| page.key_count()).sum::<usize>();
        pages + self.tables_to_free.key_count()
    }

    /// Returns whether all queued pages and tables have been freed.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.pages_to_free.is_empty() && self.tables_to_free.is_empty()
    }
}
