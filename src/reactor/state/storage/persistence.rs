//! The log that all groups of a core share, and the actions that wait for its batches to be durable.
//!
//! Whatever a step wants to happen "after this is durable" waits here: for the batch its records go
//! into, or, if it staged none, for the newest batch already issued. That is more than Raft asks
//! (a vote need not wait for another group's entries) and costs nothing, since batches complete in
//! order anyway.
//!
//! Followers alone can commit an entry. So on a core that also follows busy groups, a leader's own copy waits for the
//! write that their entries need anyway.

use std::collections::VecDeque;

use sunstar_base::{GroupId, Index, Micros, Term, Time};
use sunstar_raft as raft;
use sunstar_wal::{self as wal, BatchNumber};

use super::segment_waits::SegmentWaitStats;
use crate::convert;
use crate::effects::{CreateSegment, Effects, LogWrite};

/// The idle time after which a sealing batch is written. The log alone then proves that everything acknowledged is
/// durable, so damage cannot be mistaken for a torn tail.
const DURABILITY_MARKER_DELAY: Micros = Micros::from_millis(500);

/// A core's leaders delay their log writes to share a disk write with its follower replicas, for up to this long after
/// those last queued entries. So a slow follower also delays a commit by no more than this.
const LEADER_WRITE_DELAY: Micros = Micros::from_millis(1);

/// The bytes of leaders' staged entries at which they are written without waiting to batch with followers' entries.
const DELAYED_WRITE_BYTES_MAX: usize = 64 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StagingRole {
    /// The entries to persist come from a follower. Holds the time at which they are queued for writing.
    Follower(Time),
    /// A leader whose reachable followers form a majority without it, so that its own write may be delayed.
    LeaderWithFollowerQuorum,
    Other,
}

/// An action that waits until a batch is durable.
#[derive(Debug)]
pub(crate) enum DeferredAction {
    /// Sends a Raft message that must not leave before the log write is durable.
    SendMessage(GroupId, raft::Message),
    /// Reports to the group's Raft instance that its log is durable up to the given term and index.
    ReportDurable(GroupId, Term, Index),
    /// Removes the snapshots of a group, once the log records that it has left this node.
    RemoveGroupSnapshots(GroupId),
}

/// The core's write-ahead log, and the actions that must wait until one of its writes is durable.
#[derive(Debug)]
pub(crate) struct Persistence {
    log: wal::Log,
    writes_in_flight_max: usize,
    /// The actions to run once the log records that are now queued for writing are durable.
    staged_actions: Vec<DeferredAction>,
    /// For each batch of log records being written, oldest first: the actions to run once it is durable.
    issued_actions: VecDeque<(BatchNumber, Vec<DeferredAction>)>,
    newest_batch: BatchNumber,
    /// The bytes that this core's leaders hold back, and until when, to share a disk write with its follower replicas.
    delayable_entry_bytes: usize,
    write_delayed_until: Time,
    /// When an idle log writes one more batch, if needed, so that recovery can tell that the earlier ones were durable.
    durability_marker_due_at: Option<Time>,
    disk_reserve: wal::DiskSpaceTracker,
    segments_to_remove: Vec<wal::SegmentId>,
    /// Whether the next event-loop turn must write a batch that records which segments were released.
    has_unlogged_segment_release: bool,
    scratch_writes: Vec<wal::SegmentWrite>,
    segments_to_create: Vec<wal::SegmentId>,
    /// Batches and bytes issued since start, for the status.
    written_batches: u64,
    written_bytes: u64,
    /// Statistics on log writes that waited for a new segment file since startup, for the status report.
    segment_wait_stats: SegmentWaitStats,
    segment_awaited_by_log: Option<wal::SegmentId>,
}

impl Persistence {
    pub(crate) fn new(log: wal::Log, writes_in_flight_max: usize) -> Self {
        assert!(writes_in_flight_max > 0, "without a write in flight nothing is ever durable");
        let newest_batch = log.durable_batch();
        Self {
            log,
            writes_in_flight_max,
            staged_actions: Vec::new(),
            issued_actions: VecDeque::new(),
            newest_batch,
            delayable_entry_bytes: 0,
            write_delayed_until: Time(0),
            durability_marker_due_at: None,
            disk_reserve: wal::DiskSpaceTracker::default(),
            segments_to_remove: Vec::new(),
            has_unlogged_segment_release: false,
            scratch_writes: Vec::new(),
            segments_to_create: Vec::new(),
            written_batches: 0,
            written_bytes: 0,
            segment_wait_stats: SegmentWaitStats::default(),
            segment_awaited_by_log: None,
        }
    }

    pub(crate) fn log(&self) -> &wal::Log {
        &self.log
    }

    pub(crate) fn log_mut(&mut self) -> &mut wal::Log {
        &mut self.log
    }

    /// Whether log records queued now could be written to disk in this event-loop iteration.
    pub(crate) fn can_write(&self) -> bool {
        self.log.in_flight() < self.writes_in_flight_max
            && self.log.staged_bytes() == self.delayable_entry_bytes
    }

