//! Internal per-slot commands, from which a gateway builds keyspace-wide commands such as `SCAN`.

use std::ops::Range;

use sunstar_base::limits::CALL_REPLY_MAX;
use sunstar_base::scope::database_of;
use sunstar_base::{ReplayRules, Slot};
use sunstar_store::slots::PAGE_SLOTS;
use sunstar_store::table::Entry;

use crate::calls::arguments::{arg_eq, is_novalues_or_noscores, parse_int};
use crate::calls::failure::{NOT_AN_INTEGER, SYNTAX, static_error};
use crate::calls::memory::to_usize;
use crate::calls::{Args, Keyspace, Outcome, Reply, number, work};
use crate::locks::conflicts::readable_run;

/// What a command is charged for each slot that it covers.
pub(super) const SLOT_WORK: u64 = 2;

/// The most keys that one `FLUSHSLOT` removes, if it cannot drop all of them at once.
const KEYS_PER_FLUSHSLOT_MAX: usize = 1_024;

/// The approximate limit on the keys that one `SCANSLOT` examines.
pub(crate) const SCANNED_KEYS_MAX: u64 = 10_000;

/// A page ends after this many visits for each key that `COUNT` asks for, however few it has found. Redis does the same.
const VISITS_PER_KEY_MAX: u64 = 10;

pub(crate) struct ScanArgs<'a> {
    /// The approximate number of keys to examine (`COUNT`).
    pub(crate) count: u64,
    pattern: Option<&'a [u8]>,
    type_name: Option<&'a [u8]>,
}

impl<'a> ScanArgs<'a> {
    /// Parses `[COUNT n] [MATCH pattern] [TYPE type]`.
    pub(crate) fn parse(words: &[&'a [u8]], rules: ReplayRules) -> Outcome<Self> {
        let (mut count, mut pattern, mut type_name) = (10, None, None);
        let mut words = words.iter();
        while let Some(word) = words.next() {
            is_novalues_or_noscores(word, None, rules)?;
            let value = words.next().ok_or(SYNTAX)?;
            match &word.to_ascii_uppercase()[..] {
                b"COUNT" => count = parse_int(value)?,
                b"MATCH" => pattern = Some(*value),
                b"TYPE" => type_name = Some(*value),
                _ => return Err(SYNTAX),
            }
        }
        if count < 1 {
            return Err(SYNTAX);
        }
        let count = count.cast_unsigned().min(SCANNED_KEYS_MAX);
        Ok(Self { count, pattern, type_name })
    }

    /// The search of `KEYS`.
    pub(super) const fn matching(pattern: &'a [u8]) -> Self {
        Self { count: SCANNED_KEYS_MAX, pattern: Some(pattern), type_name: None }
    }

    pub(super) fn matches(&self, entry: &Entry) -> bool {
        self.type_name.is_none_or(|name| arg_eq(name, entry.type_name()))
            && self.pattern.is_none_or(|pattern| work::matches_glob(pattern, entry.key()))
    }
}

#[derive(Default)]
pub(super) struct ScanResult<'a> {
    pub(super) found_keys: Vec<&'a [u8]>,
    bytes: usize,
    /// The number of the database's keys that were examined, whether they matched or not.
    examined_count: u64,
    /// The number of entries and buckets visited, including empty buckets and those of other databases.
    visited_count: u64,
}

impl<'a> ScanResult<'a> {
    /// Scans the slots `rest`, the first from `cursor`, until the page is full. Returns the slot and cursor at which to resume.
    pub(super) fn scan_run(
        &mut self,
        space: &'a Keyspace<'_>,
        mut rest: Range<u16>,
        mut cursor: u32,
        search: &ScanArgs<'_>,
    ) -> (u16, u32) {
        while let Some(slot) = rest.clone().find_map(Slot::new) {
            space.tables().prefetch_after_slot(slot);
            cursor = self.scan_slot(space, slot, cursor, search);
            rest.start += u16::from(cursor == 0);
            if cursor != 0 || self.is_page_full(space, search) {
                break;
            }
            // Empty slots are nearly free to skip, so they do not count towards `COUNT`.
            let next = space.tables().slots_with_keys(rest.clone(), space.scope.database).next();
            charge_slot_visits(space, rest.start..next.map_or(rest.end, |it| it.number() + 1));
            rest.start = next.map_or(rest.end, Slot::number);
        }
        (rest.start, cursor)
    }

