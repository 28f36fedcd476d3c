//! The tables of all slots of a group, shared with its snapshots.
//!
//! Two levels of reference counts: a page of 64 slots, and a table per slot. A snapshot clones the references to the
//! pages, 256 at most. The first write into a page that a snapshot still holds copies its 64 references, the first
//! write to such a table copies references and the few keys beside the one that is written (`table`); no other
//! operation copies anything. A group that owns few slots, or whose slots are empty, holds no pages for them.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use sunstar_base::Slot;
use sunstar_meter as meter;

use super::breakdown::MemoryBreakdown;
use super::discarded::{DiscardedTables, EAGER_FREE_KEYS_MAX};
use super::feed_changes::FeedChanges;
use super::journal::{ClearedSlot, UndoJournal, UndoOp};
use super::log_context::LogEntryContext;
use super::ownership::Ownership;
use super::page::{PAGE_COUNT, PAGE_SLOTS, Pages, SlotPage};
use super::usage::UsageTracker;
use crate::allocation::MemoryCost;
use crate::effects::{EventRecorder, KeyChangeLog};
use crate::indexes::{
    DatabaseStats, ExpiryIndex, FeedIndex, LockIndex, PreparedTxnIndex, SlotClockOffsets,
    SlotLockIndex, size_of_key,
};
use crate::table::{
    Deadlines, Entry, Location, Name, SECTION_LEN, Table, TableTotals, scan_order_position,
};

/// The maximum number of slots, and of keys per slot, sampled for the average TTL.
const TTL_SAMPLES_MAX: usize = 16;

/// What [`SlotTables::slot_entries`] charges for each entry, and for finding that none is left.
pub const ENTRY_LOOKUP_WORK: u64 = 6;

/// The time at which the running read checks expiry. It may be ahead of log time if there were no recent writes.
#[derive(Debug, Default)]
pub(super) struct ReadExpiryClock {
    /// The time at which the running read checks expiry, in milliseconds on the log's clock. Zero outside a read.
    pub(super) now_ms: Cell<u64>,
    /// The latest expiry time that has passed by the current read's clock, but not by the last log entry's timestamp.
    pub(super) expiry_seen_ahead_of_log: Cell<u64>,
}

/// The tables of all slots of a group.
pub struct SlotTables {
    /// The pages of slot tables. The length is always `PAGE_COUNT`.
    pub(super) slot_table_pages: Pages,
    /// The ownership state of every slot. A slot in the `Absent` state has no keys.
    pub(super) ownership: Rc<Ownership>,
    /// The number of entries in all tables, including internal records.
    pub(super) entry_count: u64,
    /// The memory estimate of all entries (see `footprint`), which depends only on their content.
    pub(super) memory_bytes: MemoryCost,
    /// A memory counter that uses the formula of cluster versions 1 to 3. Only its change during a command matters.
    pub(super) v3_memory_bytes: i64,
    /// The content hash: the sum of all entries' hashes, each seeded by its name. Independent of entry order.
    pub(super) hash: u64,
    /// The number of internal records, which are entries that are not user keys.
    pub(super) internal_count: u64,
    /// The number of transient internal records, such as those that track `WATCH` on absent keys.
    pub(super) transient_record_count: u64,
    /// The share of `memory_bytes` used by internal records and by expiring keys.
    pub(super) memory_breakdown: MemoryBreakdown,
    /// The expiry index, derived from the entries.
    pub(super) expiries: ExpiryIndex,
    pub(super) database_stats: DatabaseStats,
    pub(super) prepared_txns: PreparedTxnIndex,
    pub(super) locks: LockIndex,
    pub(super) slot_locks: SlotLockIndex,
    pub(super) feeds: FeedIndex,
    pub(super) feed_changes: FeedChanges,
    /// The version of the last log entry that may have removed keys without updating `last_key_removal_version`.
    /// Not replicated.
    last_bulk_removal_version: u64,
    /// The key version, time and cluster version rules of the log entry being applied.
    pub(super) log_context: LogEntryContext,
    /// The time at which the running read checks key expiry. Not replicated.
    pub(super) read_clock: ReadExpiryClock,
    /// Dropped tables and values that are not freed yet. Not replicated.
    pub(super) discarded_tables: DiscardedTables,
    pub(super) journal: UndoJournal,
    /// The changed keys, if they are tracked for cache invalidation. Not replicated.
    pub(super) key_changes: Option<Box<KeyChangeLog>>,
    /// The queue of pub/sub events. Not replicated.
    pub(super) event_recorder: EventRecorder,
    /// The number of keys expired since the last `take_expired_count`. Not replicated.
    pub(super) expired_count: u64,
    /// The number of keys evicted since the last `take_evicted_count`. Not replicated.
    pub(super) evicted_count: u64,
    /// The LRU or LFU access statistics, present while eviction is enabled. Not replicated.
    pub(super) usage_tracker: Option<Box<RefCell<UsageTracker>>>,
}