    /// Whether the disk is full, so that the log can use only the space that it has already allocated.
    pub(crate) fn is_full(&self) -> bool {
        self.disk_reserve.is_full()
    }

    /// Whether the disk is full and half of the log's reserved space is used. The rest is kept for terms and votes.
    pub(crate) fn is_disk_reserve_low(&self) -> bool {
        self.disk_reserve.is_critically_low(&self.log)
    }

    /// Stages the records that a Raft step wants durable, and the actions that wait for them.
    /// Empties those parts of `output`.
    pub(crate) fn stage(&mut self, group: GroupId, output: &mut raft::Output, role: StagingRole) {
        if let Some(raft::HardState { term, vote }) = output.hard_state.take() {
            self.log.stage_hard_state(group, wal::HardStateRecord { term, vote });
        }
        let (mut last, before) = (None, self.log.staged_bytes());
        for entry in output.entries.drain(..) {
            last = Some((entry.term, entry.index));
            self.log.stage_entry(group, convert::entry_to_record(entry));
        }
        match role {
            StagingRole::Follower(now) if last.is_some() => {
                self.write_delayed_until = now + LEADER_WRITE_DELAY;
            }
            StagingRole::LeaderWithFollowerQuorum => {
                self.delayable_entry_bytes += self.log.staged_bytes() - before;
            }
            StagingRole::Follower(_) | StagingRole::Other => {}
        }
        if std::mem::take(&mut output.doubt_ended) {
            self.log.stage_loss_repaired(group);
        }
        for message in output.messages_after_durable.drain(..) {
            self.staged_actions.push(DeferredAction::SendMessage(group, message));
        }
        if let Some((term, index)) = last {
            self.staged_actions.push(DeferredAction::ReportDurable(group, term, index));
        }
    }

    pub(crate) fn stage_retirement(&mut self, group: GroupId) {
        self.log.stage_group_retirement(group);
        self.staged_actions.push(DeferredAction::RemoveGroupSnapshots(group));
    }

    /// Writes the staged log records, normally as one batch, unless too many writes are in flight.
    pub(crate) fn issue_writes(&mut self, now: Time, effects: &mut Effects) {
        if !self.may_delay_write(now) {
            self.delayable_entry_bytes = 0;
        }
        while self.delayable_entry_bytes == 0
            && self.log.in_flight() < self.writes_in_flight_max
            && let Some(batch) = self.log.seal_batch(&mut self.scratch_writes)
        {
            self.newest_batch = batch;
            self.written_batches += 1;
            self.durability_marker_due_at = Some(now + DURABILITY_MARKER_DELAY);
        }
        if self.durability_marker_due_at.is_some_and(|at| at <= now) {
            self.write_durability_marker_if_idle(now);
        }
        if std::mem::take(&mut self.has_unlogged_segment_release)
            && let Some(batch) = self.log.seal_release_batch(&mut self.scratch_writes)
        {
            self.newest_batch = batch;
            self.written_batches += 1;
        }
        self.attach_actions_to_batch();
        self.emit_log_writes(effects);
        effects.segment_removals.append(&mut self.segments_to_remove);
        self.request_new_log_segments(now, effects);
        self.prioritize_awaited_segment(now, effects);
    }

    /// Records that a write is durable, and returns the actions that it releases.
    pub(crate) fn write_completed(&mut self, write: wal::WriteId) -> Vec<DeferredAction> {
        let durable = self.log.write_completed(write);
        self.take_actions_upto(durable)
    }

    /// Removes and returns the actions that were waiting for log writes which are now durable.
    pub(crate) fn take_ready_actions(&mut self) -> Vec<DeferredAction> {
        self.take_actions_upto(self.log.durable_batch())
    }

    pub(crate) fn segment_creation_failed(&mut self, segment: wal::SegmentId, now: Time) {
        self.disk_reserve.segment_creation_failed(&mut self.log, segment, now);
    }

    pub(crate) fn segment_ready(&mut self, segment: wal::SegmentId) {
        self.disk_reserve.segment_ready(&mut self.log, segment);
    }

    /// Removes spare segments to make room for a snapshot of about `bytes`, which has failed and
    /// will be tried again.
    pub(crate) fn free_disk_for_snapshot(&mut self, bytes: u64) {
        self.disk_reserve.yield_to_snapshot(&mut self.log, bytes, &mut self.segments_to_remove);
    }

    /// Records that a snapshot is durable, so that the log may create its spare segments again.
    pub(crate) fn snapshot_completed(&mut self) {
        self.disk_reserve.snapshot_completed();
        self.segments_to_remove.extend(self.log.discard_idle_spare());
    }

