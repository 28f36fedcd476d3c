//! Expiry of keys, internal records and hash fields. Expired data is hidden at once and freed incrementally.

use sunstar_base::Slot;

use super::tables::SlotTables;
use crate::collection::{Collection, LargeCollection};
use crate::indexes::{KeyLock, LockKind, LockMode};
use crate::table::{Entry, ExpirySortKey, Location, Name};

/// The number of hash fields that count as one key in the budget for removing expired data.
const HASH_FIELDS_COUNTED_AS_KEY: usize = 4;

/// Methods that hide expired keys and fields before they are removed.
impl SlotTables {
    /// Returns whether an entry has expired. A read's clock may be ahead of the log's latest timestamp. If the entry
    /// expired between the two, this is recorded, so that the read's result is discarded.
    #[inline]
    pub fn is_expired(&self, slot: Slot, entry: &Entry) -> bool {
        let end = entry.effective_expiry();
        end != 0 && self.deadline_has_passed(slot, end)
    }

    #[inline]
    fn deadline_has_passed(&self, slot: Slot, deadline: u64) -> bool {
        let due = self.offsets().to_log_time(slot, deadline);
        if due <= self.log_context.now_ms {
            return true;
        }
        let has_passed = due <= self.read_clock.now_ms.get();
        if has_passed {
            self.read_clock.expiry_seen_ahead_of_log.update(|seen| seen.max(due));
        }
        has_passed
    }

    /// Returns `hash` with its expired fields hidden. If a field expired after the last log entry's timestamp, the read
    /// must wait for a newer entry before it replies. If `names` is given, only those fields can cause that wait.
    #[cold]
    pub fn hide_expired_fields<'a>(
        &self,
        slot: Slot,
        hash: Collection<'a>,
        names: Option<&[&[u8]]>,
    ) -> Collection<'a> {
        if let Some(timed) =
            hash.as_expiring_hash().filter(|_| self.read_time_ms() > self.log_context.now_ms)
        {
            let meet = |deadline| _ = deadline != 0 && self.deadline_has_passed(slot, deadline);
            match names {
                Some(names) => {
                    let fields = names.iter().filter_map(|it| timed.hash_field_even_if_expired(it));
                    fields.for_each(|it| meet(it.deadline));
                }
                None => meet(timed.previous_and_next_expiry(self.now_ms(slot))[0].unwrap_or(0)),
            }
        }
        hash.hide_expired_at(self.slot_time_at_last_entry_ms(slot))
    }

    /// Returns the number of expired hash fields that are not yet removed. Such expiry changes a key but not its version.
    #[inline]
    pub fn expired_field_count(&self, slot: Slot, entry: &Entry) -> usize {
        let Some(hash) = entry.hash_with_field_ttls() else { return 0 };
        hash.count_expired(self.slot_time_at_last_entry_ms(slot))
    }

    /// Returns the latest passed and the earliest future deadline of an entry and its fields.
    pub fn previous_and_next_expiry(&self, slot: Slot, entry: &Entry) -> [Option<u64>; 2] {
        let now_ms = self.slot_time_at_last_entry_ms(slot);
        let [last, next] = entry
            .hash_with_field_ttls()
            .map_or([None; 2], |it| it.previous_and_next_expiry(now_ms));
        match entry.expiry() {
            0 => [last, next],
            expiry if expiry <= now_ms => [last.max(Some(expiry)), next],
            expiry => [last, Some(next.map_or(expiry, |next| next.min(expiry)))],
        }
    }

    /// Returns whether a user key or one of its fields has expired but is not yet removed. A read uses its own time.
    pub fn has_expired_data(&self, slot: Slot, name: Name<'_>) -> bool {
        self.entry_if_slot_has_ttls(slot, name).is_some_and(|entry| {
            let deadlines = [entry.expiry(), entry.first_field_deadline()];
            deadlines.iter().any(|deadline| (1..=self.now_ms(slot)).contains(deadline))
        })
    }

    /// Returns a key's entry, even if expired. Skips the lookup and returns `None` if nothing in its slot has a TTL.
    pub fn entry_if_slot_has_ttls(&self, slot: Slot, name: Name<'_>) -> Option<&Entry> {
        let stored = || self.stored_entry_hashed(Location { slot, hash: name.hash() }, name);
        self.expiries.has_deadline_in(slot).then(stored).flatten()
    }

    /// Returns the latest log entry's timestamp plus the slot's clock offset. A running read may use a later time.
    pub(super) fn slot_time_at_last_entry_ms(&self, slot: Slot) -> u64 {
        self.log_context.now_ms.saturating_add_signed(self.offsets().get(slot))
    }
}

/// Methods that remove expired keys and fields.
impl SlotTables {
    /// Returns the earliest deadline in any served slot.
    pub fn next_expiry(&self) -> Option<u64> {
        self.first_to_expire().map(|(due, ..)| due)
    }

