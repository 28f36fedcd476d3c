//! The in-memory part of a replica's log, with its commit and apply cursors.
//!
//! ```text
//!   discarded      base  first      applied   applying    commit            last
//!   ───────────────┤     ├──────────┬────┼────────┼───────┤                 │
//!                        └ entries in memory ───────────────────────────────┘
//!                             snapshot
//! ```
//!
//! `base ≤ applied ≤ applying ≤ commit ≤ last`, and `snapshot ≤ applied`. Applied entries are retained for slightly
//! lagging followers, which would otherwise need a snapshot or a disk read (`evicted_entries`). The host holds the
//! entries between `applied` and `applying`; `emit_committed` bounds their size.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use sunstar_base::{Index, Term, WallTime};

use super::LogRange;
use crate::types::{Configuration, ENTRY_OVERHEAD_BYTES, Entry, Output, SnapshotMeta};

/// Identifies an entry: by the Log Matching Property, entries with the same index and term are equal.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EntryId {
    pub(crate) index: Index,
    pub(crate) term: Term,
}

#[derive(Clone, Debug)]
pub(crate) struct Log {
    /// The position before the first entry in memory. Moved by `compact`, `evict_entries_before` and `restore`; at most `applied_index`.
    base_entry: EntryMeta,
    /// The first index that the host can read back from disk; `None` if it reads nothing back. Set by `evict_entries_before`.
    first_index_on_disk: Option<Index>,
    /// The consecutive entries after `base_entry`. Their terms never decrease.
    entries: VecDeque<SizedEntry>,
    /// The newest snapshot, which is sent to a follower whose next entry has been compacted.
    snapshot: SnapshotMeta,
    /// The highest index known to be committed. Never decreases; `commit_index <= last_index`.
    commit_index: Index,
    /// The highest index passed to the host to apply. Advanced by `emit_committed`; `applying_index <= commit_index`.
    applying_index: Index,
    /// The highest index that the host has reported as applied. Never decreases; `applied_index <= applying_index`.
    applied_index: Index,
    /// The first and last entry whose payloads are still on disk after a restart. Both are after `applying_index`. The
    /// log's byte totals already include these payloads.
    unloaded_payload_range: Option<(Index, Index)>,
}

#[derive(Clone, Debug)]
struct SizedEntry {
    entry: Entry,
    /// The running total of payload bytes, including this entry.
    cumulative_bytes: u64,
}

/// A log entry's index, term, timestamp and running byte total. The log keeps these for its last discarded entry.
#[derive(Clone, Copy, Debug)]
struct EntryMeta {
    index: Index,
    term: Term,
    timestamp: WallTime,
    /// The running total of payload bytes from an arbitrary origin, so that a range's size is one subtraction.
    cumulative_bytes: u64,
}

impl EntryMeta {
    fn from_snapshot(snapshot: &SnapshotMeta, cumulative_bytes: u64) -> Self {
        let SnapshotMeta { index, term, timestamp, .. } = *snapshot;
        Self { index, term, timestamp, cumulative_bytes }
    }
}

impl From<&SizedEntry> for EntryMeta {
    fn from(sized: &SizedEntry) -> Self {
        let Entry { index, term, timestamp, .. } = sized.entry;
        Self { index, term, timestamp, cumulative_bytes: sized.cumulative_bytes }
    }
}

impl Log {
    /// Rebuilds the log from disk. The commit index is not persisted, so it restarts at the snapshot.
    ///
    /// # Panics
    /// If the entries are not consecutive after the snapshot.
    pub(crate) fn new(snapshot: SnapshotMeta, entries: Vec<Entry>) -> Self {
        let mut log = Self {
            base_entry: EntryMeta::from_snapshot(&snapshot, 0),
            first_index_on_disk: None,
            entries: VecDeque::with_capacity(entries.len()),
            commit_index: snapshot.index,
            applying_index: snapshot.index,
            applied_index: snapshot.index,
            unloaded_payload_range: None,
            snapshot,
        };
        for entry in entries {
            log.append(entry);
        }
        log
    }

