//! Commands on the whole keyspace, in a script or a transaction. They need a group that has all slots, or a transaction
//! across groups that locks them range by range (`cross::everywhere`).

mod legacy;
pub(super) mod pages;
mod reach;
pub(super) mod slots;

use sunstar_base::limits::DATABASES;
use sunstar_base::scope::{Scope, databases_to_swap};
use sunstar_base::{SLOT_COUNT, Slot};
use sunstar_commands::Id;
use sunstar_store::indexes::{KeyLock, LockMode};
use sunstar_store::table::Entry;

use self::pages::Page;
use self::reach::{all_slots, check_entries, entries_in_reach, is_in_reach, write_keys};
use self::slots::{SCANNED_MAX, Search, keys_of, live_keys};
use crate::calls::arguments::is;
use crate::calls::call::Call;
use crate::calls::failure::{Failure, MALFORMED, fixed};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::{Args, Handler, Outcome, work};
use crate::planted::{PlantedBug, is_planted};

/// The most keys that a flush in a transaction removes one by one. Beyond that, or without room for their journal, it runs across groups,
/// where the last request needs no journal. A script does not, because it would then run again for each of its steps.
const JOURNALED_KEYS: u64 = 250_000;

/// Whether the call is `KEYSPACE FLUSHALL` or `KEYSPACE FLUSHDB`.
pub(super) fn is_flush(call: Call<'_>) -> bool {
    call.id() == Some(Id::CALL_KEYSPACE)
        && call.args.get(1).is_some_and(|name| is(name, "FLUSHALL") || is(name, "FLUSHDB"))
}

/// Executes a command on the slots that are in reach here.
pub(super) fn run(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let handler = handler(args.id()).ok_or(MALFORMED)?;
    if space.may_go_across && space.check_all_slots().is_err() {
        return Err(Failure::Locked);
    }
    let mode = LockMode::of(args.command.reads());
    match &space.range {
        // Only the primary slot's range needs a lock. The other ranges were drained of locks.
        Some(range) => space.use_all(KeyLock::of_slot(*range.start(), mode))?,
        None if space.tables().has_all_slots() && !is_planted(PlantedBug::KeyspaceIgnoresHolds) => {
            space.use_all(KeyLock::of_all(mode))?;
        }
        None => {}
    }
    handler(space, args, reply)
}

/// The handler of a command on the whole keyspace; `None` for any other command.
pub(super) fn handler(id: Id) -> Option<Handler> {
    let handler = match id {
        Id::DBSIZE => size,
        Id::FLUSHALL | Id::FLUSHDB => flush,
        Id::KEYS => keys,
        Id::RANDOMKEY => random,
        Id::SCAN => scan,
        Id::SWAPDB => swap,
        _ => return None,
    };
    Some(handler)
}

fn swap(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (one, other) = databases_to_swap(args[1], args[2]).map_err(fixed)?;
    for slot in all_slots(space)? {
        space.tables_mut().swap_databases(slot, one, other);
    }
    reply.ok();
    Ok(())
}

fn size(space: &mut Keyspace<'_>, _: Args<'_>, reply: &mut Reply) -> Outcome {
    reply.count(all_slots(space)?.map(|slot| keys_of(space, slot)).sum());
    Ok(())
}

fn random(space: &mut Keyspace<'_>, _: Args<'_>, reply: &mut Reply) -> Outcome {
    let slots = all_slots(space)?.skip(space.draw(SLOT_COUNT.into()));
    let mut slots = slots.chain(Slot::all().filter(|&slot| is_in_reach(space, slot)));
    reply.maybe_bulk(slots.find_map(|slot| live_keys(space, slot, 0).next()).map(Entry::key));
    Ok(())
}

fn keys(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    check_entries(entries_in_reach(space))?;
    write_keys(space, all_slots(space)?, &Search::read(&[b"MATCH", args[1]], space.rules())?, reply)
}

fn scan(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    if !space.rules().scans_within_slots() || space.range.is_some() {
        return scan_slots(space, args, reply);
    }
    let (cursor, search) = (pages::cursor_of(args[1])?, Search::read(&args[2..], space.rules())?);
    all_slots(space).map(drop)?;
    let Page { keys, next } = Page::read(space, cursor, &search)?;
    pages::write(next, keys.into_iter().map(|(_, key)| key), reply)
}

/// `SCAN` by whole slots, as in a range that a primary slot asks, and before cluster version 5. The cursor is the next slot.
fn scan_slots(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (slots, entries) = scanned(space, args)?;
    check_entries(entries)?;
    reply.array(2);
    reply.bulk(
        slots.last().map_or(0, |last| (last.number() + 1) % SLOT_COUNT).to_string().as_bytes(),
    );
    write_keys(space, slots.into_iter(), &Search::read(&args[2..], space.rules())?, reply)
}

/// The slots that a `SCAN` by whole slots takes, and how many entries they have.
pub(super) fn scanned(space: &Keyspace<'_>, args: Args<'_>) -> Result<(Vec<Slot>, u64), Failure> {
    let (cursor, search) = (slots::cursor_of(args[1])?, Search::read(&args[2..], space.rules())?);
    let (mut slots, mut entries) = (Vec::new(), 0);
    // Across groups each step of a scan costs two rounds.
    let count = if space.range.is_some() { SCANNED_MAX } else { search.count };
    for slot in all_slots(space)?.skip_while(|slot| u32::from(slot.number()) < cursor) {
        slots.push(slot);
        entries += space.tables().slot_sums(slot).1 as u64;
        if entries >= count {
            break;
        }
    }
    Ok((slots, entries))
}

fn flush(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    // Caching clients also remember which keys were absent, and Redis has them start afresh.
    if let Some(changes) = space.tables_mut().changes_mut() {
        changes.add_any();
    }
    if !space.rules().meters_flushes() || is_planted(PlantedBug::CommitMeetsLimit) {
        return legacy::flush(space, args, reply);
    }
    let own = space.scope.database;
    let databases = if args.id() == Id::FLUSHALL { 0..DATABASES } else { own..own + 1 };
    let (mut journaled, may_go_across) = (0, space.may_go_across && !space.is_scripted);
    for slot in all_slots(space)? {
        let entries = space.tables().slot_sums(slot).1 as u64;
        if entries == 0 {
            continue;
        }
        sunstar_meter::charge(2 * databases.len() as u64);
        let keys: u64 = databases.clone().map(|it| space.tables().keys_in(slot, it)).sum();
        if keys == entries {
            space.tables_mut().clear(slot);
            continue;
        }
        journaled += keys;
        if journaled > JOURNALED_KEYS && may_go_across {
            return Err(Failure::Locked);
        }
        for database in databases.clone() {
            match space.within(slot, Scope::of(database), remove_keys) {
                Err(Failure::NoRoom(_)) if may_go_across => return Err(Failure::Locked),
                outcome => outcome?,
            }
        }
    }
    reply.ok();
    Ok(())
}

/// Removes the database's keys from a slot that holds other entries too. It goes backwards, because the last entry takes
/// the place of one that is removed.
fn remove_keys(space: &mut Keyspace<'_>) -> Outcome {
    let (slot, stored) = (space.slot, space.stored_database(space.slot));
    for position in (0..space.tables().slot_sums(slot).1).rev() {
        if space.tables().keys_in(slot, space.scope.database) == 0 {
            break;
        }
        let entry = space.tables().slot_entries(slot, position).next();
        if let Some(key) = entry.filter(|it| it.is_key_in(stored)).map(|it| it.key().to_vec()) {
            space.remove(&key);
            work::check(0)?;
            space.check_room(0)?;
        }
    }
    Ok(())
}
