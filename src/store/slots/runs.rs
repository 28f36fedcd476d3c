//! Questions about a run of consecutive slots. Whole pages answer from their sums, so that none visits every slot.

use std::ops::Range;

use sunstar_base::{SLOT_COUNT, Slot};

use super::page::{PAGE_SLOTS, SlotPage};
use super::tables::SlotTables;
use crate::table::{Entry, Table};

/// A piece of a run of slots that may have keys.
pub(super) enum Piece<'a> {
    Page(&'a SlotPage, Range<u16>),
    Slots(&'a SlotPage, Range<u16>),
}

impl Piece<'_> {
    fn slots_with_tables(self) -> impl Iterator<Item = Slot> {
        let (Self::Page(page, mut rest) | Self::Slots(page, mut rest)) = self;
        std::iter::from_fn(move || {
            Slot::new(rest.find(|&it| page.tables[usize::from(it) % PAGE_SLOTS].is_some())?)
        })
    }
}

impl SlotTables {
    /// Returns the numbers of the slots from `first` on, up to one that is not owned or that a transaction has locked whole.
    pub fn owned_and_unlocked_run(&self, first: Slot) -> Range<u16> {
        let end = self.ownership.served_slots().end_of_run(first);
        let locked = self.prepared_txns.first_prepared_slot_from(first);
        first.number()..locked.map_or(end, |slot| end.min(slot.number()))
    }

    /// Returns the number of keys of `database` in `run`, including expired keys that are not yet removed.
    pub fn key_count_in_run(&self, run: Range<u16>, database: u8) -> u64 {
        if run == (0..SLOT_COUNT) && self.database_stats.has_only_first() {
            return if database == 0 { self.entry_count - self.internal_count } else { 0 };
        }
        self.pieces(run).map(|it| self.key_count_in_piece(&it, database)).sum()
    }

    fn key_count_in_piece(&self, piece: &Piece<'_>, database: u8) -> u64 {
        match piece {
            Piece::Page(page, _) => page.database_size(database).0,
            Piece::Slots(_, run) => {
                slots(run.clone()).map(|it| self.key_count_in(it, database)).sum()
            }
        }
    }

    /// Returns the slot with the key of `database` that `rank` keys of `run` precede, in the order of slots.
    pub fn slot_of_key_at(&self, run: Range<u16>, database: u8, mut rank: u64) -> Option<Slot> {
        let mut holds_it = |count: u64| rank.checked_sub(count).map(|rest| rank = rest).is_none();
        let piece = self.pieces(run).find(|it| holds_it(self.key_count_in_piece(it, database)))?;
        piece.slots_with_tables().find(|&slot| holds_it(self.key_count_in(slot, database)))
    }

    /// Returns the slots of `run` that have keys of `database`.
    pub fn slots_with_keys(&self, run: Range<u16>, database: u8) -> impl Iterator<Item = Slot> {
        let has_none = move |it: &Piece<'_>| matches!(it, Piece::Page(page, _) if page.database_size(database).0 == 0);
        let slots =
            self.pieces(run).filter(move |it| !has_none(it)).flat_map(Piece::slots_with_tables);
        slots.filter(move |&slot| self.key_count_in(slot, database) > 0)
    }

    /// Returns the slots of `run` that have keys of any database, or records.
    pub fn slots_with_entries(&self, run: Range<u16>) -> impl Iterator<Item = Slot> {
        let slots = self.pieces(run).flat_map(Piece::slots_with_tables);
        slots.filter(|&slot| self.slot_totals(slot).1 > 0)
    }

    /// Prefetches what a walk through the keys of consecutive slots reads some slots after `slot`. With few keys in each,
    /// it would otherwise wait for memory at every table and every key.
    pub fn prefetch_after_slot(&self, slot: Slot) {
        /// The most entries that are prefetched of one slot.
        const ENTRIES_MAX: usize = 16;
        let table = |ahead| self.table(Slot::new(slot.number() + ahead)?);
        table(8).into_iter().for_each(Table::prefetch_header);
        if let Some(table) = table(4) {
            (0..table.len().min(ENTRIES_MAX)).for_each(|at| table.prefetch_entry(at, false));
        }
        if let Some(table) = table(2) {
            (0..ENTRIES_MAX).map_while(|at| table.entry(at)).for_each(Entry::prefetch_key);
        }
    }

    /// Returns the wrapping sum of [`Self::last_key_removal_version`] over `run`.
    pub fn removal_version_sum(&self, run: Range<u16>) -> u64 {
        let sums = self.pieces(run).map(|piece| match piece {
            Piece::Page(page, _) => page.removal_version_sum,
            Piece::Slots(_, run) => slots(run)
                .map(|slot| self.last_key_removal_version(slot))
                .fold(0, u64::wrapping_add),
        });
        sums.fold(0, u64::wrapping_add)
    }

    /// Adds a whole slot's keys to its page's counts, or takes them away, as `adjust` does. Only the number of
    /// expiring keys may wrap, since scratch tables do not keep it.
    pub(super) fn adjust_page_counts(
        &mut self,
        slot: Slot,
        adjust: fn(u64, u64) -> u64,
        adjust_expiring: fn(u64, u64) -> u64,
    ) {
        for (stored, keys) in (0..).zip(self.stored_sizes(slot)).filter(|(_, keys)| keys.0 > 0) {
            let size = self.page_mut(slot).database_size_mut(slot.position() % PAGE_SLOTS, stored);
            *size = (adjust(size.0, keys.0), adjust_expiring(size.1, keys.1));
        }
    }

    pub(super) fn pieces(
        &self,
        Range { start, end }: Range<u16>,
    ) -> impl Iterator<Item = Piece<'_>> {
        let page_slots = u16::try_from(PAGE_SLOTS).expect("a page is small");
        (start / page_slots..end.div_ceil(page_slots)).filter_map(move |number| {
            let page = self.page(number.into())?;
            let run = start.max(number * page_slots)..end.min((number + 1) * page_slots);
            Some(if run.len() == PAGE_SLOTS {
                Piece::Page(page, run)
            } else {
                Piece::Slots(page, run)
            })
        })
    }
}

pub(super) fn slots(run: Range<u16>) -> impl Iterator<Item = Slot> {
    run.filter_map(Slot::new)
}
