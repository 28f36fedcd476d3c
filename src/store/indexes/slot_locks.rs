//! An index of pipelines' slot locks, which only log entries of cluster version 4 create.
//!
//! A slot lock is one record whose name lists many slots, so the index only has to see records being added and removed.
//! The lock is valid until its expiry in log time, whether or not the record has been removed by then.

use std::cell::Cell;

use sunstar_base::locked_key::{LockedKey, locked_keys_of};
use sunstar_base::{Slot, SlotSet};

use crate::table::records::SLOT_LOCK_PREFIX;
use crate::table::{Name, Table};

/// An index of pipelines' slot locks. Derived from the tables, so not stored in snapshots.
#[derive(Default)]
pub(crate) struct SlotLockIndex {
    /// All slot locks. There are only a few per gateway.
    pub(crate) locks: Vec<SlotLock>,
    /// The locked slot that the running call may access, because the call's own pipeline holds the lock.
    pub(crate) slot_locked_by_caller: Cell<Option<Slot>>,
}

pub(crate) struct SlotLock {
    /// The hash slot that holds the internal key in which this lock is stored.
    pub(crate) stored_in_slot: Slot,
    pub(crate) nonce: u64,
    pub(crate) name: Vec<u8>,
    pub(crate) keys: Vec<LockedKey>,
    /// The slots that contain the locked keys.
    pub(crate) slots: SlotSet,
    /// The end of the lock's lease, on the clock of `stored_in_slot`.
    pub(crate) expiry: u64,
}

impl SlotLockIndex {
    /// Updates the index for a record that now has `expiry`, or that was removed if `expiry` is `None`.
    pub(crate) fn update(&mut self, stored_in_slot: Slot, name: Name<'_>, expiry: Option<u64>) {
        let Some(rest) = name.key.strip_prefix(&[SLOT_LOCK_PREFIX]).filter(|_| name.is_internal)
        else {
            return;
        };
        self.locks.retain(|lock| lock.stored_in_slot != stored_in_slot || lock.name != name.key);
        if let Some(expiry) = expiry
            && let Some((nonce, rest)) = rest.split_first_chunk()
            && let Some(keys) = locked_keys_of(rest)
        {
            let (name, slots) = (name.key.to_vec(), keys.iter().map(|it| it.slot()).collect());
            let nonce = u64::from_le_bytes(*nonce);
            self.locks.push(SlotLock { stored_in_slot, nonce, name, keys, slots, expiry });
        }
    }

    pub(crate) fn clear(&mut self, record_slot: Slot) {
        self.locks.retain(|lock| lock.stored_in_slot != record_slot);
    }

    /// Undoes [`Self::clear`].
    pub(crate) fn undo_clear(&mut self, record_slot: Slot, table: &Table) {
        if table.totals().transient_record_count > 0 {
            table.entries().for_each(|it| self.update(record_slot, it.name(), Some(it.expiry())));
        }
    }

    #[inline]
    pub(crate) const fn has_locks(&self) -> bool {
        !self.locks.is_empty()
    }
}
