//! Which slots and keys pipelines have locked, and which call may pass a lock.

use sunstar_base::Slot;
use sunstar_base::locked_key::LockedKey;

use super::tables::SlotTables;
use crate::indexes::Lock;
use crate::table::Name;

impl SlotTables {
    /// Whether a lock has the slot.
    pub fn is_locked(&self, slot: Slot) -> bool {
        self.locks.all.iter().any(|lock| lock.slots.contains(slot) && self.counts(lock))
    }

    /// Whether a lock may have a key of this stake.
    pub fn is_key_locked(&self, stake: LockedKey) -> bool {
        let has_it = |it: &Lock| it.slots.contains(stake.slot()) && stake.meets(&it.stakes);
        self.locks.all.iter().any(|lock| has_it(lock) && self.counts(lock))
    }

    /// Closes the slot to the rest of the running call, if a second lock has other keys of it.
    #[inline]
    pub fn leave_shared_lock(&self) {
        if let Some(slot) = self.entered_slot() {
            let mut locks =
                self.locks.all.iter().filter(|it| it.slots.contains(slot) && self.counts(it));
            if locks.nth(1).is_some() {
                self.leave_lock();
            }
        }
    }

    /// Whether the slot is locked, or has the record of a lock.
    pub fn is_bound_by_lock(&self, slot: Slot) -> bool {
        self.is_locked(slot) || self.locks.all.iter().any(|it| it.keeper == slot && self.counts(it))
    }

    /// Opens the slot to the running call, if this lock has it.
    pub fn enter_lock(&self, nonce: u64, slot: Slot) -> bool {
        let is_own = |it: &Lock| it.nonce == nonce && it.slots.contains(slot) && self.counts(it);
        let has_it = self.locks.all.iter().any(is_own);
        self.locks.entered.set(has_it.then_some(slot));
        has_it
    }

    /// The call has ended.
    #[inline]
    pub fn leave_lock(&self) {
        self.locks.entered.set(None);
    }

    /// The slot that the running call has entered.
    #[inline]
    pub const fn entered_slot(&self) -> Option<Slot> {
        self.locks.entered.get()
    }

    /// The name of this lock's record in the slot.
    pub fn name_of_lock(&self, nonce: u64, keeper: Slot) -> Option<Vec<u8>> {
        let lock = self.locks.all.iter().find(|it| it.nonce == nonce && it.keeper == keeper)?;
        Some(lock.name.clone())
    }

    /// The nonces of the locks that count.
    pub fn lock_nonces(&self) -> impl Iterator<Item = u64> {
        self.locks.all.iter().filter(|it| self.counts(it)).map(|it| it.nonce)
    }

    /// Gives the lock that has this slot a lease of so many milliseconds, if less than half of that is left.
    pub fn renew_lock(&mut self, (nonce, slot): (u64, Slot), lease_ms: u64) {
        let is_short = |it: &&Lock| it.expiry < self.now_ms(it.keeper) + lease_ms / 2;
        let own = self.locks.all.iter().find(|it| it.nonce == nonce && it.slots.contains(slot));
        if let Some(lock) = own.filter(is_short) {
            let (keeper, name) = (lock.keeper, lock.name.clone());
            let expiry = self.now_ms(keeper) + lease_ms;
            self.live_cursor(keeper, Name::of_record(&name)).put_until(&[], expiry);
        }
    }

    /// A copy of the record in a slot that is on its way here speaks of another group.
    fn counts(&self, lock: &Lock) -> bool {
        let due = self.offsets().log_time(lock.keeper, lock.expiry);
        let counts = self.moment.now_ms < due && self.owns(lock.keeper);
        // A read's own clock must not end it, because the log may still let its commands in. So the read waits for the log's
        // time, which on a full disk passes only for those who wait.
        if counts && due <= self.reading.now_ms.get() {
            self.reading.met.set(self.reading.met.get().max(due));
        }
        counts
    }
}
