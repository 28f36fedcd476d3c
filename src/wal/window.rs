//! Which batches are durable, when their writes complete in any order.

use std::collections::VecDeque;

use super::BatchNumber;

/// Tracks the batches whose writes are in flight.
#[derive(Debug, Default)]
pub(super) struct InFlightWrites {
    /// This batch and all before it are durable; advanced by `complete_write`, never beyond `last_issued`.
    durable_upto: BatchNumber,
    /// For each batch after `durable_upto`, in order, whether its write has completed. The first flag is always false.
    is_written_by_batch: VecDeque<bool>,
}

impl InFlightWrites {
    /// Creates a window with no writes in flight, where all batches up to `durable_upto` are durable.
    pub(super) fn new(durable_upto: BatchNumber) -> Self {
        Self { durable_upto, is_written_by_batch: VecDeque::new() }
    }

    /// The highest batch such that it and all before it are durable.
    pub(super) fn durable_upto(&self) -> BatchNumber {
        self.durable_upto
    }

    pub(super) fn last_issued(&self) -> BatchNumber {
        BatchNumber(self.durable_upto.0 + self.is_written_by_batch.len() as u64)
    }

    /// How many writes have not completed.
    pub(super) fn writes_in_flight(&self) -> usize {
        self.is_written_by_batch.iter().filter(|&&complete| !complete).count()
    }

    /// Assigns the next batch number, and records that batch's write as in flight.
    pub(super) fn issue_batch(&mut self) -> BatchNumber {
        self.is_written_by_batch.push_back(false);
        self.last_issued()
    }

    /// Records that the write of `batch` completed, and returns the last batch of the durable prefix.
    pub(super) fn complete_write(&mut self, batch: BatchNumber) -> BatchNumber {
        let is_in_window = batch > self.durable_upto && batch <= self.last_issued();
        assert!(is_in_window, "no write of batch {batch} is open");
        let position =
            usize::try_from(batch.0 - self.durable_upto.0 - 1).expect("within the window");
        assert!(!self.is_written_by_batch[position], "the write of batch {batch} completed twice");
        self.is_written_by_batch[position] = true;
        while self.is_written_by_batch.pop_front_if(|is_written| *is_written).is_some() {
            self.durable_upto = self.durable_upto.next();
        }
        self.durable_upto
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_gapless_prefix_of_completions_is_durable() {
        let mut window = InFlightWrites::new(BatchNumber(10));
        for expected in 11..=14 {
            assert_eq!(window.issue_batch(), BatchNumber(expected));
        }
        assert_eq!(window.complete_write(BatchNumber(12)), BatchNumber(10));
        assert_eq!(window.complete_write(BatchNumber(13)), BatchNumber(10));
        assert_eq!(window.writes_in_flight(), 2);
        assert_eq!(window.complete_write(BatchNumber(11)), BatchNumber(13));
        assert_eq!((window.writes_in_flight(), window.last_issued()), (1, BatchNumber(14)));
        assert_eq!(window.complete_write(BatchNumber(14)), BatchNumber(14));
    }

    #[test]
    #[should_panic(expected = "completed twice")]
    fn a_write_completes_once() {
        let mut window = InFlightWrites::new(BatchNumber(0));
        window.issue_batch();
        window.issue_batch();
        window.complete_write(BatchNumber(2));
        window.complete_write(BatchNumber(2));
    }
}
