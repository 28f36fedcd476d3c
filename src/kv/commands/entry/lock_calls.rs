//! Runs the calls of the lock table: `LOCKS` (`schema/across.md`).

use sunstar_store::indexes::{KeyLock, LockKind};
use sunstar_txn::envelope::LockCall;

use crate::calls::Outcome;
use crate::calls::failure::MALFORMED;
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::commands::blocking;
use crate::commands::cross::pipelines;
use crate::commands::transactions::once;
use crate::locks::queue::{self, WantedKeys};

pub(super) fn run(space: &mut Keyspace<'_>, call: &LockCall<'_>, reply: &mut Reply) -> Outcome {
    let (slot, arrival) = (space.slot, space.origin.place.index.0);
    match *call {
        LockCall::Queue(ticket, keys) | LockCall::Await(ticket, keys) => {
            let is_command = matches!(call, LockCall::Queue(..));
            let kind = if is_command { LockKind::QueuedCommand } else { LockKind::QueuedLock };
            let wanted = WantedKeys::read(keys).ok_or(MALFORMED)?;
            reply.encoded(&queue::enter(
                space.tables_mut(),
                (slot, kind),
                (ticket, arrival),
                wanted,
            ));
        }
        LockCall::Leave(ticket) => {
            queue::leave(space.tables_mut(), slot, ticket);
            reply.ok();
        }
        LockCall::Take { nonce, ticket, keys, recurring } => {
            let list = |bytes| KeyLock::read_list(bytes).ok_or(MALFORMED);
            pipelines::take(space, (nonce, ticket), (list(keys)?, &list(recurring)?), reply);
        }
        LockCall::WatchOnce { id, left_ms, token, sequence } => {
            let ready = once::is_settled(space, token, sequence).then_some(0);
            blocking::answer_watcher(space, (id, left_ms), ready, reply);
        }
        LockCall::Watch { id, since, left_ms, command } => {
            let ready = blocking::watch(space, (id, since), left_ms == 0, command)?;
            blocking::answer_watcher(space, (id, left_ms), ready, reply);
        }
        LockCall::Unwatch(id) => {
            blocking::unwatch(space, id);
            reply.ok();
        }
        LockCall::Malformed(_) => return Err(MALFORMED),
    }
    Ok(())
}
