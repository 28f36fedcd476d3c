//! Figures for a monitoring system.

use std::time::Duration;

use sunstar_base::NodeId;

/// The figures of one server. Counters begin at 0 when it starts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Metrics {
    /// The commands in this server's state, as [`Status::applied`](crate::Status::applied).
    pub applied: u64,
    /// The entries that are committed, and wait for the state machine or for another lane.
    pub unapplied_entries: u64,
    /// The bytes of unanswered calls, which `pending_bytes_max` limits.
    pub pending_bytes: u64,
    /// The bytes of log in memory.
    pub log_bytes: u64,
    /// Counts the new leaders that this server has come to know, in all lanes.
    pub leader_changes: u64,
    /// Counts the snapshots that it has stored of its own state, or the syncs of a machine on disk.
    pub snapshots_taken: u64,
    /// Counts the snapshots that it has begun to send.
    pub snapshots_sent: u64,
    /// Counts the snapshots of other members that it has installed.
    pub snapshots_installed: u64,
    /// Counts the snapshots that could not be written or read.
    pub snapshots_failed: u64,
    /// The other members of each lane that this server leads.
    pub followers: Vec<FollowerMetrics>,
    /// The figures of its host, which are the same for all groups there.
    pub host: HostMetrics,
}

/// What a lane's leader knows of another member.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FollowerMetrics {
    /// The lane: 0 in a group with one leader.
    pub lane: u16,
    /// The member.
    pub node: NodeId,
    /// The entries that it is not known to have stored.
    pub lag: u64,
    /// Whether it answers.
    pub is_reachable: bool,
    /// Whether it fetches a snapshot from the leader.
    pub is_fetching: bool,
}

/// The figures of one host. Counters begin at 0 when it starts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct HostMetrics {
    /// Counts the durable writes of the log.
    pub log_writes: u64,
    /// The time that those writes took together.
    pub log_write_time: Duration,
    /// Counts the bytes of frames to other hosts.
    pub sent_bytes: u64,
    /// Counts the bytes of frames from them.
    pub received_bytes: u64,
    /// Whether the disk is full, so that commands are refused.
    pub is_disk_full: bool,
    /// Whether a write has lately taken longer than the election timeout, or still does.
    pub is_disk_stalled: bool,
}
