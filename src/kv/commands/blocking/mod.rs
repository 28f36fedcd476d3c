//! Clients that wait for an element. Calls and records: `schema/collections.md`.
//!
//! ```text
//! BLOCK START id BLPOP k 0 ─▶ nothing there: a waiter, last in the line of k ─▶ +WAITING
//! RPUSH k x                ─▶ the same entry runs the waiter's command, and keeps its reply
//! BLOCK RENEW id BLPOP k 0 ─▶ that reply, or +WAITING again
//! ```
//!
//! Waiters and lines are records of their slot, so they are hashed, snapshotted and moved with it. A waiter for
//! keys of several slots stands in each key's slot; once these are in different groups, its wait ends with `TRYAGAIN`,
//! and its gateway goes on with `watchers`, which share their rounds as `guests`.
//!
//! An element popped for a dead client is lost. So a waiter is served only while it holds a *lease*, which ends after
//! a few seconds, with the leader's term, when the slot moves, and when the leader loses the connection. Without one it
//! keeps its place, and tries again when it is renewed. What is popped for a client that its node has seen leave goes
//! back (`returns`).

mod guests;
pub(crate) mod invitations;
mod lines;
pub(crate) mod lost;
mod owed;
mod records;
mod reservations;
mod returns;
mod watchers;

use sunstar_base::call::{arguments_of, call_of};
use sunstar_base::scope::Scope;
use sunstar_base::{Slot, signal};
use sunstar_store::collection::Kind;
use sunstar_store::indexes::LockMode;
use sunstar_txn::guests::JOIN;
use sunstar_txn::locks::Notice;

pub(super) use self::guests::serve_guests;
pub(super) use self::lines::has_watchers;
use self::lines::{forget, hand_reply, leave, make_room, next_renewal, stand, waiter_at};
pub(super) use self::owed::OwedKeys;
use self::records::ID_MAX;
use self::reservations::YOUNGEST;
pub(super) use self::watchers::{answer_watcher, unwatch, watch};
use crate::calls::call::Call;
use crate::calls::failure::{Failure, SYNTAX, fixed};
use crate::calls::keyspace::{DatabaseKey, Keyspace};
use crate::calls::reply::Reply;
use crate::calls::wait::{Attempt, Wait, line_of};
use crate::calls::{Outcome, whole};
use crate::planted::{PlantedBug, is_planted};
use crate::state::waiters::{Waiter, name_of, token_of};

/// The most bytes of a command that waits, from cluster version 4 on and before it.
const COMMAND_MAX: usize = 256 << 10;
const FIRST_COMMAND_MAX: usize = 64 << 10;

/// Every reader of a stream gets a copy of its entries. Beyond this many bytes, the other readers wait for their renewals.
const COPIES_MAX: i64 = 16 << 20;

/// The most bytes that serving waiters may add for all keys together. Each of a series of clients that move one element on
/// gets a copy of it.
const GROWTH_MAX: u64 = 64 << 20;

/// `BLOCK START|RENEW|CANCEL|RETURN|PUSH id command…` and `BLOCK JOIN id seat command…`.
pub(super) fn block(
    space: &mut Keyspace<'_>,
    step: &[u8],
    id: &[u8],
    command: &[&[u8]],
    reply: &mut Reply,
) -> Outcome {
    let may_return = space.rules().returns_elements();
    if step == b"PUSH" && may_return {
        return returns::push(space, command, reply);
    }
    if let (JOIN, [seat, command @ ..]) = (step, command)
        && space.rules().serves_guests()
    {
        return join(space, id, seat, command, reply);
    }
    if id.len() > ID_MAX || !Call::resolve(space, command).blocks(space) {
        return Err(SYNTAX);
    }
    let name = name_of(id);
    let reserved = reservations::enter(space, &name, command);
    let outcome = take_step(space, step, &name, command, reply);
    reservations::release(space, &name, reserved);
    outcome
}

