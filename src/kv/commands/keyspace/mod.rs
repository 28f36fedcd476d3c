//! Commands on the whole keyspace, in a script or a transaction. They need a group that has all slots, or a transaction
//! across groups that locks them range by range (`cross::all_slots`).

pub(super) mod glance;
mod replay;
pub(super) mod scan_page;
mod slot_range;
pub(super) mod slots;

use std::ops::Range;

use sunstar_base::SLOT_COUNT;
use sunstar_base::limits::DATABASES;
use sunstar_base::scope::{Scope, databases_to_swap};
use sunstar_commands::Id;
use sunstar_store::indexes::{KeyLock, LockMode};
use sunstar_store::table::Entry;

use self::scan_page::ScanPage;
use self::slot_range::{
    SlotWalk, check_entry_limit, entry_count_in_range, numbers_in_range, write_keys,
};
use self::slots::{SCANNED_KEYS_MAX, ScanArgs, charge_slot_visits, key_count_in_run};
use crate::calls::arguments::arg_eq;
use crate::calls::call::Call;
use crate::calls::failure::{Failure, MALFORMED, static_error};
use crate::calls::{Args, Handler, Keyspace, Outcome, Reply, work};

/// The most keys that `FLUSHDB` or `FLUSHALL` in a transaction deletes one by one, with an undo log. With more keys, or
/// no memory for that log, the flush uses two-phase commit, whose last step needs no undo. Scripts have no such limit,
/// because each step of the commit would rerun them.
const UNDOABLE_FLUSH_KEYS_MAX: u64 = 250_000;

/// Returns whether the call is `KEYSPACE FLUSHALL` or `KEYSPACE FLUSHDB`.
pub(super) fn is_flush(call: Call<'_>) -> bool {
    call.id() == Some(Id::CALL_KEYSPACE)
        && call.args.get(1).is_some_and(|name| arg_eq(name, "FLUSHALL") || arg_eq(name, "FLUSHDB"))
}

/// Executes a keyspace-wide command on the call's slot range, or on all slots.
pub(super) fn run_command(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let handler = handler(args.id()).ok_or(MALFORMED)?;
    if space.may_cross_groups && space.check_all_slots_readable().is_err() {
        return Err(Failure::Locked);
    }
    let mode = LockMode::new(args.command.is_read());
    match &space.slot_range {
        // A cross-group transaction runs this once per slot range. The check matters only for the range whose first
        // slot decides the commit: the other ranges have already waited for conflicting locks to be released.
        Some(range) => space.check_lock(KeyLock::of_whole_slot(*range.start(), mode))?,
        None if space.tables().owns_all_slots() => {
            space.check_lock(KeyLock::of_all_slots(mode))?;
        }
        None => {}
    }
    handler(space, args, reply)
}

/// Returns the handler of a command on the whole keyspace; `None` for any other command.
pub(super) fn handler(id: Id) -> Option<Handler> {
    let handler = match id {
        Id::DBSIZE => dbsize,
        Id::FLUSHALL | Id::FLUSHDB => flush,
        Id::KEYS => keys,
        Id::RANDOMKEY => randomkey,
        Id::SCAN => scan,
        Id::SWAPDB => swapdb,
        _ => return None,
    };
    Some(handler)
}

fn swapdb(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (one, other) = databases_to_swap(args[1], args[2]).map_err(static_error)?;
    let run = numbers_in_range(space)?;
    charge_slot_visits(space, run.clone());
    space.tables_mut().swap_databases(run, one, other);
    reply.ok();
    Ok(())
}

fn dbsize(space: &mut Keyspace<'_>, _: Args<'_>, reply: &mut Reply) -> Outcome {
    let run = numbers_in_range(space)?;
    // Entries have always paid for two walks of the slots, and the count charges only one.
    charge_slot_visits(space, run.clone());
    reply.integer_usize(key_count_in_run(space, run));
    Ok(())
}

fn randomkey(space: &mut Keyspace<'_>, _: Args<'_>, reply: &mut Reply) -> Outcome {
    let run = numbers_in_range(space)?;
    let mut walk = SlotWalk::new(run.clone());
    walk.skip(space.random_below(SLOT_COUNT.into()));
    let wrapped = SlotWalk { rest: run, slot_work: 0 };
    reply.maybe_bulk(walk.keys(space).chain(wrapped.keys(space)).next().map(Entry::key));
    Ok(())
}

