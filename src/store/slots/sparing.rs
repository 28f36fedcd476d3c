//! Tells eviction which keys commands are using (`spared`). Nothing happens unless the cluster evicts.

use sunstar_base::Slot;

use super::moment::Moment;
use super::tables::SlotTables;
use crate::table::{Entry, cost_of};

impl SlotTables {
    /// The current call has found this entry. That is no use of it, as far as the policy goes.
    #[inline]
    pub fn note_lookup(&self, slot: Slot, entry: &Entry) {
        if let Some(uses) = &self.uses
            && self.journal.is_open()
        {
            uses.borrow_mut().spared.note_use(slot, entry.hash());
        }
    }

    /// Spares the keys of a call that was just undone for want of room, and is going to be sent again.
    pub fn spare_used_keys(&self) {
        if let Some(uses) = &self.uses {
            uses.borrow_mut().spared.add_used(self.read_time_ms());
        }
    }

    /// A call in `slot` is arriving in pieces. The keys of other slots go first, but not all keys of a slot can be spared.
    pub fn note_arriving_call(&self, slot: Slot) {
        if let Some(uses) = &self.uses {
            uses.borrow_mut().spared.note_arriving_call(slot, self.read_time_ms());
        }
    }

    /// Spares a key that a call across groups reads before it has locked it.
    pub fn spare_key(&self, slot: Slot, key: &[u8]) {
        let Some(uses) = &self.uses else { return };
        for (_, entry) in self.in_databases(slot, key) {
            uses.borrow_mut().spared.add(slot, entry.hash(), self.read_time_ms());
        }
    }

    /// Spares the keys of the entry that has just ended, unless another has lately added more data.
    #[inline]
    pub fn spare_written_keys(&self) {
        if let Some(uses) = &self.uses {
            let Moment { version, now_ms, .. } = self.moment;
            uses.borrow_mut().spared.note_entry(version, self.all_data().bytes, now_ms);
        }
    }

    /// Bytes of the evictable keys that are spared one by one at the log time `now_ms`.
    pub fn spared_bytes(&self, now_ms: u64) -> u64 {
        let Some(uses) = &self.uses else { return 0 };
        let mut uses = uses.borrow_mut();
        let is_volatile = uses.rule.policy.is_volatile;
        uses.spared.bytes(now_ms, |slot, hash| {
            let entry = self.table(slot).filter(|_| self.owns(slot))?.with_hash(hash)?;
            (!is_volatile || entry.expiry() != 0).then(|| cost_of(entry).actual)
        })
    }
}
