//! A group's clocks (log entry timestamps and calendar time) and key expiry.
//!
//! Owns the core's [`ClockTimers`]. Proposes entries that correct the calendar time (`dates`) or expire keys
//! (`expiring`). New entries get their timestamps elsewhere, in `replica::clock`.

mod dates;
pub(crate) mod expiring;
pub(crate) mod wall_clock;

use sunstar_base::Time;

use crate::state::timers::Timers;

/// The core's timers for key expiry, and for checking each group's time against its members' wall clocks.
#[derive(Default)]
pub(crate) struct ClockTimers {
    /// When each replica's next key expires.
    key_expiry_timers: Timers,
    /// When to check each group's Unix time against its members' wall clocks; `None` while no clock has changed.
    next_wall_clock_check_at: Option<Time>,
}

impl ClockTimers {
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.next_wall_clock_check_at.into_iter().chain(self.key_expiry_timers.earliest()).min()
    }
}
