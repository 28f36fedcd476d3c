//! A group's time: log time, the date, and the expiry of keys.
//!
//! Owns each replica's [`GroupTime`] and the core's [`Alarms`]. Offers the timestamp for a new entry (`stamps`), and
//! proposes entries that set the date (`dates`) or let keys expire (`expiring`).

mod dates;
mod expiring;
mod log_clock;
pub(crate) mod stamps;

use sunstar_base::{Index, Term, Time, WallTime};

use self::log_clock::LogClock;
use crate::host::timers::Timers;

/// What one replica knows of its group's time.
#[derive(Default)]
pub(crate) struct GroupTime {
    /// As leader of which term, and with the date how far ahead, it looked at the time of day.
    dated: Option<(Term, i64)>,
    /// What it has to do for keys that expire.
    expiring: Expiring,
    /// What time it is in the group.
    log_clock: LogClock,
}

impl GroupTime {
    /// Log time, as counted here. A leader stamps entries with `Replica::log_time` instead.
    pub(crate) fn read(&self, now: Time) -> WallTime {
        self.log_clock.read(now)
    }

    /// Log time is at least `time`.
    pub(crate) fn observe(&mut self, now: Time, time: WallTime) {
        self.log_clock.observe(now, time);
    }

    /// Whether the count includes every outage.
    pub(crate) fn has_counted(&self) -> bool {
        self.log_clock.has_counted()
    }

    /// A read has met a key that is due, and waits for the log to expire it.
    pub(crate) fn await_expiry(&mut self) {
        self.expiring.is_awaited = true;
    }

    pub(crate) fn is_expiry_awaited(&self) -> bool {
        self.expiring.is_awaited
    }
}

/// When keys expire and dates are checked on this core.
#[derive(Default)]
pub(crate) struct Alarms {
    /// When each replica's first key is due.
    expiries: Timers,
    /// When to compare the groups' dates with the members' wall clocks; never while those are as they were.
    dates_at: Option<Time>,
}

impl Alarms {
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.dates_at.into_iter().chain(self.expiries.next()).min()
    }
}

/// What a replica has to do with it.
#[derive(Debug, Default)]
struct Expiring {
    /// When its leader proposes an entry; nothing if it need not. In the core's table.
    at: Option<Time>,
    /// When it last did.
    proposed_at: Option<Time>,
    /// When it last could not.
    failed_at: Option<Time>,
    /// A read waits for it.
    is_awaited: bool,
    /// The entry proposed last, while this replica leads. Until it is applied, there is none to propose.
    proposed: Index,
}
