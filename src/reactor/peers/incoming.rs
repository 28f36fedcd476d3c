//! Passes each message from another node or core to the topic that handles it.

use sunstar_base::{CoreId, Incarnation, NodeId, PeerCore, Time};
use sunstar_placement::META;
use sunstar_raft as raft;
use sunstar_wire::frame;
use sunstar_wire::peer::{self, PeerMessage};

use crate::convert::Incoming;
use crate::effects::CoreMessage;
use crate::members::presence::says_who_leads;
use crate::movement::ways::Origin;
use crate::{Reactor, convert};

impl Reactor {
    pub(crate) fn peer_frame(&mut self, now: Time, from: PeerCore, bytes: &[u8]) {
        let Some(frame) = frame::scan_trusted(bytes) else { return };
        let batch = match peer::parse_peer_batch(&frame) {
            Ok(batch) => batch,
            Err(error) => {
                tracing::warn!(%from, %error, "peer batch refused");
                return;
            }
        };
        self.versions_told(from.node, batch.versions());
        for message in batch.messages() {
            self.peer_message(now, from, message);
        }
        // After the messages, which may bring the table.
        self.users_heard(from.node, batch.users_version());
        for clock in batch.clocks() {
            self.clock_told(now, from.node, clock);
        }
    }

    fn peer_message(&mut self, now: Time, from: PeerCore, message: PeerMessage<'_>) {
        let (group, term) = (message.group, message.term);
        let i = self.position(group).or_else(|| self.take_in(now, &message));
        let leads = says_who_leads(&message);
        let incoming = convert::incoming(from.node, self.core.config.node, message);
        match (incoming, i) {
            (Some(Incoming::Whereabouts(told)), _) => {
                self.whereabouts_told(from.node, group, &told);
            }
            (Some(Incoming::AdminRequest { request, body }), _) => {
                self.admin_requested(now, from.node, group, request, body);
            }
            (Some(Incoming::AdminReply { request, body }), _) => {
                self.admin_replied(request, body);
            }
            (Some(Incoming::Users(message)), _) => self.users_message(from.node, &message),
            (Some(Incoming::PubSub(body)), _) => self.core.pubsub_from_peer(now, from, body),
            (Some(Incoming::Map { epoch, body }), _) => {
                self.map_message(now, from.node, epoch, body);
            }
            (Some(Incoming::Movement { body, sender, sent }), _) => {
                let origin = Origin { sender, node: from.node };
                self.movement_came(now, group, (origin, sent), body);
            }
            (Some(Incoming::Raft(message)), Some(i))
                if self.is_declined(&message) || self.declines_for_memory(i, &message) => {}
            (Some(Incoming::Raft(message)), Some(i)) if self.counts(i, &message) => {
                if matches!(message.body, raft::MessageBody::AppendResponse { .. }) {
                    self.replicas[i].step(now, raft::Input::Message(message));
                    return self.touch_if_wanted(i);
                }
                self.step_raft(now, i, raft::Input::Message(message));
                if leads {
                    self.claimed(now, i, from.node);
                }
            }
            (Some(Incoming::SnapshotChunk(chunk)), Some(i)) => {
                self.touch(i);
                self.replicas[i].snapshot_chunk(&mut self.core, from.node, term, &chunk, now);
            }
            (Some(Incoming::SnapshotAck(ack)), Some(i)) => {
                self.touch(i);
                self.replicas[i].snapshot_acknowledged(&mut self.core, from.node, ack, now);
            }
            (Some(Incoming::State(message)), Some(i)) => {
                let core = &mut self.core;
                self.replicas[i].state_message(core, now, (from.node, term), message);
                self.touch(i);
            }
            (Some(Incoming::Room(message)), Some(i)) => {
                self.room_message(now, i, (from.node, term), message);
            }
            (Some(_), _) => {}
            (None, _) => tracing::warn!(%from, "entry of an unknown kind refused"),
        }
    }

    /// A message from another core of this node.
    pub(crate) fn core_message(&mut self, now: Time, from: CoreId, message: CoreMessage) {
        match message {
            CoreMessage::Request { connection, frame } => {
                self.forwarded_frame(now, (from, connection), frame);
            }
            CoreMessage::Reply { connection, bytes } => {
                self.core.outbox.relay(connection, &bytes);
            }
            CoreMessage::LocalReplies(replies) => self.core.outbox.relay_local(replies),
            CoreMessage::Whereabouts { group, told } => _ = self.learn(group, &told),
            CoreMessage::Map { bytes } => self.adopt_map(now, &bytes),
            CoreMessage::MapOverdue { bytes } => self.map_overdue(&bytes),
            CoreMessage::Memory(word) => self.core.memory_word(now, from, &word),
            CoreMessage::Users(word) => self.users_word(from, *word),
            CoreMessage::PubSub(packet) => self.core.pubsub_from_core(now, from, *packet),
            CoreMessage::VersionInForce { version } => self.version_in_force(version, false),
            CoreMessage::Lane { lane, word } => self.lane_word(now, lane, *word),
            CoreMessage::Movement { group, bytes } => self.movement_told(group, None, &bytes),
        }
    }

    /// The failure detector has reached a node; `first`: no other incarnation of it was ever known.
    pub(crate) fn node_up(
        &mut self,
        now: Time,
        node: NodeId,
        (incarnation, first): (Incarnation, bool),
        smp: u16,
    ) {
        self.core.peers.identified(node, incarnation, first);
        if self.core.peers.up(now, node, (incarnation, smp)) {
            self.resume_maps_with(node);
            self.report_movements_to(node);
            self.node_changed(now, node);
            self.campaign_where_preferred(now);
            self.tell_all_whereabouts(node);
            self.compare_with(now, node);
            self.users.review_soon();
            self.core.broker.node_up(now, node);
        }
    }

    pub(crate) fn node_down(&mut self, now: Time, node: NodeId) {
        self.core.peers.down(node);
        self.users_contact_lost(node);
        self.admin_contact_lost(node);
        self.report_movements_to(node);
        self.node_changed(now, node);
    }

    /// A node came up or went down. Every replica hears of it: one in whose group the node is not
    /// may have it as a member later.
    fn node_changed(&mut self, now: Time, node: NodeId) {
        if self.hubs().any(|hub| hub == node) {
            self.core.peers.review_strangers_soon();
        }
        self.core.snapshots.link_reset(node);
        if !self.core.map.lanes.is_empty() {
            self.review_leadership_soon(now);
        }
        let input = self.core.peers.liveness(node);
        for i in 0..self.replicas.len() {
            self.step_raft(now, i, input.clone());
            self.replicas[i].forget_offer_of(&self.core, now, node);
        }
    }

    /// What was sent to `node` may be lost: replicas that share a group with it send again.
    pub(crate) fn reset_peer(&mut self, now: Time, node: NodeId) {
        self.core.snapshots.link_reset(node);
        self.resume_maps_with(node);
        self.report_movements_to(node);
        for i in 0..self.replicas.len() {
            let meta = self.replicas[i].group == META;
            if meta || self.replicas[i].raft.configuration().is_member(node) {
                self.step_raft(now, i, raft::Input::PeerReset { peer: node });
            }
        }
    }
}
