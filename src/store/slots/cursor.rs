//! A cursor that changes one key, and updates the counts, hashes and expiry indexes of its table and group, and any
//! open undo journal.

use std::rc::Rc;

use sunstar_base::Slot;
use sunstar_base::limits::DATABASES;
use sunstar_meter as meter;

use super::breakdown::BytesByCategory;
use super::feed_changes::FirstChange;
use super::journal::UndoOp;
use super::page::PAGE_SLOTS;
use super::tables::SlotTables;
use crate::allocation::MemoryCost;
use crate::collection::{Collection, Kind, ValueFormat};
use crate::effects::{DEL_EVENT, EventType, KeyChange};
use crate::encoding::content_hash::{of_value_range, of_value_suffix};
use crate::indexes::MAP_RECORDS;
use crate::string::{LongString, StrRef};
use crate::table::{Deadlines, Entry, KeyMeta, Location, Name, entry_cost, v3_entry_bytes};

/// The CPU cost charged for adding, changing or removing a key, excluding the hashing of its bytes.
const KEY_CHANGE_CPU_COST: u64 = 25;

const FIELDS_EXPIRED_EVENT: EventType = (b'h', "hexpired");

/// A cursor for reading or changing one key, which may be absent. Reading copies nothing.
///
/// Unless stated otherwise, a change sets the key's version to that of the log entry being applied.
pub struct KeyCursor<'a> {
    tables: &'a mut SlotTables,
    slot: Slot,
    name: Name<'a>,
    /// The hash of the key's name.
    name_hash: u64,
    /// The key's position in its slot's table, or `None` if the key is absent.
    position: Option<usize>,
}

impl SlotTables {
    /// Returns a cursor for `name` in the served `slot`. An expired key is removed first.
    #[inline]
    pub fn live_key_cursor<'a>(&'a mut self, slot: Slot, name: Name<'a>) -> KeyCursor<'a> {
        self.cursor_at(Location { slot, hash: name.hash() }, name)
    }

    /// Returns a cursor for `name`, given its precomputed slot and hash. An expired key is removed first.
    #[inline]
    pub fn cursor_at<'a>(&'a mut self, at: Location, name: Name<'a>) -> KeyCursor<'a> {
        let (at, name) = self.location_after_swapdb(at, name);
        let mut cursor = self.raw_cursor_at(at, name);
        if cursor.entry().is_some_and(|entry| cursor.tables.is_expired(at.slot, entry)) {
            cursor.remove_expired();
        }
        cursor
    }

    /// Returns a cursor for the entry stored under `name`, even if it has expired.
    #[inline]
    pub fn raw_cursor<'a>(&'a mut self, slot: Slot, name: Name<'a>) -> KeyCursor<'a> {
        self.raw_cursor_at(Location { slot, hash: name.hash() }, name)
    }

    #[inline]
    fn raw_cursor_at<'a>(&'a mut self, at: Location, name: Name<'a>) -> KeyCursor<'a> {
        let Location { slot, hash } = at;
        let position = self.table(slot).and_then(|table| table.find(hash, name));
        KeyCursor { tables: self, slot, name, name_hash: hash, position }
    }
}

