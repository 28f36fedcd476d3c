//! Decodes the prepare and decision records of cross-group transactions, which the store indexes only by name.

use sunstar_base::Slot;
use sunstar_store::slots::SlotTables;
use sunstar_store::table::Entry;
use sunstar_txn::encoding::take_word;
use sunstar_txn::{Transaction, Unfinished};

/// Decodes the transaction header at the start of a hold record or decision record.
pub(crate) fn transaction_of(record: &Entry) -> Option<Transaction> {
    let text = record.as_string()?;
    Transaction::take(&mut text.slices(0..text.len().min(Transaction::BYTES)).next()?)
}

/// Returns whether the lease of a transaction that is prepared in this slot has ended, so that its coordinator may be gone.
pub(crate) fn is_lease_expired(tables: &SlotTables, slot: Slot, record: &Entry) -> bool {
    let head = record.as_string().and_then(|text| text.slices(0..text.len()).next());
    let lease_end = head.and_then(|head| take_word(&mut head.get(Transaction::BYTES..)?));
    lease_end.is_none_or(|lease_end| lease_end <= tables.now_ms(slot))
}

/// Returns the unfinished two-phase commits, whether prepared or already decided, in the group's own slots.
pub(crate) fn unfinished_txns(tables: &SlotTables) -> impl Iterator<Item = Unfinished> {
    let owned = tables.unfinished_txn_records().filter(|(slots, ..)| tables.owns(*slots.start()));
    owned.filter_map(|(slots, is_prepared, record)| {
        let held = is_prepared.then_some(*slots.start());
        Some(Unfinished { transaction: transaction_of(record)?, held })
    })
}
