//! Passes each message from another node or core to the topic that handles it.

use sunstar_base::{CoreId, GroupId, NodeId, PeerCore, Time};
use sunstar_placement::META;
use sunstar_raft as raft;
use sunstar_wire::frame;
use sunstar_wire::movement::{Message, parse_message};
use sunstar_wire::peer::{self, PeerMessage, StateMessage};

use super::Reactor;
use crate::admin::{Asked, Asker, Question};
use crate::clients::routing::{client_closed, forwarded_frame};
use crate::convert::{self, Incoming};
use crate::effects::CoreMessage;
use crate::master::map::map_overdue;
use crate::master::versions::{version_in_force, version_trusted, versions_told};
use crate::members::operations::operate;
use crate::members::presence::{leader_wrote, says_who_leads};
use crate::members::replacement::counts;
use crate::memory::applying::memory_fitness;
use crate::memory::turn::room_message;
use crate::merging::turn::lane_message;
use crate::messages::admin::{GroupOperation, GroupReason, refusal};
use crate::messages::master::MasterRequest;
use crate::movement::paths::Origin;
use crate::planted::{PlantedBug, is_planted};
use crate::storage::disk_full::disk_fitness;

/// Bytes of pieces of slots that one turn makes or takes in, about.
const TURN_BYTES: usize = 1 << 20;

impl Reactor {
    pub(super) fn peer_frame(&mut self, now: Time, from: PeerCore, bytes: &[u8]) {
        let Some(frame) = frame::scan_trusted(bytes) else { return };
        let batch = match peer::parse_peer_batch(&frame) {
            Ok(batch) => batch,
            Err(error) => {
                tracing::warn!(%from, %error, "peer batch refused");
                return;
            }
        };
        versions_told(&mut self.host, from.node, batch.versions());
        for message in batch.messages() {
            self.peer_message(now, from, message);
        }
        // The version is noted after the messages, which may bring that table.
        self.users.heard_of(&mut self.host.core, from.node, batch.users_version());
        for clock in batch.clocks() {
            self.alarms.clock_told(&mut self.host, now, from.node, clock);
        }
    }

    fn peer_message(&mut self, now: Time, from: PeerCore, message: PeerMessage<'_>) {
        let (group, term) = (message.group, message.term);
        let i = self
            .host
            .position(group)
            .or_else(|| self.reviews.take_in(&mut self.host, now, &message));
        let leads = says_who_leads(&message);
        let incoming = convert::incoming(from.node, self.host.core.config.node, message);
        match (incoming, i) {
            (Some(Incoming::Whereabouts(told)), _) => {
                self.reviews.whereabouts_told(
                    &mut self.host,
                    &mut self.movement,
                    from.node,
                    group,
                    &told,
                );
            }
            (Some(Incoming::AdminRequest { request, body }), _) => {
                self.admin_requested(now, from.node, group, request, body);
            }
            (Some(Incoming::AdminReply { request, body }), _) => {
                self.administration.replied(&mut self.host.core, request, body);
            }
            (Some(Incoming::Users(message)), _) => {
                self.users.message(&mut self.host.core, from.node, &message);
            }
            (Some(Incoming::PubSub(body)), _) => {
                self.host.core.broker.take_from_peer(now, from, body);
            }
            (Some(Incoming::Map { epoch, body }), _) => {
                self.placement.map_message(
                    &mut self.host,
                    &mut self.movement,
                    now,
                    from.node,
                    epoch,
                    body,
                );
            }
            (Some(Incoming::Movement { body, sender, sent }), _) => {
                let origin = Origin { sender, node: from.node };
                self.movement.came(&mut self.host, now, group, origin, sent, body);
            }
            (Some(Incoming::Raft(message)), Some(i))
                if disk_fitness(&self.host.core)
                    .max(memory_fitness(&self.host, i))
                    .declines(&message.body) => {}
            (Some(Incoming::Raft(mut message)), Some(i)) if counts(&self.host, i, &message) => {
                if matches!(message.body, raft::MessageBody::AppendResponse { .. }) {
                    self.host.replicas[i].step(now, raft::Input::Message(message));
                    return self.host.touch_if_wanted(i);
                }
                if let raft::MessageBody::Append { commit_index, .. } = message.body {
                    self.host.replicas[i].catching_up.told(commit_index);
                }
                if is_planted(PlantedBug::RollbackUnnoticed)
                    && let raft::MessageBody::Heartbeat { commit_index, .. } = &mut message.body
                {
                    *commit_index = self.host.replicas[i].raft.last_index().min(*commit_index);
                }
                self.host.step_raft(now, i, raft::Input::Message(message));
                if leads {
                    leader_wrote(&mut self.host, now, i, from.node);
                }
            }
            (Some(Incoming::SnapshotChunk(chunk)), Some(i)) => {
                self.host.touch(i).catching_up.told(chunk.index);
                self.host.replicas[i].snapshot_chunk(
                    &mut self.host.core,
                    from.node,
                    term,
                    &chunk,
                    now,
                );
            }
            (Some(Incoming::SnapshotAck(ack)), Some(i)) => {
                self.host.touch(i);
                self.host.replicas[i].snapshot_acknowledged(
                    &mut self.host.core,
                    from.node,
                    ack,
                    now,
                );
            }
            (Some(Incoming::State(StateMessage::Wants)), Some(i)) => {
                self.host.replicas[i].state_wanted(&mut self.host.core, from.node, now);
                self.host.touch(i);
            }
            (Some(Incoming::State(message)), Some(i)) => {
                let core = &mut self.host.core;
                self.host.replicas[i].state_message(core, now, from.node, term, message);
                self.host.touch(i);
            }
            (Some(Incoming::Room(message)), Some(i)) => {
                room_message(&mut self.host, now, i, from.node, term, message);
            }
            (Some(_), _) => {}
            (None, _) => tracing::warn!(%from, "entry of an unknown kind refused"),
        }
    }