impl KeyCursor<'_> {
    /// Returns the key's entry, if the key exists.
    #[inline]
    pub fn entry(&self) -> Option<&Entry> {
        let position = self.position?;
        let table = self.tables.table(self.slot).expect("the key was found in it");
        Some(table.entry(position).expect("the key was found there"))
    }

    /// The length of the key's string; 0 if it has none.
    #[inline]
    fn string_len(&self) -> usize {
        self.entry().and_then(Entry::as_string).map_or(0, StrRef::len)
    }

    /// Sets the value and clears the expiry.
    #[inline]
    pub fn put(&mut self, value: &[u8]) {
        let version = self.tables.log_context.key_version;
        self.put_with_meta(value, KeyMeta { version, expiry: 0 });
    }

    /// Sets the key's value and keeps its expiry.
    pub fn put_keep_ttl(&mut self, value: &[u8]) {
        let expiry = self.expiry();
        self.put_with_expiry(value, expiry);
    }

    /// Sets value and expiry.
    #[inline]
    pub fn put_with_expiry(&mut self, value: &[u8], expiry: u64) {
        let version = self.tables.log_context.key_version;
        self.put_with_meta(value, KeyMeta { version, expiry });
    }

    #[inline]
    pub(crate) fn put_with_meta(&mut self, value: &[u8], meta: KeyMeta) {
        if value.len() > self.name.short_string_bytes_max() {
            return self.put_long_string_with_meta(LongString::from_bytes(value), meta);
        }
        if self.position.is_none() {
            return self.insert(value, meta);
        }
        self.modify_or_create(|entry| entry.set(value, meta));
    }

    /// Sets the key's string value and expiry. Takes constant time unless the string is short.
    pub fn put_long_string(&mut self, string: LongString, expiry: u64) {
        let meta = KeyMeta { version: self.tables.log_context.key_version, expiry };
        self.put_long_string_with_meta(string, meta);
    }

    #[inline(never)]
    fn put_long_string_with_meta(&mut self, string: LongString, meta: KeyMeta) {
        if string.len() <= self.name.short_string_bytes_max() {
            return self.put_with_meta(&StrRef::Long(&string).bytes(), meta);
        }
        let lazy_free = self.tables.discarded_tables.lazy_free_handle();
        self.modify_or_create(|entry| entry.set_long_string(string, meta, lazy_free));
    }

    /// Loads a value from a record of a snapshot or slot transfer.
    pub fn load_encoded(&mut self, format: ValueFormat, value: &[u8], meta: KeyMeta) {
        if format == ValueFormat::String {
            return self.put_with_meta(value, meta);
        }
        let lazy_free = self.tables.discarded_tables.lazy_free_handle();
        self.modify_or_create(|entry| entry.load(format, value, meta, lazy_free));
    }

    /// Copies the value of `entry`, shifting field deadlines by `postponed_ms`. O(1) for a large, unshifted value.
    pub fn copy_value_from(&mut self, entry: &Entry, postponed_ms: i64, expiry: u64) {
        match (entry.collection(), entry.as_long_string()) {
            (Some(it), _) => self.put_collection(it.shift_ttls(postponed_ms), expiry),
            (_, Some(string)) => self.put_long_string(string.clone(), expiry),
            // A copy of the key in other tables shares its bytes, and their hash.
            _ if self.position.is_none() && entry.name() == self.name => {
                let mut copy = entry.clone();
                copy.set_meta(KeyMeta { version: self.tables.log_context.key_version, expiry });
                self.insert_entry(copy);
            }
            _ => self.put_with_expiry(entry.short_value(), expiry),
        }
    }

    /// Sets the key to a collection. An empty one removes it.
    pub fn put_collection(&mut self, collection: Collection<'_>, expiry: u64) {
        let meta = KeyMeta { version: self.tables.log_context.key_version, expiry };
        self.store_collection(collection, meta);
    }

    fn store_collection(&mut self, collection: Collection<'_>, meta: KeyMeta) {
        if collection.is_empty() {
            return self.remove();
        }
        let lazy_free = self.tables.discarded_tables.lazy_free_handle();
        self.modify_or_create(|entry| entry.set_collection(collection, meta, lazy_free));
    }

    /// Changes the expiry of the key, if it exists.
    pub fn set_expiry(&mut self, expiry: u64) {
        self.tables.set_edits_only_ttls(true);
        self.store_expiry(expiry);
        self.tables.set_edits_only_ttls(false);
    }

    #[inline]
    fn store_expiry(&mut self, expiry: u64) {
        let Some(entry) = self.entry() else { return };
        if let Some(small) = entry.collection().filter(|_| entry.as_large_collection().is_none()) {
            return self.put_collection(small.into_owned(), expiry);
        }
        let meta = KeyMeta { version: self.tables.log_context.key_version, expiry };
        self.record_undo(|entry| UndoOp::MetaChanged(entry.meta()));
        self.edit_and_update_content_hash(|entry| entry.set_meta(meta));
    }

    /// Edits the key's collection, or a new one if the key holds none of this type. Keeps the key's expiry.
    pub fn edit<T>(&mut self, kind: Kind, edit: impl FnOnce(&mut Collection<'_>) -> T) -> T {
        let existing = self.entry().filter(|entry| entry.kind() == Some(kind));
        let mut meta = existing.map_or_default(Entry::meta);
        meta.version = self.tables.log_context.key_version;
        if existing.and_then(Entry::as_large_collection).is_some() {
            let (mut edit, mut result) = (Some(edit), None);
            self.edit_large_collection(meta.version, &mut |it| {
                result = edit.take().map(|edit| edit(it));
            });
            return result.expect("the edit is called once");
        }
        let mut collection = existing.and_then(Entry::collection).unwrap_or(Collection::new(kind));
        let result = edit(&mut collection);
        if collection.is_changed() {
            self.store_collection(collection.into_owned(), meta);
        }
        result
    }

    /// Edits a large collection in place. Not generic, to avoid a compiled copy for each command.
    fn edit_large_collection(&mut self, version: u64, edit: &mut dyn FnMut(&mut Collection<'_>)) {
        let (hash, is_recorded) = (self.name_hash, self.needs_undo_record());
        let entry = self.entry().expect("it was found");
        let (before, old_version) = (summarize_entry(entry, hash), entry.meta().version);
        let has_ttls = before.2.first_field_deadline != 0;
        let now_ms = if has_ttls { self.tables.slot_time_at_last_entry_ms(self.slot) } else { 0 };
        let location = (self.slot, self.position.expect("it was found"));
        let log = is_recorded.then(|| self.tables.journal.begin_undo_log(location));
        let entry = self.entry_mut();
        if let Some(log) = log {
            entry.large_collection_mut().expect("it is large").begin_undo_log(log);
        }
        let mut collection =
            entry.edit_large_collection().expect("it is large").hide_expired_at(now_ms);
        edit(&mut collection);
        let (is_changed, is_empty) = (collection.is_changed(), collection.is_empty());
        let mut log = entry.large_collection_mut().expect("it is large").take_undo_log();
        if is_changed {
            entry.set_version(version);
        }
        if let Some(log) = &mut log {
            self.tables.journal.end_undo_log(location, log);
        }
        if is_changed {
            if let Some(undo_log) = log {
                self.record_undo(|_| UndoOp::CollectionEdited { undo_log, old_version });
            }
            self.change_entry_and_totals(|entry, hash| (before, summarize_entry(entry, hash)));
        }
        if is_empty && !self.entry().is_some_and(|entry| self.tables.is_loading_item(entry)) {
            self.remove();
        }
    }

    fn entry_mut(&mut self) -> &mut Entry {
        self.tables.table_mut(self.slot).entry_mut(self.position.expect("it was found")).0
    }

    /// Applies an arbitrary change to the entry, first creating it as an empty string if it is absent.
    #[inline]
    fn modify_or_create(&mut self, rewrite: impl FnOnce(&mut Entry)) {
        let is_new = self.position.is_none();
        if is_new {
            self.insert(&[], KeyMeta::default());
        }
        self.record_undo(|entry| UndoOp::Replaced(entry.clone_for_undo()));
        let mut was_stream = false;
        self.edit_and_update_content_hash(|entry| {
            was_stream = is_stream(entry);
            rewrite(entry);
        });
        // Creating the entry and setting its value count as one change for keyspace events.
        if is_new
            && !self.name.is_internal
            && let Some(changes) = &mut self.tables.event_recorder.key_changes
        {
            changes.pop();
        }
        if was_stream {
            self.record_removed_stream();
        }
    }

    #[inline]
    fn edit_and_update_content_hash(&mut self, rewrite: impl FnOnce(&mut Entry)) {
        self.change_entry_and_totals(|entry, hash| {
            let (before, length) = (summarize_entry(entry, hash), entry.len());
            rewrite(entry);
            meter::charge_bytes(KEY_CHANGE_CPU_COST, length + entry.len());
            entry.remember_value_hash(hash);
            (before, summarize_entry(entry, hash))
        });
    }

    #[inline]
    fn needs_undo_record(&self) -> bool {
        self.position.is_some_and(|position| self.tables.journal.needs_record(self.slot, position))
    }

    /// Adds an undo record to the journal if needed. Call this before the table's totals are updated.
    #[inline]
    fn record_undo(&mut self, step: impl FnOnce(&Entry) -> UndoOp) {
        if self.tables.journal.is_open() {
            self.record_undo_if_needed(step);
        }
    }

    #[inline(never)]
    fn record_undo_if_needed(&mut self, step: impl FnOnce(&Entry) -> UndoOp) {
        let Some(position) = self.position.filter(|_| self.needs_undo_record()) else { return };
        let step = step(self.entry().expect("it was found"));
        let (sums, _) = self.tables.slot_totals(self.slot);
        self.tables.journal.add((self.slot, position), sums, step);
    }

    /// Appends `tail` to the value and keeps the expiry. An absent key counts as empty.
    pub fn append(&mut self, tail: &[u8]) {
        let (version, old_len) = (self.tables.log_context.key_version, self.string_len());
        if self.needs_long_string_encoding(old_len + tail.len()) {
            return self.write_long_string(old_len, tail);
        }
        if self.position.is_none() {
            return self.insert(tail, KeyMeta { version, expiry: 0 });
        }
        meter::charge_bytes(KEY_CHANGE_CPU_COST, tail.len());
        self.record_undo(|it| UndoOp::Appended {
            old_length: old_len,
            old_version: it.meta().version,
        });
        self.change_entry_and_totals(|entry, hash| {
            let (old, deadlines) = (entry.short_value().len(), entry.deadlines());
            let part = |entry: &Entry| {
                let end = of_value_suffix(hash, entry.short_value(), old);
                (EntryMemory::new(entry), end.wrapping_add(entry.meta_hash(hash)), deadlines)
            };
            let before = part(entry);
            entry.append(tail, version);
            (before, part(entry))
        });
    }

    /// Overwrites the value from offset `at`, padding a shorter value with zeros. Keeps the expiry.
    pub fn write_at(&mut self, at: usize, bytes: &[u8]) {
        let (old_len, end) = (self.string_len(), at + bytes.len());
        if self.needs_long_string_encoding(end) {
            return self.write_long_string(at, bytes);
        }
        if end > old_len || self.position.is_none() {
            self.append(&vec![0; end.saturating_sub(old_len)]);
        }
        let version = self.tables.log_context.key_version;
        meter::charge_bytes(KEY_CHANGE_CPU_COST, 2 * bytes.len());
        self.record_undo(|entry| {
            let bytes = entry.short_value()[at..end].into();
            UndoOp::Overwritten { offset: at, old_bytes: bytes, old_version: entry.meta().version }
        });
        self.change_entry_and_totals(|entry, hash| {
            let part = |entry: &Entry| {
                let words = of_value_range(hash, entry.short_value(), at, end);
                let partial_hash = words.wrapping_add(entry.meta_hash(hash));
                (EntryMemory::new(entry), partial_hash, entry.deadlines())
            };
            let before = part(entry);
            entry.overwrite(at, bytes, version);
            (before, part(entry))
        });
    }

    /// Pads the value with zeros to `length` bytes, which must exceed its current length.
    pub fn zero_extend(&mut self, length: usize) {
        if self.needs_long_string_encoding(length) {
            self.write_long_string(length, &[]);
        } else {
            self.append(&vec![0; length - self.string_len()]);
        }
    }

    /// Returns whether the value needs the long-string representation once it has at least `length` bytes.
    #[inline]
    fn needs_long_string_encoding(&self, length: usize) -> bool {
        length > self.name.short_string_bytes_max()
            || self.entry().and_then(Entry::as_long_string).is_some()
    }

    #[inline(never)]
    fn write_long_string(&mut self, at: usize, old_bytes: &[u8]) {
        let text = self.entry().and_then(Entry::as_string).unwrap_or_default();
        if let StrRef::Short(short) = text {
            let mut string = LongString::from_bytes(short);
            string.write_at(at, old_bytes);
            return self.put_long_string(string, self.expiry());
        }
        let (version, old_length, end) =
            (self.tables.log_context.key_version, text.len(), at + old_bytes.len());
        meter::charge(KEY_CHANGE_CPU_COST);
        if end >= old_length {
            self.record_undo(|it| UndoOp::Appended { old_length, old_version: it.meta().version });
        }
        if at < old_length {
            self.record_undo(|entry| {
                let old_bytes =
                    entry.as_string().unwrap_or_default().slice(at..end.min(old_length)).into();
                UndoOp::Overwritten { offset: at, old_bytes, old_version: entry.meta().version }
            });
        }
        self.change_entry_and_totals(|entry, hash| {
            let before = summarize_entry(entry, hash);
            entry.overwrite(at, old_bytes, version);
            (before, summarize_entry(entry, hash))
        });
    }

    /// Removes a key that has expired, or a hash whose fields have all expired.
    pub(super) fn remove_expired(&mut self) {
        if self.entry().is_some_and(|entry| entry.effective_expiry() != entry.expiry()) {
            self.record_event(FIELDS_EXPIRED_EVENT);
            self.record_event(DEL_EVENT);
        } else {
            self.tables.expired_count += u64::from(!self.name.is_internal);
            self.record_event((b'x', "expired"));
        }
        self.tables.note_for_feed(self.slot, self.name, FirstChange::Expired);
        // Do not attribute this removal to the command that happened to find the expired key.
        let changes = self.tables.event_recorder.key_changes.take();
        self.remove();
        self.tables.event_recorder.key_changes = changes;
    }

    /// Removes up to `count_max` expired fields of a hash that still has live ones. Returns the number removed.
    pub(super) fn remove_expired_fields(&mut self, count_max: usize) -> usize {
        self.record_event(FIELDS_EXPIRED_EVENT);
        self.edit(Kind::Hash, |hash| hash.remove_expired(count_max))
    }

    /// Removes the key, if it is there.
    pub fn remove(&mut self) {
        if self.position.is_none() {
            return;
        }
        let entry = self.entry().expect("the key was found there");
        meter::charge_bytes(KEY_CHANGE_CPU_COST, entry.len());
        let (EntryMemory { bytes: cost, v3_memory_bytes }, hash, deadlines) =
            summarize_entry(entry, self.name_hash);
        if is_stream(entry) {
            self.record_removed_stream();
        }
        let position = self.position.take().expect("looked at above");
        let table = self.tables.table_mut(self.slot);
        let (before, removed) = (table.totals(), table.remove(position));
        let sums = table.totals_mut();
        sums.memory_bytes = sums.memory_bytes - cost;
        sums.content_hash = sums.content_hash.wrapping_sub(hash);
        let (records, marks) =
            (u32::from(self.name.is_internal), u32::from(self.name.is_transient_record()));
        sums.internal_count -= records;
        sums.transient_record_count -= marks;
        let last = table.len();
        if last == 0 {
            *self.tables.optional_table_mut(self.slot) = None;
        }
        if self.tables.journal.is_open() {
            self.tables.journal.add_removal((self.slot, position), last, before, removed);
        }
        if let Some(tracker) = &mut self.tables.usage_tracker {
            tracker.get_mut().remove(self.slot, position, last);
        }
        self.notify_change(false);
        if !self.name.is_internal {
            let slot_index = self.slot.position() % PAGE_SLOTS;
            let version = self.tables.log_context.key_version;
            self.tables.page_mut(self.slot).record_key_removal(slot_index, version);
        }
        self.tables.entry_count -= 1;
        self.tables.internal_count -= u64::from(records);
        self.tables.transient_record_count -= u64::from(marks);
        self.tables.memory_bytes = self.tables.memory_bytes - cost;
        self.update_memory_breakdown((cost.bytes, deadlines.expiry), (0, 0));
        self.tables.v3_memory_bytes -= v3_memory_bytes;
        self.tables.update_content_hash(hash, 0);
        self.reindex([Some(deadlines), None]);
        self.tables.index_ttl(self.slot, self.name.is_internal, [deadlines, Deadlines::default()]);
    }

    /// Records the change for keyspace events and, if this group serves the slot, for feeds and client cache invalidation.
    #[inline]
    fn notify_change(&mut self, is_new: bool) {
        let change = if is_new { FirstChange::Created } else { FirstChange::Written };
        self.tables.note_for_feed(self.slot, self.name, change);
        if self.tables.event_recorder.key_changes.is_some() && !self.name.is_internal {
            self.record_key_change_event(is_new);
        }
        if let Some(changes) = &mut self.tables.key_changes
            && !self.name.is_internal
            && self.tables.ownership.serves(self.slot)
        {
            changes.add_key(self.name.key);
        }
    }

    #[cold]
    fn record_key_change_event(&mut self, is_new: bool) {
        let (database, is_removed) = (self.database(), self.position.is_none());
        let changes = self.tables.event_recorder.key_changes.get_or_insert_default();
        let known = changes.last().map(|it| &it.key).filter(|it| ***it == *self.name.key);
        let key = known.map_or_else(|| self.name.key.into(), Rc::clone);
        changes.push(KeyChange { database, key, is_new, is_removed });
    }

    /// Records a stream's removal for the clients that may be blocked on it. Blocked clients are stored as transient
    /// records, so a slot without any is skipped.
    #[cold]
    fn record_removed_stream(&mut self) {
        if self.tables.slot_totals(self.slot).0.transient_record_count > 0 {
            let lost = (self.database(), self.name.key.to_vec());
            self.tables.event_recorder.removed_streams.insert(lost);
        }
    }

    /// Records a keyspace event of this key.
    pub fn record_event(&mut self, label: EventType) {
        if self.tables.event_recorder.records_key_events() && !self.name.is_internal {
            self.tables.event_recorder.add_key_event(label, self.database(), self.name.key);
        }
    }

    /// The key's database, as clients number it.
    fn database(&self) -> u8 {
        let is_own = |&it: &u8| self.tables.stored_database(self.slot, it) == self.name.database;
        (0..DATABASES).find(is_own).expect("a mapping has every number")
    }

    fn expiry(&self) -> u64 {
        self.entry().map_or(0, Entry::expiry)
    }

    /// Runs `change` on the entry and updates all totals and indexes. `change` returns the entry's memory use, the hash
    /// of its changed part and its expiry times, both before and after.
    #[inline]
    fn change_entry_and_totals(
        &mut self,
        change: impl FnOnce(&mut Entry, u64) -> (EntrySummary, EntrySummary),
    ) {
        let position = self.position.expect("there is an entry to change");
        let table = self.tables.table_mut(self.slot);
        let (entry, sums) = table.entry_mut(position);
        let ((old_cost, old_hash, old), (cost, hash, new)) = change(entry, self.name_hash);
        sums.memory_bytes = sums.memory_bytes - old_cost.bytes + cost.bytes;
        sums.replace_hash(old_hash, hash);
        table.update_deadline(position, self.name_hash, old.earliest(), new.earliest());
        self.notify_change(false);
        self.tables.memory_bytes = self.tables.memory_bytes - old_cost.bytes + cost.bytes;
        let (old_bytes, new_bytes) = (old_cost.bytes.bytes, cost.bytes.bytes);
        self.update_memory_breakdown((old_bytes, old.expiry), (new_bytes, new.expiry));
        self.tables.v3_memory_bytes += cost.v3_memory_bytes - old_cost.v3_memory_bytes;
        self.tables.update_content_hash(old_hash, hash);
        self.reindex([Some(old), Some(new)]);
        self.tables.index_ttl(self.slot, self.name.is_internal, [old, new]);
    }

    #[inline]
    fn reindex(&mut self, change: [Option<Deadlines>; 2]) {
        self.tables.reindex(self.slot, self.name, change);
        if self.name.is_internal && MAP_RECORDS.contains(&self.name) {
            self.tables.follow_database_map(self.slot);
        }
    }

    /// Updates the memory totals of internal records and expiring keys. `old` and `new` are the entry's size and expiry.
    #[inline]
    fn update_memory_breakdown(&mut self, old: (u64, u64), new: (u64, u64)) {
        if self.name.is_internal || old.1 | new.1 != 0 {
            let parts = |(cost, expiry)| BytesByCategory::new(self.name, cost, expiry);
            self.tables.memory_breakdown.update_slot(self.slot, parts(old), parts(new));
        }
    }

    fn insert(&mut self, value: &[u8], meta: KeyMeta) {
        self.insert_entry(Entry::new(self.name, value, meta));
    }

    fn insert_entry(&mut self, mut entry: Entry) {
        entry.remember_value_hash(self.name_hash);
        let mut table = self.tables.table_mut(self.slot);
        if table.totals().transient_record_count > 0 && !self.name.is_internal {
            self.tables.remove_watch_mark(self.slot, self.name_hash);
            table = self.tables.table_mut(self.slot);
        }
        let (before, position) = (table.totals(), table.push_entry(entry));
        let entry = table.entry(position).expect("pushed just now");
        meter::charge_bytes(KEY_CHANGE_CPU_COST, entry.len());
        let (EntryMemory { bytes: cost, v3_memory_bytes }, hash, deadlines) =
            summarize_entry(entry, self.name_hash);
        let (records, marks) =
            (u32::from(self.name.is_internal), u32::from(self.name.is_transient_record()));
        self.position = Some(position);
        let sums = table.totals_mut();
        sums.memory_bytes = sums.memory_bytes + cost;
        sums.content_hash = sums.content_hash.wrapping_add(hash);
        sums.internal_count += records;
        sums.transient_record_count += marks;
        if self.tables.journal.is_open() {
            self.tables.journal.add((self.slot, position), before, UndoOp::Inserted);
        }
        if let Some(tracker) = &mut self.tables.usage_tracker {
            tracker.get_mut().insert(self.slot, position, self.tables.log_context.now_ms);
        }
        self.tables.record_table_growth(self.slot, position + 1);
        self.notify_change(true);
        self.tables.entry_count += 1;
        self.tables.internal_count += u64::from(records);
        self.tables.transient_record_count += u64::from(marks);
        self.tables.memory_bytes = self.tables.memory_bytes + cost;
        self.update_memory_breakdown((0, 0), (cost.bytes, deadlines.expiry));
        self.tables.v3_memory_bytes += v3_memory_bytes;
        self.tables.update_content_hash(0, hash);
        self.reindex([None, Some(deadlines)]);
        self.tables.index_ttl(self.slot, self.name.is_internal, [Deadlines::default(), deadlines]);
    }
}

/// An entry's memory cost, its hash (or the changing part of it) and its deadlines.
type EntrySummary = (EntryMemory, u64, Deadlines);

#[derive(Clone, Copy)]
struct EntryMemory {
    bytes: MemoryCost,
    v3_memory_bytes: i64,
}

impl EntryMemory {
    #[inline]
    fn new(entry: &Entry) -> Self {
        let v3_memory_bytes = v3_entry_bytes(entry).cast_signed();
        Self { bytes: entry_cost(entry), v3_memory_bytes }
    }
}

/// Returns an entry's memory use, hash and expiry times. Both branches compute the same thing; they are separate so
/// that the compiler can leave the code for large values out of the common one.
#[inline]
fn summarize_entry(entry: &Entry, hash: u64) -> EntrySummary {
    if entry.is_large() { summarize_big_value(entry, hash) } else { compute_summary(entry, hash) }
}

#[inline(never)]
fn summarize_big_value(entry: &Entry, hash: u64) -> EntrySummary {
    compute_summary(entry, hash)
}

#[inline(always)]
#[expect(
    clippy::inline_always,
    reason = "`summarize_entry` is to have a copy that knows the kind of entry"
)]
fn compute_summary(entry: &Entry, hash: u64) -> EntrySummary {
    (EntryMemory::new(entry), entry.content_hash_seeded(hash), entry.deadlines())
}

#[inline]
fn is_stream(entry: &Entry) -> bool {
    entry.as_large_collection().is_some_and(|large| large.kind() == Kind::Stream)
}
