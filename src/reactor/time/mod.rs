//! A group's time: log time, the date, and the expiry of keys.
//!
//! Owns the core's [`Alarms`]. Proposes entries that set the date (`dates`) or let keys expire (`expiring`). The
//! timestamp for a new entry is the replica's (`replica::clock`).

mod dates;
pub(crate) mod expiring;
pub(crate) mod stamps;

use sunstar_base::Time;

use crate::host::timers::Timers;

/// When keys expire and dates are checked on this core.
#[derive(Default)]
pub(crate) struct Alarms {
    /// When each replica's first key is due.
    expiries: Timers,
    /// When to compare the groups' dates with the members' wall clocks; `None` while no clock has
    /// changed.
    dates_at: Option<Time>,
}

impl Alarms {
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.dates_at.into_iter().chain(self.expiries.next()).min()
    }
}