    /// Scans a slot from `cursor`, until it ends or enough is found. Returns the next cursor, or 0 at the end.
    fn scan_slot(
        &mut self,
        space: &'a Keyspace<'_>,
        slot: Slot,
        mut cursor: u32,
        search: &ScanArgs<'_>,
    ) -> u32 {
        let (tables, stored) = (space.tables(), space.physical_database(slot));
        let examine = |found: &mut Self, entry: &'a Entry| {
            found.visited_count += 1;
            sunstar_meter::tick(10);
            let is_own = entry.is_user_key_in_database(stored);
            found.examined_count += u64::from(is_own);
            if is_own && search.matches(entry) && !tables.is_expired(slot, entry) {
                found.bytes += entry.key().len() + 16;
                found.found_keys.push(entry.key());
            }
        };
        // A slot that fits the page needs no cursor. Its entries are then read as they lie in memory, not by their hashes.
        let entries = tables.slot_totals(slot).1 as u64;
        if cursor == 0 && self.examined_count + entries <= search.count && !space.is_in_log_entry()
        {
            let before = (self.found_keys.len(), self.bytes);
            tables.slot_entries(slot, 0).for_each(|entry| examine(self, entry));
            if self.bytes <= SCAN_BYTES_MAX {
                return 0;
            }
            self.found_keys.truncate(before.0);
            self.bytes = before.1;
        }
        loop {
            cursor = tables.scan(slot, cursor, |entry| examine(self, entry));
            self.visited_count += 1;
            if cursor == 0 || self.is_page_full(space, search) {
                return cursor;
            }
        }
    }

    fn is_page_full(&self, space: &Keyspace<'_>, search: &ScanArgs<'_>) -> bool {
        // A scan is logged if its pattern exceeds a frame. Its reply is then stored, so its pages can never change.
        let (keys, visits_per_key) = if space.is_in_log_entry() {
            (self.found_keys.len() as u64, 2)
        } else {
            (self.examined_count, VISITS_PER_KEY_MAX)
        };
        keys >= search.count
            || self.visited_count >= visits_per_key * search.count
            || self.bytes > SCAN_BYTES_MAX
    }

    pub(super) fn write_keys(&self, reply: &mut Reply) {
        reply.array(self.found_keys.len());
        for key in &self.found_keys {
            reply.bulk(key);
        }
    }
}

/// Handles `SCANSLOT cursor [COUNT n] [MATCH pattern] [TYPE type]`.
pub(crate) fn scan(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (cursor, search) = (parse_cursor(args[1])?, ScanArgs::parse(&args[2..], space.rules())?);
    let mut found = ScanResult::default();
    let cursor = found.scan_slot(space, space.slot, cursor, &search);
    reply.array(2);
    reply.bulk(cursor.to_string().as_bytes());
    found.write_keys(reply);
    Ok(())
}

/// Handles `SCANSLOTS cursor …`: like `SCANSLOT`, but continues through consecutive slots served by this group. The
/// reply contains the slot and cursor at which to resume.
pub(crate) fn scan_slots(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (cursor, search) = (parse_cursor(args[1])?, ScanArgs::parse(&args[2..], space.rules())?);
    let mut found = ScanResult::default();
    let (slot, cursor) =
        found.scan_run(space, readable_run(space.tables(), space.slot), cursor, &search);
    reply.array(3);
    reply.integer(slot.into());
    reply.integer(cursor.into());
    found.write_keys(reply);
    Ok(())
}

pub(crate) fn parse_cursor(text: &[u8]) -> Outcome<u32> {
    let cursor = number::parse_u64(text).and_then(|cursor| u32::try_from(cursor).ok());
    cursor.ok_or(static_error("ERR invalid cursor"))
}

/// The total size of the found keys at which a `SCAN` step stops. The last hash bucket's keys may exceed it.
const SCAN_BYTES_MAX: usize = CALL_REPLY_MAX / 4;

/// Handles `COUNTSLOT`: counts the slot's keys. As in Redis, that includes expired keys which are not removed yet.
pub(crate) fn count_slot_keys(space: &mut Keyspace<'_>, _: Args<'_>, reply: &mut Reply) -> Outcome {
    reply.integer_usize(key_count(space, space.slot));
    Ok(())
}

/// Handles `COUNTSLOTS n`: counts the keys in consecutive slots served by this group. Replies with the next slot, the
/// key count, and the first n non-empty slots.
pub(crate) fn count_keys_in_slots(
    space: &mut Keyspace<'_>,
    args: Args<'_>,
    reply: &mut Reply,
) -> Outcome {
    let wanted = number::parse_u64(args[1]).ok_or(NOT_AN_INTEGER)?;
    let run = readable_run(space.tables(), space.slot);
    let nonempty = space.tables().slots_with_keys(run.clone(), space.scope.database);
    let nonempty: Vec<_> = nonempty.take(to_usize(wanted)).collect();
    reply.array(3);
    reply.integer(run.end.into());
    reply.integer_usize(key_count_in_run(space, run));
    reply.array(nonempty.len());
    for slot in nonempty {
        reply.integer(i64::from(slot.number()));
    }
    Ok(())
}

/// Counts the database's keys in a run of slots.
pub(crate) fn key_count_in_run(space: &Keyspace<'_>, run: Range<u16>) -> usize {
    charge_slot_visits(space, run.clone());
    to_usize(space.tables().key_count_in_run(run, space.scope.database))
}

/// Charges a log entry for each slot of `run`, because that is part of its effect. A read pays only for the pages.
pub(super) fn charge_slot_visits(space: &Keyspace<'_>, run: Range<u16>) {
    let visits = if space.is_in_log_entry() { run.len() } else { run.len() / PAGE_SLOTS };
    sunstar_meter::charge(SLOT_WORK * visits as u64);
}

