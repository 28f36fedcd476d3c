//! Prefetches the keys of several commands before the first of them is executed.
//!
//! In a large state most of what a command costs is waiting for memory: for its slot's table, then for the table's
//! index, then for the entry and its value. Each of these waits needs the one before. But those of different keys do
//! not need each other, and a processor overlaps many loads that are issued back to back. So the keys are looked up
//! level by level, some commands at a time.
//!
//! Only the slot and hash are kept, because a command may move the next one's entry. The second lookup hits the cache.

use std::array;
use std::hint::black_box;
use std::rc::Rc;

use sunstar_base::Slot;

use super::page::PAGE_SLOTS;
use super::tables::SlotTables;
use crate::collection::{Kind, LargeCollection};
use crate::table::{Entry, Location, leading_arguments};
use crate::tree::TreeSearch;

/// The number of keys prefetched together: about as many loads as a CPU keeps in flight.
pub const PREFETCH_BATCH: usize = 16;

/// The cache line size, and the number of lines prefetched per value. The CPU prefetches later lines by itself.
const CACHE_LINE_BYTES: usize = 64;
const PREFETCH_LINES: usize = 3;

/// A collection of up to this many elements stays in the CPU cache while in use, so it needs no prefetching.
const UNPREFETCHED_ELEMENTS_MAX: usize = 8 << 10;

/// The longest element name that is prefetched. Hashing a longer name costs more than the cache miss.
const ELEMENT_NAME_BYTES_MAX: usize = 256;

/// How the prefetched keys will be accessed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum AccessKind {
    /// The keys will only be read.
    Read,
    /// The keys may be written, so reference counts and deadline indexes are prefetched too.
    Write,
}

/// Prefetches the entries of up to [`PREFETCH_BATCH`] keys into the CPU cache.
///
/// Each level is read in its own tight loop, so that all its loads fit in the CPU's out-of-order window.
#[inline]
pub fn prefetch_keys(tables: &SlotTables, keys: &[Location], access: AccessKind) {
    prefetch_keys_of_calls(tables, keys, access, &|_| &[]);
}

/// Prefetches the keys of the calls that `call_at` returns by position. For a very large collection, also prefetches
/// the element that the call probably accesses.
#[inline]
pub fn prefetch_keys_of_calls<'c>(
    tables: &SlotTables,
    keys: &[Location],
    access: AccessKind,
    call_at: &dyn Fn(usize) -> &'c [u8],
) {
    let mut found = [None; PREFETCH_BATCH];
    for (found, at) in found.iter_mut().zip(keys) {
        *found = tables.table(at.slot).map(|table| (table, at.hash));
    }
    prefetch_each(&found, |(table, _)| {
        table.len() ^ usize::from(table.totals().transient_record_count > 0)
    });
    if access == AccessKind::Write {
        black_box(keys.iter().fold(0, |sum, at| sum ^ tables.prefetch_slot_meta(at.slot)));
    }
    prefetch_each(&found, |(table, _)| table.prefetch_headers());
    prefetch_each(&found, |(table, hash)| table.prefetch_bucket(hash));
    let positions =
        found.map(|it| it.and_then(|(table, hash)| Some((table, table.likely_position(hash)?))));
    let entries = positions.map(|it| it.and_then(|(table, position)| table.entry(position)));
    prefetch_each(&entries, Entry::prefetch);
    if access == AccessKind::Write {
        prefetch_each(&positions, |(table, position)| table.prefetch_block_meta(position));
    }
    load_cache_lines(&entries.map(|it| it.map(Entry::key_and_value)));

    let large = entries.map(|it| it?.as_large_collection());
    if large.iter().any(Option::is_some) {
        prefetch_each(&large, LargeCollection::len);
        load_cache_lines(&large.map(|it| it?.contents_if_single_block()));
        prefetch_elements(&entries, access, call_at);
    }
}

