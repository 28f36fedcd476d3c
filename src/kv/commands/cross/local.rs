//! Optimistically runs a command or transaction in one group (internal `LOCAL`), to avoid two-phase commit.

use sunstar_txn::{Answer, STRAYED};

use super::answers::{write_answer, write_commit_header};
use super::participant;
use crate::calls::call::Call;
use crate::calls::failure::Failure;
use crate::calls::{Keyspace, Outcome, Reply};
use crate::commands::keyspace;
use crate::locks::conflicts::Conflict;

/// Executes a command or transaction in this group alone, unless one of its keys is locked or in another group.
pub(crate) fn run_in_one_group(
    space: &mut Keyspace<'_>,
    call: &[&[u8]],
    reply: &mut Reply,
) -> Outcome {
    if space.tables().is_slot_locked(space.slot) {
        return Err(space.fail_locked(Conflict::with_locked_slot(space.slot)));
    }
    let call = space.maybe_track_reads(call);
    let call = Call::from_args(space, call);
    if is_local_flush(space, call) {
        write_commit_header(space, Vec::new(), reply);
        return participant::run_unmetered_flush_command(space, call, reply);
    }
    let savepoint = space.state_mut().savepoint();
    if try_in_one_group(space, call, reply)? {
        space.roll_back(savepoint);
    } else if space.has_used_other_slots.get() {
        reply.set_first_byte(STRAYED);
    }
    Ok(())
}

/// Returns whether a call is a lone `FLUSHALL` or `FLUSHDB`, in a group that has all slots and no locks.
fn is_local_flush(space: &Keyspace<'_>, call: Call<'_>) -> bool {
    keyspace::is_flush(call)
        && call.scope.is_across
        && space.rules().meters_flushes()
        && space.tables().owns_all_slots()
        && !space.tables().has_locked_slots()
        && !space.tables().has_locks()
}

/// Returns whether a call that hit a lock should wait instead of being retried with two-phase commit. That retry would
/// take more locks, which further calls would hit in turn.
fn should_wait_for_lock(space: &Keyspace<'_>) -> bool {
    let tables = space.tables();
    // A read is never replayed from the log, so it may wait for the lock under any cluster version.
    (space.may_queue_for_lock()
        || !space.is_in_log_entry() && tables.owns_all_slots() && tables.has_locked_slots())
        && tables.slot_locked_by_caller().is_none()
}

/// Tries to run a call within this group alone. Returns whether it needs a cross-group transaction instead, in which
/// case the caller must undo its writes.
pub(crate) fn try_in_one_group(
    space: &mut Keyspace<'_>,
    call: Call<'_>,
    reply: &mut Reply,
) -> Outcome<bool> {
    let start = write_commit_header(space, Vec::new(), reply);
    space.may_cross_groups = true;
    let outcome = call.run(space, reply);
    space.may_cross_groups = false;
    match outcome {
        Err(Failure::Locked) if should_wait_for_lock(space) => return Err(Failure::Locked),
        Err(Failure::SlotNotServed | Failure::Locked) => {
            reply.truncate(0);
            return write_answer(reply, &Answer::Foreign).map(|()| true);
        }
        outcome => reply.catch_error(start, outcome)?,
    }
    space.append_read_keys(reply);
    Ok(false)
}
