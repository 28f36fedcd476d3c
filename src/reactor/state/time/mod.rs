//! What a replica knows of its group's time.

pub(crate) mod log_clock;

use sunstar_base::{Index, Term, Time, WallTime};

use self::log_clock::LogClock;

/// What one replica knows of its group's time.
#[derive(Default)]
pub(crate) struct GroupTime {
    /// As leader of which term, and with the date how far ahead, it looked at the time of day.
    pub dated: Option<(Term, i64)>,
    /// What it has to do for keys that expire.
    pub expiring: Expiring,
    /// What time it is in the group.
    pub log_clock: LogClock,
    /// The last pause of the node's clients.
    pub standstill: Standstill,
}

/// A pause of the node's clients, during which a leader removes no keys by itself.
#[derive(Debug, Default)]
pub(crate) struct Standstill {
    pub until: Time,
    /// The bytes of data that the group had when the pause began.
    pub data: u64,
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

    /// During a pause, the bytes of data that eviction has to leave. Clients of other nodes may still write, and get room.
    pub(crate) fn kept_data(&self, now: Time) -> Option<u64> {
        (now < self.standstill.until).then_some(self.standstill.data)
    }

    /// A read has met a key that is due, and waits for the log to expire it.
    pub(crate) fn await_expiry(&mut self) {
        self.expiring.is_awaited = true;
    }

    pub(crate) fn is_expiry_awaited(&self) -> bool {
        self.expiring.is_awaited
    }
}

/// What a replica has to do with it.
#[derive(Debug, Default)]
pub(crate) struct Expiring {
    /// When its leader proposes an entry; nothing if it need not. In the core's table.
    pub at: Option<Time>,
    /// When it last did.
    pub proposed_at: Option<Time>,
    /// When it last could not.
    pub failed_at: Option<Time>,
    /// A read waits for it.
    pub is_awaited: bool,
    /// The entry proposed last, while this replica leads. Until it is applied, there is none to propose.
    pub proposed: Index,
}
