//! Times log writes, from queued to durable.

use std::collections::VecDeque;

use sunstar_base::{Micros, Time};
use sunstar_metrics::Histogram;
use sunstar_wal::WriteId;

use crate::system::Clock;

pub(crate) struct WriteTimer {
    clock: Clock,
    /// The writes in flight and when each began, oldest first. The log keeps only a few.
    in_flight: VecDeque<(WriteId, Time)>,
    pub(crate) durations: Histogram,
}

impl WriteTimer {
    pub(super) fn new() -> Self {
        Self { clock: Clock::start(), in_flight: VecDeque::new(), durations: Histogram::default() }
    }

    pub(super) fn begin_write(&mut self, write: WriteId) {
        self.in_flight.push_back((write, self.clock.now()));
    }

    pub(super) fn end_write(&mut self, write: WriteId) {
        let position = self.in_flight.iter().position(|(id, _)| *id == write);
        if let Some((_, started_at)) = position.and_then(|at| self.in_flight.remove(at)) {
            self.durations.record(self.clock.now().since(started_at), 1);
        }
    }

    /// The age of the oldest write in flight, or zero.
    pub(crate) fn oldest_write_age(&self) -> Micros {
        let oldest = self.in_flight.front();
        oldest.map_or(Micros(0), |&(_, started_at)| self.clock.now().since(started_at))
    }
}
