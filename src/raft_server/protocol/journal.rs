//! Gathers the records of all groups into writes, and defers the actions that must wait until they are durable.
//!
//! One write is in flight at a time. The next one grows meanwhile, so writes get larger with the load.

use std::collections::VecDeque;

use sunstar_base::{GroupId, Index, Micros, Term, Time};
use sunstar_raft::hosting::{DiskStall, Fitness};
use sunstar_raft::{Doubt, HardState, Message};

use crate::api::config::COMMAND_BYTES_MAX;
use crate::parts::Record;

/// The staged bytes beyond which this host stops proposing. At twice this size it also rejects leaders' commands.
const STAGED_BYTES_MAX: usize = 16 << 20;
/// Once the disk is reported full, this many more bytes of commands are logged, so that those in flight commit and
/// reads continue. As much again is kept for entries that leaders need. After that, only votes are stored.
const FULL_DISK_RESERVE_BYTES: usize = 4 << 20;
/// The reserved disk space that each write uses beyond its entries, because a disk writes whole blocks.
const WRITE_OVERHEAD_BYTES: usize = 4 << 10;

/// An action that a group performs once all records staged before it are durable.
pub(super) enum PostWriteAction {
    /// Sends a lane's votes and acknowledgements, and reports its last entry as persisted.
    LanePersisted { lane: u16, messages: Vec<Message>, last_entry: Option<(Term, Index)> },
    /// Tells a group that is starting or stopping that the log flush it waits for has completed.
    ReportLogFlushed,
}

#[derive(Default)]
pub(super) struct LogWriteQueue {
    staged_records: Vec<(GroupId, Record)>,
    /// The actions that wait for the staged records to become durable.
    staged_actions: Vec<(GroupId, PostWriteAction)>,
    /// The actions that wait for the write in flight. `None` if no write is in flight.
    in_flight_actions: Option<Vec<(GroupId, PostWriteAction)>>,
    ready_actions: VecDeque<(GroupId, PostWriteAction)>,
    staged_bytes: usize,
    write_started_at: Time,
    pub stall: DiskStall,
    /// Whether the disk is stalled, or lately was.
    is_disk_slow: bool,
    /// The bytes logged since the disk became full. `None` while it is not full.
    bytes_since_disk_full: Option<usize>,
    /// The number of completed writes.
    pub completed_write_count: u64,
    pub total_write_time: Micros,
}

impl LogWriteQueue {
    pub(super) fn stage(&mut self, log: GroupId, record: Record) {
        if let Record::Entry(entry) = &record {
            self.staged_bytes += entry.cost();
            self.bytes_since_disk_full = self.bytes_since_disk_full.map(|used| used + entry.cost());
        }
        self.staged_records.push((log, record));
    }

    /// Stages the records that reset `log` to an empty log after `(term, index)`, discarding its old state.
    pub(super) fn stage_log_reset(
        &mut self,
        log: GroupId,
        term: Term,
        index: Index,
        doubt: Option<Doubt>,
    ) {
        self.stage(log, Record::Reset { index, term });
        self.stage(log, Record::HardState(HardState { term, vote: None }));
        self.stage(log, Record::Doubt(doubt));
    }

    /// Queues an action for when all records staged so far are durable. [`Self::pop_ready_action`] returns actions in order.
    pub(super) fn when_durable(&mut self, group: GroupId, action: PostWriteAction) {
        if !self.staged_records.is_empty() {
            self.staged_actions.push((group, action));
        } else if let Some(after_write) = &mut self.in_flight_actions {
            after_write.push((group, action));
        } else {
            self.ready_actions.push_back((group, action));
        }
    }

    pub(super) fn take_records(&mut self, now: Time) -> Option<Vec<(GroupId, Record)>> {
        if self.in_flight_actions.is_some() || self.staged_records.is_empty() {
            return None;
        }
        (self.staged_bytes, self.write_started_at) = (0, now);
        self.bytes_since_disk_full =
            self.bytes_since_disk_full.map(|used| used + WRITE_OVERHEAD_BYTES);
        self.in_flight_actions = Some(std::mem::take(&mut self.staged_actions));
        Some(std::mem::take(&mut self.staged_records))
    }

    pub(super) fn write_completed(&mut self, now: Time, election_timeout: Micros) {
        self.completed_write_count += 1;
        self.total_write_time.0 += now.since(self.write_started_at).0;
        self.ready_actions.extend(self.in_flight_actions.take().expect("a write was in flight"));
        self.watch_write(now, election_timeout);
    }

    /// Updates the disk's full, stalled and slow states. Called once per event-loop turn.
    pub(super) fn update_health(&mut self, now: Time, election_timeout: Micros, is_full: bool) {
        self.bytes_since_disk_full = is_full.then(|| self.bytes_since_disk_full.unwrap_or(0));
        self.watch_write(now, election_timeout);
        self.is_disk_slow = self.stall.is_active_or_recent(now);
    }

    /// Times the write in flight. Call it whenever one has begun or ended.
    pub(super) fn watch_write(&mut self, now: Time, election_timeout: Micros) {
        let pending = self.in_flight_actions.is_some().into();
        self.stall.observe(now, self.completed_write_count, pending, election_timeout);
    }

    pub(super) fn is_disk_full(&self) -> bool {
        self.bytes_since_disk_full.is_some()
    }

    pub(super) fn is_disk_slow(&self) -> bool {
        self.is_disk_slow
    }

    pub(super) fn has_capacity(&self) -> bool {
        !self.stall.is_active() && self.staged_bytes < STAGED_BYTES_MAX
    }

    pub(super) fn backpressure_level(&self) -> Fitness {
        let has_used_reserve = |bytes| self.bytes_since_disk_full >= Some(bytes);
        let is_backlogged = || self.staged_bytes >= 2 * STAGED_BYTES_MAX;
        if self.stall.is_active() {
            Fitness::Stalled
        } else if has_used_reserve(2 * FULL_DISK_RESERVE_BYTES + COMMAND_BYTES_MAX) {
            Fitness::Exhausted
        } else if is_backlogged() || has_used_reserve(FULL_DISK_RESERVE_BYTES) {
            Fitness::Saturated
        } else if self.is_disk_full() || self.is_disk_slow() {
            Fitness::Unfit
        } else {
            Fitness::Fit
        }
    }

    pub(super) fn pop_ready_action(&mut self) -> Option<(GroupId, PostWriteAction)> {
        self.ready_actions.pop_front()
    }
}
