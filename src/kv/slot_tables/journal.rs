//! Undoing a call: what it has changed, with what was there before.
//!
//! ```text
//! begin ─▶ KeyCursor, clear and set_offset add records ─▶ commit: they are dropped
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

use sunstar_base::collections::Set;
use sunstar_base::{Mistake, Slot, makes};
use sunstar_meter as meter;

use super::SlotTables;
use super::databases::Sizes;
use crate::collection::Trail;
use crate::events::RecorderMark;
use crate::expiries::Soonest;
use crate::footprint::cost_of;
use crate::table::{Entry, Meta, Sums, Table};

/// What a record costs besides what it holds, about.
const RECORD_BYTES: u64 = 128;

/// Storage for so many records is kept between calls.
const KEPT_MAX: usize = 64;

/// The changes of the current call. No part of the state, but the same on every replica.
#[derive(Default)]
pub(super) struct Journal {
    /// What to go back to; `None` while nothing is recorded.
    start: Option<Start>,
    records: Vec<Record>,
    /// The slots and present positions of the entries that are covered.
    covered: Set<(Slot, usize)>,
    /// The memory that the records hold, by content alone.
    bytes: u64,
}

/// What the tables came to when the call began.
struct Start {
    /// Keys, bytes, content hash, records, marks and expired keys.
    totals: [u64; 6],
    changes: usize,
    events: RecorderMark,
    served: usize,
}

/// A state within a call, to which it can go back.
pub(crate) struct Savepoint {
    start: Start,
    records: usize,
    bytes: u64,
    overruns: usize,
}

struct Record {
    slot: Slot,
    position: usize,
    /// Of the slot's table, before the step.
    sums: Sums,
    step: Step,
}

/// One change, with what it takes to undo it.
pub(super) enum Step {
    Inserted,
    Replaced(Entry),
    Removed(Entry),
    /// Only version and expiry changed.
    Restamped(Meta),
    Appended {
        length: usize,
        version: u64,
    },
    Overwritten {
        at: usize,
        bytes: Box<[u8]>,
        version: u64,
    },
    Edited {
        trail: Box<Trail>,
        version: u64,
    },
    Cleared(Box<Cleared>),
    Offset(i64),
}

/// All that a slot held.
pub(super) struct Cleared {
    pub(super) table: Table,
    pub(super) expiries: Option<Soonest>,
    pub(super) sizes: Option<Box<Sizes>>,
}

impl Journal {
    #[inline]
    pub(super) const fn is_open(&self) -> bool {
        self.start.is_some()
    }

    /// Whether a change of the entry at this place is to be recorded.
    #[inline]
    pub(super) fn wants(&self, slot: Slot, position: usize) -> bool {
        self.is_open() && !self.covered.contains(&(slot, position))
    }

    /// Records a step that is about to be taken in a table of these `sums`.
    pub(super) fn add(&mut self, (slot, position): (Slot, usize), sums: Sums, step: Step) {
        let held = match &step {
            Step::Replaced(entry) | Step::Removed(entry) => cost_of(entry),
            Step::Overwritten { bytes, .. } => bytes.len() as u64,
            Step::Edited { trail, .. } => trail.bytes(),
            Step::Cleared(_) => sums.bytes,
            Step::Inserted | Step::Restamped(_) | Step::Appended { .. } | Step::Offset(_) => 0,
        };
        self.bytes += RECORD_BYTES + held;
        if matches!(step, Step::Inserted | Step::Replaced(_)) {
            self.covered.insert((slot, position));
        }
        self.records.push(Record { slot, position, sums, step });
    }

    /// Records that `entry` was removed, and that the entry at `last` took its place.
    pub(super) fn add_removal(
        &mut self,
        place @ (slot, _): (Slot, usize),
        last: usize,
        sums: Sums,
        entry: Entry,
    ) {
        let is_covered = self.covered.remove(&place);
        if self.covered.remove(&(slot, last)) {
            self.covered.insert(place);
        }
        let entry = if is_covered { Entry::new(entry.name(), &[], Meta::default()) } else { entry };
        self.add(place, sums, Step::Removed(entry));
    }

    /// Takes the records out, and records no more.
    fn close(&mut self) -> (Start, Vec<Record>) {
        self.covered.clear();
        self.covered.shrink_to(KEPT_MAX);
        self.bytes = 0;
        (self.start.take().expect("a journal was begun"), mem::take(&mut self.records))
    }

    fn keep_storage(&mut self, mut records: Vec<Record>) {
        records.shrink_to(KEPT_MAX);
        self.records = records;
    }
}

