//! Caches the large collections fetched by a core's rehearsals, so that later runs need not fetch them again.
//!
//! Copies are never invalidated, and may hold uncommitted writes. A run uses a copy only if the key's slot reports the
//! same content hash. Keys have no versions in a scratch copy or at the gateway, so both hashes depend on content
//! alone.
//!
//! A key is fetched once its commands' round trips, summed over runs, have cost as much as fetching it. If other
//! clients write the key too, the copy is wasted. Each such *miss* halves the weight of earlier runs' round trips.
//!
//! A core keeps up to 8 MiB of copies, each until two seconds after its last use.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use sunstar_base::{Micros, Time};
use sunstar_store::table::{Entry, entry_cost};

use super::link::ResumeContext;
use crate::calls::memory::to_usize;

/// A core's cache is limited to `CAPACITY_BYTES`, and to the gateway's free memory divided by `CACHE_TO_FREE_MEMORY_DIVISOR`.
const CAPACITY_BYTES: usize = 8 << 20;
const CACHE_TO_FREE_MEMORY_DIVISOR: usize = 32;

/// The overhead of a cache record in bytes, excluding its key and values.
const ENTRY_OVERHEAD_BYTES: usize = 256;

/// The time after its last use at which a key is evicted from the cache.
const IDLE_TIMEOUT: Micros = Micros::from_secs(2);

/// The large collections that one gateway core has fetched for cross-group transactions. Clones share the cache.
#[derive(Clone, Default)]
pub struct KeyCopyCache(Rc<RefCell<CachedKeyCopies>>);

#[derive(Default)]
struct CachedKeyCopies {
    by_key: BTreeMap<Vec<u8>, KeyCacheEntry>,
    bytes: usize,
}

#[derive(Default)]
struct KeyCacheEntry {
    used_at: Time,
    /// The round trips made to run commands on this key remotely since the gateway last had it cached.
    round_trips_while_uncached: u64,
    /// The key's wasted downloads (the copy went stale or could not be cached), minus its cache hits.
    wasted_download_count: u32,
    cached_values: Option<CachedValues>,
}

/// A key's values in all databases, with their content hash.
#[derive(Clone)]
pub(super) struct CachedValues {
    pub(super) content_hash: u64,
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
        let CachedKeyCopies { by_key, bytes } = &mut *self.0.borrow_mut();
        for (key, record) in by_key.extract_if(.., |_, it| now.since(it.used_at) >= IDLE_TIMEOUT) {
            *bytes -= record.memory_bytes(&key);
        }
    }

    pub(super) fn has_copy(&self, key: &[u8]) -> bool {
        self.0.borrow().by_key.get(key).is_some_and(|record| record.cached_values.is_some())
    }

    /// Returns how many round trips earlier transactions spent on accessing `key` remotely, halved for each download of
    /// it that went unused. Returns 0 if the key's size, `cost`, would not fit in the cache.
    pub(super) fn past_round_trips_for_key(&self, key: &[u8], cost: u64, at: ResumeContext) -> u64 {
        let records = self.0.borrow();
        let record = records.by_key.get(key).filter(|_| records.fits(to_usize(cost), at));
        record.map_or(0, |it| it.round_trips_while_uncached.unbounded_shr(it.wasted_download_count))
    }

    /// Returns the cached copy of `key` if `is_current` accepts its content hash. Otherwise drops the copy.
    pub(super) fn get_if_current(
        &self,
        key: &[u8],
        is_current: impl FnOnce(u64) -> bool,
    ) -> Option<CachedValues> {
        let CachedKeyCopies { by_key, bytes } = &mut *self.0.borrow_mut();
        let record = by_key.get_mut(key)?;
        if is_current(record.cached_values.as_ref()?.content_hash) {
            record.wasted_download_count = record.wasted_download_count.saturating_sub(1);
        } else {
            *bytes -= record.cached_values.take()?.memory_bytes();
            record.wasted_download_count = record.wasted_download_count.saturating_add(1);
        }
        record.cached_values.clone()
    }

    /// Counts the round trips spent on sending commands to the group of `key`, rather than fetching its value.
    pub(super) fn record_key_round_trips(&self, key: &[u8], rounds: u64, at: ResumeContext) {
        self.update_entry(key, at, |record| record.round_trips_while_uncached += rounds);
    }

    /// Caches a fetched key's values for later transactions, if they are large collections. A cached copy is validated
    /// by its hash alone, and the hashes of strings and packed collections are too weak for that.
    pub(super) fn insert(&self, key: &[u8], values: CachedValues, at: ResumeContext) {
        let is_cacheable = !values.entries.is_empty()
            && values.entries.iter().all(|(_, entry)| entry.large_collection_len().is_some());
        self.update_entry(key, at, |record| {
            record.wasted_download_count =
                record.wasted_download_count.saturating_add(u32::from(!is_cacheable));
            (record.round_trips_while_uncached, record.cached_values) =
                (0, is_cacheable.then_some(values));
        });
    }

    /// Applies `change` to a key's cache entry, and drops the entry if it no longer fits the cache.
    fn update_entry(&self, key: &[u8], at: ResumeContext, change: impl FnOnce(&mut KeyCacheEntry)) {
        let mut records = self.0.borrow_mut();
        let earlier =
            records.by_key.remove(key).inspect(|it| records.bytes -= it.memory_bytes(key));
        let mut record = KeyCacheEntry { used_at: at.now, ..earlier.unwrap_or_default() };
        change(&mut record);
        if records.fits(record.memory_bytes(key), at) {
            records.bytes += record.memory_bytes(key);
            records.by_key.insert(key.to_vec(), record);
        }
    }
}

impl CachedKeyCopies {
    fn fits(&self, bytes: usize, at: ResumeContext) -> bool {
        self.bytes.saturating_add(bytes)
            <= CAPACITY_BYTES.min(at.free_memory_bytes / CACHE_TO_FREE_MEMORY_DIVISOR)
    }
}

impl KeyCacheEntry {
    fn memory_bytes(&self, key: &[u8]) -> usize {
        let value_bytes = self.cached_values.as_ref().map_or(0, CachedValues::memory_bytes);
        ENTRY_OVERHEAD_BYTES + key.len() + value_bytes
    }
}

impl CachedValues {
    fn memory_bytes(&self) -> usize {
        self.entries.iter().map(|(_, entry)| to_usize(entry_cost(entry).bytes)).sum()
    }
}

impl fmt::Debug for KeyCopyCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyCopyCache").field("memory", &self.memory_bytes()).finish_non_exhaustive()
    }
}
