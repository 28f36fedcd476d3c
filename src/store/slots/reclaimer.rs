//! Frees the pages of states and snapshots that are of no use any more, a bounded number of keys at a time.

use std::collections::VecDeque;
use std::rc::Rc;

use super::discarded::Discarded;
use super::page::{Page, Pages};
use super::tables::SlotTables;

/// Pages and tables that wait to be freed. What somebody else still holds is left to them.
#[derive(Default)]
pub struct Reclaimer {
    pages: VecDeque<Rc<Page>>,
    /// The tables of the page looked at last, and those whose slots were dropped before.
    tables: Discarded,
}

impl Reclaimer {
    /// Has all keys of a group freed, including those of the slots that it has dropped.
    pub fn add_tables(&mut self, tables: SlotTables) {
        self.tables.append(tables.discarded);
        self.add_pages(tables.pages);
    }

    /// Has these pages freed.
    pub fn add_pages(&mut self, pages: Pages) {
        self.pages.extend(pages.into_iter().flatten());
    }

    /// Frees about `keys_max` keys, or all there are. Returns whether more can be freed now.
    pub fn free(&mut self, keys_max: usize) -> bool {
        let mut left = keys_max;
        while left > 0 {
            let before = self.tables.keys();
            let more = self.tables.free(left);
            left = left.saturating_sub(before - self.tables.keys());
            if more {
                break;
            }
            let Some(page) = self.pages.pop_front() else { break };
            // A page of empty tables takes time too.
            left = left.saturating_sub(1);
            if let Some(page) = Rc::into_inner(page) {
                let own = page.into_tables().filter(|table| !table.is_shared());
                own.for_each(|table| self.tables.keep(table));
            }
        }
        !self.pages.is_empty() || self.tables.free(0)
    }

    /// Keys whose memory is not given back yet.
    pub fn keys(&self) -> usize {
        let pages = self.pages.iter().map(|page| page.keys()).sum::<usize>();
        pages + self.tables.keys()
    }

    /// Whether everything is freed.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.pages.is_empty() && self.tables.is_empty()
    }
}
