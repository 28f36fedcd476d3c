//! How much data the prepared transactions of a group are going to remove.
//!
//! A key that is renamed across groups is in both for a moment. It must count once against `maxmemory`, or eviction
//! would take the new key to make room for the old one, and `noeviction` would refuse other writes. These counts are
//! not replicated.

use std::collections::BTreeMap;

use sunstar_base::Slot;
use sunstar_store::indexes::LockKind;
use sunstar_store::slots::SlotTables;

/// How many bytes each prepared transaction will free in each slot. Entries of finished ones are removed lazily.
#[derive(Default)]
pub(crate) struct PendingRemovals {
    bytes_to_free_by_txn: BTreeMap<(Slot, u64), u64>,
    /// The length of `bytes_to_free_by_txn` after finished transactions were last removed. They are removed again once it doubles.
    txn_count_after_cleanup: usize,
}

impl PendingRemovals {
    /// Records that the writes that transaction `nonce` is preparing in `slot` will free `bytes` when it commits.
    pub(crate) fn record(&mut self, tables: &SlotTables, slot: Slot, nonce: u64, bytes: u64) {
        if bytes == 0 {
            self.bytes_to_free_by_txn.remove(&(slot, nonce));
            return;
        }
        if self.bytes_to_free_by_txn.len() > 2 * self.txn_count_after_cleanup {
            self.bytes_to_free_by_txn.retain(|&holder, _| holds_prepared_txn_locks(tables, holder));
            self.txn_count_after_cleanup = self.bytes_to_free_by_txn.len();
        }
        self.bytes_to_free_by_txn.insert((slot, nonce), bytes);
    }

    pub(crate) fn bytes_to_free(&self, tables: &SlotTables) -> u64 {
        let removals = self.bytes_to_free_by_txn.iter();
        removals.filter(|it| holds_prepared_txn_locks(tables, *it.0)).map(|it| it.1).sum()
    }
}

fn holds_prepared_txn_locks(tables: &SlotTables, (slot, nonce): (Slot, u64)) -> bool {
    tables.locks_of(slot, LockKind::Prepared, nonce).next().is_some()
}
