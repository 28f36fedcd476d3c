//! What falls due: keys, records and the fields of hashes. Each is hidden at once, and freed some at a time.

use sunstar_base::Slot;

use super::tables::SlotTables;
use crate::collection::Collection;
use crate::indexes::{KeyLock, LockKind, LockMode};
use crate::planted::{PlantedBug, is_planted};
use crate::table::{Due, Entry, Located, Name};

/// So many fields of one hash count as one key where the work of freeing is bounded.
const FIELDS_PER_KEY: usize = 4;

/// Hiding.
impl SlotTables {
    /// Whether an entry is not there for anyone. One that a read finds due by its own time is: but the read notes
    /// that it met it, and its answer does not count.
    #[inline]
    pub fn is_gone(&self, slot: Slot, entry: &Entry) -> bool {
        let end = entry.end();
        end != 0 && self.has_passed(slot, end)
    }

    #[inline]
    fn has_passed(&self, slot: Slot, deadline: u64) -> bool {
        let due = self.offsets().log_time(slot, deadline);
        if due <= self.moment.now_ms {
            return true;
        }
        let is_met = due <= self.reading.now_ms.get() && !is_planted(PlantedBug::ReadsWhatIsDue);
        if is_met {
            self.reading.met.set(self.reading.met.get().max(due));
        }
        is_met
    }

    /// A hash of `slot` without the fields that are due. A read notes those that it meets, as it does keys. If it uses only
    /// the fields `names`, it need not wait for the log whenever some other field of a large hash falls due.
    #[cold]
    pub fn without_due<'a>(
        &self,
        slot: Slot,
        hash: Collection<'a>,
        names: Option<&[&[u8]]>,
    ) -> Collection<'a> {
        if let Some(timed) = hash.timed().filter(|_| self.read_time_ms() > self.moment.now_ms) {
            let meet = |deadline| _ = deadline != 0 && self.has_passed(slot, deadline);
            match names {
                Some(names) => {
                    names.iter().filter_map(|it| timed.field(it)).for_each(|it| meet(it.deadline));
                }
                None => meet(timed.deadlines_around(self.now_ms(slot))[0].unwrap_or(0)),
            }
        }
        hash.at_time(self.logged_ms(slot))
    }

    /// How many of an entry's fields are hidden. With its version, this tells whether it has changed.
    #[inline]
    pub fn hidden_fields(&self, slot: Slot, entry: &Entry) -> usize {
        entry.timed_hash().map_or(0, |hash| hash.count_due(self.logged_ms(slot)))
    }

    /// Of the deadlines of an entry and its fields: the last that has passed, and the first that has not.
    pub fn deadlines_around(&self, slot: Slot, entry: &Entry) -> [Option<u64>; 2] {
        let now_ms = self.logged_ms(slot);
        let [last, next] = entry.timed_hash().map_or([None; 2], |it| it.deadlines_around(now_ms));
        match entry.expiry() {
            0 => [last, next],
            expiry if expiry <= now_ms => [last.max(Some(expiry)), next],
            expiry => [last, Some(next.map_or(expiry, |next| next.min(expiry)))],
        }
    }

    /// Whether a client's key, or one of its fields, is due and not removed yet. A read goes by its own time.
    pub fn has_due_part(&self, slot: Slot, name: Name<'_>) -> bool {
        self.expiring(slot, name).is_some_and(|entry| {
            let deadlines = [entry.expiry(), entry.first_field_deadline()];
            deadlines.iter().any(|deadline| (1..=self.now_ms(slot)).contains(deadline))
        })
    }

    /// What is stored under a client's key, be it due, if anything in its slot has a deadline.
    pub fn expiring(&self, slot: Slot, name: Name<'_>) -> Option<&Entry> {
        let stored = || self.stored_at(Located { slot, hash: name.hash() }, name);
        self.expiries.has_any_in(slot).then(stored).flatten()
    }

    /// The time of `slot` by the log alone.
    pub(super) fn logged_ms(&self, slot: Slot) -> u64 {
        self.moment.now_ms.saturating_add_signed(self.offsets().of(slot))
    }
}

