//! Finds the cross-group transactions that a lost majority may have left partly applied, from the records that a
//! reconciliation collects.
//!
//! A slot that may have lost writes serves nothing until it is reassigned. So no transaction that needs it can end
//! before the reconciliation, and its records are still there, in whichever group. Afterwards they are resolved like
//! any others.
//!
//! | Found | Slots that may lack the writes |
//! |---|---|
//! | A decision | Each of its slots that may have lost writes: even a prepare there may be that of an earlier try |
//! | A decision in a home slot that may have lost writes | Also each slot that is not prepared: the others may have aborted it, while a deposed leader logged the commit |
//! | Prepared slots alone, where they or their home slot may have lost writes | The prepared slots: the decision may be lost, or was forgotten after a `RUN` that is lost |
//!
//! For each slot in which a transaction still had locks, its warning lists the first eight writes with their keys.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::RangeInclusive;

use sunstar_base::{GroupId, Slot, SlotSet};
use sunstar_placement::{LostSlots, SlotReconciliation, slots_text};
use sunstar_txn::Transaction;
use sunstar_txn::traces::{self, Trace};

/// A transaction across groups that may have been applied in part.
#[derive(Clone, Debug)]
pub(super) struct PartlyAppliedTransaction {
    transaction: Transaction,
    /// The other participating slots, as listed in the home slot's commit record; `None` if none was found.
    participants: Option<BTreeSet<Slot>>,
    /// The slot ranges in which the transaction is prepared, each with a description of the writes not yet applied.
    prepared_writes: Vec<(RangeInclusive<Slot>, String)>,
    /// The slots that may lack the transaction's writes.
    maybe_stale_slots: BTreeSet<Slot>,
}

impl PartlyAppliedTransaction {
    /// Finds the transactions that may be partly applied, from the transaction records (`traces`) of each group.
    pub(super) fn find<'a>(
        traces: impl Iterator<Item = (GroupId, &'a [u8])>,
        reconciliation: &SlotReconciliation,
    ) -> Vec<Self> {
        let mut all = BTreeMap::new();
        for (group, bytes) in traces {
            // Use only the transaction records of the group that keeps the slot, because other groups delete their copies.
            let is_kept = |slot| reconciliation.owner_of(slot) == group;
            for (transaction, trace) in traces::decode(bytes) {
                let known = all.entry(transaction.nonce).or_insert_with(|| Self::new(transaction));
                known.add_record(trace, is_kept);
            }
        }
        let lost = stale_or_emptied_slots(&reconciliation.losses);
        let judge = |it: Self| Self { maybe_stale_slots: it.find_maybe_stale_slots(&lost), ..it };
        all.into_values().map(judge).filter(|it| !it.maybe_stale_slots.is_empty()).collect()
    }

    /// All slots that the transaction is known to have.
    pub(super) fn slots(&self) -> BTreeSet<Slot> {
        let decided = self.participants.iter().flatten().copied();
        decided.chain(self.slots_with_prepared_writes()).chain([self.transaction.home]).collect()
    }

    const fn new(transaction: Transaction) -> Self {
        let maybe_stale_slots = BTreeSet::new();
        Self { transaction, participants: None, prepared_writes: Vec::new(), maybe_stale_slots }
    }

    fn add_record(&mut self, trace: Trace, is_kept: impl Fn(Slot) -> bool) {
        let home = self.transaction.home;
        match trace {
            Trace::Hold { first, last, writes } if is_kept(first) => {
                self.prepared_writes.push((first..=last, writes));
            }
            // A whole-keyspace transaction's commit record lists only the first slot of each range, so assume it wrote
            // all slots.
            Trace::Decision(_) if is_kept(home) && self.transaction.is_wide() => {
                self.participants = Some(Slot::all().filter(|&slot| slot != home).collect());
            }
            Trace::Decision(slots) if is_kept(home) => {
                self.participants = Some(slots.into_iter().collect());
            }
            _ => {}
        }
    }

    fn slots_with_prepared_writes(&self) -> BTreeSet<Slot> {
        let runs = self.prepared_writes.iter().map(|(run, _)| run);
        let numbers = runs.flat_map(|run| run.start().number()..=run.end().number());
        numbers.filter_map(Slot::new).collect()
    }