    /// Removes spare segments while the log has more than `files_max` files, except the few that every log keeps.
    pub(crate) fn remove_spare_segments(&mut self, files_max: u64) {
        self.segments_to_remove
            .extend(std::iter::from_fn(|| self.log.discard_excess_spare(files_max)));
        // A freed segment becomes a deletable spare only after the next log write, so force one if the log is idle.
        self.has_unlogged_segment_release = self.log.has_excess_released_segments(files_max);
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        if self.has_unlogged_segment_release || !self.segments_to_remove.is_empty() {
            return Some(Time(0));
        }
        let retry_at = self.disk_reserve.segment_retry_at();
        self.durability_marker_due_at
            .into_iter()
            .chain(retry_at)
            .chain(self.delayed_write_deadline())
            .min()
    }

    /// Returns the deadline for writing the entries that local leaders have held back. They go to disk sooner if a
    /// local follower's entries cause a write.
    pub(crate) fn delayed_write_deadline(&self) -> Option<Time> {
        (self.delayable_entry_bytes > 0).then_some(self.write_delayed_until)
    }

    /// Whether the log write may wait for entries that this core expects as a follower, so that one write covers both.
    /// Only if all unwritten entries are from groups led here, and are marked as not urgent.
    fn may_delay_write(&self, now: Time) -> bool {
        let is_report = |it: &DeferredAction| matches!(it, DeferredAction::ReportDurable(..));
        now < self.write_delayed_until
            && self.delayable_entry_bytes == self.log.staged_bytes()
            && self.delayable_entry_bytes < DELAYED_WRITE_BYTES_MAX
            && self.staged_actions.iter().all(is_report)
    }

    /// Whether the log is idle: no write is queued or in flight, and no action waits for one.
    pub(crate) fn is_quiescent(&self) -> bool {
        self.log.in_flight() == 0
            && !self.log.has_staged()
            && self.staged_actions.is_empty()
            && self.issued_actions.is_empty()
    }

    fn write_durability_marker_if_idle(&mut self, now: Time) {
        if self.log.in_flight() > 0 || self.log.has_staged() {
            self.durability_marker_due_at = Some(now + DURABILITY_MARKER_DELAY);
            return;
        }
        self.durability_marker_due_at = None;
        if self.log.needs_closing_batch()
            && let Some(batch) = self.log.seal_closing_batch(&mut self.scratch_writes)
        {
            self.newest_batch = batch;
            self.written_batches += 1;
        }
    }

    /// Ties the actions that wait for durability to the newest log batch, once all staged records are in a batch.
    fn attach_actions_to_batch(&mut self) {
        if self.staged_actions.is_empty() || self.log.has_staged() {
            return;
        }
        let releases = std::mem::take(&mut self.staged_actions);
        match self.issued_actions.back_mut() {
            Some((batch, waiting)) if *batch == self.newest_batch => waiting.extend(releases),
            _ => self.issued_actions.push_back((self.newest_batch, releases)),
        }
    }

    fn emit_log_writes(&mut self, effects: &mut Effects) {
        for write in self.scratch_writes.drain(..) {
            let wal::SegmentWrite { id: write_id, segment, offset, bytes } = write;
            self.written_bytes += bytes.len() as u64;
            effects.log_writes.push(LogWrite { write_id, segment, offset, bytes });
        }
    }

    fn request_new_log_segments(&mut self, now: Time, effects: &mut Effects) {
        self.disk_reserve.segments_to_create(&mut self.log, now, &mut self.segments_to_create);
        let requests = self.segments_to_create.drain(..).map(|segment| CreateSegment { segment });
        effects.segments_to_create.extend(requests);
    }

    /// Marks the segment that the log waits for as urgent, and records the wait.
    fn prioritize_awaited_segment(&mut self, now: Time, effects: &mut Effects) {
        // On a full disk, the segment file being created is urgent: clients' writes are refused until it exists. The
        // log would not report it as awaited, because the log can still write to its reserved space.
        let awaited =
            if self.is_full() { self.log.requested_segment() } else { self.log.awaited_segment() };
        if awaited.is_some() && awaited != self.segment_awaited_by_log {
            self.segment_awaited_by_log = awaited;
            effects.segment_awaited_by_log = awaited;
        }
        if self.is_full() {
            self.segment_wait_stats.cancel();
            return;
        }
        if let Some(took) = self.segment_wait_stats.observe(awaited.is_some(), now) {
            tracing::warn!(
                took_ms = took.0 / 1_000,
                "nothing was made durable for want of a log segment: the disk is slow to make one"
            );
        }
    }

    fn take_actions_upto(&mut self, durable: BatchNumber) -> Vec<DeferredAction> {
        let mut ready = Vec::new();
        let waiting = &mut self.issued_actions;
        while let Some((_, mut releases)) = waiting.pop_front_if(|it| it.0 <= durable) {
            if ready.is_empty() {
                ready = releases;
            } else {
                ready.append(&mut releases);
            }
        }
        ready
    }

    /// Returns the log batches and bytes written since startup, and statistics on waits for new segment files.
    pub(crate) fn write_stats(&self) -> (u64, u64, SegmentWaitStats) {
        (self.written_batches, self.written_bytes, self.segment_wait_stats)
    }
}

#[cfg(test)]
mod tests;
