//! The system's monotonic clock as `base::Time`.

use std::time::Instant;

use sunstar_base::Time;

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
        let micros = self.origin.elapsed().as_micros();
        Time(u64::try_from(micros).expect("half a million years have not passed"))
    }
}
