//! Finding, counting and swapping the keys of numbered databases.

use sunstar_base::Slot;
use sunstar_base::limits::DATABASES;

use super::tables::SlotTables;
use crate::indexes::{ORDER, Order, Size};
use crate::table::{Entry, Located, Name};

impl SlotTables {
    /// The numbers under which the slot stores its databases.
    pub fn order(&self, slot: Slot) -> Order {
        self.table(slot).filter(|_| self.databases.orders > 0).map_or(Order::PLAIN, Order::of)
    }

    /// Where the key is stored that a client knows by this name.
    #[inline]
    pub(super) fn locate<'a>(&self, at: Located, name: Name<'a>) -> (Located, Name<'a>) {
        if self.databases.orders == 0 || name.is_record {
            return (at, name);
        }
        let name = self.stored_name(at.slot, name);
        (Located { hash: name.hash(), ..at }, name)
    }

    /// The name under which the key is stored that a client knows by `name`.
    #[inline(never)]
    pub fn stored_name<'a>(&self, slot: Slot, name: Name<'a>) -> Name<'a> {
        Name { database: self.order(slot).stored(name.database), ..name }
    }

    /// What a key holds in each database that has it, be it due.
    pub fn in_databases<'a>(
        &'a self,
        slot: Slot,
        key: &[u8],
    ) -> impl Iterator<Item = (u8, &'a Entry)> {
        let is_plain = self.databases.orders == 0 && !self.databases.sizes.contains_key(&slot);
        (0..if is_plain { 1 } else { DATABASES }).filter_map(move |database| {
            let name = Name { database, ..Name::of_key(key) };
            Some((database, self.stored_at(Located { slot, hash: name.hash() }, name)?))
        })
    }

    /// Keys of a database in a slot, including those that are due.
    pub fn keys_in(&self, slot: Slot, database: u8) -> u64 {
        let Some(table) = self.table(slot) else { return 0 };
        let sizes = self.databases.sizes.get(&slot).map_or(&[][..], |sizes| sizes);
        match usize::from(self.order(slot).stored(database)) {
            0 => table.len() as u64 - u64::from(table.sums().records) - sum(sizes).0,
            stored => sizes.get(stored).map_or(0, |size| size.0),
        }
    }

    /// Adds the sizes of databases 1 and up to `totals`. Takes time for each slot, once such databases are used.
    pub fn add_database_sizes(&self, totals: &mut [Size; DATABASES as usize]) {
        if self.databases.sizes.is_empty() && self.databases.orders == 0 {
            return;
        }
        for (slot, table) in Slot::all().filter_map(|slot| Some((slot, self.table(slot)?))) {
            let mut sizes = self.databases.sizes.get(&slot).copied().unwrap_or_default();
            let (order, others, records) =
                (self.order(slot), sum(&sizes), u64::from(table.sums().records));
            let expiring = self.expiries.count_in(slot).saturating_sub(others.1);
            sizes[0] = (table.len() as u64 - records - others.0, expiring);
            for (total, stored) in totals.iter_mut().zip(order.0).skip(1) {
                *total = sum(&[*total, sizes[usize::from(stored)]]);
            }
        }
    }

    /// Exchanges the keys of two databases in a slot.
    pub fn swap_databases(&mut self, slot: Slot, one: u8, other: u8) {
        if one == other || self.keys_in(slot, one) + self.keys_in(slot, other) == 0 {
            return;
        }
        self.note_upheaval();
        let mut order = self.order(slot);
        order.0.swap(one.into(), other.into());
        let mut record = self.raw_cursor(slot, ORDER);
        if order == Order::PLAIN {
            record.remove();
        } else {
            record.put(&order.0);
        }
        if let Some(changes) = &mut self.changes {
            changes.add_any();
        }
    }
}

fn sum(sizes: &[Size]) -> Size {
    sizes.iter().fold((0, 0), |sum, size| (sum.0 + size.0, sum.1 + size.1))
}