/// A type that provides a group's current tables, such as its state machine.
pub trait HasSlotTables {
    /// Returns the group's current tables.
    fn slot_tables(&self) -> &SlotTables;
}

impl SlotTables {
    /// Creates empty tables with the given slot ownership.
    pub fn new(ownership: Ownership) -> Self {
        Self {
            slot_table_pages: vec![None; PAGE_COUNT],
            ownership: Rc::new(ownership),
            entry_count: 0,
            memory_bytes: MemoryCost::default(),
            v3_memory_bytes: 0,
            hash: 0,
            internal_count: 0,
            transient_record_count: 0,
            memory_breakdown: MemoryBreakdown::default(),
            expiries: ExpiryIndex::default(),
            database_stats: DatabaseStats::default(),
            prepared_txns: PreparedTxnIndex::default(),
            locks: LockIndex::default(),
            slot_locks: SlotLockIndex::default(),
            feeds: FeedIndex::default(),
            feed_changes: FeedChanges::default(),
            last_bulk_removal_version: 0,
            log_context: LogEntryContext::default(),
            read_clock: ReadExpiryClock::default(),
            discarded_tables: DiscardedTables::default(),
            journal: UndoJournal::default(),
            key_changes: None,
            event_recorder: EventRecorder::default(),
            expired_count: 0,
            evicted_count: 0,
            usage_tracker: None,
        }
    }

    /// Creates empty tables for temporary key copies, serving all slots. Expired keys are hidden but never freed.
    pub fn new_scratch() -> Self {
        Self {
            expiries: ExpiryIndex::new_disabled(SlotClockOffsets::default()),
            memory_breakdown: MemoryBreakdown::new_disabled(),
            ..Self::new(Ownership::serving_all_without_hash())
        }
    }

    /// Returns a copy-on-write clone of the group's keys, on which commands can be tried without real effect.
    #[must_use]
    pub fn scratch_copy(&self) -> Self {
        Self {
            slot_table_pages: self.snapshot_pages(),
            entry_count: self.entry_count,
            memory_bytes: self.memory_bytes,
            internal_count: self.internal_count,
            transient_record_count: self.transient_record_count,
            memory_breakdown: MemoryBreakdown::new_disabled(),
            expiries: ExpiryIndex::new_disabled(self.offsets().clone()),
            database_stats: self.database_stats.clone(),
            ..Self::new(Ownership::serving_all_without_hash())
        }
    }

    /// Returns the time, in milliseconds, by which the keys of `slot` expire: log time plus the slot's clock offset.
    #[inline]
    pub fn now_ms(&self, slot: Slot) -> u64 {
        let log_time = self.read_time_ms();
        log_time.saturating_add_signed(self.offsets().get(slot))
    }

    /// Returns the milliseconds to add to the clock of `slot` to get the wall-clock time.
    pub fn wall_clock_offset_ms(&self, slot: Slot) -> i64 {
        self.log_context.log_to_wall_ms.saturating_sub(self.offsets().get(slot))
    }

