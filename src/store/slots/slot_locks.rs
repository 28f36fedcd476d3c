//! Which slots and keys pipelines of cluster version 4 have locked, and which call may pass a slot lock.

use sunstar_base::Slot;
use sunstar_base::locked_key::LockedKey;

use super::tables::SlotTables;
use crate::indexes::SlotLock;
use crate::table::Name;

impl SlotTables {
    /// Whether a slot lock has the slot.
    pub fn has_slot_lock(&self, slot: Slot) -> bool {
        self.slot_locks.all.iter().any(|lock| lock.slots.contains(slot) && self.counts(lock))
    }

    /// Whether a slot lock may have this key.
    pub fn is_key_in_slot_lock(&self, key: LockedKey) -> bool {
        let has_it = |it: &SlotLock| it.slots.contains(key.slot()) && key.meets(&it.keys);
        self.slot_locks.all.iter().any(|lock| has_it(lock) && self.counts(lock))
    }

    /// Closes the slot to the rest of the running call, if a second slot lock has other keys of it.
    #[inline]
    pub fn leave_shared_slot(&self) {
        if let Some(slot) = self.entered_slot() {
            let mut slot_locks =
                self.slot_locks.all.iter().filter(|it| it.slots.contains(slot) && self.counts(it));
            if slot_locks.nth(1).is_some() {
                self.leave_slot();
            }
        }
    }

    /// Whether the slot is locked, or has the record of a slot lock.
    pub fn is_bound_by_slot_lock(&self, slot: Slot) -> bool {
        self.has_slot_lock(slot)
            || self.slot_locks.all.iter().any(|it| it.keeper == slot && self.counts(it))
    }

    /// Opens the slot to the running call, if this slot lock has it.
    pub fn enter_slot_lock(&self, nonce: u64, slot: Slot) -> bool {
        let is_own =
            |it: &SlotLock| it.nonce == nonce && it.slots.contains(slot) && self.counts(it);
        let has_it = self.slot_locks.all.iter().any(is_own);
        self.slot_locks.entered.set(has_it.then_some(slot));
        has_it
    }

    /// Opens the slot to the running call, which belongs to a pipeline that has locked its keys.
    #[inline]
    pub fn enter_slot(&self, slot: Slot) {
        self.slot_locks.entered.set(Some(slot));
    }

    /// The call has ended.
    #[inline]
    pub fn leave_slot(&self) {
        self.slot_locks.entered.set(None);
    }

    /// The slot that the running call has entered.
    #[inline]
    pub const fn entered_slot(&self) -> Option<Slot> {
        self.slot_locks.entered.get()
    }

    /// The name of this slot lock's record in the slot.
    pub fn name_of_slot_lock(&self, nonce: u64, keeper: Slot) -> Option<Vec<u8>> {
        let lock =
            self.slot_locks.all.iter().find(|it| it.nonce == nonce && it.keeper == keeper)?;
        Some(lock.name.clone())
    }

    /// The nonces of the slot locks that count.
    pub fn slot_lock_nonces(&self) -> impl Iterator<Item = u64> {
        self.slot_locks.all.iter().filter(|it| self.counts(it)).map(|it| it.nonce)
    }

    /// Gives the slot lock that has this slot a lease of so many milliseconds, if less than half of that is left.
    pub fn renew_slot_lock(&mut self, nonce: u64, slot: Slot, lease_ms: u64) {
        let is_short = |it: &&SlotLock| it.expiry < self.now_ms(it.keeper) + lease_ms / 2;
        let own =
            self.slot_locks.all.iter().find(|it| it.nonce == nonce && it.slots.contains(slot));
        if let Some(lock) = own.filter(is_short) {
            let (keeper, name) = (lock.keeper, lock.name.clone());
            let expiry = self.now_ms(keeper) + lease_ms;
            self.live_cursor(keeper, Name::of_record(&name)).put_until(&[], expiry);
        }
    }

    fn counts(&self, lock: &SlotLock) -> bool {
        self.is_in_force(lock.keeper, lock.expiry)
    }
}
