//! Prefetches the keys of a multi-slot transaction step into the CPU cache, in batches, before its commands run.

use sunstar_base::Slot;
use sunstar_store::slots::{AccessKind, PREFETCH_BATCH, SlotTables, prefetch_keys};
use sunstar_store::table::{Location, Name};

use super::prepared::WriteSet;
use crate::calls::inline_args::Arguments;
use crate::calls::named_keys::visit_keys;

struct Prefetcher<'a> {
    tables: &'a SlotTables,
    keys: [Location; PREFETCH_BATCH],
    count: usize,
}

/// Prefetches the keys of a call that belong to this group.
pub(super) fn prefetch_call(tables: &SlotTables, call: &[&[u8]]) {
    let mut fetcher = Prefetcher::new(tables);
    visit_keys(call, &mut |key| fetcher.add_key(key));
    fetcher.flush();
}

pub(super) fn prefetch_requests(tables: &SlotTables, requests: &[&[u8]]) {
    let mut fetcher = Prefetcher::new(tables);
    for request in requests {
        if let Some(call) = Arguments::new().parse(request) {
            visit_keys(call, &mut |key| fetcher.add_key(key));
        }
    }
    fetcher.flush();
}

/// Prefetches the first key of each slot's prepared writes into the CPU cache. In a record that covers several slots,
/// each `WriteSet` has only one write.
pub(super) fn prefetch_slot_writes<'p>(
    tables: &SlotTables,
    parts: impl Iterator<Item = WriteSet<'p>>,
) {
    let mut fetcher = Prefetcher::new(tables);
    for WriteSet { slot, writes, .. } in parts {
        let first_call = writes.get(size_of::<u32>()..).unwrap_or_default();
        fetcher.add(Location::guess_from_call(slot, first_call));
    }
    fetcher.flush();
}

impl<'a> Prefetcher<'a> {
    fn new(tables: &'a SlotTables) -> Self {
        Self { tables, keys: [Location::default(); PREFETCH_BATCH], count: 0 }
    }

    fn add_key(&mut self, key: &[u8]) {
        let slot = Slot::of_key(key);
        if self.tables.owns(slot) {
            self.add(Location { slot, hash: Name::of_key(key).hash() });
        }
    }

    fn add(&mut self, key: Location) {
        self.keys[self.count] = key;
        self.count += 1;
        if self.count == PREFETCH_BATCH {
            self.flush();
        }
    }

    fn flush(&mut self) {
        // Prefetching a single key gains nothing, because there are no cache misses to overlap.
        if self.count > 1 {
            prefetch_keys(self.tables, &self.keys[..self.count], AccessKind::Write);
        }
        self.count = 0;
    }
}
