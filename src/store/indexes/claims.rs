//! Finds the claims of pipelines, which only entries of cluster version 4 make.
//!
//! A claim is one record for many slots. Its name lists them, so whatever adds or removes the record says all there is to know.
//! It counts until its expiry in log time, whether or not the record has been removed by then.

use std::cell::Cell;

use sunstar_base::locked_key::{LockedKey, locked_keys_of};
use sunstar_base::{Slot, SlotSet};

use crate::table::records::CLAIM;
use crate::table::{Name, Table};

/// Follows from the content of the tables, so it is in no snapshot.
#[derive(Default)]
pub(crate) struct ClaimIndex {
    /// A few for each gateway.
    pub(crate) all: Vec<Claim>,
    /// The slot of the call that is running, if that call belongs to the slot's claim.
    pub(crate) entered: Cell<Option<Slot>>,
}

pub(crate) struct Claim {
    /// Whose record it is.
    pub(crate) keeper: Slot,
    pub(crate) nonce: u64,
    pub(crate) name: Vec<u8>,
    pub(crate) stakes: Vec<LockedKey>,
    /// Those of the stakes.
    pub(crate) slots: SlotSet,
    /// In the keeper's time.
    pub(crate) expiry: u64,
}

impl ClaimIndex {
    /// A record now has this expiry; `None`: it has gone.
    pub(crate) fn note(&mut self, keeper: Slot, name: Name<'_>, expiry: Option<u64>) {
        let Some(rest) = name.key.strip_prefix(&[CLAIM]).filter(|_| name.is_record) else {
            return;
        };
        self.all.retain(|claim| claim.keeper != keeper || claim.name != name.key);
        if let Some(expiry) = expiry
            && let Some((nonce, rest)) = rest.split_first_chunk()
            && let Some(stakes) = locked_keys_of(rest)
        {
            let (name, slots) = (name.key.to_vec(), stakes.iter().map(|it| it.slot()).collect());
            let nonce = u64::from_le_bytes(*nonce);
            self.all.push(Claim { keeper, nonce, name, stakes, slots, expiry });
        }
    }

    pub(crate) fn clear(&mut self, keeper: Slot) {
        self.all.retain(|claim| claim.keeper != keeper);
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
