//! Queries on the active key locks, for `kv/locks`.

use sunstar_base::Slot;

use super::tables::SlotTables;
use crate::indexes::{Lock, LockKind, LockMode};
use crate::table::{Entry, Name};

impl SlotTables {
    /// Whether any key may be locked.
    #[inline]
    pub const fn has_locks(&self) -> bool {
        self.locks.count(LockKind::Prepared)
            | self.locks.count(LockKind::Pipeline)
            | self.locks.count(LockKind::Reserved)
            != 0
    }

    /// Returns whether any request may be queued for a lock.
    #[inline]
    pub const fn has_waiters(&self) -> bool {
        self.locks.count(LockKind::QueuedCommand) | self.locks.count(LockKind::QueuedLock) != 0
    }

    /// Returns the active locks that cover a key in `slot`, or that are themselves stored in `slot`.
    #[inline]
    pub fn locks_on(&self, slot: Slot) -> impl Iterator<Item = &Lock> {
        self.conflicting_locks(slot, LockMode::Exclusive)
    }

    /// Returns the active locks on `slot` that may conflict with a lock in `mode`.
    #[inline]
    pub fn conflicting_locks(&self, slot: Slot, mode: LockMode) -> impl Iterator<Item = &Lock> {
        let locks = self.locks.locks_on(slot, mode);
        locks.filter(|lock| self.is_lock_active(lock.stored_in_slot, lock.expiry))
    }

    /// Returns the active locks on `slot` that have the given kind and owner.
    pub fn locks_of(&self, slot: Slot, kind: LockKind, owner: u64) -> impl Iterator<Item = &Lock> {
        let locks = self.locks.owned_by(slot, kind, owner);
        locks.filter(|lock| self.is_lock_active(lock.stored_in_slot, lock.expiry))
    }

    /// Returns all locks in the slots that this group serves.
    pub fn locks(&self) -> impl Iterator<Item = &Lock> {
        self.locks.all().filter(|lock| self.is_lock_active(lock.stored_in_slot, lock.expiry))
    }

    /// Returns, with repeats, the slots that locks name or are stored in. A lock on all slots names none.
    pub fn slots_with_locks(&self) -> impl Iterator<Item = Slot> {
        self.locks.all().flat_map(|lock| lock.other_slots().chain([lock.stored_in_slot]))
    }

    /// Returns all lock queue entries, including those of slots that are migrating away.
    pub fn lock_waiters(&self) -> impl Iterator<Item = &Lock> {
        self.locks.all().filter(|lock| !lock.kind.is_granted())
    }

    /// Returns whether a lock may have been released, or a slot handed over, since this method was last called.
    pub fn take_may_have_unblocked(&mut self) -> bool {
        std::mem::take(&mut self.locks.may_have_unblocked_waiters)
    }

    /// Takes the reservations that expiry has removed, with their records' values.
    #[inline]
    pub fn take_lapsed_reservations(&mut self) -> Vec<(Lock, Vec<u8>)> {
        std::mem::take(&mut self.locks.lapsed_reservations)
    }

    /// Returns the reservation that an expired record holds, and its value, if the cluster version passes it on.
    pub(super) fn reservation_in(&self, slot: Slot, entry: &Entry) -> Option<(Lock, Vec<u8>)> {
        let may_pass = entry.is_internal_record() && self.log_context.rules.reserves_for_waiters();
        let lock = may_pass.then(|| Lock::from_record_name(slot, entry.key(), 0))??;
        (lock.kind == LockKind::Reserved).then(|| (lock, entry.short_value().to_vec()))
    }

    /// Returns the internal record that stores `lock`.
    pub fn lock_record(&self, lock: &Lock) -> Option<&Entry> {
        self.live_entry(lock.stored_in_slot, Name::of_internal_record(&lock.name))
    }

    /// The milliseconds that are left of a lock's lease.
    #[inline]
    pub fn remaining_lease_ms(&self, lock: &Lock) -> u64 {
        lock.expiry.saturating_sub(self.now_ms(lock.stored_in_slot))
    }
}
