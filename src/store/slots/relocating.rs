//! The walk over all slots that [relocates](crate::relocation) their blocks.

use std::rc::Rc;

use super::page::{PAGE_SLOTS, SlotPage};
use super::tables::SlotTables;
use crate::relocation::{Relocation, RelocationCursor};

impl SlotTables {
    /// Relocates blocks from `cursor` on until `step` is spent. Returns whether the walk has reached its end.
    pub fn relocate(&mut self, cursor: &mut RelocationCursor, step: &mut Relocation<'_>) -> bool {
        let bytes_min = step.block_bytes_min();
        while let Some(page) = self.slot_table_pages.get_mut(cursor.slot / PAGE_SLOTS) {
            if step.is_spent() {
                return false;
            }
            step.spend(1);
            let mut next_slot = (cursor.slot + 1).next_multiple_of(PAGE_SLOTS);
            let is_too_small =
                |it: &Rc<SlotPage>| bytes_min > 0 && it.largest_table_bytes() < bytes_min;
            if cursor.slot.is_multiple_of(PAGE_SLOTS) && page.as_ref().is_some_and(is_too_small) {
                step.spend(PAGE_SLOTS);
            } else if let Some(page) =
                page.as_mut().and_then(|it| step.visit_rc(it, || SlotPage::EMPTY))
            {
                let mut rest = page.tables[cursor.slot % PAGE_SLOTS..].iter_mut();
                if let Some(Some(table)) = rest.next()
                    && !table.relocate(cursor, step)
                {
                    return false;
                }
                if let Some(tracker) = &mut self.usage_tracker {
                    tracker.get_mut().relocate(cursor.slot, step);
                }
                next_slot = cursor.slot + 1 + rest.take_while(|it| it.is_none()).count();
            }
            *cursor = RelocationCursor { slot: next_slot, ..RelocationCursor::default() };
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use sunstar_base::Slot;

    use super::*;
    use crate::collection::Kind;
    use crate::relocation::{BlockSelector, HeapBlock};
    use crate::table::Name;

    struct AllBlocks;

    impl BlockSelector for AllBlocks {
        fn should_move(&mut self, _: HeapBlock<'_>) -> bool {
            true
        }
    }

    /// Selects the blocks above 80 KiB, and counts them.
    struct LargeBlocks(u32);

    impl BlockSelector for LargeBlocks {
        fn should_move(&mut self, block: HeapBlock<'_>) -> bool {
            let is_large = block.bytes() as u64 >= self.block_bytes_min();
            self.0 += u32::from(is_large);
            is_large
        }

        fn block_bytes_min(&self) -> u64 {
            (80 << 10) + 1
        }
    }

    /// Returns strings of all representations, in one large slot and in many small ones, and large collections.
    fn filled_tables() -> SlotTables {
        let mut tables = SlotTables::new_scratch();
        let lengths = (40..1_100).chain([200 << 10, 3 << 20]);
        for length in lengths {
            let key = format!("{}{length}", if length % 4 == 1 { "" } else { "{tag}" });
            let (slot, name) = (Slot::of_key(key.as_bytes()), Name::of_user_key(key.as_bytes()));
            tables.raw_cursor(slot, name).put(&vec![7; length]);
        }
        for kind in [Kind::Hash, Kind::Set, Kind::List, Kind::SortedSet] {
            let key = kind.name().as_bytes();
            tables.raw_cursor(Slot::of_key(key), Name::of_user_key(key)).edit(kind, |it| {
                for number in 0..3_000_u32 {
                    let text = format!("{number:0$}", if number % 100 == 0 { 3_000 } else { 40 });
                    match kind {
                        Kind::Hash => assert!(it.put(text.as_bytes(), b"value")),
                        Kind::Set => assert!(it.add(text.as_bytes())),
                        Kind::List => it.insert(0, text.as_bytes()),
                        _ => it.set_score(text.as_bytes(), number.into()),
                    }
                }
            });
        }
        tables
    }

    /// Returns the address of every key, element and block of a long string.
    fn addresses(tables: &SlotTables) -> Vec<*const u8> {
        let mut found = Vec::new();
        for entry in tables.entries() {
            found.push(entry.key().as_ptr());
            if let Some(string) = entry.as_long_string() {
                found.extend(string.slices(0..string.len()).map(<[u8]>::as_ptr));
            }
            if let Some(collection) = entry.collection() {
                found.extend(collection.iter().map(|it| it.name.as_ptr()));
            }
        }
        found
    }

    /// Moves all that can move, in small steps. Returns whether anything was skipped.
    fn walk(tables: &mut SlotTables, visits_max: usize) -> bool {
        let (mut cursor, mut all, mut has_skipped) =
            (RelocationCursor::default(), AllBlocks, false);
        loop {
            let mut step = Relocation::new(&mut all, visits_max);
            let is_done = tables.relocate(&mut cursor, &mut step);
            assert!(step.moved_blocks < 30, "{} blocks in one step", step.moved_blocks);
            has_skipped |= step.has_skipped;
            if is_done {
                return has_skipped;
            }
        }
    }

    #[test]
    fn every_value_moves_in_bounded_steps_and_keeps_its_content() {
        let mut tables = filled_tables();
        let (hash, memory) = (tables.content_hash(), tables.memory());
        for visits_max in [1, 30] {
            let before = addresses(&tables);
            assert!(!walk(&mut tables, visits_max));
            let unmoved = before.into_iter().zip(addresses(&tables)).position(|it| it.0 == it.1);
            assert_eq!(unmoved, None);
            assert_eq!((tables.recomputed_content_hash(), tables.memory()), (hash, memory));
        }
    }

    #[test]
    fn a_search_for_large_blocks_leaves_out_small_tables_even_if_they_are_shared() {
        let mut tables = SlotTables::new_scratch();
        let put = |tables: &mut SlotTables, key: &[u8], value: &[u8]| {
            tables.raw_cursor(Slot::of_key(key), Name::of_user_key(key)).put(value);
        };
        (0..5_000).for_each(|number| put(&mut tables, format!("{number}").as_bytes(), &[7; 100]));
        let search = |tables: &mut SlotTables| {
            let mut large = LargeBlocks(0);
            let mut step = Relocation::new(&mut large, usize::MAX);
            assert!(tables.relocate(&mut RelocationCursor::default(), &mut step));
            (step.moved_blocks, step.kept_blocks, step.has_skipped)
        };
        assert_eq!(search(&mut tables), (0, 0, false));
        let snapshot = tables.scratch_copy();
        assert_eq!(search(&mut tables), (0, 0, false));
        drop(snapshot);
        put(&mut tables, b"large", &vec![7; 81 << 10]);
        assert_eq!(search(&mut tables).0, 1);
    }

    #[test]
    fn a_large_index_moves_once_in_a_pass() {
        let mut tables = SlotTables::new_scratch();
        for key in (0..15_000).map(|number| format!("{{tag}}{number}")) {
            tables.raw_cursor(Slot::of_key(b"tag"), Name::of_user_key(key.as_bytes())).put(b"v");
        }
        let (mut cursor, mut large) = (RelocationCursor::default(), LargeBlocks(0));
        while !tables.relocate(&mut cursor, &mut Relocation::new(&mut large, 512)) {}
        assert_eq!(large.0, 1);
    }

    #[test]
    fn nothing_that_a_snapshot_shares_is_copied() {
        let mut tables = filled_tables();
        let snapshot = tables.scratch_copy();
        for key in [&b"{tag}500"[..], b"hash", b"{tag}3145728"] {
            tables.raw_cursor(Slot::of_key(key), Name::of_user_key(key)).set_expiry(5);
        }
        let shared_count = |tables: &SlotTables| {
            let pairs = addresses(tables).into_iter().zip(addresses(&snapshot));
            pairs.filter(|it| it.0 == it.1).count()
        };
        let before = shared_count(&tables);
        assert!(walk(&mut tables, 30));
        assert_eq!(shared_count(&tables), before);
    }
}
