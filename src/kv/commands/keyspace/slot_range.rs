//! The slots that a command on the whole keyspace works on: all of them, or the range that its transaction has locked.

use std::ops::Range;

use sunstar_base::{SLOT_COUNT, Slot};
use sunstar_store::slots::{ENTRY_LOOKUP_WORK, SlotTables};
use sunstar_store::table::Entry;

use super::slots::{SLOT_WORK, ScanArgs, live_keys};
use crate::calls::failure::{Failure, static_limit_error};
use crate::calls::memory::to_usize;
use crate::calls::{Keyspace, Outcome, Reply, work};

/// A walk through the slots of a run that have entries. It pays for the others too, since that is part of an entry's effect.
pub(super) struct SlotWalk {
    /// The slots that are not paid for yet.
    pub(super) rest: Range<u16>,
    pub(super) slot_work: u64,
}

impl SlotWalk {
    pub(super) const fn new(rest: Range<u16>) -> Self {
        Self { rest, slot_work: SLOT_WORK }
    }

    /// Pays for the next `count` slots, and leaves them out.
    pub(super) fn skip(&mut self, count: usize) {
        let count = u16::try_from(count.min(self.rest.len())).expect("a number of slots");
        sunstar_meter::charge(self.slot_work * u64::from(count));
        self.rest.start += count;
    }

    pub(super) fn next_slot(&mut self, tables: &SlotTables) -> Option<Slot> {
        let next = tables.slots_with_entries(self.rest.clone()).next();
        self.skip(next.map_or(usize::MAX, |it| (self.rest.start..=it.number()).len()));
        next
    }

    /// Returns the database's keys in the rest of the run.
    pub(super) fn keys<'a>(mut self, space: &'a Keyspace<'_>) -> impl Iterator<Item = &'a Entry> {
        let slots = std::iter::from_fn(move || {
            let (before, next) = (self.rest.len(), self.next_slot(space.tables()));
            let empty_count = before - self.rest.len() - usize::from(next.is_some());
            sunstar_meter::charge(ENTRY_LOOKUP_WORK * empty_count as u64);
            next
        });
        slots.flat_map(|slot| live_keys(space, slot, 0))
    }
}

/// Returns the slots that a command such as `KEYS` covers: its transaction's range, or else all slots. In that case it
/// fails unless this group has them all, or a script that deletes by pattern would miss keys.
pub(super) fn numbers_in_range(space: &Keyspace<'_>) -> Outcome<Range<u16>> {
    let error = "ERR a script can use the whole keyspace only if one group has all slots";
    Ok(match &space.slot_range {
        Some(range) => range.start().number()..range.end().number() + 1,
        None => match space.check_all_slots_readable() {
            Ok(()) => 0..SLOT_COUNT,
            Err(Failure::Locked) => return Err(Failure::Locked),
            Err(_) => return Err(static_limit_error(error)),
        },
    })
}

pub(super) fn entry_count_in_range(space: &Keyspace<'_>) -> u64 {
    let Some(range) = &space.slot_range else { return space.tables().entry_count() };
    let slots = space.tables().slots_with_entries(range.start().number()..range.end().number() + 1);
    slots.map(|slot| space.tables().slot_totals(slot).1 as u64).sum()
}

pub(super) fn check_entry_limit(entries: u64) -> Outcome {
    work::check_work_limits(to_usize(entries))
}

pub(super) fn write_keys(
    space: &Keyspace<'_>,
    walk: SlotWalk,
    search: &ScanArgs<'_>,
    reply: &mut Reply,
) -> Outcome {
    let found: Vec<_> = walk.keys(space).filter(|it| search.matches(it)).collect();
    work::check_work_limits(0)?;
    reply.array(found.len());
    found.iter().try_for_each(|entry| reply.bulk_within_size_limit(entry.key()))
}
