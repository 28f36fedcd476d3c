//! Tells eviction which keys commands are using (`spared`). Nothing happens unless the cluster evicts.

use sunstar_base::Slot;

use super::moment::Moment;
use super::tables::SlotTables;
use crate::table::cost_of;

/// A smaller key reaches its gateway at once, and is locked a round later. Sparing all of those would take too much time.
const LARGE_BYTES: u64 = 64 << 10;

impl SlotTables {
    /// Spares the keys of a call that was just undone for want of room, and is going to be sent again.
    pub fn spare_used_keys(&self) {
        let Some(uses) = &self.uses else { return };
        let (spared, now_ms) = (&mut uses.borrow_mut().spared, self.read_time_ms());
        for (slot, hash) in spared.take_used() {
            if let Some(entry) = self.table(slot).and_then(|table| table.with_hash(hash)) {
                spared.add(slot, entry, now_ms);
            }
        }
    }

    /// A call in `slot` is arriving in pieces. The keys of other slots go first, but not all keys of a slot can be spared.
    pub fn note_arriving_call(&self, slot: Slot) {
        if let Some(uses) = &self.uses {
            uses.borrow_mut().spared.note_arriving_call(slot, self.read_time_ms());
        }
    }

    /// Spares a key that a call across groups reads before it has locked it, if that takes a while.
    pub fn spare_large_key(&self, slot: Slot, key: &[u8]) {
        let Some(uses) = &self.uses else { return };
        for (_, entry) in self.in_databases(slot, key).filter(|it| cost_of(it.1) >= LARGE_BYTES) {
            uses.borrow_mut().spared.add(slot, entry, self.read_time_ms());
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

    /// Bytes of the evictable keys that are spared by name at the log time `now_ms`.
    pub fn spared_bytes(&self, now_ms: u64) -> u64 {
        let Some(uses) = &self.uses else { return 0 };
        let mut uses = uses.borrow_mut();
        let is_volatile = uses.rule.policy.is_volatile;
        let names = uses.spared.names(now_ms).filter(|&(slot, _)| self.owns(slot));
        let entries = names.filter_map(|(slot, name)| self.table(slot)?.named(name));
        entries.filter(|entry| !is_volatile || entry.expiry() != 0).map(cost_of).sum()
    }
}