    /// Returns the offset of each slot's clock from the group's log time.
    #[inline]
    pub const fn offsets(&self) -> &SlotClockOffsets {
        self.expiries.slot_clock_offsets()
    }

    /// Sets the slot's clock to run `offset` milliseconds ahead of the group's log time.
    pub fn set_clock_offset(&mut self, slot: Slot, offset: i64) {
        if self.journal.is_open() {
            let undo = UndoOp::ClockOffset(self.offsets().get(slot));
            self.journal.add((slot, 0), TableTotals::default(), undo);
        }
        self.expiries.set_clock_offset(slot, offset);
    }

    /// Returns the log time at which an entry of `slot` expires, if it has an expiry.
    #[inline]
    fn expires_at(&self, slot: Slot, entry: &Entry) -> Option<u64> {
        let expiry = entry.expiry();
        (expiry != 0).then(|| self.offsets().to_log_time(slot, expiry))
    }

    /// Returns whether a lock stored in `record_slot` is in force: unexpired, and not in a slot still being imported.
    #[inline]
    pub(super) fn is_lock_active(&self, record_slot: Slot, expiry: u64) -> bool {
        let due =
            if expiry == 0 { u64::MAX } else { self.offsets().to_log_time(record_slot, expiry) };
        let counts = self.log_context.now_ms < due && self.owns(record_slot);
        // The lock has expired by the read's clock, but not by the log's, so its holder may still write. Make the read
        // wait for a log entry with a later timestamp. On a full disk, one is appended only if a request waits for it.
        if counts && due <= self.read_clock.now_ms.get() {
            self.read_clock.expiry_seen_ahead_of_log.update(|seen| seen.max(due));
        }
        counts
    }

    /// Returns the current read's time, or log time if that is later, in milliseconds.
    #[inline]
    pub fn read_time_ms(&self) -> u64 {
        self.log_context.now_ms.max(self.read_clock.now_ms.get())
    }

    /// Sets the clock for reads to `now_ms` until [`Self::reset_read_clock`] is called.
    #[inline]
    pub fn set_read_clock(&self, now_ms: u64) {
        self.read_clock.now_ms.set(now_ms);
    }

    /// Resets the clock that a read used, which may be ahead of the last log entry's timestamp. Returns the latest
    /// expiry time that had passed for the read but not yet for the log, or 0.
    #[inline]
    pub fn reset_read_clock(&self) -> u64 {
        self.read_clock.now_ms.set(0);
        self.read_clock.expiry_seen_ahead_of_log.take()
    }

    /// Returns the key version, time and cluster version rules of the log entry being applied.
    #[inline]
    pub const fn log_context(&self) -> LogEntryContext {
        self.log_context
    }

    /// Sets the key version, log time and cluster version rules for subsequent operations.
    #[inline]
    pub const fn set_log_context(&mut self, moment: LogEntryContext) {
        self.log_context = moment;
    }

    /// Returns the queue of pub/sub events.
    #[inline]
    pub const fn event_recorder(&self) -> &EventRecorder {
        &self.event_recorder
    }

    /// Returns the queue of pub/sub events, for adding or taking events.
    #[inline]
    pub const fn events_mut(&mut self) -> &mut EventRecorder {
        &mut self.event_recorder
    }

    /// Starts tracking changed keys. Returns whether tracking was previously off.
    #[inline]
    pub fn track_key_changes(&mut self) -> bool {
        let is_new = self.key_changes.is_none();
        self.key_changes.get_or_insert_default();
        is_new
    }

    /// Stops tracking changed keys.
    #[inline]
    pub fn stop_tracking_key_changes(&mut self) {
        self.key_changes = None;
    }

    /// Returns the changed keys, if they are tracked.
    #[inline]
    pub fn key_changes_mut(&mut self) -> Option<&mut KeyChangeLog> {
        self.key_changes.as_deref_mut()
    }

