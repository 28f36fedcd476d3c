//! Splits a backup's slots into batches that fit the temporary disk space, and finds the files that each batch needs.
//!
//! Slots that were backed up at the same time are in the same files. Batching them together reads each file about once,
//! whereas batching by slot number would read the whole backup for every batch.

use std::ops::Range;

use sunstar_base::collections::ColdSort;
use sunstar_base::{SLOT_COUNT, Slot};

use super::spool::{SLOTS_PER_BUCKET, interleaved_bucket_order};

/// The most ranges of backup file numbers remembered for one slot. With `--follow`, a slot may appear in every second
/// file, which would otherwise take one range per file.
const INDEXED_FILE_RANGES_MAX: usize = 8;

/// Maps each slot to the backup files that hold its data.
pub(super) struct SlotFileIndex(Vec<SlotFiles>);

#[derive(Clone, Default)]
struct SlotFiles {
    /// The size of the slot's data in the temporary spool files.
    bytes: u64,
    /// Ascending ranges of backup file numbers that include every file with data of this slot.
    file_number_ranges: Vec<Range<u64>>,
}

/// A set of slots that are extracted from the backup in one pass.
pub(super) struct SlotBatch {
    pub(super) slots: Vec<Slot>,
    /// The numbers of the backup files to read, as ascending, disjoint ranges.
    file_number_ranges: Vec<Range<u64>>,
}

impl SlotFileIndex {
    pub(super) fn new() -> Self {
        Self(vec![SlotFiles::default(); SLOT_COUNT.into()])
    }

    /// Records that backup file number `part` holds a piece of `slot`. Files must be added in ascending order.
    pub(super) fn add(&mut self, slot: Slot, part: u64, piece_bytes: u64) {
        let SlotFiles { bytes, file_number_ranges: file_ranges } = &mut self.0[slot.position()];
        *bytes += piece_bytes;
        push_or_merge_range(file_ranges, part..part + 1);
        if file_ranges.len() > INDEXED_FILE_RANGES_MAX {
            let nearest = (1..file_ranges.len())
                .min_by_key(|&at| file_ranges[at].start - file_ranges[at - 1].end);
            let nearest = nearest.expect("there are several");
            file_ranges[nearest - 1].end = file_ranges.remove(nearest).end;
        }
    }

    pub(super) fn largest_slot_bytes(&self) -> u64 {
        self.0.iter().map(|it| it.bytes).max().unwrap_or(0)
    }

    /// Partitions the slots into batches. Each batch holds at most `bytes_max` bytes, or a single slot.
    pub(super) fn plan_batches(&self, bytes_max: u64) -> Vec<SlotBatch> {
        let mut copied: Vec<_> =
            Slot::all().map(|it| (self.0[it.position()].first_file_number(), it)).collect();
        copied.cold_sort();
        let plain = self.split_into_batches(copied.iter().map(|it| it.1), bytes_max);
        // Also try an interleaved slot order, which fills the target cluster's groups evenly. In the order of a backup
        // taken from a single group, the restore would fill one group at a time.
        let order = interleaved_bucket_order()
            .flat_map(|at| &copied[at * SLOTS_PER_BUCKET..][..SLOTS_PER_BUCKET]);
        let striped = self.split_into_batches(order.map(|it| it.1), bytes_max);
        let files_max = count_files_to_read(&plain) * 5 / 4;
        if count_files_to_read(&striped) <= files_max { striped } else { plain }
    }

    fn split_into_batches(
        &self,
        order: impl Iterator<Item = Slot>,
        bytes_max: u64,
    ) -> Vec<SlotBatch> {
        let (mut batches, mut slots, mut sum) = (Vec::new(), Vec::new(), 0);
        for slot in order {
            let bytes = self.0[slot.position()].bytes;
            if sum + bytes > bytes_max && !slots.is_empty() {
                batches.push(self.batch_for_slots(std::mem::take(&mut slots)));
                sum = 0;
            }
            slots.push(slot);
            sum += bytes;
        }
        batches.push(self.batch_for_slots(slots));
        batches
    }

    fn batch_for_slots(&self, slots: Vec<Slot>) -> SlotBatch {
        let all = slots.iter().flat_map(|slot| &self.0[slot.position()].file_number_ranges);
        let (mut all, mut file_number_ranges): (Vec<_>, _) =
            (all.map(|it| (it.start, it.end)).collect(), Vec::new());
        all.cold_sort();
        for (start, end) in all {
            push_or_merge_range(&mut file_number_ranges, start..end);
        }
        SlotBatch { slots, file_number_ranges }
    }
}

impl SlotFiles {
    /// Returns the number of the first backup file that holds data of the slot.
    fn first_file_number(&self) -> u64 {
        self.file_number_ranges.first().map_or(0, |run| run.start)
    }
}

impl SlotBatch {
    /// Returns the numbers of the backup files that must be read for this batch of slots, in ascending order.
    pub(super) fn file_numbers(&self) -> impl Iterator<Item = u64> {
        self.file_number_ranges.iter().cloned().flatten()
    }
}

pub(super) fn count_files_to_read(batches: &[SlotBatch]) -> u64 {
    batches.iter().flat_map(|it| &it.file_number_ranges).map(|run| run.end - run.start).sum()
}

/// Appends a range, merging it with the last one if they touch. It must not start before the last one.
fn push_or_merge_range(runs: &mut Vec<Range<u64>>, run: Range<u64>) {
    match runs.last_mut() {
        Some(last) if run.start <= last.end => last.end = last.end.max(run.end),
        _ => runs.push(run),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_partition_the_slots_within_the_size_limit() {
        let (mut index, mut random) = (SlotFileIndex::new(), fastrand::Rng::with_seed(1));
        let slots: Vec<_> = Slot::all().step_by(200).collect();
        let pieces: Vec<_> =
            (0..2_000).map(|part| (slots[random.usize(..slots.len())], part)).collect();
        for &(slot, part) in &pieces {
            index.add(slot, part, 1);
        }
        let mut seen = Vec::new();
        for batch in index.plan_batches(100) {
            let own: Vec<_> = pieces.iter().filter(|it| batch.slots.contains(&it.0)).collect();
            let parts: Vec<_> = batch.file_numbers().collect();
            assert!(own.len() <= 100 && parts.is_sorted_by(|a, b| a < b));
            assert!(own.iter().all(|it| parts.binary_search(&it.1).is_ok()));
            seen.extend(batch.slots);
        }
        seen.cold_sort();
        assert!(seen.into_iter().eq(Slot::all()));
    }

    #[test]
    fn batching_a_multi_group_backup_reads_each_file_once() {
        // Model a backup of 1,024 groups of 16 slots. At any time, 128 groups each send one slot, spread over 32 files.
        let mut index = SlotFileIndex::new();
        for slot in Slot::all() {
            let number = u64::from(slot.number());
            let turn = number % 16 * 8 + number / 16 % 8;
            (0..32).for_each(|part| index.add(slot, turn * 32 + part, 1));
        }
        let batches = index.plan_batches(256 * 32);
        assert_eq!((batches.len(), count_files_to_read(&batches)), (64, 128 * 32));
    }

    #[test]
    fn single_group_batches_are_striped_across_slots() {
        let mut index = SlotFileIndex::new();
        Slot::all().for_each(|slot| index.add(slot, slot.number().into(), 1));
        let first = index.plan_batches(4_096).remove(0);
        assert_eq!(first.slots.iter().filter(|it| it.number() < 4_096).count(), 1_024);
    }
}
