//! Snapshots between replicas: sent by a leader whose follower needs entries that are gone, received
//! in order, verified whole, made durable here, and only then put in the place of our state.
//!
//! ```text
//!  piece ──▶ arrived ──a piece a turn, of all groups──▶ restored ──the last──▶ whole: written, installed
//!                                              └──── acknowledged ────┘              └─ acknowledged ─┘
//! ```
//!
//! A state of millions of keys takes long to restore. That is done piece by piece as they come, and
//! other groups of the core are served in between. Nothing reads a partly restored state, and none
//! of it is on the disk before it is whole: if the process ends halfway, the leader sends it again.
//!
//! A piece is acknowledged when it is restored, so no more pieces wait here than the sender's
//! window allows. A repeated piece, or one after a gap, is answered with the bytes that have
//! arrived, and the sender goes on from there (`sendings`). The last piece is acknowledged when the
//! state is installed, so that the snapshot is not sent again meanwhile.

use sunstar_base::{GroupId, NodeId, Term, Time};
use sunstar_raft as raft;
use sunstar_wire::peer::PeerBody;

use crate::core::Core;
use crate::host::Host;
use crate::messages::chunk::{Chunk, ChunkAck};
use crate::replica::Replica;
use crate::state::snapshots::Install;
use crate::state::snapshots::receiving::{Receiving, Sender, Taken};
use crate::state::snapshots::sendings::{FrozenMax, Progress};
use crate::state::snapshots::stream::PIECE_BYTES;

/// The bytes by which incoming snapshots may exceed the node's `--memory`.
const RECEIVED_SLACK: u64 = 64 << 20;

/// While a node's states and incoming snapshots together are smaller than this, no state is
/// discarded to make room for a snapshot.
const KEPT_ANYWAY: u64 = 4 << 20;

/// Bytes of snapshots that one turn of a core restores, about: a millisecond or two, where keys are small.
const TURN_BYTES: usize = PIECE_BYTES;

impl Replica {
    /// Begins to send a snapshot to the follower `to`, unless one is in flight already.
    pub(crate) fn begin_sending(&mut self, core: &mut Core, to: NodeId, now: Time) {
        if core.snapshots.sendings.contains(self.group, to) {
            return;
        }
        if self.machine.is_suspended() {
            // The request is repeated in each turn, until the long call has ended.
            let is_asked = self.output.snapshots.iter().any(|request| request.to == to);
            let request = (self.is_leader() && !is_asked).then_some(raft::SnapshotRequest { to });
            return self.output.snapshots.extend(request);
        }
        let frozen_max = FrozenMax(core.config.memory_max);
        if !core.peers.is_up(to)
            || self.is_quarantined()
            || core.snapshots.sendings.is_full(self.machine.bytes(), frozen_max)
        {
            self.step(now, raft::Input::SnapshotFailed { to });
            return;
        }
        let place = if self.lanes.is_stateless() {
            // A lane's snapshot is small, but useless without a state that is as far. So it reaches
            // no further than it must.
            (self.raft.place_for(to), None)
        } else {
            self.place(&core.map)
        };
        core.retention.keep_for(self.group, to, place.0.index);
        let stream = core.snapshot_of(self, place);
        let (transfer, term) = (core.next_number(), self.raft.term());
        let timeout = core.config.election_timeout;
        core.snapshots.sendings.begin(now, (self.group, to), transfer, term, stream, timeout);
    }

    /// Takes a follower's acknowledgement of pieces, or its word that it has given up.
    pub(crate) fn snapshot_acknowledged(
        &mut self,
        core: &mut Core,
        from: NodeId,
        ack: ChunkAck,
        now: Time,
    ) {
        match core.snapshots.sendings.acknowledged(now, (self.group, from), ack) {
            // The follower's Raft reports when the snapshot is installed.
            Progress::Continues | Progress::Finished => {}
            Progress::Failed => self.step(now, raft::Input::SnapshotFailed { to: from }),
        }
    }

    /// Ends the transfers to and from this replica that began in another term, whose sender leads
    /// no more.
    pub(crate) fn end_transfers_of_other_terms(&mut self, core: &mut Core) {
        let term = self.raft.term();
        core.snapshots.sendings.end_but_of(self.group, self.governs().then_some(term));
        if let Some(receiving) =
            self.reception.receiving.take_if(|receiving| receiving.sender.term != term)
        {
            receiving.discard(&mut core.remains);
        }
    }

    /// Takes a piece of a snapshot from the leader.
    pub(crate) fn snapshot_chunk(
        &mut self,
        core: &mut Core,
        from: NodeId,
        term: Term,
        chunk: &Chunk<'_>,
        now: Time,
    ) {
        let sender = Sender { node: from, term, transfer: chunk.transfer };
        let current = term == self.raft.term();
        self.raft.snapshot_offered(chunk.index, chunk.term, &mut self.output);
        let wanted = self.wants_state(chunk.index);
        if current && !wanted {
            self.step(now, raft::Input::SnapshotRefused { from });
        }
        if !current || !wanted || self.is_past(sender) {
            return self.acknowledge(core, sender, 0, true);
        }
        let begins =
            self.reception.receiving.as_ref().is_none_or(|receiving| receiving.sender != sender);
        if begins && chunk.offset > 0 {
            // The earlier pieces were lost, here or in transit.
            return self.acknowledge(core, sender, 0, false);
        } else if begins {
            self.give_up_receiving(core);
        }
        self.make_room_for_received(core, now);
        let covers = (chunk.index, chunk.term);
        let receiving = self
            .reception
            .receiving
            .get_or_insert_with(|| Box::new(Receiving::new(sender, covers)));
        let others = core.held.received - self.counted.received + core.received_elsewhere();
        let bytes_max = core.config.memory_max.saturating_add(RECEIVED_SLACK);
        match receiving.take(chunk, bytes_max.saturating_sub(others)) {
            Taken::Waits if core.snapshots.restoring.contains(&self.group) => {}
            Taken::Waits => core.snapshots.restoring.push_back(self.group),
            Taken::Has(next_offset) => self.acknowledge(core, sender, next_offset, false),
            Taken::Useless => {
                self.give_up_receiving(core);
                self.acknowledge(core, sender, 0, true);
            }
        }
    }