fn key_count(space: &Keyspace<'_>, slot: Slot) -> usize {
    sunstar_meter::charge(2);
    usize::try_from(space.tables().key_count_in(slot, space.scope.database))
        .expect("they are in memory")
}

/// Returns the database's keys in a slot, from a position in its table on. All replicas have the same order.
pub(super) fn live_keys<'a>(
    space: &'a Keyspace<'_>,
    slot: Slot,
    from: usize,
) -> impl Iterator<Item = &'a Entry> {
    let (tables, stored) = (space.tables(), space.physical_database(slot));
    let entries = tables.slot_entries(slot, from);
    entries.filter(move |it| it.is_user_key_in_database(stored) && !tables.is_expired(slot, it))
}

/// Handles `SWAPSLOTS a b`: swaps two databases in consecutive slots served by this group. Replies with the next slot.
pub(crate) fn swap_slot_databases(
    space: &mut Keyspace<'_>,
    args: Args<'_>,
    reply: &mut Reply,
) -> Outcome {
    let (one, other) =
        (database_of(args[1]).map_err(static_error)?, database_of(args[2]).map_err(static_error)?);
    if space.scope.is_across {
        space.check_all_slots_readable()?;
    }
    let run = readable_run(space.tables(), space.slot);
    sunstar_meter::charge(10 * run.len() as u64);
    space.tables_mut().swap_databases(run.clone(), one, other);
    reply.integer(run.end.into());
    Ok(())
}

/// Handles the internal `KEYSSLOT n`: replies with the slot's first `n` keys.
pub(crate) fn list_slot_keys(
    space: &mut Keyspace<'_>,
    args: Args<'_>,
    reply: &mut Reply,
) -> Outcome {
    let wanted = number::parse_u64(args[1]).ok_or(static_error("ERR Invalid number of keys"))?;
    let mut bytes = 0;
    let live = live_keys(space, space.slot, 0).take(to_usize(wanted));
    let found_keys = live.map(Entry::key).take_while(|key| {
        bytes += key.len() + 16;
        bytes <= CALL_REPLY_MAX / 2
    });
    let found_keys: Vec<&[u8]> = found_keys.collect();
    ScanResult { found_keys, ..ScanResult::default() }.write_keys(reply);
    Ok(())
}

/// Handles `RANDOMSLOT [number [ONWARD]]`: replies with one key of the slot, selected by the caller's random `number`. With
/// `ONWARD`, a read picks among all keys from this slot on, as far as the group serves consecutive ones.
pub(crate) fn random_key(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let number = match args.get(1) {
        Some(number) => number::parse_u64(number).ok_or(NOT_AN_INTEGER)?,
        None => space.group_position.log_position.index.0,
    };
    reply.maybe_bulk(if args.get(2).is_some() && !space.is_in_log_entry() {
        pick_key_in_run(space, readable_run(space.tables(), space.slot))
    } else {
        pick_key(space, space.slot, number)
    });
    Ok(())
}

/// Picks a slot of `run` by its share of the keys, and one of those. If they have all expired, the next slots are tried.
pub(super) fn pick_key_in_run<'a>(space: &'a Keyspace<'_>, run: Range<u16>) -> Option<&'a [u8]> {
    let (tables, database) = (space.tables(), space.scope.database);
    let draw = || space.random_below(usize::MAX) as u64;
    let rank = draw().checked_rem(tables.key_count_in_run(run.clone(), database))?;
    let first = tables.slot_of_key_at(run.clone(), database, rank)?.number();
    let runs = [first..run.end, run.start..first].into_iter();
    runs.flat_map(|run| tables.slots_with_keys(run, database))
        .find_map(|slot| pick_key(space, slot, draw()))
}

/// Returns the database's key in `slot` that a random `number` selects.
fn pick_key<'a>(space: &'a Keyspace<'_>, slot: Slot, number: u64) -> Option<&'a [u8]> {
    let (_, entries) = space.tables().slot_totals(slot);
    let start = to_usize(number.checked_rem(entries as u64).unwrap_or(0));
    [start, 0].into_iter().find_map(|from| live_keys(space, slot, from).next()).map(Entry::key)
}

/// Handles `FLUSHSLOT`: removes the database's keys, up to a limit, and replies with how many remain. Keeps `ONCE` records.
pub(crate) fn flush_slot(space: &mut Keyspace<'_>, _: Args<'_>, reply: &mut Reply) -> Outcome {
    let (slot, stored) = (space.slot, space.physical_database(space.slot));
    if key_count(space, slot) == space.tables().slot_totals(slot).1 {
        space.tables_mut().clear(slot);
    } else {
        let entries = space.tables().slot_entries(slot, 0);
        let entries = entries.filter(|entry| entry.is_user_key_in_database(stored));
        let keys = entries.take(KEYS_PER_FLUSHSLOT_MAX).map(|entry| entry.key().to_vec());
        for key in keys.collect::<Vec<_>>() {
            space.remove(&key);
        }
    }
    reply.integer_usize(key_count(space, slot));
    Ok(())
}