impl SlotTables {
    /// What changes from now on can be undone.
    pub(crate) fn begin_journal(&mut self) {
        let start = self.start();
        assert!(self.journal.start.replace(start).is_none(), "calls do not nest");
    }

    #[inline]
    fn start(&self) -> Start {
        Start {
            totals: [self.keys, self.bytes, self.content, self.records, self.marks, self.expired],
            changes: self.changes.as_ref().map_or(0, |changes| changes.len()),
            events: self.recorder.mark(),
            served: self.served.len(),
        }
    }

    /// What changes from now on can be undone by itself.
    pub(crate) fn savepoint(&mut self) -> Savepoint {
        // An earlier record would not bring an entry back to this point.
        self.journal.covered.clear();
        let (records, bytes) = (self.journal.records.len(), self.journal.bytes);
        Savepoint { start: self.start(), records, bytes, overruns: self.overruns.len() }
    }

    /// Everything is as it was at `savepoint`, and the call goes on.
    pub(crate) fn roll_back(&mut self, Savepoint { start, records, bytes, overruns }: Savepoint) {
        let mut later = self.journal.records.split_off(records);
        self.undo_records(&mut later, &start);
        self.journal.covered.clear();
        self.journal.bytes = bytes;
        self.overruns.truncate(overruns);
    }

    /// The memory that the journal holds, about.
    pub(crate) const fn journal_bytes(&self) -> u64 {
        self.journal.bytes
    }

    /// A value of this cost has gone from one key to another. It shares its nodes with the journal's.
    pub(crate) const fn note_shared(&mut self, cost: u64) {
        self.journal.bytes = self.journal.bytes.saturating_sub(cost);
    }

    /// What has changed stays.
    pub(crate) fn commit(&mut self) {
        let (_, mut records) = self.journal.close();
        for record in records.drain(..) {
            meter::pace(10);
            match record.step {
                Step::Cleared(cleared) => self.discard(*cleared),
                Step::Edited { trail, .. } => trail.forget(),
                _ => {}
            }
        }
        self.journal.keep_storage(records);
    }

    /// Everything is as it was when the journal began, and nobody hears of what happened since.
    pub(crate) fn undo(&mut self) {
        if makes(Mistake::LimitLeavesTrace) {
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
        [self.keys, self.bytes, self.content, self.records, self.marks, self.expired] =
            start.totals;
        if let Some(changes) = &mut self.changes {
            changes.truncate(start.changes);
        }
        self.recorder.truncate(start.events);
        self.served.truncate(start.served);
    }

    fn undo_record(&mut self, Record { slot, position, sums, step }: Record) {
        match step {
            Step::Offset(offset) => return self.expiries.set_offset(slot, offset),
            Step::Cleared(cleared) => {
                let Cleared { table, expiries, sizes } = *cleared;
                self.expiries.put_back(slot, expiries);
                self.databases.put_back(slot, &table, sizes);
                self.holds.put_back(slot, &table);
                self.claims.put_back(slot, &table);
                *self.table_place(slot) = Some(table);
            }
            Step::Inserted => {
                let entry = self.table_mut(slot).remove(position);
                self.refile(slot, &entry, [Some(entry.expiry()), None]);
            }
            Step::Removed(entry) => {
                self.refile(slot, &entry, [None, Some(entry.expiry())]);
                self.table_mut(slot).put_back(position, entry);
            }
            step => {
                let mut entry = mem::take(self.table_mut(slot).entry_mut(position).0);
                let expiry = entry.expiry();
                undo_change(&mut entry, step);
                self.refile(slot, &entry, [Some(expiry), Some(entry.expiry())]);
                *self.table_mut(slot).entry_mut(position).0 = entry;
            }
        }
        let table = self.table_mut(slot);
        *table.sums_mut() = sums;
        if table.len() == 0 {
            *self.table_place(slot) = None;
        }
    }

    /// An entry had the first expiry and now has the second. `None`: it is not there.
    fn refile(&mut self, slot: Slot, entry: &Entry, expiries: [Option<u64>; 2]) {
        self.expiries.replace(slot, entry.hash(), expiries.map(Option::unwrap_or_default).into());
        self.reindex(slot, entry.name(), expiries);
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
            trail.undo(entry.large_in_place().expect("it was large"));
            entry.set_version(version);
        }
        Step::Inserted | Step::Removed(_) | Step::Cleared(_) | Step::Offset(_) => {
            unreachable!("these change the table")
        }
    }
}
