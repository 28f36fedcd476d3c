//! `DBSIZE`, `KEYS`, `RANDOMKEY` and `SCAN` as one read of a group that has all slots.

use sunstar_base::SLOT_COUNT;
use sunstar_commands::Id;

use super::scan_page::{join_cursor, parse_cursor, split_cursor, write_reply};
use super::slots::{SCANNED_KEYS_MAX, ScanArgs, ScanResult, pick_key_in_run};
use crate::calls::failure::{Failure, MALFORMED};
use crate::calls::{Args, Keyspace, Outcome, Reply};

/// Handles `GLANCE command…`. It replies as Redis does, unless that takes several steps. It then fails as for keys in
/// another group, so that the gateway walks through the slots.
pub(crate) fn glance(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let args = args.carried_command().filter(|_| !space.is_in_log_entry()).ok_or(MALFORMED)?;
    space.check_all_slots_readable()?;
    let (tables, database) = (space.tables(), space.scope.database);
    match args.id() {
        Id::DBSIZE => reply.integer(tables.key_count_in_run(0..SLOT_COUNT, database).cast_signed()),
        Id::RANDOMKEY => reply.maybe_bulk(pick_key_in_run(space, 0..SLOT_COUNT)),
        Id::SCAN => return scan(space, &args, reply),
        Id::KEYS => return keys(space, args[1], reply),
        _ => return Err(MALFORMED),
    }
    Ok(())
}

fn scan(space: &Keyspace<'_>, args: &[&[u8]], reply: &mut Reply) -> Outcome {
    let ((slot, position), mut found) =
        (split_cursor(parse_cursor(args[1])?), ScanResult::default());
    let search = ScanArgs::parse(&args[2..], space.rules())?;
    let (slot, position) = found.scan_run(space, slot.number()..SLOT_COUNT, position, &search);
    write_reply(join_cursor(slot, position), found.found_keys.into_iter(), reply)
}

fn keys(space: &Keyspace<'_>, pattern: &[u8], reply: &mut Reply) -> Outcome {
    let mut found = ScanResult::default();
    let mut scan_all = || found.scan_run(space, 0..SLOT_COUNT, 0, &ScanArgs::matching(pattern));
    // A pipeline tries this again for each later command, so a large keyspace must fail before the scan.
    if space.tables().entry_count() >= SCANNED_KEYS_MAX || scan_all().0 < SLOT_COUNT {
        return Err(Failure::SlotNotServed);
    }
    found.write_keys(reply);
    Ok(())
}
