//! Calls on a whole slot, from which a gateway builds Redis' commands on the whole keyspace.

use sunstar_base::limits::CALL_REPLY_MAX;
use sunstar_base::scope::database_of;
use sunstar_base::{Rules, Slot};
use sunstar_store::slots::SlotTables;
use sunstar_store::table::Entry;

use crate::calls::arguments::{is, omits_values};
use crate::calls::failure::{Failure, NOT_AN_INTEGER, SYNTAX, fixed};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::{Args, Outcome, number, work};
use crate::locks::conflicts::has_prepared_writes;

/// The most keys that one `FLUSHSLOT` removes, if it cannot drop all of them at once.
const FLUSHED_MAX: usize = 1_024;

/// About the most keys that one `SCANSLOT` looks at.
pub(crate) const SCANNED_MAX: u64 = 10_000;

/// What a scan looks for.
pub(crate) struct Search<'a> {
    /// About how many keys to look at.
    pub(crate) count: u64,
    pattern: Option<&'a [u8]>,
    type_name: Option<&'a [u8]>,
}

impl<'a> Search<'a> {
    /// Parses `[COUNT n] [MATCH pattern] [TYPE type]`.
    pub(crate) fn read(words: &[&'a [u8]], rules: Rules) -> Result<Self, Failure> {
        let (mut count, mut pattern, mut type_name) = (10, None, None);
        let mut words = words.iter();
        while let Some(word) = words.next() {
            omits_values(word, None, rules)?;
            let given = words.next().ok_or(SYNTAX)?;
            match &word.to_ascii_uppercase()[..] {
                b"COUNT" => count = number::integer(given).ok_or(NOT_AN_INTEGER)?,
                b"MATCH" => pattern = Some(*given),
                b"TYPE" => type_name = Some(*given),
                _ => return Err(SYNTAX),
            }
        }
        if count < 1 {
            return Err(SYNTAX);
        }
        let count = count.cast_unsigned().min(SCANNED_MAX);
        Ok(Self { count, pattern, type_name })
    }

    pub(super) fn matches(&self, entry: &Entry) -> bool {
        self.type_name.is_none_or(|name| is(name, entry.type_name()))
            && self.pattern.is_none_or(|pattern| work::matches(pattern, entry.key()))
    }
}

/// The keys that a scan has found.
#[derive(Default)]
struct Found<'a> {
    keys: Vec<&'a [u8]>,
    bytes: usize,
    /// How many entries and buckets were looked at. A bucket without keys costs something too.
    steps: u64,
}

impl<'a> Found<'a> {
    /// Scans a slot from `cursor`, until it ends or enough is found. Returns the next cursor, or 0 at the end.
    fn scan(
        &mut self,
        space: &'a Keyspace<'_>,
        slot: Slot,
        mut cursor: u32,
        search: &Search<'_>,
    ) -> u32 {
        let (tables, stored) = (space.tables(), space.stored_database(slot));
        loop {
            cursor = tables.scan(slot, cursor, |entry| {
                self.steps += 1;
                sunstar_meter::pace(10);
                let is_meant = entry.is_key_in(stored)
                    && search.matches(entry)
                    && !tables.is_gone(slot, entry);
                if is_meant {
                    self.bytes += entry.key().len() + 16;
                    self.keys.push(entry.key());
                }
            });
            self.steps += 1;
            if cursor == 0 || self.is_enough(search) {
                return cursor;
            }
        }
    }

    fn is_enough(&self, search: &Search<'_>) -> bool {
        self.steps >= 2 * search.count
            || self.keys.len() as u64 >= search.count
            || self.bytes > SCAN_BYTES
    }

    fn tell(&self, reply: &mut Reply) {
        reply.array(self.keys.len());
        for key in &self.keys {
            reply.bulk(key);
        }
    }
}

/// `SCANSLOT cursor [COUNT n] [MATCH pattern] [TYPE type]`.
pub(crate) fn scan(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (cursor, search) = (cursor_of(args[1])?, Search::read(&args[2..], space.rules())?);
    let mut found = Found::default();
    let cursor = found.scan(space, space.slot, cursor, &search);
    reply.array(2);
    reply.bulk(cursor.to_string().as_bytes());
    found.tell(reply);
    Ok(())
}

/// `SCANSLOTS cursor …`: like `SCANSLOT`, but goes on through the following slots as far as they are served here. The reply
/// says in which slot to go on, and at which cursor there.
pub(crate) fn scan_on(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (mut cursor, search) = (cursor_of(args[1])?, Search::read(&args[2..], space.rules())?);
    let (tables, mut found) = (space.tables(), Found::default());
    let mut run = served_from(tables, space.slot).peekable();
    let mut next = space.slot.number();
    while let Some(slot) = run.next() {
        cursor = found.scan(space, slot, cursor, &search);
        next = slot.number() + u16::from(cursor == 0);
        if cursor != 0 || found.is_enough(&search) {
            break;
        }
        // Slots without keys cost next to nothing, whatever was asked for.
        while run.next_if(|&slot| keys_of(space, slot) == 0).is_some() {
            next += 1;
        }
    }
    reply.array(3);
    reply.integer(i64::from(next));
    reply.integer(i64::from(cursor));
    found.tell(reply);
    Ok(())
}

