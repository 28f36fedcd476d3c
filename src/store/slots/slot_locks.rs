//! Queries on the slot locks that pipelines take under cluster version 4, and on which call may bypass them.

use sunstar_base::Slot;
use sunstar_base::locked_key::LockedKey;

use super::tables::SlotTables;
use crate::indexes::SlotLock;
use crate::table::Name;

impl SlotTables {
    /// Returns whether an active pipeline slot lock covers `slot`.
    pub fn has_slot_lock(&self, slot: Slot) -> bool {
        self.slot_locks.locks.iter().any(|lock| lock.slots.contains(slot) && self.is_active(lock))
    }

    /// Returns whether `key` may be covered by an unexpired lock that a client pipeline holds on its slot.
    pub fn is_key_in_slot_lock(&self, key: LockedKey) -> bool {
        let covers_key = |it: &SlotLock| it.slots.contains(key.slot()) && key.meets(&it.keys);
        self.slot_locks.locks.iter().any(|lock| covers_key(lock) && self.is_active(lock))
    }

    /// Revokes the running call's access to its locked slot if a second slot lock also covers that slot.
    #[inline]
    pub fn revoke_access_if_shared(&self) {
        if let Some(slot) = self.accessible_locked_slot() {
            let covering = self.slot_locks.locks.iter().filter(|it| it.slots.contains(slot));
            if covering.filter(|it| self.is_active(it)).nth(1).is_some() {
                self.revoke_slot_access();
            }
        }
    }

    /// Returns whether an active pipeline slot lock covers `slot` or is stored in it.
    pub fn is_involved_in_slot_lock(&self, slot: Slot) -> bool {
        self.has_slot_lock(slot)
            || self.slot_locks.locks.iter().any(|it| it.record_slot == slot && self.is_active(it))
    }

    /// Lets the running command access `slot` if the pipeline lock with ID `nonce` covers it. Returns whether it does.
    pub fn grant_access_by_lock(&self, nonce: u64, slot: Slot) -> bool {
        let is_own =
            |it: &SlotLock| it.nonce == nonce && it.slots.contains(slot) && self.is_active(it);
        let has_lock = self.slot_locks.locks.iter().any(is_own);
        self.slot_locks.slot_locked_by_caller.set(has_lock.then_some(slot));
        has_lock
    }

    /// Lets the running command access the locked `slot`, because the command's own pipeline holds the lock.
    #[inline]
    pub fn grant_slot_access(&self, slot: Slot) {
        self.slot_locks.slot_locked_by_caller.set(Some(slot));
    }

    /// Revokes the running call's access to a locked slot, when the call ends.
    #[inline]
    pub fn revoke_slot_access(&self) {
        self.slot_locks.slot_locked_by_caller.set(None);
    }

    /// Returns the locked slot that the running command may access because its own pipeline holds the lock.
    #[inline]
    pub const fn accessible_locked_slot(&self) -> Option<Slot> {
        self.slot_locks.slot_locked_by_caller.get()
    }

    /// Returns the record name of the slot lock `nonce`, if it is stored in slot `home_slot`.
    pub fn name_of_slot_lock(&self, nonce: u64, home_slot: Slot) -> Option<Vec<u8>> {
        let locks = &self.slot_locks.locks;
        let lock = locks.iter().find(|it| it.nonce == nonce && it.record_slot == home_slot)?;
        Some(lock.name.clone())
    }

    /// Returns the nonces of the active slot locks.
    pub fn slot_lock_nonces(&self) -> impl Iterator<Item = u64> {
        self.slot_locks.locks.iter().filter(|it| self.is_active(it)).map(|it| it.nonce)
    }

    /// Renews the lease of the slot lock `nonce` on `slot` to `lease_ms`, if less than half of that remains.
    pub fn renew_slot_lock(&mut self, nonce: u64, slot: Slot, lease_ms: u64) {
        let is_short = |it: &&SlotLock| it.expiry < self.now_ms(it.record_slot) + lease_ms / 2;
        let found =
            self.slot_locks.locks.iter().find(|it| it.nonce == nonce && it.slots.contains(slot));
        if let Some(lock) = found.filter(is_short) {
            let (home_slot, name) = (lock.record_slot, lock.name.clone());
            let expiry = self.now_ms(home_slot) + lease_ms;
            self.live_cursor(home_slot, Name::of_record(&name)).put_with_expiry(&[], expiry);
        }
    }

    fn is_active(&self, lock: &SlotLock) -> bool {
        self.is_lock_active(lock.record_slot, lock.expiry)
    }
}
