//! Keeps clients out of a group while a restore is unfinished (`schema/backup.md`).
//!
//! A run of the restore *closes* each slot by a record, which moves with the slot. A group that serves a closed slot refuses
//! all new work, since a script or a transaction may reach any of its slots. What was begun before may still end, or a
//! transaction would stay in part. Only the run that has closed a slot can change it, so a run that was given up or
//! replaced deletes nothing more.
//!
//! The marker key decides: once it is gone, the restore is complete or given up, and the gateways open the slots.

use sunstar_base::Slot;
use sunstar_base::call::arguments_of;
use sunstar_base::restore::{CLOSING, LOADING_REPLY, RESTORING};
use sunstar_base::scope::unscoped;
use sunstar_base::stage::Stage;
use sunstar_commands::rights::RESTORE_MARKER;
use sunstar_store::collection::Collection;
use sunstar_store::encoding::content_hash;
use sunstar_store::indexes::{KeyLock, LockMode};
use sunstar_store::slots::SlotTables;
use sunstar_store::table::records::{
    CLOSED_RECORD_NAME, LIBRARIES_RECORD_NAME, TXN_FENCE_RECORD_NAME,
};
use sunstar_store::table::{Entry, Name};
use sunstar_txn::envelope::{Envelope, LockCall, StepCall};

use crate::api::command::Operation;
use crate::calls::failure::{Failure, MALFORMED, static_error};
use crate::calls::{Keyspace, Outcome, Reply};
use crate::commands::blocking;
use crate::commands::scripts::registry::LOADED_SCRIPTS_RECORD;

const SUPERSEDED: Failure = static_error("ERR it was given up, or another restore has begun");

/// Returns whether a closed group executes `operation`.
#[cold]
pub(crate) fn admits(operation: &Operation<'_>) -> bool {
    match *operation {
        Operation::Call { args, .. } => admits_call(args),
        Operation::Delete { key } => key == RESTORE_MARKER,
        _ => false,
    }
}

/// Returns whether a closed group executes `call`: it is the restore's own, concerns the marker, or ends earlier work.
#[cold]
pub(super) fn admits_call(call: &[u8]) -> bool {
    use LockCall::{CancelWait, LeaveQueue, QueueUntilUnlocked};
    use StepCall::{Abort, CommitPrepared, ReleasePipelineLock, RemoveDecision, ResolveDecision};
    let Some(args) = arguments_of(call).filter(|it| !it.is_empty()) else { return false };
    match Envelope::read(&args) {
        Some(Envelope::TxnStep(step)) => matches!(
            step,
            CommitPrepared(_)
                | Abort(_)
                | ResolveDecision(_)
                | RemoveDecision(_)
                | ReleasePipelineLock(_)
        ),
        Some(Envelope::LockRequest(call)) => {
            matches!(call, QueueUntilUnlocked(..) | LeaveQueue(_) | CancelWait(_))
        }
        Some(Envelope::BlockingWait { subcommand, .. }) => {
            matches!(subcommand, b"RENEW" | b"CANCEL" | b"RETURN")
        }
        _ => {
            matches!(Stage::read(&args), Some(Stage::Get(..) | Stage::Drop(_)))
                || matches!(
                    unscoped(&args),
                    [RESTORING | b"SLOTHASH" | b"UNWATCH", ..]
                        | [b"GET" | b"EXISTS" | b"DEL" | b"UNLINK", RESTORE_MARKER]
                )
        }
    }
}

/// Handles `BLOCK RENEW` in a closed group. A client that was served gets its reply. Any other stops waiting, because it
/// must not take an element of a half-loaded key.
pub(super) fn end_wait(
    space: &mut Keyspace<'_>,
    id: &[u8],
    command: &[&[u8]],
    reply: &mut Reply,
) -> Outcome {
    blocking::handle_blocking_wait_call(space, b"CANCEL", id, command, reply)?;
    if *reply.bytes_from(0) == *b"+CANCELLED\r\n" {
        reply.truncate(0);
        reply.push_raw(LOADING_REPLY);
    }
    Ok(())
}

