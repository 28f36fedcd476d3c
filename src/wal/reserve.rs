//! Handles a disk that has no space for another log segment.
//!
//! A log always has a spare segment, or is having one made. If none is left and none can be made, the disk is *full*,
//! and the rest of the present segment is the *reserve*. The log's owner then refuses commands, and keeps the reserve
//! for terms, votes and the records that free segments. Segment creation is retried every second, so free space is
//! noticed without a restart.
//!
//! If a snapshot lacks space, spare segments are deleted, except for one: the finished snapshot frees more than it took.

use sunstar_base::{Micros, Time};

use super::{Log, SegmentId};

const CREATE_RETRY_DELAY: Micros = Micros::from_secs(1);

/// Wraps the `Log` methods that deal with new segment files, to decide when to create one and whether the disk is full.
#[derive(Debug, Default)]
pub struct DiskSpaceTracker {
    /// Whether the log has no spare segment and failed to create one. Cleared once a spare is ready or not needed.
    is_full: bool,
    /// Whether a segment or snapshot ran out of disk space. Cleared when a segment is created or no longer needed.
    lacks_space: bool,
    /// When to ask for a segment again, after one could not be made.
    segment_retry_at: Option<Time>,
    /// Whether a snapshot failed for lack of disk space. To leave it room, the log then creates no segment file while
    /// it still has an unused one, until a snapshot succeeds.
    yields_to_snapshot: bool,
}

impl DiskSpaceTracker {
    /// Whether the log cannot grow beyond its current segment.
    #[inline]
    pub fn is_full(&self) -> bool {
        self.is_full
    }

    /// Whether the disk lacks space, and less than one segment will be free once the staged records are written. A
    /// caller whose writes can fill most of a segment must not wait for [`Self::is_full`].
    pub fn is_nearly_full(&self, log: &Log) -> bool {
        self.lacks_space && free_bytes_after_staged(log) < log.segment_bytes()
    }

    /// Whether the disk is full and under half a segment of log space is left, which is kept for terms and votes.
    #[inline]
    pub fn is_critically_low(&self, log: &Log) -> bool {
        self.is_full && free_bytes_after_staged(log) < log.segment_bytes() / 2
    }

    /// When [`Self::segments_to_create`] is to be called again, after a failure.
    #[inline]
    pub fn segment_retry_at(&self) -> Option<Time> {
        self.segment_retry_at
    }

    /// Appends to `out` the IDs of the segment files that the caller must create now.
    #[inline]
    pub fn segments_to_create(&mut self, log: &mut Log, now: Time, out: &mut Vec<SegmentId>) {
        // Skip the retry delay when the last spare is used up, so that a full disk is detected at once.
        let is_urgent = !self.is_full && !log.has_spare();
        if !is_urgent && self.segment_retry_at.is_some_and(|at| now < at) {
            return;
        }
        // The disk no longer counts as full if a recycled segment has become available in the meantime.
        self.is_full &= !log.has_spare();
        self.segment_retry_at = None;
        if !(self.yields_to_snapshot && log.has_spare()) {
            log.segments_to_create(out);
            self.lacks_space &= log.requested_segment().is_some();
        }
    }

    /// Notes that a segment file could not be made.
    pub fn segment_creation_failed(&mut self, log: &mut Log, segment: SegmentId, now: Time) {
        log.segment_creation_failed(segment);
        // Segments are created ahead of need, so a failure means a full disk only if the log has no spare one left.
        (self.is_full, self.lacks_space) = (!log.has_spare(), true);
        self.segment_retry_at = Some(now + CREATE_RETRY_DELAY);
    }

    /// Records that a segment file is ready, which clears the disk-full state.
    pub fn segment_ready(&mut self, log: &mut Log, segment: SegmentId) {
        log.segment_ready(segment);
        (self.is_full, self.lacks_space, self.segment_retry_at) = (false, false, None);
    }

