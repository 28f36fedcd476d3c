//! A group's time: log time, the date, and the expiry of keys.
//!
//! Owns the core's [`ClockTimers`]. Proposes entries that set the date (`dates`) or let keys expire (`expiring`). The
//! timestamp for a new entry is the replica's (`replica::clock`).

mod dates;
pub(crate) mod expiring;
pub(crate) mod wall_clock;

use sunstar_base::Time;

use crate::host::timers::Timers;

/// The core's timers for key expiry, and for checking each group's time against its members' wall clocks.
#[derive(Default)]
pub(crate) struct ClockTimers {
    /// When each replica's next key expires.
    expiries: Timers,
    /// When to compare the groups' dates with the members' wall clocks; `None` while no clock has
    /// changed.
    date_check_at: Option<Time>,
}

impl ClockTimers {
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.date_check_at.into_iter().chain(self.expiries.next()).min()
    }
}
