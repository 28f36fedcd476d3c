//! Prepared transactions and decisions as an operator sees them after a lost majority: with commands and keys, but no values.

use sunstar_store::slots::SlotTables;
use sunstar_txn::Transaction;
use sunstar_txn::encoding::slots_of;
use sunstar_txn::traces::Trace;

use super::prepared::Prepared;
use crate::commands::describing::describe_all;
use crate::state::transactions::transaction_of;

pub(crate) fn traces_in(tables: &SlotTables) -> impl Iterator<Item = (Transaction, Trace)> {
    tables.unfinished_records().filter_map(|(slots, is_prepared, record)| {
        let bytes = record.text()?.bytes();
        let trace = if is_prepared {
            let writes = describe_all(&Prepared::decode(&bytes, None)?.writes);
            Trace::Hold { first: *slots.start(), last: *slots.end(), writes }
        } else {
            Trace::Decision(slots_of(bytes.get(Transaction::BYTES..)?)?)
        };
        Some((transaction_of(record)?, trace))
    })
}
