//! The state of a replica's snapshots: the stored one, and the progress of taking or fetching the next.

use std::collections::BTreeMap;

use sunstar_base::{Index, NodeId, Time};

use super::transfers::{FetchingMember, IncomingSnapshot, OutgoingSnapshot};
use crate::api::error::{Error, Reason};
use crate::protocol::calls::{Callback, ExportRequest};
use crate::protocol::context::Context;
use crate::protocol::deadline::NEVER;
use crate::protocol::snapshot::StoredSnapshot;

/// The minimum log growth between two snapshots, in bytes, however many groups share the host.
const SNAPSHOT_LOG_GROWTH_MIN: u64 = 16 << 10;

/// How far the log may grow past the snapshot threshold while an on-disk machine syncs.
const LOG_GROWTH_DURING_SYNC_BYTES: u64 = 64 << 20;

pub(crate) struct SnapshotState {
    pub stored_snapshot: StoredSnapshot,
    pub write_state: SnapshotWriteState,
    /// The followers that fetch a snapshot from here.
    pub outgoing: BTreeMap<NodeId, OutgoingSnapshot>,
    pub fetching_members: BTreeMap<NodeId, FetchingMember>,
    /// The members that could not send this one a snapshot, since it last installed one or backed off.
    pub failed_senders: Vec<NodeId>,
    /// The time before which offers of a snapshot are ignored.
    pub next_fetch_at: Time,
    /// The earliest time of the next check of the trailing logs.
    pub trail_check_at: Time,
    /// Whether the group must wake up for that check.
    pub awaits_trail_check: bool,
    /// Bytes of the entries applied since the last snapshot began.
    pub log_bytes_since_snapshot: u64,
    /// Whether the stored snapshot could not be read. A new snapshot of the intact in-memory state repairs that.
    pub is_unreadable: bool,
    /// When an idle on-disk state machine syncs, so that a restart need not reapply its last commands.
    pub sync_idle_machine_at: Time,
    /// The end of the backoff after a failed snapshot. Explicit requests ignore it.
    pub retry_at: Time,
    /// The callers that wait for a snapshot, each with the index in the group's merged log that it must cover.
    pub waiters: Vec<(Index, Callback<()>)>,
    /// The requests to export the group's state whose jobs have not started yet.
    pub pending_exports: Vec<ExportRequest>,
    pub counts: SnapshotCounts,
}

#[derive(Default)]
pub(crate) struct SnapshotCounts {
    pub taken: u64,
    pub sent: u64,
    pub installed: u64,
    pub failed: u64,
}

pub(crate) enum SnapshotWriteState {
    Idle,
    /// A local snapshot is being saved, which covers this many bytes of log.
    Saving(u64),
    Fetching(IncomingSnapshot),
    /// A snapshot fetch was cancelled, but its background job is still running.
    FetchCancelled,
}

impl SnapshotState {
    pub(crate) fn new(stored_snapshot: StoredSnapshot) -> Self {
        Self {
            stored_snapshot,
            write_state: SnapshotWriteState::Idle,
            outgoing: BTreeMap::new(),
            fetching_members: BTreeMap::new(),
            failed_senders: Vec::new(),
            next_fetch_at: Time(0),
            trail_check_at: Time(0),
            awaits_trail_check: false,
            log_bytes_since_snapshot: 0,
            is_unreadable: false,
            sync_idle_machine_at: NEVER,
            retry_at: Time(0),
            waiters: Vec::new(),
            pending_exports: Vec::new(),
            counts: SnapshotCounts::default(),
        }
    }

    /// Whether another member fetches a snapshot, or is still catching up after one.
    pub(crate) fn has_fetching_member(&self) -> bool {
        !self.fetching_members.is_empty() || !self.outgoing.is_empty()
    }

    /// Returns this member's fetch, if it has this ID and still lacks chunks.
    pub(crate) fn unfinished_fetch(&mut self, transfer_id: u64) -> Option<&mut IncomingSnapshot> {
        let SnapshotWriteState::Fetching(fetching) = &mut self.write_state else { return None };
        Some(fetching).filter(|it| it.transfer_id == transfer_id && !it.is_complete)
    }

    pub(crate) fn add_applied_bytes(&mut self, bytes: usize) {
        self.log_bytes_since_snapshot += bytes as u64;
    }

    /// Whether a snapshot is due. The log must reach the last snapshot's size, which bounds write amplification.
    pub(crate) fn is_due(&self, context: &Context) -> bool {
        let threshold = log_bytes_per_group(context).max(self.stored_snapshot.bytes);
        // Lower the threshold on a full disk, because only a snapshot can free log space.
        let is_disk_full = context.write_queue.is_disk_full();
        let least = if is_disk_full { threshold.min(SNAPSHOT_LOG_GROWTH_MIN) } else { threshold };
        self.is_unreadable
            || self.log_bytes_since_snapshot >= least
            || context.now >= self.sync_idle_machine_at
    }

    /// Whether the log has grown far past the size at which a snapshot was due.
    pub(crate) fn is_overdue(&self, context: &Context) -> bool {
        let excess = self.log_bytes_since_snapshot.saturating_sub(LOG_GROWTH_DURING_SYNC_BYTES);
        excess > 0 && excess > log_bytes_per_group(context)
    }

    pub(crate) fn deadline(&self, context: &Context) -> Time {
        let own = match &self.write_state {
            SnapshotWriteState::Idle if self.is_due(context) => self.retry_at,
            SnapshotWriteState::Idle => self.sync_idle_machine_at,
            SnapshotWriteState::Fetching(fetching) => fetching.deadline(),
            _ => NEVER,
        };
        let own = if self.awaits_trail_check { own.min(self.trail_check_at) } else { own };
        let checks = self.fetching_members.values().map(|member| member.next_lag_check_at);
        self.outgoing.values().map(|it| it.silence.give_up_at).chain(checks).fold(own, Time::min)
    }

    pub(crate) fn close(mut self, reason: &Reason) {
        self.fail_waiters(reason);
        for export in self.pending_exports {
            (export.on_done)(Err(Error::Rejected(reason.clone())));
        }
    }

    pub(crate) fn fail_waiters(&mut self, reason: &Reason) {
        for (_, done) in self.waiters.drain(..) {
            done(Err(Error::Unknown(reason.clone())));
        }
    }
}

pub(crate) fn log_bytes_per_group(context: &Context) -> u64 {
    let share = context.config.log_bytes / context.group_count.max(1) as u64;
    share.max(SNAPSHOT_LOG_GROWTH_MIN.min(context.config.log_bytes)).max(1)
}
