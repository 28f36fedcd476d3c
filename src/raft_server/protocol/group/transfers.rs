//! Moves a snapshot to a follower that lacks entries which its leader no longer has.
//!
//! ```text
//!   leader ──SnapshotOffer──▶ follower ──FetchSnapshotChunk(n)──▶ leader ──SnapshotChunk(n)──▶ follower ──▶ …
//! ```
//! The follower pulls, so it sets the pace, and a lost frame costs only a repeated fetch. Raft repeats the offer until
//! the follower has caught up, so either side may abandon a transfer silently. A side with a slow link or state machine
//! sends keep-alive messages.

use std::collections::BTreeSet;

use sunstar_base::{Index, Micros, NodeId};
use sunstar_raft::Input;

use super::lane::Lane;
use super::pending_work::Backlog;
use super::replica::Replica;
use super::state::snapshots::SnapshotWriteState::{FetchCancelled, Fetching, Idle};
use super::state::transfers::{IDLE_ELECTION_TIMEOUTS_MAX, IncomingSnapshot, OutgoingSnapshot};
use crate::api::error::Reason;
use crate::parts::CHUNK_BYTES_MAX;
use crate::protocol::context::Context;
use crate::protocol::frame::GroupMsg;
use crate::protocol::jobs::{Job, SnapshotChunkPipe};
use crate::protocol::link::DedupKey;
use crate::protocol::snapshot::{SnapshotBodyKind, SnapshotHeader};

impl Replica {
    pub(super) fn offer_snapshot(&self, context: &mut Context, at: usize, to: NodeId) {
        let Lane { number: lane, log, .. } = self.lanes[at];
        let cut = &self.snapshots.stored_snapshot.header.cut;
        let lane_index = cut.lanes[&log].index;
        let offer = GroupMsg::SnapshotOffer { lane, lane_index, merged_index: cut.index };
        self.send(context, to, offer);
    }

    pub(super) fn handle_snapshot_offer(
        &mut self,
        context: &mut Context,
        work: &mut Backlog,
        from: NodeId,
        lane: u16,
        lane_index: Index,
        merged_index: Index,
    ) {
        let at = usize::from(lane);
        if at >= self.lanes.len() {
            return;
        }
        self.drain_output(context, work);
        self.skip_to_snapshot(context, at);
        if !self.lanes[at].raft.wants_snapshot(lane_index) {
            return self.lanes[at].step_raft(context, Input::SnapshotRefused { from });
        }
        if matches!(self.snapshots.write_state, Idle)
            && merged_index > self.merge.index()
            && context.now >= self.snapshots.retry_at
            && context.transfers.may_receive()
        {
            let transfer_id = context.random.u64(..);
            self.snapshots.write_state = Fetching(IncomingSnapshot {
                from,
                transfer_id,
                next_chunk: 0,
                is_complete: false,
                merged_index,
                chunk_pipe: None,
                silent_since: None,
                retry_at: context.now,
                next_report_at: context.now,
            });
        }
    }

