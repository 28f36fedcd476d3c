//! Changing one key, and keeping the counts, hashes and expiries of its table and its group up to date, and the
//! journal if one is open.

use std::rc::Rc;

use sunstar_base::Slot;
use sunstar_base::limits::DATABASES;
use sunstar_meter as meter;

use super::breakdown::Parts;
use super::journal::Step;
use super::page::PAGE_SLOTS;
use super::tables::SlotTables;
use crate::allocation::Bytes;
use crate::collection::{Collection, Form, Kind};
use crate::effects::{DEL, Label, Touch};
use crate::encoding::content_hash::{of_value_end, of_value_range};
use crate::planted::{PlantedBug, is_planted};
use crate::string::{LongString, Text};
use crate::table::{Deadlines, Entry, Located, Meta, Name, cost_of, nominal_cost_of};

/// Instructions to add, change or remove an entry, besides hashing its bytes.
const CHANGE_WORK: u64 = 25;

const FIELDS_EXPIRED: Label = (b'h', "hexpired");

/// One key, found or not, on its way to be read or changed. Reading copies nothing.
///
/// Every change but those that say otherwise has the entry that is being applied as its version.
pub struct KeyCursor<'a> {
    tables: &'a mut SlotTables,
    slot: Slot,
    name: Name<'a>,
    /// The name's hash.
    hash: u64,
    /// Where the key stands in its slot's table.
    position: Option<usize>,
}

impl SlotTables {
    /// Looks up a name in `slot`, which is served, to read or change it. If it is due it is removed.
    #[inline]
    pub fn live_cursor<'a>(&'a mut self, slot: Slot, name: Name<'a>) -> KeyCursor<'a> {
        self.cursor_at(Located { slot, hash: name.hash() }, name)
    }

    /// The same where it is known where to look.
    #[inline]
    pub fn cursor_at<'a>(&'a mut self, at: Located, name: Name<'a>) -> KeyCursor<'a> {
        let (at, name) = self.locate(at, name);
        let mut cursor = self.raw_cursor_at(at, name);
        if cursor.entry().is_some_and(|entry| cursor.tables.is_gone(at.slot, entry)) {
            cursor.remove_due();
        }
        cursor
    }

