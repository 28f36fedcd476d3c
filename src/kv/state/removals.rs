//! How much data the prepared transactions of a group are going to remove.
//!
//! A key that is renamed across groups is in both for a moment. It must count once against `maxmemory`, or eviction
//! would take the new key to make room for the old one, and `noeviction` would refuse other writes. These counts are
//! not replicated.

use std::collections::BTreeMap;

use sunstar_base::Slot;
use sunstar_store::indexes::LockKind;
use sunstar_store::slots::SlotTables;

/// The bytes that prepared writes will free, by slot and transaction. Finished transactions are ignored until swept.
#[derive(Default)]
pub(crate) struct PendingRemovals {
    by_txn: BTreeMap<(Slot, u64), u64>,
    /// The length of `by_txn` after finished transactions were last removed. They are removed again once it doubles.
    len_after_sweep: usize,
}

impl PendingRemovals {
    /// Records that the writes that transaction `nonce` is preparing in `slot` will free `bytes` when it commits.
    pub(crate) fn record(&mut self, tables: &SlotTables, slot: Slot, nonce: u64, bytes: u64) {
        if bytes == 0 {
            self.by_txn.remove(&(slot, nonce));
            return;
        }
        if self.by_txn.len() > 2 * self.len_after_sweep {
            self.by_txn.retain(|&holder, _| is_prepared(tables, holder));
            self.len_after_sweep = self.by_txn.len();
        }
        self.by_txn.insert((slot, nonce), bytes);
    }

    pub(crate) fn bytes(&self, tables: &SlotTables) -> u64 {
        self.by_txn.iter().filter(|it| is_prepared(tables, *it.0)).map(|it| it.1).sum()
    }
}

fn is_prepared(tables: &SlotTables, (slot, nonce): (Slot, u64)) -> bool {
    tables.locks_of(slot, LockKind::Prepared, nonce).next().is_some()
}
