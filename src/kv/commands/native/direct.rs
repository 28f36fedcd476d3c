//! The calls that caches, sessions, locks and rate limits send, run as directly as a native operation, also in a locked batch.
//!
//! A call needs a keyspace, a journal and a reply of its own, since it may do anything and be undone. These cannot fail once
//! their arguments are read. Whatever is unusual about one, an error included, is left to its handler. Both ways have the same
//! effect and reply, so replicas may take different ones.

use sunstar_base::limits::VALUE_MAX;
use sunstar_base::{Slot, decimal};
use sunstar_store::indexes::{KeyLock, LockKind, LockMode};
use sunstar_store::slots::SlotTables;
use sunstar_store::table::{Located, Name};
use sunstar_txn::envelope::split_within;

use crate::api::reply_bytes::ReplyBytes;
use crate::calls::arguments::is;
use crate::calls::words::Arguments;
use crate::calls::work;
use crate::locks::conflicts::Locker;
use crate::locks::leases;
use crate::planted::{PlantedBug, is_planted};

/// More instructions than such a call takes, even if it replaces the longest value that an entry holds in its own bytes.
pub(crate) const WORK_MAX: u64 = VALUE_MAX as u64;

/// `SET`, alone or with `EX`, `PX` or `NX`, `SETEX`, `PSETEX`, `EXPIRE` or `PEXPIRE`.
struct Write<'a> {
    key: &'a [u8],
    /// The new value, or `None` if only the lifetime changes.
    value: Option<&'a [u8]>,
    /// The lifetime, above 0, or `None` for no expiry.
    lifetime_ms: Option<i64>,
    only_new: bool,
}

/// Runs such a call of `slot`, and returns its reply. `None` leaves it to its handler, and nothing has happened.
///
/// The caller has made sure of room for twice the call's bytes, and that it may take [`WORK_MAX`].
#[inline]
pub(crate) fn maybe_execute(
    tables: &mut SlotTables,
    slot: Slot,
    call: &[u8],
) -> Option<ReplyBytes> {
    let (nonce, call) =
        split_within(call).map_or((None, call), |(nonce, rest)| (Some(nonce), rest));
    // The first two letters of the name rule out most other calls.
    let may_be =
        matches!(call.get(4..6)?, b"SE" | b"EX" | b"PS" | b"PE") && call.len() <= VALUE_MAX;
    let is_plain = || tables.serves(slot) && !tables.recorder().wants_keys();
    if may_be && is_plain() { execute(tables, slot, nonce, call) } else { None }
}

/// Whether a key may be written without more ado: it is free, or in the pipeline's lock with this nonce, which needs no renewal.
#[inline(never)]
fn may_write(tables: &SlotTables, at: Located, nonce: Option<u64>) -> bool {
    let is_entered = nonce.is_none_or(|nonce| {
        leases::owned(tables, at.slot, LockKind::Pipeline, nonce)
            .is_some_and(|it| !leases::is_due(tables, it))
    });
    let locker = Locker { owner: nonce, seniority: None };
    let is_free = locker.blocker(tables, KeyLock::of_key(at, LockMode::Exclusive)).is_none();
    is_entered && (is_free || is_planted(PlantedBug::DirectWritePassesLock))
}

#[inline(never)]
fn execute(
    tables: &mut SlotTables,
    slot: Slot,
    nonce: Option<u64>,
    call: &[u8],
) -> Option<ReplyBytes> {
    let mut arguments = Arguments::new();
    let args = arguments.read(call)?;
    let Write { key, value, lifetime_ms, only_new } = Write::read(args)?;
    let (at, name) = (Located::of_key(key), Name::of_key(key));
    if at.slot != slot || key.len() > tables.moment().key_max() {
        return None;
    }
    if (nonce.is_some() || tables.has_locks()) && !may_write(tables, at, nonce) {
        return None;
    }
    let expiry = match lifetime_ms {
        Some(lifetime) => lifetime.checked_add(tables.now_ms(slot).cast_signed())?.cast_unsigned(),
        None => 0,
    };
    let held = tables.live_at(at, name);
    // Clients may be waiting for a stream.
    if value.is_some() && held.is_some_and(|held| held.kind().is_some()) {
        return None;
    }
    let is_there = held.is_some();
    work::begin(WORK_MAX, work::terms_of(tables.moment().rules));
    work::charge_command(args);
    tables.touch(at, name);
    let reply: &[u8] = match value {
        Some(_) if only_new && is_there => b"_\r\n",
        Some(value) => {
            tables.cursor_at(at, name).put_until(value, expiry);
            b"+OK\r\n"
        }
        None if is_there => {
            tables.cursor_at(at, name).set_expiry(expiry);
            b":1\r\n"
        }
        None => b":0\r\n",
    };
    tables.reclaim_in_step();
    Some(reply.into())
}

impl<'a> Write<'a> {
    #[inline]
    fn read(args: &[&'a [u8]]) -> Option<Self> {
        let (key, value, lifetime, only_new) = match *args {
            [b"SET", key, value, ref options @ ..] => match *options {
                [] => (key, Some(value), None, false),
                [word] if is(word, "NX") => (key, Some(value), None, true),
                [unit, number] => (key, Some(value), Some((unit_of(unit)?, number)), false),
                [word, unit, number] | [unit, number, word] if is(word, "NX") => {
                    (key, Some(value), Some((unit_of(unit)?, number)), true)
                }
                _ => return None,
            },
            [b"SETEX", key, number, value] => (key, Some(value), Some((1_000, number)), false),
            [b"PSETEX", key, number, value] => (key, Some(value), Some((1, number)), false),
            [b"EXPIRE", key, number] => (key, None, Some((1_000, number)), false),
            [b"PEXPIRE", key, number] => (key, None, Some((1, number)), false),
            _ => return None,
        };
        let lifetime_ms = match lifetime {
            Some((unit, number)) => {
                Some(decimal::read(number).filter(|&number| number > 0)?.checked_mul(unit)?)
            }
            None => None,
        };
        Some(Self { key, value, lifetime_ms, only_new })
    }
}

/// The milliseconds that an option of `SET` counts in.
#[inline]
const fn unit_of(option: &[u8]) -> Option<i64> {
    match option {
        [b'E' | b'e', b'X' | b'x'] => Some(1_000),
        [b'P' | b'p', b'X' | b'x'] => Some(1),
        _ => None,
    }
}
