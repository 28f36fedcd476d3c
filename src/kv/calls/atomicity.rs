//! Makes calls atomic: from cluster version 4 on, a call that exceeds a Sunstar-specific limit is rolled back.
//!
//! ```text
//! begin: meter, journal ─▶ command, command, … ─▶ waiters ─▶ within all limits? ─ yes ─▶ commit
//!                             └─ after each: work, reply, memory ──────┴─ no ─▶ undo
//! ```
//!
//! As in Redis, ordinary command errors roll nothing back: a transaction continues after them, and a script keeps what
//! it has written.

use sunstar_meter as meter;

use super::failure::{Failure, Outcome, limit_error};
use super::keyspace::Keyspace;
use super::reply::Reply;
use super::work;

/// Runs a call in a log entry, and rolls it back if it exceeds a limit.
pub(crate) fn run_atomically(
    space: &mut Keyspace<'_>,
    reply: &mut Reply,
    call: impl FnOnce(&mut Keyspace<'_>, &mut Reply) -> Outcome,
) -> Outcome {
    space.tables_mut().begin_journal();
    let served = space.state().wakeups.len();
    let mut outcome = call(space, reply);
    if !outcome.as_ref().is_err_and(Failure::is_limit_error) {
        outcome = check_work_and_reply_limits(space, reply.len())
            .and_then(|()| {
                let (budget, tables) = (&space.budget, space.tables());
                space.check_maxmemory()?;
                budget.check(tables.memory(), space.adds_data)?;
                Ok(budget.check_reply_fits(tables.memory(), reply.len())?)
            })
            .and(outcome);
    }
    if outcome.as_ref().is_err_and(Failure::is_limit_error) {
        space.tables_mut().undo_journal();
        space.state_mut().wakeups.truncate(served);
    } else {
        space.tables_mut().commit_journal();
    }
    outcome
}

/// Checks the work, reply and memory limits between the commands of a transaction or script.
pub(crate) fn check_call_limits(space: &Keyspace<'_>, reply_bytes: usize) -> Outcome {
    check_work_and_reply_limits(space, reply_bytes)?;
    if space.adds_data {
        space.budget.check_maxmemory_with_slack(space.tables())?;
    }
    space.check_memory(0)
}

/// Like [`check_call_limits`], after a command that has added to the call's reply.
pub(crate) fn check_reply_limits(space: &Keyspace<'_>, reply: &Reply) -> Outcome {
    check_call_limits(space, reply.len())?;
    if space.piece_owner.is_some() { reply.check_size() } else { Ok(()) }
}

pub(crate) fn check_work_and_reply_limits(space: &Keyspace<'_>, reply_bytes: usize) -> Outcome {
    if meter::is_over_limit() {
        return Err(work::call_work_error());
    }
    // A reply that cannot be sent in pieces must fit one frame, including its header.
    let head = if space.piece_owner.is_some() { space.txn_header_len } else { 0 };
    let body_bytes = reply_bytes.saturating_sub(head);
    if body_bytes > space.reply_bytes_max() { Err(reply_too_long(space)) } else { Ok(()) }
}

#[cold]
pub(crate) fn reply_too_long(space: &Keyspace<'_>) -> Failure {
    let bytes_max = space.reply_bytes_max();
    limit_error(format!("ERR the reply would exceed {bytes_max} bytes: ask for less in each call"))
}
