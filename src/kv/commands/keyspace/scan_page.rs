//! `SCAN` in a script. Every replica runs it, so its pages must depend only on the keys.
//!
//! Cursors have the same format as for clients: the slot in the low 14 bits, and the position within the slot above.
//! Their 46 bits fit the 14 significant digits that Lua prints.

use sunstar_base::decimal::Decimal;
use sunstar_base::{SLOT_COUNT, Slot};

use super::slot_range::SlotWalk;
use super::slots::ScanArgs;
use crate::calls::failure::static_error;
use crate::calls::memory::to_usize;
use crate::calls::{Keyspace, Outcome, Reply, work};

const SLOT_BITS: u32 = SLOT_COUNT.trailing_zeros();

/// The cost of examining and ordering one entry, in metered instructions.
const ENTRY_SCAN_COST: u64 = 20;

pub(crate) struct ScanPage<'a> {
    /// The keys, each with the cursor after it.
    pub(crate) keys: Vec<(u64, &'a [u8])>,
    /// The cursor of the next page, or 0 at the end.
    pub(crate) next_cursor: u64,
}

impl<'a> ScanPage<'a> {
    /// Scans `search.count` entries from `cursor`, stopping at the end of the call's slot range, if it has one.
    pub(crate) fn read(
        space: &'a Keyspace<'_>,
        cursor: u64,
        search: &ScanArgs<'_>,
    ) -> Outcome<Self> {
        let end = space.slot_range.as_ref().map_or(SLOT_COUNT, |range| range.end().number() + 1);
        let (tables, mut left, mut keys) = (space.tables(), to_usize(search.count), Vec::new());
        let (first, position) = split_cursor(cursor);
        let mut walk = SlotWalk::new(first.number()..end);
        while left > 0 && !walk.rest.is_empty() {
            let Some(slot) = walk.next_slot(tables) else {
                work::check_work_limits(0)?;
                break;
            };
            let cursor_at = |position| join_cursor(slot.number(), position);
            let (entries, has_more) =
                tables.scan_deterministic(slot, if slot == first { position } else { 0 }, left);
            sunstar_meter::charge(ENTRY_SCAN_COST * entries.len() as u64);
            let stored = space.physical_database(slot);
            let found = entries.iter().filter(|(_, it)| {
                it.is_user_key_in_database(stored)
                    && !tables.is_expired(slot, it)
                    && search.matches(it)
            });
            keys.extend(found.map(|&(position, entry)| (cursor_at(position), entry.key())));
            work::check_work_limits(0)?;
            match entries.last() {
                Some(&(position, _)) if has_more => {
                    return Ok(Self { keys, next_cursor: cursor_at(position) });
                }
                _ => left = left.saturating_sub(entries.len()),
            }
        }
        Ok(Self { keys, next_cursor: join_cursor(walk.rest.start.min(end), 0) })
    }
}

pub(crate) fn parse_cursor(text: &[u8]) -> Outcome<u64> {
    sunstar_commands::cursor::parse_strict(text).ok_or(static_error("ERR invalid cursor"))
}

/// Returns the cursor of a position within a slot; 0 behind the last slot.
pub(super) fn join_cursor(slot: u16, position: u32) -> u64 {
    u64::from(position) << SLOT_BITS | u64::from(slot % SLOT_COUNT)
}

/// Splits a cursor into its slot and the position within the slot. Accepts any value.
pub(crate) fn split_cursor(cursor: u64) -> (Slot, u32) {
    let slot = u16::try_from(cursor % u64::from(SLOT_COUNT)).ok().and_then(Slot::new);
    let position = u32::try_from(cursor >> SLOT_BITS & u64::from(u32::MAX));
    (slot.expect("below the count"), position.expect("32 bits are left"))
}

/// Writes the reply of `SCAN`.
pub(crate) fn write_reply<'a>(
    next: u64,
    mut keys: impl ExactSizeIterator<Item = &'a [u8]>,
    reply: &mut Reply,
) -> Outcome {
    reply.array(2);
    reply.bulk(Decimal::new(next.cast_signed()).as_slice());
    reply.array(keys.len());
    keys.try_for_each(|key| reply.bulk_within_size_limit(key))
}
