//! A replica's time state: the clock for entry timestamps, its offset from wall-clock time, and key expiry.

use sunstar_base::{Index, NodeId, Term, Time, WallTime};
use sunstar_raft::hosting::LogClock;

/// A replica's clock for entry timestamps, and its schedule for wall-clock checks and key expiry.
#[derive(Default)]
pub(crate) struct ReplicaClockState {
    /// The Raft term and the group's wall-clock offset at the time when this leader last scheduled a comparison of the
    /// group's clock with its members' clocks.
    pub last_wall_clock_check: Option<(Term, i64)>,
    /// The leader's state of expiring keys.
    pub expirer: Expirer,
    /// The clock from which the group's log entries get their timestamps.
    pub log_clock: LogClock,
    /// The last leader that `log_clock` was set by, and its term.
    pub followed: Option<(NodeId, Term)>,
    /// The last `CLIENT PAUSE` on this node.
    pub client_pause: ClientPause,
}

/// A `CLIENT PAUSE` on this node, during which a leader does not expire or evict keys on its own.
#[derive(Debug, Default)]
pub(crate) struct ClientPause {
    pub until: Time,
    /// The bytes of data that the group had when `CLIENT PAUSE` began. Eviction does not go below this meanwhile.
    pub data_bytes_at_start: u64,
}

impl ReplicaClockState {
    /// Estimates the current time on the clock for entry timestamps. For new entries a leader uses `Replica::log_time`.
    pub(crate) fn estimate_log_time(&self, now: Time) -> WallTime {
        self.log_clock.read(now)
    }

    /// Advances the clock for entry timestamps to `time`, unless it is already later.
    pub(crate) fn advance_log_time(&mut self, now: Time, time: WallTime) {
        self.log_clock.observe(now, time);
    }

    /// Whether this replica's clock for entry timestamps includes all time that passed while the group was down.
    pub(crate) fn clock_includes_downtime(&self) -> bool {
        self.log_clock.has_counted
    }

    /// During `CLIENT PAUSE`, returns the data size below which no keys are evicted. Growth beyond it, from writes
    /// through other nodes, may still cause eviction.
    pub(crate) fn unevictable_bytes_in_pause(&self, now: Time) -> Option<u64> {
        (now < self.client_pause.until).then_some(self.client_pause.data_bytes_at_start)
    }

    pub(crate) const fn has_read_awaiting_expiry(&self) -> bool {
        self.expirer.has_read_awaiting_expiry
    }
}

/// Tracks when a leader must propose an empty entry, which advances log time so that due keys expire.
#[derive(Debug, Default)]
pub(crate) struct Expirer {
    /// When the leader next proposes an entry that removes expired keys, if needed. Mirrors `ClockTimers::key_expiry_timers`.
    pub next_proposal_at: Option<Time>,
    /// When the leader last proposed an expiry entry.
    pub proposed_at: Option<Time>,
    /// When the leader last failed to propose an expiry entry.
    pub proposal_failed_at: Option<Time>,
    /// Whether a read is waiting for an entry that removes an expired key.
    pub has_read_awaiting_expiry: bool,
    /// The index of this leader's last expiry entry. No other is proposed until it is applied.
    pub last_expiry_entry_index: Index,
}