    /// Returns the number of keys removed by expiry since the last call.
    #[inline]
    pub fn take_expired_count(&mut self) -> u64 {
        std::mem::take(&mut self.expired_count)
    }

    /// Returns whether this group currently executes commands for `slot`.
    #[inline]
    pub fn serves_slot(&self, slot: Slot) -> bool {
        self.owns(slot) && !self.is_slot_locked(slot)
    }

    /// Returns whether this group owns `slot` and no transaction has locked the whole slot. A client pipeline's slot
    /// lock still gives `true`: expiry may ignore such locks, and keyspace scans wait for them separately.
    pub fn is_slot_owned_and_unlocked(&self, slot: Slot) -> bool {
        self.owns(slot) && !self.prepared_txns.is_slot_prepared(slot)
    }

    /// Returns whether this group owns `slot`, regardless of any locks.
    #[inline]
    pub fn owns(&self, slot: Slot) -> bool {
        self.ownership.serves(slot)
    }

    /// Returns the version of the last removal of a single key from `slot`. See also [`Self::last_bulk_removal_version`].
    pub fn last_key_removal_version(&self, slot: Slot) -> u64 {
        self.page_of(slot)
            .map_or(0, |page| page.last_key_removal_versions[slot.position() % PAGE_SLOTS])
    }

    /// Returns the version of the last log entry that may have removed many keys at once. Such removals do not show in
    /// [`Self::last_key_removal_version`].
    pub const fn last_bulk_removal_version(&self) -> u64 {
        self.last_bulk_removal_version
    }

    /// Records that the current log entry may remove keys without updating `last_key_removal_version`.
    pub const fn record_bulk_removal(&mut self) {
        self.last_bulk_removal_version = self.log_context.key_version;
    }

    /// Updates the counts of keys, and the lock and feed indexes, for an entry's `[old, new]` deadlines. `None` means absent.
    #[inline]
    pub(super) fn reindex(&mut self, slot: Slot, name: Name<'_>, change: [Option<Deadlines>; 2]) {
        let expiries = change.map(|it| it.map(|it| it.expiry));
        self.database_stats.update(slot, name, expiries);
        if name.is_internal {
            self.prepared_txns.update(slot, name, expiries[1].is_some());
            self.locks.update(slot, name, expiries[1]);
            self.slot_locks.update(slot, name, expiries[1]);
            self.feeds.update(slot, name, expiries[1].is_some());
        } else if let [old, new] = expiries.map(size_of_key)
            && old != new
        {
            let size =
                self.page_mut(slot).database_size_mut(slot.position() % PAGE_SLOTS, name.database);
            *size = (size.0 + new.0 - old.0, size.1.wrapping_add(new.1).wrapping_sub(old.1));
        }
    }

    /// Updates the expiry index for a changed entry. The slot's table must already reflect the change.
    #[inline]
    pub(super) fn index_ttl(&mut self, slot: Slot, is_record: bool, [old, new]: [Deadlines; 2]) {
        if old.expiry | old.first_field_deadline | new.expiry | new.first_field_deadline != 0 {
            self.update_expiry_index(slot, is_record, [old, new]);
        }
    }

    #[inline(never)]
    fn update_expiry_index(&mut self, slot: Slot, is_record: bool, [old, new]: [Deadlines; 2]) {
        if (old.expiry == 0) != (new.expiry == 0) && !is_record {
            self.expiries.update_key_count(slot, new.expiry != 0);
        }
        if old.earliest() != new.earliest() {
            let first_left =
                || table_of_slot(&self.slot_table_pages, slot).map_or(0, Table::first_deadline);
            self.expiries.update(slot, old.earliest(), new.earliest(), first_left);
        }
    }

    /// Returns the ownership state of every slot.
    #[inline]
    pub fn ownership(&self) -> &Ownership {
        &self.ownership
    }

