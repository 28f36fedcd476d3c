//! Changing one key, and keeping the counts, hashes and expiries of its table and its group up to date.

use sunstar_base::Slot;

use super::{SlotTables, cost_of};
use crate::ahead::Located;
use crate::content_hash::{of_value_end, of_value_range};
use crate::table::{Entry, Meta, Name};

/// One key, found or not, on its way to be read or changed. Reading copies nothing.
///
/// Every change but those that say otherwise has the entry that is being applied as its version.
pub(crate) struct KeyCursor<'a> {
    tables: &'a mut SlotTables,
    slot: Slot,
    name: Name<'a>,
    /// The name's hash.
    hash: u64,
    /// Where the key stands in its slot's table.
    position: Option<usize>,
}

impl SlotTables {
    /// Looks up `key`, whose slot is `slot` and served, to read or change it. If it is due it is removed.
    #[inline]
    pub(crate) fn cursor<'a>(&'a mut self, slot: Slot, key: &'a [u8]) -> KeyCursor<'a> {
        self.live_cursor(slot, Name::of_key(key))
    }

    /// The same for any name.
    #[inline]
    pub(crate) fn live_cursor<'a>(&'a mut self, slot: Slot, name: Name<'a>) -> KeyCursor<'a> {
        self.cursor_at(Located { slot, hash: name.hash() }, name)
    }

    /// The same where it is known where to look.
    #[inline]
    pub(crate) fn cursor_at<'a>(&'a mut self, at: Located, name: Name<'a>) -> KeyCursor<'a> {
        let mut cursor = self.raw_cursor_at(at, name);
        if cursor.entry().is_some_and(|entry| cursor.tables.is_gone(at.slot, entry)) {
            cursor.remove_due();
        }
        cursor
    }

    /// Looks up what is there under that name, be it due.
    #[inline]
    pub(crate) fn raw_cursor<'a>(&'a mut self, slot: Slot, name: Name<'a>) -> KeyCursor<'a> {
        self.raw_cursor_at(Located { slot, hash: name.hash() }, name)
    }

    #[inline]
    fn raw_cursor_at<'a>(&'a mut self, at: Located, name: Name<'a>) -> KeyCursor<'a> {
        let Located { slot, hash } = at;
        let position = self.table(slot).and_then(|table| table.find(hash, name));
        KeyCursor { tables: self, slot, name, hash, position }
    }
}

