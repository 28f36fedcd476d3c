//! Runs a blocking command once, for a client that has just arrived or that already waits.

use sunstar_base::call::arguments_of;
use sunstar_base::signal;

use crate::calls::failure::Failure;
use crate::calls::wait::{WaitAttempt, WaitCondition};
use crate::calls::{Keyspace, Outcome, Reply};
use crate::state::waiters::Waiter;

/// Runs the waiter's command again. Returns whether it has replied.
pub(super) fn retry_waiter(
    space: &mut Keyspace<'_>,
    waiter: &Waiter,
    attempt: WaitAttempt,
    reply: &mut Reply,
) -> Outcome<bool> {
    space.xread_after_ids.clone_from(&waiter.xread_after_ids);
    let Some(command) = arguments_of(&waiter.call) else { return Ok(false) };
    Ok(try_command(space, &command, attempt, reply)?.is_none())
}

/// Runs a blocking command, and writes its reply or returns what it must wait for. Fails on a lock conflict or lack of
/// memory. A newly arrived command is then undone and resent; a client that was already blocked is told to retry.
pub(super) fn try_command(
    space: &mut Keyspace<'_>,
    command: &[&[u8]],
    attempt: WaitAttempt,
    reply: &mut Reply,
) -> Outcome<Option<WaitCondition>> {
    space.wait_attempt = attempt;
    let Err(failure) = space.run_command(command, reply) else { return Ok(None) };
    reply.truncate(0);
    match failure {
        Failure::WouldBlock(wait) => return Ok(Some(*wait)),
        Failure::Locked | Failure::NoMemory(_) => return Err(failure),
        // The gateway continues the wait across groups, so it needs the stream IDs that `$` resolved to.
        Failure::SlotNotServed if space.rules().hands_back_waits() => {
            reply.error(&signal::slot_elsewhere(&space.xread_after_ids));
        }
        _ => reply.error(failure.message()),
    }
    Ok(None)
}
