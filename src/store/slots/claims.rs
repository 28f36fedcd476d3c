//! Which slots and keys pipelines of cluster version 4 have claimed, and which call may pass a claim.

use sunstar_base::Slot;
use sunstar_base::locked_key::LockedKey;

use super::tables::SlotTables;
use crate::indexes::Claim;
use crate::table::Name;

impl SlotTables {
    /// Whether a claim has the slot.
    pub fn is_claimed(&self, slot: Slot) -> bool {
        self.claims.all.iter().any(|claim| claim.slots.contains(slot) && self.counts(claim))
    }

    /// Whether a claim may have a key of this stake.
    pub fn is_key_claimed(&self, stake: LockedKey) -> bool {
        let has_it = |it: &Claim| it.slots.contains(stake.slot()) && stake.meets(&it.stakes);
        self.claims.all.iter().any(|claim| has_it(claim) && self.counts(claim))
    }

    /// Closes the slot to the rest of the running call, if a second claim has other keys of it.
    #[inline]
    pub fn leave_shared_claim(&self) {
        if let Some(slot) = self.entered_slot() {
            let mut claims =
                self.claims.all.iter().filter(|it| it.slots.contains(slot) && self.counts(it));
            if claims.nth(1).is_some() {
                self.leave_claim();
            }
        }
    }

    /// Whether the slot is claimed, or has the record of a claim.
    pub fn is_bound_by_claim(&self, slot: Slot) -> bool {
        self.is_claimed(slot)
            || self.claims.all.iter().any(|it| it.keeper == slot && self.counts(it))
    }

    /// Opens the slot to the running call, if this claim has it.
    pub fn enter_claim(&self, nonce: u64, slot: Slot) -> bool {
        let is_own = |it: &Claim| it.nonce == nonce && it.slots.contains(slot) && self.counts(it);
        let has_it = self.claims.all.iter().any(is_own);
        self.claims.entered.set(has_it.then_some(slot));
        has_it
    }

    /// Opens the slot to the running call, which belongs to a pipeline that has locked its keys.
    #[inline]
    pub fn enter_slot(&self, slot: Slot) {
        self.claims.entered.set(Some(slot));
    }

    /// The call has ended.
    #[inline]
    pub fn leave_claim(&self) {
        self.claims.entered.set(None);
    }

    /// The slot that the running call has entered.
    #[inline]
    pub const fn entered_slot(&self) -> Option<Slot> {
        self.claims.entered.get()
    }

    /// The name of this claim's record in the slot.
    pub fn name_of_claim(&self, nonce: u64, keeper: Slot) -> Option<Vec<u8>> {
        let claim = self.claims.all.iter().find(|it| it.nonce == nonce && it.keeper == keeper)?;
        Some(claim.name.clone())
    }

    /// The nonces of the claims that count.
    pub fn claim_nonces(&self) -> impl Iterator<Item = u64> {
        self.claims.all.iter().filter(|it| self.counts(it)).map(|it| it.nonce)
    }

    /// Gives the claim that has this slot a lease of so many milliseconds, if less than half of that is left.
    pub fn renew_claim(&mut self, (nonce, slot): (u64, Slot), lease_ms: u64) {
        let is_short = |it: &&Claim| it.expiry < self.now_ms(it.keeper) + lease_ms / 2;
        let own = self.claims.all.iter().find(|it| it.nonce == nonce && it.slots.contains(slot));
        if let Some(claim) = own.filter(is_short) {
            let (keeper, name) = (claim.keeper, claim.name.clone());
            let expiry = self.now_ms(keeper) + lease_ms;
            self.live_cursor(keeper, Name::of_record(&name)).put_until(&[], expiry);
        }
    }

    fn counts(&self, claim: &Claim) -> bool {
        self.is_in_force(claim.keeper, claim.expiry)
    }
}
