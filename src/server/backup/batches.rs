//! Divides a backup into batches of slots that fit the scratch space, and finds the parts that each needs.
//!
//! Slots that were copied at the same time share their parts. Batches of such slots read a backup about once in all, where
//! batches by slot number would each read all of it.

use std::ops::Range;

use sunstar_base::collections::ColdSort;
use sunstar_base::{SLOT_COUNT, Slot};

use super::spool::{BUCKET_SLOTS, scattered};

/// The most runs of parts that are kept for a slot. A backup that follows may change it in every other part.
const RUNS_MAX: usize = 8;

/// Where each slot's pieces are.
pub(super) struct SlotIndex(Vec<Pieces>);

#[derive(Clone, Default)]
struct Pieces {
    /// What they take in a spool.
    bytes: u64,
    /// Ascending runs of part numbers, which include every part that has one of them.
    runs: Vec<Range<u64>>,
}

/// Slots that are unpacked together.
pub(super) struct Batch {
    pub(super) slots: Vec<Slot>,
    /// Ascending runs of the parts to read, without overlaps.
    runs: Vec<Range<u64>>,
}

impl SlotIndex {
    pub(super) fn new() -> Self {
        Self(vec![Pieces::default(); SLOT_COUNT.into()])
    }

    /// Notes a piece. Parts come in ascending order.
    pub(super) fn add(&mut self, slot: Slot, part: u64, piece_bytes: u64) {
        let Pieces { bytes, runs } = &mut self.0[slot.position()];
        *bytes += piece_bytes;
        append(runs, part..part + 1);
        if runs.len() > RUNS_MAX {
            let nearest = (1..runs.len()).min_by_key(|&at| runs[at].start - runs[at - 1].end);
            let nearest = nearest.expect("there are several");
            runs[nearest - 1].end = runs.remove(nearest).end;
        }
    }

    /// The bytes of the largest slot.
    pub(super) fn slot_bytes_max(&self) -> u64 {
        self.0.iter().map(|it| it.bytes).max().unwrap_or(0)
    }

    /// Puts every slot in one batch. A batch has at most `bytes_max`, or one slot.
    pub(super) fn batches(&self, bytes_max: u64) -> Vec<Batch> {
        let mut copied: Vec<_> =
            Slot::all().map(|it| (self.0[it.position()].first_part(), it)).collect();
        copied.cold_sort();
        let plain = self.divide(copied.iter().map(|it| it.1), bytes_max);
        // A single group is copied in the order of its slots, which would fill the target's groups one after the other.
        let order = scattered().flat_map(|at| &copied[at * BUCKET_SLOTS..][..BUCKET_SLOTS]);
        let striped = self.divide(order.map(|it| it.1), bytes_max);
        if reads(&striped) <= reads(&plain) * 5 / 4 { striped } else { plain }
    }

    fn divide(&self, order: impl Iterator<Item = Slot>, bytes_max: u64) -> Vec<Batch> {
        let (mut batches, mut slots, mut sum) = (Vec::new(), Vec::new(), 0);
        for slot in order {
            let bytes = self.0[slot.position()].bytes;
            if sum + bytes > bytes_max && !slots.is_empty() {
                batches.push(self.batch_of(std::mem::take(&mut slots)));
                sum = 0;
            }
            slots.push(slot);
            sum += bytes;
        }
        batches.push(self.batch_of(slots));
        batches
    }

    fn batch_of(&self, slots: Vec<Slot>) -> Batch {
        let all = slots.iter().flat_map(|slot| &self.0[slot.position()].runs);
        let (mut all, mut runs): (Vec<_>, _) =
            (all.map(|it| (it.start, it.end)).collect(), Vec::new());
        all.cold_sort();
        for (start, end) in all {
            append(&mut runs, start..end);
        }
        Batch { slots, runs }
    }
}

impl Pieces {
    /// The part in which the slot's copy began.
    fn first_part(&self) -> u64 {
        self.runs.first().map_or(0, |run| run.start)
    }
}

impl Batch {
    /// The numbers of the parts to read, in ascending order.
    pub(super) fn parts(&self) -> impl Iterator<Item = u64> {
        self.runs.iter().cloned().flatten()
    }
}

/// How many parts the batches read together.
pub(super) fn reads(batches: &[Batch]) -> u64 {
    batches.iter().flat_map(|it| &it.runs).map(|run| run.end - run.start).sum()
}

/// Adds a run that begins no earlier than the last one.
fn append(runs: &mut Vec<Range<u64>>, run: Range<u64>) {
    match runs.last_mut() {
        Some(last) if run.start <= last.end => last.end = last.end.max(run.end),
        _ => runs.push(run),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_slot_is_in_one_batch_that_fits_and_has_its_parts() {
        let (mut index, mut random) = (SlotIndex::new(), fastrand::Rng::with_seed(1));
        let slots: Vec<_> = Slot::all().step_by(200).collect();
        let pieces: Vec<_> =
            (0..2_000).map(|part| (slots[random.usize(..slots.len())], part)).collect();
        for &(slot, part) in &pieces {
            index.add(slot, part, 1);
        }
        let mut seen = Vec::new();
        for batch in index.batches(100) {
            let own: Vec<_> = pieces.iter().filter(|it| batch.slots.contains(&it.0)).collect();
            let parts: Vec<_> = batch.parts().collect();
            assert!(own.len() <= 100 && parts.is_sorted_by(|a, b| a < b));
            assert!(own.iter().all(|it| parts.binary_search(&it.1).is_ok()));
            seen.extend(batch.slots);
        }
        seen.cold_sort();
        assert!(seen.into_iter().eq(Slot::all()));
    }

    #[test]
    fn many_batches_read_a_backup_of_many_groups_once() {
        // Of 1,024 groups with 16 slots each, 128 send a slot at a time, into 32 parts.
        let mut index = SlotIndex::new();
        for slot in Slot::all() {
            let number = u64::from(slot.number());
            let turn = number % 16 * 8 + number / 16 % 8;
            (0..32).for_each(|part| index.add(slot, turn * 32 + part, 1));
        }
        let batches = index.batches(256 * 32);
        assert_eq!((batches.len(), reads(&batches)), (64, 128 * 32));
    }

    #[test]
    fn a_batch_of_a_single_group_has_slots_from_all_over() {
        let mut index = SlotIndex::new();
        Slot::all().for_each(|slot| index.add(slot, slot.number().into(), 1));
        let first = index.batches(4_096).remove(0);
        assert_eq!(first.slots.iter().filter(|it| it.number() < 4_096).count(), 1_024);
    }
}
