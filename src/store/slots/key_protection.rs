//! Protects the keys that commands are using from eviction (see `protected_keys`). Does nothing unless eviction is enabled.

use sunstar_base::Slot;

use super::log_context::LogContext;
use super::tables::SlotTables;
use crate::table::{Entry, entry_cost};

impl SlotTables {
    /// Records that the current call looked up `entry`. This does not count as an access for LRU or LFU.
    #[inline]
    pub fn record_lookup(&self, slot: Slot, entry: &Entry) {
        if let Some(tracker) = &self.usage_tracker
            && self.journal.is_open()
        {
            tracker.borrow_mut().protected_keys.record_lookup(slot, entry.hash());
        }
    }

    /// Protects from eviction the keys of a call that was just undone for lack of memory and will be retried.
    pub fn protect_call_keys(&self) {
        if let Some(tracker) = &self.usage_tracker {
            tracker.borrow_mut().protected_keys.add_call_keys(self.read_time_ms());
        }
    }

    /// Records a chunked upload to `slot`. Other slots are evicted first, but a whole slot cannot be protected.
    pub fn record_upload(&self, slot: Slot) {
        if let Some(tracker) = &self.usage_tracker {
            tracker.borrow_mut().protected_keys.record_upload(slot, self.read_time_ms());
        }
    }

    /// Protects from eviction a key that a cross-group call reads before locking it.
    pub fn protect_key(&self, slot: Slot, key: &[u8]) {
        let Some(tracker) = &self.usage_tracker else { return };
        for (_, entry) in self.find_in_dbs(slot, key) {
            tracker.borrow_mut().protected_keys.add(slot, entry.hash(), self.read_time_ms());
        }
    }

    /// Protects from eviction the keys written by the last log entry, unless a recent entry added more data.
    #[inline]
    pub fn protect_written_keys(&self) {
        if let Some(uses) = &self.usage_tracker {
            let LogContext { version, now_ms, .. } = self.log_context;
            uses.borrow_mut().protected_keys.record_write(version, self.total_data().bytes, now_ms);
        }
    }

    /// Returns the size of the otherwise evictable keys that are individually protected at log time `now_ms`.
    pub fn protected_bytes(&self, now_ms: u64) -> u64 {
        let Some(tracker) = &self.usage_tracker else { return 0 };
        let mut tracker = tracker.borrow_mut();
        let is_volatile = tracker.config.policy.is_volatile;
        tracker.protected_keys.bytes(now_ms, |slot, hash| {
            let entry = self.table(slot).filter(|_| self.owns(slot))?.find_by_hash(hash)?;
            (!is_volatile || entry.expiry() != 0).then(|| entry_cost(entry).actual)
        })
    }
}
