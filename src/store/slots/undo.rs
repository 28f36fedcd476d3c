//! Beginning, committing and undoing the changes that the `journal` records.

use std::mem;

use sunstar_meter as meter;

use super::breakdown::Parts;
use super::journal::{Cleared, Record, Start, Step};
use super::tables::SlotTables;
use crate::planted::{PlantedBug, is_planted};
use crate::table::{Deadlines, Entry};

/// A state within a call, to which it can go back.
pub struct Savepoint {
    start: Start,
    records: usize,
    bytes: u64,
}

impl SlotTables {
    /// What changes from now on can be undone.
    #[inline]
    pub fn begin_journal(&mut self) {
        let start = self.start();
        assert!(self.journal.start.replace(start).is_none(), "calls do not nest");
        self.journal.rules = self.moment.rules;
        if let Some(uses) = &mut self.uses {
            uses.get_mut().spared.begin_call();
        }
    }

    #[inline]
    fn start(&self) -> Start {
        Start {
            totals: [self.keys, self.content, self.records, self.marks, self.expired],
            bytes: self.bytes,
            changes: self.changes.as_ref().map_or(0, |changes| changes.position()),
            events: self.recorder.mark(),
        }
    }

    /// What changes from now on can be undone by itself.
    pub fn savepoint(&mut self) -> Savepoint {
        // An earlier record would not bring an entry back to this point.
        self.journal.uncover();
        let (records, bytes) = (self.journal.records.len(), self.journal.bytes);
        Savepoint { start: self.start(), records, bytes }
    }

    /// Everything is as it was at `savepoint`, and the call goes on.
    pub fn roll_back(&mut self, Savepoint { start, records, bytes }: Savepoint) {
        let mut later = self.journal.records.split_off(records);
        self.undo_records(&mut later, &start);
        self.journal.uncover();
        self.journal.bytes = bytes;
    }

    /// The memory that the journal holds, about.
    #[inline]
    pub const fn journal_bytes(&self) -> u64 {
        self.journal.bytes
    }

    /// A value of this cost has gone from one key to another. It shares its nodes with the journal's.
    pub const fn note_shared(&mut self, cost: u64) {
        self.journal.bytes = self.journal.bytes.saturating_sub(cost);
    }

    /// What has changed stays.
    pub fn commit(&mut self) {
        let (_, mut records) = self.journal.close();
        for record in records.drain(..) {
            meter::pace(10);
            match record.step {
                Step::Cleared(cleared) => self.discard(*cleared),
                Step::Edited { mut trail, .. } => {
                    trail.forget();
                    self.journal.spare_trail = Some(trail);
                }
                _ => {}
            }
        }
        self.journal.keep_storage(records);
    }

    /// Everything is as it was when the journal began, and nobody hears of what happened since.
    pub fn undo(&mut self) {
        if is_planted(PlantedBug::LimitLeavesTrace) {
            return self.commit();
        }
        let (start, mut records) = self.journal.close();
        self.undo_records(&mut records, &start);
        self.journal.keep_storage(records);
    }

    fn undo_records(&mut self, records: &mut Vec<Record>, start: &Start) {
        for record in records.drain(..).rev() {
            meter::pace(80);
            self.undo_record(record);
        }
        [self.keys, self.content, self.records, self.marks, self.expired] = start.totals;
        self.bytes = start.bytes;
        if let Some(changes) = &mut self.changes {
            changes.truncate(start.changes);
        }
        self.recorder.truncate(start.events);
    }

    fn undo_record(&mut self, Record { slot, position, sums, step }: Record) {
        match step {
            Step::Offset(offset) => return self.expiries.set_offset(slot, offset),
            Step::Cleared(cleared) => {
                let Cleared { table, expiries, sizes, parts } = *cleared;
                self.breakdown.replace(slot, Parts::default(), parts);
                self.expiries.put_back(slot, expiries);
                self.databases.put_back(slot, &table, sizes);
                self.prepared.put_back(slot, &table);
                self.locks.put_back(slot, &table);
                self.slot_locks.put_back(slot, &table);
                *self.table_place(slot) = Some(table);
            }
            Step::Inserted => {
                let entry = self.table_mut(slot).remove(position);
                self.breakdown.replace(slot, Parts::of(&entry), Parts::default());
                self.reindex(slot, entry.name(), [Some(entry.deadlines()), None]);
                self.refile(slot, entry.is_record(), [entry.deadlines(), Deadlines::default()]);
            }
            Step::Removed(entry) => {
                let (is_record, deadlines) = (entry.is_record(), entry.deadlines());
                self.breakdown.replace(slot, Parts::default(), Parts::of(&entry));
                self.reindex(slot, entry.name(), [None, Some(deadlines)]);
                self.table_mut(slot).put_back(position, entry);
                self.refile(slot, is_record, [Deadlines::default(), deadlines]);
            }
            step => {
                let mut entry = mem::take(self.table_mut(slot).entry_mut(position).0);
                let (later, parts) = (entry.deadlines(), Parts::of(&entry));
                undo_change(&mut entry, step);
                let (is_record, hash, earlier) =
                    (entry.is_record(), entry.hash(), entry.deadlines());
                self.breakdown.replace(slot, parts, Parts::of(&entry));
                self.reindex(slot, entry.name(), [Some(later), Some(earlier)]);
                let table = self.table_mut(slot);
                *table.entry_mut(position).0 = entry;
                table.refile(position, hash, later.first(), earlier.first());
                self.refile(slot, is_record, [later, earlier]);
            }
        }
        let table = self.table_mut(slot);
        *table.sums_mut() = sums;
        if table.len() == 0 {
            *self.table_place(slot) = None;
        }
    }
}

/// Undoes a step that left the entry where it is.
fn undo_change(entry: &mut Entry, step: Step) {
    match step {
        Step::Replaced(old) => *entry = old,
        Step::Restamped(meta) => {
            meter::pace(entry.len() as u64 / 16);
            entry.restamp(meta);
        }
        Step::Appended { length, version } => entry.truncate(length, version),
        Step::Overwritten { at, bytes, version } => entry.overwrite(at, &bytes, version),
        Step::Edited { trail, version } => {
            entry.large_in_place().expect("it was large").undo(*trail);
            entry.set_version(version);
        }
        Step::Inserted | Step::Removed(_) | Step::Cleared(_) | Step::Offset(_) => {
            unreachable!("these change the table")
        }
    }
}