/// Freeing.
impl SlotTables {
    /// The first deadline of a slot that is served.
    pub fn next_expiry(&self) -> Option<u64> {
        self.first_to_expire().map(|(due, ..)| due)
    }

    /// Removes what is due in the slots that are served, but not many more than `keys_max` keys.
    ///
    /// What is frozen or arriving stays as it is: it must be what the other group has.
    #[inline]
    pub fn remove_due(&mut self, keys_max: usize) {
        if self.expiries.is_any_due(self.moment.now_ms) {
            self.remove_first_due(keys_max);
        }
    }

    fn remove_first_due(&mut self, mut keys_max: usize) {
        while keys_max > 0 {
            let first = self.first_to_expire().filter(|&(due, ..)| due <= self.moment.now_ms);
            let Some((_, slot, row)) = first else { return };
            let row = row.or_else(|| self.table(slot)?.first_due()).expect("it has a first one");
            let fields = self.remove_expiring(slot, row, keys_max.saturating_mul(FIELDS_PER_KEY));
            keys_max -= fields.div_ceil(FIELDS_PER_KEY).max(1);
        }
    }

    /// The log time and the slot of the next entry that is to go, and its place there unless it is the slot's first.
    /// A prepared transaction must find its keys as it has left them, so these stay.
    fn first_to_expire(&self) -> Option<(u64, Slot, Option<Due>)> {
        let mut first: Option<(u64, Slot, Option<Due>)> = None;
        for (due, slot) in self.served_firsts() {
            if first.is_some_and(|(earlier, ..)| earlier <= due.max(self.moment.now_ms)) {
                break;
            }
            if due > self.moment.now_ms
                || self.locks.count(LockKind::Prepared) == 0
                || is_planted(PlantedBug::HeldKeysExpire)
            {
                return Some((due, slot, None));
            }
            let free = self.table(slot)?.first_fitting(&|row| !self.is_prepared(slot, row));
            let own = free.map(|row| (self.offsets().log_time(slot, row.deadline), slot, free));
            first = first.into_iter().chain(own).min();
        }
        first
    }

    fn is_prepared(&self, slot: Slot, Due { deadline, hash }: Due) -> bool {
        let entry = self.table(slot).and_then(|table| table.find_expiring(hash, deadline));
        entry.filter(|it| !it.is_record()).is_some_and(|entry| {
            let key = KeyLock::of_key(Located::of_key(entry.key()), LockMode::Shared);
            self.locks
                .on(slot, LockMode::Exclusive)
                .any(|it| it.kind == LockKind::Prepared && key.is_within(&it.keys))
        })
    }

    fn served_firsts(&self) -> impl Iterator<Item = (u64, Slot)> {
        let is_open = |slot| {
            self.serves_or_has_slot_lock(slot)
                || is_planted(PlantedBug::HeldKeysExpire) && self.owns(slot)
        };
        self.expiries.firsts().filter(move |&(_, slot)| is_open(slot))
    }

    /// Removes all entries of this deadline and hash. Of a hash that stays it removes up to `fields_max` fields, and returns how many.
    fn remove_expiring(&mut self, slot: Slot, row: Due, fields_max: usize) -> usize {
        let Due { deadline: due, hash } = row;
        while let Some(entry) = self.table(slot).and_then(|table| table.find_expiring(hash, due)) {
            let (Name { key, is_record, database }, is_gone) =
                (entry.name(), self.is_gone(slot, entry));
            let key = key.to_vec();
            let mut cursor = self.raw_cursor(slot, Name { key: &key, is_record, database });
            if !is_gone {
                return cursor.remove_due_fields(fields_max);
            }
            cursor.remove_due();
        }
        0
    }
}
