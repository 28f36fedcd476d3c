//! Caches the large collections fetched by a core's trial runs, so that later runs need not fetch them again.
//!
//! Copies are never invalidated, and may hold uncommitted writes. A run uses a copy only if the key's slot reports the
//! same content hash. Keys have no versions in a scratch copy or at the gateway, so both hashes depend on content
//! alone.
//!
//! A key is fetched once its commands' round trips, summed over runs, have cost as much as fetching it. If other
//! clients write the key too, the copy is wasted. Each such *miss* halves the weight of earlier runs' round trips.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use sunstar_base::{Micros, Time};
use sunstar_store::table::{Entry, entry_cost};

use super::link::ResumeContext;
use crate::calls::memory::to_usize;

/// A core's cache is limited to `CAPACITY_BYTES`, and to the gateway's free memory divided by `FREE_MEMORY_DIVISOR`.
const CAPACITY_BYTES: usize = 8 << 20;
const FREE_MEMORY_DIVISOR: usize = 32;

/// The overhead of a cache record in bytes, excluding its key and values.
const ENTRY_OVERHEAD_BYTES: usize = 256;

/// The time after its last use at which a key is evicted from the cache.
const IDLE_TIMEOUT: Micros = Micros::from_secs(2);

/// A cache of large collections, shared by the trial runs of one gateway core. Clones share the same cache.
#[derive(Clone, Default)]
pub struct KeyCopyCache(Rc<RefCell<CacheEntries>>);

#[derive(Default)]
struct CacheEntries {
    by_key: BTreeMap<Vec<u8>, CacheEntry>,
    bytes: usize,
}

#[derive(Default)]
struct CacheEntry {
    used_at: Time,
    /// The round trips spent on the key's commands since the gateway last had a copy.
    round_trips: u64,
    /// How often the gateway downloaded the key in vain (the copy went stale or was not cacheable), minus cache hits.
    unused_copy_count: u32,
    cached_values: Option<CachedValues>,
}

/// A key's values in all databases, with their content hash.
#[derive(Clone)]
pub(super) struct CachedValues {
    pub(super) hash: u64,
    /// The key's entry in each database that has it.
    pub(super) entries: Vec<(u8, Entry)>,
}

impl KeyCopyCache {
    /// Returns about how many bytes of memory the cache takes.
    pub fn memory_bytes(&self) -> usize {
        self.0.borrow().bytes
    }

    /// Evicts the keys that have not been used recently.
    pub fn expire(&self, now: Time) {
        let CacheEntries { by_key, bytes } = &mut *self.0.borrow_mut();
        for (key, record) in by_key.extract_if(.., |_, it| now.since(it.used_at) >= IDLE_TIMEOUT) {
            *bytes -= record.bytes(&key);
        }
    }

    pub(super) fn has_copy(&self, key: &[u8]) -> bool {
        self.0.borrow().by_key.get(key).is_some_and(|record| record.cached_values.is_some())
    }

    /// Returns the round trips that earlier trial runs spent on `key`, halved for each time that it was downloaded in
    /// vain. Returns 0 if its `cost` in bytes would not fit the cache.
    pub(super) fn past_round_trips_for_key(&self, key: &[u8], cost: u64, at: ResumeContext) -> u64 {
        let records = self.0.borrow();
        let record = records.by_key.get(key).filter(|_| records.fits(to_usize(cost), at));
        record.map_or(0, |it| it.round_trips.unbounded_shr(it.unused_copy_count))
    }

    /// Returns the cached copy of `key` if `is_current` accepts its content hash. Otherwise drops the copy.
    pub(super) fn get_if_current(
        &self,
        key: &[u8],
        is_current: impl FnOnce(u64) -> bool,
    ) -> Option<CachedValues> {
        let CacheEntries { by_key, bytes } = &mut *self.0.borrow_mut();
        let record = by_key.get_mut(key)?;
        if is_current(record.cached_values.as_ref()?.hash) {
            record.unused_copy_count = record.unused_copy_count.saturating_sub(1);
        } else {
            *bytes -= record.cached_values.take()?.bytes();
            record.unused_copy_count = record.unused_copy_count.saturating_add(1);
        }
        record.cached_values.clone()
    }

    /// Records the round trips that a trial run spent on running a key's commands remotely instead of downloading it.
    pub(super) fn add_round_trips(&self, key: &[u8], rounds: u64, at: ResumeContext) {
        self.update_entry(key, at, |record| record.round_trips += rounds);
    }

    /// Caches a key's values at the end of a run. Only large collections are cached: the hash of strings and packed
    /// collections is too weak to rely on without a version.
    pub(super) fn insert(&self, key: &[u8], values: CachedValues, at: ResumeContext) {
        let is_cacheable = !values.entries.is_empty()
            && values.entries.iter().all(|(_, entry)| entry.large_collection_len().is_some());
        self.update_entry(key, at, |record| {
            record.unused_copy_count =
                record.unused_copy_count.saturating_add(u32::from(!is_cacheable));
            (record.round_trips, record.cached_values) = (0, is_cacheable.then_some(values));
        });
    }

    /// Applies `change` to a key's cache entry, and drops the entry if it no longer fits the cache.
    fn update_entry(&self, key: &[u8], at: ResumeContext, change: impl FnOnce(&mut CacheEntry)) {
        let mut records = self.0.borrow_mut();
        let earlier = records.by_key.remove(key).inspect(|it| records.bytes -= it.bytes(key));
        let mut record = CacheEntry { used_at: at.now, ..earlier.unwrap_or_default() };
        change(&mut record);
        if records.fits(record.bytes(key), at) {
            records.bytes += record.bytes(key);
            records.by_key.insert(key.to_vec(), record);
        }
    }
}

impl CacheEntries {
    fn fits(&self, bytes: usize, at: ResumeContext) -> bool {
        self.bytes.saturating_add(bytes) <= CAPACITY_BYTES.min(at.free_bytes / FREE_MEMORY_DIVISOR)
    }
}

impl CacheEntry {
    fn bytes(&self, key: &[u8]) -> usize {
        ENTRY_OVERHEAD_BYTES
            + key.len()
            + self.cached_values.as_ref().map_or(0, CachedValues::bytes)
    }
}

impl CachedValues {
    fn bytes(&self) -> usize {
        self.entries.iter().map(|(_, entry)| to_usize(entry_cost(entry).actual)).sum()
    }
}

impl fmt::Debug for KeyCopyCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyCopyCache").field("memory", &self.memory_bytes()).finish_non_exhaustive()
    }
}
