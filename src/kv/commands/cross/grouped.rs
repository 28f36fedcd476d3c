//! Runs one group's part of a cross-group transaction in a single step. Each command runs in the slot of its keys, and
//! a script may use all of the group's slots.
//!
//! A script runs once, and its writes are stored for the commit, which then needs neither the interpreter nor the
//! source. The step is aborted if replaying those writes would not equal the script, if the script runs long, or if it
//! needs another group. The gateway then runs the script itself.

use sunstar_base::Slot;
use sunstar_base::scope::Scope;
use sunstar_commands::Id;
use sunstar_commands::script_notes::MONITOR_FLAG;
use sunstar_meter as meter;

use super::prepared::{ExecutionContext, LOG2_RNG_DRAWS_PER_REQUEST, WriteSet};
use super::requests::request_allowing_error_reply;
use super::split::is_nonlocal_sort;
use crate::calls::call::Call;
use crate::calls::failure::Failure;
use crate::calls::key_usage::GroupTxnStep;
use crate::calls::{Args, Keyspace, Outcome, Reply, work};

/// The size limit of the writes that a transaction prepares in one group, and of their replies. Both go into the log,
/// and a short request can make either large.
pub(super) const PREPARE_BYTES_MAX: usize = 1 << 20;

/// A transaction's prepare in one group gets 1/N of the usual instruction limit. A longer prepare would outlast the
/// lease on its locks, and load every replica. Long transactions are better run at the gateway, on copies of their
/// keys, where they run only once and can be killed.
const PREPARE_WORK_LIMIT_DIVISOR: u64 = 16;

