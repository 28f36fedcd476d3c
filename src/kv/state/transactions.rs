//! Reads the records of transactions across groups, which the store indexes only by their names.

use sunstar_store::slots::SlotTables;
use sunstar_store::table::Entry;
use sunstar_txn::{Transaction, Unfinished};

/// The transaction with which a hold or a decision begins.
pub(crate) fn transaction_of(record: &Entry) -> Option<Transaction> {
    let text = record.text()?;
    Transaction::take(&mut text.blocks(0..text.len().min(Transaction::BYTES)).next()?)
}

/// The holds and decisions in the slots that the group owns.
pub(crate) fn unfinished(tables: &SlotTables) -> impl Iterator<Item = Unfinished> {
    let owned = tables.unfinished_records().filter(|(slots, ..)| tables.owns(*slots.start()));
    owned.filter_map(|(slots, is_hold, record)| {
        let held = is_hold.then_some(*slots.start());
        Some(Unfinished { transaction: transaction_of(record)?, held })
    })
}
