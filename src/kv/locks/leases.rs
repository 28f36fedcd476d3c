//! Locks that lapse if their owner dies: those of pipelines, and keys that are reserved for blocked clients.

use sunstar_base::Slot;
use sunstar_store::indexes::{Lock, LockKind};
use sunstar_store::slots::SlotTables;
use sunstar_store::table::Name;

use crate::planted::{PlantedBug, is_planted};

/// The length of a lease, in milliseconds of log time: longer than an election, and shorter than clients' timeouts.
pub(crate) const LEASE_MS: u64 = 2_000;

/// Stores the record of a lock, or renews it.
pub(crate) fn put(tables: &mut SlotTables, keeper: Slot, name: &[u8], value: &[u8], lease_ms: u64) {
    let expiry = tables.now_ms(keeper) + lease_ms;
    tables.live_cursor(keeper, Name::of_record(name)).put_until(value, expiry);
}

/// Whether a lock has less than half of its lease left, and so is renewed when it is used.
#[inline]
pub(crate) fn is_due(tables: &SlotTables, lock: &Lock) -> bool {
    tables.lease_left(lock) < LEASE_MS / 2
}

/// Renews each lock of a pipeline that is in force and [due](is_due).
pub(crate) fn renew_pipelines(tables: &mut SlotTables) {
    let due = tables.locks().filter(|it| it.kind == LockKind::Pipeline && is_due(tables, it));
    let due: Vec<_> = due.map(|it| (it.keeper, it.name.clone())).collect();
    for (keeper, name) in due {
        put(tables, keeper, &name, &[], LEASE_MS);
    }
}

pub(crate) fn remove(tables: &mut SlotTables, keeper: Slot, name: &[u8]) {
    tables.live_cursor(keeper, Name::of_record(name)).remove();
}

/// A lock of this kind and owner that has keys or its record in the slot.
#[inline]
pub(crate) fn owned(tables: &SlotTables, slot: Slot, kind: LockKind, owner: u64) -> Option<&Lock> {
    tables.locks_of(slot, kind, owner).next()
}

/// The locks that keep a slot from leaving: each is one record for many slots, and would stay behind.
pub(crate) fn binding(tables: &SlotTables, slot: Slot) -> impl Iterator<Item = &Lock> {
    tables.locks_on(slot).filter(|lock| {
        lock.kind == LockKind::Pipeline
            || lock.is_grouped() && !is_planted(PlantedBug::GroupedSlotLeaves)
    })
}
