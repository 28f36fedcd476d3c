//! The sizes of slots and keys, for operators. A machine that is suspended reports none.

use sunstar_base::Slot;
use sunstar_store::table::{Name, entry_cost};

use super::Machine;

impl Machine {
    /// Returns each slot that the group owns, with the bytes of its keys and values.
    pub fn slot_bytes(&self) -> impl Iterator<Item = (Slot, u64)> {
        self.tables_unless_suspended().into_iter().flat_map(|tables| {
            let owned = tables.ownership().served_slots().iter();
            let rules = tables.log_context().rules;
            owned.map(move |slot| (slot, tables.slot_totals(slot).0.memory_bytes.bytes_for(rules)))
        })
    }

    /// Returns up to `count` keys of a slot, with their databases and sizes. Successive `round`s cover all keys.
    pub fn sample_keys(
        &self,
        slot: Slot,
        round: usize,
        count: usize,
    ) -> impl Iterator<Item = (u8, &[u8], u64)> {
        self.tables_unless_suspended().into_iter().flat_map(move |tables| {
            let rounds = tables.slot_totals(slot).1.div_ceil(count).max(1);
            let entries = tables.slot_entries(slot, round % rounds * count).take(count);
            let rules = tables.log_context().rules;
            let keys = entries.filter(|it| !it.is_internal_record());
            keys.map(move |it| (it.name().database, it.name().key, entry_cost(it).bytes_for(rules)))
        })
    }

    /// Returns the size of one key in bytes, or `None` if the key does not exist.
    pub fn key_bytes(&self, slot: Slot, database: u8, key: &[u8]) -> Option<u64> {
        let tables = self.tables_unless_suspended()?;
        let entry = tables.live_entry(slot, Name { database, ..Name::of_user_key(key) })?;
        Some(entry_cost(entry).bytes_for(tables.log_context().rules))
    }
}