    pub(crate) fn base_index(&self) -> Index {
        self.base_entry.index
    }

    /// Returns the metadata of the newest snapshot.
    pub(crate) fn snapshot(&self) -> &SnapshotMeta {
        &self.snapshot
    }

    /// Returns snapshot metadata with the index, term and timestamp of the entry just before the first one in memory.
    pub(crate) fn snapshot_meta_at_base(&self, configuration: Configuration) -> SnapshotMeta {
        let EntryMeta { index, term, timestamp, .. } = self.base_entry;
        SnapshotMeta { index, term, timestamp, configuration }
    }

    pub(crate) fn first_index_in_memory(&self) -> Index {
        self.base_entry.index.next()
    }

    pub(crate) fn last_index(&self) -> Index {
        self.last_entry_meta().index
    }

    /// Returns the lowest `previous_index` for which an append can be built, from memory or from disk.
    pub(crate) fn lowest_previous_index(&self) -> Index {
        let snapshot = self.snapshot.index;
        let previous_of = |from| if from == snapshot.next() { snapshot } else { from };
        let stored = self.first_index_on_disk.map(previous_of);
        stored.map_or(self.base_entry.index, |first| first.min(self.base_entry.index))
    }

    /// Whether the entry at `index` has been evicted from memory but can be read from disk.
    pub(crate) fn is_only_on_disk(&self, index: Index) -> bool {
        index <= self.base_entry.index && self.first_index_on_disk.is_some_and(|from| from <= index)
    }

