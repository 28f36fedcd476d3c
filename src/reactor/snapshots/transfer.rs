//! Snapshots between replicas: sent by a leader whose follower needs entries that are gone, received in order, verified
//! whole, made durable here, and only then installed.
//!
//! ```text
//!  chunk ──▶ arrived ──a chunk a turn, of all groups──▶ restored ──the last──▶ whole: written, installed
//!                                              └──── acknowledged ────┘              └─ acknowledged ─┘
//! ```
//!
//! A state of millions of keys takes long to restore. That is done chunk by chunk as they come, and
//! other groups of the core are served in between. Nothing reads a partly restored state, and none
//! of it is durable before it is whole: if the process ends halfway, the leader sends it again.
//! Chunks that do not fit beside the old state wait on the disk first (`replacing`).
//!
//! A chunk is acknowledged when it is restored or spooled, so no more chunks wait here than the sender's
//! window allows. A repeated chunk, or one after a gap, is answered with the bytes that have
//! arrived, and the sender goes on from there (`outgoing`). The last chunk is acknowledged when the
//! state is installed, so that the snapshot is not sent again meanwhile.
//!
//! A core has one window for each receiving node. It keeps 1 MiB even if clients are delayed, or less on a slow link. For
//! missed entries there is one window for each group and follower, which keeps one message. A core's windows of one kind
//! share an eighth of its part of `--memory`, but at least 4 MiB and at most 32 MiB.

use sunstar_base::{GroupId, NodeId, Term, Time};
use sunstar_pool::{SpoolId, SpoolResult};
use sunstar_raft as raft;
use sunstar_wire::peer::{ChunkAck, PeerBody, SnapshotChunk};

use crate::core::CoreState;
use crate::host::Host;
use crate::replica::Replica;
use crate::state::snapshots::PendingInstall;
use crate::state::snapshots::outgoing::{RetainedBytesMax, TransferProgress, WindowLimits};
use crate::state::snapshots::receiving::{ChunkResult, SnapshotReceiver, TransferId};
use crate::state::snapshots::stream::{CHUNK_BYTES, SnapshotStream};

/// The bytes by which incoming snapshots may exceed the node's `--memory`.
const RECEIVE_SLACK_BYTES: u64 = 64 << 20;

/// The approximate snapshot bytes restored per event-loop turn: one or two milliseconds of work with small keys.
const RESTORE_BYTES_PER_TURN: usize = CHUNK_BYTES;

impl Replica {
    /// Begins to send a snapshot to the follower `to`, unless one is in flight already.
    pub(crate) fn send_snapshot(&mut self, core: &mut CoreState, to: NodeId, now: Time) {
        if core.snapshots.outgoing.contains(self.group, to) {
            return;
        }
        if self.machine.is_suspended() {
            // Requeue the snapshot request until the long-running command has finished.
            let is_asked = self.raft_output.snapshots.iter().any(|request| request.to == to);
            let request = (self.is_leader() && !is_asked).then_some(raft::SnapshotRequest { to });
            return self.raft_output.snapshots.extend(request);
        }
        let frozen_max = RetainedBytesMax(core.config.memory_max);
        if !core.peers.is_up(to)
            || self.is_quarantined()
            || core.snapshots.outgoing.is_full(self.machine.bytes(), frozen_max)
        {
            self.step(now, raft::Input::SnapshotFailed { to });
            return;
        }
        let (meta, cut) = if self.lanes.has_no_state_machine() {
            // A multi-leader group's extra logs have no state, so their snapshot is only a log position. The follower's
            // state machine must reach that position first, so send the earliest possible one.
            (self.raft.place_for(to), None)
        } else {
            self.snapshot_position(&core.map)
        };
        core.log_retention.retain_for_follower(self.group, to, meta.index);
        let identity = core.config.log_owner();
        let stream = SnapshotStream::from_machine(identity, self.group, &self.machine, meta, cut);
        let (transfer, term) = (core.next_id(), self.raft.term());
        let limits = WindowLimits {
            election_timeout: core.config.election_timeout,
            bytes_max: core.config.window_bytes_max(),
        };
        core.snapshots.outgoing.start(now, (self.group, to), transfer, term, stream, limits);
    }

    /// Handles a follower's acknowledgement of snapshot chunks, or its report that the transfer failed.
    pub(crate) fn handle_snapshot_ack(
        &mut self,
        core: &mut CoreState,
        from: NodeId,
        ack: ChunkAck,
        now: Time,
    ) {
        match core.snapshots.outgoing.handle_ack(now, (self.group, from), ack) {
            // The follower's Raft reports when the snapshot is installed.
            TransferProgress::Continues | TransferProgress::Finished => {}
            TransferProgress::Failed => self.step(now, raft::Input::SnapshotFailed { to: from }),
        }
    }

