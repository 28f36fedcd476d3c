//! Finds the claims of pipelines (`commands/cross/claiming`).
//!
//! A claim is one record for many slots. Its name lists them, so whatever adds or removes the record says all there is to know.
//! It counts until its expiry in log time, whether or not the record has been removed by then.

use std::cell::Cell;

use sunstar_base::cross::take_word;
use sunstar_base::stake::{Stake, bytes_of, stakes_of};
use sunstar_base::{Slot, SlotSet};

use super::SlotTables;
use crate::table::{Name, Table};

/// What the name of a claim begins with. Its nonce and its stakes follow.
pub(crate) const CLAIM: u8 = b'~';

/// Follows from the content of the tables, so it is in no snapshot.
#[derive(Default)]
pub(super) struct Claims {
    /// A few for each gateway.
    all: Vec<Claim>,
    /// The slot of the call that is running, if that call belongs to the slot's claim.
    entered: Cell<Option<Slot>>,
}

struct Claim {
    /// Whose record it is.
    keeper: Slot,
    nonce: u64,
    name: Vec<u8>,
    stakes: Vec<Stake>,
    /// Those of the stakes.
    slots: SlotSet,
    /// In the keeper's time.
    expiry: u64,
}

pub(crate) fn claim_name(nonce: u64, stakes: &[Stake]) -> Vec<u8> {
    [&[CLAIM][..], &nonce.to_le_bytes(), &bytes_of(stakes)].concat()
}

impl Claims {
    /// A record now has this expiry; `None`: it has gone.
    pub(super) fn note(&mut self, keeper: Slot, name: Name<'_>, expiry: Option<u64>) {
        let Some(mut rest) = name.key.strip_prefix(&[CLAIM]).filter(|_| name.is_record) else {
            return;
        };
        self.all.retain(|claim| claim.keeper != keeper || claim.name != name.key);
        if let Some(expiry) = expiry
            && let Some(nonce) = take_word(&mut rest)
            && let Some(stakes) = stakes_of(rest)
        {
            let (name, slots) = (name.key.to_vec(), stakes.iter().map(|it| it.slot()).collect());
            self.all.push(Claim { keeper, nonce, name, stakes, slots, expiry });
        }
    }

    pub(super) fn clear(&mut self, keeper: Slot) {
        self.all.retain(|claim| claim.keeper != keeper);
    }

    /// The reverse of [`Self::clear`].
    pub(super) fn put_back(&mut self, keeper: Slot, table: &Table) {
        if table.sums().marks > 0 {
            table.entries().for_each(|it| self.note(keeper, it.name(), Some(it.expiry())));
        }
    }

    #[inline]
    pub(super) const fn has_any(&self) -> bool {
        !self.all.is_empty()
    }
}

impl SlotTables {
    /// Whether a claim has the slot.
    pub(crate) fn is_claimed(&self, slot: Slot) -> bool {
        self.claims.all.iter().any(|claim| claim.slots.contains(slot) && self.counts(claim))
    }

    /// Whether a claim may have a key of this stake.
    pub(crate) fn is_staked(&self, stake: Stake) -> bool {
        let has_it = |it: &Claim| it.slots.contains(stake.slot()) && stake.meets(&it.stakes);
        self.claims.all.iter().any(|claim| has_it(claim) && self.counts(claim))
    }

    /// Closes the slot to the rest of the running call, if a second claim has other keys of it.
    #[inline]
    pub(crate) fn leave_shared_claim(&self) {
        if let Some(slot) = self.entered_slot() {
            let mut claims =
                self.claims.all.iter().filter(|it| it.slots.contains(slot) && self.counts(it));
            if claims.nth(1).is_some() {
                self.leave_claim();
            }
        }
    }

    /// Whether the slot is claimed, or has the record of a claim.
    pub(crate) fn is_bound_by_claim(&self, slot: Slot) -> bool {
        self.is_claimed(slot)
            || self.claims.all.iter().any(|it| it.keeper == slot && self.counts(it))
    }

    /// Opens the slot to the running call, if this claim has it.
    pub(crate) fn enter_claim(&self, nonce: u64, slot: Slot) -> bool {
        let is_own = |it: &Claim| it.nonce == nonce && it.slots.contains(slot) && self.counts(it);
        let has_it = self.claims.all.iter().any(is_own);
        self.claims.entered.set(has_it.then_some(slot));
        has_it
    }

    /// The call has ended.
    #[inline]
    pub(crate) fn leave_claim(&self) {
        self.claims.entered.set(None);
    }

    /// The slot that the running call has entered.
    pub(crate) const fn entered_slot(&self) -> Option<Slot> {
        self.claims.entered.get()
    }

    /// The name of this claim's record in the slot.
    pub(crate) fn name_of_claim(&self, nonce: u64, keeper: Slot) -> Option<Vec<u8>> {
        let claim = self.claims.all.iter().find(|it| it.nonce == nonce && it.keeper == keeper)?;
        Some(claim.name.clone())
    }

    /// The nonces of the claims that count.
    pub(crate) fn claim_nonces(&self) -> impl Iterator<Item = u64> {
        self.claims.all.iter().filter(|it| self.counts(it)).map(|it| it.nonce)
    }

    /// Gives the claim that has this slot a lease of so many milliseconds, if less than half of that is left.
    pub(crate) fn renew_claim(&mut self, (nonce, slot): (u64, Slot), lease_ms: u64) {
        let is_short = |it: &&Claim| it.expiry < self.now_ms(it.keeper) + lease_ms / 2;
        let own = self.claims.all.iter().find(|it| it.nonce == nonce && it.slots.contains(slot));
        if let Some(claim) = own.filter(is_short) {
            let (keeper, name) = (claim.keeper, claim.name.clone());
            let expiry = self.now_ms(keeper) + lease_ms;
            self.live_cursor(keeper, Name::of_record(&name)).put_until(&[], expiry);
        }
    }

    /// A copy of the record in a slot that is on its way here speaks of another group.
    fn counts(&self, claim: &Claim) -> bool {
        let due = self.offsets().log_time(claim.keeper, claim.expiry);
        let counts = self.moment.now_ms < due && self.owns(claim.keeper);
        // A read's own clock must not end it, because the log may still let its commands in. So the read waits for the log's
        // time, which on a full disk passes only for those who wait.
        if counts && due <= self.reading.now_ms.get() {
            self.reading.met.set(self.reading.met.get().max(due));
        }
        counts
    }
}