    fn find_maybe_stale_slots(&self, lost: &SlotSet) -> BTreeSet<Slot> {
        let (held, is_home_lost) =
            (self.slots_with_prepared_writes(), lost.contains(self.transaction.home));
        let is_suspect = |slot: &Slot| lost.contains(*slot) || is_home_lost && !held.contains(slot);
        match &self.participants {
            Some(slots) => slots.iter().copied().filter(is_suspect).collect(),
            None if is_home_lost || held.iter().any(|&slot| lost.contains(slot)) => held,
            None => BTreeSet::new(),
        }
    }
}

impl fmt::Display for PartlyAppliedTransaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text =
            |slots: &BTreeSet<Slot>| slots_text(slots.iter().map(|it| (it.number(), it.number())));
        let (all, suspect) = (text(&self.slots()), text(&self.maybe_stale_slots));
        write!(f, "a transaction across groups may be left in part: ")?;
        if self.participants.is_some() {
            write!(f, "it has committed in slots {all}, but slots {suspect} may lack its writes")?;
        } else {
            let home = self.transaction.home;
            write!(
                f,
                "slots {suspect} discard its writes, but it may have committed in slot {home} and others"
            )?;
        }
        for (run, writes) in self.prepared_writes.iter().filter(|(_, writes)| !writes.is_empty()) {
            let slots = slots_text([(run.start().number(), run.end().number())]);
            write!(f, "; held in {slots}: {writes}")?;
        }
        if !self.transaction.is_wide() {
            write!(f, "; it began at Unix time {} ms", self.transaction.since / 1_000)?;
        }
        Ok(())
    }
}

fn stale_or_emptied_slots(losses: &LostSlots) -> SlotSet {
    let runs = losses.maybe_stale_slots.iter().chain(&losses.emptied_slots);
    runs.flat_map(|&(first, last, _)| first..=last).filter_map(Slot::new).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::fixtures::slot;

    fn txn_prepared_in_slot(number: u16) -> Trace {
        Trace::Hold { first: slot(number), last: slot(number), writes: String::new() }
    }

    /// Returns the slots that may have missed the writes of a transaction decided in slot 0, if slot `lost` lost its
    /// data. All slots belong to group 1.
    fn slots_maybe_missing_writes(since: u64, group: u32, traces: &[Trace], lost: u16) -> Vec<u16> {
        let transaction =
            Transaction { since, nonce: 2, home: slot(0), fence: 0, lease_ms: 4, joins: 0 };
        let bytes = traces::encode(traces.iter().map(|it| (transaction, it.clone())));
        let losses =
            LostSlots { emptied_slots: vec![(lost, lost, GroupId(1))], ..LostSlots::default() };
        let outcome = SlotReconciliation { owners: vec![(0, 16_383, GroupId(1))], losses };
        let torn =
            PartlyAppliedTransaction::find([(GroupId(group), &bytes[..])].into_iter(), &outcome);
        torn.iter().flat_map(|it| &it.maybe_stale_slots).map(|it| it.number()).collect()
    }

    #[test]
    fn only_slots_affected_by_a_lost_slot_are_suspect() {
        let decided = [Trace::Decision(vec![slot(1), slot(2)]), txn_prepared_in_slot(1)];
        let undecided = [txn_prepared_in_slot(1), txn_prepared_in_slot(2)];
        for (lost, if_decided, if_undecided) in [
            (0, vec![2], vec![1, 2]),
            (1, vec![1], vec![1, 2]),
            (2, vec![2], vec![1, 2]),
            (3, vec![], vec![]),
        ] {
            assert_eq!(slots_maybe_missing_writes(1, 1, &decided, lost), if_decided, "{lost}");
            assert_eq!(slots_maybe_missing_writes(1, 1, &undecided, lost), if_undecided, "{lost}");
            let in_other_group = slots_maybe_missing_writes(1, 2, &decided, lost);
            assert!(in_other_group.is_empty(), "that copy is not kept");
        }
        assert_eq!(slots_maybe_missing_writes(0, 1, &decided, 3), [3], "it has all slots");
    }
}
