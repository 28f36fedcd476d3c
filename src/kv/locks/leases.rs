//! Locks that expire if their owner dies: pipeline locks, and key reservations for blocked clients.

use sunstar_base::Slot;
use sunstar_store::indexes::{Lock, LockKind};
use sunstar_store::slots::SlotTables;
use sunstar_store::table::Name;

/// The lease of a lock, in milliseconds of log time: longer than an election, and shorter than clients' timeouts.
pub(crate) const LEASE_MS: u64 = 2_000;

/// The ranks of a reservation whose waiter only has to renew its wait. No transaction passes it, since it would have been
/// served by now. If it takes one element from a list's head or tail, pushes to the other end pass.
pub(crate) const RENEWING: u64 = 0;
pub(crate) const RENEWING_FOR_HEAD: u64 = 1;
pub(crate) const RENEWING_FOR_TAIL: u64 = 2;

/// Whether a reservation of `rank` only awaits its waiter's renewal.
pub(crate) fn awaits_renewal(tables: &SlotTables, rank: u64) -> bool {
    rank <= RENEWING_FOR_TAIL && tables.log_context().rules.reserves_for_waiters()
}

/// Stores the record of a lock, or renews it.
pub(crate) fn put(tables: &mut SlotTables, keeper: Slot, name: &[u8], value: &[u8], lease_ms: u64) {
    let expiry = tables.now_ms(keeper) + lease_ms;
    tables.live_key_cursor(keeper, Name::of_internal_record(name)).put_with_expiry(value, expiry);
}

/// Whether a lock has less than half of its lease left, and so is renewed when it is used.
#[inline]
pub(crate) fn needs_renewal(tables: &SlotTables, lock: &Lock) -> bool {
    tables.remaining_lease_ms(lock) < LEASE_MS / 2
}

/// Renews each active pipeline lock with less than half of its lease left.
pub(crate) fn renew_pipeline_locks(tables: &mut SlotTables) {
    let due =
        tables.locks().filter(|it| it.kind == LockKind::Pipeline && needs_renewal(tables, it));
    let due: Vec<_> = due.map(|it| (it.stored_in_slot, it.name.clone())).collect();
    for (record_slot, name) in due {
        put(tables, record_slot, &name, &[], LEASE_MS);
    }
}

pub(crate) fn remove_lock(tables: &mut SlotTables, record_slot: Slot, name: &[u8]) {
    tables.live_key_cursor(record_slot, Name::of_internal_record(name)).remove();
}

/// Returns a lock of the given kind and owner that covers keys of `slot` or is stored in `slot`.
#[inline]
pub(crate) fn find_by_owner(
    tables: &SlotTables,
    slot: Slot,
    kind: LockKind,
    owner: u64,
) -> Option<&Lock> {
    tables.locks_of(slot, kind, owner).next()
}

/// Returns the locks that prevent migrating `slot`. Each is stored once for many slots, so it cannot move along.
pub(crate) fn locks_blocking_migration(
    tables: &SlotTables,
    slot: Slot,
) -> impl Iterator<Item = &Lock> {
    tables.locks_on(slot).filter(|lock| lock.kind == LockKind::Pipeline || lock.spans_slots())
}
