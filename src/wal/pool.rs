//! Segment files that are not in use: spare, released, or being created.
//!
//! A log that reaches the end of its segment before the next file exists stalls all its groups. How long a file takes
//! to make depends on a disk that others use too, so it is measured, in the one unit that matters: the bytes that the
//! log wrote meanwhile. Files are requested early enough that twice that much could still be written.
//!
//! ```text
//!          room in the current segment     spares
//! ├───written───┼──────────────────────┼─────────────┼─ ─ ─
//!               │◀──────────────── ahead ───────────▶│
//!               │◀─ 1½ segments + 2 · what was written while the last file was made ─▶ asks for one
//! ```
//!
//! A log that grew because no snapshot could be written has many spares once it is trimmed. Spares that stay unused
//! between two snapshots are deleted. If a snapshot lacks disk space, as many spares as needed are deleted, except for
//! one: the finished snapshot frees more than it took.

use std::collections::VecDeque;

use super::{BatchNumber, SegmentId};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct WritePosition {
    pub(super) segment_bytes: u64,
    /// The number of segments started over the log's lifetime.
    pub(super) segments_started: u64,
    /// The free bytes in the current segment.
    pub(super) free_bytes: u64,
}

impl WritePosition {
    /// Returns how many bytes the log has advanced since `earlier`.
    fn bytes_since(self, earlier: Self) -> u64 {
        (self.segments_started - earlier.segments_started) * self.segment_bytes + earlier.free_bytes
            - self.free_bytes
    }
}

/// Segment files that are not in use.
#[derive(Debug, Default)]
pub(super) struct SegmentPool {
    /// Segments that are ready to be overwritten; taken from the front.
    spares: VecDeque<SegmentId>,
    /// Released segments, each with the first batch that records its release. Recovery would still read the segment
    /// until that batch is durable, so it must not be overwritten yet.
    released_segments: VecDeque<(SegmentId, BatchNumber)>,
    /// The segment file being created, and the log's write position when it was requested.
    pending_creation: Option<(SegmentId, WritePosition)>,
    /// An estimate of the log bytes written while one segment file is created, used to request files early enough. It
    /// is the last measurement, but at least half the previous estimate.
    bytes_logged_during_creation: u64,
    /// The ID of the next segment file to create. All completed files have lower IDs.
    next_id: u32,
    /// The minimum number of spares since the last `discard_idle_spare`, i.e. how many stayed unused.
    idle_spare_count: usize,
}

impl SegmentPool {
    /// Creates a pool with the given spare segments. New segment files get IDs from `next_id` on.
    pub(super) fn new(spares: VecDeque<SegmentId>, next_id: u32) -> Self {
        Self { spares, next_id, ..Self::default() }
    }

    pub(super) fn spare_count(&self) -> usize {
        self.spares.len()
    }

    /// Returns the number of spare segments plus released segments that will become spares.
    pub(super) fn unused_count(&self) -> usize {
        self.spares.len() + self.released_segments.len()
    }

    pub(super) fn take_spare(&mut self) -> Option<SegmentId> {
        let taken = self.spares.pop_front();
        self.idle_spare_count = self.idle_spare_count.min(self.spares.len());
        taken
    }

    /// Returns a spare segment to delete, unless fewer than `kept` would remain. The deletion need not be durable.
    pub(super) fn discard_spare(&mut self, kept: usize) -> Option<SegmentId> {
        let spare = if self.spares.len() > kept { self.spares.pop_back() } else { None };
        self.idle_spare_count = self.idle_spare_count.min(self.spares.len());
        spare
    }

    /// Returns a spare segment to the pool after its file could not be deleted.
    pub(super) fn restore_spare(&mut self, segment: SegmentId) {
        self.spares.push_back(segment);
    }

    /// Returns a spare to delete, if more than `SPARES_MAX` have been unused since the last call.
    pub(super) fn discard_idle_spare(&mut self) -> Option<SegmentId> {
        let untouched = std::mem::replace(&mut self.idle_spare_count, self.spares.len());
        if untouched as u64 > SPARES_MAX { self.discard_spare(0) } else { None }
    }

