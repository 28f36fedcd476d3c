//! Runs a *grouped* transaction step, which covers a whole group: each request in its keys' slot, a script in all slots.
//!
//! A script runs once. Only its writes are prepared, so the commit needs neither the interpreter nor the source. The
//! step is aborted if the writes cannot replace the script, if it runs long, or if it needs another group. The gateway
//! then runs it instead.

use sunstar_base::Slot;
use sunstar_base::call::call_of;
use sunstar_base::scope::Scope;
use sunstar_commands::Id;
use sunstar_commands::script_notes::MONITOR_FLAG;
use sunstar_meter as meter;

use super::prepared::{ExecutionContext, RNG_BITS_PER_REQUEST, WriteSet};
use super::requests::request_keeping_errors;
use super::split::is_nonlocal_sort;
use crate::calls::call::Call;
use crate::calls::failure::Failure;
use crate::calls::key_usage::GroupTxnStep;
use crate::calls::{Args, Keyspace, Outcome, Reply, work};
use crate::planted::{PlantedBug, is_planted};

/// The size limit of the writes that a transaction prepares in one group, and of their replies. Both go into the log,
/// and a short request can make either large.
pub(super) const PREPARE_BYTES_MAX: usize = 1 << 20;

/// Preparing a transaction in one group may take the usual instruction limit divided by this. A longer run would
/// outlast the transaction's lease and repeat on every replica, whereas a trial run at the gateway runs once and can be
/// killed.
const STEP_WORK_LIMIT_DIVISOR: u64 = 16;

