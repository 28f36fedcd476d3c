//! Measures how long a core on shared CPUs waits in the run queue. The reactor derives its batching interval from that.

use sunstar_base::{Micros, Time};
use sunstar_placement::ShardMap;

/// The minimum duration and event-loop turns per measurement. Reading the kernel's counter costs as much as a turn.
const SAMPLE_TIME_MIN: Micros = Micros::from_millis(100);
const SAMPLE_TURNS_MIN: u64 = 64;

#[derive(Debug, Default)]
pub(super) struct CpuContention {
    /// The number of event-loop iterations since the current measurement of CPU wait time began.
    pub(super) loop_turns: u64,
    started_at: Time,
    /// The thread's total run-queue wait at the start of the measurement, if known.
    cpu_wait_at_start: Option<Micros>,
    /// Caches, for one map epoch, whether more than one group owns slots.
    slots_span_groups: Option<(u64, bool)>,
}

impl CpuContention {
    /// Ends a measurement if it is long enough, and returns the run-queue wait per event-loop turn. `queued` reads the
    /// thread's total wait.
    ///
    /// The wait is reported as zero while one group owns all slots, because each gateway then batches its commands anyway.
    pub(super) fn maybe_measure(
        &mut self,
        now: Time,
        map: &ShardMap,
        queued: impl FnOnce() -> Option<Micros>,
    ) -> Option<Micros> {
        if self.loop_turns < SAMPLE_TURNS_MIN || now.since(self.started_at) < SAMPLE_TIME_MIN {
            return None;
        }
        let queued = self.slots_span_groups(map).then(queued).flatten();
        Some(self.end_measurement(now, queued))
    }

    fn end_measurement(&mut self, now: Time, queued: Option<Micros>) -> Micros {
        let (before, turns) = (self.cpu_wait_at_start, self.loop_turns);
        (self.started_at, self.cpu_wait_at_start, self.loop_turns) = (now, queued, 0);
        let waited = before.zip(queued).map_or(0, |(before, it)| it.0.saturating_sub(before.0));
        Micros(waited / turns)
    }

    fn slots_span_groups(&mut self, map: &ShardMap) -> bool {
        self.slots_span_groups.take_if(|(epoch, _)| *epoch != map.epoch);
        self.slots_span_groups.get_or_insert_with(|| (map.epoch, map.owning_groups().len() > 1)).1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_time_needs_two_consecutive_readings() {
        let mut contention = CpuContention::default();
        let waits = [Some(9_000), Some(29_000), None, Some(99_000), Some(99_500)].map(|queued| {
            contention.loop_turns += 100;
            contention.end_measurement(Time(0), queued.map(Micros)).0
        });
        assert_eq!(waits, [0, 200, 0, 0, 5]);
    }
}
