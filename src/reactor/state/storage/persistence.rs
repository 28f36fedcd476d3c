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

use super::segment_waits::SegmentWaits;
use crate::convert;
use crate::effects::{Effects, LogWrite, PrepareSegment};
use crate::planted::{PlantedBug, is_planted};

/// The idle time after which a sealing batch is written. The log alone then proves that everything acknowledged is
/// durable, so damage cannot be mistaken for a torn tail.
const IDLE_SEAL_AFTER: Micros = Micros::from_millis(500);

/// How long a leader's log write may wait to be batched with follower entries, counted from when those were last
/// staged. It is also the longest that a slow follower delays a commit.
const LEADER_WRITE_DELAY: Micros = Micros::from_millis(1);

/// The bytes of leaders' staged entries at which they are written without waiting to batch with followers' entries.
const DELAYED_BYTES_MAX: usize = 64 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StagingRole {
    /// The replica is a follower, and queues its entries for the log write at this time.
    Follower(Time),
    /// A leader whose reachable followers form a majority without it, so that its own write may be delayed.
    LeaderWithQuorum,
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
    Retired(GroupId),
}

/// The core's log, and the actions that wait for its batches.
#[derive(Debug)]
pub(crate) struct Persistence {
    log: wal::Log,
    in_flight_max: usize,
    /// The actions to run once the log records that are now queued for writing are durable.
    staged_actions: Vec<DeferredAction>,
    /// The actions that wait for each issued batch, ascending by batch.
    issued_actions: VecDeque<(BatchNumber, Vec<DeferredAction>)>,
    newest_batch: BatchNumber,
    /// The bytes of leaders' staged entries that may be delayed, and until when they wait for a follower's entries.
    delayed_bytes: usize,
    delay_until: Time,
    /// When to write the extra batch that proves an idle log's earlier batches durable, if one is needed.
    seal_at: Option<Time>,
    space_reserve: wal::DiskReserve,
    removals: Vec<wal::SegmentId>,
    /// Whether the next event-loop turn must write a batch that records which segments were released.
    must_log_freed_segments: bool,
    scratch_writes: Vec<wal::SegmentWrite>,
    wanted_segments: Vec<wal::SegmentId>,
    /// Batches and bytes issued since start, for the status.
    batches: u64,
    written_bytes: u64,
    /// Statistics on log writes that waited for a new segment file since startup, for the status report.
    segment_waits: SegmentWaits,
    urgent_segment: Option<wal::SegmentId>,
}

impl Persistence {
    pub(crate) fn new(log: wal::Log, in_flight_max: usize) -> Self {
        assert!(in_flight_max > 0, "without a write in flight nothing is ever durable");
        let newest_batch = log.durable_batch();
        Self {
            log,
            in_flight_max,
            staged_actions: Vec::new(),
            issued_actions: VecDeque::new(),
            newest_batch,
            delayed_bytes: 0,
            delay_until: Time(0),
            seal_at: None,
            space_reserve: wal::DiskReserve::default(),
            removals: Vec::new(),
            must_log_freed_segments: false,
            scratch_writes: Vec::new(),
            wanted_segments: Vec::new(),
            batches: 0,
            written_bytes: 0,
            segment_waits: SegmentWaits::default(),
            urgent_segment: None,
        }
    }

    pub(crate) fn log(&self) -> &wal::Log {
        &self.log
    }

    pub(crate) fn log_mut(&mut self) -> &mut wal::Log {
        &mut self.log
    }

    /// Whether records staged now could be written in this event-loop turn.
    pub(crate) fn can_write(&self) -> bool {
        self.log.in_flight() < self.in_flight_max && self.log.staged_bytes() == self.delayed_bytes
    }

    /// Whether the disk is full, so that the log cannot grow beyond the space that it has in reserve.
    pub(crate) fn is_full(&self) -> bool {
        self.space_reserve.is_full()
    }

