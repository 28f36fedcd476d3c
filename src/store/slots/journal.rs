//! The undo journal of a call, which records each change with the previous state.
//!
//! ```text
//! begin ─▶ cursors, clear and clock shifts add records ─▶ commit: they are dropped
//!                                                      └▶ undo:   newest first, each puts back what it holds
//! ```
//!
//! Entries go back to their positions, because the order of a table is part of the state. Hashes and counts are not
//! computed again: each record has those of its table, and the journal those of the group.
//!
//! An entry is *covered* once the journal has all of it, or knows that it is new. Its further changes need no record, so
//! a loop over one key takes no memory. Appends, bits, expiries and the elements of large collections are recorded
//! without a copy of the value.

use std::mem;

use sunstar_base::collections::{Map, Set};
use sunstar_base::{ReplayRules, Slot};

use super::breakdown::BytesByCategory;
use super::feed_changes::FeedSavepoint;
use crate::allocation::MemoryCost;
use crate::collection::{SavedItemKeys, UndoLog};
use crate::effects::EventSavepoint;
use crate::indexes::{DatabaseSizes, SlotExpiries};
use crate::table::{Entry, KeyMeta, Table, TableTotals, entry_cost};

/// The approximate memory overhead of an undo record, excluding the saved data.
const UNDO_RECORD_OVERHEAD: u64 = 128;

/// The most undo records for which the journal keeps its allocation from one command to the next.
const REUSED_CAPACITY_MAX: usize = 64;

/// The most undo logs of collections that are kept likewise. A job queue's script edits about half as many.
const SPARE_LOGS_MAX: usize = 16;

/// The undo records of the running command or script. Not persisted, but identical on every replica.
#[derive(Default)]
pub(super) struct UndoJournal {
    /// The key counts, hash and memory use to restore on undo. `None` while no changes are being recorded.
    pub(super) initial_totals: Option<SavedTotals>,
    pub(super) records: Vec<UndoRecord>,
    /// The keys, by slot and table position, that the journal can already restore fully, whatever changes follow.
    pub(super) saved_entries: Set<(Slot, usize)>,
    /// For each edited large collection, by slot and position, the elements whose old values are saved for undo.
    saved_items: Map<(Slot, usize), SavedItemKeys>,
    /// Cleared undo logs of collections from earlier calls, reused to avoid allocations.
    #[expect(clippy::vec_box, reason = "an undo record takes the box")]
    spare_undo_logs: Vec<Box<UndoLog>>,
    /// The memory estimate of the undo records, which depends only on their content.
    pub(super) bytes: u64,
    /// The behaviour of the cluster version that the command runs under, which decides how memory use is counted.
    pub(super) rules: ReplayRules,
}

/// A group's key counts, content hash and memory use at the start of a command or at a savepoint, kept for undo.
pub(super) struct SavedTotals {
    /// The entry count, content hash, internal record count, transient record count and expired key count.
    pub(super) totals: [u64; 5],
    pub(super) memory_bytes: MemoryCost,
    pub(super) key_change_count: usize,
    pub(super) event_savepoint: EventSavepoint,
    pub(super) feed_savepoint: FeedSavepoint,
}

pub(super) struct UndoRecord {
    pub(super) slot: Slot,
    pub(super) position: usize,
    pub(super) old_totals: TableTotals,
    pub(super) operation: UndoOp,
}

/// One change to a slot, with the data needed to undo it.
pub(super) enum UndoOp {
    Inserted,
    Replaced(Entry),
    Removed(Entry),
    MetaChanged(KeyMeta),
    Appended { old_length: usize, old_version: u64 },
    Overwritten { offset: usize, old_bytes: Box<[u8]>, old_version: u64 },
    CollectionEdited { undo_log: Box<UndoLog>, old_version: u64 },
    SlotCleared(Box<ClearedSlot>),
    ClockOffset(i64),
}

pub(super) struct ClearedSlot {
    pub(super) table: Table,
    pub(super) expiries: SlotExpiries,
    pub(super) database_sizes: Option<Box<DatabaseSizes>>,
    pub(super) bytes_by_category: BytesByCategory,
}