    /// Discards the present state's keys if the node cannot hold them beside the received ones. The
    /// disk still has them, and the replica is quarantined until the new state is installed.
    fn make_room_for_received(&mut self, core: &mut Core, now: Time) {
        let received = core.held.received + core.received_elsewhere();
        let is_tight = core.node_state() + received > core.footprint_max().max(KEPT_ANYWAY);
        if is_tight && self.machine.keys() > 0 && !self.is_leader() && !self.machine.is_suspended()
        {
            if !self.is_quarantined() {
                self.lack_entries(core, now);
            }
            self.machine.discard_keys(&mut core.remains);
        }
    }

    /// Restores the next piece that waits, if one does. Returns how long it was, and whether another waits.
    fn restore_piece(&mut self, core: &mut Core) -> Option<(usize, bool)> {
        let receiving = self.reception.receiving.as_mut()?;
        let bytes = receiving.restore_piece()?;
        let (sender, restored) = (receiving.sender, receiving.restored);
        let more = !receiving.arrived.is_empty();
        if more || !receiving.whole {
            self.acknowledge(core, sender, restored, false);
        } else if !self.install_received(core) {
            self.give_up_receiving(core);
            self.acknowledge(core, sender, 0, true);
        }
        Some((bytes, more))
    }

    /// Discards the partly received snapshot.
    pub(crate) fn give_up_receiving(&mut self, core: &mut Core) {
        if let Some(receiving) = self.reception.receiving.take() {
            receiving.discard(&mut core.remains);
        }
    }

    /// Ends a transfer with its last acknowledgement: the snapshot was `installed`, or has failed.
    pub(crate) fn end_receiving(
        &mut self,
        core: &mut Core,
        from: NodeId,
        transfer: u64,
        bytes: u64,
        installed: bool,
    ) {
        let ended = |Sender { node, transfer: its, .. }| (node, its) == (from, transfer);
        if let Some(ended) = self.reception.receiving.take_if(|receiving| ended(receiving.sender)) {
            self.acknowledge(core, ended.sender, bytes, !installed);
        }
    }

    /// Whether `sender` has begun a later transfer since this one.
    fn is_past(&self, sender: Sender) -> bool {
        self.reception.receiving.as_deref().is_some_and(|Receiving { sender: newest, .. }| {
            (newest.node, newest.term) == (sender.node, sender.term)
                && newest.transfer > sender.transfer
        })
    }

    /// Verifies a snapshot whose last piece is restored, and queues it to be written. Returns
    /// whether it was good.
    fn install_received(&mut self, core: &mut Core) -> bool {
        let Some(receiving) = &mut self.reception.receiving else { return false };
        let Sender { node: from, transfer, .. } = receiving.sender;
        let (group, bytes) = (self.group, receiving.restored);
        match std::mem::take(&mut receiving.loader).finish() {
            Ok(loaded)
                if loaded.group == group
                    && (loaded.meta.index, loaded.meta.term) == receiving.covers =>
            {
                let (machine, cut) = (loaded.machine, loaded.cut);
                receiving.state_bytes = machine.bytes();
                let install = Install { from, transfer, bytes, machine, cut };
                core.snapshots.install_wanted(group, loaded.meta, install);
                true
            }
            Ok(loaded) => {
                tracing::warn!(%group, %from, sent = %loaded.group, "a snapshot other than announced is refused");
                core.remains.add_machine(loaded.machine);
                false
            }
            Err(error) => {
                tracing::warn!(%group, %from, %error, "snapshot refused");
                false
            }
        }
    }

    fn acknowledge(&self, core: &mut Core, to: Sender, next_offset: u64, failed: bool) {
        let ack = PeerBody::SnapshotAck { transfer: to.transfer, next_offset, failed };
        core.peers.send_body(to.node, self.group, self.raft.term(), &ack);
    }

    /// Sends the state to a quarantined member that has asked for it.
    pub(crate) fn state_wanted(&mut self, core: &mut Core, from: NodeId, now: Time) {
        if self.governs() && self.raft.configuration().is_member(from) {
            self.begin_sending(core, from, now);
        }
    }
}

/// Ends a transfer that holds too much memory. The follower asks again.
pub(crate) fn drop_sending(host: &mut Host, now: Time, group: GroupId, to: NodeId) {
    host.core.snapshots.sendings.drop_costly((group, to));
    if let Some(i) = host.position(group) {
        host.step_raft(now, i, raft::Input::SnapshotFailed { to });
    }
}

/// Restores received pieces, one of each group in turn, as many as one turn may.
pub(crate) fn restore_received(host: &mut Host) {
    let mut left = TURN_BYTES;
    while left > 0 {
        let Some(group) = host.core.snapshots.restoring.pop_front() else { break };
        let Some(i) = host.position(group) else { continue };
        host.touch(i);
        let restored = host.replicas[i].restore_piece(&mut host.core);
        let (bytes, more) = restored.unwrap_or_default();
        left = left.saturating_sub(bytes);
        if more {
            host.core.snapshots.restoring.push_back(group);
        }
    }
}

#[cfg(test)]
mod tests;
