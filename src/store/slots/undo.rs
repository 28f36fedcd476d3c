//! Beginning, committing and undoing the changes that the `journal` records.

use std::mem;

use sunstar_meter as meter;

use super::breakdown::BytesByCategory;
use super::journal::{ClearedSlot, SavedTotals, UndoOp, UndoRecord};
use super::tables::SlotTables;
use crate::table::{Deadlines, Entry};

/// A point within a call to which its changes can be rolled back.
pub struct Savepoint {
    saved_totals: SavedTotals,
    undo_record_count: usize,
    journal_bytes: u64,
}

impl SlotTables {
    /// Starts recording changes, so that they can be undone.
    #[inline]
    pub fn begin_journal(&mut self) {
        let start = self.totals_for_undo();
        assert!(self.journal.initial_totals.replace(start).is_none(), "calls do not nest");
        self.journal.rules = self.log_context.rules;
        if let Some(tracker) = &mut self.usage_tracker {
            tracker.get_mut().protected_keys.clear_current_call_keys();
        }
    }

    #[inline]
    fn totals_for_undo(&mut self) -> SavedTotals {
        // A rollback drops all notes, so those from before this point must be events by now.
        self.seal_feed_events();
        let Self {
            entry_count, hash, internal_count, transient_record_count, expired_count, ..
        } = *self;
        SavedTotals {
            totals: [entry_count, hash, internal_count, transient_record_count, expired_count],
            memory_bytes: self.memory_bytes,
            key_change_count: self.key_changes.as_ref().map_or(0, |changes| changes.position()),
            event_savepoint: self.event_recorder.savepoint(),
            feed_savepoint: self.feed_changes.savepoint(),
        }
    }

    /// Creates a savepoint, so that later changes can be rolled back separately.
    pub fn savepoint(&mut self) -> Savepoint {
        // Keys need new undo records, because their earlier ones would restore a state from before the savepoint.
        self.journal.forget_saved_entries();
        let (undo_record_count, journal_bytes) = (self.journal.records.len(), self.journal.bytes);
        Savepoint { saved_totals: self.totals_for_undo(), undo_record_count, journal_bytes }
    }

    /// Undoes all changes since the savepoint. The journal stays open.
    pub fn roll_back(&mut self, savepoint: Savepoint) {
        let Savepoint { saved_totals, undo_record_count, journal_bytes } = savepoint;
        let mut later = self.journal.records.split_off(undo_record_count);
        self.undo_records(&mut later, &saved_totals);
        self.journal.forget_saved_entries();
        self.journal.bytes = journal_bytes;
    }

    /// Returns the approximate memory held by the undo journal.
    #[inline]
    pub const fn journal_bytes(&self) -> u64 {
        self.journal.bytes
    }

    /// Subtracts `cost` from the undo journal's size when a saved value lives on under another key, so is no copy.
    pub const fn subtract_journal_bytes(&mut self, cost: u64) {
        self.journal.bytes = self.journal.bytes.saturating_sub(cost);
    }

    /// Keeps all changes and closes the journal.
    pub fn commit_journal(&mut self) {
        let (_, mut records) = self.journal.close();
        for record in records.drain(..) {
            meter::tick(10);
            match record.operation {
                UndoOp::SlotCleared(cleared) => self.discard_cleared_slot(*cleared),
                UndoOp::CollectionEdited { undo_log, .. } => {
                    self.journal.recycle_undo_log(undo_log);
                }
                _ => {}
            }
        }
        self.journal.recycle_records(records);
    }

    /// Undoes all changes since `begin_journal`, and discards their events and invalidations.
    pub fn undo_journal(&mut self) {
        let (start, mut records) = self.journal.close();
        self.undo_records(&mut records, &start);
        self.journal.recycle_records(records);
    }

    fn undo_records(&mut self, records: &mut Vec<UndoRecord>, start: &SavedTotals) {
        for record in records.drain(..).rev() {
            meter::tick(80);
            self.undo_record(record);
        }
        [
            self.entry_count,
            self.hash,
            self.internal_count,
            self.transient_record_count,
            self.expired_count,
        ] = start.totals;
        self.memory_bytes = start.memory_bytes;
        if let Some(changes) = &mut self.key_changes {
            changes.truncate(start.key_change_count);
        }
        self.event_recorder.truncate(start.event_savepoint);
        self.feed_changes.roll_back(start.feed_savepoint);
    }

