//! `SWAPDB`, which touches no key. It changes the mappings through which clients' database numbers are translated.
//!
//! ```text
//! a client's number ─▶ the page's mapping ─▶ the slot's mapping ─▶ the number under which the key is stored
//! ```
//!
//! Each mapping is a record, so it is hashed, undone and snapshotted like a key. A page's serves 64 slots at once, and exists
//! only while the group serves them all. A slot leaves its group alone, so it *stands alone* in a move or a backup: its own
//! record then has the effect of both.

use std::ops::Range;

use sunstar_base::Slot;

use super::page::{PAGE_COUNT, PAGE_SLOTS, SlotPage};
use super::runs::{Piece, slots};
use super::tables::SlotTables;
use crate::collection::ValueFormat;
use crate::encoding::content_hash;
use crate::indexes::{DATABASE_MAP_RECORD, DatabaseMap, MAP_RECORDS, PAGE_MAP_RECORD};
use crate::table::{Entry, KeyMeta, Location, Name, Table};

/// The work of changing one mapping, in the meter's instructions.
const MAP_CHANGE_WORK: u64 = 64;

/// Shortens a hash to a version below 2⁴², which no write gives.
const STANDALONE_VERSION_SHIFT: u32 = 22;

impl SlotTables {
    /// Returns the number under which `slot` stores the keys of a client's `database`.
    #[inline]
    pub fn stored_database(&self, slot: Slot, database: u8) -> u8 {
        self.page_of(slot).map_or(database, |page| {
            let slot_map = page.slot_map(slot.position() % PAGE_SLOTS);
            slot_map.stored_number(page.page_map.stored_number(database))
        })
    }