impl UndoJournal {
    #[inline]
    pub(super) const fn is_open(&self) -> bool {
        self.initial_totals.is_some()
    }

    #[inline]
    pub(super) fn needs_record(&self, slot: Slot, position: usize) -> bool {
        self.is_open() && !self.saved_entries.contains(&(slot, position))
    }

    /// Returns an empty undo log for editing the large collection at `location`.
    #[inline]
    pub(super) fn begin_undo_log(&mut self, location: (Slot, usize)) -> Box<UndoLog> {
        let copied =
            if self.saved_items.is_empty() { None } else { self.saved_items.remove(&location) };
        UndoLog::new(self.bytes, copied.unwrap_or_default(), self.rules, self.spare_undo_logs.pop())
    }

    pub(super) fn recycle_undo_log(&mut self, mut log: Box<UndoLog>) {
        log.clear();
        self.spare_undo_logs.extend((self.spare_undo_logs.len() < SPARE_LOGS_MAX).then_some(log));
    }

    /// Remembers which elements' old values `log` has saved, so later edits of the collection need not save them again.
    #[inline]
    pub(super) fn end_undo_log(&mut self, location: (Slot, usize), log: &mut UndoLog) {
        let copied = log.take_saved_items();
        if !copied.is_empty() {
            self.saved_items.insert(location, copied);
        }
    }

    /// Makes the next change to each key save its old value again, as is needed to roll back to a new savepoint.
    #[inline]
    pub(super) fn forget_saved_entries(&mut self) {
        self.saved_entries.clear();
        if self.saved_items.capacity() > 0 {
            self.saved_items = Map::default();
        }
    }

    /// Adds the undo record for an upcoming change. `old_totals` are the table's totals before the change.
    pub(super) fn add(
        &mut self,
        (slot, position): (Slot, usize),
        old_totals: TableTotals,
        operation: UndoOp,
    ) {
        let rules = self.rules;
        let saved_bytes = match &operation {
            UndoOp::Replaced(entry) | UndoOp::Removed(entry) => entry_cost(entry).bytes_for(rules),
            UndoOp::Overwritten { old_bytes, .. } => old_bytes.len() as u64,
            UndoOp::CollectionEdited { undo_log, .. } => undo_log.bytes(),
            UndoOp::SlotCleared(_) => old_totals.memory_bytes.bytes_for(rules),
            UndoOp::Inserted
            | UndoOp::MetaChanged(_)
            | UndoOp::Appended { .. }
            | UndoOp::ClockOffset(_) => 0,
        };
        self.bytes += UNDO_RECORD_OVERHEAD + saved_bytes;
        if matches!(operation, UndoOp::Inserted | UndoOp::Replaced(_)) {
            self.saved_entries.insert((slot, position));
        }
        self.records.push(UndoRecord { slot, position, old_totals, operation });
    }

    /// Records that `entry` was removed, and that the entry at `last` took its place.
    pub(super) fn add_removal(
        &mut self,
        location @ (slot, _): (Slot, usize),
        last: usize,
        sums: TableTotals,
        entry: Entry,
    ) {
        if !self.saved_items.is_empty() {
            self.saved_items.remove(&location);
            self.saved_items.remove(&(slot, last));
        }
        let is_covered = self.saved_entries.remove(&location);
        if self.saved_entries.remove(&(slot, last)) {
            self.saved_entries.insert(location);
        }
        let entry =
            if is_covered { Entry::new(entry.name(), &[], KeyMeta::default()) } else { entry };
        self.add(location, sums, UndoOp::Removed(entry));
    }

    /// Stops recording changes. Returns the table totals from before the first change, and the undo records.
    pub(super) fn close(&mut self) -> (SavedTotals, Vec<UndoRecord>) {
        self.forget_saved_entries();
        self.saved_entries.shrink_to(REUSED_CAPACITY_MAX);
        self.bytes = 0;
        (self.initial_totals.take().expect("a journal was begun"), mem::take(&mut self.records))
    }

    pub(super) fn recycle_records(&mut self, mut records: Vec<UndoRecord>) {
        records.shrink_to(REUSED_CAPACITY_MAX);
        self.records = records;
    }
}