impl KeyCursor<'_> {
    /// What is there.
    #[inline]
    pub(crate) fn entry(&self) -> Option<&Entry> {
        let position = self.position?;
        let table = self.tables.table(self.slot).expect("the key was found in it");
        Some(table.entry(position).expect("the key was found there"))
    }

    /// The key's value.
    #[inline]
    pub(crate) fn value(&self) -> Option<&[u8]> {
        self.entry().map(Entry::value)
    }

    /// Sets the value; the key has no expiry then.
    #[inline]
    pub(crate) fn put(&mut self, value: &[u8]) {
        let version = self.tables.moment.version;
        self.put_as(value, Meta { version, expiry: 0 });
    }

    /// Sets the value; the expiry stays.
    pub(crate) fn put_keeping(&mut self, value: &[u8]) {
        let expiry = self.expiry();
        self.put_until(value, expiry);
    }

    /// Sets value and expiry.
    pub(crate) fn put_until(&mut self, value: &[u8], expiry: u64) {
        let version = self.tables.moment.version;
        self.put_as(value, Meta { version, expiry });
    }

    /// Sets value, version and expiry.
    #[inline]
    pub(crate) fn put_as(&mut self, value: &[u8], meta: Meta) {
        if self.position.is_none() {
            return self.insert(value, meta);
        }
        self.change(|entry, hash| {
            let before = (cost_of(entry), entry.content_hash_under(hash), entry.expiry());
            entry.set(value, meta);
            (before, (cost_of(entry), entry.content_hash_under(hash), entry.expiry()))
        });
    }

    /// Puts `tail` behind the value; an absent key counts as an empty value. The expiry stays.
    pub(crate) fn append(&mut self, tail: &[u8]) {
        let version = self.tables.moment.version;
        if self.position.is_none() {
            return self.insert(tail, Meta { version, expiry: 0 });
        }
        self.change(|entry, hash| {
            let (old, expiry) = (entry.value().len(), entry.expiry());
            let part = |entry: &Entry| {
                let end = of_value_end(hash, entry.value(), old);
                (cost_of(entry), end.wrapping_add(entry.stamp_hash(hash)), expiry)
            };
            let before = part(entry);
            entry.append(tail, version);
            (before, part(entry))
        });
    }

    /// Writes over the value from byte `at` on; a value that ends before is filled up with zeros. The
    /// expiry stays.
    pub(crate) fn write_at(&mut self, at: usize, bytes: &[u8]) {
        let held = self.value().map_or(0, <[u8]>::len);
        let end = at + bytes.len();
        if end > held || self.position.is_none() {
            self.append(&vec![0; end.saturating_sub(held)]);
        }
        let version = self.tables.moment.version;
        self.change(|entry, hash| {
            let part = |entry: &Entry| {
                let words = of_value_range(hash, entry.value(), (at, end));
                (cost_of(entry), words.wrapping_add(entry.stamp_hash(hash)), entry.expiry())
            };
            let before = part(entry);
            entry.value_mut()[at..end].copy_from_slice(bytes);
            entry.set_version(version);
            (before, part(entry))
        });
    }

    /// Removes the key, which is due.
    pub(super) fn remove_due(&mut self) {
        self.tables.expired += u64::from(!self.name.is_record);
        self.remove();
    }

    /// Removes the key, if it is there.
    pub(crate) fn remove(&mut self) {
        if self.position.is_none() {
            return;
        }
        let entry = self.entry().expect("the key was found there");
        let (cost, hash) = (cost_of(entry), entry.content_hash_under(self.hash));
        let expiry = entry.expiry();
        let position = self.position.take().expect("looked at above");
        let table = self.tables.table_mut(self.slot);
        table.remove(position);
        let sums = table.sums_mut();
        sums.bytes -= cost;
        sums.content = sums.content.wrapping_sub(hash);
        let (records, marks) = (u64::from(self.name.is_record), u64::from(self.name.is_mark()));
        sums.records -= records;
        sums.marks -= marks;
        if table.len() == 0 {
            *self.tables.table_place(self.slot) = None;
        }
        self.note_change();
        self.tables.keys -= 1;
        self.tables.records -= records;
        self.tables.marks -= marks;
        self.tables.bytes -= cost;
        self.tables.replace_hash(hash, 0);
        self.tables.expiries.replace(self.slot, self.hash, (expiry, 0));
    }

    /// Tells who wants to know it that the key changes. What is on its way in or out is read by nobody.
    #[inline]
    fn note_change(&mut self) {
        if let Some(changes) = &mut self.tables.changes
            && !self.name.is_record
            && self.tables.ownership.serves(self.slot)
        {
            changes.add_key(self.name.key);
        }
    }

    fn expiry(&self) -> u64 {
        self.entry().map_or(0, Entry::expiry)
    }

    /// Has `change` change the entry, which gives what it comes to before and after: cost, the part of its
    /// hash that may differ, and expiry.
    #[inline]
    fn change(&mut self, change: impl FnOnce(&mut Entry, u64) -> (Part, Part)) {
        let position = self.position.expect("there is an entry to change");
        let (entry, sums) = self.tables.table_mut(self.slot).entry_mut(position);
        let ((old_cost, old_hash, old), (cost, hash, new)) = change(entry, self.hash);
        sums.replace((old_cost, cost), (old_hash, hash));
        self.note_change();
        self.tables.bytes = self.tables.bytes - old_cost + cost;
        self.tables.replace_hash(old_hash, hash);
        self.tables.expiries.replace(self.slot, self.hash, (old, new));
    }

    fn insert(&mut self, value: &[u8], meta: Meta) {
        let mut table = self.tables.table_mut(self.slot);
        if table.sums().marks > 0 && !self.name.is_record {
            self.tables.unmark(self.slot, self.hash);
            table = self.tables.table_mut(self.slot);
        }
        let position = table.push(self.name, value, meta);
        let entry = table.entry(position).expect("pushed just now");
        let (cost, hash) = (cost_of(entry), entry.content_hash_under(self.hash));
        let (records, marks) = (u64::from(self.name.is_record), u64::from(self.name.is_mark()));
        self.position = Some(position);
        let sums = table.sums_mut();
        sums.bytes += cost;
        sums.content = sums.content.wrapping_add(hash);
        sums.records += records;
        sums.marks += marks;
        self.note_change();
        self.tables.keys += 1;
        self.tables.records += records;
        self.tables.marks += marks;
        self.tables.bytes += cost;
        self.tables.replace_hash(0, hash);
        self.tables.expiries.replace(self.slot, self.hash, (0, meta.expiry));
    }
}

/// Cost, hash or a part of it, expiry.
type Part = (u64, u64, u64);
