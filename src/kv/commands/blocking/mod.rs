//! Blocking commands. Each blocked client is a *waiter* in the wait queue of each of its keys. Calls and
//! records: `schema/collections.md`.
//!
//! ```text
//! BLOCK START id BLPOP k 0 ─▶ nothing there: a waiter, last in the queue of k ─▶ +WAITING
//! RPUSH k x                ─▶ the same entry runs the waiter's command, and keeps its reply
//! BLOCK RENEW id BLPOP k 0 ─▶ that reply, or +WAITING again
//! ```
//!
//! Waiters and queues are records of their slot, so they are hashed, snapshotted and moved with it. A waiter for keys of
//! several slots is queued in each key's slot; once these are in different groups, its wait ends with `TRYAGAIN`, and
//! its gateway continues with `watchers`, which can share one transaction (`shared_pops`).
//!
//! An element popped for a dead client is lost. So a push pops only for a client that its entry proves to be alive, and
//! reserves the key for any other (`absent_waiters`). Either needs a *lease*, which ends after a few seconds, with the
//! leader's term, when the slot moves, and when the leader loses the connection. Without one a waiter keeps its place,
//! and tries again when it is renewed. Elements popped for a disconnected client are pushed back (`push_back`).

mod absent_waiters;
mod attempts;
mod awaited_keys;
pub(crate) mod deleted_streams;
pub(crate) mod feed_readers;
pub(crate) mod invitations;
mod push_back;
mod records;
mod reservations;
mod shared_pops;
mod wait_queues;
mod watchers;

use sunstar_base::call::call_of;
use sunstar_base::scope::Scope;
use sunstar_base::{Slot, signal};
use sunstar_store::collection::Kind;
use sunstar_store::indexes::{Lock, LockMode};
use sunstar_txn::guests::JOIN_TXN_SUBCOMMAND;
use sunstar_txn::locks::WaitNotice;

use self::attempts::{retry_waiter, try_command};
pub(super) use self::awaited_keys::AwaitedKeys;
use self::records::ID_BYTES_MAX;
use self::reservations::LOWEST_PRIORITY;
pub(super) use self::shared_pops::pop_and_serve_waiters;
pub(super) use self::wait_queues::has_cross_group_waiters;
use self::wait_queues::{
    ask_to_renew, deliver_reply, dequeue, enqueue, ensure_queue_capacity, next_lease_renewal_ms,
    remove_waiter, waiter_at_rank,
};
pub(super) use self::watchers::{begin_or_renew_watch, end_cross_group_wait, write_watch_reply};
use crate::calls::call::Call;
use crate::calls::failure::{Failure, SYNTAX, static_error};
use crate::calls::keyspace::DatabaseKey;
use crate::calls::ready_keys::ReadyKey;
use crate::calls::wait::{WaitAttempt, WaitCondition, queue_id_of};
use crate::calls::{Keyspace, Outcome, Reply, atomicity};
use crate::state::waiters::{Waiter, waiter_record_name, wakeup_token};

/// The size limits of a blocked command in bytes: the current one, and the one before cluster version 4.
const BLOCKED_COMMAND_BYTES_MAX: usize = 256 << 10;
const LEGACY_BLOCKED_COMMAND_BYTES_MAX: usize = 64 << 10;

/// The most bytes that one call copies to a stream's blocked readers. The rest are served when they renew their waits.
const BLOCKED_XREAD_COPY_BYTES_MAX: i64 = 16 << 20;

/// The limit on the bytes that serving blocked clients may add in one call. In a chain of `BLMOVE`s, each client's
/// reply holds a copy of the element.
const UNBLOCKING_MEMORY_BYTES_MAX: u64 = 64 << 20;

/// Handles the internal `BLOCK` call, by which a gateway manages a blocking command's wait:
/// `BLOCK START|RENEW|CANCEL|RETURN|PUSH id command…` or `BLOCK JOIN id join-info command…`.
pub(super) fn handle_blocking_wait_call(
    space: &mut Keyspace<'_>,
    step: &[u8],
    id: &[u8],
    command: &[&[u8]],
    reply: &mut Reply,
) -> Outcome {
    let may_return = space.rules().returns_elements();
    if step == b"PUSH" && may_return {
        return push_back::push_back_popped(space, command, reply);
    }
    if let (JOIN_TXN_SUBCOMMAND, [join_info, command @ ..]) = (step, command)
        && space.rules().serves_guests()
    {
        return join_waiter_to_txn(space, id, join_info, command, reply);
    }
    if id.len() > ID_BYTES_MAX || !Call::from_args(space, command).may_block(space) {
        return Err(SYNTAX);
    }
    let name = waiter_record_name(id);
    let reserved = reservations::claim_reserved_keys(space, &name, command);
    let outcome = run_subcommand(space, step, &name, command, reply);
    reservations::release_reserved_keys(space, &name, reserved);
    outcome
}