    /// Returns the approximate size in bytes of the entries in memory.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.memory_bytes_between(self.base_entry.index, self.last_index())
    }

    /// Returns the approximate size of the committed entries that are not applied, without those still on disk.
    pub(crate) fn unapplied_memory_bytes(&self) -> usize {
        self.memory_bytes_between(self.applied_index, self.commit_index)
    }

    /// Returns the cost of the entries after `after` up to `upto`, without those whose payloads are still on disk.
    fn memory_bytes_between(&self, after: Index, upto: Index) -> usize {
        let clamp = |index: Index| index.clamp(after, upto);
        let absent =
            |(first, last): (Index, Index)| self.cost_between(clamp(first.previous()), clamp(last));
        self.cost_between(after, upto) - self.unloaded_payload_range.map_or(0, absent)
    }

    /// Marks the payloads from `first` on as placeholders, whose real sizes are `lengths`.
    pub(crate) fn mark_payloads_unloaded(&mut self, first: Index, lengths: &[usize]) {
        let (last, commit) = (self.last_index(), self.commit_index);
        assert!(first > commit, "leaves {first} on the disk, committed up to {commit}");
        assert_eq!(first.plus(lengths.len() as u64), last.next(), "a length for each entry");
        let mut payload_sum = self.cumulative_bytes(first.previous());
        let position = self.entries.len() - lengths.len();
        for (sized, &length) in self.entries.range_mut(position..).zip(lengths) {
            payload_sum += length as u64;
            sized.cumulative_bytes = payload_sum;
        }
        self.set_unloaded(first, last);
    }

    pub(crate) fn unloaded_payload_range(&self) -> Option<RangeInclusive<Index>> {
        self.unloaded_payload_range.map(|(first, last)| first..=last)
    }

    pub(crate) fn is_unloaded(&self, index: Index) -> bool {
        self.unloaded_payload_range.is_some_and(|(first, last)| first <= index && index <= last)
    }

    /// Fills in the first payload that is not loaded from disk yet, if `entry` has the matching index and term.
    pub(crate) fn load_payload(&mut self, entry: Entry) {
        let Some((first, last)) = self.unloaded_payload_range else { return };
        if entry.index == first && self.matches(first, entry.term) {
            let length = self.payload_bytes_between(first.previous(), first);
            assert_eq!(entry.payload.len(), length, "the payload of {first}");
            let position = self.offset_of(first).expect("it matches");
            self.entries[position].entry = entry;
            self.set_unloaded(first.next(), last);
        }
    }

    /// Returns the size of the entries after `index`, up to the first whose payload is not loaded from disk yet.
    pub(crate) fn bytes_loaded_after(&self, index: Index) -> usize {
        let upto = self.last_loaded_index(self.base_entry.index, self.last_index());
        self.cost_between(index.clamp(self.base_entry.index, upto), upto)
    }

    /// Returns the end of the longest prefix of the index range `(after, upto]` whose payloads are all in memory.
    fn last_loaded_index(&self, after: Index, upto: Index) -> Index {
        match self.unloaded_payload_range {
            Some((first, last)) if after < last => upto.min(first.previous().max(after)),
            _ => upto,
        }
    }

    fn set_unloaded(&mut self, first: Index, last: Index) {
        self.unloaded_payload_range = (first <= last).then_some((first, last));
    }

    /// The entry at `index`, if it is in memory.
    pub(crate) fn entry(&self, index: Index) -> Option<&Entry> {
        self.sized_entry(index).map(|sized| &sized.entry)
    }

    /// Returns the timestamp at `index`, if that entry is in memory or directly precedes the first entry in memory.
    pub(crate) fn timestamp_at(&self, index: Index) -> Option<WallTime> {
        if index == self.base_entry.index {
            return Some(self.base_entry.timestamp);
        }
        self.entry(index).map(|entry| entry.timestamp)
    }

    /// Returns the index range of the entries in memory.
    pub(crate) fn index_range(&self) -> LogRange {
        LogRange { base_index: self.base_index(), last_index: self.last_index() }
    }

    pub(crate) fn last_term(&self) -> Term {
        self.last_entry_meta().term
    }

    pub(crate) fn last_timestamp(&self) -> WallTime {
        self.last_entry_meta().timestamp
    }

    /// Returns the timestamp for a new entry: `wall`, or just after the last entry's timestamp if that is later.
    pub(crate) fn next_timestamp(&self, wall: WallTime) -> WallTime {
        // The addition saturates because a corrupt message may have carried the maximum timestamp.
        wall.max(WallTime(self.last_timestamp().0.saturating_add(1)))
    }

    pub(crate) fn commit_index(&self) -> Index {
        self.commit_index
    }

    pub(crate) fn applied_index(&self) -> Index {
        self.applied_index
    }

    /// Returns the term at `index`, if that entry is in memory or directly precedes the first entry in memory.
    pub(crate) fn term_at(&self, index: Index) -> Option<Term> {
        if index == self.base_entry.index {
            return Some(self.base_entry.term);
        }
        self.sized_entry(index).map(|sized| sized.entry.term)
    }

    /// Returns the term of the entry that precedes the first entry in memory.
    pub(crate) fn base_term(&self) -> Term {
        self.base_entry.term
    }

    /// Whether the entry at `index` has `term`. By Log Matching, two logs that agree there agree on all earlier entries.
    pub(crate) fn matches(&self, index: Index, term: Term) -> bool {
        self.term_at(index) == Some(term)
    }

    /// Whether a log with the given last entry is at least as up-to-date as this one (Raft, section 5.4.1).
    pub(crate) fn is_no_newer_than(&self, last_index: Index, last_term: Term) -> bool {
        (last_term, last_index) >= (self.last_term(), self.last_index())
    }

    /// Returns the last index at or before `index` whose term is at most `term`: the last that could match a log
    /// with `term` at `index`. This lets a rejected append skip a whole term in one round trip.
    pub(crate) fn last_possible_match(&self, index: Index, term: Term) -> Index {
        if index <= self.base_entry.index {
            return index;
        }
        let within = self.entries.partition_point(|sized| sized.entry.term <= term);
        self.base_entry.index.plus(within as u64).min(index)
    }

    /// Appends the entries starting at `from` to `entries`, adding at most `bytes_max` and stopping at a length of
    /// `entries_max`. An empty `entries` gets one entry regardless of the limits. Returns the bytes added.
    pub(crate) fn read_entries(
        &self,
        from: Index,
        bytes_max: usize,
        entries_max: usize,
        entries: &mut Vec<Entry>,
    ) -> usize {
        let before = from.previous();
        let at_least = if entries.is_empty() { from } else { before };
        let count_max = entries_max.saturating_sub(entries.len()) as u64;
        let upto = Index(before.0.saturating_add(count_max)).max(at_least).min(self.last_index());
        let last_loaded = self.last_loaded_index(before, upto);
        let upto = self.last_within_bytes(before, bytes_max, at_least, last_loaded);
        entries.extend(self.iter_between(before, upto).cloned());
        self.cost_between(before, upto)
    }

    /// The entries after `index` that are in memory.
    pub(crate) fn entries_after(&self, index: Index) -> impl Iterator<Item = &Entry> {
        let last = self.last_index();
        self.iter_between(index.max(self.base_entry.index).min(last), last)
    }

    /// Adds an entry at the end.
    ///
    /// # Panics
    /// If the entry would leave a gap or lower the term.
    pub(crate) fn append(&mut self, entry: Entry) {
        let last = self.last_entry_meta();
        assert_eq!(entry.index, last.index.next(), "a gap in the log");
        assert!(entry.term >= last.term, "term {} after {}", entry.term, last.term);
        let cumulative_bytes = last.cumulative_bytes + entry.payload.len() as u64;
        self.entries.push_back(SizedEntry { entry, cumulative_bytes });
    }

    /// Removes the entries from `index` on.
    ///
    /// # Panics
    /// If one of them is committed.
    pub(crate) fn truncate_from(&mut self, index: Index) {
        let commit = self.commit_index;
        // Rule: committed entries are never removed. Otherwise replicas could apply different entries at one index.
        assert!(index > commit, "cannot remove {index}: committed up to {commit}");
        if let Some(position) = self.offset_of(index) {
            self.entries.truncate(position);
        }
        if let Some((first, last)) = self.unloaded_payload_range {
            self.set_unloaded(first, last.min(index.previous()));
        }
    }

    /// Returns the total payload size of the uncommitted entries.
    pub(crate) fn uncommitted_bytes(&self) -> usize {
        self.payload_bytes_between(self.commit_index, self.last_index())
    }

    /// Advances the commit index to `index`, unless it is already higher.
    ///
    /// # Panics
    /// If `index` lies beyond the log.
    pub(crate) fn commit_to(&mut self, index: Index) {
        let last = self.last_index();
        assert!(index <= last, "cannot commit {index}: the log ends at {last}");
        self.commit_index = self.commit_index.max(index);
    }

    /// Outputs committed entries to apply, keeping the unapplied ones within `bytes_max`. If none is being applied,
    /// one entry is output regardless of its size.
    pub(crate) fn emit_committed(&mut self, bytes_max: usize, output: &mut Output) {
        let (applied, before) = (self.applied_index, self.applying_index);
        let ready = self.last_loaded_index(before, self.commit_index);
        let at_least = before.max(applied.next()).min(ready);
        let upto = self.last_within_bytes(applied, bytes_max, at_least, ready);
        // Rule: entries are applied once each, in log order. Otherwise the replicas' state machines would diverge.
        if let Some(waiting) = output.committed.last() {
            assert_eq!(waiting.index, before, "entries to apply are skipped or repeated");
        }
        output.committed.extend(self.iter_between(before, upto).cloned());
        self.applying_index = upto;
    }

    /// Records that the state machine has applied up to `index`. Returns whether the applied index advanced.
    ///
    /// # Panics
    /// If `index` was never output for applying.
    pub(crate) fn advance_applied(&mut self, index: Index) -> bool {
        let applying = self.applying_index;
        assert!(index <= applying, "applied {index}, but handed out only up to {applying}");
        if index <= self.applied_index {
            return false;
        }
        self.applied_index = index;
        true
    }

    /// Discards the entries before `keep_from`, which `snapshot` covers.
    ///
    /// # Panics
    /// If the snapshot is beyond the applied index, or does not cover the discarded entries.
    pub(crate) fn compact(&mut self, snapshot: SnapshotMeta, keep_from: Index) {
        let applied = self.applied_index;
        assert!(snapshot.index <= applied, "snapshot at {}, applied {applied}", snapshot.index);
        assert!(keep_from <= snapshot.index.next(), "forgets {keep_from} beyond the snapshot");
        if snapshot.index > self.snapshot.index {
            self.snapshot = snapshot;
        }
        self.discard_before(keep_from);
    }

    /// Drops the entries before `keep_from` from memory. The disk has the entries from `stored_from` on.
    ///
    /// # Panics
    /// If a dropped entry is not applied yet.
    pub(crate) fn evict_entries_before(&mut self, keep_from: Index, stored_from: Index) {
        let applied = self.applied_index;
        assert!(keep_from <= applied.next(), "forgets up to {keep_from}, applied {applied}");
        self.first_index_on_disk = Some(stored_from);
        self.discard_before(keep_from);
    }

    /// Records that the disk no longer has the entries before `index`.
    pub(crate) fn mark_disk_trimmed_before(&mut self, index: Index) {
        self.first_index_on_disk = self.first_index_on_disk.map(|from| from.max(index));
    }

    fn discard_before(&mut self, index: Index) {
        let forgotten = self.offset_of(index).unwrap_or(0).min(self.entries.len());
        if let Some(last) = self.entries.drain(..forgotten).next_back() {
            self.base_entry = EntryMeta::from(&last);
        }
    }

    /// Resets the log to a snapshot from the leader. Rule: later entries are kept if the log matches the snapshot's
    /// last entry. Otherwise this replica could lose entries that it has acknowledged (Raft, figure 13).
    ///
    /// # Panics
    /// If the snapshot covers nothing new.
    pub(crate) fn restore(&mut self, snapshot: SnapshotMeta) {
        let keeps_suffix = self.matches(snapshot.index, snapshot.term);
        let commit = self.commit_index;
        assert!(snapshot.index > commit, "snapshot at {}, commit {commit}", snapshot.index);
        let keeps_unloaded =
            self.unloaded_payload_range.take().is_some_and(|(_, last)| last > snapshot.index);
        let lacks_payloads = keeps_suffix && keeps_unloaded;
        assert!(!lacks_payloads, "the snapshot at {} was not offered", snapshot.index);
        let mut payload_sum = 0;
        if keeps_suffix {
            let covered = self.entries.partition_point(|sized| sized.entry.index <= snapshot.index);
            payload_sum =
                self.entries.drain(..covered).next_back().map_or(0, |last| last.cumulative_bytes);
        } else {
            self.entries.clear();
        }
        self.base_entry = EntryMeta::from_snapshot(&snapshot, payload_sum);
        self.first_index_on_disk = None;
        self.commit_index = snapshot.index;
        self.applying_index = snapshot.index;
        self.applied_index = snapshot.index;
        self.snapshot = snapshot;
    }

    /// Asserts that the snapshot, applied, commit and last indexes are in order, and the entries are consecutive.
    pub(crate) fn check_invariants(&self) {
        let (base, snapshot) = (self.base_entry.index, self.snapshot.index);
        let (commit, last) = (self.commit_index, self.last_index());
        let (applied, applying) = (self.applied_index, self.applying_index);
        assert!(base <= applied, "base {base}, applied {applied}");
        assert!(snapshot <= applied, "snapshot {snapshot}, applied {applied}");
        assert!(applied <= applying, "applied {applied}, handed out {applying}");
        assert!(applying <= commit, "handed out {applying}, commit {commit}");
        assert!(commit <= last, "commit {commit}, last {last}");
        let mut previous = self.base_entry;
        for sized in &self.entries {
            let SizedEntry { entry, cumulative_bytes } = sized;
            assert_eq!(entry.index, previous.index.next(), "a gap");
            assert!(entry.term >= previous.term, "terms fall at {}", entry.index);
            assert!(entry.timestamp >= previous.timestamp, "time stamps fall at {}", entry.index);
            let payload = cumulative_bytes - previous.cumulative_bytes;
            if !self.is_unloaded(entry.index) {
                assert_eq!(payload, entry.payload.len() as u64, "bytes up to {}", entry.index);
            }
            previous = EntryMeta::from(sized);
        }
    }

    /// Returns the last index, clamped to `at_least..=upto`, up to which the entries after `after` fit in `bytes_max`.
    fn last_within_bytes(
        &self,
        after: Index,
        bytes_max: usize,
        at_least: Index,
        upto: Index,
    ) -> Index {
        // Fast path: usually all entries up to `upto` fit in `bytes_max`, so no binary search is needed.
        if upto <= at_least || self.cost_between(after, upto) <= bytes_max {
            return upto;
        }
        let fits = |index| index <= after || self.cost_between(after, index) <= bytes_max;
        let count = self.entries.partition_point(|sized| fits(sized.entry.index));
        self.base_entry.index.plus(count as u64).max(at_least).min(upto)
    }

    /// Returns the total `Entry::cost` of the entries after `after` up to `upto`.
    fn cost_between(&self, after: Index, upto: Index) -> usize {
        let count = usize::try_from(upto.0 - after.0).expect("they are in memory");
        self.payload_bytes_between(after, upto) + count * ENTRY_OVERHEAD_BYTES
    }

    fn payload_bytes_between(&self, after: Index, upto: Index) -> usize {
        let bytes = self.cumulative_bytes(upto) - self.cumulative_bytes(after);
        usize::try_from(bytes).expect("they are in memory")
    }

    fn cumulative_bytes(&self, index: Index) -> u64 {
        if index == self.base_entry.index {
            return self.base_entry.cumulative_bytes;
        }
        self.sized_entry(index).expect("at the base or after it").cumulative_bytes
    }

    /// The entries after `after` up to `upto`, all of which must be in memory.
    fn iter_between(&self, after: Index, upto: Index) -> impl Iterator<Item = &Entry> {
        let offset_of = |index: Index| self.offset_of(index.next()).expect("is in memory");
        self.entries.range(offset_of(after)..offset_of(upto)).map(|sized| &sized.entry)
    }

    fn last_entry_meta(&self) -> EntryMeta {
        self.entries.back().map_or(self.base_entry, EntryMeta::from)
    }

    fn sized_entry(&self, index: Index) -> Option<&SizedEntry> {
        self.offset_of(index).and_then(|position| self.entries.get(position))
    }

    /// Returns the offset of `index` in `entries`, which may be past the end.
    fn offset_of(&self, index: Index) -> Option<usize> {
        let offset = index.0.checked_sub(self.base_entry.index.0)?.checked_sub(1)?;
        usize::try_from(offset).ok()
    }
}

/// Outputs an entry for the host to persist, removing from `output` any entries that it overwrites.
pub(crate) fn output_for_persisting(entry: &Entry, output: &mut Output) {
    while output.entries.pop_if(|waiting| waiting.index >= entry.index).is_some() {}
    if let Some(before) = output.entries.last() {
        // Without these assertions, a corrupt log would be detected only at the next restart.
        assert_eq!(entry.index, before.index.next(), "a gap in the entries to store");
        assert!(entry.term >= before.term, "stores term {} after {}", entry.term, before.term);
    }
    output.entries.push(entry.clone());
}

#[cfg(test)]
mod tests;
