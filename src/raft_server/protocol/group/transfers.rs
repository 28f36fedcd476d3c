//! Sends a snapshot to a member that lacks entries which its leader no longer has. `fetching` is the other end.
//!
//! ```text
//!   leader ──SnapshotOffer──▶ member ──FetchChunk(n, and k more)──▶ sender ──SnapshotChunk(n) … (n + k)──▶ member
//! ```
//! The member pulls: each fetch acknowledges the chunks before it, and says how many it has room for. The link's window
//! sets the pace within that room. A lost frame or a cut costs only a repeated fetch. Raft repeats the offer until the
//! member has caught up, so either side may abandon a transfer. A side with a slow link or state machine sends
//! keep-alive messages.
//!
//! A host's transfers share 32 MiB of buffers in each direction, and have up to 16 MiB in flight on a link.
//!
//! | during a transfer | what follows |
//! |---|---|
//! | the link is down | it resumes, after up to 120 election timeouts |
//! | also, the member reaches another leader, or the sender runs eight transfers | it waits at most ten |
//! | the leader changes | the former leader finishes it, and the new one sends the commands since |
//! | the sender cannot take or read its snapshot | the member asks the other members in turn |
//! | either end restarts | it begins again |

use std::ops::Range;

use sunstar_base::NodeId;

use super::lane::Lane;
use super::pending_work::Backlog;
use super::replica::Replica;
use super::state::transfers::{
    FetchingMember, IDLE_ELECTION_TIMEOUTS_MAX, OutgoingSnapshot, Silence,
};
use crate::protocol::context::Context;
use crate::protocol::frame::{GroupMsg, HostMsg};
use crate::protocol::jobs::Job;
use crate::protocol::link::DedupKey;

/// The election timeouts for which a sender that does not lead may keep a member waiting for one chunk.
const FOLLOWER_READ_ELECTION_TIMEOUTS_MAX: u64 = 600;

impl Replica {
    pub(super) fn offer_snapshot(&self, context: &mut Context, at: usize, to: NodeId) {
        let Lane { number: lane, log, .. } = self.lanes[at];
        let cut = &self.snapshots.stored_snapshot.header.cut;
        let lane_index = cut.lanes[&log].index;
        let offer = GroupMsg::SnapshotOffer { lane, lane_index, merged_index: cut.index };
        self.send(context, to, offer);
    }

    /// Records that a member still fetches a snapshot, from here or elsewhere.
    pub(super) fn record_fetch_progress(
        &mut self,
        context: &Context,
        node: NodeId,
        transfer_id: u64,
        chunk_count: u64,
    ) {
        let next_lag_check_at = context.after_election_timeouts(IDLE_ELECTION_TIMEOUTS_MAX);
        let member = FetchingMember { next_lag_check_at, lag_entries: u64::MAX };
        self.snapshots.fetching_members.insert(node, member);
        let outgoing = self.snapshots.outgoing.get_mut(&node);
        if let Some(sending) = outgoing.filter(|it| it.transfer_id == transfer_id) {
            sending.silence = Silence::new(context.now);
            if sending.is_complete() && chunk_count >= sending.sent_count() {
                self.snapshots.outgoing.remove(&node);
            }
        }
    }

    pub(super) fn serve_chunk_request(
        &mut self,
        context: &mut Context,
        from: NodeId,
        transfer_id: u64,
        wanted: Range<u64>,
    ) {
        self.record_fetch_progress(context, from, transfer_id, wanted.start);
        let sendings = &mut self.snapshots.outgoing;
        if wanted.start == 0 && sendings.get(&from).is_none_or(|it| it.transfer_id != transfer_id) {
            sendings.insert(from, OutgoingSnapshot::new(context.now, transfer_id));
        }
        let Some(sending) = sendings.get_mut(&from).filter(|it| it.transfer_id == transfer_id)
        else {
            return self.send(
                context,
                from,
                GroupMsg::TransferEnded { transfer_id, has_failed: false },
            );
        };
        let is_repeat = wanted.start == sending.acked_count && sending.requested_end > 0;
        sending.requested_end = sending.requested_end.max(wanted.end);
        while sending.acked_count < wanted.start && sending.unacked_chunks.pop_front().is_some() {
            (sending.acked_count, sending.acked_at) = (sending.acked_count + 1, context.now);
        }
        if is_repeat {
            self.answer_repeated_fetch(context, from);
        }
    }

