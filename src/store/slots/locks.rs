//! The locks that are in force, and what `kv/locks` needs to know of their keys.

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

    /// Whether anybody may wait for a lock.
    #[inline]
    pub const fn has_queue(&self) -> bool {
        self.locks.count(LockKind::QueuedCommand) | self.locks.count(LockKind::QueuedLock) != 0
    }

    /// The locks that have keys in the slot, or their record.
    #[inline]
    pub fn locks_on(&self, slot: Slot) -> impl Iterator<Item = &Lock> {
        self.locks_against(slot, LockMode::Exclusive)
    }

    /// Those of them that may conflict with a lock of this mode.
    #[inline]
    pub fn locks_against(&self, slot: Slot, mode: LockMode) -> impl Iterator<Item = &Lock> {
        self.locks.on(slot, mode).filter(|lock| self.is_in_force(lock.keeper, lock.expiry))
    }

    /// Those of them that have this kind and owner.
    pub fn locks_of(&self, slot: Slot, kind: LockKind, owner: u64) -> impl Iterator<Item = &Lock> {
        self.locks
            .owned(slot, kind, owner)
            .filter(|lock| self.is_in_force(lock.keeper, lock.expiry))
    }

    /// All locks of the slots that are served.
    pub fn locks(&self) -> impl Iterator<Item = &Lock> {
        self.locks.all().filter(|lock| self.is_in_force(lock.keeper, lock.expiry))
    }

    /// The places in the queue, also of slots that are leaving.
    pub fn queue(&self) -> impl Iterator<Item = &Lock> {
        self.locks.all().filter(|lock| !lock.kind.is_granted())
    }

    /// Whether a lock or a slot may have gone since this was last asked.
    pub fn take_lock_changes(&mut self) -> bool {
        std::mem::take(&mut self.locks.has_changed)
    }

    /// The record of a lock.
    pub fn record_of(&self, lock: &Lock) -> Option<&Entry> {
        self.live(lock.keeper, Name::of_record(&lock.name))
    }

    /// The milliseconds that are left of a lock's lease.
    #[inline]
    pub fn lease_left(&self, lock: &Lock) -> u64 {
        lock.expiry.saturating_sub(self.now_ms(lock.keeper))
    }
}