    /// Adds a segment that the log no longer needs. It becomes reusable once batch `recorded_in` is durable.
    pub(super) fn release(&mut self, segment: SegmentId, recorded_in: BatchNumber) {
        self.released_segments.push_back((segment, recorded_in));
    }

    /// Makes released segments reusable once the batch that records their release is durable (at most `durable`).
    pub(super) fn recycle(&mut self, durable: BatchNumber) {
        while let Some((segment, _)) = self.released_segments.pop_front_if(|it| it.1 <= durable) {
            self.spares.push_back(segment);
        }
    }

    /// Whether a freed segment cannot be reused yet, because no log batch up to `issued` records that it was freed.
    pub(super) fn has_unlogged_segment_release(&self, issued: BatchNumber) -> bool {
        self.released_segments.back().is_some_and(|(_, recorded_in)| *recorded_in > issued)
    }

    /// Returns the ID of a segment file to create, if the log is running out of space and none is being created.
    pub(super) fn request_if_low(&mut self, at: WritePosition) -> Option<SegmentId> {
        if self.pending_creation.is_some() || !self.is_running_low(at) {
            return None;
        }
        let segment = SegmentId(self.next_id);
        self.pending_creation = Some((segment, at));
        Some(segment)
    }

    /// Whether the log might fill its existing segments in the time that creating another segment file takes.
    fn is_running_low(&self, at: WritePosition) -> bool {
        let spares = self.unused_count() as u64;
        let ahead = at.free_bytes + spares * at.segment_bytes;
        let wanted =
            at.segment_bytes + at.segment_bytes / 2 + 2 * self.bytes_logged_during_creation;
        self.spares.is_empty() || (spares < SPARES_MAX && ahead < wanted)
    }

    pub(super) fn requested_segment(&self) -> Option<SegmentId> {
        self.pending_creation.map(|(segment, _)| segment)
    }

    /// Adds a newly created segment file to the spare segments.
    pub(super) fn segment_ready(&mut self, segment: SegmentId, at: WritePosition) {
        let since = self.take_pending_creation(segment);
        self.bytes_logged_during_creation =
            at.bytes_since(since).max(self.bytes_logged_during_creation / 2);
        self.next_id += 1;
        self.spares.push_back(segment);
    }

    /// Records that the requested segment file could not be created, so that it is requested again.
    pub(super) fn segment_creation_failed(&mut self, segment: SegmentId) {
        self.take_pending_creation(segment);
    }

    fn take_pending_creation(&mut self, segment: SegmentId) -> WritePosition {
        let request = self.pending_creation.take().filter(|&(request, _)| request == segment);
        let (_, since) = request.unwrap_or_else(|| panic!("{segment} was not asked for"));
        since
    }
}

/// No segment file is created while this many spare segments exist. Recycling old segments may exceed it.
pub(super) const SPARES_MAX: u64 = 3;

#[cfg(test)]
mod tests {
    use super::*;

    const SEGMENT_BYTES: u64 = 64;

    fn write_position(segments_started: u64, free_bytes: u64) -> WritePosition {
        WritePosition { segment_bytes: SEGMENT_BYTES, segments_started, free_bytes }
    }

    #[test]
    fn requests_a_file_at_segment_start_and_at_half_full() {
        let mut pool = SegmentPool::new(VecDeque::new(), 5);
        assert_eq!(pool.request_if_low(write_position(1, SEGMENT_BYTES)), Some(SegmentId(5)));
        assert_eq!(pool.request_if_low(write_position(1, 1)), None, "one is on its way");
        pool.segment_ready(SegmentId(5), write_position(1, SEGMENT_BYTES));
        assert_eq!(pool.request_if_low(write_position(1, SEGMENT_BYTES / 2)), None);
        assert_eq!(
            pool.request_if_low(write_position(1, SEGMENT_BYTES / 2 - 1)),
            Some(SegmentId(6))
        );
        pool.segment_ready(SegmentId(6), write_position(1, SEGMENT_BYTES / 2 - 1));
        assert_eq!(pool.request_if_low(write_position(1, 0)), None, "two are enough");
    }

