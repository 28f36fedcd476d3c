//! How often and how long the core's log was blocked because no segment was ready to be written.
//!
//! Meanwhile nothing on this core is made durable: no write is acknowledged, no vote given. A full
//! disk has its own alarm and does not count here.

use sunstar_base::{Micros, Time};

/// Log writes that wait at least this long for a new segment file cause a warning.
const WARN_THRESHOLD: Micros = Micros::from_millis(100);

/// Statistics on how often and how long log writes have waited for a new segment file since startup.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SegmentWaitStats {
    wait_started_at: Option<Time>,
    /// The number of completed waits of the log for a new segment file.
    pub(crate) count: u64,
    /// The total length of the waits that have ended.
    pub(crate) total_wait_time: Micros,
    /// The longest completed wait for a log segment.
    pub(crate) longest_finished_wait: Micros,
}

impl SegmentWaitStats {
    /// Notes whether the log is `waiting` at `now`. Returns the length of a wait that has just
    /// ended, if it was long.
    pub(super) fn observe(&mut self, waiting: bool, now: Time) -> Option<Micros> {
        if waiting {
            self.wait_started_at.get_or_insert(now);
            return None;
        }
        let took = now.since(self.wait_started_at.take()?);
        self.count += 1;
        self.total_wait_time.0 += took.0;
        self.longest_finished_wait = self.longest_finished_wait.max(took);
        (took >= WARN_THRESHOLD).then_some(took)
    }

    /// Stops timing the log's wait for a new segment, without recording it, because the cause is a full disk.
    pub(super) fn cancel(&mut self) {
        self.wait_started_at = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_are_counted_at_their_end_and_long_ones_reported() {
        let mut waits = SegmentWaitStats::default();
        assert_eq!(waits.observe(false, Time(5)), None, "there was no wait");
        assert_eq!(waits.observe(true, Time(1_000)), None);
        assert_eq!(waits.observe(true, Time(2_000)), None, "it is the same one");
        assert_eq!(waits.observe(false, Time(3_000)), None, "a short one");
        assert_eq!(waits.observe(true, Time(10_000)), None);
        assert_eq!(waits.observe(false, Time(160_000)), Some(Micros(150_000)));
        assert_eq!((waits.count, waits.total_wait_time), (2, Micros(152_000)));
        assert_eq!(waits.longest_finished_wait, Micros(150_000));
    }

    #[test]
    fn a_wait_on_a_full_disk_is_not_counted() {
        let mut waits = SegmentWaitStats::default();
        waits.observe(true, Time(1_000));
        waits.cancel();
        assert_eq!(waits.observe(false, Time(900_000)), None);
        assert_eq!(waits.count, 0);
    }
}
