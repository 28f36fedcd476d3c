//! Numbered databases. They share a slot's table, and each key has the number under which it is stored.
//!
//! `SWAPDB` touches no key. It leaves an [`Order`] as a record in the slot, through which clients' numbers are translated.

use std::collections::BTreeMap;

use sunstar_base::Slot;
use sunstar_base::limits::DATABASES;

use crate::table::{Name, Table};

/// The name of a slot's order. Without one, each database is stored under its own number.
pub const ORDER: Name<'static> = Name::of_record(b"=");

/// For each database, the number under which its keys are stored.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Order(pub(crate) [u8; DATABASES as usize]);

/// Keys, and those of them that expire.
pub type Size = (u64, u64);

/// Those of one slot, by stored number.
pub(crate) type Sizes = [Size; DATABASES as usize];

/// Follows from the content of the tables, so it is in no snapshot.
#[derive(Clone, Default)]
pub(crate) struct Databases {
    /// By stored number. Number 0 is not counted, so that it costs nothing.
    pub(crate) sizes: BTreeMap<Slot, Sizes>,
    /// Slots that have an order.
    pub(crate) orders: u64,
}

impl Order {
    pub(crate) const PLAIN: Self = Self([0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15]);

    pub(crate) fn of(table: &Table) -> Self {
        table.named(ORDER).and_then(|record| Self::decode(record.value())).unwrap_or(Self::PLAIN)
    }

    /// Reads the value of [`ORDER`]; `None` unless it has each number once.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let seen = bytes.iter().fold(0, |seen, &it| seen | 1_u16.unbounded_shl(it.into()));
        bytes.try_into().ok().filter(|_| seen == u16::MAX).map(Self)
    }

    /// The number under which the keys of `database` are stored.
    pub fn stored(self, database: u8) -> u8 {
        self.0[usize::from(database)]
    }
}

impl Databases {
    /// An entry had the first expiry and now has the second. `None`: it is not there.
    #[inline]
    pub(crate) fn replace(&mut self, slot: Slot, name: Name<'_>, expiries: [Option<u64>; 2]) {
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

    pub(crate) fn clear(&mut self, slot: Slot, table: &Table) -> Option<Box<Sizes>> {
        self.orders -= u64::from(table.named(ORDER).is_some());
        self.sizes.remove(&slot).map(Box::new)
    }

    /// The reverse of [`Self::clear`].
    pub(crate) fn put_back(&mut self, slot: Slot, table: &Table, sizes: Option<Box<Sizes>>) {
        self.orders += u64::from(table.named(ORDER).is_some());
        self.sizes.extend(sizes.map(|sizes| (slot, *sizes)));
    }
}