    fn undo_record(&mut self, UndoRecord { slot, position, old_totals, operation }: UndoRecord) {
        match operation {
            UndoOp::ClockOffset(offset) => return self.expiries.set_clock_offset(slot, offset),
            UndoOp::SlotCleared(cleared) => {
                let ClearedSlot { table, expiries, database_sizes, bytes_by_category: breakdown } =
                    *cleared;
                self.memory_breakdown.update_slot(slot, BytesByCategory::default(), breakdown);
                self.expiries.undo_clear(slot, expiries);
                self.database_stats.restore(slot, &table, database_sizes);
                self.prepared_txns.undo_clear(slot, &table);
                self.locks.undo_clear(slot, &table);
                self.slot_locks.undo_clear(slot, &table);
                self.feeds.undo_clear(slot, &table);
                *self.optional_table_mut(slot) = Some(table);
                self.copy_database_map(slot);
                self.adjust_page_counts(slot, u64::strict_add, u64::wrapping_add);
            }
            UndoOp::Inserted => {
                let entry = self.table_mut(slot).remove(position);
                let breakdown = BytesByCategory::from_entry(&entry);
                self.memory_breakdown.update_slot(slot, breakdown, BytesByCategory::default());
                let deadlines = entry.deadlines();
                self.reindex(slot, entry.name(), [Some(deadlines), None]);
                self.index_ttl(slot, entry.is_internal_record(), [deadlines, Deadlines::default()]);
            }
            UndoOp::Removed(entry) => {
                let (is_record, deadlines) = (entry.is_internal_record(), entry.deadlines());
                let breakdown = BytesByCategory::from_entry(&entry);
                self.memory_breakdown.update_slot(slot, BytesByCategory::default(), breakdown);
                self.reindex(slot, entry.name(), [None, Some(deadlines)]);
                self.table_mut(slot).undo_remove(position, entry);
                self.record_table_growth(slot, self.slot_totals(slot).1);
                self.index_ttl(slot, is_record, [Deadlines::default(), deadlines]);
            }
            operation => {
                let mut entry = mem::take(self.table_mut(slot).entry_mut(position).0);
                let (later, breakdown) = (entry.deadlines(), BytesByCategory::from_entry(&entry));
                undo_change(&mut entry, operation);
                let (is_record, hash, earlier) =
                    (entry.is_internal_record(), entry.name_hash(), entry.deadlines());
                let restored = BytesByCategory::from_entry(&entry);
                self.memory_breakdown.update_slot(slot, breakdown, restored);
                self.reindex(slot, entry.name(), [Some(later), Some(earlier)]);
                let table = self.table_mut(slot);
                *table.entry_mut(position).0 = entry;
                table.update_deadline(position, hash, later.earliest(), earlier.earliest());
                self.index_ttl(slot, is_record, [later, earlier]);
            }
        }
        let table = self.table_mut(slot);
        *table.totals_mut() = old_totals;
        if table.len() == 0 {
            *self.optional_table_mut(slot) = None;
        }
        self.follow_database_map(slot);
    }
}

fn undo_change(entry: &mut Entry, step: UndoOp) {
    match step {
        UndoOp::Replaced(old) => *entry = old,
        UndoOp::MetaChanged(meta) => {
            meter::tick(entry.len() as u64 / 16);
            entry.set_meta(meta);
        }
        UndoOp::Appended { old_length, old_version } => entry.truncate(old_length, old_version),
        UndoOp::Overwritten { offset, old_bytes, old_version } => {
            entry.overwrite(offset, &old_bytes, old_version);
        }
        UndoOp::CollectionEdited { undo_log, old_version } => {
            entry.large_collection_mut().expect("it was large").undo(*undo_log);
            entry.set_version(old_version);
        }
        UndoOp::Inserted | UndoOp::Removed(_) | UndoOp::SlotCleared(_) | UndoOp::ClockOffset(_) => {
            unreachable!("these change the table")
        }
    }
}