fn take_step(
    space: &mut Keyspace<'_>,
    step: &[u8],
    name: &[u8],
    command: &[&[u8]],
    reply: &mut Reply,
) -> Outcome {
    let may_return = space.rules().returns_elements();
    let waiter = Waiter::find(space.tables(), space.slot, name);
    // Rights are checked by the command, so only the same command may collect the reply.
    if waiter.as_ref().is_some_and(|waiter| waiter.call != call_of(command)) {
        return Err(fixed("ERR another command waits under this ID"));
    }
    match (step, waiter) {
        (b"RETURN", _) if !may_return => return Err(SYNTAX),
        (b"START", None) => return start(space, name, command, reply),
        (b"RENEW" | b"CANCEL" | b"RETURN", None) => {
            return Err(fixed(signal::WAIT_FORGOTTEN));
        }
        // A guest is not renewed, but cancelled: its invitation is out of date.
        (b"RENEW", Some(waiter)) if waiter.reply.is_empty() && !waiter.is_guest() => {
            return renew(space, name, waiter, reply);
        }
        // A client that takes no long reply must not lose the element.
        (b"RENEW" | b"CANCEL", Some(waiter))
            if may_return && waiter.reply.len() > space.reply_max() =>
        {
            returns::put_back(space, command, &waiter);
            reply.error(whole::reply_too_long(space).text());
            forget(space, name, &waiter);
        }
        (b"RENEW" | b"CANCEL" | b"RETURN", Some(waiter)) => {
            let is_void = waiter.reply.is_empty()
                || step == b"RETURN" && returns::put_back(space, command, &waiter);
            reply.encoded(if is_void { b"+CANCELLED\r\n" } else { &waiter.reply });
            forget(space, name, &waiter);
        }
        _ => return Err(SYNTAX),
    }
    Ok(())
}

fn start(space: &mut Keyspace<'_>, name: &[u8], command: &[&[u8]], reply: &mut Reply) -> Outcome {
    let Some(Wait { lines, positions, deadline }) = run(space, command, Attempt::First, reply)?
    else {
        return Ok(());
    };
    let call = call_of(command);
    if call.len() > FIRST_COMMAND_MAX && !space.rules().has_long_values() {
        return Err(fixed("ERR the keys to wait for exceed 64 KiB"));
    }
    if call.len() > COMMAND_MAX {
        return Err(fixed("ERR the keys to wait for exceed 256 KiB"));
    }
    make_room(space, &lines)?;
    wait(space, name, Waiter { deadline, lines, positions, call, ..Waiter::default() }, reply);
    Ok(())
}

/// Makes a client a guest, or replies as at a timeout if it has nothing to gain by that.
fn join(
    space: &mut Keyspace<'_>,
    id: &[u8],
    seat: &[u8],
    command: &[&[u8]],
    reply: &mut Reply,
) -> Outcome {
    let (name, call) = (name_of(id), call_of(command));
    let is_long = id.len() > ID_MAX || seat.len() + call.len() > COMMAND_MAX;
    if is_long || command.is_empty() || space.record(&name).is_some() {
        return Err(SYNTAX);
    }
    match guests::take_seat(space, &name, seat, command)? {
        Some(line) => {
            let (lines, seat) = (vec![line], seat.to_vec());
            let guest = Waiter { deadline: u64::MAX, lines, seat, call, ..Waiter::default() };
            wait(space, &name, guest, reply);
        }
        None => reply.null_array(),
    }
    Ok(())
}

fn renew(space: &mut Keyspace<'_>, name: &[u8], waiter: Waiter, reply: &mut Reply) -> Outcome {
    let attempt = if space.now_ms() < waiter.deadline { Attempt::Again } else { Attempt::Last };
    if retry(space, &waiter, attempt, reply)? {
        forget(space, name, &waiter);
    } else {
        wait(space, name, waiter, reply);
    }
    Ok(())
}

/// Gives the waiter a lease and a place in its lines, and says when to renew it.
fn wait(space: &mut Keyspace<'_>, name: &[u8], mut waiter: Waiter, reply: &mut Reply) {
    stand(space, name, &mut waiter);
    let now = space.now_ms();
    let next = next_renewal(now).min(waiter.deadline);
    // The deadline is in the time of the first key's slot, which may be behind the time of this slot.
    let pause_ms =
        if is_planted(PlantedBug::HeldPopWaits) { next - now } else { next.saturating_sub(now) };
    let pause_ms = pause_ms.min(space.ready_in_ms.take().unwrap_or(u64::MAX));
    reply.encoded(&Notice { token: token_of(name), pause_ms }.encode());
}

/// Serves those who wait for the keys that a command has created, longest first. Serving may create more keys.
pub(super) fn serve(space: &mut Keyspace<'_>) {
    let (mut serial, before) = (0, space.tables().bytes());
    while let Some((kind, database, key)) = space.created.pop_front() {
        space.within(Slot::of_key(&key), Scope::of(database), |space| {
            serve_key(space, kind, &key, before, &mut serial);
        });
    }
}