    /// Returns a snapshot of the slot states, which later changes do not affect.
    pub fn snapshot_ownership(&self) -> Rc<Ownership> {
        self.ownership.clone()
    }

    /// Returns the ownership states of all slots, for modification.
    pub fn ownership_mut(&mut self) -> &mut Ownership {
        self.record_bulk_removal();
        self.locks.may_have_unblocked_waiters = true;
        Rc::make_mut(&mut self.ownership)
    }

    /// Returns the number of entries, including internal records and expired keys that are not yet removed.
    #[inline]
    pub const fn entry_count(&self) -> u64 {
        self.entry_count
    }

    /// Returns the number of internal records, which are entries that are not user keys.
    #[inline]
    pub const fn internal_count(&self) -> u64 {
        self.internal_count
    }

    /// Returns the number of transient internal records, such as those that track `WATCH` on absent keys.
    #[inline]
    pub const fn transient_record_count(&self) -> u64 {
        self.transient_record_count
    }

    /// Returns the number of keys that have an expiry.
    #[inline]
    pub const fn expiring_keys(&self) -> u64 {
        self.expiries.expiring_keys()
    }

    /// Estimates the average TTL of expiring keys in milliseconds, from equal-sized samples of a few slots.
    pub fn average_ttl_ms(&self) -> Option<u64> {
        let stride = |count: usize| count.div_ceil(TTL_SAMPLES_MAX).max(1);
        let step = stride(self.expiries.first_deadline_by_slot().count());
        let (mut sum, mut count) = (0, 0);
        for (first, slot) in self.expiries.first_deadline_by_slot().step_by(step) {
            let Some(table) = self.table(slot) else { continue };
            let positions = (0..table.len()).step_by(stride(table.len()));
            let entries = positions.filter_map(|position| table.entry(position));
            let keys = entries.filter(|it| !it.is_internal_record());
            let mut expiries: Vec<u64> =
                keys.filter_map(|entry| self.expires_at(slot, entry)).collect();
            if expiries.is_empty() && table.totals().internal_count == 0 {
                expiries.push(first);
            }
            let left = expiries.iter().map(|expiry| expiry.saturating_sub(self.log_context.now_ms));
            sum += left.map(u128::from).sum::<u128>();
            count += expiries.len() as u128;
        }
        u64::try_from(sum.checked_div(count)?).ok()
    }

    /// Returns the memory estimate of all entries under the current cluster version.
    #[inline]
    pub const fn memory(&self) -> u64 {
        self.memory_bytes.bytes_for(self.log_context.rules)
    }

    /// Returns a memory counter that uses the formula of cluster versions 1 to 3. Only its changes are meaningful.
    pub const fn v3_memory_bytes(&self) -> i64 {
        self.v3_memory_bytes
    }

    /// A hash of all keys and values.
    pub const fn content_hash(&self) -> u64 {
        self.hash
    }

    /// Recomputes the content hash from every entry.
    pub fn recomputed_content_hash(&self) -> u64 {
        self.entries().map(Entry::recomputed_content_hash).fold(0, u64::wrapping_add)
    }

    /// Returns a copy-on-write snapshot of all pages, which later writes do not affect.
    pub fn snapshot_pages(&self) -> Pages {
        self.slot_table_pages.clone()
    }

    /// Returns the page of slot tables with this number, if it holds keys.
    pub(crate) fn page(&self, number: usize) -> Option<&SlotPage> {
        self.slot_table_pages[number].as_deref()
    }

    /// Returns a slot's size and hash totals, and its number of entries.
    #[inline]
    pub fn slot_totals(&self, slot: Slot) -> (TableTotals, usize) {
        self.table(slot).map_or_else(Default::default, |table| (table.totals(), table.len()))
    }

    /// The entries of a slot, from the position `from` on, in the table's order.
    pub fn slot_entries(&self, slot: Slot, from: usize) -> impl Iterator<Item = &Entry> {
        let table = self.table(slot);
        (from..).map_while(move |position| {
            meter::charge(ENTRY_LOOKUP_WORK);
            table?.entry(position)
        })
    }