    /// Translates a client-visible key name into its stored location and name, taking `SWAPDB` into account.
    #[inline]
    pub(super) fn location_after_swapdb<'a>(
        &self,
        at: Location,
        name: Name<'a>,
    ) -> (Location, Name<'a>) {
        if self.database_stats.map_count == 0 || name.is_internal {
            return (at, name);
        }
        let name = self.key_name_after_swapdb(at.slot, name);
        (Location { hash: name.hash(), ..at }, name)
    }

    /// Translates a client-visible key name into its stored name, taking `SWAPDB` into account.
    #[inline(never)]
    pub fn key_name_after_swapdb<'a>(&self, slot: Slot, name: Name<'a>) -> Name<'a> {
        Name { database: self.stored_database(slot, name.database), ..name }
    }

    /// Exchanges the keys of two databases in a run of slots. Single slots are visited only in the pages at its ends.
    pub fn swap_databases(&mut self, run: Range<u16>, one: u8, other: u8) {
        let Some(first) = Slot::new(run.start).filter(|_| one != other) else { return };
        self.note_swap_for_feeds(&run, [one, other]);
        let served_end = self.ownership.served_slots().end_of_run(first);
        let pages_end = if self.log_context.rules.swaps_pages() { served_end } else { 0 };
        let mut changes = Vec::new();
        for piece in self.pieces(run) {
            match piece {
                Piece::Page(page, _)
                    if [one, other].map(|it| page.database_size(it).0) == [0, 0] => {}
                Piece::Page(page, run) if run.end <= pages_end => {
                    let map = page.page_map.swapped([one, other]);
                    changes.extend(slots(run).take(1).map(|slot| (slot, PAGE_MAP_RECORD, map)));
                }
                Piece::Page(_, run) | Piece::Slots(_, run) => {
                    for slot in slots(run).filter(|&it| self.has_keys_of(it, [one, other])) {
                        let (page_map, slot_map) = self.copied_maps(slot);
                        let map =
                            slot_map.swapped([one, other].map(|it| page_map.stored_number(it)));
                        changes.push((slot, DATABASE_MAP_RECORD, map));
                    }
                }
            }
        }
        if changes.is_empty() {
            return;
        }
        self.record_bulk_removal();
        if let Some(key_changes) = &mut self.key_changes {
            key_changes.invalidate_all();
        }
        let meta = KeyMeta { version: self.log_context.key_version, expiry: 0 };
        for (slot, name, map) in changes {
            self.store_map(slot, name, map, meta);
        }
    }

    /// Makes all slots in the page of `slot` stand alone. Call it before one of them is replaced, or ceases to be served.
    pub fn dissolve_page_map(&mut self, slot: Slot) {
        let page = self.page_of(slot).filter(|it| it.page_map != DatabaseMap::IDENTITY);
        let Some(page) = page else { return };
        let maps: Vec<_> = slots_of_page(slot.position() / PAGE_SLOTS)
            .map(|it| (it, page.standalone_map(it)))
            .collect();
        self.store_map(maps[0].0, PAGE_MAP_RECORD, DatabaseMap::IDENTITY, KeyMeta::default());
        for (slot, map) in maps {
            self.store_map(slot, DATABASE_MAP_RECORD, map, standalone_meta(slot, map));
        }
    }

    /// Returns a copy-on-write snapshot of a slot's table, in which the slot stands alone.
    pub fn standalone_table(&self, slot: Slot) -> Table {
        self.page_of(slot).and_then(|page| page.standalone_table(slot)).unwrap_or_else(Table::new)
    }

    /// Returns the wrapping sum of the content hashes of all [standalone tables](Self::standalone_table).
    pub fn standalone_content_hash(&self) -> u64 {
        let pages = (0..PAGE_COUNT).filter_map(|number| Some((number, self.page(number)?)));
        let mapped = pages.filter(|(_, page)| page.page_map != DatabaseMap::IDENTITY);
        let deltas = mapped.flat_map(|(number, page)| {
            slots_of_page(number).map(|it| page.standalone_hash_delta(it))
        });
        deltas.fold(self.content_hash(), u64::wrapping_add)
    }

    /// Returns whether `slot` has keys of one of `databases`.
    pub(super) fn has_keys_of(&self, slot: Slot, databases: [u8; 2]) -> bool {
        databases.into_iter().any(|database| self.key_count_in(slot, database) > 0)
    }

    /// Updates the page's copies of the mappings that `slot` records, and its counts of keys, if a mapping has changed.
    pub(super) fn follow_database_map(&mut self, slot: Slot) {
        if self.recorded_map(slot, DATABASE_MAP_RECORD) == self.copied_maps(slot).1 {
            return self.copy_page_map(slot);
        }
        self.adjust_page_counts(slot, u64::strict_sub, u64::wrapping_sub);
        self.copy_database_map(slot);
        self.adjust_page_counts(slot, u64::strict_add, u64::wrapping_add);
    }

    /// Updates the page's copies of the mappings that `slot` records. The slot's keys must not be in the page's counts.
    pub(super) fn copy_database_map(&mut self, slot: Slot) {
        self.copy_page_map(slot);
        let map = self.recorded_map(slot, DATABASE_MAP_RECORD);
        if map != self.copied_maps(slot).1 {
            let maps = &mut self.page_mut(slot).slot_maps;
            maps.get_or_insert_with(|| Box::new([DatabaseMap::IDENTITY; _]))
                [slot.position() % PAGE_SLOTS] = map;
        }
    }

    fn copy_page_map(&mut self, slot: Slot) {
        if slot.position().is_multiple_of(PAGE_SLOTS)
            && let map = self.recorded_map(slot, PAGE_MAP_RECORD)
            && map != self.copied_maps(slot).0
        {
            self.page_mut(slot).page_map = map;
        }
    }

    fn store_map(&mut self, slot: Slot, name: Name<'_>, map: DatabaseMap, meta: KeyMeta) {
        let mut record = self.raw_cursor(slot, name);
        if map == DatabaseMap::IDENTITY {
            record.remove();
        } else {
            record.put_with_meta(&map.0, meta);
        }
        sunstar_meter::tick(MAP_CHANGE_WORK);
    }

    fn recorded_map(&self, slot: Slot, name: Name<'_>) -> DatabaseMap {
        let table = self.table(slot).filter(|_| self.database_stats.map_count > 0);
        table.map_or(DatabaseMap::IDENTITY, |it| DatabaseMap::from_record(it, name))
    }

    /// Returns the page's copies of its own mapping and of that of `slot`.
    fn copied_maps(&self, slot: Slot) -> (DatabaseMap, DatabaseMap) {
        let maps = |page: &SlotPage| (page.page_map, page.slot_map(slot.position() % PAGE_SLOTS));
        self.page_of(slot).map_or((DatabaseMap::IDENTITY, DatabaseMap::IDENTITY), maps)
    }

    #[inline]
    pub(super) fn page_of(&self, slot: Slot) -> Option<&SlotPage> {
        self.page(slot.position() / PAGE_SLOTS)
    }
}

