//! Measures how long a core on shared CPUs waits in the run queue. The reactor derives its batching interval from that.

use sunstar_base::{Micros, Time};
use sunstar_placement::ShardMap;

/// The minimum duration and event-loop turns per measurement. Reading the kernel's counter costs as much as a turn.
const SAMPLE_DURATION_MIN: Micros = Micros::from_millis(100);
const LOOP_TURNS_PER_SAMPLE_MIN: u64 = 64;

#[derive(Debug, Default)]
pub(super) struct CpuContention {
    /// The number of event-loop iterations since the current measurement of CPU wait time began.
    pub(super) loop_turns: u64,
    started_at: Time,
    /// The thread's total run-queue wait at the start of the measurement, if known.
    cpu_wait_at_start: Option<Micros>,
    /// Caches, for one map epoch, whether more than one group owns slots.
    has_several_owner_groups: Option<(u64, bool)>,
}

impl CpuContention {
    /// Returns the thread's mean wait for a CPU per event-loop turn, once it has been sampled long enough. `queued`
    /// reads the thread's total time in the kernel's run queue.
    ///
    /// The result sets a batching delay. It is zero while one group owns all slots, as gateways then batch anyway.
    pub(super) fn maybe_measure(
        &mut self,
        now: Time,
        map: &ShardMap,
        queued: impl FnOnce() -> Option<Micros>,
    ) -> Option<Micros> {
        let elapsed = || now.since(self.started_at);
        if self.loop_turns < LOOP_TURNS_PER_SAMPLE_MIN || elapsed() < SAMPLE_DURATION_MIN {
            return None;
        }
        let queued = self.has_several_owner_groups(map).then(queued).flatten();
        Some(self.end_measurement(now, queued))
    }

    fn end_measurement(&mut self, now: Time, queued: Option<Micros>) -> Micros {
        let (before, turns) = (self.cpu_wait_at_start, self.loop_turns);
        (self.started_at, self.cpu_wait_at_start, self.loop_turns) = (now, queued, 0);
        let waited = before.zip(queued).map_or(0, |(before, it)| it.0.saturating_sub(before.0));
        Micros(waited / turns)
    }

    fn has_several_owner_groups(&mut self, map: &ShardMap) -> bool {
        let cached = &mut self.has_several_owner_groups;
        cached.take_if(|(epoch, _)| *epoch != map.epoch);
        cached.get_or_insert_with(|| (map.epoch, map.owning_groups().len() > 1)).1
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