    /// Visits a slot's entries at `cursor`, and returns the next cursor, or 0 at the end. A full scan visits every key
    /// that exists throughout the scan.
    pub fn scan<'a>(&'a self, slot: Slot, cursor: u32, visit: impl FnMut(&'a Entry)) -> u32 {
        self.table(slot).map_or(0, |table| table.scan(cursor, visit))
    }

    /// Returns about `count` entries from `cursor` on, each with its next cursor, and whether more may follow. Unlike
    /// [`Self::scan`], the result depends only on the content, so replicas agree on it.
    pub fn scan_deterministic(
        &self,
        slot: Slot,
        cursor: u32,
        count: usize,
    ) -> (Vec<(u32, &Entry)>, bool) {
        let Some(table) = self.table(slot) else { return (Vec::new(), false) };
        let (mut found, mut next) = (Vec::new(), cursor);
        loop {
            meter::tick(4);
            next = table.scan(next, |entry| found.push((scan_order_position(entry), entry)));
            if next == 0 || found.len() > count {
                found.retain(|&(rank, _)| rank >= cursor.reverse_bits());
            }
            if next == 0 || found.len() > count {
                break;
            }
        }
        found.sort_unstable_by_key(|&(rank, entry)| (rank, entry.key(), entry.name().database));
        // Keys of equal rank share one `SCAN` cursor, so return them together. No cursor follows the highest rank.
        let last = (found.len() > count).then(|| found[count.max(1) - 1].0);
        found.retain(|&(rank, _)| last.is_none_or(|last| rank <= last));
        for (rank, _) in &mut found {
            *rank = rank.saturating_add(1).reverse_bits();
        }
        (found, last.is_some_and(|last| last < u32::MAX))
    }

    /// The hash of the content of one slot.
    pub fn slot_content_hash(&self, slot: Slot) -> u64 {
        self.table(slot).map_or(0, |table| table.totals().content_hash)
    }

    /// Removes all keys of a slot. A large slot's memory is freed later by [`Self::free_discarded`].
    pub fn clear(&mut self, slot: Slot) {
        if self.table(slot).is_none() {
            return;
        }
        self.record_bulk_removal();
        self.prepared_txns.clear(slot);
        self.locks.clear(slot);
        self.slot_locks.clear(slot);
        self.feeds.clear(slot);
        if let Some(tracker) = &mut self.usage_tracker {
            tracker.get_mut().clear(slot);
        }
        if self.owns(slot)
            && let Some(changes) = &mut self.key_changes
        {
            changes.invalidate_all();
        }
        self.adjust_page_counts(slot, u64::strict_sub, u64::wrapping_sub);
        let table = self.optional_table_mut(slot).take().expect("looked at above");
        self.copy_database_map(slot);
        let sums @ TableTotals {
            memory_bytes,
            content_hash,
            internal_count,
            transient_record_count,
        } = table.totals();
        self.entry_count -= table.len() as u64;
        self.internal_count -= u64::from(internal_count);
        self.transient_record_count -= u64::from(transient_record_count);
        let (expiries, database_sizes) =
            (self.expiries.clear(slot), self.database_stats.clear(slot, &table));
        self.memory_bytes = self.memory_bytes - memory_bytes;
        self.update_content_hash(content_hash, 0);
        let bytes_by_category = self.memory_breakdown.clear(slot);
        let cleared = ClearedSlot { table, expiries, database_sizes, bytes_by_category };
        if self.journal.is_open() {
            self.journal.add((slot, 0), sums, UndoOp::SlotCleared(Box::new(cleared)));
        } else {
            self.discard_cleared_slot(cleared);
        }
    }

