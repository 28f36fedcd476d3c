//! A replica's state for log time, the calendar date and key expiry.

use sunstar_base::{Index, Term, Time, WallTime};
use sunstar_raft::hosting::LogClock;

/// One replica's log clock, and its schedule for date checks and key expiry.
#[derive(Default)]
pub(crate) struct GroupTime {
    /// The term and the date offset at which this leader last scheduled a check of the calendar date.
    pub last_date_check: Option<(Term, i64)>,
    /// The leader's state of expiring keys.
    pub expirer: Expirer,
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
    pub data_bytes: u64,
}

impl GroupTime {
    /// Returns the local estimate of log time. A leader stamps entries with `Replica::log_time` instead.
    pub(crate) fn estimate_log_time(&self, now: Time) -> WallTime {
        self.log_clock.read(now)
    }

    /// Advances log time to `time`, unless it is further already.
    pub(crate) fn advance_log_time(&mut self, now: Time, time: WallTime) {
        self.log_clock.observe(now, time);
    }

    /// Whether the local log time accounts for the duration of every outage.
    pub(crate) fn includes_outages(&self) -> bool {
        self.log_clock.has_counted
    }

    /// During a client pause, returns the data size below which nothing is evicted. Other nodes' writes may still evict.
    pub(crate) fn eviction_floor(&self, now: Time) -> Option<u64> {
        (now < self.client_pause.until).then_some(self.client_pause.data_bytes)
    }
}

/// A leader's schedule of the entries that let keys expire.
#[derive(Debug, Default)]
pub(crate) struct Expirer {
    /// When the leader proposes the next expiry entry, as in `ClockTimers::expiries`; `None` if none is needed.
    pub next_at: Option<Time>,
    /// When the leader last proposed an expiry entry.
    pub proposed_at: Option<Time>,
    /// When the leader last failed to propose an expiry entry.
    pub failed_at: Option<Time>,
    /// Whether a read is waiting for an entry that removes an expired key.
    pub is_awaited: bool,
    /// The index of this leader's last expiry entry. No other is proposed until it is applied.
    pub proposed_index: Index,
}