    pub(super) fn handle_chunk(
        &mut self,
        context: &mut Context,
        work: &mut Backlog,
        number: (u64, u64),
        bytes: &[u8],
    ) -> Result<(), Reason> {
        let Fetching(fetching) = &mut self.snapshots.write_state else { return Ok(()) };
        let is_next = number == (fetching.transfer_id, fetching.next_chunk)
            && fetching.silent_since.is_some();
        if !is_next || bytes.len() > CHUNK_BYTES_MAX {
            return Ok(());
        }
        (fetching.next_chunk, fetching.silent_since) = (fetching.next_chunk + 1, None);
        fetching.is_complete = bytes.is_empty();
        if let Some(pipe) = &fetching.chunk_pipe {
            let has_caught_up = fetching.merged_index <= self.merge.index();
            if has_caught_up && self.machine.stored().is_some() {
                // Cancel the download: the log has caught up, so the snapshot would roll an on-disk state machine back.
                self.snapshots.write_state = FetchCancelled;
            } else {
                pipe.push(bytes.to_vec());
            }
            return Ok(());
        }
        let header = SnapshotHeader::decode(bytes)?;
        let is_newer = header.founding_record == self.founding_record
            && header.cut.newest.base() == self.id
            && header.cut.index > self.merge.index();
        // The snapshot's data may include commands beyond its log position. Only an on-disk state machine can use such
        // a snapshot, because it skips those commands when the log is replayed.
        let is_usable = matches!(header.body_kind, SnapshotBodyKind::Records { commands_beyond_header, .. } if commands_beyond_header == 0 || self.machine.stored().is_some());
        if !is_newer || !is_usable || !context.transfers.may_receive() {
            self.snapshots.write_state = Idle;
            return Ok(());
        }
        let (ours, theirs) = SnapshotChunkPipe::pair();
        (fetching.chunk_pipe, fetching.merged_index) = (Some(ours), header.cut.index);
        context.transfers.receiving_groups.push(self.id);
        let machine = (self.machine.clone(), context.new_snapshot_id());
        work.start_io_job(context, |_| Job::ReceiveSnapshot(Box::new(header), machine, theirs));
        Ok(())
    }

    pub(super) fn serve_chunk_request(
        &mut self,
        context: &mut Context,
        from: NodeId,
        transfer_id: u64,
        sequence: u64,
    ) {
        self.record_fetch_progress(context, from, transfer_id, sequence);
        let sendings = &mut self.snapshots.outgoing;
        if sequence == 0 && sendings.get(&from).is_none_or(|it| it.transfer_id != transfer_id) {
            let (chunk_pipe, theirs) = SnapshotChunkPipe::pair();
            let lane_positions = self.snapshots.stored_snapshot.header.cut.clone();
            let outgoing = OutgoingSnapshot {
                transfer_id,
                lane_positions,
                chunk_pipe,
                chunk_sender: Some(theirs),
                chunks_sent: 0,
                latest_chunk: Vec::new(),
                is_next_chunk_requested: false,
                expires_at: context.after_election_timeouts(IDLE_ELECTION_TIMEOUTS_MAX),
            };
            sendings.insert(from, outgoing);
        }
        let sending = sendings.get_mut(&from).filter(|it| it.transfer_id == transfer_id);
        let Some(sending) = sending else { return };
        // Only a leader tells the follower to keep waiting for a chunk that is being read from disk. Otherwise a former
        // leader with a hung disk would keep the follower from asking the new leader.
        let is_reading = sending.is_next_chunk_requested
            && !sending.chunk_pipe.is_closed()
            && self.lanes.iter().any(Lane::is_leader);
        sending.is_next_chunk_requested |= sequence == sending.chunks_sent;
        let chunk_key = DedupKey::SnapshotChunk { transfer_id, sequence };
        if is_reading || context.outbox.is_in_flight(from, chunk_key) {
            self.send(context, from, GroupMsg::ChunkPending { transfer_id });
        } else if sending.chunks_sent.checked_sub(1) == Some(sequence) {
            self.send_latest_chunk(context, from);
        }
    }

    /// Resets the fetch timeout, because the sender reports that the next chunk is still pending.
    pub(super) fn extend_chunk_timeout(&mut self, context: &Context, transfer: u64) {
        if let Fetching(fetching) = &mut self.snapshots.write_state
            && fetching.transfer_id == transfer
        {
            fetching.silent_since = fetching.silent_since.and(Some(context.now));
        }
    }

    /// Periodically reports fetch progress to the snapshot's sender and to all lanes' leaders.
    fn send_fetch_progress(&mut self, context: &mut Context) {
        let Fetching(fetching) = &mut self.snapshots.write_state else { return };
        if context.now >= fetching.next_report_at {
            fetching.next_report_at = context.after_election_timeouts(1);
            let IncomingSnapshot { from, transfer_id, next_chunk, .. } = *fetching;
            let followed = self.lanes.iter().filter(|lane| !lane.is_leader());
            let leaders = followed.filter_map(|lane| lane.raft.leader());
            for node in leaders.chain([from]).collect::<BTreeSet<_>>() {
                let progress = GroupMsg::FetchProgress { transfer_id, chunk_count: next_chunk };
                self.send(context, node, progress);
            }
        }
    }