    #[test]
    fn slow_file_creation_causes_earlier_requests() {
        let mut pool = SegmentPool::new(VecDeque::new(), 0);
        assert_eq!(pool.request_if_low(write_position(1, SEGMENT_BYTES)), Some(SegmentId(0)));
        // The log wrote half a segment while the file was being created, so the pool now aims for 2.5 free segments.
        pool.segment_ready(SegmentId(0), write_position(1, SEGMENT_BYTES / 2));
        assert_eq!(pool.request_if_low(write_position(1, SEGMENT_BYTES / 2)), Some(SegmentId(1)));
        pool.segment_ready(SegmentId(1), write_position(1, SEGMENT_BYTES / 2));
        // The second file was ready at once, so the pool halves its estimate of the bytes logged while it waits for one.
        assert_eq!(pool.request_if_low(write_position(1, SEGMENT_BYTES / 2)), None);
        assert_eq!(pool.request_if_low(write_position(1, 0)), None);
        assert_eq!(pool.take_spare(), Some(SegmentId(0)));
        assert_eq!(pool.request_if_low(write_position(2, SEGMENT_BYTES)), None);
        assert_eq!(pool.request_if_low(write_position(2, SEGMENT_BYTES - 1)), Some(SegmentId(2)));
    }

    #[test]
    fn the_number_of_spares_is_bounded() {
        let mut pool = SegmentPool::new(VecDeque::new(), 0);
        assert_eq!(pool.request_if_low(write_position(1, SEGMENT_BYTES)), Some(SegmentId(0)));
        pool.segment_ready(SegmentId(0), write_position(90, 0));
        for file in 1..3 {
            assert_eq!(pool.request_if_low(write_position(90, 0)), Some(SegmentId(file)));
            pool.segment_ready(SegmentId(file), write_position(90, 0));
        }
        assert_eq!(pool.request_if_low(write_position(90, 0)), None);
    }

    #[test]
    fn released_segments_count_only_if_a_spare_exists() {
        let mut pool = SegmentPool::new([SegmentId(3)].into(), 9);
        pool.release(SegmentId(1), BatchNumber(7));
        assert_eq!(pool.request_if_low(write_position(4, 0)), None);
        assert_eq!(pool.take_spare(), Some(SegmentId(3)));
        assert_eq!(pool.spare_count(), 0);
        let wanted = pool.request_if_low(write_position(5, SEGMENT_BYTES));
        assert_eq!(wanted, Some(SegmentId(9)), "until it is known to be free");
        pool.recycle(BatchNumber(7));
        assert_eq!(pool.take_spare(), Some(SegmentId(1)));
    }

    #[test]
    fn idle_spares_are_discarded_one_at_a_time() {
        let mut pool = SegmentPool::new((0..6).map(SegmentId).collect(), 6);
        assert_eq!(pool.discard_idle_spare(), None, "nothing is known yet");
        assert_eq!(pool.take_spare(), Some(SegmentId(0)));
        assert_eq!(pool.discard_idle_spare(), Some(SegmentId(5)), "five were not touched");
        pool.release(SegmentId(0), BatchNumber(1));
        pool.recycle(BatchNumber(1));
        assert_eq!(pool.discard_idle_spare(), Some(SegmentId(0)), "the one given up last");
        assert_eq!(pool.take_spare(), Some(SegmentId(1)));
        assert_eq!((pool.discard_idle_spare(), pool.spare_count()), (None, 3), "three were not");
    }

    #[test]
    fn low_disk_space_discards_all_spares_but_one() {
        let mut pool = SegmentPool::new((0..3).map(SegmentId).collect(), 3);
        assert_eq!(pool.discard_spare(1), Some(SegmentId(2)));
        assert_eq!(pool.discard_spare(1), Some(SegmentId(1)));
        assert_eq!(pool.discard_spare(1), None, "or the log could not go on");
        assert_eq!(pool.take_spare(), Some(SegmentId(0)));
    }

    #[test]
    fn a_file_that_could_not_be_made_is_asked_for_again() {
        let mut pool = SegmentPool::new(VecDeque::new(), 0);
        assert_eq!(pool.request_if_low(write_position(0, 0)), Some(SegmentId(0)));
        pool.segment_creation_failed(SegmentId(0));
        assert_eq!(pool.requested_segment(), None);
        assert_eq!(pool.request_if_low(write_position(0, 0)), Some(SegmentId(0)));
    }
}
