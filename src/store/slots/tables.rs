//! The tables of all slots of a group, shared with its snapshots.
//!
//! Two levels of reference counts: a page of 64 slots, and a table per slot. A snapshot clones the
//! references to the pages, 256 at most. The first write into a page that a snapshot still holds
//! copies its 64 references, the first write to such a table copies references and the few keys beside
//! the one that is written (`table`); nothing else pays.
//! A group that owns few slots, or whose slots are empty, holds no pages for them.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use sunstar_base::Slot;
use sunstar_meter as meter;

use super::breakdown::Breakdown;
use super::discarded::{AT_ONCE, Discarded};
use super::journal::{Cleared, Journal, Step};
use super::moment::Moment;
use super::ownership::Ownership;
use super::page::{PAGE_SLOTS, PAGES, Page, Pages};
use super::uses::Uses;
use crate::allocation::Bytes;
use crate::effects::{Changes, Recorder};
use crate::indexes::{Databases, Expiries, LockIndex, Offsets, PreparedIndex, SlotLockIndex};
use crate::table::{Deadlines, Entry, Located, Name, Sums, Table, scan_rank};

/// Slots, and keys of each, that an average goes by, at most.
const SAMPLES_MAX: usize = 16;

/// What time a read has it. The log may be behind: nobody may have written for a while.
#[derive(Debug, Default)]
pub(super) struct Reading {
    /// In milliseconds of log time; 0 while nothing is read.
    pub(super) now_ms: Cell<u64>,
    /// The latest expiry that the read met of what is due by then, and not by the log.
    pub(super) met: Cell<u64>,
}

/// The tables of all slots of a group.
pub struct SlotTables {
    /// `PAGES` of them.
    pub(super) pages: Pages,
    /// The states of all slots; those that are absent are empty.
    pub(super) ownership: Rc<Ownership>,
    /// Keys in all tables.
    pub(super) keys: u64,
    /// What all entries count for (`footprint`): a function of content alone.
    pub(super) bytes: Bytes,
    /// Follows their nominal cost as single keys change. Only its differences within a call mean anything.
    pub(super) nominal_bytes: i64,
    /// The sum of the hashes of all entries, each under its name: equal content, equal sum, whatever the
    /// order.
    pub(super) content: u64,
    /// Entries that are no client's.
    pub(super) records: u64,
    /// Entries of those that mark keys which are not there.
    pub(super) marks: u64,
    /// How much of `bytes` is records, and expiring keys.
    pub(super) breakdown: Breakdown,
    /// What is to go when: follows from the entries.
    pub(super) expiries: Expiries,
    pub(super) databases: Databases,
    pub(super) prepared: PreparedIndex,
    pub(super) locks: LockIndex,
    pub(super) slot_locks: SlotLockIndex,
    /// The version of the last entry at which keys may have gone without a trace in their page. No part of the state.
    upheaval: u64,
    /// When it is, in the log.
    pub(super) moment: Moment,
    /// What a read goes by meanwhile. No part of the state.
    pub(super) reading: Reading,
    /// What was dropped and is not freed yet. No part of the state.
    pub(super) discarded: Discarded,
    pub(super) journal: Journal,
    /// What changed, if anybody wants to know. No part of the state.
    pub(super) changes: Option<Box<Changes>>,
    /// Events for subscribers. No part of the state.
    pub(super) recorder: Recorder,
    /// Keys removed for being due since that was last asked. No part of the state.
    pub(super) expired: u64,
    /// The same of those that were evicted.
    pub(super) evicted: u64,
    /// How keys are used, while the cluster evicts. No part of the state.
    pub(super) uses: Option<Box<RefCell<Uses>>>,
}

/// Something that has a group's present tables, such as its state machine.
pub trait HasTables {
    /// The tables as they are now.
    fn slot_tables(&self) -> &SlotTables;
}

impl SlotTables {
    /// Empty tables.
    pub fn new(ownership: Ownership) -> Self {
        Self {
            pages: vec![None; PAGES],
            ownership: Rc::new(ownership),
            keys: 0,
            bytes: Bytes::default(),
            nominal_bytes: 0,
            content: 0,
            records: 0,
            marks: 0,
            breakdown: Breakdown::default(),
            expiries: Expiries::default(),
            databases: Databases::default(),
            prepared: PreparedIndex::default(),
            locks: LockIndex::default(),
            slot_locks: SlotLockIndex::default(),
            upheaval: 0,
            moment: Moment::default(),
            reading: Reading::default(),
            discarded: Discarded::default(),
            journal: Journal::default(),
            changes: None,
            recorder: Recorder::default(),
            expired: 0,
            evicted: 0,
            uses: None,
        }
    }

