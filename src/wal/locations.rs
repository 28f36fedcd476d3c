//! Maps one group's entries to the log batches that contain them.
//!
//! Every group has this index, so it must be small: a run of consecutive entries in one batch costs 24 bytes, whatever
//! its length. Batch offsets are stored once per segment (`segment_index`), and entry offsets in the batch itself.

use std::collections::VecDeque;
use std::ops::Range;

use sunstar_base::Index;

use super::BatchNumber;

/// The locations of one group's entries in the log.
///
/// Runs are sorted by index but not always by batch, because rewritten entries are in later batches than their
/// successors. Gaps between runs are covered by a snapshot.
#[derive(Debug, Default)]
pub(super) struct EntryLocations {
    entry_runs: VecDeque<EntryRun>,
    /// Whether an entry was rewritten to a later batch, so that index order may differ from the order on disk.
    has_rewrites: bool,
}

/// A range of one group's consecutive log entries that are stored in the same batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EntryRun {
    pub(super) first_index: Index,
    /// The number of entries; at least one.
    count: u32,
    pub(super) batch: BatchNumber,
}

impl EntryRun {
    pub(super) fn last_index(&self) -> Index {
        Index(self.first_index.0 + u64::from(self.count) - 1)
    }

    fn new(first_index: Index, last: Index, batch: BatchNumber) -> Self {
        let count = u32::try_from(last.0 + 1 - first_index.0).expect("a batch holds fewer entries");
        Self { first_index, count, batch }
    }

    /// Returns the part of this range of entries that lies within `first..=last`, if any.
    fn intersect(&self, first: Index, last: Index) -> Option<Self> {
        let (first, last) = (self.first_index.max(first), self.last_index().min(last));
        (first <= last).then(|| Self::new(first, last, self.batch))
    }

    /// Whether an entry at `index` in `batch` continues this range of consecutive entries.
    fn is_next_entry(&self, index: Index, batch: BatchNumber) -> bool {
        self.batch == batch && self.last_index().next() == index
    }
}

impl EntryLocations {
    /// Records that the entry at `index` is in `batch`, replacing all entries from `index` on.
    pub(super) fn append(&mut self, index: Index, batch: BatchNumber) {
        self.truncate_from(index);
        match self.entry_runs.back_mut() {
            Some(last) if last.is_next_entry(index, batch) => last.count += 1,
            _ => self.entry_runs.push_back(EntryRun { first_index: index, count: 1, batch }),
        }
    }

    #[inline]
    pub(super) fn truncate_from(&mut self, index: Index) {
        while self.entry_runs.pop_back_if(|run| run.first_index >= index).is_some() {}
        if let Some(last) = self.entry_runs.back_mut().filter(|last| last.last_index() >= index) {
            *last = EntryRun::new(last.first_index, index.previous(), last.batch);
        }
    }

    /// Moves the location of the entry at `index` to `batch`. Returns its previous batch.
    pub(super) fn relocate(&mut self, index: Index, batch: BatchNumber) -> Option<BatchNumber> {
        self.has_rewrites = true;
        let mut at = self.entry_runs.partition_point(|run| run.last_index() < index);
        let before = self.entry_runs.get(at).copied().filter(|run| run.first_index <= index);
        if let Some(run) = before {
            self.entry_runs.remove(at);
            let rest = run.intersect(index.next(), run.last_index());
            let front = run.intersect(run.first_index, index.previous());
            for part in rest.into_iter().chain(front) {
                self.entry_runs.insert(at, part);
            }
            at += usize::from(front.is_some());
        }
        match at.checked_sub(1).and_then(|previous| self.entry_runs.get_mut(previous)) {
            Some(previous) if previous.is_next_entry(index, batch) => previous.count += 1,
            _ => {
                self.entry_runs.insert(at, EntryRun { first_index: index, count: 1, batch });
            }
        }
        before.map(|run| run.batch)
    }

    /// Forgets the entries in batches before `start`.
    pub(super) fn forget_before(&mut self, start: BatchNumber) {
        while self.entry_runs.pop_front_if(|run| run.batch < start).is_some() {}
        if self.has_rewrites {
            self.entry_runs.retain(|run| run.batch >= start);
            self.has_rewrites = !self.entry_runs.iter().is_sorted_by_key(|run| run.batch);
        }
    }

    pub(super) fn first_index(&self) -> Option<Index> {
        self.entry_runs.front().map(|run| run.first_index)
    }

    /// Returns the last entry after `index` that is stored in one of `batches`.
    pub(super) fn last_entry_in_batches(
        &self,
        batches: Range<BatchNumber>,
        index: Index,
    ) -> Option<Index> {
        let later_runs = self.entry_runs.iter().rev().take_while(|run| run.last_index() > index);
        later_runs.into_iter().find(|run| batches.contains(&run.batch)).map(EntryRun::last_index)
    }

