//! How much data the prepared transactions of a group are going to remove.
//!
//! A key that is renamed across groups is in both for a moment. It must count once against `maxmemory`, or eviction would
//! take the new key to make room for the old one, and `noeviction` would refuse other writes. This is no part of the state.

use std::collections::BTreeMap;

use sunstar_base::Slot;
use sunstar_store::indexes::LockKind;
use sunstar_store::slots::SlotTables;

/// The bytes to be removed, by slot and transaction. Those of a transaction that has ended stay for a while, and do not count.
#[derive(Default)]
pub(crate) struct Removals {
    all: BTreeMap<(Slot, u64), u64>,
    /// How many entries were left after ended transactions were last swept out.
    swept: usize,
}

impl Removals {
    /// Records that the writes which the transaction with this nonce is preparing in `slot` will free `bytes`.
    pub(crate) fn note(&mut self, tables: &SlotTables, slot: Slot, nonce: u64, bytes: u64) {
        if bytes == 0 {
            self.all.remove(&(slot, nonce));
            return;
        }
        if self.all.len() > 2 * self.swept {
            self.all.retain(|&holder, _| is_prepared(tables, holder));
            self.swept = self.all.len();
        }
        self.all.insert((slot, nonce), bytes);
    }

    pub(crate) fn bytes(&self, tables: &SlotTables) -> u64 {
        self.all.iter().filter(|it| is_prepared(tables, *it.0)).map(|it| it.1).sum()
    }
}

fn is_prepared(tables: &SlotTables, (slot, nonce): (Slot, u64)) -> bool {
    tables.locks_of(slot, LockKind::Prepared, nonce).next().is_some()
}
