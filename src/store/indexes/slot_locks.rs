//! Finds the slot locks of pipelines, which only entries of cluster version 4 make.
//!
//! A slot lock is one record for many slots. Its name lists them, so whatever adds or removes the record says all there is to know.
//! It counts until its expiry in log time, whether or not the record has been removed by then.

use std::cell::Cell;

use sunstar_base::locked_key::{LockedKey, locked_keys_of};
use sunstar_base::{Slot, SlotSet};

use crate::table::records::SLOT_LOCK;
use crate::table::{Name, Table};

/// Follows from the content of the tables, so it is in no snapshot.
#[derive(Default)]
pub(crate) struct SlotLockIndex {
    /// A few for each gateway.
    pub(crate) all: Vec<SlotLock>,
    /// The slot of the call that is running, if that call belongs to the pipeline that has locked it.
    pub(crate) entered: Cell<Option<Slot>>,
}

pub(crate) struct SlotLock {
    /// Whose record it is.
    pub(crate) keeper: Slot,
    pub(crate) nonce: u64,
    pub(crate) name: Vec<u8>,
    pub(crate) keys: Vec<LockedKey>,
    /// The slots of the keys.
    pub(crate) slots: SlotSet,
    /// In the keeper's time.
    pub(crate) expiry: u64,
}

impl SlotLockIndex {
    /// A record now has this expiry; `None`: it has gone.
    pub(crate) fn note(&mut self, keeper: Slot, name: Name<'_>, expiry: Option<u64>) {
        let Some(rest) = name.key.strip_prefix(&[SLOT_LOCK]).filter(|_| name.is_record) else {
            return;
        };
        self.all.retain(|lock| lock.keeper != keeper || lock.name != name.key);
        if let Some(expiry) = expiry
            && let Some((nonce, rest)) = rest.split_first_chunk()
            && let Some(keys) = locked_keys_of(rest)
        {
            let (name, slots) = (name.key.to_vec(), keys.iter().map(|it| it.slot()).collect());
            let nonce = u64::from_le_bytes(*nonce);
            self.all.push(SlotLock { keeper, nonce, name, keys, slots, expiry });
        }
    }

    pub(crate) fn clear(&mut self, keeper: Slot) {
        self.all.retain(|lock| lock.keeper != keeper);
    }

    /// The reverse of [`Self::clear`].
    pub(crate) fn put_back(&mut self, keeper: Slot, table: &Table) {
        if table.sums().marks > 0 {
            table.entries().for_each(|it| self.note(keeper, it.name(), Some(it.expiry())));
        }
    }

    #[inline]
    pub(crate) const fn has_any(&self) -> bool {
        !self.all.is_empty()
    }
}
