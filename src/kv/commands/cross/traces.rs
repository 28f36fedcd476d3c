//! Describes unfinished transactions for an operator after a loss of quorum: commands and keys, but no values.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use sunstar_base::Slot;
use sunstar_store::slots::SlotTables;
use sunstar_txn::Transaction;
use sunstar_txn::encoding::slots_of;
use sunstar_txn::traces::Trace;

use super::prepared::HoldRecord;
use crate::commands::describe::describe_requests;
use crate::state::transactions::transaction_of;

pub(crate) fn describe_unfinished_txns(
    tables: &SlotTables,
) -> impl Iterator<Item = (Transaction, Trace)> {
    tables.unfinished_txn_records().flat_map(|(slots, is_prepared, record)| {
        let bytes = record.as_string().unwrap_or_default().bytes();
        let traces = if is_prepared {
            HoldRecord::decode(&bytes, None).map(|it| describe_hold_record(&it, &slots))
        } else {
            bytes.get(Transaction::BYTES..).and_then(slots_of).map(|it| vec![Trace::Decision(it)])
        };
        let transaction = transaction_of(record);
        traces.into_iter().flatten().filter_map(move |trace| Some((transaction?, trace)))
    })
}

/// Describes a prepared transaction for an operator: one item for `slots`, and one per other slot that it writes.
fn describe_hold_record(prepared: &HoldRecord, slots: &RangeInclusive<Slot>) -> Vec<Trace> {
    let mut writes = BTreeMap::<_, Vec<u8>>::new();
    for part in prepared.all_writes(*slots.start()) {
        writes.entry(part.slot).or_default().extend_from_slice(part.encoded_writes);
    }
    let traces = writes.into_iter().map(|(first, writes)| {
        let last = if first == *slots.start() { *slots.end() } else { first };
        Trace::Hold { first, last, writes: describe_requests(&writes) }
    });
    traces.collect()
}
