//! The slots that a command on the whole keyspace works on: all of them, or the range that its transaction has locked.

use std::ops::Range;

use sunstar_base::{SLOT_COUNT, Slot};

use super::slots::{ScanArgs, live_keys};
use crate::calls::failure::{Failure, static_limit_error};
use crate::calls::memory::to_usize;
use crate::calls::{Keyspace, Outcome, Reply, work};

/// Returns the slots that a command such as `KEYS` covers: its transaction's range, or else all slots. In that case it
/// fails unless this group has them all, or a script that deletes by pattern would miss keys.
pub(super) fn slots_in_range(space: &Keyspace<'_>) -> Outcome<impl Iterator<Item = Slot> + use<>> {
    Ok(numbers_in_range(space)?.filter_map(Slot::new).inspect(|_| sunstar_meter::charge(2)))
}

/// Returns the numbers of [`slots_in_range`], and charges nothing.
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

pub(super) fn is_in_range(space: &Keyspace<'_>, slot: Slot) -> bool {
    space.slot_range.as_ref().is_none_or(|range| range.contains(&slot))
}

pub(super) fn entry_count_in_range(space: &Keyspace<'_>) -> u64 {
    if space.slot_range.is_none() {
        return space.tables().entry_count();
    }
    let slots = Slot::all().filter(|&slot| is_in_range(space, slot));
    slots.map(|slot| space.tables().slot_totals(slot).1 as u64).sum()
}

pub(super) fn check_entry_limit(entries: u64) -> Outcome {
    work::check_work_limits(to_usize(entries))
}

pub(super) fn write_keys(
    space: &Keyspace<'_>,
    slots: impl Iterator<Item = Slot>,
    search: &ScanArgs<'_>,
    reply: &mut Reply,
) -> Outcome {
    let found: Vec<_> =
        slots.flat_map(|slot| live_keys(space, slot, 0)).filter(|it| search.matches(it)).collect();
    work::check_work_limits(0)?;
    reply.array(found.len());
    found.iter().try_for_each(|entry| reply.bulk_within_size_limit(entry.key()))
}