    pub(super) fn discard_cleared_slot(&mut self, ClearedSlot { table, .. }: ClearedSlot) {
        meter::tick(10 * table.len().min(EAGER_FREE_KEYS_MAX) as u64);
        self.discarded_tables.push(table);
    }

    /// Has the table of `slot` freed in steps, if it has just become large by growing to `len` entries.
    #[inline]
    pub(super) fn record_table_growth(&mut self, slot: Slot, len: usize) {
        if len == SECTION_LEN {
            let lazy_free = self.discarded_tables.lazy_free_handle();
            self.table_mut(slot).set_lazy_free(lazy_free);
        }
    }

    /// Frees about `keys_max` keys of dropped slots. Returns whether more can be freed now.
    pub fn free_discarded(&mut self, keys_max: usize) -> bool {
        self.discarded_tables.free(keys_max)
    }

    /// Frees some deleted values: the more instructions commands have used, the more. Call it after each command.
    #[inline]
    pub fn reclaim_after_command(&mut self) {
        self.discarded_tables.free_proportional_to_cpu();
    }

    /// Returns the number of discarded keys and subtrees that are not freed yet.
    pub fn unfreed_key_count(&self) -> usize {
        self.discarded_tables.key_count() + self.discarded_tables.unfreed_subtree_count()
    }

    /// All entries, slot by slot, in their tables' order.
    pub fn entries(&self) -> impl Iterator<Item = &Entry> {
        let pages = self.slot_table_pages.iter().flatten();
        pages.flat_map(|page| page.tables.iter().flatten()).flat_map(Table::entries)
    }

    /// Returns the entry for `name`, unless it is absent or expired.
    #[inline]
    pub fn live_entry(&self, slot: Slot, name: Name<'_>) -> Option<&Entry> {
        self.live_entry_hashed(Location { slot, hash: name.hash() }, name)
    }

    /// Like `live_entry`, with a precomputed slot and hash.
    #[inline]
    pub fn live_entry_hashed(&self, at: Location, name: Name<'_>) -> Option<&Entry> {
        self.stored_entry_hashed(at, name).filter(|entry| !self.is_expired(at.slot, entry))
    }

    /// Returns the entry for `name`, even if it has expired.
    #[inline]
    pub(super) fn stored_entry_hashed(&self, at: Location, name: Name<'_>) -> Option<&Entry> {
        let (at, name) = self.location_after_swapdb(at, name);
        let table = self.table(at.slot)?;
        table.entry(table.find(at.hash, name)?)
    }

    #[inline]
    pub(crate) fn table(&self, slot: Slot) -> Option<&Table> {
        table_of_slot(&self.slot_table_pages, slot)
    }

    /// Returns the slot's optional table for writing. First copies its page of 64 slots if a snapshot shares that.
    #[inline]
    pub(super) fn optional_table_mut(&mut self, slot: Slot) -> &mut Option<Table> {
        &mut self.page_mut(slot).tables[slot.position() % PAGE_SLOTS]
    }

    #[inline]
    pub(super) fn page_mut(&mut self, slot: Slot) -> &mut SlotPage {
        let page = &mut self.slot_table_pages[slot.position() / PAGE_SLOTS];
        Rc::make_mut(page.get_or_insert_with(|| Rc::new(SlotPage::EMPTY)))
    }

    /// Replaces the contribution `old` to the content hash with `new`.
    #[inline]
    pub(super) const fn update_content_hash(&mut self, old: u64, new: u64) {
        self.hash = self.hash.wrapping_sub(old).wrapping_add(new);
    }

    /// The slot's table; an empty one is made if there is none.
    #[inline]
    pub(super) fn table_mut(&mut self, slot: Slot) -> &mut Table {
        self.optional_table_mut(slot).get_or_insert_with(Table::new)
    }
}

#[inline]
fn table_of_slot(pages: &Pages, slot: Slot) -> Option<&Table> {
    pages[slot.position() / PAGE_SLOTS].as_ref()?.table(slot.position() % PAGE_SLOTS)
}