    /// Returns the earliest batch that contains an entry at or after `index`.
    pub(super) fn earliest_batch_from_index(&self, index: Index) -> Option<BatchNumber> {
        let mut batches = self.entry_runs_from(index).map(|run| run.batch);
        if self.has_rewrites { batches.min() } else { batches.next() }
    }

    /// Returns the runs of consecutive entries, clipped to start at `index` or later.
    pub(super) fn entry_runs_from(&self, index: Index) -> impl Iterator<Item = EntryRun> {
        let at = self.entry_runs.partition_point(|run| run.last_index() < index);
        self.entry_runs.range(at..).filter_map(move |run| run.intersect(index, run.last_index()))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    const INDEX_MAX: Index = Index(u64::MAX);

    /// Returns the first index, last index and batch of each run of entries.
    fn entry_ranges_as_tuples(locations: &EntryLocations) -> Vec<(u64, u64, u64)> {
        let runs = locations.entry_runs.iter();
        runs.map(|run| (run.first_index.0, run.last_index().0, run.batch.0)).collect()
    }

    fn build_entry_locations(entries: &[(u64, u64)]) -> EntryLocations {
        let mut locations = EntryLocations::default();
        for &(index, batch) in entries {
            locations.append(Index(index), BatchNumber(batch));
        }
        locations
    }

    #[test]
    fn consecutive_entries_of_a_batch_are_one_run() {
        let locations = build_entry_locations(&[(1, 7), (2, 7), (3, 8), (4, 8)]);
        assert_eq!(entry_ranges_as_tuples(&locations), [(1, 2, 7), (3, 4, 8)]);
    }

    #[test]
    fn an_entry_replaces_what_follows() {
        let mut locations = build_entry_locations(&[(1, 7), (2, 7), (3, 7), (4, 8)]);
        locations.append(Index(2), BatchNumber(9));
        assert_eq!(entry_ranges_as_tuples(&locations), [(1, 1, 7), (2, 2, 9)]);
    }

    #[test]
    fn a_rewritten_entry_leaves_its_neighbours_where_they_are() {
        let mut locations = build_entry_locations(&[(1, 7), (2, 7), (3, 7), (4, 8)]);
        assert_eq!(locations.relocate(Index(2), BatchNumber(9)), Some(BatchNumber(7)));
        let expected = [(1, 1, 7), (2, 2, 9), (3, 3, 7), (4, 4, 8)];
        assert_eq!(entry_ranges_as_tuples(&locations), expected);
        assert_eq!(locations.relocate(Index(3), BatchNumber(9)), Some(BatchNumber(7)));
        assert_eq!(entry_ranges_as_tuples(&locations), [(1, 1, 7), (2, 3, 9), (4, 4, 8)]);
        locations.forget_before(BatchNumber(8));
        assert_eq!(entry_ranges_as_tuples(&locations), [(2, 3, 9), (4, 4, 8)]);
    }

    #[test]
    fn random_operations_match_a_btree_model() {
        let mut random = fastrand::Rng::with_seed(1);
        let (mut locations, mut map) =
            (EntryLocations::default(), BTreeMap::<Index, BatchNumber>::new());
        for step in 0..20_000_u64 {
            let batch = BatchNumber(step / 4);
            let last = map.last_key_value().map_or(10, |(index, _)| index.0);
            let any = Index(random.u64(last.saturating_sub(30).max(1)..=last));
            match random.u32(0..20) {
                0 => {
                    map.split_off(&any);
                    map.insert(any, batch);
                    locations.append(any, batch);
                }
                1..8 => assert_eq!(locations.relocate(any, batch), map.insert(any, batch)),
                8 => {
                    let start = BatchNumber(batch.0.saturating_sub(10));
                    map.retain(|_, at| *at >= start);
                    locations.forget_before(start);
                }
                _ => {
                    map.insert(Index(last + 1), batch);
                    locations.append(Index(last + 1), batch);
                }
            }
            let listed = locations.entry_runs_from(Index(0)).flat_map(|run| {
                (run.first_index.0..=run.last_index().0).map(move |index| (Index(index), run.batch))
            });
            assert!(listed.eq(map.iter().map(|(&index, &at)| (index, at))), "step {step}");
            let batches = BatchNumber(batch.0.saturating_sub(5))..BatchNumber(batch.0);
            let mut after = map.range(any.next()..).filter(|(_, at)| batches.contains(*at));
            let last = after.next_back().map(|(&index, _)| index);
            assert_eq!(locations.last_entry_in_batches(batches, any), last, "step {step}");
            assert_eq!(locations.entry_runs_from(INDEX_MAX).count(), 0);
        }
    }
}
