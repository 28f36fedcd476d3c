//! Keys that are protected from eviction, so that no command evicts its own keys.
//!
//! These are the keys of calls waiting for memory, of cross-group calls that are reading, and of the largest recent
//! write. They are evicted last for `maxmemory`, and never to free memory for a command. This state is not replicated.

use std::collections::BTreeMap;

use sunstar_base::Slot;

use crate::table::Entry;

/// How long a key is protected from eviction. A waiting or reading command renews the protection well in advance.
const PROTECTION_MS: u64 = 2_000;

/// A list of protected keys drops duplicates and expired keys once it has doubled and grown by this many more.
const SWEEP_SLACK_KEYS: usize = 4_096;

/// Summing the sizes of eviction-protected keys is slow, so the sum is cached for 1 ms per this many keys.
const SIZE_CACHE_KEYS_PER_MS: u64 = 1_024;

/// The keys protected from eviction. All times are the end of the protection, in milliseconds of log time.
#[derive(Default)]
pub(super) struct ProtectedKeys {
    /// The slot and hash of each key that the current call has looked up.
    call_keys: Vec<(Slot, u64)>,
    /// The length of `call_keys` after it was last deduplicated.
    len_after_dedup: usize,
    /// When each key's protection ends, by slot and hash.
    keys: BTreeMap<(Slot, u64), u64>,
    /// The length of `keys` after expired protections were last removed.
    len_after_sweep: usize,
    /// The cached total size of the protected keys, and the time until which it is valid.
    cached_size: (u64, u64),
    /// The slot of a call that is being uploaded in chunks, and whose keys are therefore unknown.
    upload_slot: Option<(Slot, u64)>,
    /// The recent log entry that added the most data, whose keys are protected from eviction.
    largest_write: ProtectedWrite,
    /// The size of the user data after the previous log entry.
    data_bytes: Option<u64>,
}

#[derive(Default)]
struct ProtectedWrite {
    /// The key version that the log entry assigned to the keys it wrote.
    version: u64,
    added_bytes: u64,
    until_ms: u64,
}

impl ProtectedKeys {
    pub(super) fn begin_call(&mut self) {
        self.call_keys.clear();
        self.call_keys.shrink_to(SWEEP_SLACK_KEYS);
        self.len_after_dedup = 0;
    }

    /// Records that the current call looked up an existing key.
    pub(super) fn record_lookup(&mut self, slot: Slot, hash: u64) {
        if self.call_keys.len() >= 2 * self.len_after_dedup + SWEEP_SLACK_KEYS {
            self.call_keys.sort_unstable();
            self.call_keys.dedup();
            self.len_after_dedup = self.call_keys.len();
        }
        self.call_keys.push((slot, hash));
    }

    pub(super) fn contains(&self, slot: Slot, entry: &Entry, now_ms: u64) -> bool {
        let protected_until = || self.keys.get(&(slot, entry.hash()));
        entry.meta().version == self.largest_write.version && now_ms < self.largest_write.until_ms
            || !self.keys.is_empty() && protected_until().is_some_and(|&until_ms| now_ms < until_ms)
    }

    /// Returns whether a large command, whose keys are still unknown, is being uploaded to `slot` in chunks.
    pub(super) fn has_upload(&self, slot: Slot, now_ms: u64) -> bool {
        self.upload_slot.is_some_and(|(target, until_ms)| target == slot && now_ms < until_ms)
    }

    pub(super) fn add(&mut self, slot: Slot, hash: u64, now_ms: u64) {
        if self.keys.len() >= 2 * self.len_after_sweep + SWEEP_SLACK_KEYS {
            self.remove_expired(now_ms);
        }
        self.keys.insert((slot, hash), now_ms + PROTECTION_MS);
    }

    /// Protects the keys that the current call has looked up.
    pub(super) fn add_call_keys(&mut self, now_ms: u64) {
        for (slot, hash) in std::mem::take(&mut self.call_keys) {
            self.add(slot, hash, now_ms);
        }
    }

    pub(super) const fn record_upload(&mut self, slot: Slot, now_ms: u64) {
        self.upload_slot = Some((slot, now_ms + PROTECTION_MS));
    }

    /// Tracks the recent write that added the most data, to protect its keys from eviction. `bytes` is the size of the
    /// user data after the log entry `version`.
    pub(super) fn record_write(&mut self, version: u64, bytes: u64, now_ms: u64) {
        let added_bytes = bytes.saturating_sub(self.data_bytes.replace(bytes).unwrap_or(bytes));
        if added_bytes > 0
            && (added_bytes >= self.largest_write.added_bytes
                || now_ms >= self.largest_write.until_ms)
        {
            self.largest_write =
                ProtectedWrite { version, added_bytes, until_ms: now_ms + PROTECTION_MS };
        }
    }

    /// Returns the total size of the individually protected keys. `cost` returns the size of one key.
    pub(super) fn bytes(&mut self, now_ms: u64, cost: impl Fn(Slot, u64) -> Option<u64>) -> u64 {
        if now_ms >= self.cached_size.1 {
            self.remove_expired(now_ms);
            let bytes = self.keys.keys().filter_map(|&(slot, hash)| cost(slot, hash)).sum();
            self.cached_size = (bytes, now_ms + self.keys.len() as u64 / SIZE_CACHE_KEYS_PER_MS);
        }
        self.cached_size.0
    }

    fn remove_expired(&mut self, now_ms: u64) {
        self.keys.retain(|_, until_ms| now_ms < *until_ms);
        self.len_after_sweep = self.keys.len();
    }
}