    /// Ends the transfers to and from this replica that began in another term, and one that its log has overtaken. Their
    /// senders just stop, and an unfinished transfer would keep its memory and keep the node from being ready.
    pub(crate) fn end_obsolete_transfers(&mut self, core: &mut CoreState) {
        let term = self.raft.term();
        let led_term = self.is_trusted_leader().then_some(term);
        core.snapshots.outgoing.end_stale_transfers(self.group, led_term);
        let Some(receiver) = &self.incoming_snapshot.receiver else { return };
        // A snapshot that is whole in memory ends its transfer when it is installed or discarded.
        let is_in_memory = receiver.has_last_chunk && receiver.spool.is_none();
        let is_overtaken = !is_in_memory && !self.wants_snapshot(receiver.last_entry.0);
        // A snapshot holds only committed entries, so one that is replacing the state is valid in any later term.
        if is_overtaken || receiver.transfer_id.term != term && !receiver.is_replacing_state {
            self.abort_receiving(core);
        }
    }

    pub(crate) fn handle_snapshot_chunk(
        &mut self,
        core: &mut CoreState,
        from: NodeId,
        term: Term,
        chunk: &SnapshotChunk<'_>,
        now: Time,
    ) {
        let sender = TransferId { node: from, term, sequence_number: chunk.transfer_id };
        let current = term == self.raft.term();
        self.raft.snapshot_offered(chunk.index, chunk.term, &mut self.raft_output);
        let wanted = self.wants_snapshot(chunk.index);
        if current && !wanted {
            self.step(now, raft::Input::SnapshotRefused { from });
        }
        if !current || !wanted || self.yields_to_current_transfer(sender) {
            return self.send_snapshot_ack(core, sender, 0, true);
        }
        let is_new_transfer =
            self.incoming_snapshot.receiver.as_ref().is_none_or(|it| it.transfer_id != sender);
        if is_new_transfer && chunk.offset > 0 {
            // The earlier chunks were lost, here or in transit.
            return self.send_snapshot_ack(core, sender, 0, false);
        } else if is_new_transfer && !self.has_ram_for_snapshot(core) {
            return self.send_snapshot_ack(core, sender, 0, true);
        } else if is_new_transfer {
            self.abort_receiving(core);
        }
        let covers = (chunk.index, chunk.term);
        let new_receiver = || Box::new(SnapshotReceiver::new(sender, covers));
        let receiver = self.incoming_snapshot.receiver.get_or_insert_with(new_receiver);
        let others = core.node_incoming_snapshot_bytes() - self.last_usage.incoming_snapshot_bytes;
        let bytes_max = core.config.memory_max.saturating_add(RECEIVE_SLACK_BYTES);
        match receiver.accept_chunk(chunk, bytes_max.saturating_sub(others)) {
            ChunkResult::Queued => core.snapshots.schedule_restore(self.group),
            ChunkResult::OutOfOrder(next_offset) => {
                self.send_snapshot_ack(core, sender, next_offset, false);
            }
            ChunkResult::Rejected => {
                self.abort_receiving(core);
                self.send_snapshot_ack(core, sender, 0, true);
            }
        }
    }

    /// Restores the next snapshot chunk, if any. Returns its length, and whether another chunk waits.
    fn restore_chunk(&mut self, core: &mut CoreState, now: Time) -> Option<(usize, bool)> {
        self.make_room_for_received(core, now);
        if self.free_dropped_keys(core) {
            return Some((RESTORE_BYTES_PER_TURN, true));
        }
        let receiver = self.incoming_snapshot.receiver.as_mut()?;
        let bytes = receiver.restore_chunk(&mut core.snapshots.spool_tasks)?;
        let (sender, more) = (receiver.transfer_id, receiver.has_chunk_to_restore());
        if let Some(restored) = receiver.bytes_to_acknowledge() {
            self.send_snapshot_ack(core, sender, restored, false);
        } else if receiver.spool.is_none() && !self.finish_received_snapshot(core) {
            self.abort_receiving(core);
            self.send_snapshot_ack(core, sender, 0, true);
        }
        Some((bytes, more))
    }

    /// Acknowledges a chunk that was spooled, or schedules the restoring of one that was read back.
    fn handle_receiver_spool(&mut self, core: &mut CoreState, result: SpoolResult) {
        let Some(receiver) = &mut self.incoming_snapshot.receiver else { return };
        let Some(spool) = &mut receiver.spool else { return };
        let sender = receiver.transfer_id;
        if !spool.complete_task(result) {
            self.incoming_snapshot.has_spool_failed = true;
            // The old state is the best guess at the size of the new one.
            core.persistence.free_disk_for_snapshot(self.machine.bytes());
            self.abort_receiving(core);
            self.send_snapshot_ack(core, sender, 0, true);
        } else if let Some(spooled) = receiver.bytes_to_acknowledge() {
            self.send_snapshot_ack(core, sender, spooled, false);
        } else {
            core.snapshots.schedule_restore(self.group);
        }
    }

    pub(crate) fn abort_receiving(&mut self, core: &mut CoreState) {
        if let Some(receiver) = self.incoming_snapshot.receiver.take() {
            receiver.discard(&mut core.states_to_free, &mut core.snapshots.spool_tasks);
        }
    }

