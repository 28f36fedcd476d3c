//! Runs the calls of the lock table: `LOCKS` (`schema/across.md`).

use sunstar_store::indexes::{KeyLock, LockKind};
use sunstar_txn::encoding::take_word;
use sunstar_txn::locks::Verb;

use crate::calls::Outcome;
use crate::calls::failure::MALFORMED;
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::commands::blocking;
use crate::commands::cross::pipelines;
use crate::commands::transactions::once;
use crate::locks::queue::{self, Wanted};

pub(super) fn run(space: &mut Keyspace<'_>, args: &[&[u8]], reply: &mut Reply) -> Outcome {
    let (verb, slot) =
        (args.first().and_then(|name| Verb::named(name)).ok_or(MALFORMED)?, space.slot);
    let word = |mut bytes| take_word(&mut bytes).ok_or(MALFORMED);
    match (verb, &args[1..]) {
        (Verb::Queue | Verb::Await, &[ticket, wanted]) => {
            let kind =
                if verb == Verb::Queue { LockKind::QueuedCommand } else { LockKind::QueuedLock };
            let (place, wanted) = (
                (word(ticket)?, space.origin.place.index.0),
                Wanted::read(wanted).ok_or(MALFORMED)?,
            );
            reply.encoded(&queue::enter(space.tables_mut(), (slot, kind), place, wanted));
        }
        (Verb::Leave, &[ticket]) => {
            queue::leave(space.tables_mut(), slot, word(ticket)?);
            reply.ok();
        }
        (Verb::Take, &[nonce, ticket, keys, recurring]) => {
            let list = |bytes| KeyLock::read_list(bytes).ok_or(MALFORMED);
            let keys = (list(keys)?, &list(recurring)?[..]);
            pipelines::take(space, (word(nonce)?, word(ticket)?), keys, reply);
        }
        (Verb::Watch, &[id, _, left_ms, b"ONCE", token, sequence]) => {
            blocking::tell_watcher(
                space,
                (id, word(left_ms)?),
                once::is_settled(space, token, sequence).then_some(0),
                reply,
            );
        }
        (Verb::Watch, &[id, since, left_ms, ref command @ ..]) if !command.is_empty() => {
            let ready = blocking::watch(space, (id, word(since)?), word(left_ms)? == 0, command)?;
            blocking::tell_watcher(space, (id, word(left_ms)?), ready, reply);
        }
        (Verb::Unwatch, &[id]) => {
            blocking::unwatch(space, id);
            reply.ok();
        }
        _ => return Err(MALFORMED),
    }
    Ok(())
}
