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

use sunstar_base::collections::{Map, Set};
use sunstar_base::{Rules, Slot};

use super::breakdown::Parts;
use crate::allocation::Bytes;
use crate::collection::{Copied, Trail};
use crate::effects::RecorderMark;
use crate::indexes::{Sizes, SlotExpiries};
use crate::table::{Entry, Meta, Sums, Table, cost_of};

/// What a record costs besides what it holds, about.
const RECORD_BYTES: u64 = 128;

/// Storage for so many records is kept between calls.
const KEPT_MAX: usize = 64;

/// The changes of the current call. No part of the state, but the same on every replica.
#[derive(Default)]
pub(super) struct Journal {
    /// What to go back to; `None` while nothing is recorded.
    pub(super) start: Option<Start>,
    pub(super) records: Vec<Record>,
    /// The slots and present positions of the entries that are covered.
    pub(super) covered: Set<(Slot, usize)>,
    /// The items that need no further copy, for each large collection that is not covered, by slot and position.
    copied: Map<(Slot, usize), Copied>,
    /// An emptied trail of an earlier call, which saves the next edit its allocations.
    pub(super) spare_trail: Option<Box<Trail>>,
    /// The memory that the records hold, by content alone.
    pub(super) bytes: u64,
    /// Those of the current call, which say how memory is counted.
    pub(super) rules: Rules,
}

/// What the tables came to when the call began.
pub(super) struct Start {
    /// Keys, content hash, records, marks and expired keys.
    pub(super) totals: [u64; 5],
    pub(super) bytes: Bytes,
    pub(super) changes: usize,
    pub(super) events: RecorderMark,
}

pub(super) struct Record {
    pub(super) slot: Slot,
    pub(super) position: usize,
    /// Of the slot's table, before the step.
    pub(super) sums: Sums,
    pub(super) step: Step,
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
    pub(super) expiries: SlotExpiries,
    pub(super) sizes: Option<Box<Sizes>>,
    pub(super) parts: Parts,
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

    /// An empty trail for an edit of the large collection at this place.
    #[inline]
    pub(super) fn begin_trail(&mut self, place: (Slot, usize)) -> Box<Trail> {
        let copied = if self.copied.is_empty() { None } else { self.copied.remove(&place) };
        Trail::after(self.bytes, copied.unwrap_or_default(), self.rules, self.spare_trail.take())
    }

    /// Keeps what `trail` has copied for the next edit at this place.
    #[inline]
    pub(super) fn end_trail(&mut self, place: (Slot, usize), trail: &mut Trail) {
        let copied = trail.take_copied();
        if !copied.is_empty() {
            self.copied.insert(place, copied);
        }
    }

    /// From now on no change relies on an earlier record to be undone.
    #[inline]
    pub(super) fn uncover(&mut self) {
        self.covered.clear();
        if self.copied.capacity() > 0 {
            self.copied = Map::default();
        }
    }

    /// Records a step that is about to be taken in a table of these `sums`.
    pub(super) fn add(&mut self, (slot, position): (Slot, usize), sums: Sums, step: Step) {
        let held = match &step {
            Step::Replaced(entry) | Step::Removed(entry) => cost_of(entry).by(self.rules),
            Step::Overwritten { bytes, .. } => bytes.len() as u64,
            Step::Edited { trail, .. } => trail.bytes(),
            Step::Cleared(_) => sums.bytes.by(self.rules),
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
        if !self.copied.is_empty() {
            self.copied.remove(&place);
            self.copied.remove(&(slot, last));
        }
        let is_covered = self.covered.remove(&place);
        if self.covered.remove(&(slot, last)) {
            self.covered.insert(place);
        }
        let entry = if is_covered { Entry::new(entry.name(), &[], Meta::default()) } else { entry };
        self.add(place, sums, Step::Removed(entry));
    }

    /// Takes the records out, and records no more.
    pub(super) fn close(&mut self) -> (Start, Vec<Record>) {
        self.uncover();
        self.covered.shrink_to(KEPT_MAX);
        self.bytes = 0;
        (self.start.take().expect("a journal was begun"), mem::take(&mut self.records))
    }

    pub(super) fn keep_storage(&mut self, mut records: Vec<Record>) {
        records.shrink_to(KEPT_MAX);
        self.records = records;
    }
}