fn run_subcommand(
    space: &mut Keyspace<'_>,
    step: &[u8],
    name: &[u8],
    command: &[&[u8]],
    reply: &mut Reply,
) -> Outcome {
    let may_return = space.rules().returns_elements();
    let waiter = Waiter::find(space.tables(), space.slot, name);
    // Reject a different command under this ID: it could fetch a stored reply that its user has no permission for.
    if waiter.as_ref().is_some_and(|waiter| waiter.call != call_of(command)) {
        return Err(static_error("ERR another command waits under this ID"));
    }
    match (step, waiter) {
        (b"RETURN", _) if !may_return => return Err(SYNTAX),
        (b"START", None) => return start_wait(space, name, command, reply),
        (b"RENEW" | b"CANCEL" | b"RETURN", None) => {
            return Err(static_error(signal::WAIT_FORGOTTEN));
        }
        // Renew the wait only if the client is still unserved. If it waits to be served by another client's
        // transaction, that chance has passed by now, so the wait is cancelled below.
        (b"RENEW", Some(waiter)) if waiter.reply.is_empty() && !waiter.has_joined_txn() => {
            return renew_wait(space, name, waiter, reply);
        }
        // If the reply is too long for the client, the element is pushed back so that it is not lost.
        (b"RENEW" | b"CANCEL", Some(waiter))
            if may_return && waiter.reply.len() > space.reply_bytes_max() =>
        {
            push_back::undo_pop(space, command, &waiter);
            reply.error(atomicity::reply_too_long(space).message());
            remove_waiter(space, name, &waiter);
        }
        (b"RENEW" | b"CANCEL" | b"RETURN", Some(waiter)) => {
            let is_cancelled = waiter.reply.is_empty()
                || step == b"RETURN" && push_back::undo_pop(space, command, &waiter);
            reply.push_raw(if is_cancelled { b"+CANCELLED\r\n" } else { &waiter.reply });
            remove_waiter(space, name, &waiter);
        }
        _ => return Err(SYNTAX),
    }
    Ok(())
}

fn start_wait(
    space: &mut Keyspace<'_>,
    name: &[u8],
    command: &[&[u8]],
    reply: &mut Reply,
) -> Outcome {
    let Some(wait) = try_command(space, command, WaitAttempt::First, reply)? else { return Ok(()) };
    let WaitCondition { queue_ids, xread_after_ids, deadline } = wait;
    let call = call_of(command);
    if call.len() > LEGACY_BLOCKED_COMMAND_BYTES_MAX && !space.rules().has_long_values() {
        return Err(static_error("ERR the keys to wait for exceed 64 KiB"));
    }
    if call.len() > BLOCKED_COMMAND_BYTES_MAX {
        return Err(static_error("ERR the keys to wait for exceed 256 KiB"));
    }
    ensure_queue_capacity(space, &queue_ids)?;
    let waiter = Waiter { deadline, queue_ids, xread_after_ids, call, ..Waiter::default() };
    enqueue_and_reply(space, name, waiter, reply);
    Ok(())
}

/// Queues a blocked client's pop to run as part of another client's cross-group transaction. Replies null if there is
/// no transaction to join.
fn join_waiter_to_txn(
    space: &mut Keyspace<'_>,
    id: &[u8],
    join_request: &[u8],
    command: &[&[u8]],
    reply: &mut Reply,
) -> Outcome {
    let (name, call) = (waiter_record_name(id), call_of(command));
    let is_long =
        id.len() > ID_BYTES_MAX || join_request.len() + call.len() > BLOCKED_COMMAND_BYTES_MAX;
    if is_long || command.is_empty() || space.internal_record(&name).is_some() {
        return Err(SYNTAX);
    }
    match shared_pops::enqueue_to_join_txn(space, &name, join_request, command)? {
        Some(queue_id) => {
            let joiner = Waiter {
                deadline: u64::MAX,
                queue_ids: vec![queue_id],
                encoded_join_txn_request: join_request.to_vec(),
                call,
                ..Waiter::default()
            };
            enqueue_and_reply(space, &name, joiner, reply);
        }
        None => reply.null_array(),
    }
    Ok(())
}

fn renew_wait(space: &mut Keyspace<'_>, name: &[u8], waiter: Waiter, reply: &mut Reply) -> Outcome {
    let attempt =
        if space.slot_ms() < waiter.deadline { WaitAttempt::Retry } else { WaitAttempt::TimedOut };
    // A waiter behind a reservation is served when that ends. In the lock queue it would lose its lease, and so its turn.
    let is_behind_reservation = space.rules().reserves_for_waiters()
        && waiter.has_valid_lease(space.tables(), space.slot)
        && reservations::awaits_others(space, &waiter.call);
    if !is_behind_reservation && retry_waiter(space, &waiter, attempt, reply)? {
        remove_waiter(space, name, &waiter);
    } else {
        enqueue_and_reply(space, name, waiter, reply);
    }
    Ok(())
}

