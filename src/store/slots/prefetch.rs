//! Finds the keys of several commands before the first of them is executed.
//!
//! In a large state most of what a command costs is waiting for memory: for its slot's table, then for the table's
//! index, then for the entry. Each of these waits needs the one before. But those of different keys do not need each
//! other, and a processor has many under way at once if it is asked for them one right after the other. So the keys
//! are looked up level by level, some commands at a time.
//!
//! Nothing is kept of it but where to look: a command may move what the next one wants. It is in the cache by then.

use std::hint::black_box;

use super::tables::SlotTables;
use crate::table::Located;

/// So many keys are looked up together: about as many reads as a processor has under way.
pub const AHEAD: usize = 16;

/// Has the processor fetch what is there of these keys.
#[inline]
pub fn fetch(tables: &SlotTables, keys: &(impl Iterator<Item = Located> + Clone)) {
    let found = || keys.clone().filter_map(|at| Some((tables.table(at.slot)?, at.hash)));
    // Sums, so that no read is left out. No key is compared: a branch on what is read would wait for it.
    let mut read = found().count();
    read ^= found().map(|(table, _)| table.len()).fold(0, |all, one| all ^ one);
    read ^= found().map(|(table, hash)| table.first_place(hash)).fold(0, |all, one| all ^ one);
    for (entry, references) in found().filter_map(|(table, hash)| table.candidate(hash)) {
        read ^= references
            ^ usize::from(entry.key().first().copied().unwrap_or(0))
            ^ usize::from(entry.is_record());
    }
    black_box(read);
}
