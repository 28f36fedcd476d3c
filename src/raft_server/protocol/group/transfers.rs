//! Moves a snapshot to a follower that lacks entries which its leader no longer has.
//!
//! ```text
//!   leader ──SnapshotOffer──▶ follower ──FetchChunk(n)──▶ leader ──Chunk(n)──▶ follower ──FetchChunk(n + 1)──▶ …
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
use super::state::snapshots::SnapshotWriteState;
use super::state::transfers::{IDLE_ELECTION_TIMEOUTS_MAX, IncomingSnapshot, OutgoingSnapshot};
use crate::api::error::Reason;
use crate::parts::CHUNK_BYTES_MAX;
use crate::protocol::context::Context;
use crate::protocol::frame::GroupMsg;
use crate::protocol::jobs::{Job, Pipe};
use crate::protocol::link::DedupKey;
use crate::protocol::snapshot::{SnapshotBodyKind, SnapshotHeader};

impl Replica {
    pub(super) fn offer_snapshot(&self, context: &mut Context, at: usize, to: NodeId) {
        let (lane, cut) = (&self.lanes[at], &self.snapshots.stored_snapshot.header.cut);
        let lane_index = cut.lanes[&lane.log].index;
        let offer =
            GroupMsg::SnapshotOffer { lane: lane.number, lane_index, merged_index: cut.index };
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
            return self.lanes[at].step(context, Input::SnapshotRefused { from });
        }
        if matches!(self.snapshots.write_state, SnapshotWriteState::Idle)
            && merged_index > self.merge.index()
            && context.now >= self.snapshots.retry_at
            && context.transfers.may_receive()
        {
            let transfer_id = context.random.u64(..);
            self.snapshots.write_state = SnapshotWriteState::Fetching(IncomingSnapshot {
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
        let SnapshotWriteState::Fetching(fetching) = &mut self.snapshots.write_state else {
            return Ok(());
        };
        let is_next = number == (fetching.transfer_id, fetching.next_chunk)
            && fetching.silent_since.is_some();
        if !is_next || bytes.len() > CHUNK_BYTES_MAX {
            return Ok(());
        }
        (fetching.next_chunk, fetching.silent_since) = (fetching.next_chunk + 1, None);
        fetching.is_complete = bytes.is_empty();
        if let Some(pipe) = &fetching.chunk_pipe {
            if fetching.merged_index <= self.merge.index() && self.machine.stored().is_some() {
                // The applied log has reached the snapshot's index, so loading the snapshot would roll an on-disk
                // machine back.
                self.snapshots.write_state = SnapshotWriteState::FetchCancelled;
            } else {
                pipe.push(bytes.to_vec());
            }
            return Ok(());
        }
        let header = SnapshotHeader::decode(bytes)?;
        let is_newer = header.founding == self.charter
            && header.cut.newest.base() == self.id
            && header.cut.index > self.merge.index();
        // Only an on-disk machine can load a state that is newer than its snapshot header, because it skips applied
        // commands.
        let is_usable = matches!(header.body_kind, SnapshotBodyKind::Records { extra_commands } if extra_commands == 0 || self.machine.stored().is_some());
        if !is_newer || !is_usable || !context.transfers.may_receive() {
            self.snapshots.write_state = SnapshotWriteState::Idle;
            return Ok(());
        }
        let (ours, theirs) = Pipe::pair();
        (fetching.chunk_pipe, fetching.merged_index) = (Some(ours), header.cut.index);
        context.transfers.receiving.push(self.id);
        let machine = (self.machine.clone(), context.new_snapshot_id());
        work.begin_job(context, |_| Job::ReceiveSnapshot(Box::new(header), machine, theirs));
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
            let (chunk_pipe, theirs) = Pipe::pair();
            let lane_positions = self.snapshots.stored_snapshot.header.cut.clone();
            let outgoing = OutgoingSnapshot {
                transfer_id,
                lane_positions,
                chunk_pipe,
                job_pipe: Some(theirs),
                chunks_sent: 0,
                last_chunk: Vec::new(),
                is_next_requested: false,
                expires_at: context.after_election_timeouts(IDLE_ELECTION_TIMEOUTS_MAX),
            };
            sendings.insert(from, outgoing);
        }
        let Some(sending) = sendings.get_mut(&from).filter(|it| it.transfer_id == transfer_id)
        else {
            return;
        };
        // Only a leader reports the chunk as still being read: if an ex-leader's disk hangs, the follower must try the
        // new one.
        let is_reading = sending.is_next_requested
            && !sending.chunk_pipe.is_closed()
            && self.lanes.iter().any(Lane::is_leader);
        sending.is_next_requested |= sequence == sending.chunks_sent;
        let chunk_key = DedupKey::Chunk { transfer_id, sequence };
        if is_reading || context.outbox.is_in_flight(from, chunk_key) {
            self.send(context, from, GroupMsg::ChunkPending { transfer_id });
        } else if sending.chunks_sent.checked_sub(1) == Some(sequence) {
            self.send_last_chunk(context, from);
        }
    }

    /// Resets the fetch timeout, because the sender reports that the next chunk is still pending.
    pub(super) fn record_chunk_pending(&mut self, context: &Context, transfer: u64) {
        if let SnapshotWriteState::Fetching(fetching) = &mut self.snapshots.write_state
            && fetching.transfer_id == transfer
        {
            fetching.silent_since = fetching.silent_since.and(Some(context.now));
        }
    }

    /// Periodically reports fetch progress to the snapshot's sender and to all lanes' leaders.
    fn send_fetch_progress(&mut self, context: &mut Context) {
        let SnapshotWriteState::Fetching(fetching) = &mut self.snapshots.write_state else {
            return;
        };
        if context.now >= fetching.next_report_at {
            fetching.next_report_at = context.after_election_timeouts(1);
            let IncomingSnapshot { from, transfer_id, next_chunk, .. } = *fetching;
            let followed = self.lanes.iter().filter(|lane| !lane.is_leader());
            let leaders = followed.filter_map(|lane| lane.raft.leader());
            for node in leaders.chain([from]).collect::<BTreeSet<_>>() {
                let progress = GroupMsg::FetchProgress { transfer_id, chunks: next_chunk };
                self.send(context, node, progress);
            }
        }
    }

    pub(super) fn advance_transfers(&mut self, context: &mut Context, work: &mut Backlog) {
        self.snapshots.outgoing.retain(|_, sending| sending.expires_at > context.now);
        self.expire_lagging_members(context);
        self.drop_spills(context);
        self.send_fetch_progress(context);
        self.start_send_jobs(context, work);
        let mut served = Vec::new();
        for (&node, sending) in
            self.snapshots.outgoing.iter_mut().filter(|it| it.1.is_next_requested)
        {
            if let Some(chunk) = sending.chunk_pipe.pop() {
                (sending.chunks_sent, sending.last_chunk, sending.is_next_requested) =
                    (sending.chunks_sent + 1, chunk, false);
                served.push(node);
            }
        }
        for node in served {
            self.send_last_chunk(context, node);
        }
        self.fetch_next_chunk(context);
    }

    /// Starts jobs for requested transfers. An in-memory machine sends its stored snapshot; an on-disk one takes a new one.
    fn start_send_jobs(&mut self, context: &mut Context, work: &mut Backlog) {
        let is_on_disk = self.machine.stored().is_some();
        while context.transfers.may_send()
            && (!is_on_disk || self.can_snapshot())
            && let Some((pipe, cut)) = self
                .snapshots
                .outgoing
                .values_mut()
                .find_map(|it| Some((it.job_pipe.take()?, &mut it.lane_positions)))
        {
            let stored = &self.snapshots.stored_snapshot.header;
            *cut = if is_on_disk { self.merge.cut() } else { stored.cut.clone() };
            let taken = is_on_disk.then(|| {
                (Box::new(self.snapshot_header()), self.machine.snapshot(context.new_snapshot_id()))
            });
            self.snapshots.counts.sent += 1;
            context.transfers.sending.push(self.id);
            work.begin_job(context, |_| Job::SendSnapshot(taken, pipe));
        }
    }

    fn send_last_chunk(&self, context: &mut Context, to: NodeId) {
        let OutgoingSnapshot { transfer_id, chunks_sent, last_chunk, .. } =
            &self.snapshots.outgoing[&to];
        let sequence = chunks_sent - 1;
        let chunk = GroupMsg::Chunk { transfer_id: *transfer_id, sequence, bytes: last_chunk };
        self.send(context, to, chunk);
    }

    fn fetch_next_chunk(&mut self, context: &mut Context) {
        let SnapshotWriteState::Fetching(fetching) = &mut self.snapshots.write_state else {
            return;
        };
        let (from, transfer_id, sequence) =
            (fetching.from, fetching.transfer_id, fetching.next_chunk);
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
            self.snapshots.write_state =
                if has_job { SnapshotWriteState::FetchCancelled } else { SnapshotWriteState::Idle };
        } else {
            self.send(context, from, GroupMsg::FetchChunk { transfer_id, sequence });
        }
    }
}
