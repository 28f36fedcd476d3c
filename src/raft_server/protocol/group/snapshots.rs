//! Schedules a replica's snapshots, and compacts its Raft logs (lanes) once a snapshot is durable.
//!
//! A snapshot covers all of the group's logs, up to one position in their merged order. Only one is written at a time,
//! whether taken here or fetched from a peer, and none is older than the last. A log drops or skips entries only once
//! the stored snapshot covers them.

use sunstar_base::Index;
use sunstar_merge::Cut;
use sunstar_raft::Input;

use super::lane::{Lane, snapshot_meta};
use super::pending_work::Backlog;
use super::replica::Replica;
use super::state::snapshots::{SnapshotWriteState, log_bytes_per_group};
use crate::api::error::Reason;
use crate::parts::Record;
use crate::protocol::calls::Callback;
use crate::protocol::context::Context;
use crate::protocol::deadline::NEVER;
use crate::protocol::jobs::{Job, JobResult};
use crate::protocol::machine::RecordSink;
use crate::protocol::snapshot::{SnapshotBodyKind, SnapshotHeader, StoredSnapshot};

impl Replica {
    pub(super) fn request_snapshot(&mut self, done: Callback<()>) {
        self.snapshots.waiters.push((self.merge.index(), done));
    }

    pub(super) fn advance_snapshots(&mut self, context: &mut Context, work: &mut Backlog) {
        self.advance_transfers(context, work);
        self.advance_fetch(context);
        self.advance_trails(context, work);
        let snapshots = &mut self.snapshots;
        let stored = snapshots.stored_snapshot.header.cut.index;
        let requests = &mut snapshots.waiters;
        for (_, done) in requests.extract_if(.., |(index, _)| *index <= stored) {
            done(Ok(()));
        }
        let is_due = snapshots.is_due(context) && context.now >= snapshots.retry_at;
        if matches!(snapshots.write_state, SnapshotWriteState::Idle)
            && (is_due || !snapshots.waiters.is_empty())
            && !self.apply_state.is_mid_entry()
        {
            snapshots.sync_idle_machine_at = NEVER;
            snapshots.write_state = SnapshotWriteState::Saving(snapshots.log_bytes_since_snapshot);
            let on_disk = self.machine.stored().map(|_| SnapshotBodyKind::KeptByOnDiskMachine);
            let body_kind = on_disk.unwrap_or(SnapshotBodyKind::PLAIN);
            let header = Box::new(SnapshotHeader { body_kind, ..self.snapshot_header() });
            let records = self.machine.checkpoint();
            work.start_io_job(context, |wanted| Job::SaveSnapshot(header, records, wanted));
        }
    }

    pub(super) fn snapshot_header(&self) -> SnapshotHeader {
        assert!(self.can_snapshot(), "the cut would not be that of the state");
        let (founding_record, roster, command_count) =
            (self.founding_record.clone(), self.roster.clone(), self.applied_count);
        let commands_beyond_header =
            self.machine.stored().map_or(0, |stored| stored - command_count);
        let disk_session_rows = self.machine.disk_session_rows();
        let body_kind = SnapshotBodyKind::Records { commands_beyond_header, disk_session_rows };
        SnapshotHeader { founding_record, roster, command_count, cut: self.merge.cut(), body_kind }
    }

    pub(super) fn can_snapshot(&self) -> bool {
        !self.apply_state.is_mid_entry() && !self.is_loading_snapshot()
    }

    /// Whether an on-disk machine is being replaced by a snapshot. Commands wait, since the new state could lack them.
    pub(super) fn is_loading_snapshot(&self) -> bool {
        matches!(&self.snapshots.write_state, SnapshotWriteState::Fetching(it) if it.is_complete)
            && self.machine.stored().is_some()
    }

    pub(super) fn on_job_done(
        &mut self,
        context: &mut Context,
        work: &mut Backlog,
        report: JobResult,
    ) -> Result<(), Reason> {
        let written = match report {
            JobResult::SaveSnapshot(saved) => saved.map(|snapshot| (snapshot, None)),
            JobResult::ReceiveSnapshot(received) => {
                received.map(|(snapshot, machine)| (snapshot, Some(machine)))
            }
            JobResult::SendSnapshot(Ok(()) | Err(Reason::Stopped)) | JobResult::Export => {
                return Ok(());
            }
            JobResult::SendSnapshot(Err(reason)) => {
                tracing::error!(node = %context.node(), group = %self.id, "cannot send a snapshot: {reason}");
                self.snapshots.is_unreadable = self.machine.stored().is_none();
                self.snapshots.counts.failed += 1;
                return Ok(());
            }
            JobResult::WriteTrail(at, part) => {
                self.on_trail_written(context, at, part);
                return Ok(());
            }
            JobResult::RemoveTrail(at) => {
                self.on_trail_job_done(context, at);
                return Ok(());
            }
            JobResult::ReadTrail(at, request, entries) => {
                self.lanes[at].on_trail_read(context, request, entries);
                return Ok(());
            }
            JobResult::LoadGroup(_) | JobResult::RemoveSnapshot(_) => {
                unreachable!("a replica asks for neither")
            }
        };
        let writing = std::mem::replace(&mut self.snapshots.write_state, SnapshotWriteState::Idle);
        match written {
            Ok((snapshot, machine)) => {
                if let SnapshotWriteState::Saving(covered) = writing {
                    self.snapshots.log_bytes_since_snapshot -= covered;
                    self.snapshots.counts.taken += 1;
                }
                self.adopt_snapshot(context, work, snapshot, machine);
            }
            Err(Reason::Stopped) => {}
            // A failed snapshot loses no data because the logs are intact, so a full disk need not stop the server.
            Err(reason @ Reason::Storage(_)) => {
                tracing::error!(node = %context.node(), group = %self.id, "no snapshot: {reason}");
                self.snapshots.retry_at = context.after_election_timeouts(10);
                self.snapshots.counts.failed += 1;
                self.snapshots.fail_waiters(&reason);
            }
            Err(reason) => return Err(reason),
        }
        Ok(())
    }