    pub(super) fn advance_transfers(&mut self, context: &mut Context, work: &mut Backlog) {
        self.snapshots.outgoing.retain(|_, sending| sending.expires_at > context.now);
        self.expire_lagging_members(context);
        self.prune_spilled_entries(context);
        self.send_fetch_progress(context);
        self.start_snapshot_send_jobs(context, work);
        let mut served = Vec::new();
        let outgoing = self.snapshots.outgoing.iter_mut();
        for (&node, sending) in outgoing.filter(|it| it.1.is_next_chunk_requested) {
            if let Some(chunk) = sending.chunk_pipe.pop() {
                (sending.chunks_sent, sending.latest_chunk, sending.is_next_chunk_requested) =
                    (sending.chunks_sent + 1, chunk, false);
                served.push(node);
            }
        }
        for node in served {
            self.send_latest_chunk(context, node);
        }
        self.fetch_next_chunk(context);
    }

    /// Starts jobs for requested transfers. An in-memory machine sends its stored snapshot; an on-disk one takes a new one.
    fn start_snapshot_send_jobs(&mut self, context: &mut Context, work: &mut Backlog) {
        let is_on_disk = self.machine.stored().is_some();
        while context.transfers.may_send()
            && self.snapshots.outgoing.values().any(|it| it.chunk_sender.is_some())
            && (!is_on_disk || self.can_snapshot() && self.may_share_machine(context))
            && let Some((pipe, cut)) = self
                .snapshots
                .outgoing
                .values_mut()
                .find_map(|it| Some((it.chunk_sender.take()?, &mut it.lane_positions)))
        {
            let stored = &self.snapshots.stored_snapshot.header;
            *cut = if is_on_disk { self.merge.cut() } else { stored.cut.clone() };
            let taken = is_on_disk.then(|| {
                (Box::new(self.snapshot_header()), self.machine.snapshot(context.new_snapshot_id()))
            });
            self.snapshots.counts.sent += 1;
            context.transfers.sending_groups.push(self.id);
            work.start_io_job(context, |_| Job::SendSnapshot(taken, pipe));
        }
    }

    fn send_latest_chunk(&self, context: &mut Context, to: NodeId) {
        let OutgoingSnapshot { transfer_id, chunks_sent, ref latest_chunk, .. } =
            self.snapshots.outgoing[&to];
        let sequence = chunks_sent - 1;
        let chunk = GroupMsg::SnapshotChunk { transfer_id, sequence, bytes: latest_chunk };
        self.send(context, to, chunk);
    }

    fn fetch_next_chunk(&mut self, context: &mut Context) {
        let Fetching(fetching) = &mut self.snapshots.write_state else { return };
        let IncomingSnapshot { from, transfer_id, next_chunk: sequence, .. } = *fetching;
        let is_busy = fetching.is_complete
            || fetching.chunk_pipe.as_ref().is_some_and(|it| !it.has_capacity());
        let is_repeat = fetching.silent_since.is_some();
        if is_busy || is_repeat && context.now < fetching.retry_at {
            return;
        }
        // Back off exponentially, because a leader before 0.1.5 answers each retry with another copy of the chunk.
        let silence = context.now.since(*fetching.silent_since.get_or_insert(context.now));
        let silence_max = IDLE_ELECTION_TIMEOUTS_MAX * context.election_timeout.0;
        let left = Micros(silence_max.saturating_sub(silence.0));
        fetching.retry_at = context.now + silence.max(context.election_timeout).min(left);
        let has_job = fetching.chunk_pipe.is_some();
        if left.0 == 0 || is_repeat && !self.can_reach(context, from) {
            self.snapshots.write_state = if has_job { FetchCancelled } else { Idle };
        } else {
            self.send(context, from, GroupMsg::FetchChunk { transfer_id, sequence });
        }
    }
}
