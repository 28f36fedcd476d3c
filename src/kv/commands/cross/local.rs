//! `LOCAL`: tries a call in one group, in the hope that it needs no transaction across groups.

use sunstar_txn::{Answer, STRAYED};

use super::answers::{begin_committed, write_answer};
use super::participant;
use crate::calls::Outcome;
use crate::calls::call::Call;
use crate::calls::failure::Failure;
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::commands::keyspace;
use crate::locks::conflicts::Conflict;

/// `LOCAL`: executes a call, unless it meets a key that is in another group or is locked.
pub(crate) fn run(space: &mut Keyspace<'_>, call: &[&[u8]], reply: &mut Reply) -> Outcome {
    if space.tables().is_slot_locked(space.slot) {
        return Err(space.meet(Conflict::with_locked_slot(space.slot)));
    }
    let call = space.maybe_note_reads(call);
    let call = Call::resolve(space, call);
    if is_sure_flush(space, call) {
        begin_committed(space, Vec::new(), reply);
        return participant::flush_without_limits(space, call, reply);
    }
    let savepoint = space.state_mut().savepoint();
    if try_here(space, call, reply)? {
        space.roll_back(savepoint);
    } else if space.has_used_other_slots.get() {
        reply.amend_first(STRAYED);
    }
    Ok(())
}

/// Whether a call is nothing but a flush, in a group that has all slots and no locks.
fn is_sure_flush(space: &Keyspace<'_>, call: Call<'_>) -> bool {
    keyspace::is_flush(call)
        && call.scope.is_across
        && space.rules().meters_flushes()
        && space.tables().has_all_slots()
        && !space.tables().has_locked_slots()
        && !space.tables().has_locks()
}

/// Whether a call should wait for the lock that it has met. A transaction across groups would only add locks that send
/// further calls the same way.
fn waits_for_lock(space: &Keyspace<'_>) -> bool {
    let tables = space.tables();
    // A read is in no log, so it needs no version.
    (space.may_queue()
        || !space.is_in_entry() && tables.has_all_slots() && tables.has_locked_slots())
        && tables.entered_slot().is_none()
}

/// Runs a `LOCAL` call that is a read, or a write that the caller undoes if need be. Returns whether the call has to run
/// across groups instead.
pub(crate) fn try_here(
    space: &mut Keyspace<'_>,
    call: Call<'_>,
    reply: &mut Reply,
) -> Result<bool, Failure> {
    let start = begin_committed(space, Vec::new(), reply);
    space.may_go_across = true;
    let outcome = call.run(space, reply);
    space.may_go_across = false;
    match outcome {
        Err(Failure::Locked) if waits_for_lock(space) => return Err(Failure::Locked),
        Err(Failure::Elsewhere | Failure::Locked) => {
            reply.truncate(0);
            return write_answer(reply, &Answer::Foreign).map(|()| true);
        }
        outcome => reply.catch(start, outcome)?,
    }
    space.append_read_keys(reply);
    Ok(false)
}