    fn answer_repeated_fetch(&self, context: &mut Context, to: NodeId) {
        let sending = &self.snapshots.outgoing[&to];
        let OutgoingSnapshot { transfer_id, acked_count: sequence, .. } = *sending;
        // A former leader whose disk or state machine hangs must not keep the member from asking the new one.
        let waited = context.now.since(sending.acked_at).0 / context.election_timeout.0;
        let may_hang = sending.chunk_sender.is_some()
            || context.write_queue.is_disk_slow()
            || waited >= FOLLOWER_READ_ELECTION_TIMEOUTS_MAX;
        let is_reading = sending.unacked_chunks.is_empty()
            && (!may_hang || self.lanes.iter().any(Lane::is_leader));
        if is_reading
            || context.outbox.is_in_flight(to, DedupKey::SnapshotChunk { transfer_id, sequence })
        {
            return self.send(context, to, GroupMsg::ChunkPending { transfer_id });
        }
        for (sequence, bytes) in (sequence..).zip(&sending.unacked_chunks) {
            self.send(context, to, GroupMsg::SnapshotChunk { transfer_id, sequence, bytes });
        }
    }

    pub(super) fn advance_transfers(&mut self, context: &mut Context, work: &mut Backlog) {
        if !self.snapshots.has_fetching_member() {
            return;
        }
        self.snapshots.outgoing.retain(|&node, sending| {
            // Do not wait out a cut while that may keep another group's transfer from starting.
            let is_connected = context.peers.is_up(node) || !context.transfers.may_send();
            !sending.silence.is_too_long(context, is_connected, IDLE_ELECTION_TIMEOUTS_MAX)
        });
        self.expire_fetching_members(context);
        self.start_snapshot_send_jobs(context, work);
        self.send_chunks(context);
    }

    /// Forgets the members whose fetch has ended, once their lag has stopped shrinking.
    fn expire_fetching_members(&mut self, context: &Context) {
        self.snapshots.fetching_members.retain(|&node, member| {
            if context.now < member.next_lag_check_at {
                return true;
            }
            let lag = self.lanes.iter().filter_map(|lane| lane.raft.lag(node)).sum();
            member.next_lag_check_at = context.after_election_timeouts(IDLE_ELECTION_TIMEOUTS_MAX);
            (1..std::mem::replace(&mut member.lag_entries, lag)).contains(&lag)
        });
    }

    /// Starts jobs for requested transfers. An in-memory machine sends its stored snapshot; an on-disk one takes a new one.
    fn start_snapshot_send_jobs(&mut self, context: &mut Context, work: &mut Backlog) {
        let is_on_disk = self.machine.stored().is_some();
        while context.transfers.may_send()
            && self.snapshots.outgoing.values().any(|it| it.chunk_sender.is_some())
            && (!is_on_disk || self.can_snapshot() && self.may_share_machine(context))
            && let Some(pipe) =
                self.snapshots.outgoing.values_mut().find_map(|it| it.chunk_sender.take())
        {
            let taken = is_on_disk.then(|| {
                (Box::new(self.snapshot_header()), self.machine.snapshot(context.new_snapshot_id()))
            });
            self.snapshots.counts.sent += 1;
            context.transfers.sending_groups.push(self.id);
            work.start_io_job(context, |_| Job::SendSnapshot(taken, pipe));
        }
    }

    /// Sends the requested chunks that the links have room for, and ends the transfers whose job has failed.
    fn send_chunks(&mut self, context: &mut Context) {
        let (group, unique_id) = (self.id, self.founding_record.unique_id);
        self.snapshots.outgoing.retain(|&to, sending| {
            let transfer_id = sending.transfer_id;
            while sending.sent_count() < sending.requested_end
                && sending.unacked_chunks.len() < context.transfers.send_window()
                && context.outbox.has_room_for_chunk(to, group)
                && let Some(chunk) = sending.chunk_pipe.pop()
            {
                let sequence = sending.sent_count();
                let body = GroupMsg::SnapshotChunk { transfer_id, sequence, bytes: &chunk };
                context.outbox.send(to, group, &HostMsg::Group { unique_id, body });
                sending.unacked_chunks.push_back(chunk);
            }
            let has_failed = sending.chunk_pipe.is_closed() && !sending.is_complete();
            if has_failed {
                let body = GroupMsg::TransferEnded { transfer_id, has_failed };
                context.outbox.send(to, group, &HostMsg::Group { unique_id, body });
            }
            !has_failed
        });
    }
}
