//! Gives an element only to a waiter whose client has lived after the push.
//!
//! ```text
//! RPUSH k x ─▶ is the first waiter's client a party to this entry (`state::presence`)?
//!                ├─ yes ─▶ pop now
//!                └─ no ──▶ reserve k, ask for a renewal ─┬─ BLOCK RENEW ─▶ pop, and serve the rest of the queue
//!                                                        └─ silence ─▶ the reservation lapses, and passes on
//! ```
//!
//! The waiters behind it are asked too (`invitations`), as far as there are elements, so that one entry can serve them all.
//!
//! The element stays in its key meanwhile, and other commands wait for the key. Popping it at once and putting it back
//! later would let them see a state that then turns out not to have been. Only pushes to a list's other end go on, or a
//! queue would take one job per round trip.

use sunstar_base::Slot;
use sunstar_base::call::arguments_of;
use sunstar_base::scope::{Scope, unscoped};
use sunstar_commands::{Command, Id};
use sunstar_store::collection::Kind;
use sunstar_store::indexes::{Lock, LockMode};
use sunstar_store::table::{Entry, Location};
use sunstar_txn::envelope::strip_at_most_once_envelope;

use super::attempts::retry_waiter;
use super::reservations::{owner_id, reserve_key};
use super::wait_queues::{ask_to_renew, has_cross_group_waiters, suspend, waiters};
use super::watchers::{dry_run, paused_queue};
use crate::calls::arguments::arg_eq;
use crate::calls::failure::Failure;
use crate::calls::keyspace::DatabaseKey;
use crate::calls::wait::{WaitAttempt, queue_id_of};
use crate::calls::{Args, Keyspace, Outcome, Reply};
use crate::locks::conflicts::is_unlocked;
use crate::locks::leases::{RENEWING, RENEWING_FOR_HEAD, RENEWING_FOR_TAIL};
use crate::state::presence::Sighting;
use crate::state::waiters::Waiter;

/// Returns whether a waiter must renew its wait before it is served.
pub(super) fn is_absent(space: &Keyspace<'_>, waiter: &Waiter, ready: DatabaseKey<'_>) -> bool {
    let presence = space.state().presence;
    let has_renewed_since_push = |renewal: Sighting| {
        let queue_ids =
            [Kind::List, Kind::SortedSet].map(|it| queue_id_of(it, ready.database, ready.key));
        let mut last_writes = space.ready_keys.last_writes.iter();
        last_writes.any(|(queue_id, index)| queue_ids.contains(queue_id) && *index < renewal.index)
    };
    if !space.rules().reserves_for_waiters()
        || waiter.renewal.is_some_and(|it| presence.includes(it) || has_renewed_since_push(it))
    {
        return false;
    }
    match command_of(waiter).map(|(command, args)| (command.id, args)) {
        // No command may run outside a batch, where it would have no limit on memory.
        _ if presence.sender.is_none() => true,
        // Without `NOACK` the entries stay pending, and another consumer can claim them.
        Some((Id::XREADGROUP, args)) => args.iter().any(|it| arg_eq(it, "NOACK")),
        command => matches!(command, Some((Id::List(_) | Id::SortedSet(_), _))),
    }
}

/// Reserves a key until an absent waiter renews, unless it is a stream that has nothing for that waiter. The keys that the
/// command names earlier are reserved too, since a push to them must not change what it pops.
///
/// Fails if one of its keys is locked, because what that lock's owner leaves may be for this waiter.
pub(super) fn reserve(
    space: &mut Keyspace<'_>,
    name: &[u8],
    waiter: &Waiter,
    ready: DatabaseKey<'_>,
) -> Outcome {
    let (command, all) = command_of(waiter).ok_or(Failure::Locked)?;
    let keys: Vec<_> = Args { command, all: &all }
        .keys()
        .filter(|key| space.tables().serves_slot(Slot::of_key(key)))
        .collect();
    let retry = |space: &mut Keyspace<'_>, reply: &mut Reply| {
        retry_waiter(space, waiter, WaitAttempt::Retry, reply)
    };
    let rank = match command.id {
        Id::Stream(_) if matches!(dry_run(space, retry), Ok(false)) => return Ok(()),
        // A guest has shown only that it lived after the pushes so far.
        _ if has_cross_group_waiters(space.tables(), Slot::of_key(ready.key)) => RENEWING,
        Id::BLPOP => RENEWING_FOR_HEAD,
        Id::BLMOVE if arg_eq(all[3], "LEFT") => RENEWING_FOR_HEAD,
        Id::BRPOP | Id::BLMOVE | Id::BRPOPLPUSH => RENEWING_FOR_TAIL,
        _ => RENEWING,
    };
    let is_locked =
        |key: &&[u8]| !is_unlocked(space.tables(), Location::of_key(key), key, LockMode::Exclusive);
    if keys.iter().any(is_locked) {
        return Err(Failure::Locked);
    }
    for key in keys.into_iter().take_while(|&key| key != ready.key) {
        reserve_key(space, name, RENEWING, DatabaseKey { key, ..ready }, LockMode::Exclusive);
    }
    reserve_key(space, name, rank, ready, LockMode::Exclusive);
    suspend(space, name, waiter.clone());
    ask_to_renew(space, name);
    if !matches!(command.id, Id::Stream(_)) {
        let kind = if matches!(command.id, Id::List(_)) { Kind::List } else { Kind::SortedSet };
        space.state_mut().paused_wait_queues.insert(paused_queue(kind, ready));
    }
    Ok(())
}

fn command_of(waiter: &Waiter) -> Option<(&'static Command, Vec<&[u8]>)> {
    let mut args = arguments_of(&waiter.call)?;
    args.drain(..args.len() - strip_at_most_once_envelope(unscoped(&args)).len());
    Some((Command::from_call(&args).filter(|it| it.arity_ok(args.len()))?, args))
}

/// Makes a key ready for its next waiter, because the reservation `lapsed` was not taken. `value` is its record's.
///
/// The silent client's other waiters are skipped too, or each would hold the key up in turn. If that client is alive
/// after all, they renew at once.
pub(super) fn skip_silent_client(space: &mut Keyspace<'_>, lapsed: &Lock, value: &[u8]) {
    let is_exclusive = lapsed.keys.iter().any(|it| it.is_exclusive());
    let Some((&database, key)) = value.split_first().filter(|_| is_exclusive) else { return };
    space.in_scope(space.slot, Scope::of(database), |space| {
        let kind = space.entry(key).and_then(Entry::kind).unwrap_or(Kind::Stream);
        let queue_id = queue_id_of(kind, database, key);
        let client_of = |waiter: &Waiter| waiter.renewal.map(|it| it.client);
        let silent = waiters(space.tables(), queue_id, |name| owner_id(name) == lapsed.owner)
            .iter()
            .find_map(|(.., waiter)| client_of(waiter));
        let all = waiters(space.tables(), queue_id, |_| silent.is_some());
        for (slot, name, waiter) in all.into_iter().filter(|it| client_of(&it.2) == silent) {
            space.in_scope(slot, space.scope, |space| suspend(space, &name, waiter));
            ask_to_renew(space, &name);
        }
        space.signal_key_ready(key, kind);
    });
}