/// Handles `RESTORING run CLOSE`, `… OPEN`, `… MARK value` and `… call`.
pub(super) fn handle(
    space: &mut Keyspace<'_>,
    run: &[u8],
    call: &[&[u8]],
    reply: &mut Reply,
) -> Outcome {
    let run = u64::from_le_bytes(run.try_into().map_err(|_| MALFORMED)?);
    let slot = space.slot;
    let is_home = slot == Slot::of_key(RESTORE_MARKER);
    let lacks_marker = is_home && !space.contains(RESTORE_MARKER);
    match *call {
        [b"CLOSE"] => {
            // Once all slots are closed, no transaction is left that could still write.
            space.check_lock(KeyLock::of_whole_slot(slot, LockMode::Exclusive))?;
            // The restore compares the slots' hashes, which loading a neighbour must then not change.
            space.tables_mut().dissolve_page_map(slot);
            if lacks_marker {
                space.put(RESTORE_MARKER, CLOSING, 0);
            }
            space.put_internal_record(CLOSED_RECORD_NAME, &run.to_le_bytes(), 0);
            reply.integer(definitions_hash(space.tables(), slot).cast_signed());
        }
        [b"OPEN"] => {
            let tables = space.tables_mut();
            let is_own = |&slot: &Slot| closing_run(tables, slot) == Some(run);
            for slot in tables.closed_slots().filter(is_own).collect::<Vec<_>>() {
                tables.live_key_cursor(slot, Name::of_internal_record(CLOSED_RECORD_NAME)).remove();
            }
            reply.ok();
        }
        _ if lacks_marker || closing_run(space.tables(), slot) != Some(run) => {
            return Err(SUPERSEDED);
        }
        [b"MARK", value] if is_home => {
            space.put(RESTORE_MARKER, value, 0);
            reply.ok();
        }
        _ => return run_without_records(space, call, reply),
    }
    // A full cluster must be able to close, or nothing could replace its keys.
    space.exempt_from_memory_limit();
    Ok(())
}

/// Runs `call` without the records that outlast the slot's content: they are neither cleared nor part of its hash. Without
/// its fence, a transaction that was aborted before the restore could commit in its home alone afterwards.
fn run_without_records(space: &mut Keyspace<'_>, call: &[&[u8]], reply: &mut Reply) -> Outcome {
    let kept = [CLOSED_RECORD_NAME, &[TXN_FENCE_RECORD_NAME]].map(|name| {
        let value = space.internal_record(name)?.short_value().to_vec();
        space.internal_record_cursor(name).remove();
        Some((name, value))
    });
    let outcome = space.run_command(call, reply);
    for (name, value) in kept.into_iter().flatten() {
        space.put_internal_record(name, &value, 0);
    }
    outcome
}

/// Returns the run that has closed `slot`.
pub(crate) fn closing_run(tables: &SlotTables, slot: Slot) -> Option<u64> {
    let record = tables.live_entry(slot, Name::of_internal_record(CLOSED_RECORD_NAME))?;
    record.short_value().try_into().ok().map(u64::from_le_bytes)
}

/// Hashes what clients have defined in `slot` besides keys: functions, loaded scripts and feeds. It is 0 without any.
pub(crate) fn definitions_hash(tables: &SlotTables, slot: Slot) -> u64 {
    let record = |name| tables.live_entry(slot, Name::of_internal_record(name));
    let scripts = record(LOADED_SCRIPTS_RECORD).and_then(Entry::collection);
    let scripts =
        scripts.iter().flat_map(Collection::iter).map(|it| content_hash::of_bytes(0, it.name));
    let libraries =
        record(LIBRARIES_RECORD_NAME).map(|it| content_hash::of_bytes(0, it.short_value()));
    let feeds = tables.feeds_in(slot).iter();
    let feeds = feeds.map(|it| content_hash::of_bytes(it.database.into(), &it.prefix));
    scripts.chain(libraries).chain(feeds).fold(0, u64::wrapping_add)
}
