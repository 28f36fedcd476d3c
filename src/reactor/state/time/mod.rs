//! What a replica knows of its group's time.

use sunstar_base::{Index, Term, Time, WallTime};
use sunstar_raft::hosting::LogClock;

/// What one replica knows of its group's time.
#[derive(Default)]
pub(crate) struct GroupTime {
    /// The term and the date's offset with which this replica, as leader, last had the date
    /// checked.
    pub dated: Option<(Term, i64)>,
    /// The leader's state of expiring keys.
    pub expiring: Expiring,
    /// The group's log time.
    pub log_clock: LogClock,
    /// The last pause of the node's clients.
    pub client_pause: ClientPause,
}

/// A pause of the node's clients, during which a leader removes no keys by itself.
#[derive(Debug, Default)]
pub(crate) struct ClientPause {
    pub until: Time,
    /// The bytes of data that the group had when the pause began.
    pub data: u64,
}

impl GroupTime {
    /// Log time, as counted here. A leader stamps entries with `Replica::log_time` instead.
    pub(crate) fn read(&self, now: Time) -> WallTime {
        self.log_clock.read(now)
    }

    /// Advances log time to `time`, unless it is further already.
    pub(crate) fn observe(&mut self, now: Time, time: WallTime) {
        self.log_clock.observe(now, time);
    }

    /// Whether the count includes every outage.
    pub(crate) fn has_counted(&self) -> bool {
        self.log_clock.has_counted
    }

    /// During a pause, the bytes of data that eviction has to leave. Clients of other nodes may still write, and get room.
    pub(crate) fn kept_data(&self, now: Time) -> Option<u64> {
        (now < self.client_pause.until).then_some(self.client_pause.data)
    }

    /// Notes that a read has met a key that is due, and waits for the log to expire it.
    pub(crate) fn await_expiry(&mut self) {
        self.expiring.is_awaited = true;
    }

    pub(crate) fn is_expiry_awaited(&self) -> bool {
        self.expiring.is_awaited
    }
}

/// A leader's schedule of the entries that let keys expire.
#[derive(Debug, Default)]
pub(crate) struct Expiring {
    /// When the leader proposes the next such entry, as in `Alarms::expiries`; `None` if it need
    /// not.
    pub at: Option<Time>,
    /// When the leader last proposed such an entry.
    pub proposed_at: Option<Time>,
    /// When the leader last could not propose one.
    pub failed_at: Option<Time>,
    /// A read waits for a key to expire.
    pub is_awaited: bool,
    /// The last such entry proposed, while this replica leads. No other is proposed until it is
    /// applied.
    pub proposed: Index,
}
