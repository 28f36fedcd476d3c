//! The transactions that a backup's cut has caught between their commit and their end.
//!
//! A cut is one moment of all groups. If a transaction's decision is in it, the slots that are still prepared for it have
//! yet to execute their requests. Whoever reads the backup does that, so no restore and no export has half a transaction.

use std::collections::BTreeMap;

use sunstar_base::{Rules, Slot, SlotSet};
use sunstar_store::indexes::LockKind;
use sunstar_store::slots::Moment;
use sunstar_store::table::records::{DECISION, HOLD, LOCK, decision_name};
use sunstar_store::table::{Entry, Name};
use sunstar_store::transfer::{Change, Piece, SlotContent};
use sunstar_txn::Transaction;
use sunstar_txn::encoding::slots_of;

use crate::api::allowance::Room;
use crate::api::limits::Limits;
use crate::calls::keyspace::{Keyspace, Origin};
use crate::commands::cross::participant::commit_prepared;
use crate::commands::dispatch::run_command;
use crate::planted::{PlantedBug, is_planted};
use crate::state::State;
use crate::state::transactions::transaction_of;

/// The decisions in the pieces so far.
#[derive(Clone, Debug, Default)]
pub struct Decisions {
    /// The slots that must execute their writes, by the name of the decision's record.
    slots: BTreeMap<Vec<u8>, Vec<Slot>>,
}

impl Decisions {
    /// Notes the decisions in the next piece of a backup. A malformed piece is refused where it is applied.
    pub fn note(&mut self, piece: &[u8]) {
        let is_decision = |name: Name<'_>| name.is_record && name.key.first() == Some(&DECISION);
        for change in Piece::parse(piece).iter().flat_map(Piece::changes) {
            match change {
                Change::Put { name, value, .. } if is_decision(name) => {
                    let slots = value.get(Transaction::BYTES..).and_then(slots_of);
                    self.slots.insert(name.key.to_vec(), slots.unwrap_or_default());
                }
                Change::Remove { name } if is_decision(name) => _ = self.slots.remove(name.key),
                _ => {}
            }
        }
    }

    /// Whether [`Self::complete`] would change a slot that has these records.
    pub fn concerns(&self, records: &SlotContent) -> bool {
        !self.decided(records).is_empty()
    }

    /// The transactions that have committed, and are still prepared in the slot.
    fn decided(&self, content: &SlotContent) -> Vec<Transaction> {
        let slot = content.slot();
        let is_prepared = |it: &&Entry| {
            it.is_record()
                && (it.key() == [HOLD] || it.key().starts_with(&[LOCK, LockKind::Prepared as u8]))
        };
        let holders = content.table().entries().filter(is_prepared).filter_map(transaction_of);
        let is_decided = |it: &Transaction| {
            self.slots.get(&decision_name(it.nonce)[..]).is_some_and(|slots| slots.contains(&slot))
        };
        holders.filter(is_decided).collect()
    }

    /// Executes the slot's prepared requests whose transactions have committed.
    pub fn complete(&self, content: &mut SlotContent) {
        let (slot, decided) = (content.slot(), self.decided(content));
        if decided.is_empty() || is_planted(PlantedBug::BackupIgnoresDecisions) {
            return;
        }
        let mut state = State::new(&SlotSet::full());
        state.tables.set_moment(Moment { rules: Rules::NEWEST, ..Moment::default() });
        for entry in content.table().entries() {
            state.tables.raw_cursor(slot, entry.name()).put_copy(entry, 0, entry.expiry());
        }
        let bounds = (Origin::default(), &Limits::STANDARD, Room::UNLIMITED);
        // No two of these transactions write the same key, so any order will do.
        for transaction in decided {
            commit_prepared(
                &mut Keyspace::write(&mut state, run_command, slot, bounds),
                &transaction,
            )
            .expect("these writes were tried on the same keys, and now have no limit");
        }
        *content = SlotContent::of(&state.tables, slot);
    }
}