    /// Empty tables with all slots, to try commands on. What is due there is hidden, and never freed.
    pub fn scratch() -> Self {
        Self {
            expiries: Expiries::off(Offsets::default()),
            breakdown: Breakdown::off(),
            ..Self::new(Ownership::unhashed())
        }
    }

    /// The same with these keys, which they share until either side writes.
    #[must_use]
    pub fn fork(&self) -> Self {
        Self {
            pages: self.share(),
            keys: self.keys,
            bytes: self.bytes,
            records: self.records,
            marks: self.marks,
            breakdown: Breakdown::off(),
            expiries: Expiries::off(self.offsets().clone()),
            databases: self.databases.clone(),
            ..Self::new(Ownership::unhashed())
        }
    }

    /// What time it is in `slot` for whoever reads or changes something, in milliseconds.
    #[inline]
    pub fn now_ms(&self, slot: Slot) -> u64 {
        let log_time = self.read_time_ms();
        log_time.saturating_add_signed(self.offsets().of(slot))
    }

    /// What is to be added to the time of `slot` for the time of day, in milliseconds.
    pub fn date_ahead_ms(&self, slot: Slot) -> i64 {
        self.moment.date_ahead_ms.saturating_sub(self.offsets().of(slot))
    }

    /// How far the time of each slot is ahead of the group's.
    #[inline]
    pub const fn offsets(&self) -> &Offsets {
        self.expiries.offsets()
    }

    /// The slot's time is so many milliseconds ahead of the group's from now on.
    pub fn set_offset(&mut self, slot: Slot, offset: i64) {
        if self.journal.is_open() {
            self.journal.add((slot, 0), Sums::default(), Step::Offset(self.offsets().of(slot)));
        }
        self.expiries.set_offset(slot, offset);
    }

    /// The log time at which an entry of `slot` goes, if it does.
    #[inline]
    fn due_at(&self, slot: Slot, entry: &Entry) -> Option<u64> {
        let expiry = entry.expiry();
        (expiry != 0).then(|| self.offsets().log_time(slot, expiry))
    }

    /// Whether a lock with this expiry counts. A copy of its record in a slot that is on its way here does not.
    #[inline]
    pub(super) fn is_in_force(&self, keeper: Slot, expiry: u64) -> bool {
        let due = if expiry == 0 { u64::MAX } else { self.offsets().log_time(keeper, expiry) };
        let counts = self.moment.now_ms < due && self.owns(keeper);
        // A read's own clock must not end it, because the log may still let its commands in. So the read waits for the log's
        // time, which on a full disk passes only for those who wait.
        if counts && due <= self.reading.now_ms.get() {
            self.reading.met.set(self.reading.met.get().max(due));
        }
        counts
    }

    /// The time of the current read, or else the log's, in milliseconds.
    #[inline]
    pub fn read_time_ms(&self) -> u64 {
        self.moment.now_ms.max(self.reading.now_ms.get())
    }

    /// What is read until [`Self::end_reading`] is read at that time.
    #[inline]
    pub fn begin_reading(&self, now_ms: u64) {
        self.reading.now_ms.set(now_ms);
    }

    /// Returns the latest expiry that was met of what is due by the time of the read, and not by the log; 0 if
    /// there was none.
    #[inline]
    pub fn end_reading(&self) -> u64 {
        self.reading.now_ms.set(0);
        self.reading.met.take()
    }

    /// When it is, in the log.
    #[inline]
    pub const fn moment(&self) -> Moment {
        self.moment
    }

    /// Says when it is, in the log.
    #[inline]
    pub const fn set_moment(&mut self, moment: Moment) {
        self.moment = moment;
    }

    /// The events for subscribers.
    #[inline]
    pub const fn recorder(&self) -> &Recorder {
        &self.recorder
    }

    /// The same, to add or take events.
    #[inline]
    pub const fn recorder_mut(&mut self) -> &mut Recorder {
        &mut self.recorder
    }

    /// From now on notes which keys change; returns whether it did not before.
    #[inline]
    pub fn note_changes(&mut self) -> bool {
        let is_new = self.changes.is_none();
        self.changes.get_or_insert_default();
        is_new
    }

    /// Notes changes no longer.
    #[inline]
    pub fn ignore_changes(&mut self) {
        self.changes = None;
    }

