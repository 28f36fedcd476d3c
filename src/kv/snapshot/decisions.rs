//! The transactions that a backup's cut has caught between their commit and their end.
//!
//! A cut is one moment of all groups. If a transaction's decision is in it, the slots that are still prepared for it have
//! yet to execute their requests. Whoever reads the backup does that, so no restore and no export has half a transaction.

use std::collections::BTreeMap;

use sunstar_base::{Rules, Slot};
use sunstar_store::collection::Form;
use sunstar_store::indexes::{Lock, LockKind};
use sunstar_store::slots::Moment;
use sunstar_store::table::records::{DECISION, HOLD, LOCK, decision_name};
use sunstar_store::table::{Entry, Name};
use sunstar_store::transfer::{Change, Piece, SlotContent};
use sunstar_txn::Transaction;
use sunstar_txn::encoding::slots_of;

use crate::api::allowance::Room;
use crate::api::limits::Limits;
use crate::calls::keyspace::{Bounds, Keyspace, Origin};
use crate::commands::cross::participant::{commit_prepared, execute};
use crate::commands::cross::prepared::Prepared;
use crate::commands::dispatch::run_command;
use crate::planted::{PlantedBug, is_planted};
use crate::state::State;
use crate::state::transactions::transaction_of;

/// The decisions in the pieces so far.
#[derive(Clone, Debug, Default)]
pub struct Decisions {
    /// The slots that must execute their writes, by the name of the decision's record.
    slots: BTreeMap<Vec<u8>, Vec<Slot>>,
    /// The records that have writes for other slots than their own, by their slot and name.
    grouped: BTreeMap<Slot, BTreeMap<Vec<u8>, Grouped>>,
}

#[derive(Clone, Debug)]
struct Grouped {
    /// The other slots, in ascending order.
    slots: Vec<Slot>,
    /// The parts in which the record has come.
    parts: Vec<(Form, Vec<u8>)>,
}

impl Decisions {
    /// Notes the decisions in the next piece of a backup. A malformed piece is refused where it is applied.
    pub fn note(&mut self, piece: &[u8]) {
        let is_decision = |name: Name<'_>| name.is_record && name.key.first() == Some(&DECISION);
        let Ok(piece) = Piece::parse(piece) else { return };
        let slot = piece.header.slot;
        if (piece.header.number, piece.header.from) == (0, 0) {
            self.grouped.remove(&slot);
        }
        for change in piece.changes() {
            match change {
                Change::Put { name, value, .. } if is_decision(name) => {
                    let slots = value.get(Transaction::BYTES..).and_then(slots_of);
                    self.slots.insert(name.key.to_vec(), slots.unwrap_or_default());
                }
                Change::Remove { name } if is_decision(name) => _ = self.slots.remove(name.key),
                Change::Put { name, form, value, .. } if name.is_record => {
                    let Some(lock) = Lock::read(slot, name.key, 0).filter(Lock::is_grouped) else {
                        continue;
                    };
                    let own = self.grouped.entry(slot).or_default().entry(lock.name.clone());
                    let slots = lock.other_slots().collect();
                    let Grouped { parts, .. } = own.or_insert(Grouped { slots, parts: Vec::new() });
                    parts.truncate(if form.is_further() { usize::MAX } else { 0 });
                    parts.push((form, value.to_vec()));
                }
                Change::Remove { name } if name.is_record => {
                    self.grouped
                        .extract_if(slot..=slot, |_, all| {
                            all.remove(name.key).is_some() && all.is_empty()
                        })
                        .for_each(drop);
                }
                _ => {}
            }
        }
    }

    /// Whether [`Self::complete`] would change a slot that has these records.
    pub fn concerns(&self, records: &SlotContent) -> bool {
        !self.decided(records).is_empty() || self.kept_elsewhere(records.slot()).next().is_some()
    }

    /// The transactions that have committed, and are still prepared in the slot.
    fn decided(&self, content: &SlotContent) -> Vec<Transaction> {
        let slot = content.slot();
        let is_prepared = |it: &&Entry| {
            it.is_record()
                && (it.key() == [HOLD] || it.key().starts_with(&[LOCK, LockKind::Prepared as u8]))
        };
        let holders = content.table().entries().filter(is_prepared).filter_map(transaction_of);
        holders.filter(|it| self.has_committed(it, slot)).collect()
    }

    /// Whether the transaction has committed with the record that it has in this slot.
    fn has_committed(&self, transaction: &Transaction, slot: Slot) -> bool {
        self.slots.get(&decision_name(transaction.nonce)[..]).is_some_and(|it| it.contains(&slot))
    }

    /// The records of committed transactions in other slots that may have writes for this one.
    fn kept_elsewhere(&self, slot: Slot) -> impl Iterator<Item = Prepared> {
        let all =
            self.grouped.iter().flat_map(|(&keeper, all)| all.values().map(move |it| (keeper, it)));
        all.filter(move |(_, it)| it.slots.binary_search(&slot).is_ok())
            .filter(|_| !is_planted(PlantedBug::BackupFinishesKeepersOnly))
            .filter_map(|(keeper, it)| {
                let record =
                    Entry::of_parts(it.parts.iter().map(|(form, part)| (*form, &part[..])));
                let prepared = Prepared::decode(&record.text()?.bytes(), None)?;
                self.has_committed(&prepared.transaction, keeper).then_some(prepared)
            })
    }

    /// Executes the slot's prepared requests whose transactions have committed.
    pub fn complete(&self, content: &mut SlotContent) {
        let slot = content.slot();
        if !self.concerns(content) || is_planted(PlantedBug::BackupIgnoresDecisions) {
            return;
        }
        let mut state = State::new(&[slot].into_iter().collect());
        state.tables.set_moment(Moment { rules: Rules::NEWEST, ..Moment::default() });
        for entry in content.table().entries() {
            state.tables.raw_cursor(slot, entry.name()).put_copy(entry, 0, entry.expiry());
        }
        let bounds =
            Bounds { origin: Origin::default(), limits: &Limits::STANDARD, room: Room::UNLIMITED };
        let mut space = Keyspace::write(&mut state, run_command, slot, bounds);
        // No two of these transactions write the same key, so any order will do.
        let own = self.decided(content).iter().try_for_each(|it| commit_prepared(&mut space, it));
        own.and_then(|()| self.kept_elsewhere(slot).try_for_each(|it| execute(&mut space, &it)))
            .expect("these writes were tried on the same keys, and now have no limit");
        drop(space);
        *content = SlotContent::of(&state.tables, slot);
    }
}