fn keys(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    check_entry_limit(entry_count_in_range(space))?;
    let walk = SlotWalk::new(numbers_in_range(space)?);
    write_keys(space, walk, &ScanArgs::matching(args[1]), reply)
}

fn scan(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    if !space.rules().scans_within_slots() || space.slot_range.is_some() {
        return scan_whole_slots(space, args, reply);
    }
    let (cursor, search) =
        (scan_page::parse_cursor(args[1])?, ScanArgs::parse(&args[2..], space.rules())?);
    numbers_in_range(space)?;
    let ScanPage { keys, next_cursor } = ScanPage::read(space, cursor, &search)?;
    scan_page::write_reply(next_cursor, keys.into_iter().map(|(_, key)| key), reply)
}

/// Handles `SCAN` in its coarse form: each page has all keys of some slots, and the cursor is the next slot's number.
/// Used in transactions that lock slot ranges, and before cluster version 5.
fn scan_whole_slots(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (slots, entries) = next_scan_slots(space, args)?;
    check_entry_limit(entries)?;
    reply.array(2);
    let next_cursor = if slots.is_empty() { 0 } else { slots.end % SLOT_COUNT };
    reply.bulk(next_cursor.to_string().as_bytes());
    let walk = SlotWalk { rest: slots, slot_work: 0 };
    write_keys(space, walk, &ScanArgs::parse(&args[2..], space.rules())?, reply)
}

/// Returns the slots that the next step of a slot-by-slot `SCAN` covers, and their total entry count.
pub(super) fn next_scan_slots(space: &Keyspace<'_>, args: Args<'_>) -> Outcome<(Range<u16>, u64)> {
    let (cursor, search) =
        (slots::parse_cursor(args[1])?, ScanArgs::parse(&args[2..], space.rules())?);
    // In a cross-group transaction each `SCAN` step costs two round trips, so ignore `COUNT` and scan the maximum.
    let count = if space.slot_range.is_some() { SCANNED_KEYS_MAX } else { search.count };
    let mut walk = SlotWalk::new(numbers_in_range(space)?);
    walk.skip((u32::from(walk.rest.start)..cursor).len());
    let (first, mut entries) = (walk.rest.start, 0);
    while entries < count
        && let Some(slot) = walk.next_slot(space.tables())
    {
        entries += space.tables().slot_totals(slot).1 as u64;
    }
    Ok((first..walk.rest.start, entries))
}

fn flush(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    // As in Redis, a flush invalidates all client-side caches, which also record missing keys.
    if let Some(changes) = space.tables_mut().key_changes_mut() {
        changes.invalidate_all();
    }
    if !space.rules().meters_flushes() {
        return replay::flush(space, args, reply);
    }
    let selected = space.scope.database;
    let databases = if args.id() == Id::FLUSHALL { 0..DATABASES } else { selected..selected + 1 };
    let (mut journaled, may_go_across) = (0, space.may_cross_groups && !space.is_in_script);
    let mut walk = SlotWalk::new(numbers_in_range(space)?);
    while let Some(slot) = walk.next_slot(space.tables()) {
        let entries = space.tables().slot_totals(slot).1 as u64;
        sunstar_meter::charge(2 * databases.len() as u64);
        let keys: u64 = databases.clone().map(|it| space.tables().key_count_in(slot, it)).sum();
        if keys == entries {
            space.tables_mut().clear(slot);
            continue;
        }
        journaled += keys;
        if journaled > UNDOABLE_FLUSH_KEYS_MAX && may_go_across {
            return Err(Failure::Locked);
        }
        for database in databases.clone() {
            match space.in_scope(slot, Scope::of(database), remove_keys) {
                Err(Failure::NoMemory(_)) if may_go_across => return Err(Failure::Locked),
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
    let (slot, stored) = (space.slot, space.physical_database(space.slot));
    for position in (0..space.tables().slot_totals(slot).1).rev() {
        if space.tables().key_count_in(slot, space.scope.database) == 0 {
            break;
        }
        let entry = space.tables().slot_entries(slot, position).next();
        let entry = entry.filter(|it| it.is_user_key_in_database(stored));
        if let Some(key) = entry.map(|it| it.key().to_vec()) {
            space.remove(&key);
            work::check_work_limits(0)?;
            space.check_memory(0)?;
        }
    }
    Ok(())
}