/// Runs `step` with access to all slots of the group. If `prepares`, its writes are recorded for a later commit.
pub(crate) fn with_all_group_slots<T>(
    space: &mut Keyspace<'_>,
    prepares: bool,
    step: impl FnOnce(&mut Keyspace<'_>) -> T,
) -> T {
    let dispatcher = std::mem::replace(&mut space.dispatcher, dispatch);
    let encoded_writes = prepares.then(Vec::new);
    let group_step = GroupTxnStep { encoded_writes, ..GroupTxnStep::default() };
    space.lock_state.group_txn_step = Some(Box::new(group_step));
    // Set the step's instruction limit, except in the gateway's dry run, which already has a smaller one.
    if !space.cross_slot_requests.as_ref().is_some_and(|remote| remote.is_dry_run) {
        let work_max = space.work_max() / PREPARE_WORK_LIMIT_DIVISOR;
        work::start_meter(work_max, work::command_work_limits(space.rules()));
    }
    let result = step(space);
    if meter::is_over_limit() {
        space.abort_group_txn_step();
    }
    space.start_work_meter();
    space.dispatcher = dispatcher;
    result
}

/// Gives up preparing all of a group's slots with one request, because the replies exceed [`PREPARE_BYTES_MAX`].
pub(super) fn refuse_large_reply(space: &mut Keyspace<'_>) -> Failure {
    let is_reported = space.rules().reports_large_replies();
    space.lock_state.group_txn_step.iter_mut().for_each(|it| it.is_reply_too_large = is_reported);
    space.abort_group_txn_step()
}

/// Executes one request of a transaction that is being prepared. `encoded`: the request as it was sent.
pub(super) fn run_request(
    space: &mut Keyspace<'_>,
    call: Call<'_>,
    encoded: &[u8],
    reply: &mut Reply,
) -> Outcome {
    let key = match (call.id(), call.args) {
        (Some(Id::CALL_EXEC), &[_, _, key, _]) => Some(key),
        _ => call.keys().next(),
    };
    let Some(slot) = key.map(Slot::of_key).filter(|&slot| space.tables().serves_slot(slot)) else {
        return Err(space.abort_group_txn_step());
    };
    space.in_scope(slot, space.scope, |space| {
        let ordinal = begin_next_txn_command(space);
        call.run(space, reply)?;
        match call.id() {
            Some(id) if is_script(id) || call.is_read_only() => Ok(()),
            _ => record_write(space, ordinal, encoded),
        }
    })
}

pub(super) const fn is_script(id: Id) -> bool {
    matches!(id, Id::CALL_RUN | Id::CALL_RUN_RO)
}

/// Runs a command with the call's original dispatcher.
fn run_command(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    (space.original_dispatcher)(space, args, reply)
}

fn dispatch(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    if space.is_in_script {
        run_script_command(space, args, reply)
    } else if !is_script(args.id()) || !args.command.arity_ok(args.len()) {
        run_command(space, args, reply)
    } else if space.cross_slot_requests.is_some() {
        send_script_to_group(space, args, reply)
    } else if args.keys().all(|key| space.tables().serves_slot(Slot::of_key(key))) {
        space.scope.is_across = true;
        run_command(space, args, reply)
    } else {
        Err(space.abort_group_txn_step())
    }
}

/// Forwards a transaction's script to the group that owns its keys. Aborts this attempt if `MONITOR` is on, because the
/// script's commands would be shown out of order.
fn send_script_to_group(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let keepers = space.cross_slot_requests.as_ref().and_then(|remote| remote.keepers.as_ref());
    let keeper_of = |slot| keepers.and_then(|it| it.keeper_of(slot));
    let mut slots = args.keys().map(Slot::of_key);
    let slot = slots.next().filter(|&first| slots.all(|it| keeper_of(it) == keeper_of(first)));
    let is_monitored = args[1].split(|&byte| byte == b' ').any(|word| word == MONITOR_FLAG);
    let Some(slot) = slot.filter(|_| !is_monitored) else {
        return Err(space.abort_group_txn_step());
    };
    match request_allowing_error_reply(space, slot, args.all)? {
        Some(response) => reply.push_raw(&response),
        None => reply.null(),
    }
    Ok(())
}

fn run_script_command(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    match args.id() {
        Id::TIME => {
            // Let the `TIME` reply expire like a key, so the script reruns if it gets its locks only later. Otherwise
            // it could see an earlier time than the previous script on the same key.
            let end = space.unix_ms() + 1;
            space.lock_state.nearest_expiries.update(|(last, next)| (last, next.min(end)));
            run_command(space, args, reply)
        }
        Id::ECHO | Id::INFO | Id::PING | Id::SELECT | Id::WAIT | Id::WAITAOF => {
            run_command(space, args, reply)
        }
        id if id.is_keyed() || matches!(id, Id::CALL_MEMORY | Id::CALL_OBJECT) => {
            if is_nonlocal_sort(space, args) {
                return Err(space.abort_group_txn_step());
            }
            run_key_command(space, args, reply)
        }
        // Give up, so that the gateway runs the script instead. Run here, `PUBLISH` would be reordered across groups,
        // and a keyspace-wide command would miss the other groups' keys.
        _ => Err(space.abort_group_txn_step()),
    }
}

fn run_key_command(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let ordinal = begin_next_txn_command(space);
    if args.command.is_read() {
        let outcome = run_command(space, args, reply);
        return outcome.map_err(|it| {
            if matches!(it, Failure::SlotNotServed) { space.abort_group_txn_step() } else { it }
        });
    }
    // Each write must stay within one slot, because a backup applies a transaction's prepared writes slot by slot.
    let mut slots = args.keys().map(Slot::of_key);
    let first = slots.next();
    let slot = first.filter(|&slot| space.tables().serves_slot(slot) && slots.all(|it| it == slot));
    let Some(slot) = slot else { return Err(space.abort_group_txn_step()) };
    let scope = Scope::of(space.scope.database);
    space.in_scope(slot, scope, |space| {
        // Clear the script flag so that the write behaves as at commit, where it is replayed without the script.
        space.is_in_script = false;
        let outcome = run_command(space, args, reply);
        space.is_in_script = true;
        outcome?;
        let prepares =
            space.lock_state.group_txn_step.as_ref().is_some_and(|it| it.encoded_writes.is_some());
        if !prepares {
            return Ok(());
        }
        record_write(space, ordinal, &scope.call_of(args.all))
    })
}

/// Numbers the transaction's next command and returns the number. Moves the RNG to a range unique to that command.
fn begin_next_txn_command(space: &mut Keyspace<'_>) -> u32 {
    let grouped = space.lock_state.group_txn_step.as_mut().expect("the step is grouped");
    grouped.command_count += 1;
    let ordinal = grouped.command_count;
    space.set_random_numbers_drawn(u64::from(ordinal) << LOG2_RNG_DRAWS_PER_REQUEST);
    ordinal
}

/// Appends a write that has just run in the current slot to the transaction's hold record.
fn record_write(space: &mut Keyspace<'_>, ordinal: u32, write: &[u8]) -> Outcome {
    let (slot, context) = (space.slot, ExecutionContext::from_keyspace(space));
    let group_step = space.lock_state.group_txn_step.as_mut();
    let Some(parts) = group_step.and_then(|it| it.encoded_writes.as_mut()) else { return Ok(()) };
    if parts.len() + write.len() > PREPARE_BYTES_MAX {
        return Err(space.abort_group_txn_step());
    }
    WriteSet::encode_single_write(slot, context, ordinal, write, parts);
    Ok(())
}
