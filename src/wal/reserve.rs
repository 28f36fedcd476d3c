//! What a log does when its disk has no room for another segment.
//!
//! A log always has a spare segment, or is having one made. If none is left and none can be made, the disk is *full*, and
//! the rest of the present segment is the *reserve*. The log's owner then refuses commands, and keeps the reserve for
//! terms, votes and the records that free segments. A segment is asked for again every second, so room is noticed
//! without a restart.
//!
//! A snapshot that finds no room gets that of the spare segments, but for one: once it is durable, it frees more of them
//! than it took.

use sunstar_base::{Micros, Time};

use super::{Log, SegmentId};

/// How long after a failure a segment is asked for again.
const RETRY_AFTER: Micros = Micros::from_secs(1);

/// Decides when a log asks for segments, and whether its disk is full. Call its methods in place of the log's own of the
/// same names.
#[derive(Debug, Default)]
pub struct Reserve {
    /// The disk had no room for the only spare. Ends when a spare is ready, or none is wanted any more.
    is_full: bool,
    /// The disk had no room for a segment or a snapshot. Ends when a segment is made, or none is wanted any more.
    lacks_room: bool,
    /// When to ask for a segment again, after one could not be made.
    retry_at: Option<Time>,
    /// A snapshot found no room. Until one succeeds, no segment is asked for while a spare is left.
    gives_way: bool,
}

impl Reserve {
    /// Whether the log has only its reserve left, and cannot grow.
    #[inline]
    pub fn is_full(&self) -> bool {
        self.is_full
    }

    /// Whether the disk lacks room, and the log will have only its reserve left once the staged records are written. An
    /// owner whose writes can take most of a segment must not wait for [`Self::is_full`].
    pub fn is_reached(&self, log: &Log) -> bool {
        self.lacks_room && unclaimed_bytes(log) < log.segment_bytes()
    }

    /// Whether the disk is full and half of the reserve is used. The rest is kept for terms and votes.
    #[inline]
    pub fn is_low(&self, log: &Log) -> bool {
        self.is_full && unclaimed_bytes(log) < log.segment_bytes() / 2
    }

    /// When [`Self::segments_wanted`] is to be called again, after a failure.
    #[inline]
    pub fn retry_at(&self) -> Option<Time> {
        self.retry_at
    }

    /// Appends the segment files to create now.
    #[inline]
    pub fn segments_wanted(&mut self, log: &mut Log, now: Time, out: &mut Vec<SegmentId>) {
        // With no spare left, the owner must learn at once whether another can be made.
        let is_urgent = !self.is_full && !log.has_spare();
        if !is_urgent && self.retry_at.is_some_and(|at| now < at) {
            return;
        }
        // Segments that were given up may have made a new one needless.
        self.is_full &= !log.has_spare();
        self.retry_at = None;
        if !(self.gives_way && log.has_spare()) {
            log.segments_wanted(out);
            self.lacks_room &= log.asked_segment().is_some();
        }
    }

    /// Notes that a segment file could not be made.
    pub fn segment_failed(&mut self, log: &mut Log, segment: SegmentId, now: Time) {
        log.segment_failed(segment);
        // One spare is enough to go on with; more are only asked for early.
        (self.is_full, self.lacks_room) = (!log.has_spare(), true);
        self.retry_at = Some(now + RETRY_AFTER);
    }

    /// Notes that a segment file is ready, which ends a full disk.
    pub fn segment_ready(&mut self, log: &mut Log, segment: SegmentId) {
        log.segment_ready(segment);
        (self.is_full, self.lacks_room, self.retry_at) = (false, false, None);
    }

    /// Appends the spare segments to remove for a snapshot of about `bytes`, which has found no room.
    pub fn give_way(&mut self, log: &mut Log, bytes: u64, removals: &mut Vec<SegmentId>) {
        (self.gives_way, self.lacks_room) = (true, true);
        removals.extend((0..=bytes / log.segment_bytes()).map_while(|_| log.give_back_spare()));
    }

    /// Notes that a snapshot is durable, so that the log may have its spares again.
    pub fn snapshot_made(&mut self) {
        self.gives_way = false;
    }
}

/// The bytes that the log can take beyond its staged records, without another file.
fn unclaimed_bytes(log: &Log) -> u64 {
    log.free_bytes().saturating_sub(log.staged_bytes() as u64)
}

#[cfg(test)]
mod tests {
    use sunstar_base::GroupId;

    use super::*;
    use crate::{Identity, LogConfig};

    fn wanted(reserve: &mut Reserve, log: &mut Log, now: Time) -> Option<SegmentId> {
        let mut wanted = Vec::new();
        reserve.segments_wanted(log, now, &mut wanted);
        wanted.pop()
    }

    /// A log with one spare, whose second has failed at the time 0.
    fn cramped() -> (Reserve, Log) {
        let config = LogConfig { identity: Identity::default(), segment_bytes: 1 << 20, seed: 1 };
        let (mut reserve, mut log) = (Reserve::default(), Log::new(config));
        let first = wanted(&mut reserve, &mut log, Time(0)).expect("a first segment");
        reserve.segment_ready(&mut log, first);
        let second = wanted(&mut reserve, &mut log, Time(0)).expect("a second segment");
        reserve.segment_failed(&mut log, second, Time(0));
        (reserve, log)
    }

    #[test]
    fn the_disk_is_full_from_the_last_spare_until_a_retry_succeeds() {
        let (reserve, log) = &mut cramped();
        assert!(!reserve.is_reached(log));
        log.stage_certainty(GroupId(1));
        assert!(reserve.is_reached(log) && !reserve.is_full());
        log.seal(&mut Vec::new()).unwrap();
        let segment = wanted(reserve, log, Time(1)).unwrap();
        reserve.segment_failed(log, segment, Time(1));
        assert_eq!(wanted(reserve, log, Time(2)), None);
        assert_eq!(wanted(reserve, log, Time(1) + RETRY_AFTER), Some(segment));
        assert!(reserve.is_reached(log) && reserve.is_full() && !reserve.is_low(log));
        reserve.segment_ready(log, segment);
        assert!(!reserve.is_reached(log) && !reserve.is_full());
    }

    #[test]
    fn a_log_that_gives_way_keeps_one_spare_and_no_deadline_that_is_over() {
        let ((reserve, log), mut removals) = (&mut cramped(), Vec::new());
        reserve.give_way(log, u64::MAX, &mut removals);
        assert_eq!(wanted(reserve, log, Time(0) + RETRY_AFTER), None);
        assert_eq!((removals.len(), reserve.retry_at()), (0, None));
        reserve.snapshot_made();
        assert!(wanted(reserve, log, Time(0) + RETRY_AFTER).is_some());
    }

    #[test]
    fn a_segment_that_is_being_made_counts_among_the_spares_that_are_kept() {
        let (reserve, log) = &mut cramped();
        let asked = wanted(reserve, log, Time(0) + RETRY_AFTER).unwrap();
        for id in 100..109 {
            log.keep_spare(SegmentId(id));
        }
        assert_eq!(std::iter::from_fn(|| log.give_back_beyond(2)).count(), 6);
        reserve.segment_ready(log, asked);
        assert_eq!(log.give_back_beyond(2), None);
    }
}
