//! A core's tick, which drives its timers. A long gap between two ticks shows that the core did not run.

use sunstar_base::{Micros, Time};

/// The tick interval of a busy core.
const TICK_INTERVAL: Micros = Micros::from_millis(10);
/// The tick interval of an idle core. It is longer because each tick costs an event-loop turn.
const IDLE_TICK_INTERVAL: Micros = Micros::from_millis(40);
/// The longest that an idle core sleeps if none of its timers is due sooner. Any event ends that rest with a tick.
const REST_MAX: Micros = Micros::from_millis(250);

/// The gap between two ticks above which the core counts as stalled.
const STALL_THRESHOLD: Micros = Micros::from_secs(1);

/// Schedules a core's ticks, and detects stalls from the gaps between them.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TickTimer {
    last_tick_at: Option<Time>,
    /// Whether the core had work in the current and in the previous tick interval. If in neither, ticks slow down.
    is_busy: bool,
    was_busy_last_tick: bool,
    /// Until when the core has last chosen to sleep. Time that it sleeps beyond a tick by choice is no gap.
    rests_until: Time,
    /// The number of gaps between ticks that exceeded one second.
    stall_count: u64,
    longest_gap: Micros,
}

impl TickTimer {
    pub(super) fn next_tick_at(&self) -> Time {
        let interval = if self.is_active() { TICK_INTERVAL } else { IDLE_TICK_INTERVAL };
        self.last_tick_at.map_or(Time(0), |last| last + interval)
    }

    pub(super) const fn is_active(&self) -> bool {
        self.is_busy || self.was_busy_last_tick
    }

    /// Returns until when an idle core may sleep, if its next timer is due at `deadline`.
    pub(super) fn rest_until(&mut self, deadline: Time) -> Time {
        let latest = self.last_tick_at.map_or(Time(0), |last| last + REST_MAX);
        self.rests_until = deadline.min(latest).max(self.next_tick_at());
        self.rests_until
    }

    pub(super) const fn mark_busy(&mut self) {
        self.is_busy = true;
    }

    /// Records a tick. Returns the gap since the previous tick if it counts as a stall.
    pub(super) fn tick(&mut self, now: Time) -> Option<Micros> {
        let rest = now.min(std::mem::take(&mut self.rests_until)).since(self.next_tick_at());
        self.was_busy_last_tick = std::mem::take(&mut self.is_busy);
        let gap = Micros(now.since(self.last_tick_at.replace(now)?).0 - rest.0);
        self.longest_gap = self.longest_gap.max(gap);
        (gap > STALL_THRESHOLD).then(|| {
            self.stall_count += 1;
            gap
        })
    }

    pub(super) fn stall_count(&self) -> u64 {
        self.stall_count
    }

    pub(super) fn longest_gap_ms(&self) -> u64 {
        self.longest_gap.0 / 1_000
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_core_rests_until_its_next_timer_and_that_is_no_gap() {
        let mut ticks = TickTimer::default();
        ticks.tick(Time(0));
        let rests = [1_000, 90_000, 9_000_000].map(|it| ticks.rest_until(Time(it)).0);
        assert_eq!(rests, [40_000, 90_000, 250_000]);
        ticks.tick(Time(253_000));
        assert_eq!(ticks.longest_gap_ms(), 43);
    }

    #[test]
    fn a_gap_over_a_second_is_a_stall_and_the_longest_is_kept() {
        let mut ticks = TickTimer::default();
        assert_eq!(ticks.tick(Time(1_000)), None, "the first tick follows nothing");
        assert_eq!(ticks.tick(Time(11_000)), None);
        assert_eq!(ticks.tick(Time(1_511_000)), Some(Micros(1_500_000)));
        assert_eq!(ticks.tick(Time(1_521_000)), None);
        assert_eq!((ticks.stall_count(), ticks.longest_gap_ms()), (1, 1_500));
    }
}