    /// Ends a transfer with its last acknowledgement: the snapshot was `installed`, or has failed.
    pub(crate) fn end_receiving(
        &mut self,
        core: &mut CoreState,
        from: NodeId,
        transfer: u64,
        bytes: u64,
        installed: bool,
    ) {
        self.incoming_snapshot.has_spool_failed &= !installed;
        let ended = |TransferId { node, sequence_number: id, .. }| (node, id) == (from, transfer);
        if let Some(ended) = self.incoming_snapshot.receiver.take_if(|it| ended(it.transfer_id)) {
            self.send_snapshot_ack(core, ended.transfer_id, bytes, !installed);
            ended.discard(&mut core.states_to_free, &mut core.snapshots.spool_tasks);
        }
    }

    /// Whether `sender` has begun a later transfer since this one, or another snapshot is replacing the state.
    fn yields_to_current_transfer(&self, sender: TransferId) -> bool {
        let Some(receiver) = &self.incoming_snapshot.receiver else { return false };
        let TransferId { node, term, sequence_number } = receiver.transfer_id;
        (node, term) == (sender.node, sender.term) && sequence_number > sender.sequence_number
            || self.awaits_spooled_snapshot() && receiver.transfer_id != sender
    }

    /// Verifies a snapshot whose last chunk is restored, and queues it to be written. Returns whether it was good.
    fn finish_received_snapshot(&mut self, core: &mut CoreState) -> bool {
        let Some(receiver) = &mut self.incoming_snapshot.receiver else { return false };
        let TransferId { node: from, sequence_number: transfer_id, .. } = receiver.transfer_id;
        let (group, bytes) = (self.group, receiver.restored_bytes);
        match std::mem::take(&mut receiver.loader).into_snapshot() {
            Ok(snapshot)
                if snapshot.group == group
                    && (snapshot.meta.index, snapshot.meta.term) == receiver.last_entry =>
            {
                receiver.finished_state_bytes = snapshot.machine.bytes();
                let install = PendingInstall { from, transfer_id, bytes, snapshot };
                core.snapshots.pending_installs.push_back(install);
                true
            }
            Ok(loaded) => {
                tracing::warn!(%group, %from, sent = %loaded.group, "a snapshot other than announced is refused");
                core.states_to_free.add_machine(loaded.machine);
                false
            }
            Err(error) => {
                tracing::warn!(%group, %from, %error, "snapshot refused");
                false
            }
        }
    }

    fn send_snapshot_ack(
        &self,
        core: &mut CoreState,
        to: TransferId,
        next_offset: u64,
        failed: bool,
    ) {
        let ack = PeerBody::SnapshotAck(ChunkAck {
            transfer_id: to.sequence_number,
            next_offset,
            failed,
        });
        core.peers.send_body(to.node, self.group, self.raft.term(), &ack);
    }

    /// Sends the state to a quarantined member that has asked for it.
    pub(crate) fn send_state_to_quarantined(
        &mut self,
        core: &mut CoreState,
        from: NodeId,
        now: Time,
    ) {
        if self.is_trusted_leader() && self.raft.configuration().is_member(from) {
            self.send_snapshot(core, from, now);
        }
    }
}

/// Aborts sending a snapshot that keeps too much memory in use. The follower will ask for a snapshot again.
pub(crate) fn abort_snapshot_send(host: &mut Host, now: Time, group: GroupId, to: NodeId) {
    host.core.snapshots.outgoing.abort_to_free_memory((group, to));
    if let Some(i) = host.index_of(group) {
        host.step_raft(now, i, raft::Input::SnapshotFailed { to });
    }
}

/// Passes the result of an operation on a spool to its transfer, unless that has ended.
pub(crate) fn spool_done(host: &mut Host, now: Time, spool: SpoolId, result: SpoolResult) {
    let SpoolId::Snapshot { group, .. } = spool else { unreachable!("{spool:?} is the gateway's") };
    let Some(i) = host.index_of(group) else { return };
    host.schedule_replica(i);
    let receiver = host.replicas[i].incoming_snapshot.receiver.as_ref();
    if receiver.and_then(|it| it.spool.as_ref()).is_some_and(|it| it.id == spool) {
        host.replicas[i].handle_receiver_spool(&mut host.core, result);
    } else if let Some(to) = host.core.snapshots.outgoing.handle_spool_result(spool, result) {
        host.step_raft(now, i, raft::Input::SnapshotFailed { to });
    }
}

/// Restores received snapshot chunks round-robin across groups, up to `RESTORE_BYTES_PER_TURN`.
#[cold]
pub(crate) fn restore_received(host: &mut Host, now: Time) {
    let mut left = RESTORE_BYTES_PER_TURN;
    while left > 0 {
        let Some(group) = host.core.snapshots.restore_queue.pop_front() else { break };
        let Some(i) = host.index_of(group) else { continue };
        host.schedule_replica(i);
        let restored = host.replicas[i].restore_chunk(&mut host.core, now);
        let (bytes, more) = restored.unwrap_or_default();
        left = left.saturating_sub(bytes);
        if more {
            host.core.snapshots.restore_queue.push_back(group);
        }
    }
}

#[cfg(test)]
mod tests;
