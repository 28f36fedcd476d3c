//! Measures the durations that a verdict reports.

use std::time::Instant;

/// A stopwatch.
pub(crate) struct Watch {
    start: Instant,
    last: Instant,
}

impl Watch {
    #[expect(clippy::disallowed_methods, reason = "a command line tool tells how long it took")]
    pub(crate) fn new() -> Self {
        let now = Instant::now();
        Self { start: now, last: now }
    }

    /// Seconds since the last lap.
    pub(crate) fn lap(&mut self) -> f64 {
        let lap = self.last.elapsed();
        self.last += lap;
        lap.as_secs_f64()
    }

    pub(crate) fn total(&self) -> f64 {
        self.start.elapsed().as_secs_f64()
    }
}