    /// Whether the disk is full and half of the log's reserved space is used. The rest is kept for terms and votes.
    pub(crate) fn is_reserve_low(&self) -> bool {
        self.space_reserve.is_low(&self.log)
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
                self.delay_until = now + LEADER_WRITE_DELAY;
            }
            StagingRole::LeaderWithQuorum => self.delayed_bytes += self.log.staged_bytes() - before,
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
        self.staged_actions.push(DeferredAction::Retired(group));
    }

    /// Writes the staged log records, normally as one batch, unless too many writes are in flight.
    pub(crate) fn issue_writes(&mut self, now: Time, effects: &mut Effects) {
        if !self.may_delay_write(now) {
            self.delayed_bytes = 0;
        }
        while self.delayed_bytes == 0
            && self.log.in_flight() < self.in_flight_max
            && let Some(batch) = self.log.seal_batch(&mut self.scratch_writes)
        {
            self.newest_batch = batch;
            self.batches += 1;
            self.seal_at = Some(now + IDLE_SEAL_AFTER);
        }
        if self.seal_at.is_some_and(|at| at <= now) {
            self.seal_idle_log(now);
        }
        if std::mem::take(&mut self.must_log_freed_segments)
            && let Some(batch) = self.log.seal_release_batch(&mut self.scratch_writes)
        {
            self.newest_batch = batch;
            self.batches += 1;
        }
        self.attach_actions_to_batch();
        self.emit_log_writes(effects);
        effects.segment_removals.append(&mut self.removals);
        self.request_segments(now, effects);
        self.track_segment_wait(now, effects);
    }

    /// Records that a write is durable, and returns the actions that it releases.
    pub(crate) fn write_completed(&mut self, write: wal::WriteId) -> Vec<DeferredAction> {
        let durable = self.log.write_completed(write);
        self.take_actions_upto(durable)
    }

    /// Removes and returns the deferred actions that no longer wait for a log write.
    pub(crate) fn take_ready_actions(&mut self) -> Vec<DeferredAction> {
        let early = is_planted(PlantedBug::ReleasedWhenIssued);
        self.take_actions_upto(if early { self.newest_batch } else { self.log.durable_batch() })
    }

    pub(crate) fn segment_failed(&mut self, segment: wal::SegmentId, now: Time) {
        self.space_reserve.segment_failed(&mut self.log, segment, now);
    }

    pub(crate) fn segment_ready(&mut self, segment: wal::SegmentId) {
        self.space_reserve.segment_ready(&mut self.log, segment);
    }

    /// Removes spare segments to make room for a snapshot of about `bytes`, which has failed and
    /// will be tried again.
    pub(crate) fn free_for_snapshot(&mut self, bytes: u64) {
        self.space_reserve.yield_to_snapshot(&mut self.log, bytes, &mut self.removals);
    }

    /// Records that a snapshot is durable, so that the log may create its spare segments again.
    pub(crate) fn snapshot_completed(&mut self) {
        self.space_reserve.snapshot_completed();
        self.removals.extend(self.log.discard_idle_spare());
    }

    /// Removes spare segments while the log has more than `files_max` files, except the few that every log keeps.
    pub(crate) fn remove_spare_segments(&mut self, files_max: u64) {
        self.removals.extend(std::iter::from_fn(|| self.log.discard_excess_spare(files_max)));
        // A released segment only becomes a spare with the next batch, so an idle log must be made to write one.
        self.must_log_freed_segments = self.log.has_excess_released_segments(files_max);
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        if self.must_log_freed_segments || !self.removals.is_empty() {
            return Some(Time(0));
        }
        self.seal_at.into_iter().chain(self.space_reserve.retry_at()).chain(self.write_due()).min()
    }

    /// Returns when the leaders' delayed entries are written, if no follower's entries trigger a write before.
    pub(crate) fn write_due(&self) -> Option<Time> {
        (self.delayed_bytes > 0).then_some(self.delay_until)
    }

    /// Whether only leaders' delayable entries are staged, and a follower's entries are likely to join them.
    fn may_delay_write(&self, now: Time) -> bool {
        now < self.delay_until
            && self.delayed_bytes == self.log.staged_bytes()
            && self.delayed_bytes < DELAYED_BYTES_MAX
            && self.staged_actions.iter().all(|it| matches!(it, DeferredAction::ReportDurable(..)))
    }

    /// Whether the log is idle: no write is queued or in flight, and no action waits for one.
    pub(crate) fn is_quiescent(&self) -> bool {
        self.log.in_flight() == 0
            && !self.log.has_staged()
            && self.staged_actions.is_empty()
            && self.issued_actions.is_empty()
    }

    fn seal_idle_log(&mut self, now: Time) {
        if self.log.in_flight() > 0 || self.log.has_staged() {
            self.seal_at = Some(now + IDLE_SEAL_AFTER);
            return;
        }
        self.seal_at = None;
        if self.log.needs_closing_batch()
            && let Some(batch) = self.log.seal_closing_batch(&mut self.scratch_writes)
        {
            self.newest_batch = batch;
            self.batches += 1;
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

    fn request_segments(&mut self, now: Time, effects: &mut Effects) {
        self.space_reserve.segments_to_create(&mut self.log, now, &mut self.wanted_segments);
        let requests = self.wanted_segments.drain(..).map(|segment| PrepareSegment { segment });
        effects.prepare_segments.extend(requests);
    }

    /// Marks the segment that the log waits for as urgent, and records the wait.
    fn track_segment_wait(&mut self, now: Time, effects: &mut Effects) {
        // While the disk is full, clients' writes are refused until the next segment exists. The
        // log itself does not wait, because it has its reserve.
        let awaited =
            if self.is_full() { self.log.requested_segment() } else { self.log.awaited_segment() };
        if awaited.is_some() && awaited != self.urgent_segment {
            self.urgent_segment = awaited;
            effects.urgent_segment = awaited;
        }
        if self.is_full() {
            self.segment_waits.cancel();
            return;
        }
        if let Some(took) = self.segment_waits.observe(awaited.is_some(), now) {
            tracing::warn!(
                took_ms = took.0 / 1_000,
                "nothing was made durable for want of a log segment: the disk is slow to make one"
            );
        }
    }

    fn take_actions_upto(&mut self, durable: BatchNumber) -> Vec<DeferredAction> {
        let mut ready = Vec::new();
        while let Some((_, mut releases)) = self.issued_actions.pop_front_if(|it| it.0 <= durable) {
            if ready.is_empty() {
                ready = releases;
            } else {
                ready.append(&mut releases);
            }
        }
        ready
    }

    /// Batches and bytes issued since start, and the waits for segments.
    pub(crate) fn write_stats(&self) -> (u64, u64, SegmentWaits) {
        (self.batches, self.written_bytes, self.segment_waits)
    }
}

#[cfg(test)]
mod tests;
