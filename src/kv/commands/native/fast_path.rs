//! A fast path for common `SET` and `EXPIRE` calls, which run like native operations, also in a locked pipeline.
//!
//! A general call needs a keyspace, a journal and a reply buffer, since it may be rolled back. These commands cannot
//! fail once their arguments are parsed. Unusual cases and errors fall back to the handler. Both paths have the same
//! effect and reply, so replicas may choose differently.

use sunstar_base::limits::VALUE_MAX;
use sunstar_base::{Slot, decimal};
use sunstar_store::indexes::{KeyLock, LockKind, LockMode};
use sunstar_store::slots::SlotTables;
use sunstar_store::table::{Location, Name};
use sunstar_txn::envelope::split_locked_call;

use crate::api::reply_bytes::ReplyBytes;
use crate::calls::arguments::arg_eq;
use crate::calls::inline_args::Arguments;
use crate::calls::work;
use crate::locks::conflicts::LockRequester;
use crate::locks::leases;

/// The worst-case instruction cost of a fast-path `SET` or `EXPIRE`, including overwriting a `VALUE_MAX` value.
pub(crate) const FAST_PATH_WORK_MAX: u64 = VALUE_MAX as u64;

/// A parsed fast-path command: `SET` (with optional `EX`, `PX` or `NX`), `SETEX`, `PSETEX`, `EXPIRE` or `PEXPIRE`.
struct FastPathWrite<'a> {
    key: &'a [u8],
    /// The new value, or `None` if only the TTL changes.
    value: Option<&'a [u8]>,
    /// The TTL in milliseconds, above 0, or `None` for no expiry.
    ttl_ms: Option<i64>,
    only_if_absent: bool,
}

/// Runs a call on the fast path and returns its reply. Returns `None`, with no side effects, if it does not qualify.
///
/// The caller must ensure free memory for twice the call's size, and a work budget of [`FAST_PATH_WORK_MAX`].
#[inline]
pub(crate) fn try_execute(tables: &mut SlotTables, slot: Slot, call: &[u8]) -> Option<ReplyBytes> {
    let (nonce, call) =
        split_locked_call(call).map_or((None, call), |(nonce, rest)| (Some(nonce), rest));
    // The first two letters of the name rule out most other calls.
    let may_match =
        matches!(call.get(4..6)?, b"SE" | b"EX" | b"PS" | b"PE") && call.len() <= VALUE_MAX;
    let is_plain = || tables.serves_slot(slot) && !tables.event_recorder().records_key_events();
    if may_match && is_plain() { execute(tables, slot, nonce, call) } else { None }
}

/// Returns whether a key is unlocked, or locked by the caller's own pipeline (`nonce`) with enough lease left.
#[inline(never)]
fn locks_allow_write(tables: &SlotTables, at: Location, nonce: Option<u64>) -> bool {
    let is_entered = nonce.is_none_or(|nonce| {
        leases::find_by_owner(tables, at.slot, LockKind::Pipeline, nonce)
            .is_some_and(|it| !leases::needs_renewal(tables, it))
    });
    let requester = LockRequester { owner_id: nonce, priority: None };
    let is_free =
        requester.conflicting_lock(tables, KeyLock::of_key(at, LockMode::Exclusive)).is_none();
    is_entered && is_free
}

#[inline(never)]
fn execute(
    tables: &mut SlotTables,
    slot: Slot,
    nonce: Option<u64>,
    call: &[u8],
) -> Option<ReplyBytes> {
    let mut arguments = Arguments::new();
    let args = arguments.parse(call)?;
    let FastPathWrite { key, value, ttl_ms, only_if_absent } = FastPathWrite::parse(args)?;
    let (at, name) = (Location::of_key(key), Name::of_user_key(key));
    if at.slot != slot || key.len() > tables.log_context().key_len_max() {
        return None;
    }
    if (nonce.is_some() || tables.has_locks()) && !locks_allow_write(tables, at, nonce) {
        return None;
    }
    let expiry = match ttl_ms {
        Some(ttl) => ttl.checked_add(tables.now_ms(slot).cast_signed())?.cast_unsigned(),
        None => 0,
    };
    let current = tables.live_entry_hashed(at, name);
    // Leave overwriting a collection to the slow path: it may be a stream whose blocked readers must be woken.
    if value.is_some() && current.is_some_and(|current| current.kind().is_some()) {
        return None;
    }
    let exists = current.is_some();
    let work_limits = work::command_work_limits(tables.log_context().rules);
    work::start_meter(FAST_PATH_WORK_MAX, work_limits);
    work::charge_command(args);
    tables.touch(at, name);
    let reply: &[u8] = match value {
        Some(_) if only_if_absent && exists => b"_\r\n",
        Some(value) => {
            tables.cursor_at(at, name).put_with_expiry(value, expiry);
            b"+OK\r\n"
        }
        None if exists => {
            tables.cursor_at(at, name).set_expiry(expiry);
            b":1\r\n"
        }
        None => b":0\r\n",
    };
    tables.reclaim_after_command();
    Some(reply.into())
}

impl<'a> FastPathWrite<'a> {
    #[inline]
    fn parse(args: &[&'a [u8]]) -> Option<Self> {
        let (key, value, ttl, only_if_absent) = match *args {
            [b"SET", key, value, ref options @ ..] => match *options {
                [] => (key, Some(value), None, false),
                [word] if arg_eq(word, "NX") => (key, Some(value), None, true),
                [unit, number] => (key, Some(value), Some((millis_per_unit(unit)?, number)), false),
                [word, unit, number] | [unit, number, word] if arg_eq(word, "NX") => {
                    (key, Some(value), Some((millis_per_unit(unit)?, number)), true)
                }
                _ => return None,
            },
            [b"SETEX", key, number, value] => (key, Some(value), Some((1_000, number)), false),
            [b"PSETEX", key, number, value] => (key, Some(value), Some((1, number)), false),
            [b"EXPIRE", key, number] => (key, None, Some((1_000, number)), false),
            [b"PEXPIRE", key, number] => (key, None, Some((1, number)), false),
            _ => return None,
        };
        let ttl_ms = match ttl {
            Some((unit, number)) => {
                Some(decimal::read(number).filter(|&number| number > 0)?.checked_mul(unit)?)
            }
            None => None,
        };
        Some(Self { key, value, ttl_ms, only_if_absent })
    }
}

/// Returns the milliseconds per unit of the option `EX` or `PX`.
#[inline]
const fn millis_per_unit(option: &[u8]) -> Option<i64> {
    match option {
        [b'E' | b'e', b'X' | b'x'] => Some(1_000),
        [b'P' | b'p', b'X' | b'x'] => Some(1),
        _ => None,
    }
}