/// Serves the waiters of one key while it has elements. `before`: the size of the tables when the call began to serve.
fn serve_key(space: &mut Keyspace<'_>, kind: Kind, key: &[u8], before: u64, serial: &mut u32) {
    let (line, mut rank) = (line_of(kind, space.scope.database, key), 0);
    let bytes_max = space.tables().nominal_bytes() + COPIES_MAX;
    while (kind != Kind::Stream || space.tables().nominal_bytes() < bytes_max)
        && (space.tables().bytes() <= before + GROWTH_MAX
            || !space.rules().bounds_serving_waiters())
        && space.collection(key, kind).is_ok_and(|elements| !elements.is_empty())
        && !reservations::is_taken(space, key)
        && let Some((slot, name, waiter)) = waiter_at(space, line, rank)
    {
        *serial += 1;
        let ready = DatabaseKey { database: space.scope.database, key };
        let source = returns::source_of(space, key, line, *serial);
        space.within(slot, Scope::default(), |space| {
            let has_ended = waiter
                .is_none_or(|waiter| maybe_serve(space, &name, Waiter { source, ..waiter }, ready));
            // The line of a slot that is locked as a whole cannot be changed, so its ended waiters keep their ranks.
            if has_ended && space.tables().serves(Slot::of_key(key)) {
                leave(space, &name, &[line]);
            } else {
                rank += 1;
            }
        });
    }
}

/// Tries to serve a waiter, and returns whether its wait has ended. `ready`: the key that has an element, with its database.
fn maybe_serve(
    space: &mut Keyspace<'_>,
    name: &[u8],
    waiter: Waiter,
    ready: DatabaseKey<'_>,
) -> bool {
    let mut reply = space.waiter_reply(Vec::new());
    let tried = match waiter.has_lease(space.tables(), space.slot) {
        false => Ok(false),
        true if waiter.is_guest() => {
            guests::serve_or_dismiss(space, name, waiter);
            return true;
        }
        true if watchers::is_watcher(&waiter) => {
            watchers::wake(space, name, waiter, ready);
            return false;
        }
        true if space.tables().is_slot_locked(space.slot) => Err(Failure::Locked),
        true => retry(space, &waiter, Attempt::Again, &mut reply),
    };
    if !matches!(tried, Ok(true)) {
        if matches!(tried, Err(Failure::Locked)) && space.rules().locks_keys() {
            reservations::reserve(space, name, YOUNGEST, ready, LockMode::Exclusive);
        }
        if tried.is_err() {
            // The waiter's renewal waits for the lock, and then tries again.
            let token = token_of(name);
            space.state_mut().served.push((token, Notice { token, pause_ms: 0 }.encode()));
        }
        return false;
    }
    if is_planted(PlantedBug::WaiterServedTwice) {
        _ = retry(space, &waiter, Attempt::Again, &mut Reply::default());
    }
    hand_reply(space, name, waiter, reply.into_bytes());
    true
}

/// Runs the waiter's command again. Returns whether it has replied.
fn retry(
    space: &mut Keyspace<'_>,
    waiter: &Waiter,
    attempt: Attempt,
    reply: &mut Reply,
) -> Result<bool, Failure> {
    space.positions.clone_from(&waiter.positions);
    let Some(command) = arguments_of(&waiter.call) else { return Ok(false) };
    Ok(run(space, &command, attempt, reply)?.is_none())
}

/// Writes the command's reply, or returns what it waits for. Fails if it cannot run just now: a step is then undone and
/// sent again, and a waiter that was to be served is told to renew.
fn run(
    space: &mut Keyspace<'_>,
    command: &[&[u8]],
    attempt: Attempt,
    reply: &mut Reply,
) -> Result<Option<Wait>, Failure> {
    space.attempt = attempt;
    let Err(failure) = space.call(command, reply) else { return Ok(None) };
    reply.truncate(0);
    match failure {
        Failure::WouldBlock(wait) => return Ok(Some(*wait)),
        Failure::Locked if is_planted(PlantedBug::HeldPopWaits) => {
            return Ok(Some(Wait::new(0, Kind::List, &[], 0)));
        }
        Failure::Locked | Failure::NoRoom(_) => return Err(failure),
        // The gateway goes on waiting across groups, and `$` must keep its meaning.
        Failure::Elsewhere if space.rules().hands_back_waits() => {
            reply.error(&signal::slot_elsewhere(&space.positions));
        }
        _ => reply.error(failure.text()),
    }
    Ok(None)
}