/// Runs `step` with access to all slots of the group. If `prepares`, its writes are recorded for a later commit.
pub(crate) fn run_step<T>(
    space: &mut Keyspace<'_>,
    prepares: bool,
    step: impl FnOnce(&mut Keyspace<'_>) -> T,
) -> T {
    let dispatcher = std::mem::replace(&mut space.dispatcher, dispatch);
    let group_step = GroupTxnStep { writes: prepares.then(Vec::new), ..GroupTxnStep::default() };
    space.key_usage.group_txn_step = Some(Box::new(group_step));
    // The gateway's dry run, which only predicts the requests, keeps its own smaller instruction limit.
    if !space.remote_calls.as_ref().is_some_and(|remote| remote.is_dry_run) {
        let work_max = space.work_max() / STEP_WORK_LIMIT_DIVISOR;
        work::start_meter(work_max, work::meter_policy(space.rules()));
    }
    let result = step(space);
    if meter::is_over_limit() {
        space.abort_group_txn_step();
    }
    space.start_work_meter();
    space.dispatcher = dispatcher;
    result
}

/// Aborts preparing a transaction for a whole group at once, because the replies exceed [`PREPARE_BYTES_MAX`].
pub(super) fn refuse_large_reply(space: &mut Keyspace<'_>) -> Failure {
    let is_reported = space.rules().reports_large_replies();
    space.key_usage.group_txn_step.iter_mut().for_each(|it| it.has_large_reply = is_reported);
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
        let ordinal = begin_command(space);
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
    (space.base_dispatcher)(space, args, reply)
}

fn dispatch(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    if space.is_in_script {
        run_for_script(space, args, reply)
    } else if !is_script(args.id()) || !args.command.arity_ok(args.len()) {
        run_command(space, args, reply)
    } else if space.remote_calls.is_some() {
        send_script_to_group(space, args, reply)
    } else if args.keys().all(|key| space.tables().serves_slot(Slot::of_key(key))) {
        space.scope.is_across = true;
        run_command(space, args, reply)
    } else {
        Err(space.abort_group_txn_step())
    }
}

/// Sends a script to the group that has its keys. Aborts under `MONITOR`, whose output would be out of order.
fn send_script_to_group(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let delegates =
        space.remote_calls.as_ref().and_then(|remote| remote.prepare_record_slots.as_ref());
    let delegate_of = |slot| delegates.and_then(|it| it.delegate_of(slot));
    let mut slots = args.keys().map(Slot::of_key);
    let slot = slots.next().filter(|&first| slots.all(|it| delegate_of(it) == delegate_of(first)));
    let is_monitored = args[1].split(|&byte| byte == b' ').any(|word| word == MONITOR_FLAG);
    let Some(slot) = slot.filter(|_| !is_monitored) else {
        return Err(space.abort_group_txn_step());
    };
    match request_keeping_errors(space, slot, args.all)? {
        Some(response) => reply.push_raw(&response),
        None => reply.null(),
    }
    Ok(())
}

fn run_for_script(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    match args.id() {
        Id::TIME => {
            // Rerun the script if its keys are locked later than this `TIME`, so that successive scripts on a key never
            // see time go backwards.
            let end = space.unix_ms() + 1;
            space.key_usage.nearest_expiries.update(|(last, next)| (last, next.min(end)));
            run_command(space, args, reply)
        }
        Id::ECHO | Id::INFO | Id::PING | Id::SELECT | Id::WAIT | Id::WAITAOF => {
            run_command(space, args, reply)
        }
        id if id.is_keyed() || matches!(id, Id::CALL_MEMORY | Id::CALL_OBJECT) => {
            if is_nonlocal_sort(space, args) {
                Err(space.abort_group_txn_step())
            } else {
                run_key_command(space, args, reply)
            }
        }
        // Leave the script to the gateway: `PUBLISH` would be reordered across groups, and keyspace-wide commands need
        // all groups.
        _ => Err(space.abort_group_txn_step()),
    }
}

fn run_key_command(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let ordinal = begin_command(space);
    if args.command.is_read() {
        let outcome = run_command(space, args, reply);
        return outcome.map_err(|it| {
            if matches!(it, Failure::SlotNotServed) { space.abort_group_txn_step() } else { it }
        });
    }
    // A backup commits a transaction separately in each slot, so each write must stay within one slot.
    let mut slots = args.keys().map(Slot::of_key);
    let slot = slots
        .next()
        .filter(|&first| space.tables().serves_slot(first) && slots.all(|it| it == first));
    let Some(slot) = slot else { return Err(space.abort_group_txn_step()) };
    let scope = Scope::of(space.scope.database);
    space.in_scope(slot, scope, |space| {
        // Clear the script flag so that the write behaves as at commit, where it is replayed without the script.
        space.is_in_script = false;
        let outcome = run_command(space, args, reply);
        space.is_in_script = true;
        outcome?;
        let prepares =
            space.key_usage.group_txn_step.as_ref().is_some_and(|it| it.writes.is_some());
        if !prepares || is_planted(PlantedBug::ScriptWritesNotPrepared) {
            return Ok(());
        }
        record_write(space, ordinal, &scope.around(&call_of(args.all)))
    })
}

/// Numbers the transaction's next command, selects its own range of random numbers, and returns the command's number.
fn begin_command(space: &mut Keyspace<'_>) -> u32 {
    let grouped = space.key_usage.group_txn_step.as_mut().expect("the step is grouped");
    grouped.command_count += 1;
    let ordinal = grouped.command_count;
    space.set_rng_position(u64::from(ordinal) << RNG_BITS_PER_REQUEST);
    ordinal
}

/// Appends a write that has just run in the current slot to the transaction's prepare record.
fn record_write(space: &mut Keyspace<'_>, ordinal: u32, write: &[u8]) -> Outcome {
    let (slot, context) = (space.slot, ExecutionContext::capture(space));
    let group_step = space.key_usage.group_txn_step.as_mut();
    let Some(parts) = group_step.and_then(|it| it.writes.as_mut()) else { return Ok(()) };
    if parts.len() + write.len() > PREPARE_BYTES_MAX {
        return Err(space.abort_group_txn_step());
    }
    WriteSet::encode_single(slot, context, ordinal, write, parts);
    Ok(())
}
