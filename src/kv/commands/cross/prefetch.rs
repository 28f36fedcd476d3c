//! Prefetches the keys of a multi-slot transaction step into the CPU cache, in batches, before its commands run.

use sunstar_base::Slot;
use sunstar_store::slots::{AccessKind, PREFETCH_BATCH, SlotTables, prefetch_keys};
use sunstar_store::table::{Location, Name};

use super::prepared::WriteSet;
use crate::calls::inline_args::Arguments;
use crate::calls::named_keys::visit_keys;

struct Prefetcher<'a> {
    slot_tables: &'a SlotTables,
    keys: [Location; PREFETCH_BATCH],
    queued_key_count: usize,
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

/// Loads into the CPU cache the first key that each of `parts` will write at commit. If a transaction prepared several
/// slots together, each part has only one write.
pub(super) fn prefetch_slot_writes<'p>(
    tables: &SlotTables,
    parts: impl Iterator<Item = WriteSet<'p>>,
) {
    let mut fetcher = Prefetcher::new(tables);
    for WriteSet { slot, encoded_writes, .. } in parts {
        let first_call = encoded_writes.get(size_of::<u32>()..).unwrap_or_default();
        fetcher.add(Location::guess_key_from_args(slot, first_call));
    }
    fetcher.flush();
}

impl<'a> Prefetcher<'a> {
    fn new(slot_tables: &'a SlotTables) -> Self {
        Self { slot_tables, keys: [Location::default(); PREFETCH_BATCH], queued_key_count: 0 }
    }

    fn add_key(&mut self, key: &[u8]) {
        let slot = Slot::of_key(key);
        if self.slot_tables.owns(slot) {
            self.add(Location { slot, hash: Name::of_user_key(key).hash() });
        }
    }

    fn add(&mut self, key: Location) {
        self.keys[self.queued_key_count] = key;
        self.queued_key_count += 1;
        if self.queued_key_count == PREFETCH_BATCH {
            self.flush();
        }
    }

    fn flush(&mut self) {
        // Prefetching a single key gains nothing, because there are no cache misses to overlap.
        if self.queued_key_count > 1 {
            prefetch_keys(self.slot_tables, &self.keys[..self.queued_key_count], AccessKind::Write);
        }
        self.queued_key_count = 0;
    }
}
