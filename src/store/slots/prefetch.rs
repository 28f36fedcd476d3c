//! Finds the keys of several commands before the first of them is executed.
//!
//! In a large state most of what a command costs is waiting for memory: for its slot's table, then for the table's
//! index, then for the entry and its value. Each of these waits needs the one before. But those of different keys do not need each
//! other, and a processor has many under way at once if it is asked for them one right after the other. So the keys
//! are looked up level by level, some commands at a time.
//!
//! Nothing is kept of it but where to look: a command may move what the next one wants. It is in the cache by then.

use std::hint::black_box;

use super::tables::SlotTables;
use crate::collection::Large;
use crate::table::{Entry, Located};

/// So many keys are looked up together: about as many reads as a processor has under way.
pub const AHEAD: usize = 16;

/// Bytes of a cache line, and how many lines of a value are asked for. The processor fetches further ones by itself.
const LINE: usize = 64;
const LINES: usize = 3;

/// Has the processor fetch what is there of these keys, which are [`AHEAD`] at most.
///
/// Each level is read in a loop that does nothing else, so that all its reads fit the processor's window.
#[inline]
pub fn fetch(tables: &SlotTables, keys: &(impl Iterator<Item = Located> + Clone)) {
    let mut found = [None; AHEAD];
    for (found, at) in found.iter_mut().zip(keys.clone()) {
        *found = tables.table(at.slot).map(|table| (table, at.hash));
    }
    read(&found, |(table, _)| table.len() ^ usize::from(table.sums().marks > 0));
    read(&found, |(table, hash)| table.first_place(hash));
    let found = found.map(|it| it.and_then(|(table, hash)| table.candidate(hash)));
    read(&found, |(entry, references)| usize::from(entry.is_record()) ^ references);
    let entries = found.map(|it| Some(it?.0));
    read_lines(&entries.map(|it| it.map(Entry::run)));

    let large = entries.map(|it| it?.large());
    if large.iter().any(Option::is_some) {
        read(&large, Large::len);
        read_lines(&large.map(|it| it?.only_block()));
    }
}

/// No key is compared: a branch on what is read would wait for it.
#[inline]
fn read<T: Copy>(all: &[Option<T>; AHEAD], word: impl Fn(T) -> usize) {
    black_box(all.iter().flatten().fold(0, |sum, &it| sum ^ word(it)));
}

#[inline]
fn read_lines(all: &[Option<&[u8]>; AHEAD]) {
    read(all, |bytes| {
        let Some(last) = bytes.len().checked_sub(1) else { return 0 };
        (0..LINES).fold(bytes[last], |sum, line| sum ^ bytes[last.min(line * LINE)]).into()
    });
}