#[inline(never)]
fn prefetch_elements<'c>(
    entries: &[Option<&Entry>; PREFETCH_BATCH],
    access: AccessKind,
    call_at: &dyn Fn(usize) -> &'c [u8],
) {
    let guesses: [_; PREFETCH_BATCH] =
        array::from_fn(|at| ElementToPrefetch::from_call(entries[at]?, call_at(at)));
    let mut by_name = guesses.map(|it| it?.collection.search_for_element(it?.name));
    prefetch_tree_paths(&mut by_name);
    let has_scores = || guesses.iter().flatten().any(|it| it.likely_new_score.is_some());
    if access == AccessKind::Write && has_scores() {
        // A new score moves the member from one leaf of the index to another.
        let mut by_score = [None; 2 * PREFETCH_BATCH];
        for (both, (guess, found)) in by_score.chunks_mut(2).zip(guesses.iter().zip(by_name)) {
            let Some(ElementToPrefetch { collection, name, likely_new_score }) = *guess else {
                continue;
            };
            let Some(score) = likely_new_score else { continue };
            let member = found.and_then(TreeSearch::item);
            both[0] = member.and_then(|item| collection.search_score_index(item));
            both[1] = collection.search_for_score(score, name);
        }
        prefetch_tree_paths(&mut by_score);
    }
}

/// Advances all tree searches to their leaves in lockstep, one level at a time.
fn prefetch_tree_paths(searches: &mut [Option<TreeSearch<'_>>]) {
    let mut has_more = true;
    while has_more {
        searches.iter().flatten().for_each(TreeSearch::prefetch);
        has_more = searches.iter_mut().flatten().fold(false, |any, it| it.descend() | any);
    }
}

#[derive(Clone, Copy)]
struct ElementToPrefetch<'a> {
    collection: &'a LargeCollection,
    name: &'a [u8],
    /// For a sorted set, the numeric argument before the member, which is probably its new score.
    likely_new_score: Option<f64>,
}

impl<'a> ElementToPrefetch<'a> {
    fn from_call(entry: &'a Entry, call: &'a [u8]) -> Option<Self> {
        let collection = entry
            .as_large_collection()
            .filter(|collection| collection.len() > UNPREFETCHED_ELEMENTS_MAX)?;
        let behind_key = leading_arguments(call).skip_while(|it| *it != entry.key()).skip(1);
        let mut short = behind_key.take_while(|it| it.len() <= ELEMENT_NAME_BYTES_MAX);
        let (before, name) = match collection.kind() {
            Kind::Hash | Kind::Set => (None, short.next()?),
            Kind::SortedSet => {
                let (before, last) = short.fold((None, None), |(_, last), it| (last, Some(it)));
                (before, last?)
            }
            Kind::List | Kind::Stream => return None,
        };
        let likely_new_score = before.and_then(|text| str::from_utf8(text).ok()?.parse().ok());
        Some(Self { collection, name, likely_new_score })
    }
}

impl SlotTables {
    /// Prefetches the metadata that a write to `slot` uses into the CPU cache. The returned number is meaningless.
    #[inline]
    fn prefetch_slot_meta(&self, slot: Slot) -> usize {
        let page = self.slot_table_pages[slot.position() / PAGE_SLOTS].as_ref();
        page.map_or(0, Rc::strong_count) ^ usize::from(self.expiries.has_deadline_in(slot))
    }
}

/// Reads one word of each item to pull it into the CPU cache. It never branches on the data, so the loads overlap.
#[inline]
fn prefetch_each<T: Copy>(all: &[Option<T>; PREFETCH_BATCH], word: impl Fn(T) -> usize) {
    black_box(all.iter().flatten().fold(0, |sum, &it| sum ^ word(it)));
}

#[inline]
fn load_cache_lines(all: &[Option<&[u8]>; PREFETCH_BATCH]) {
    prefetch_each(all, |bytes| {
        let Some(last) = bytes.len().checked_sub(1) else { return 0 };
        let lines = (0..PREFETCH_LINES).map(|line| bytes[last.min(line * CACHE_LINE_BYTES)]);
        lines.fold(bytes[last], |sum, byte| sum ^ byte).into()
    });
}
