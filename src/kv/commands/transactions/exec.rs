//! `EXEC`: runs a client's queued commands atomically, unless a watched key has changed.
//!
//! ```text
//! "EXEC" count (key sign)* call*
//! ```
//!
//! Everything is in one entry of one group's log, so nothing comes between. A command that fails does not undo those
//! before it, as in Redis, unless it exceeded a Sunstar-specific limit (`atomicity`).

use sunstar_base::call::arguments_of;
use sunstar_base::limits::{CALL_REPLY_MAX, VALUE_MAX};
use sunstar_base::signal::transaction_discarded;
use sunstar_commands::Id;
use sunstar_store::indexes::LockMode;

use super::watch::{is_unchanged, release_watch};
use crate::calls::call::Call;
use crate::calls::failure::{Failure, MALFORMED, NOT_AN_INTEGER, static_error, wrong_arity};
use crate::calls::{Args, Keyspace, Outcome, Reply, atomicity, named_keys, number};
use crate::commands::cross::split;

/// Before cluster version 4, a transaction executes no more commands once their replies have this many bytes. The last one
/// may add a value and its framing.
const LEGACY_REPLY_BYTES_MAX: usize = CALL_REPLY_MAX - VALUE_MAX - 64 * 1_024;

pub(crate) fn exec(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let watched = number::parse_u64(args[1]).and_then(|count| usize::try_from(count).ok());
    let watched = watched.ok_or(NOT_AN_INTEGER)?;
    let split = watched.checked_mul(2).and_then(|words| args[2..].split_at_checked(words));
    let (watched, queued) = split.ok_or_else(|| wrong_arity(args[0]))?;
    let (watched, _) = watched.as_chunks::<2>();
    if space.scope.is_across && space.cross_slot_requests.is_none() {
        let mut calls = queued.iter().filter_map(|call| arguments_of(call));
        calls.try_for_each(|args| Call::from_args(space, &args).check_keys_served(space))?;
    }
    let (mut unchanged, mut local_keys) = (true, Vec::new());
    for pair @ [key, sign] in watched {
        sunstar_meter::charge_bytes(100, key.len());
        unchanged &= match space.check_key(key) {
            Err(failure) if space.cross_slot_requests.is_none() || failure.is_limit_error() => {
                return Err(failure);
            }
            Err(_) => split::is_watched_key_unchanged(space, key, sign)?,
            Ok(()) => {
                space.check_key_lock(key, LockMode::Exclusive)?;
                local_keys.push(pair);
                is_unchanged(space, key, sign)?
            }
        };
    }
    for [key, sign] in local_keys {
        release_watch(space, key, sign);
    }
    if !unchanged {
        reply.null();
        return Ok(());
    }
    reply.array(queued.len());
    for call in queued {
        let start = reply.len();
        match run_queued(space, call, reply) {
            Ok(()) => {}
            Err(Failure::Locked) if space.cross_slot_requests.is_none() => {
                // Collect the keys of all queued commands, so that the transaction waits for all their locks at once.
                for args in queued.iter().filter_map(|call| arguments_of(call)) {
                    named_keys::collect_command_locks(&args, space.lock_state.used_keys.get_mut());
                }
                return Err(Failure::Locked);
            }
            Err(failure) if failure.is_limit_error() && space.rolls_back_if_over_limit() => {
                return Err(failure.into_limit_error(transaction_discarded));
            }
            Err(failure) => {
                reply.truncate(start);
                reply.error(failure.message());
            }
        }
        if space.rolls_back_if_over_limit() {
            atomicity::check_reply_limits(space, reply)
                .map_err(|it| it.into_limit_error(transaction_discarded))?;
        }
    }
    Ok(())
}

fn run_queued(space: &mut Keyspace<'_>, call: &[u8], reply: &mut Reply) -> Outcome {
    if !space.rolls_back_if_over_limit() && reply.len() > LEGACY_REPLY_BYTES_MAX {
        let text = "ERR not executed: the replies before it fill the transaction's";
        return Err(static_error(text));
    }
    let args = arguments_of(call).ok_or(MALFORMED)?;
    let call = Call::from_args(space, &args);
    let is_forbidden = match call.id() {
        Some(id) => matches!(
            id,
            Id::CALL_EXEC
                | Id::CALL_ONCE
                | Id::CALL_SESSION
                | Id::CALL_WATCH
                | Id::CALL_UNWATCH
                | Id::Feed(_)
        ),
        // Older releases gave this error for any unknown name ending in `WATCH`, and their logs must replay identically.
        None => call.args[0].ends_with(b"WATCH") && space.uses_watch_marks(),
    };
    if is_forbidden {
        return Err(static_error("ERR Command not allowed inside a transaction"));
    }
    call.run(space, reply)
}
