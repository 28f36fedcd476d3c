//! The system's monotonic clock as `base::Time`.

use std::time::Instant;

use sunstar_base::{Micros, Time};

/// A monotonic clock that counts microseconds since its creation.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    origin: Instant,
}

impl Clock {
    /// Creates a clock that starts at zero.
    #[expect(clippy::disallowed_methods, reason = "a driver is where the core's time comes from")]
    #[expect(clippy::new_without_default, reason = "a default that reads the clock would surprise")]
    pub fn new() -> Self {
        Self { origin: Instant::now() }
    }

    /// Returns the current time.
    pub fn now(&self) -> Time {
        Time(0) + Micros::from(self.origin.elapsed())
    }
}
