//! Frees the slot tables of discarded state machines and snapshots, a bounded number of keys at a time.

use std::collections::VecDeque;
use std::rc::Rc;

use super::discarded::DiscardedTables;
use super::page::{Pages, SlotPage};
use super::tables::SlotTables;

/// Pages and tables waiting to be freed. Those that are still shared are left to their other owners.
#[derive(Default)]
pub struct Reclaimer {
    pages: VecDeque<Rc<SlotPage>>,
    /// The slot tables being freed: those last taken from `pages`, and those of previously dropped slots.
    tables: DiscardedTables,
}

impl Reclaimer {
    /// Queues all of a group's keys for freeing, including those of its dropped slots.
    pub fn add_tables(&mut self, tables: SlotTables) {
        self.tables.append(tables.discarded_tables);
        self.add_pages(tables.pages);
    }

    /// Queues the slot tables in `pages` to be freed incrementally.
    pub fn add_pages(&mut self, pages: Pages) {
        self.pages.extend(pages.into_iter().flatten());
    }

    /// Frees about `keys_max` keys, or all there are. Returns whether more can be freed now.
    pub fn free(&mut self, keys_max: usize) -> bool {
        let mut left = keys_max;
        while left > 0 {
            let before = self.tables.key_count();
            let more = self.tables.free(left);
            left = left.saturating_sub(before - self.tables.key_count());
            if more {
                break;
            }
            let Some(page) = self.pages.pop_front() else { break };
            // Count each page against the budget, because freeing it takes time even if it has no keys.
            left = left.saturating_sub(1);
            if let Some(page) = Rc::into_inner(page) {
                let unshared = page.into_tables().filter(|table| !table.is_shared());
                unshared.for_each(|table| self.tables.push_deferred(table));
            }
        }
        !self.pages.is_empty() || self.tables.free(0)
    }

    /// Returns the number of keys that are not freed yet.
    pub fn key_count(&self) -> usize {
        let pages = self.pages.iter().map(|page| page.key_count()).sum::<usize>();
        pages + self.tables.key_count()
    }

    /// Returns whether all queued pages and tables have been freed.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.pages.is_empty() && self.tables.is_empty()
    }
}