    /// The keys that have changed, if they are noted.
    #[inline]
    pub fn changes_mut(&mut self) -> Option<&mut Changes> {
        self.changes.as_deref_mut()
    }

    /// How many keys were removed for being due since this was last asked.
    #[inline]
    pub fn take_expired(&mut self) -> u64 {
        std::mem::take(&mut self.expired)
    }

    /// Whether commands for `slot` are executed here.
    #[inline]
    pub fn serves(&self, slot: Slot) -> bool {
        self.owns(slot) && !self.is_slot_locked(slot)
    }

    /// The same if no pipeline had locked it. Expiry has no order to keep with pipelines, and surveys of the keyspace wait once for all locks.
    pub fn serves_or_has_slot_lock(&self, slot: Slot) -> bool {
        self.owns(slot) && !self.prepared.has(slot)
    }

    /// The same if no transaction held it either.
    #[inline]
    pub fn owns(&self, slot: Slot) -> bool {
        self.ownership.serves(slot)
    }

    /// With [`Self::upheaval`], it stays the same for as long as no key of the slot goes.
    pub fn last_removal(&self, slot: Slot) -> u64 {
        let page = self.page(slot.position() / PAGE_SLOTS);
        page.map_or(0, |page| page.last_removal[slot.position() % PAGE_SLOTS])
    }

    /// The version of the last entry at which keys may have gone without showing in [`Self::last_removal`].
    pub const fn upheaval(&self) -> u64 {
        self.upheaval
    }

    /// Keys may go now, or may have gone, of which their pages know nothing.
    pub const fn note_upheaval(&mut self) {
        self.upheaval = self.moment.version;
    }

    /// The entry of this name had the first deadlines and now has the second. `None`: it is not there.
    #[inline]
    pub(super) fn reindex(&mut self, slot: Slot, name: Name<'_>, change: [Option<Deadlines>; 2]) {
        let expiries = change.map(|it| it.map(|it| it.key));
        self.databases.replace(slot, name, expiries);
        if name.is_record {
            self.prepared.note(slot, name, expiries[1].is_some());
            self.locks.note(slot, name, expiries[1]);
            self.slot_locks.note(slot, name, expiries[1]);
        }
    }

    /// The same for the index of expiries, once the slot's table knows of the change.
    #[inline]
    pub(super) fn refile(&mut self, slot: Slot, is_record: bool, [old, new]: [Deadlines; 2]) {
        if old.key | old.field | new.key | new.field != 0 {
            self.refile_expiring(slot, is_record, [old, new]);
        }
    }

    #[inline(never)]
    fn refile_expiring(&mut self, slot: Slot, is_record: bool, [old, new]: [Deadlines; 2]) {
        if (old.key == 0) != (new.key == 0) && !is_record {
            self.expiries.count_key(slot, new.key != 0);
        }
        if old.first() != new.first() {
            let first_left = || table_in(&self.pages, slot).map_or(0, Table::first_deadline);
            self.expiries.replace(slot, old.first(), new.first(), first_left);
        }
    }

    /// The states of all slots.
    #[inline]
    pub fn ownership(&self) -> &Ownership {
        &self.ownership
    }

    /// The same as they are now.
    pub fn share_ownership(&self) -> Rc<Ownership> {
        self.ownership.clone()
    }

    /// The states of all slots, to change them.
    pub fn ownership_mut(&mut self) -> &mut Ownership {
        self.note_upheaval();
        self.locks.has_changed = true;
        Rc::make_mut(&mut self.ownership)
    }

    /// Entries held: keys, what is due and not removed yet included, and records.
    #[inline]
    pub const fn keys(&self) -> u64 {
        self.keys
    }

    /// Entries of those that are no client's.
    #[inline]
    pub const fn records(&self) -> u64 {
        self.records
    }

    /// Entries of those that mark keys which are not there.
    #[inline]
    pub const fn marks(&self) -> u64 {
        self.marks
    }

    /// Keys that are to go by themselves.
    #[inline]
    pub const fn expiring_keys(&self) -> u64 {
        self.expiries.count()
    }

