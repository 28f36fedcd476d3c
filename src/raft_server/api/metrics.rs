//! Metrics for a monitoring system.

use std::time::Duration;

use sunstar_base::NodeId;

/// The metrics of one server. Counters start at 0 when the server starts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Metrics {
    /// The number of commands in this server's state, as in [`Status::applied`](crate::Status::applied).
    pub applied: u64,
    /// The number of committed entries not yet applied, including those not yet merged with the group's other logs.
    pub unapplied_entries: u64,
    /// The total size of the unanswered requests, in bytes. Limited by `pending_bytes_max`.
    pub pending_bytes: u64,
    /// The bytes of log in memory.
    pub log_bytes: u64,
    /// The bytes of the trailing log, which is kept for members that lag. Limited by `catch_up_bytes_max`.
    pub trailing_log_bytes: u64,
    /// Counts the leader changes that this server has observed, in all lanes.
    pub leader_changes: u64,
    /// Counts the snapshots that this server has stored of its own state, or the syncs of an on-disk machine.
    pub snapshots_taken: u64,
    /// Counts the snapshots that this server has started to send.
    pub snapshots_sent: u64,
    /// Counts the snapshots that this server has installed from other members.
    pub snapshots_installed: u64,
    /// Counts the snapshots that could not be written or read.
    pub snapshots_failed: u64,
    /// The other members of each lane that this server leads.
    pub followers: Vec<FollowerMetrics>,
    /// The host's metrics, which all groups on the host share.
    pub host: HostMetrics,
}

/// A follower's replication state, as seen by the leader of one of the group's Raft logs (lanes).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FollowerMetrics {
    /// The lane: 0 in a group with one leader.
    pub lane: u16,
    /// The follower's node ID.
    pub node: NodeId,
    /// The number of entries that the follower has not acknowledged.
    pub lag: u64,
    /// Whether the follower responds.
    pub is_reachable: bool,
    /// Whether the follower is fetching a snapshot from the leader.
    pub is_fetching: bool,
}

/// The metrics of one host. Counters start at 0 when the host starts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct HostMetrics {
    /// Counts the durable writes of the log.
    pub log_writes: u64,
    /// The total duration of the log writes.
    pub log_write_time: Duration,
    /// Counts the bytes of frames to other hosts.
    pub sent_bytes: u64,
    /// The total bytes of the messages received from other hosts.
    pub received_bytes: u64,
    /// Whether the disk is full, so that commands are refused.
    pub is_disk_full: bool,
    /// Whether a write has lately taken longer than the election timeout, or still does.
    pub is_disk_stalled: bool,
}
