//! Checks which slots a pipeline has locked under cluster version 4, and which command may use them anyway.

use sunstar_base::Slot;
use sunstar_base::locked_key::LockedKey;

use super::tables::SlotTables;
use crate::indexes::SlotLock;
use crate::table::Name;

impl SlotTables {
    /// Returns whether a client's pipeline currently holds a lock that covers `slot`.
    pub fn has_slot_lock(&self, slot: Slot) -> bool {
        self.has_active_slot_lock(|it| it.slots.contains(slot))
    }

    /// Returns whether `key` may be covered by an unexpired lock that a client pipeline holds on its slot.
    pub fn is_key_in_slot_lock(&self, key: LockedKey) -> bool {
        self.has_active_slot_lock(|it| it.slots.contains(key.slot()) && key.meets(&it.keys))
    }

    /// Stops the running command from bypassing its pipeline's lock on a slot, if another pipeline has locked it too.
    #[inline]
    pub fn revoke_access_if_locked_twice(&self) {
        if let Some(slot) = self.slot_locked_by_caller() {
            let covering = self.slot_locks.locks.iter().filter(|it| it.slots.contains(slot));
            if covering.filter(|it| self.is_slot_lock_active(it)).nth(1).is_some() {
                self.revoke_slot_access();
            }
        }
    }

    /// Returns whether a pipeline currently locks `slot`, or keeps the record of its lock on other slots there.
    pub fn is_locked_or_stores_lock(&self, slot: Slot) -> bool {
        self.has_slot_lock(slot) || self.has_active_slot_lock(|it| it.stored_in_slot == slot)
    }

    /// Lets the running command access `slot` if the pipeline lock with ID `nonce` covers it. Returns whether it does.
    pub fn grant_access_if_lock_holder(&self, nonce: u64, slot: Slot) -> bool {
        let has_lock = self.has_active_slot_lock(|it| it.nonce == nonce && it.slots.contains(slot));
        self.slot_locks.slot_locked_by_caller.set(has_lock.then_some(slot));
        has_lock
    }

    /// Lets the running command access the locked `slot`, because the command's own pipeline holds the lock.
    #[inline]
    pub fn grant_slot_access(&self, slot: Slot) {
        self.slot_locks.slot_locked_by_caller.set(Some(slot));
    }

    /// Called when a command ends: withdraws its permission to use the slot that its pipeline has locked.
    #[inline]
    pub fn revoke_slot_access(&self) {
        self.slot_locks.slot_locked_by_caller.set(None);
    }

    /// Returns the locked slot that the running command may access because its own pipeline holds the lock.
    #[inline]
    pub const fn slot_locked_by_caller(&self) -> Option<Slot> {
        self.slot_locks.slot_locked_by_caller.get()
    }

    /// Returns the name of the internal record that stores the slot lock with ID `nonce`, if that is in `record_slot`.
    pub fn slot_lock_record_name(&self, nonce: u64, record_slot: Slot) -> Option<Vec<u8>> {
        let locks = &self.slot_locks.locks;
        let lock = locks.iter().find(|it| it.nonce == nonce && it.stored_in_slot == record_slot)?;
        Some(lock.name.clone())
    }

    /// Returns the nonces of the active slot locks.
    pub fn slot_lock_nonces(&self) -> impl Iterator<Item = u64> {
        self.slot_locks.locks.iter().filter(|it| self.is_slot_lock_active(it)).map(|it| it.nonce)
    }

    /// Renews the lease of the slot lock `nonce` on `slot` to `lease_ms`, if less than half of that remains.
    pub fn renew_slot_lock(&mut self, nonce: u64, slot: Slot, lease_ms: u64) {
        let is_short = |it: &&SlotLock| it.expiry < self.now_ms(it.stored_in_slot) + lease_ms / 2;
        let found =
            self.slot_locks.locks.iter().find(|it| it.nonce == nonce && it.slots.contains(slot));
        if let Some(lock) = found.filter(is_short) {
            let (record_slot, name) = (lock.stored_in_slot, lock.name.clone());
            let expiry = self.now_ms(record_slot) + lease_ms;
            self.live_key_cursor(record_slot, Name::of_internal_record(&name))
                .put_with_expiry(&[], expiry);
        }
    }

    fn has_active_slot_lock(&self, matches: impl Fn(&SlotLock) -> bool) -> bool {
        self.slot_locks.locks.iter().any(|lock| matches(lock) && self.is_slot_lock_active(lock))
    }

    fn is_slot_lock_active(&self, lock: &SlotLock) -> bool {
        self.is_lock_active(lock.stored_in_slot, lock.expiry)
    }
}
