//! Tracks how many entries a restarted replica must still apply to catch up.
//!
//! Raft does not store which entries are committed, so a replica replays its log only once it has a
//! leader. It then still lacks what its group committed while it was down. This module affects only
//! which replica leads and which serves reads, never safety.

use sunstar_base::Index;
use sunstar_raft::Raft;

/// The number of entries that a replica applies in about the time that redirecting a client takes.
const SMALL_LAG_ENTRIES: u64 = 64;

/// Tracks the log entries that a restarted replica must apply to catch up. The default value has none.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CatchUpProgress {
    /// The last index in the replica's snapshot, and the last in its log, when the process started.
    startup_snapshot_index: Index,
    startup_log_end: Index,
    /// The leader's commit index when it first sent entries or a snapshot. It stays fixed, so that
    /// load cannot keep the replica from ever reaching it.
    target_index: Index,
    /// Whether `target_index` is still unknown, because no leader has sent entries or a snapshot yet.
    awaits_target_index: bool,
}

/// How far a core is in applying the entries that it found in its log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplayProgress {
    /// The total number of log entries to replay on top of the snapshots.
    pub total_entries: u64,
    /// The part of `total_entries` that is not applied yet.
    pub unapplied: u64,
    /// Whether a group led by this core still has entries to replay, so that its commands wait.
    pub blocks_commands: bool,
}

impl CatchUpProgress {
    pub(crate) fn at_start(raft: &Raft) -> Self {
        let (startup_snapshot_index, startup_log_end) = (raft.applied_index(), raft.last_index());
        Self {
            startup_snapshot_index,
            startup_log_end,
            target_index: Index::ZERO,
            awaits_target_index: true,
        }
    }

    /// Sets the catch-up target to a leader's commit index, if this is the first one since startup.
    pub(crate) fn set_target_index(&mut self, index: Index) {
        if std::mem::take(&mut self.awaits_target_index) {
            self.target_index = index;
        }
    }

    /// Whether a leader has said how far the replica must catch up. A heartbeat does not say so.
    pub(crate) const fn knows_target_index(&self) -> bool {
        !self.awaits_target_index
    }

    /// Lowers the catch-up target after a leader has truncated the log, so that new entries do not count as backlog.
    pub(crate) fn clamp_to_log(&mut self, raft: &Raft) {
        self.startup_log_end = self.startup_log_end.min(raft.last_index());
    }

    /// How many entries are still to be applied, from the replica's own log or from the leader.
    pub(crate) fn remaining_entries(&self, raft: &Raft) -> u64 {
        self.startup_log_end.max(self.target_index).0.saturating_sub(raft.applied_index().0)
    }

    /// Whether the replica lags so far that reads should be redirected rather than wait.
    pub(crate) fn is_far_behind(&self, raft: &Raft) -> bool {
        self.remaining_entries(raft) > SMALL_LAG_ENTRIES
    }

    /// Adds this replica's total and remaining entries to `replay`, the core's progress in replaying logs at startup.
    pub(crate) fn add_to_replay(&self, replay: &mut ReplayProgress, raft: &Raft, leads: bool) {
        let left = self.startup_log_end.0.saturating_sub(raft.applied_index().0);
        replay.total_entries +=
            self.startup_log_end.0.saturating_sub(self.startup_snapshot_index.0);
        replay.unapplied += left;
        replay.blocks_commands |= leads && left > 0;
    }
}