    /// Passes a message from another core of this node to its topic.
    pub(super) fn core_message(&mut self, now: Time, from: CoreId, message: CoreMessage) {
        match message {
            CoreMessage::Request { connection, frame } => {
                forwarded_frame(&mut self.host, now, from, connection, frame);
            }
            CoreMessage::Reply { connection, bytes } => {
                self.host.core.outbox.relay(connection, &bytes);
            }
            CoreMessage::ClientClosed { connection } => {
                client_closed(&mut self.host, now, Some(from), connection);
            }
            CoreMessage::LocalReplies(replies) => self.host.core.outbox.relay_local(replies),
            CoreMessage::Whereabouts { group, told } => {
                _ = self.reviews.learn(&mut self.host, &mut self.movement, group, &told);
            }
            CoreMessage::Map { bytes } => self.adopt_map(now, &bytes),
            CoreMessage::MapOverdue { bytes } => {
                map_overdue(&mut self.host, &mut self.movement, &bytes);
            }
            CoreMessage::Memory(body) => self.host.core.memory_message(now, from, &body),
            CoreMessage::Users(update) => self.users.update(&mut self.host.core, from, *update),
            CoreMessage::PubSub(packet) => self.host.core.broker.take_from_core(now, from, *packet),
            CoreMessage::VersionInForce { version } => {
                version_in_force(&mut self.host, version, false);
            }
            CoreMessage::VersionTrusted { version } => version_trusted(&mut self.host, version),
            CoreMessage::Lane { lane, body } => lane_message(&mut self.host, now, lane, *body),
            CoreMessage::Movement { group, bytes } => {
                self.movement.told(&mut self.host.core, group, None, &bytes);
            }
        }
    }

    /// Carries out an operation of this node's administrator, or forwards it to the group's leader.
    pub(super) fn administer(
        &mut self,
        now: Time,
        ticket: u64,
        group: GroupId,
        operation: &GroupOperation,
    ) {
        let leads = self.host.position(group).is_some_and(|i| self.host.replicas[i].is_leader());
        let answer = if leads {
            operate(&mut self.host, &mut self.movement, now, group, operation)
        } else {
            let only_reads = *operation == GroupOperation::Members {};
            let question = Question { ticket, group, asked: Asked::Group, only_reads };
            match self.administration.ask_leader(&mut self.host, question, operation) {
                Ok(()) => return,
                Err(refusal) => Err(refusal),
            }
        };
        self.administration.answer_group(&mut self.host.core, Asker::Here(ticket), group, answer);
    }

    /// Answers an administrator's request that another node has forwarded.
    pub(super) fn admin_requested(
        &mut self,
        now: Time,
        from: NodeId,
        group: GroupId,
        request: u64,
        body: &[u8],
    ) {
        if group == META
            && let Some(asked) = master_request_of(body)
        {
            return self.ask_master(now, Asker::Node(from, request), asked);
        }
        let answer = match serde_json::from_slice(body) {
            Ok(operation) => operate(&mut self.host, &mut self.movement, now, group, &operation),
            Err(error) => Err(refusal(GroupReason::Invalid, error.to_string())),
        };
        self.administration.answer_group(
            &mut self.host.core,
            Asker::Node(from, request),
            group,
            answer,
        );
    }

    /// Delivers the queued messages between groups' leaders, as many as one turn may. Then the
    /// leaders here decide about their slots.
    pub(super) fn move_slots(&mut self, now: Time) {
        self.movement.tell_disk_full(&mut self.host, now);
        let mut left = TURN_BYTES;
        for _ in 0..self.movement.messages() {
            if left > 0
                && let Some((group, origin, frame)) = self.movement.next_message(&mut self.host)
            {
                let made = self.leader_told(now, group, origin, &frame);
                left = left.saturating_sub(frame.len().max(made));
            }
        }
        self.movement.move_on(&mut self.host, now);
    }

    /// Delivers one message to the leader of `group`. Returns the bytes of the resulting messages
    /// and orders.
    fn leader_told(
        &mut self,
        now: Time,
        group: GroupId,
        origin: Option<Origin>,
        frame: &[u8],
    ) -> usize {
        let Some(frame) = frame::scan_trusted(frame) else { return 0 };
        match (parse_message(&frame), self.host.position(group)) {
            (Ok(Some(Message::LinkBroken { node, missed })), Some(i)) => {
                self.host.replicas[i].leadership.broken_links.tell(node, missed, now);
            }
            (Ok(Some(message)), Some(i)) if group == META => {
                self.placement.told(&mut self.host, &mut self.movement, now, i, origin, &message);
            }
            (Ok(Some(message)), Some(i)) => {
                return self.movement.group_told(
                    &mut self.host,
                    now,
                    i,
                    origin,
                    message,
                    frame.bytes.len(),
                );
            }
            (Ok(_), _) => {}
            (Err(error), _) => {
                tracing::warn!(%group, %error, "what another group's leader says cannot be read");
            }
        }
        0
    }

    pub(super) fn ask_master(&mut self, now: Time, asker: Asker, request: MasterRequest) {
        let Self { placement, host, administration, users, .. } = self;
        placement.ask(host, administration, users, now, asker, request);
    }
}

/// Parses a request to the shard master: a bare operation, as sent before cluster version 3, or a
/// `MasterRequest`.
fn master_request_of(body: &[u8]) -> Option<MasterRequest> {
    let bare = serde_json::from_slice(body)
        .map(|operation| MasterRequest::Govern { author: None, operation });
    bare.or_else(|_| serde_json::from_slice(body)).ok()
}
