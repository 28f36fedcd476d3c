//! Completes the transactions that a backup captured after their commit but before all slots applied them.
//!
//! A backup is a consistent view of all groups. If it has a transaction's commit decision, the slots that are still
//! prepared have yet to execute their writes. The backup's reader executes them, so no restore or export has half a
//! transaction.

use std::collections::BTreeMap;

use sunstar_base::{ReplayRules, Slot};
use sunstar_store::collection::ValueFormat;
use sunstar_store::indexes::{Lock, LockKind};
use sunstar_store::slots::LogEntryContext;
use sunstar_store::table::records::{
    HOLD_RECORD_NAME, KEY_LOCK_PREFIX, TXN_DECISION_PREFIX, txn_decision_record_name,
};
use sunstar_store::table::{Entry, Name};
use sunstar_store::transfer::{EntryChange, SlotContent, SlotPiece};
use sunstar_txn::Transaction;
use sunstar_txn::encoding::slots_of;

use crate::api::limits::Limits;
use crate::api::memory_budget::MemoryBudget;
use crate::calls::Keyspace;
use crate::calls::keyspace::{CallContext, GroupLogPosition};
use crate::commands::cross::participant::{apply_prepared, commit_prepared};
use crate::commands::cross::prepared::HoldRecord;
use crate::commands::dispatch::run_command;
use crate::state::State;
use crate::state::transactions::transaction_of;

/// The commit decisions found in a backup's pieces so far.
#[derive(Clone, Debug, Default)]
pub struct CommitDecisions {
    /// For each committed transaction, by its decision record's name: the slots that must apply their prepared writes.
    slots_by_txn: BTreeMap<Vec<u8>, Vec<Slot>>,
    /// The prepared transactions that write to several slots, by the slot that stores each record and by its name.
    multi_slot_prepares: BTreeMap<Slot, BTreeMap<Vec<u8>, MultiSlotPrepare>>,
}

#[derive(Clone, Debug)]
struct MultiSlotPrepare {
    /// The slots that the hold record covers besides its own, in ascending order.
    slots: Vec<Slot>,
    /// The transaction's stored two-phase commit prepare, still split into the pieces read from the backup.
    encoded_pieces: Vec<(ValueFormat, Vec<u8>)>,
}

impl CommitDecisions {
    /// Collects the commit decisions in a backup's next piece, which must have been verified.
    pub fn collect_from_backup_piece(&mut self, piece: &[u8]) {
        let is_decision =
            |name: Name<'_>| name.is_internal && name.key.first() == Some(&TXN_DECISION_PREFIX);
        let Ok(piece) = SlotPiece::reread(piece) else { return };
        let slot = piece.header.slot;
        if (piece.header.sequence, piece.header.hash_before) == (0, 0) {
            self.multi_slot_prepares.remove(&slot);
        }
        for change in piece.entry_changes() {
            match change {
                EntryChange::Put { name, value, .. } if is_decision(name) => {
                    let slots = value.get(Transaction::BYTES..).and_then(slots_of);
                    self.slots_by_txn.insert(name.key.to_vec(), slots.unwrap_or_default());
                }
                EntryChange::Remove { name } if is_decision(name) => {
                    _ = self.slots_by_txn.remove(name.key);
                }
                EntryChange::Put { name, format, value, .. } if name.is_internal => {
                    let Some(lock) =
                        Lock::from_record_name(slot, name.key, 0).filter(Lock::spans_slots)
                    else {
                        continue;
                    };
                    let own =
                        self.multi_slot_prepares.entry(slot).or_default().entry(lock.name.clone());
                    let slots = lock.other_slots().collect();
                    let MultiSlotPrepare { encoded_pieces, .. } =
                        own.or_insert(MultiSlotPrepare { slots, encoded_pieces: Vec::new() });
                    encoded_pieces.truncate(if format.is_continuation() { usize::MAX } else { 0 });
                    encoded_pieces.push((format, value.to_vec()));
                }
                EntryChange::Remove { name } if name.is_internal => {
                    self.multi_slot_prepares
                        .extract_if(slot..=slot, |_, all| {
                            all.remove(name.key).is_some() && all.is_empty()
                        })
                        .for_each(drop);
                }
                _ => {}
            }
        }
    }

    /// Returns whether [`Self::apply_committed_writes`] would change a slot that has these records.
    pub fn affects_slot(&self, records: &SlotContent) -> bool {
        !self.committed_txns(records).is_empty()
            || self.prepares_in_other_slots(records.slot()).next().is_some()
    }

    /// Returns the transactions that have committed, but whose prepared writes this slot has not applied yet.
    fn committed_txns(&self, content: &SlotContent) -> Vec<Transaction> {
        let slot = content.slot();
        let is_prepared = |it: &&Entry| {
            it.is_internal_record()
                && (it.key() == [HOLD_RECORD_NAME]
                    || it.key().starts_with(&[KEY_LOCK_PREFIX, LockKind::Prepared as u8]))
        };
        let holders = content.key_table().entries().filter(is_prepared).filter_map(transaction_of);
        holders.filter(|it| self.has_committed(it, slot)).collect()
    }

    /// Returns whether the transaction has a commit decision that includes `slot`.
    fn has_committed(&self, transaction: &Transaction, slot: Slot) -> bool {
        let name = txn_decision_record_name(transaction.nonce);
        self.slots_by_txn.get(&name[..]).is_some_and(|it| it.contains(&slot))
    }

    /// Returns the prepared writes of committed transactions that may affect `slot` but are stored in another slot.
    fn prepares_in_other_slots(&self, slot: Slot) -> impl Iterator<Item = HoldRecord> {
        let by_slot = self.multi_slot_prepares.iter();
        let all =
            by_slot.flat_map(|(&record_slot, all)| all.values().map(move |it| (record_slot, it)));
        all.filter(move |(_, it)| it.slots.binary_search(&slot).is_ok()).filter_map(
            |(record_slot, it)| {
                let pieces = it.encoded_pieces.iter().map(|(form, part)| (*form, &part[..]));
                let record = Entry::from_parts(pieces);
                let prepared = HoldRecord::decode(&record.as_string()?.bytes(), None)?;
                self.has_committed(&prepared.transaction, record_slot).then_some(prepared)
            },
        )
    }

    /// Applies to a backed-up slot the prepared writes of the transactions that have committed.
    pub fn apply_committed_writes(&self, content: &mut SlotContent) {
        let slot = content.slot();
        if !self.affects_slot(content) {
            return;
        }
        let mut state = State::new(&[slot].into_iter().collect());
        let log_context =
            LogEntryContext { rules: ReplayRules::NEWEST, ..LogEntryContext::default() };
        state.tables.set_log_context(log_context);
        for entry in content.key_table().entries() {
            state.tables.raw_cursor(slot, entry.name()).copy_value_from(entry, 0, entry.expiry());
        }
        let (limits, budget) = (&Limits::STANDARD, MemoryBudget::UNLIMITED);
        let bounds = CallContext { position: GroupLogPosition::default(), limits, budget };
        let mut space = Keyspace::for_write(&mut state, run_command, slot, bounds);
        // Prepared transactions never write the same key, so they can be applied in any order.
        let own_result =
            self.committed_txns(content).iter().try_for_each(|it| commit_prepared(&mut space, it));
        own_result
            .and_then(|()| {
                self.prepares_in_other_slots(slot)
                    .try_for_each(|it| apply_prepared(&mut space, &it))
            })
            .expect("these writes were tried on the same keys, and now have no limit");
        drop(space);
        *content = SlotContent::from_tables(&state.tables, slot);
    }
}