    /// How long keys that expire have on average, in milliseconds, going by some of them: the same number of
    /// each of some slots.
    pub fn mean_lifetime(&self) -> Option<u64> {
        let apart = |count: usize| count.div_ceil(SAMPLES_MAX).max(1);
        let step = apart(self.expiries.firsts().count());
        let (mut sum, mut count) = (0, 0);
        for (first, slot) in self.expiries.firsts().step_by(step) {
            let Some(table) = self.table(slot) else { continue };
            let places = (0..table.len()).step_by(apart(table.len()));
            let keys = places.filter_map(|place| table.entry(place)).filter(|it| !it.is_record());
            let mut expiries: Vec<u64> =
                keys.filter_map(|entry| self.due_at(slot, entry)).collect();
            if expiries.is_empty() && table.sums().records == 0 {
                expiries.push(first);
            }
            let left = expiries.iter().map(|expiry| expiry.saturating_sub(self.moment.now_ms));
            sum += left.map(u128::from).sum::<u128>();
            count += expiries.len() as u128;
        }
        u64::try_from(sum.checked_div(count)?).ok()
    }

    /// Bytes held, about, by the count of the present rules.
    #[inline]
    pub const fn bytes(&self) -> u64 {
        self.bytes.by(self.moment.rules)
    }

    /// A count that has grown by the nominal cost of what single keys gained, since any earlier reading.
    pub const fn nominal_bytes(&self) -> i64 {
        self.nominal_bytes
    }

    /// A hash of all keys and values.
    pub const fn content_hash(&self) -> u64 {
        self.content
    }

    /// The same, by looking at every one of them.
    pub fn recomputed_content_hash(&self) -> u64 {
        self.entries().map(Entry::recomputed_content_hash).fold(0, u64::wrapping_add)
    }

    /// References to all pages as they are now: later writes do not show through them.
    pub fn share(&self) -> Pages {
        self.pages.clone()
    }

    /// The page of this number, if it holds keys.
    pub(crate) fn page(&self, number: usize) -> Option<&Page> {
        self.pages[number].as_deref()
    }

    /// A reference to the table of one slot as it is now.
    pub fn share_table(&self, slot: Slot) -> Table {
        self.table(slot).map_or_else(Table::new, Table::clone)
    }

    /// What the content of a slot comes to, and how many entries there are.
    #[inline]
    pub fn slot_sums(&self, slot: Slot) -> (Sums, usize) {
        self.table(slot).map_or_else(Default::default, |table| (table.sums(), table.len()))
    }

    /// The entries of a slot, from the position `from` on, in the table's order.
    pub fn slot_entries(&self, slot: Slot, from: usize) -> impl Iterator<Item = &Entry> {
        let table = self.table(slot);
        (from..).map_while(move |position| {
            meter::charge(6);
            table?.entry(position)
        })
    }

    /// Meets the entries of a slot at `cursor`, and returns the next cursor, or 0 at the end. A scan from 0 to the end
    /// meets every key that is there all the while.
    pub fn scan<'a>(&'a self, slot: Slot, cursor: u32, meet: impl FnMut(&'a Entry)) -> u32 {
        self.table(slot).map_or(0, |table| table.scan(cursor, meet))
    }

    /// About `count` entries of a slot from `cursor` on, each with the cursor behind it, and whether more may follow. Unlike
    /// the steps of [`Self::scan`] they follow from the content alone, so replicas agree on them.
    pub fn scan_exactly(
        &self,
        slot: Slot,
        cursor: u32,
        count: usize,
    ) -> (Vec<(u32, &Entry)>, bool) {
        let Some(table) = self.table(slot) else { return (Vec::new(), false) };
        let (mut found, mut next) = (Vec::new(), cursor);
        loop {
            meter::pace(4);
            next = table.scan(next, |entry| found.push((scan_rank(entry), entry)));
            if next == 0 || found.len() > count {
                found.retain(|&(rank, _)| rank >= cursor.reverse_bits());
            }
            if next == 0 || found.len() > count {
                break;
            }
        }
        found.sort_unstable_by_key(|&(rank, entry)| (rank, entry.key(), entry.name().database));
        // No cursor lies between entries of one rank, or behind the highest.
        let last = (found.len() > count).then(|| found[count.max(1) - 1].0);
        found.retain(|&(rank, _)| last.is_none_or(|last| rank <= last));
        for (rank, _) in &mut found {
            *rank = rank.saturating_add(1).reverse_bits();
        }
        (found, last.is_some_and(|last| last < u32::MAX))
    }

    /// The hash of the content of one slot.
    pub fn slot_content_hash(&self, slot: Slot) -> u64 {
        self.table(slot).map_or(0, |table| table.sums().content)
    }

