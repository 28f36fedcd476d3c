//! Dispatches each message from another node or core to the subsystem that handles it.

use sunstar_base::{CoreId, GroupId, NodeId, PeerCore, Time};
use sunstar_placement::META;
use sunstar_raft as raft;
use sunstar_wire::frame;
use sunstar_wire::movement::{Message, parse_message};
use sunstar_wire::peer::{self, HashMessage, PeerBody, PeerMessage};

use super::Reactor;
use crate::admin::{Caller, LeaderRequest, RequestKind};
use crate::clients::routing::{handle_client_closed, route_forwarded_frame};
use crate::convert::{self, IncomingMessage};
use crate::effects::CoreMessage;
use crate::master::map::use_overdue_map;
use crate::master::versions::{
    handle_peer_versions, handle_version_confirmed, set_version_in_force,
};
use crate::members::operations::execute_operation;
use crate::members::presence::{is_from_leader, postpone_retirement};
use crate::members::replacement::accepts_sender;
use crate::memory::applying::memory_health;
use crate::memory::turn::deliver_memory_message;
use crate::merging::turn::handle_lane_message;
use crate::messages::admin::{GroupError, GroupOperation, refusal};
use crate::messages::master::MasterRequest;
use crate::movement::paths::MessageOrigin;
use crate::planted::{PlantedBug, is_planted};
use crate::storage::disk_full::disk_health;

/// The approximate bytes of slot chunks that one event-loop turn exports or imports.
const MOVE_BYTES_PER_TURN: usize = 1 << 20;

impl Reactor {
    pub(super) fn handle_peer_frame(&mut self, now: Time, from: PeerCore, bytes: &[u8]) {
        let Some(frame) = frame::scan_trusted(bytes) else { return };
        let batch = match peer::parse_peer_batch(&frame) {
            Ok(batch) => batch,
            Err(error) => return tracing::warn!(%from, %error, "peer batch refused"),
        };
        handle_peer_versions(&mut self.host, from.node, batch.versions());
        for message in batch.messages() {
            self.handle_peer_message(now, from, message);
        }
        // Check the peer's user table version only after its messages, because one of them may carry that table.
        self.users.handle_peer_version(&mut self.host.core, from.node, batch.users_version());
        for clock in batch.clocks() {
            self.clock_timers.handle_peer_clock(&mut self.host, now, from.node, clock);
        }
    }