    /// Removes up to about `keys_max` expired keys from the served slots.
    ///
    /// Frozen and arriving slots are skipped, because they must match the other group's copy.
    #[inline]
    pub fn remove_expired(&mut self, keys_max: usize) {
        if self.expiries.has_due_expiry(self.log_context.now_ms) {
            self.remove_oldest_expired(keys_max);
            self.append_removals_to_feeds();
        }
    }

    fn remove_oldest_expired(&mut self, mut keys_max: usize) {
        while keys_max > 0 {
            let first = self.first_to_expire().filter(|&(due, ..)| due <= self.log_context.now_ms);
            let Some((_, slot, row)) = first else { return };
            let row = row.or_else(|| self.table(slot)?.first_expiry()).expect("it has a first one");
            let fields_max = keys_max.saturating_mul(HASH_FIELDS_COUNTED_AS_KEY);
            let fields = self.remove_by_expiry_key(slot, row, fields_max);
            keys_max -= fields.div_ceil(HASH_FIELDS_COUNTED_AS_KEY).max(1);
        }
    }

    /// Returns when the next key expires (in log time), its slot, and which key it is; `None` there means the slot's
    /// earliest. Skips keys locked by prepared transactions, which must stay unchanged.
    fn first_to_expire(&self) -> Option<(u64, Slot, Option<ExpirySortKey>)> {
        let mut first: Option<(u64, Slot, Option<ExpirySortKey>)> = None;
        for (due, slot) in self.served_slot_deadlines() {
            if first.is_some_and(|(earlier, ..)| earlier <= due.max(self.log_context.now_ms)) {
                break;
            }
            if due > self.log_context.now_ms || self.locks.count(LockKind::Prepared) == 0 {
                return Some((due, slot, None));
            }
            // Transactions often lock the whole slot of a feed, where a search for a free key would visit all in vain.
            let whole_slot = KeyLock::of_whole_slot(slot, LockMode::Shared);
            if !self.feeds_in(slot).is_empty() && self.is_prepared(slot, whole_slot) {
                continue;
            }
            let table = self.table(slot)?;
            let free = table.first_matching_expiry(&|row| !self.is_key_locked_by_txn(slot, row));
            let candidate =
                free.map(|row| (self.offsets().to_log_time(slot, row.deadline), slot, free));
            first = first.into_iter().chain(candidate).min();
        }
        first
    }

    fn is_key_locked_by_txn(
        &self,
        slot: Slot,
        ExpirySortKey { deadline, name_hash }: ExpirySortKey,
    ) -> bool {
        let entry = self.table(slot).and_then(|table| table.find_by_deadline(name_hash, deadline));
        entry.filter(|it| !it.is_internal_record()).is_some_and(|entry| {
            self.is_prepared(slot, KeyLock::of_key(Location::of_key(entry.key()), LockMode::Shared))
        })
    }

    fn is_prepared(&self, slot: Slot, key: KeyLock) -> bool {
        let mut locks = self.locks.locks_on(slot, LockMode::Exclusive);
        locks.any(|it| it.kind == LockKind::Prepared && key.is_covered_by_any(&it.keys))
    }

    fn served_slot_deadlines(&self) -> impl Iterator<Item = (u64, Slot)> {
        let deadlines = self.expiries.first_deadline_by_slot();
        deadlines.filter(|&(_, slot)| self.is_slot_owned_and_unlocked(slot))
    }

    /// Whether a restore is between two chunks of one of the entry's elements, which would be lost with the key.
    pub(super) fn is_loading_item(&self, entry: &Entry) -> bool {
        entry.as_large_collection().is_some_and(LargeCollection::has_partial_item)
            && self.log_context.rules.keeps_partly_loaded_fields()
    }

    /// Removes the expired keys with the deadline and name hash in `row`. If only some fields of a hash have expired,
    /// removes up to `fields_max` of them and returns the count.
    fn remove_by_expiry_key(&mut self, slot: Slot, row: ExpirySortKey, fields_max: usize) -> usize {
        let ExpirySortKey { deadline: due, name_hash } = row;
        while let Some(entry) =
            self.table(slot).and_then(|table| table.find_by_deadline(name_hash, due))
        {
            let end =
                if self.is_loading_item(entry) { entry.expiry() } else { entry.effective_expiry() };
            let is_gone = end != 0 && self.deadline_has_passed(slot, end);
            let Name { key, is_internal, database } = entry.name();
            let (key, lapsed) = (key.to_vec(), self.reservation_in(slot, entry));
            self.locks.lapsed_reservations.extend(lapsed);
            let mut cursor = self.raw_cursor(slot, Name { key: &key, is_internal, database });
            if !is_gone {
                return cursor.remove_expired_fields(fields_max);
            }
            cursor.remove_expired();
        }
        0
    }
}
