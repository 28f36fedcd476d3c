//! A core's progress in defragmenting its memory, and the times of its next step and measurement.

use sunstar_base::{Micros, Time};
use sunstar_reactor::DefragCursor;

use super::defrag_policy::DefragPolicy;

/// The duration of a step. After a long turn it is longer, or a busy core could not keep up with its writers.
const STEP_TIME_MIN: Micros = Micros(250);
const STEP_TIME_MAX: Micros = Micros::from_millis(5);

/// The interval between looks at the resident memory. It grows with the heap, as does the time to waste a share of it.
const LOOK_INTERVAL_MIN: Micros = Micros::from_millis(20);
const HEAP_BYTES_PER_INTERVAL_MICRO: u64 = 8 << 10;

/// A measurement visits the allocator's pages. It is made after so many intervals, or as soon as the resident memory has
/// outgrown the state by 1/N of the waste at which a pass begins.
const INTERVALS_PER_MEASUREMENT_MAX: u64 = 50;
const GROWTH_DIVISOR: u64 = 4;

#[derive(Default)]
pub(super) struct DefragState {
    pub(super) policy: DefragPolicy,
    pub(super) cursor: DefragCursor,
    /// Set exactly while a pass is running.
    pub(super) next_step_at: Option<Time>,
    /// When the last step ended, or else when the pass began.
    pub(super) stepped_at: Time,
    /// The last look: its time, and the bytes that the reactor held.
    pub(super) looked_at: Time,
    pub(super) held_bytes: u64,
    /// The last measurement: its time, the resident bytes beyond the node's state, and those of the core's free blocks.
    pub(super) measured_at: Time,
    pub(super) excess_bytes: u64,
    pub(super) free_bytes: u64,
}

impl DefragState {
    /// While nothing is written, only deleted values and snapshots may be freed, so looks are as rare as measurements.
    pub(super) fn is_look_due(&self, now: Time, held_bytes: u64) -> bool {
        let factor = if held_bytes == self.held_bytes { INTERVALS_PER_MEASUREMENT_MAX } else { 1 };
        now.since(self.looked_at).0 >= factor * self.interval_micros()
    }

    pub(super) fn is_measurement_due(&self, now: Time, excess_bytes: u64) -> bool {
        let growth_max = self.policy.threshold_bytes(now, self.held_bytes) / GROWTH_DIVISOR;
        excess_bytes.saturating_sub(self.excess_bytes) >= growth_max
            || now.since(self.measured_at).0
                >= INTERVALS_PER_MEASUREMENT_MAX * self.interval_micros()
    }

    fn interval_micros(&self) -> u64 {
        ((self.held_bytes + self.free_bytes) / HEAP_BYTES_PER_INTERVAL_MICRO)
            .max(LOOK_INTERVAL_MIN.0)
    }

    /// Begins a pass if one is due, and sets the time of the next step.
    pub(super) fn schedule(&mut self, now: Time) {
        if self.policy.maybe_begin_pass(now) {
            (self.cursor, self.stepped_at) = (DefragCursor::default(), now);
        }
        let pause = |effort| Micros(STEP_TIME_MIN.0 * (100 - effort) / effort);
        self.next_step_at = self.policy.effort_percent(now).map(|it| self.stepped_at + pause(it));
    }

    /// Returns the duration of a step that begins now: the pass's share of the time since the last one.
    pub(super) fn step_time(&self, now: Time) -> Micros {
        let effort = self.policy.effort_percent(now).unwrap_or(0);
        Micros(now.since(self.stepped_at).0 * effort / (100 - effort)).min(STEP_TIME_MAX)
    }
}