    fn handle_peer_message(&mut self, now: Time, from: PeerCore, message: PeerMessage<'_>) {
        let Self { host, movement, .. } = self;
        let (group, term) = (message.group, message.term);
        let i = host.index_of(group).or_else(|| self.members.create_replica(host, now, &message));
        let leads = is_from_leader(&message);
        let Some(incoming) = convert::from_wire(from.node, host.core.config.node, message) else {
            return tracing::warn!(%from, "entry of an unknown kind refused");
        };
        match (incoming, i) {
            (IncomingMessage::GroupLocation(location), _) => {
                self.members.handle_location(host, movement, from.node, group, &location);
            }
            (IncomingMessage::Unconverted(PeerBody::AdminRequest { request, body }), _) => {
                self.handle_admin_request(now, from.node, group, request, body);
            }
            (IncomingMessage::Unconverted(PeerBody::AdminReply { request, body }), _) => {
                self.admin.handle_reply(&mut host.core, request, body);
            }
            (IncomingMessage::Unconverted(PeerBody::Users(message)), _) => {
                self.users.receive(&mut host.core, from.node, &message);
            }
            (IncomingMessage::Unconverted(PeerBody::PubSub(body)), _) => {
                host.core.broker.handle_peer_packet(now, from, body);
            }
            (IncomingMessage::Unconverted(PeerBody::Map { epoch, body }), _) => {
                self.master_service.handle_map_message(host, movement, now, from.node, epoch, body);
            }
            (IncomingMessage::Unconverted(PeerBody::Movement { body, sender, sent: hops }), _) => {
                let origin = MessageOrigin { sender, node: from.node };
                movement.receive_or_relay(host, now, group, origin, hops, body);
            }
            (IncomingMessage::Raft(message), Some(i))
                if disk_health(&host.core).max(memory_health(host, i)).declines(&message.body) => {}
            (IncomingMessage::Raft(mut message), Some(i)) if accepts_sender(host, i, &message) => {
                if matches!(message.body, raft::MessageBody::AppendResponse { .. }) {
                    host.replicas[i].step(now, raft::Input::Message(message));
                    return host.touch_if_needed(i);
                }
                if let raft::MessageBody::Append { commit_index, .. } = message.body {
                    host.replicas[i].catching_up.set_target_index(commit_index);
                }
                if is_planted(PlantedBug::RollbackUnnoticed)
                    && let raft::MessageBody::Heartbeat { commit_index, .. } = &mut message.body
                {
                    *commit_index = host.replicas[i].raft.last_index().min(*commit_index);
                }
                host.step_raft(now, i, raft::Input::Message(message));
                if leads {
                    postpone_retirement(host, now, i, from.node);
                }
            }
            (IncomingMessage::SnapshotChunk(chunk), Some(i)) => {
                host.touch(i).catching_up.set_target_index(chunk.index);
                let core = &mut host.core;
                host.replicas[i].handle_snapshot_chunk(core, from.node, term, &chunk, now);
            }
            (IncomingMessage::SnapshotAck(ack), Some(i)) => {
                host.touch(i);
                host.replicas[i].handle_snapshot_ack(&mut host.core, from.node, ack, now);
            }
            (IncomingMessage::Unconverted(PeerBody::State(HashMessage::Wants)), Some(i)) => {
                host.replicas[i].handle_state_request(&mut host.core, from.node, now);
                host.touch(i);
            }
            (IncomingMessage::Unconverted(PeerBody::State(message)), Some(i)) => {
                let core = &mut host.core;
                host.replicas[i].handle_hash_message(core, now, from.node, term, message);
                host.touch(i);
            }
            (IncomingMessage::Unconverted(PeerBody::Room(message)), Some(i)) => {
                deliver_memory_message(host, now, i, from.node, term, message);
            }
            _ => {}
        }
    }

    pub(super) fn handle_core_message(&mut self, now: Time, from: CoreId, message: CoreMessage) {
        let Self { host, movement, .. } = self;
        match message {
            CoreMessage::Request { connection, frame } => {
                route_forwarded_frame(host, now, from, connection, frame);
            }
            CoreMessage::Reply { connection, bytes } => {
                host.core.outbox.relay_reply(connection, &bytes);
            }
            CoreMessage::ClientClosed { connection } => {
                handle_client_closed(host, now, Some(from), connection);
            }
            CoreMessage::LocalReplies(replies) => host.core.outbox.relay_local(replies),
            CoreMessage::GroupLocation { group, location } => {
                _ = self.members.record_location(host, movement, group, &location);
            }
            CoreMessage::NewShardMap { bytes } => self.adopt_map(now, &bytes),
            CoreMessage::MapOverdue { bytes } => use_overdue_map(host, movement, &bytes),
            CoreMessage::MemoryControl(body) => host.core.handle_memory_message(now, from, body.0),
            CoreMessage::UserSync(update) => {
                self.users.handle_update(&mut host.core, from, *update);
            }
            CoreMessage::PubSub(packet) => host.core.broker.handle_core_packet(now, from, *packet),
            CoreMessage::VersionInForce { version } => set_version_in_force(host, version, false),
            CoreMessage::VersionConfirmed { version } => handle_version_confirmed(host, version),
            CoreMessage::LaneTraffic { lane, body } => handle_lane_message(host, now, lane, *body),
            CoreMessage::SlotMigration { group, bytes } => {
                movement.queue_message(&mut host.core, group, None, &bytes);
            }
        }
    }