    /// Looks up what is stored under that name, be it due.
    #[inline]
    pub fn raw_cursor<'a>(&'a mut self, slot: Slot, name: Name<'a>) -> KeyCursor<'a> {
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
    pub fn entry(&self) -> Option<&Entry> {
        let position = self.position?;
        let table = self.tables.table(self.slot).expect("the key was found in it");
        Some(table.entry(position).expect("the key was found there"))
    }

    /// The length of the key's string; 0 if it has none.
    #[inline]
    fn length(&self) -> usize {
        self.entry().and_then(Entry::text).map_or(0, Text::len)
    }

    /// Sets the value; the key has no expiry then.
    #[inline]
    pub fn put(&mut self, value: &[u8]) {
        let version = self.tables.moment.version;
        self.put_as(value, Meta { version, expiry: 0 });
    }

    /// Sets the value; the expiry stays.
    pub fn put_keeping(&mut self, value: &[u8]) {
        let expiry = self.expiry();
        self.put_until(value, expiry);
    }

    /// Sets value and expiry.
    #[inline]
    pub fn put_until(&mut self, value: &[u8], expiry: u64) {
        let version = self.tables.moment.version;
        self.put_as(value, Meta { version, expiry });
    }

    /// Sets value, version and expiry.
    #[inline]
    pub(crate) fn put_as(&mut self, value: &[u8], meta: Meta) {
        if value.len() > self.name.flat_max() {
            return self.put_long_as(LongString::of(value), meta);
        }
        if self.position.is_none() {
            return self.insert(value, meta);
        }
        self.rewrite(|entry| entry.set(value, meta));
    }

    /// Sets value and expiry, in constant time unless the string is short.
    pub fn put_long(&mut self, string: LongString, expiry: u64) {
        self.put_long_as(string, Meta { version: self.tables.moment.version, expiry });
    }

    #[inline(never)]
    fn put_long_as(&mut self, string: LongString, meta: Meta) {
        if string.len() <= self.name.flat_max() {
            return self.put_as(&Text::Long(&string).bytes(), meta);
        }
        let lazy_free = self.tables.discarded.lazy_free();
        self.rewrite(|entry| entry.set_long(string, meta, lazy_free));
    }

    /// Takes in the value of a record in a snapshot or a piece.
    pub fn load(&mut self, form: Form, value: &[u8], meta: Meta) {
        if form == Form::String {
            return self.put_as(value, meta);
        }
        let lazy_free = self.tables.discarded.lazy_free();
        self.rewrite(|entry| entry.load(form, value, meta, lazy_free));
    }

    /// Sets the key to the value of an entry, in constant time if that is large and no field's deadline is `postponed`.
    pub fn put_copy(&mut self, entry: &Entry, postponed_ms: i64, expiry: u64) {
        match (entry.collection(), entry.long()) {
            (Some(it), _) => self.put_collection(it.postponed(postponed_ms), expiry),
            (_, Some(string)) => self.put_long(string.clone(), expiry),
            _ => self.put_until(entry.value(), expiry),
        }
    }

    /// Sets the key to a collection. An empty one removes it.
    pub fn put_collection(&mut self, collection: Collection<'_>, expiry: u64) {
        self.put_collection_as(collection, Meta { version: self.tables.moment.version, expiry });
    }

    fn put_collection_as(&mut self, collection: Collection<'_>, meta: Meta) {
        if collection.is_empty() {
            return self.remove();
        }
        let lazy_free = self.tables.discarded.lazy_free();
        self.rewrite(|entry| entry.set_collection(collection, meta, lazy_free));
    }

    /// Gives a key that is there another expiry.
    pub fn set_expiry(&mut self, expiry: u64) {
        let Some(entry) = self.entry() else { return };
        if let Some(small) = entry.collection().filter(|_| entry.large().is_none()) {
            return self.put_collection(small.into_owned(), expiry);
        }
        let meta = Meta { version: self.tables.moment.version, expiry };
        self.record(|entry| Step::Restamped(entry.meta()));
        self.change_whole(|entry| entry.restamp(meta));
    }

    /// Changes the key's collection, or a new one if it has none of this type. The expiry stays.
    pub fn edit<T>(&mut self, kind: Kind, edit: impl FnOnce(&mut Collection<'_>) -> T) -> T {
        let held = self.entry().filter(|entry| entry.kind() == Some(kind));
        let mut meta = held.map(Entry::meta).unwrap_or_default();
        if held.is_none() || !is_planted(PlantedBug::EditKeepsVersion) {
            meta.version = self.tables.moment.version;
        }
        if held.and_then(Entry::large).is_some() {
            let (mut edit, mut result) = (Some(edit), None);
            self.edit_large(meta.version, &mut |it| result = edit.take().map(|edit| edit(it)));
            return result.expect("the edit is called once");
        }
        let mut collection = held.and_then(Entry::collection).unwrap_or(Collection::new(kind));
        let result = edit(&mut collection);
        if collection.is_changed() {
            self.put_collection_as(collection.into_owned(), meta);
        }
        result
    }

    /// Not generic, or it would be compiled once more for each command that edits.
    fn edit_large(&mut self, version: u64, edit: &mut dyn FnMut(&mut Collection<'_>)) {
        let (hash, is_recorded) = (self.hash, self.is_recorded());
        let entry = self.entry().expect("it was found");
        let (before, old_version) = (whole(entry, hash), entry.meta().version);
        let now_ms = if before.2.field == 0 { 0 } else { self.tables.logged_ms(self.slot) };
        let place = (self.slot, self.position.expect("it was found"));
        let trail = is_recorded.then(|| self.tables.journal.begin_trail(place));
        let entry = self.entry_mut();
        if let Some(trail) = trail {
            entry.large_in_place().expect("it is large").begin_trail(trail);
        }
        let mut collection = entry.large_mut().expect("it is large").at_time(now_ms);
        edit(&mut collection);
        let (is_changed, is_empty) = (collection.is_changed(), collection.is_empty());
        let mut trail = entry.large_in_place().expect("it is large").take_trail();
        if is_changed {
            entry.set_version(version);
        }
        if let Some(trail) = &mut trail {
            self.tables.journal.end_trail(place, trail);
        }
        if is_changed {
            if let Some(trail) = trail {
                self.record(|_| Step::Edited { trail, version: old_version });
            }
            self.change(|entry, hash| (before, whole(entry, hash)));
        }
        if is_empty {
            self.remove();
        }
    }

    fn entry_mut(&mut self) -> &mut Entry {
        self.tables.table_mut(self.slot).entry_mut(self.position.expect("it was found")).0
    }

    /// Changes anything of the entry, which begins as an empty string if there is none.
    #[inline]
    fn rewrite(&mut self, rewrite: impl FnOnce(&mut Entry)) {
        let is_new = self.position.is_none();
        if is_new {
            self.insert(&[], Meta::default());
        }
        self.record(|entry| Step::Replaced(entry.clone()));
        let mut was_stream = false;
        self.change_whole(|entry| {
            was_stream = is_stream(entry);
            rewrite(entry);
        });
        // For keyspace events, adding the entry and filling it are one change.
        if is_new
            && !self.name.is_record
            && let Some(touches) = &mut self.tables.recorder.touches
        {
            touches.pop();
        }
        if was_stream {
            self.note_lost_stream();
        }
    }

    #[inline]
    fn change_whole(&mut self, rewrite: impl FnOnce(&mut Entry)) {
        self.change(|entry, hash| {
            let (before, length) = (whole(entry, hash), entry.len());
            rewrite(entry);
            meter::charge_bytes(CHANGE_WORK, length + entry.len());
            (before, whole(entry, hash))
        });
    }

    /// Whether the journal wants to know of a change of the entry, which is there.
    #[inline]
    fn is_recorded(&self) -> bool {
        self.position.is_some_and(|position| self.tables.journal.wants(self.slot, position))
    }

    /// Tells the journal, if it wants to know, how to undo a change that the table's sums do not have yet.
    #[inline]
    fn record(&mut self, step: impl FnOnce(&Entry) -> Step) {
        if self.tables.journal.is_open() {
            self.record_if_wanted(step);
        }
    }

    #[inline(never)]
    fn record_if_wanted(&mut self, step: impl FnOnce(&Entry) -> Step) {
        let Some(position) = self.position.filter(|_| self.is_recorded()) else { return };
        let step = step(self.entry().expect("it was found"));
        let (sums, _) = self.tables.slot_sums(self.slot);
        self.tables.journal.add((self.slot, position), sums, step);
    }

    /// Puts `tail` behind the value; an absent key counts as an empty value. The expiry stays.
    pub fn append(&mut self, tail: &[u8]) {
        let (version, held) = (self.tables.moment.version, self.length());
        if self.is_long_with(held + tail.len()) {
            return self.write_long(held, tail);
        }
        if self.position.is_none() {
            return self.insert(tail, Meta { version, expiry: 0 });
        }
        meter::charge_bytes(CHANGE_WORK, tail.len());
        self.record(|it| Step::Appended { length: held, version: it.meta().version });
        self.change(|entry, hash| {
            let (old, deadlines) = (entry.value().len(), entry.deadlines());
            let part = |entry: &Entry| {
                let end = of_value_end(hash, entry.value(), old);
                (Cost::of(entry), end.wrapping_add(entry.stamp_hash(hash)), deadlines)
            };
            let before = part(entry);
            entry.append(tail, version);
            (before, part(entry))
        });
    }

    /// Writes over the value from byte `at` on; a value that ends before is filled up with zeros. The
    /// expiry stays.
    pub fn write_at(&mut self, at: usize, bytes: &[u8]) {
        let (held, end) = (self.length(), at + bytes.len());
        if self.is_long_with(end) {
            return self.write_long(at, bytes);
        }
        if end > held || self.position.is_none() {
            self.append(&vec![0; end.saturating_sub(held)]);
        }
        let version = self.tables.moment.version;
        meter::charge_bytes(CHANGE_WORK, 2 * bytes.len());
        self.record(|entry| {
            let bytes = entry.value()[at..end].into();
            Step::Overwritten { at, bytes, version: entry.meta().version }
        });
        self.change(|entry, hash| {
            let part = |entry: &Entry| {
                let words = of_value_range(hash, entry.value(), at, end);
                (Cost::of(entry), words.wrapping_add(entry.stamp_hash(hash)), entry.deadlines())
            };
            let before = part(entry);
            entry.overwrite(at, bytes, version);
            (before, part(entry))
        });
    }

    /// Fills the value up with zeros to `length` bytes, which is more than it has.
    pub fn lengthen(&mut self, length: usize) {
        if self.is_long_with(length) {
            self.write_long(length, &[]);
        } else {
            self.append(&vec![0; length - self.length()]);
        }
    }

    /// Whether the value is a long string once it has at least so many bytes.
    #[inline]
    fn is_long_with(&self, length: usize) -> bool {
        length > self.name.flat_max() || self.entry().and_then(Entry::long).is_some()
    }

    #[inline(never)]
    fn write_long(&mut self, at: usize, bytes: &[u8]) {
        let text = self.entry().and_then(Entry::text).unwrap_or_default();
        if let Text::Short(short) = text {
            let mut string = LongString::of(short);
            string.write_at(at, bytes);
            return self.put_long(string, self.expiry());
        }
        let (version, length, end) = (self.tables.moment.version, text.len(), at + bytes.len());
        meter::charge(CHANGE_WORK);
        if end >= length {
            self.record(|entry| Step::Appended { length, version: entry.meta().version });
        }
        if at < length {
            self.record(|entry| {
                let bytes = entry.text().unwrap_or_default().bytes_of(at..end.min(length)).into();
                Step::Overwritten { at, bytes, version: entry.meta().version }
            });
        }
        self.change(|entry, hash| {
            let before = whole(entry, hash);
            entry.overwrite(at, bytes, version);
            (before, whole(entry, hash))
        });
    }

    /// Removes the key, which is due, or all of whose fields are.
    pub(super) fn remove_due(&mut self) {
        if self.entry().is_some_and(|entry| entry.end() != entry.expiry()) {
            self.record_event(FIELDS_EXPIRED);
            self.record_event(DEL);
        } else {
            self.tables.expired += u64::from(!self.name.is_record);
            self.record_event((b'x', "expired"));
        }
        // The command that has met the key did not remove it.
        let touches = self.tables.recorder.touches.take();
        self.remove();
        self.tables.recorder.touches = touches;
    }

    /// Removes up to `count_max` fields that are due, of a hash that has others. Returns how many.
    pub(super) fn remove_due_fields(&mut self, count_max: usize) -> usize {
        self.record_event(FIELDS_EXPIRED);
        self.edit(Kind::Hash, |hash| hash.remove_hidden(count_max))
    }

    /// Removes the key, if it is there.
    pub fn remove(&mut self) {
        if self.position.is_none() {
            return;
        }
        let entry = self.entry().expect("the key was found there");
        meter::charge_bytes(CHANGE_WORK, entry.len());
        let (Cost { bytes: cost, nominal }, hash, deadlines) = whole(entry, self.hash);
        if is_stream(entry) {
            self.note_lost_stream();
        }
        let position = self.position.take().expect("looked at above");
        let table = self.tables.table_mut(self.slot);
        let (before, removed) = (table.sums(), table.remove(position));
        let sums = table.sums_mut();
        sums.bytes = sums.bytes - cost;
        sums.content = sums.content.wrapping_sub(hash);
        let (records, marks) = (u32::from(self.name.is_record), u32::from(self.name.is_mark()));
        sums.records -= records;
        sums.marks -= marks;
        let last = table.len();
        if last == 0 {
            *self.tables.table_place(self.slot) = None;
        }
        if self.tables.journal.is_open() {
            self.tables.journal.add_removal((self.slot, position), last, before, removed);
        }
        if let Some(uses) = &mut self.tables.uses {
            uses.get_mut().remove(self.slot, position, last);
        }
        self.note_change(false);
        if !self.name.is_record {
            let place = self.slot.position() % PAGE_SLOTS;
            self.tables.page_mut(self.slot).last_removal[place] = self.tables.moment.version;
        }
        self.tables.keys -= 1;
        self.tables.records -= u64::from(records);
        self.tables.marks -= u64::from(marks);
        self.tables.bytes = self.tables.bytes - cost;
        self.recount((cost.actual, deadlines.key), (0, 0));
        self.tables.nominal_bytes -= nominal;
        self.tables.replace_hash(hash, 0);
        self.tables.reindex(self.slot, self.name, [Some(deadlines), None]);
        self.tables.refile(self.slot, self.name.is_record, [deadlines, Deadlines::default()]);
    }

    /// Tells who wants to know it that the key changes. What is on its way in or out is read by nobody.
    #[inline]
    fn note_change(&mut self, is_new: bool) {
        if self.tables.recorder.touches.is_some() && !self.name.is_record {
            self.note_touch(is_new);
        }
        if let Some(changes) = &mut self.tables.changes
            && !self.name.is_record
            && self.tables.ownership.serves(self.slot)
        {
            changes.add_key(self.name.key);
        }
    }

    #[cold]
    fn note_touch(&mut self, is_new: bool) {
        let (database, is_gone) = (self.database(), self.position.is_none());
        let touches = self.tables.recorder.touches.get_or_insert_default();
        let known = touches.last().map(|it| &it.key).filter(|it| ***it == *self.name.key);
        let key = known.map_or_else(|| self.name.key.into(), Rc::clone);
        touches.push(Touch { database, key, is_new, is_gone });
    }

    /// Waiters count as marks of their slot.
    #[cold]
    fn note_lost_stream(&mut self) {
        if self.tables.slot_sums(self.slot).0.marks > 0 {
            let lost = (self.database(), self.name.key.to_vec());
            self.tables.recorder.lost_streams.insert(lost);
        }
    }

    /// Records a keyspace event of this key.
    pub fn record_event(&mut self, label: Label) {
        if self.tables.recorder.wants_keys() && !self.name.is_record {
            self.tables.recorder.add_key(label, self.database(), self.name.key);
        }
    }

    /// The key's database, as clients number it.
    fn database(&self) -> u8 {
        let order = self.tables.order(self.slot);
        (0..DATABASES)
            .find(|&it| order.stored(it) == self.name.database)
            .expect("an order has every number")
    }

    fn expiry(&self) -> u64 {
        self.entry().map_or(0, Entry::expiry)
    }

    /// Has `change` change the entry, which gives what it comes to before and after: cost, the part of its
    /// hash that may differ, and deadlines.
    #[inline]
    fn change(&mut self, change: impl FnOnce(&mut Entry, u64) -> (Part, Part)) {
        let position = self.position.expect("there is an entry to change");
        let table = self.tables.table_mut(self.slot);
        let (entry, sums) = table.entry_mut(position);
        let ((old_cost, old_hash, old), (cost, hash, new)) = change(entry, self.hash);
        sums.replace((old_cost.bytes, cost.bytes), (old_hash, hash));
        table.refile(position, self.hash, old.first(), new.first());
        self.note_change(false);
        self.tables.bytes = self.tables.bytes - old_cost.bytes + cost.bytes;
        self.recount((old_cost.bytes.actual, old.key), (cost.bytes.actual, new.key));
        self.tables.nominal_bytes += cost.nominal - old_cost.nominal;
        self.tables.replace_hash(old_hash, hash);
        self.tables.reindex(self.slot, self.name, [Some(old), Some(new)]);
        self.tables.refile(self.slot, self.name.is_record, [old, new]);
    }

    /// Keeps the bytes of records and expiring keys up to date. `old`, `new`: the entry's cost and expiry.
    #[inline]
    fn recount(&mut self, old: (u64, u64), new: (u64, u64)) {
        if self.name.is_record || old.1 | new.1 != 0 {
            let parts = |(cost, expiry)| Parts::new(self.name.is_record, cost, expiry);
            self.tables.breakdown.replace(self.slot, parts(old), parts(new));
        }
    }

    fn insert(&mut self, value: &[u8], meta: Meta) {
        let mut table = self.tables.table_mut(self.slot);
        if table.sums().marks > 0 && !self.name.is_record {
            self.tables.unmark(self.slot, self.hash);
            table = self.tables.table_mut(self.slot);
        }
        let (before, position) = (table.sums(), table.push(self.name, value, meta));
        let entry = table.entry(position).expect("pushed just now");
        meter::charge_bytes(CHANGE_WORK, entry.len());
        let (Cost { bytes: cost, nominal }, hash, deadlines) = whole(entry, self.hash);
        let (records, marks) = (u32::from(self.name.is_record), u32::from(self.name.is_mark()));
        self.position = Some(position);
        let sums = table.sums_mut();
        sums.bytes = sums.bytes + cost;
        sums.content = sums.content.wrapping_add(hash);
        sums.records += records;
        sums.marks += marks;
        if self.tables.journal.is_open() {
            self.tables.journal.add((self.slot, position), before, Step::Inserted);
        }
        if let Some(uses) = &mut self.tables.uses {
            uses.get_mut().insert(self.slot, position, self.tables.moment.now_ms);
        }
        self.note_change(true);
        self.tables.keys += 1;
        self.tables.records += u64::from(records);
        self.tables.marks += u64::from(marks);
        self.tables.bytes = self.tables.bytes + cost;
        self.recount((0, 0), (cost.actual, deadlines.key));
        self.tables.nominal_bytes += nominal;
        self.tables.replace_hash(0, hash);
        self.tables.reindex(self.slot, self.name, [None, Some(deadlines)]);
        self.tables.refile(self.slot, self.name.is_record, [Deadlines::default(), deadlines]);
    }
}

/// Cost, hash or a part of it, deadlines.
type Part = (Cost, u64, Deadlines);

#[derive(Clone, Copy)]
struct Cost {
    bytes: Bytes,
    nominal: i64,
}

impl Cost {
    #[inline]
    fn of(entry: &Entry) -> Self {
        Self { bytes: cost_of(entry), nominal: nominal_cost_of(entry).cast_signed() }
    }
}

/// Of most entries the compiler can tell that they have no shared value, and leaves out all that concerns one.
#[inline]
fn whole(entry: &Entry, hash: u64) -> Part {
    if entry.is_shared() { whole_of_shared(entry, hash) } else { whole_of_any(entry, hash) }
}

#[inline(never)]
fn whole_of_shared(entry: &Entry, hash: u64) -> Part {
    whole_of_any(entry, hash)
}

#[inline(always)]
#[expect(clippy::inline_always, reason = "`whole` is to have a copy that knows the kind of entry")]
fn whole_of_any(entry: &Entry, hash: u64) -> Part {
    (Cost::of(entry), entry.content_hash_under(hash), entry.deadlines())
}

#[inline]
fn is_stream(entry: &Entry) -> bool {
    entry.large().is_some_and(|large| large.kind() == Kind::Stream)
}
