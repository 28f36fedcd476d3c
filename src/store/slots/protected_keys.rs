//! Keys that are protected from eviction, so that no command evicts its own keys.
//!
//! These are the keys of calls waiting for memory, of cross-group calls that are reading, and of the largest recent
//! write. They are evicted last for `maxmemory`, and never to free memory for a command. This state is not replicated.

use std::collections::BTreeMap;

use sunstar_base::Slot;

use crate::table::Entry;

/// How long a key is protected from eviction. A waiting or reading command renews the protection well in advance.
const EVICTION_PROTECTION_MS: u64 = 2_000;

/// A list of protected keys drops duplicates and expired keys once it has doubled and grown by this many more.
const EXTRA_KEYS_BEFORE_CLEANUP: usize = 4_096;

/// Summing the sizes of eviction-protected keys is slow, so the sum is cached for 1 ms per this many keys.
const KEYS_PER_MS_OF_SIZE_TTL: u64 = 1_024;

/// The keys protected from eviction. All times are the end of the protection, in milliseconds of log time.
#[derive(Default)]
pub(super) struct EvictionProtectedKeys {
    /// The slot and hash of each key that the current call has looked up.
    current_call_keys: Vec<(Slot, u64)>,
    /// The length of `current_call_keys` after it was last deduplicated.
    key_count_after_dedup: usize,
    /// When each key's protection ends, by slot and hash.
    until_ms: BTreeMap<(Slot, u64), u64>,
    /// The length of `keys` after expired protections were last removed.
    key_count_after_cleanup: usize,
    /// The cached total size of the protected keys, and the time until which it is valid.
    cached_size: (u64, u64),
    /// The slot of a call that is being uploaded in pieces, and whose keys are therefore unknown.
    piecewise_upload_slot: Option<(Slot, u64)>,
    /// The recent log entry that added the most data, whose keys are protected from eviction.
    largest_recent_write: EvictionProtectedWrite,
    /// The size of the user data after the previous log entry.
    previous_user_data_bytes: Option<u64>,
}

#[derive(Default)]
struct EvictionProtectedWrite {
    /// The key version that the log entry assigned to the keys it wrote.
    key_version: u64,
    added_bytes: u64,
    until_ms: u64,
}

impl EvictionProtectedKeys {
    pub(super) fn clear_current_call_keys(&mut self) {
        self.current_call_keys.clear();
        self.current_call_keys.shrink_to(EXTRA_KEYS_BEFORE_CLEANUP);
        self.key_count_after_dedup = 0;
    }

    /// Records that the current call looked up an existing key.
    pub(super) fn record_lookup(&mut self, slot: Slot, hash: u64) {
        let keys = &mut self.current_call_keys;
        if keys.len() >= 2 * self.key_count_after_dedup + EXTRA_KEYS_BEFORE_CLEANUP {
            keys.sort_unstable();
            keys.dedup();
            self.key_count_after_dedup = keys.len();
        }
        keys.push((slot, hash));
    }

    pub(super) fn contains(&self, slot: Slot, entry: &Entry, now_ms: u64) -> bool {
        let protected_until = || self.until_ms.get(&(slot, entry.name_hash()));
        entry.meta().version == self.largest_recent_write.key_version
            && now_ms < self.largest_recent_write.until_ms
            || !self.until_ms.is_empty()
                && protected_until().is_some_and(|&until_ms| now_ms < until_ms)
    }

    /// Returns whether a large command, whose keys are still unknown, is being uploaded to `slot` in pieces.
    pub(super) fn is_piecewise_upload_active(&self, slot: Slot, now_ms: u64) -> bool {
        self.piecewise_upload_slot
            .is_some_and(|(target, until_ms)| target == slot && now_ms < until_ms)
    }

    pub(super) fn add(&mut self, slot: Slot, hash: u64, now_ms: u64) {
        if self.until_ms.len() >= 2 * self.key_count_after_cleanup + EXTRA_KEYS_BEFORE_CLEANUP {
            self.remove_expired(now_ms);
        }
        self.until_ms.insert((slot, hash), now_ms + EVICTION_PROTECTION_MS);
    }

    /// Protects the keys that the running command has looked up from eviction.
    pub(super) fn protect_looked_up_keys(&mut self, now_ms: u64) {
        for (slot, hash) in std::mem::take(&mut self.current_call_keys) {
            self.add(slot, hash, now_ms);
        }
    }

    pub(super) const fn record_piecewise_upload(&mut self, slot: Slot, now_ms: u64) {
        self.piecewise_upload_slot = Some((slot, now_ms + EVICTION_PROTECTION_MS));
    }

    /// Remembers which recent write added the most data, so that its keys are not evicted. `key_version` identifies the
    /// log entry just applied, and `bytes` is the total size of the user data after it.
    pub(super) fn record_write(&mut self, key_version: u64, bytes: u64, now_ms: u64) {
        let added_bytes =
            bytes.saturating_sub(self.previous_user_data_bytes.replace(bytes).unwrap_or(bytes));
        let largest = &mut self.largest_recent_write;
        if added_bytes > 0 && (added_bytes >= largest.added_bytes || now_ms >= largest.until_ms) {
            let until_ms = now_ms + EVICTION_PROTECTION_MS;
            *largest = EvictionProtectedWrite { key_version, added_bytes, until_ms };
        }
    }

    /// Returns the total size of the individually protected keys. `cost` returns the size of one key.
    pub(super) fn protected_key_bytes(
        &mut self,
        now_ms: u64,
        cost: impl Fn(Slot, u64) -> Option<u64>,
    ) -> u64 {
        if now_ms >= self.cached_size.1 {
            self.remove_expired(now_ms);
            let bytes = self.until_ms.keys().filter_map(|&(slot, hash)| cost(slot, hash)).sum();
            self.cached_size =
                (bytes, now_ms + self.until_ms.len() as u64 / KEYS_PER_MS_OF_SIZE_TTL);
        }
        self.cached_size.0
    }

    fn remove_expired(&mut self, now_ms: u64) {
        self.until_ms.retain(|_, until_ms| now_ms < *until_ms);
        self.key_count_after_cleanup = self.until_ms.len();
    }
}