    /// Takes all keys out of a slot. Their memory is given back by [`Self::reclaim`], if they are many.
    pub fn clear(&mut self, slot: Slot) {
        if self.table(slot).is_none() {
            return;
        }
        self.note_upheaval();
        self.prepared.clear(slot);
        self.locks.clear(slot);
        self.slot_locks.clear(slot);
        if let Some(uses) = &mut self.uses {
            uses.get_mut().clear(slot);
        }
        if self.owns(slot)
            && let Some(changes) = &mut self.changes
        {
            changes.add_any();
        }
        let table = self.table_place(slot).take().expect("looked at above");
        let sums @ Sums { bytes, content, records, marks } = table.sums();
        self.keys -= table.len() as u64;
        self.records -= u64::from(records);
        self.marks -= u64::from(marks);
        let (expiries, sizes) = (self.expiries.clear(slot), self.databases.clear(slot, &table));
        self.bytes = self.bytes - bytes;
        self.replace_hash(content, 0);
        let cleared = Cleared { table, expiries, sizes, parts: self.breakdown.clear(slot) };
        if self.journal.is_open() {
            self.journal.add((slot, 0), sums, Step::Cleared(Box::new(cleared)));
        } else {
            self.discard(cleared);
        }
    }

    pub(super) fn discard(&mut self, Cleared { table, .. }: Cleared) {
        meter::pace(10 * table.len().min(AT_ONCE) as u64);
        self.discarded.push(table);
    }

    /// A planted bug: takes what is no client's out of a slot.
    pub fn forget_records(&mut self, slot: Slot) {
        let records = self.slot_entries(slot, 0).filter(|entry| entry.is_record());
        let records: Vec<Vec<u8>> = records.map(|entry| entry.key().to_vec()).collect();
        for key in records {
            self.raw_cursor(slot, Name::of_record(&key)).remove();
        }
    }

    /// Frees about `keys_max` keys of dropped slots. Returns whether more can be freed now.
    pub fn reclaim(&mut self, keys_max: usize) -> bool {
        self.discarded.free(keys_max)
    }

    /// Frees discarded values in proportion to the work of the current call. To be called after each command.
    #[inline]
    pub fn reclaim_in_step(&mut self) {
        self.discarded.keep_pace();
    }

    /// Keys of dropped slots whose memory is not given back yet.
    pub fn unreclaimed_keys(&self) -> usize {
        self.discarded.keys() + self.discarded.subtrees()
    }

    /// All entries, slot by slot, in their tables' order.
    pub fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.pages
            .iter()
            .flatten()
            .flat_map(|page| page.tables.iter().flatten())
            .flat_map(Table::entries)
    }

    /// What is there under that name, and not due.
    #[inline]
    pub fn live(&self, slot: Slot, name: Name<'_>) -> Option<&Entry> {
        self.live_at(Located { slot, hash: name.hash() }, name)
    }

    /// The same where it is known where to look.
    #[inline]
    pub fn live_at(&self, at: Located, name: Name<'_>) -> Option<&Entry> {
        self.stored_at(at, name).filter(|entry| !self.is_gone(at.slot, entry))
    }

    /// What is there under that name, be it due.
    #[inline]
    pub(super) fn stored_at(&self, at: Located, name: Name<'_>) -> Option<&Entry> {
        let (at, name) = self.locate(at, name);
        let table = self.table(at.slot)?;
        table.entry(table.find(at.hash, name)?)
    }

    /// The keys of a slot, if there ever were any.
    #[inline]
    pub(crate) fn table(&self, slot: Slot) -> Option<&Table> {
        table_in(&self.pages, slot)
    }

    /// The slot's place for a table in a page that no snapshot holds.
    #[inline]
    pub(super) fn table_place(&mut self, slot: Slot) -> &mut Option<Table> {
        &mut self.page_mut(slot).tables[slot.position() % PAGE_SLOTS]
    }

    #[inline]
    pub(super) fn page_mut(&mut self, slot: Slot) -> &mut Page {
        let page = &mut self.pages[slot.position() / PAGE_SLOTS];
        Rc::make_mut(page.get_or_insert_with(|| Rc::new(Page::EMPTY)))
    }

    /// In the place of content of the hash `old` is now one of the hash `new`.
    #[inline]
    pub(super) const fn replace_hash(&mut self, old: u64, new: u64) {
        self.content = self.content.wrapping_sub(old).wrapping_add(new);
    }

    /// The slot's table; an empty one is made if there is none.
    #[inline]
    pub(super) fn table_mut(&mut self, slot: Slot) -> &mut Table {
        self.table_place(slot).get_or_insert_with(Table::new)
    }
}

#[inline]
fn table_in(pages: &Pages, slot: Slot) -> Option<&Table> {
    pages[slot.position() / PAGE_SLOTS].as_ref()?.table(slot.position() % PAGE_SLOTS)
}