    /// Makes a newly durable snapshot the current one. `machine` holds its state if it came from another member.
    fn adopt_snapshot(
        &mut self,
        context: &mut Context,
        work: &mut Backlog,
        snapshot: StoredSnapshot,
        machine: Option<Box<dyn RecordSink>>,
    ) {
        self.drain_output(context, work);
        let header = &snapshot.header;
        if let Some(machine) = machine
            && self.merge.install(header.cut.clone())
        {
            tracing::info!(node = %context.node(), group = %self.id, bytes = snapshot.bytes, "installed a snapshot");
            machine.install();
            self.machine_count_at_start = 0;
            self.snapshots.counts.installed += 1;
            self.snapshots.failed_senders.clear();
            // The leader repeats its offer until it learns of this snapshot.
            self.snapshots.next_fetch_at = context.after_election_timeouts(1);
            self.apply_state.abandon_entry(&Reason::SnapshotInstalled);
            (self.applied_count, self.roster) = (header.command_count, header.roster.clone());
            self.snapshots.log_bytes_since_snapshot = 0;
            for lane in &mut self.lanes {
                let meta = snapshot_meta(&self.founding_record, &header.cut.lanes[&lane.log]);
                lane.config_at_last_merged_entry = meta.configuration;
            }
            self.on_roster_changed(context);
            work.commands.on_snapshot_installed();
        }
        let previous = std::mem::replace(&mut self.snapshots.stored_snapshot, snapshot).header.cut;
        self.snapshots.is_unreadable = false;
        for at in 0..self.lanes.len() {
            if !self.skip_to_snapshot(context, at) {
                self.compact(context, at, &previous);
            }
        }
    }

    /// Fast-forwards a lane to the stored snapshot if the lane is behind it, and returns whether it did. The lane's
    /// output must be empty.
    pub(super) fn skip_to_snapshot(&mut self, context: &mut Context, at: usize) -> bool {
        let lane = &mut self.lanes[at];
        let point = &self.snapshots.stored_snapshot.header.cut.lanes[&lane.log];
        let snapshot = snapshot_meta(&self.founding_record, point);
        let (index, term) = (snapshot.index, snapshot.term);
        if !lane.raft.wants_snapshot(index) {
            return false;
        }
        assert!(lane.output.is_empty(), "Raft would take back entries that are not staged yet");
        lane.committed_term = term;
        let follows = lane.raft.term_at(index) == Some(term);
        let members = snapshot.configuration.voters.iter().copied();
        let any_peer =
            members.chain(lane.raft.configuration().members()).find(|&it| it != context.node());
        let from = lane.raft.leader().or(any_peer).unwrap_or(context.node());
        lane.step_raft(context, Input::SnapshotInstalled { from, snapshot });
        // Do not write the entries after the snapshot again. They are already on disk, and a crash between resetting
        // the log and rewriting them would lose them.
        lane.output.entries.clear();
        lane.trail.clear();
        if follows {
            lane.trim_stored_log(context, index, term);
        } else {
            context.write_queue.stage(lane.log, Record::Reset { index, term });
        }
        self.membership_state.request_recheck();
        true
    }

    fn compact(&mut self, context: &mut Context, at: usize, previous: &Cut) {
        let lane = &self.lanes[at];
        let point = &self.snapshots.stored_snapshot.header.cut.lanes[&lane.log];
        let snapshot = snapshot_meta(&self.founding_record, point);
        // Skip a log that has not reached the snapshot's index. That happens only if this server is the log's deposed
        // leader, which is offered a snapshot once it steps down.
        if snapshot.index > lane.raft.applied_index() {
            return;
        }
        self.extend_trail(context, at, snapshot.index);
        let lane = &self.lanes[at];
        let followers =
            lane.raft.configuration().members().filter(|&it| self.can_reach(context, it));
        let slowest = followers.filter_map(|node| lane.raft.match_index(node)).min();
        // Raft keeps the entries for followers that lag a little: back to the previous snapshot at most.
        let lagging = slowest.map(|index| index.max(previous.lanes[&lane.log].index));
        let tail = retained_tail_start(lane, snapshot.index, log_bytes_per_group(context) / 4);
        let mut keep_from = lagging.map_or(tail, |index| index.min(tail)).next();
        // The append after a fetched snapshot names the term of its last entry. If this server has imported or fetched
        // that snapshot itself, it lacks the entry, and only the start of Raft's log has the term.
        let sends_stored = self.machine.stored().is_none() && self.snapshots.has_fetching_member();
        if sends_stored && lane.trail.first_index() == Some(lane.raft.first_index()) {
            keep_from = keep_from.min(lane.raft.first_index());
        }
        self.lanes[at].step_raft(context, Input::Compacted { snapshot, keep_from });
    }
}

/// Walks back from `index` over about `bytes` of entries, and returns the index reached. The entries after it stay in
/// memory, so that a slightly lagging follower needs no snapshot.
fn retained_tail_start(lane: &Lane, mut index: Index, mut bytes: u64) -> Index {
    while let Some(left) = lane.raft.entry(index).and_then(|it| bytes.checked_sub(it.cost() as u64))
    {
        (index, bytes) = (index.previous(), left);
    }
    index
}
