//! Numbered databases. They share a slot's table, and each key has the number under which it is stored.
//!
//! `SWAPDB` touches no key. It leaves an [`Order`] as a record in the slot, through which clients' numbers are translated.

use std::collections::BTreeMap;

use sunstar_base::Slot;
use sunstar_base::limits::DATABASES;

use super::SlotTables;
use crate::ahead::Located;
use crate::table::{Name, Table};

/// The name of a slot's order. Without one, each database is stored under its own number.
pub(crate) const ORDER: Name<'static> = Name::of_record(b"=");

/// For each database, the number under which its keys are stored.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Order([u8; DATABASES as usize]);

/// Keys, and those of them that expire.
pub(crate) type Size = (u64, u64);

/// Those of one slot, by stored number.
pub(super) type Sizes = [Size; DATABASES as usize];

/// Follows from the content of the tables, so it is in no snapshot.
#[derive(Default)]
pub(super) struct Databases {
    /// By stored number. Number 0 is not counted, so that it costs nothing.
    sizes: BTreeMap<Slot, Sizes>,
    /// Slots that have an order.
    pub(super) orders: u64,
}

impl Order {
    const PLAIN: Self = Self([0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15]);

    pub(crate) fn of(table: &Table) -> Self {
        table.named(ORDER).and_then(|record| Self::decode(record.value())).unwrap_or(Self::PLAIN)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let seen = bytes.iter().fold(0, |seen, &it| seen | 1_u16.unbounded_shl(it.into()));
        bytes.try_into().ok().filter(|_| seen == u16::MAX).map(Self)
    }

    pub(crate) fn stored(self, database: u8) -> u8 {
        self.0[usize::from(database)]
    }
}

impl Databases {
    /// An entry had the first expiry and now has the second. `None`: it is not there.
    #[inline]
    pub(super) fn replace(&mut self, slot: Slot, name: Name<'_>, expiries: [Option<u64>; 2]) {
        if name.database == 0 && !name.is_record {
            return;
        }
        let [old, new] = expiries.map(|it| (u64::from(it.is_some()), u64::from(it > Some(0))));
        if name == ORDER {
            self.orders = self.orders + new.0 - old.0;
        } else if !name.is_record && old != new {
            let size = &mut self.sizes.entry(slot).or_default()[usize::from(name.database)];
            *size = (size.0 + new.0 - old.0, size.1 + new.1 - old.1);
        }
    }

    pub(super) fn clear(&mut self, slot: Slot, table: &Table) -> Option<Box<Sizes>> {
        self.orders -= u64::from(table.named(ORDER).is_some());
        self.sizes.remove(&slot).map(Box::new)
    }

    /// The reverse of [`Self::clear`].
    pub(super) fn put_back(&mut self, slot: Slot, table: &Table, sizes: Option<Box<Sizes>>) {
        self.orders += u64::from(table.named(ORDER).is_some());
        self.sizes.extend(sizes.map(|sizes| (slot, *sizes)));
    }
}

impl SlotTables {
    pub(crate) fn order(&self, slot: Slot) -> Order {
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

    #[inline(never)]
    pub(crate) fn stored_name<'a>(&self, slot: Slot, name: Name<'a>) -> Name<'a> {
        Name { database: self.order(slot).stored(name.database), ..name }
    }

    /// Keys of a database in a slot, including those that are due.
    pub(crate) fn keys_in(&self, slot: Slot, database: u8) -> u64 {
        let Some(table) = self.table(slot) else { return 0 };
        let sizes = self.databases.sizes.get(&slot).map_or(&[][..], |sizes| sizes);
        match usize::from(self.order(slot).stored(database)) {
            0 => table.len() as u64 - table.sums().records - sum(sizes).0,
            stored => sizes.get(stored).map_or(0, |size| size.0),
        }
    }

    /// Adds the sizes of databases 1 and up to `totals`. Takes time for each slot, once such databases are used.
    pub(crate) fn add_database_sizes(&self, totals: &mut [Size; DATABASES as usize]) {
        if self.databases.sizes.is_empty() && self.databases.orders == 0 {
            return;
        }
        for (slot, table) in Slot::all().filter_map(|slot| Some((slot, self.table(slot)?))) {
            let mut sizes = self.databases.sizes.get(&slot).copied().unwrap_or_default();
            let (order, others, records) = (self.order(slot), sum(&sizes), table.sums().records);
            // Nearly all records but the order expire.
            let expiring = (self.expiries.count_in(slot) + 1).saturating_sub(records + others.1);
            sizes[0] = (table.len() as u64 - records - others.0, expiring);
            for (total, stored) in totals.iter_mut().zip(order.0).skip(1) {
                *total = sum(&[*total, sizes[usize::from(stored)]]);
            }
        }
    }

    /// Exchanges the keys of two databases in a slot.
    pub(crate) fn swap_databases(&mut self, slot: Slot, one: u8, other: u8) {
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