impl SlotPage {
    /// Returns a copy-on-write snapshot of a slot's table, in which the slot stands alone. Only its entries and
    /// its content hash are exact.
    pub fn standalone_table(&self, slot: Slot) -> Option<Table> {
        let mut table = self.table(slot.position() % PAGE_SLOTS)?.clone();
        if self.page_map != DatabaseMap::IDENTITY {
            for name in MAP_RECORDS {
                if let Some(position) = table.find(name.hash(), name) {
                    table.remove(position);
                }
            }
            let map = self.standalone_map(slot);
            if map != DatabaseMap::IDENTITY {
                table.push(DATABASE_MAP_RECORD, &map.0, standalone_meta(slot, map));
            }
            table.totals_mut().content_hash = self.standalone_hash(slot);
        }
        Some(table)
    }

    /// Returns the content hash of [`Self::standalone_table`], and copies nothing.
    pub fn standalone_hash(&self, slot: Slot) -> u64 {
        let hash =
            self.table(slot.position() % PAGE_SLOTS).map_or(0, |table| table.totals().content_hash);
        hash.wrapping_add(self.standalone_hash_delta(slot))
    }

    fn standalone_hash_delta(&self, slot: Slot) -> u64 {
        if self.page_map == DatabaseMap::IDENTITY {
            return 0;
        }
        let map = Some(self.standalone_map(slot)).filter(|&it| it != DatabaseMap::IDENTITY);
        let added = map.map_or(0, |map| {
            DATABASE_MAP_RECORD.content_hash_delta(
                ValueFormat::String,
                &map.0,
                standalone_meta(slot, map),
            )
        });
        self.map_records(slot).map(Entry::content_hash).fold(added, u64::wrapping_sub)
    }

    /// Returns the one mapping that has the effect of both in `slot`. A slot with nothing else needs none.
    fn standalone_map(&self, slot: Slot) -> DatabaseMap {
        let is_used = self
            .table(slot.position() % PAGE_SLOTS)
            .is_some_and(|it| it.len() > self.map_records(slot).count());
        if is_used {
            self.page_map.then(self.slot_map(slot.position() % PAGE_SLOTS))
        } else {
            DatabaseMap::IDENTITY
        }
    }

    fn map_records(&self, slot: Slot) -> impl Iterator<Item = &Entry> {
        let table =
            self.table(slot.position() % PAGE_SLOTS).filter(|it| it.totals().internal_count > 0);
        MAP_RECORDS.into_iter().filter_map(move |name| table?.get(name))
    }
}

/// Returns the version of a slot's record once it includes the page's mapping. It depends on no log entry, so the slot has the
/// same hash in every export, and after [`SlotTables::dissolve_page_map`].
///
/// An entry's hash is a sum of terms for its value and its version, and has none for its slot. So the version must bind
/// the mapping to the slot. Otherwise two slots could trade their mappings, and a backup would find the group's hash unchanged.
fn standalone_meta(slot: Slot, map: DatabaseMap) -> KeyMeta {
    let version = content_hash::of_bytes(slot.number().into(), &map.0) >> STANDALONE_VERSION_SHIFT;
    KeyMeta { version, expiry: 0 }
}

fn slots_of_page(number: usize) -> impl Iterator<Item = Slot> {
    let positions = number * PAGE_SLOTS..(number + 1) * PAGE_SLOTS;
    positions.filter_map(|it| Slot::new(it.try_into().ok()?))
}