pub(crate) fn cursor_of(text: &[u8]) -> Result<u32, Failure> {
    let cursor = number::natural(text).and_then(|cursor| u32::try_from(cursor).ok());
    cursor.ok_or(fixed("ERR invalid cursor"))
}

/// A slot and those after it, as far as all of them are served here and no transaction is about to write there.
pub(crate) fn served_from(tables: &SlotTables, first: Slot) -> impl Iterator<Item = Slot> {
    (first.number()..).map_while(Slot::new).take_while(|&slot| {
        tables.serves_or_has_slot_lock(slot) && !has_prepared_writes(tables, slot)
    })
}

/// The bytes of keys after which a scan stops. One bucket's keys may come on top.
const SCAN_BYTES: usize = CALL_REPLY_MAX / 4;

/// `COUNTSLOT`: counts the slot's keys. As in Redis, that includes expired keys which are not removed yet.
pub(crate) fn count(space: &mut Keyspace<'_>, _: Args<'_>, reply: &mut Reply) -> Outcome {
    reply.count(keys_of(space, space.slot));
    Ok(())
}

/// `COUNTSLOTS n`: counts a slot and those after it, as far as they are served here. Replies with the next slot, the number
/// of keys, and the first n slots that have any.
pub(crate) fn count_on(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let wanted = number::natural(args[1]).ok_or(NOT_AN_INTEGER)?;
    let (tables, mut next) = (space.tables(), space.slot.number());
    let (mut keys, mut held) = (0, Vec::new());
    for slot in served_from(tables, space.slot) {
        let own = keys_of(space, slot);
        if own > 0 && (held.len() as u64) < wanted {
            held.push(slot);
        }
        keys += own;
        next += 1;
    }
    reply.array(3);
    reply.integer(i64::from(next));
    reply.count(keys);
    reply.array(held.len());
    for slot in held {
        reply.integer(i64::from(slot.number()));
    }
    Ok(())
}

pub(crate) fn keys_of(space: &Keyspace<'_>, slot: Slot) -> usize {
    sunstar_meter::charge(2);
    usize::try_from(space.tables().keys_in(slot, space.scope.database)).expect("they are in memory")
}

/// The database's keys in a slot, from a position in its table on. All replicas have the same order.
pub(super) fn live_keys<'a>(
    space: &'a Keyspace<'_>,
    slot: Slot,
    from: usize,
) -> impl Iterator<Item = &'a Entry> {
    let (tables, stored) = (space.tables(), space.stored_database(slot));
    let entries = tables.slot_entries(slot, from);
    entries.filter(move |entry| entry.is_key_in(stored) && !tables.is_gone(slot, entry))
}

/// `SWAPSLOTS a b`: swaps two databases in a slot and those behind it, as far as they are served here. Replies with
/// the next slot.
pub(crate) fn swap_on(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (one, other) = (database_of(args[1]).map_err(fixed)?, database_of(args[2]).map_err(fixed)?);
    if space.scope.is_across {
        space.check_all_slots()?;
    }
    let run: Vec<Slot> = served_from(space.tables(), space.slot).collect();
    for &slot in &run {
        sunstar_meter::charge(10);
        space.tables_mut().swap_databases(slot, one, other);
    }
    reply.count(space.slot.position() + run.len());
    Ok(())
}

/// `KEYSSLOT n`: the first n keys.
pub(crate) fn keys(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let wanted = number::natural(args[1]).ok_or(fixed("ERR Invalid number of keys"))?;
    let mut bytes = 0;
    let live = live_keys(space, space.slot, 0).take(usize::try_from(wanted).unwrap_or(usize::MAX));
    let keys = live.map(Entry::key).take_while(|key| {
        bytes += key.len() + 16;
        bytes <= CALL_REPLY_MAX / 2
    });
    let keys: Vec<&[u8]> = keys.collect();
    Found { keys, ..Found::default() }.tell(reply);
    Ok(())
}

/// `RANDOMSLOT [number]`: one of the keys, chosen by the number; whoever asks again gives another one.
pub(crate) fn random(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let number = match args.get(1) {
        Some(number) => number::natural(number).ok_or(NOT_AN_INTEGER)?,
        None => space.origin.place.index.0,
    };
    let (_, entries) = space.tables().slot_sums(space.slot);
    let start = number.checked_rem(entries as u64).unwrap_or(0);
    let start = usize::try_from(start).expect("below the number of entries");
    let live = [start, 0].into_iter().find_map(|from| live_keys(space, space.slot, from).next());
    reply.maybe_bulk(live.map(Entry::key));
    Ok(())
}

/// `FLUSHSLOT`: removes the database's keys, or as many as one entry may, and replies with how many are left. The records of `ONCE` stay.
pub(crate) fn flush(space: &mut Keyspace<'_>, _: Args<'_>, reply: &mut Reply) -> Outcome {
    let (slot, stored) = (space.slot, space.stored_database(space.slot));
    if keys_of(space, slot) == space.tables().slot_sums(slot).1 {
        space.tables_mut().clear(slot);
    } else {
        let entries = space.tables().slot_entries(slot, 0).filter(|entry| entry.is_key_in(stored));
        let keys = entries.take(FLUSHED_MAX).map(|entry| entry.key().to_vec());
        for key in keys.collect::<Vec<_>>() {
            space.remove(&key);
        }
    }
    reply.count(keys_of(space, slot));
    Ok(())
}
