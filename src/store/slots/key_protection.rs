//! Protects the keys that commands are using from eviction (see `protected_keys`). Does nothing unless eviction is enabled.

use sunstar_base::Slot;

use super::log_context::LogEntryContext;
use super::tables::SlotTables;
use crate::table::{Entry, entry_cost};

impl SlotTables {
    /// Records that the current call looked up `entry`. This does not count as an access for LRU or LFU.
    #[inline]
    pub fn record_lookup(&self, slot: Slot, entry: &Entry) {
        if let Some(tracker) = &self.usage_tracker
            && self.journal.is_open()
        {
            tracker.borrow_mut().protected_keys.record_lookup(slot, entry.name_hash());
        }
    }

    /// Protects from eviction the keys of a call that was just undone for lack of memory and will be retried.
    pub fn protect_keys_until_retry(&self) {
        if let Some(tracker) = &self.usage_tracker {
            tracker.borrow_mut().protected_keys.protect_looked_up_keys(self.read_time_ms());
        }
    }

    /// Records that a large command is being uploaded to `slot`. Its keys are not known yet, so eviction prefers other
    /// slots, but may still evict from this one.
    pub fn record_piecewise_upload(&self, slot: Slot) {
        if let Some(tracker) = &self.usage_tracker {
            tracker.borrow_mut().protected_keys.record_piecewise_upload(slot, self.read_time_ms());
        }
    }

    /// Keeps `key` from being evicted, because a cross-group transaction has read it but has not locked it yet.
    pub fn protect_key_from_eviction(&self, slot: Slot, key: &[u8]) {
        let Some(tracker) = &self.usage_tracker else { return };
        for (_, entry) in self.find_in_dbs(slot, key) {
            tracker.borrow_mut().protected_keys.add(slot, entry.name_hash(), self.read_time_ms());
        }
    }

    /// Protects the keys that the last log entry wrote from eviction, unless a larger recent write has that protection.
    #[inline]
    pub fn protect_writes_from_eviction(&self) {
        if let Some(uses) = &self.usage_tracker {
            let LogEntryContext { key_version, now_ms, .. } = self.log_context;
            let bytes = self.total_data().bytes;
            uses.borrow_mut().protected_keys.record_write(key_version, bytes, now_ms);
        }
    }

    /// Returns the size of the otherwise evictable keys that are individually protected at log time `now_ms`.
    pub fn eviction_protected_bytes(&self, now_ms: u64) -> u64 {
        let Some(tracker) = &self.usage_tracker else { return 0 };
        let mut tracker = tracker.borrow_mut();
        let is_volatile = tracker.config.policy.is_volatile;
        tracker.protected_keys.protected_key_bytes(now_ms, |slot, hash| {
            let entry = self.table(slot).filter(|_| self.owns(slot))?.find_by_hash(hash)?;
            (!is_volatile || entry.expiry() != 0).then(|| entry_cost(entry).bytes)
        })
    }
}
