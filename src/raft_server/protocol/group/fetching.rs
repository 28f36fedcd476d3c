//! Fetches a snapshot, for a member that lacks entries which its leader no longer has. `transfers` is the other end.

use std::collections::BTreeMap;

use sunstar_base::{Index, NodeId};
use sunstar_raft::Input;

use super::pending_work::Backlog;
use super::replica::Replica;
use super::state::snapshots::SnapshotWriteState::{FetchCancelled, Fetching, Idle};
use super::state::transfers::{IDLE_ELECTION_TIMEOUTS_MAX, IncomingSnapshot, Silence};
use crate::api::error::Reason;
use crate::parts::CHUNK_BYTES_MAX;
use crate::protocol::context::Context;
use crate::protocol::frame::GroupMsg;
use crate::protocol::jobs::{Job, SnapshotChunkPipe};
use crate::protocol::snapshot::{SnapshotBodyKind, SnapshotHeader};

impl Replica {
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
            && context.now >= self.snapshots.retry_at.max(self.snapshots.next_fetch_at)
            && context.transfers.may_receive()
            && let Some(from) = self.choose_sender(context, from)
        {
            self.snapshots.write_state = Fetching(IncomingSnapshot {
                from,
                transfer_id: context.random.u64(..),
                started_at: context.now,
                next_chunk: 0,
                requested_end: 0,
                early_chunks: BTreeMap::new(),
                is_complete: false,
                merged_index,
                chunk_pipe: None,
                silence: None,
                retry_at: context.now,
                next_report_at: context.now,
            });
        }
    }

    /// Chooses the leader, or another member if the leader has failed to send a snapshot: every member's state holds
    /// only committed commands. Backs off once all have failed.
    fn choose_sender(&mut self, context: &Context, leader: NodeId) -> Option<NodeId> {
        let is_other = |&node: &NodeId| node != context.node() && self.can_reach(context, node);
        let sender = std::iter::once(leader)
            .chain(self.newest_roster().members.all().map(|(node, _)| node).filter(is_other))
            .find(|node| !self.snapshots.failed_senders.contains(node));
        if sender.is_none() {
            self.snapshots.failed_senders.clear();
            self.snapshots.next_fetch_at =
                context.after_election_timeouts(IDLE_ELECTION_TIMEOUTS_MAX);
        }
        sender
    }

    pub(super) fn handle_chunk(
        &mut self,
        context: &mut Context,
        work: &mut Backlog,
        transfer_id: u64,
        sequence: u64,
        bytes: &[u8],
    ) -> Result<(), Reason> {
        self.cancel_overtaken_fetch();
        let Some(fetching) = self.snapshots.unfinished_fetch(transfer_id) else { return Ok(()) };
        let is_requested = (fetching.next_chunk..fetching.requested_end).contains(&sequence);
        if !is_requested || bytes.len() > CHUNK_BYTES_MAX {
            return Ok(());
        }
        let Some(pipe) = &fetching.chunk_pipe else {
            self.handle_header(context, work, SnapshotHeader::decode(bytes)?);
            return Ok(());
        };
        fetching.early_chunks.insert(sequence, bytes.to_vec());
        while !fetching.is_complete
            && let Some(chunk) = fetching.early_chunks.remove(&fetching.next_chunk)
        {
            (fetching.next_chunk, fetching.silence) = (fetching.next_chunk + 1, None);
            fetching.is_complete = chunk.is_empty();
            pipe.push(chunk);
        }
        if fetching.is_complete {
            // The report acknowledges the last chunks, so that the sender frees them.
            fetching.next_report_at = context.now;
        }
        Ok(())
    }

    fn handle_header(&mut self, context: &mut Context, work: &mut Backlog, header: SnapshotHeader) {
        let Fetching(fetching) = &mut self.snapshots.write_state else { return };
        let is_newer = header.founding_record == self.founding_record
            && header.cut.newest.base() == self.id
            && header.cut.index > self.merge.index();
        // The snapshot's data may include commands beyond its log position. Only an on-disk state machine can use such
        // a snapshot, because it skips those commands when the log is replayed.
        let is_usable = matches!(header.body_kind, SnapshotBodyKind::Records { commands_beyond_header, .. } if commands_beyond_header == 0 || self.machine.stored().is_some());
        if !is_newer || !is_usable {
            return self.cancel_fetch(true);
        }
        if !context.transfers.may_receive() {
            return self.cancel_fetch(false);
        }
        let (ours, theirs) = SnapshotChunkPipe::pair();
        (fetching.next_chunk, fetching.silence) = (1, None);
        (fetching.chunk_pipe, fetching.merged_index) = (Some(ours), header.cut.index);
        context.transfers.receiving_groups.push(self.id);
        let machine = (self.machine.clone(), context.new_snapshot_id());
        work.start_io_job(context, |_| Job::ReceiveSnapshot(Box::new(header), machine, theirs));
    }

    /// Resets the fetch timeout, because the sender reports that the next chunk is still pending.
    pub(super) fn extend_chunk_timeout(&mut self, context: &Context, transfer_id: u64) {
        if let Some(IncomingSnapshot { silence: Some(silence), .. }) =
            self.snapshots.unfinished_fetch(transfer_id)
        {
            *silence = Silence::new(context.now);
        }
    }

    pub(super) fn handle_transfer_ended(&mut self, transfer_id: u64, has_failed: bool) {
        if self.snapshots.unfinished_fetch(transfer_id).is_some() {
            self.cancel_fetch(has_failed);
        }
    }

    pub(super) fn advance_fetch(&mut self, context: &mut Context) {
        if matches!(self.snapshots.write_state, Fetching(_)) {
            self.cancel_overtaken_fetch();
            self.send_fetch_progress(context);
            self.request_chunks(context);
            self.cancel_silent_fetch(context);
        }
    }

    /// Cancels the fetch if the log has caught up, because the snapshot would roll an on-disk state machine back.
    fn cancel_overtaken_fetch(&mut self) {
        if let Fetching(fetching) = &self.snapshots.write_state
            && !fetching.is_complete
            && fetching.merged_index <= self.merge.index()
        {
            self.cancel_fetch(false);
        }
    }

    /// Periodically reports the fetch to all members, since any of them may lead when it ends.
    fn send_fetch_progress(&mut self, context: &mut Context) {
        let Fetching(fetching) = &mut self.snapshots.write_state else { return };
        if context.now >= fetching.next_report_at {
            fetching.next_report_at = context.after_election_timeouts(1);
            let IncomingSnapshot { from, transfer_id, next_chunk: chunk_count, .. } = *fetching;
            let (own, members) = (context.node(), self.newest_roster().addresses().map(|it| it.0));
            for node in members.filter(|&node| node != own && node != from).chain([from]) {
                self.send(context, node, GroupMsg::FetchProgress { transfer_id, chunk_count });
            }
        }
    }

    fn request_chunks(&mut self, context: &mut Context) {
        let Fetching(fetching) = &mut self.snapshots.write_state else { return };
        let IncomingSnapshot { from, transfer_id, next_chunk: sequence, .. } = *fetching;
        if fetching.silence.is_some() {
            if context.now < fetching.retry_at {
                return;
            }
            fetching.retry_at = context.now + context.election_timeout;
        } else {
            // The header comes alone, because it decides whether the rest is wanted.
            let window = context.transfers.receive_window();
            let room = fetching
                .chunk_pipe
                .as_ref()
                .map_or(1, |it| window.saturating_sub(it.chunk_count()));
            if fetching.is_complete || room == 0 {
                return;
            }
            fetching.requested_end = fetching.requested_end.max(sequence + room as u64);
            fetching.silence = Some(Silence::new(context.now));
            fetching.retry_at = context.after_election_timeouts(1);
        }
        let further_count = fetching.requested_end - sequence - 1;
        self.send(context, from, GroupMsg::FetchChunk { transfer_id, sequence, further_count });
    }

    /// Gives up on a silent sender. While no leader can be reached, no other transfer could begin, so this one waits.
    fn cancel_silent_fetch(&mut self, context: &Context) {
        let Fetching(IncomingSnapshot { from, started_at, .. }) = self.snapshots.write_state else {
            return;
        };
        let mut leaders = self.lanes.iter().filter_map(|lane| lane.raft.leader());
        let has_leader = leaders.any(|node| self.can_reach(context, node));
        let is_reachable = self.can_reach(context, from);
        let Fetching(IncomingSnapshot { silence: Some(silence), .. }) =
            &mut self.snapshots.write_state
        else {
            return;
        };
        // The group may need this member for a majority. So wait no longer for a lost sender than a new start would cost.
        let spent = silence.since.since(started_at).0 / context.election_timeout.0;
        let most = IDLE_ELECTION_TIMEOUTS_MAX;
        let timeouts = if is_reachable { most } else { spent.clamp(1, most) };
        if silence.is_too_long(context, has_leader, timeouts) {
            self.cancel_fetch(is_reachable);
        }
    }

    fn cancel_fetch(&mut self, has_sender_failed: bool) {
        let Fetching(fetching) = &self.snapshots.write_state else { return };
        self.snapshots.failed_senders.extend(has_sender_failed.then_some(fetching.from));
        self.snapshots.write_state =
            if fetching.chunk_pipe.is_some() { FetchCancelled } else { Idle };
    }
}