    /// Appends the spare segments to delete so that a snapshot of about `bytes` fits on the disk.
    pub fn yield_to_snapshot(&mut self, log: &mut Log, bytes: u64, removals: &mut Vec<SegmentId>) {
        (self.yields_to_snapshot, self.lacks_space) = (true, true);
        removals.extend((0..=bytes / log.segment_bytes()).map_while(|_| log.discard_spare()));
    }

    /// Records that a snapshot is durable, so that the log may request spare segments again.
    pub fn snapshot_completed(&mut self) {
        self.yields_to_snapshot = false;
    }
}

/// Returns the bytes that remain free in the existing segment files once the staged records are written.
fn free_bytes_after_staged(log: &Log) -> u64 {
    log.free_bytes().saturating_sub(log.staged_bytes() as u64)
}

#[cfg(test)]
mod tests {
    use sunstar_base::GroupId;

    use super::*;
    use crate::{LogConfig, LogOwner};

    fn next_segment_to_create(
        reserve: &mut DiskSpaceTracker,
        log: &mut Log,
        now: Time,
    ) -> Option<SegmentId> {
        let mut wanted = Vec::new();
        reserve.segments_to_create(log, now, &mut wanted);
        wanted.pop()
    }

    /// Returns a log with one spare, where creating a second spare failed at time 0.
    fn log_short_of_space() -> (DiskSpaceTracker, Log) {
        let config = LogConfig { owner: LogOwner::default(), segment_bytes: 1 << 20, salt_seed: 1 };
        let (mut reserve, mut log) = (DiskSpaceTracker::default(), Log::new(config));
        let first =
            next_segment_to_create(&mut reserve, &mut log, Time(0)).expect("a first segment");
        reserve.segment_ready(&mut log, first);
        let second =
            next_segment_to_create(&mut reserve, &mut log, Time(0)).expect("a second segment");
        reserve.segment_creation_failed(&mut log, second, Time(0));
        (reserve, log)
    }

    #[test]
    fn the_disk_is_full_from_the_last_spare_until_a_retry_succeeds() {
        let (reserve, log) = &mut log_short_of_space();
        assert!(!reserve.is_nearly_full(log));
        log.stage_loss_repaired(GroupId(1));
        assert!(reserve.is_nearly_full(log) && !reserve.is_full());
        log.seal_batch(&mut Vec::new()).unwrap();
        let segment = next_segment_to_create(reserve, log, Time(1)).unwrap();
        reserve.segment_creation_failed(log, segment, Time(1));
        assert_eq!(next_segment_to_create(reserve, log, Time(2)), None);
        let retry_at = Time(1) + CREATE_RETRY_DELAY;
        assert_eq!(next_segment_to_create(reserve, log, retry_at), Some(segment));
        assert!(
            reserve.is_nearly_full(log) && reserve.is_full() && !reserve.is_critically_low(log)
        );
        reserve.segment_ready(log, segment);
        assert!(!reserve.is_nearly_full(log) && !reserve.is_full());
    }

    #[test]
    fn freeing_space_for_a_snapshot_keeps_one_spare_and_ends_a_due_retry() {
        let ((reserve, log), mut removals) = (&mut log_short_of_space(), Vec::new());
        reserve.yield_to_snapshot(log, u64::MAX, &mut removals);
        assert_eq!(next_segment_to_create(reserve, log, Time(0) + CREATE_RETRY_DELAY), None);
        assert_eq!((removals.len(), reserve.segment_retry_at()), (0, None));
        reserve.snapshot_completed();
        assert!(next_segment_to_create(reserve, log, Time(0) + CREATE_RETRY_DELAY).is_some());
    }

    #[test]
    fn a_segment_being_created_counts_towards_the_spare_limit() {
        let (reserve, log) = &mut log_short_of_space();
        let requested = next_segment_to_create(reserve, log, Time(0) + CREATE_RETRY_DELAY).unwrap();
        for id in 100..109 {
            log.restore_spare(SegmentId(id));
        }
        assert_eq!(std::iter::from_fn(|| log.discard_excess_spare(2)).count(), 6);
        reserve.segment_ready(log, requested);
        assert_eq!(log.discard_excess_spare(2), None);
    }
}