    /// Carries out an operation of this node's administrator, or forwards it to the group's leader.
    pub(super) fn run_group_operation(
        &mut self,
        now: Time,
        ticket: u64,
        group: GroupId,
        operation: &GroupOperation,
    ) {
        let leads = self.host.index_of(group).is_some_and(|i| self.host.replicas[i].is_leader());
        let answer = if leads {
            execute_operation(&mut self.host, &mut self.movement, now, group, operation)
        } else {
            let is_read_only = *operation == GroupOperation::Members {};
            let request = LeaderRequest { ticket, group, kind: RequestKind::Group, is_read_only };
            match self.admin.ask_leader(&mut self.host, request, operation) {
                Ok(()) => return,
                Err(refusal) => Err(refusal),
            }
        };
        self.admin.answer_group(&mut self.host.core, Caller::Local(ticket), group, answer);
    }

    /// Answers an administrator's request that another node has forwarded.
    pub(super) fn handle_admin_request(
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
            return self.ask_master(now, Caller::Node(from, request), asked);
        }
        let answer = match serde_json::from_slice(body) {
            Ok(operation) => {
                execute_operation(&mut self.host, &mut self.movement, now, group, &operation)
            }
            Err(error) => Err(refusal(GroupError::Invalid, error.to_string())),
        };
        let caller = Caller::Node(from, request);
        self.admin.answer_group(&mut self.host.core, caller, group, answer);
    }

    /// Delivers queued slot migration messages up to the per-turn limit, and then runs the local leaders' migration steps.
    pub(super) fn move_slots(&mut self, now: Time) {
        self.movement.report_disk_full(&mut self.host, now);
        let mut left = MOVE_BYTES_PER_TURN;
        for _ in 0..self.movement.inbox_len() {
            if left > 0
                && let Some((group, origin, frame)) = self.movement.next_message(&mut self.host)
            {
                let made = self.deliver_to_leader(now, group, origin, &frame);
                left = left.saturating_sub(frame.len().max(made));
            }
        }
        self.movement.advance_moves(&mut self.host, now);
    }

    /// Delivers one message to the leader of `group`. Returns the bytes of the resulting messages and control entries.
    fn deliver_to_leader(
        &mut self,
        now: Time,
        group: GroupId,
        origin: Option<MessageOrigin>,
        frame: &[u8],
    ) -> usize {
        let Self { host, movement, .. } = self;
        let Some(frame) = frame::scan_trusted(frame) else { return 0 };
        match (parse_message(&frame), host.index_of(group)) {
            (Ok(Some(Message::LinkBroken { node, unreachable })), Some(i)) => {
                host.replicas[i].leadership.broken_links.record_report(node, unreachable, now);
            }
            (Ok(Some(message)), Some(i)) if group == META => {
                self.master_service.handle_group_message(host, movement, now, i, origin, &message);
            }
            (Ok(Some(message)), Some(i)) => {
                let length = frame.bytes.len();
                return movement.handle_group_message(host, now, i, origin, message, length);
            }
            (Ok(_), _) => {}
            (Err(error), _) => {
                tracing::warn!(%group, %error, "what another group's leader says cannot be read");
            }
        }
        0
    }

    pub(super) fn ask_master(&mut self, now: Time, caller: Caller, request: MasterRequest) {
        let Self { master_service, host, admin, users, .. } = self;
        master_service.handle_request(host, admin, users, now, caller, request);
    }
}

/// Parses a request to the shard master: a bare operation, as sent before cluster version 3, or a
/// `MasterRequest`.
fn master_request_of(body: &[u8]) -> Option<MasterRequest> {
    let bare = serde_json::from_slice(body)
        .map(|operation| MasterRequest::Govern { author: None, operation });
    bare.or_else(|_| serde_json::from_slice(body)).ok()
}
