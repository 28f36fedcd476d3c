//! Prefetches the keys of several commands before they are executed.
//!
//! In a large state most of what a command costs is waiting for memory: for its slot's table, then for the table's
//! index, then for the entry and its value. Each of these waits needs the one before. But those of different keys do
//! not need each other. So a lookup is split into *steps*, each of which reads what the last one has prefetched, and
//! prefetches the next thing. A batch of keys takes each step together; `lookahead.rs` takes them between commands.
//!
//! What a step finds is only a guess, because a command may move the next one's entry. The real lookup hits the cache.

use std::array;

use sunstar_base::Slot;

use super::page::PAGE_SLOTS;
use super::tables::SlotTables;
use crate::cache::{prefetch, prefetch_count, prefetch_up_to};
use crate::collection::{Kind, LargeCollection};
use crate::table::{Entry, Location, PREFETCHED_VALUE_BYTES, leading_arguments};
use crate::tree::TreeSearch;

/// The number of keys prefetched together: about as many loads as a CPU keeps in flight.
pub const PREFETCH_BATCH: usize = 16;

pub(super) const STEP_COUNT: usize = 8;

/// Repeats a block for each step in order. A loop would choose the step's code anew for each key.
macro_rules! for_each_step {
    (|$step:ident| $body:block) => {
        for_each_step!($step $body 0 1 2 3 4 5 6 7)
    };
    ($step:ident $body:block $($number:literal)+) => {{
        const { assert!([$($number),+].len() == STEP_COUNT) };
        $({
            let $step: usize = $number;
            $body
        })+
    }};
}
pub(super) use for_each_step;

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

/// A key that is being prefetched, and the position at which its table probably has it.
#[derive(Clone, Copy, Default)]
pub(super) struct KeyProbe {
    pub(super) key: Location,
    position: usize,
}

impl KeyProbe {
    #[inline]
    pub(super) const fn new(key: Location) -> Self {
        Self { key, position: 0 }
    }

    /// Takes step number `step`. Returns whether that has found a large value, which takes [`prefetch_large_values`] too.
    #[expect(clippy::inline_always, reason = "`step` is a constant in each call")]
    #[inline(always)]
    pub(super) fn take_step(
        &mut self,
        step: usize,
        tables: &SlotTables,
        access: AccessKind,
    ) -> bool {
        let Location { slot, hash } = self.key;
        if step == 0 {
            tables.prefetch_slot(slot, access);
            return false;
        }
        let Some(table) = tables.table(slot) else { return false };
        match step {
            1 => table.prefetch_header(),
            2 => table.prefetch_index_header(),
            3 => table.prefetch_bucket(hash),
            4 => self.position = table.prefetch_block_address(hash),
            5 => table.prefetch_entry(self.position, access == AccessKind::Write),
            6 => table.entry(self.position).into_iter().for_each(Entry::prefetch_value),
            _ => return table.entry(self.position).is_some_and(Entry::prefetch_boxed_value),
        }
        false
    }
}

/// Prefetches the entries of up to [`PREFETCH_BATCH`] keys into the CPU cache.
#[inline]
pub fn prefetch_keys(tables: &SlotTables, keys: &[Location], access: AccessKind) {
    prefetch_keys_of_calls(tables, keys, access, &|_| &[]);
}

/// Prefetches the keys of the calls that `call_at` returns by position. For a very large collection, also prefetches
/// the element that the call probably accesses.
pub fn prefetch_keys_of_calls<'c>(
    tables: &SlotTables,
    keys: &[Location],
    access: AccessKind,
    call_at: &dyn Fn(usize) -> &'c [u8],
) {
    let mut probes = [KeyProbe::default(); PREFETCH_BATCH];
    let count = probes.iter_mut().zip(keys).map(|(it, &key)| *it = KeyProbe::new(key)).count();
    let mut has_large_value = false;
    for_each_step!(|step| {
        for probe in &mut probes[..count] {
            has_large_value |= probe.take_step(step, tables, access);
        }
    });
    if has_large_value {
        prefetch_large_values(tables, &probes[..count], access, call_at);
    }
}

/// Prefetches from the large collections among up to [`PREFETCH_BATCH`] keys what their calls probably use.
pub(super) fn prefetch_large_values<'c>(
    tables: &SlotTables,
    probes: &[KeyProbe],
    access: AccessKind,
    call_at: &dyn Fn(usize) -> &'c [u8],
) {
    let entry_of = |probe: &KeyProbe| tables.table(probe.key.slot)?.entry(probe.position);
    let entries = array::from_fn(|at| probes.get(at).and_then(entry_of));
    let large = entries.iter().filter_map(|it| it.and_then(Entry::as_large_collection));
    for block in large.filter_map(LargeCollection::contents_if_single_block) {
        prefetch_up_to(block, PREFETCHED_VALUE_BYTES);
    }
    prefetch_elements(&entries, access, call_at);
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
    TreeSearch::prefetch_paths(&mut by_name);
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
        TreeSearch::prefetch_paths(&mut by_score);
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
        let collection = entry.as_large_collection().filter(|it| it.is_worth_prefetching())?;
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
    /// Prefetches the address of the slot's table, and for a write what else it updates for each slot.
    #[inline]
    fn prefetch_slot(&self, slot: Slot, access: AccessKind) {
        let Some(page) = &self.slot_table_pages[slot.position() / PAGE_SLOTS] else { return };
        prefetch(&page.tables[slot.position() % PAGE_SLOTS]);
        if access == AccessKind::Write {
            prefetch_count(&**page);
            self.expiries.prefetch_slot(slot);
            self.memory_breakdown.prefetch_slot(slot);
        }
    }
}