/// Queues the waiter with a fresh lease, and replies with the time until its next renewal.
fn enqueue_and_reply(space: &mut Keyspace<'_>, name: &[u8], mut waiter: Waiter, reply: &mut Reply) {
    enqueue(space, name, &mut waiter);
    let now = space.slot_ms();
    let next = next_lease_renewal_ms(now).min(waiter.deadline);
    // `next` may be in the past: the deadline uses the clock of the first key's slot, which may lag this slot's.
    let renew_ms = next.saturating_sub(now).min(space.unblocks_in_ms.take().unwrap_or(u64::MAX));
    reply.push_raw(&WaitNotice { token: wakeup_token(name), renew_ms }.encode());
}

/// Gives the key of a reservation that was not taken to its next waiter. `value` is the `lapsed` record's.
pub(crate) fn pass_on_reservation(space: &mut Keyspace<'_>, lapsed: &Lock, value: &[u8]) {
    absent_waiters::skip_silent_client(space, lapsed, value);
    serve_waiters(space);
}

/// Serves the clients blocked on newly created keys, oldest first. Serving may create more keys.
pub(super) fn serve_waiters(space: &mut Keyspace<'_>) {
    let (mut serial, before) = (0, space.tables().memory());
    while let Some(ReadyKey { kind, database, key, is_released }) = space.ready_keys.pop_front() {
        space.in_scope(Slot::of_key(&key), Scope::of(database), |space| {
            if !is_released {
                shared_pops::suspend_earlier_guests(space, queue_id_of(kind, database, &key));
            }
            serve_key(space, kind, &key, before, &mut serial);
        });
    }
}

/// Serves the clients blocked on `key` while it has elements. `before`: the keys' memory use when serving began.
fn serve_key(space: &mut Keyspace<'_>, kind: Kind, key: &[u8], before: u64, serial: &mut u32) {
    let (queue_id, mut rank) = (queue_id_of(kind, space.scope.database, key), 0);
    let bytes_max = space.tables().v3_memory_bytes() + BLOCKED_XREAD_COPY_BYTES_MAX;
    while (kind != Kind::Stream || space.tables().v3_memory_bytes() < bytes_max)
        && (space.tables().memory() <= before + UNBLOCKING_MEMORY_BYTES_MAX
            || !space.rules().bounds_serving_waiters())
        && space.collection_or_empty(key, kind).is_ok_and(|elements| !elements.is_empty())
        && !reservations::is_reserved_exclusively(space, key)
        && let Some((slot, name, waiter)) = waiter_at_rank(space, queue_id, rank)
    {
        space.tables_mut().seal_feed_events();
        *serial += 1;
        let ready = DatabaseKey { database: space.scope.database, key };
        let popped_key_state = push_back::capture_popped_key_state(space, key, queue_id, *serial);
        space.in_scope(slot, Scope::default(), |space| {
            let has_ended = waiter.is_none_or(|waiter| {
                maybe_serve_waiter(space, &name, Waiter { popped_key_state, ..waiter }, ready)
            });
            // Remove a finished client from the wait queue, unless the queue is read-only because its slot is locked.
            if has_ended && space.tables().serves_slot(Slot::of_key(key)) {
                dequeue(space, &name, &[queue_id]);
            } else {
                rank += 1;
            }
        });
    }
}

/// Tries to serve a waiter, and returns whether its wait has ended. `ready`: the key that has an element, with its database.
fn maybe_serve_waiter(
    space: &mut Keyspace<'_>,
    name: &[u8],
    waiter: Waiter,
    ready: DatabaseKey<'_>,
) -> bool {
    let mut reply = space.new_waiter_reply(Vec::new());
    let tried = match waiter.has_valid_lease(space.tables(), space.slot) {
        false => Ok(false),
        true if waiter.has_joined_txn() => {
            shared_pops::serve_or_reply_null(space, name, waiter);
            return true;
        }
        true if watchers::is_cross_group_waiter(&waiter) => {
            watchers::wake_cross_group_waiter(space, name, waiter, ready);
            return false;
        }
        true if space.tables().is_slot_locked(space.slot) => Err(Failure::Locked),
        true if absent_waiters::is_absent(space, &waiter, ready) => {
            absent_waiters::reserve(space, name, &waiter, ready).map(|()| false)
        }
        true => retry_waiter(space, &waiter, WaitAttempt::Retry, &mut reply),
    };
    if !matches!(tried, Ok(true)) {
        if matches!(tried, Err(Failure::Locked)) && space.rules().locks_keys() {
            reservations::reserve_key(space, name, LOWEST_PRIORITY, ready, LockMode::Exclusive);
        }
        if tried.is_err() {
            // Serving the blocked client failed, so have it resend its request now, which waits for the lock and retries.
            ask_to_renew(space, name);
        }
        return false;
    }
    deliver_reply(space, name, waiter, reply.into_bytes());
    true
}
