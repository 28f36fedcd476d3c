//! Dispatches each message from another node or core to the subsystem that handles it.

use sunstar_base::{CoreId, GroupId, NodeId, PeerCore, Time};
use sunstar_placement::META;
use sunstar_raft as raft;
use sunstar_wire::frame;
use sunstar_wire::movement::{Message, parse_message};
use sunstar_wire::peer::{self, PeerBody, PeerMessage, StateHashMessage};
use sunstar_wire::retries::Repeat;

use super::Reactor;
use crate::admin::{AdminCaller, AdminRequestToLeader, RequestKind};
use crate::clients::routing::{handle_client_closed, route_forwarded_frame};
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
use crate::messages::admin::{GroupError, GroupOperation, new_refusal};
use crate::messages::location::GroupLocation;
use crate::messages::master::MasterRequest;
use crate::movement::paths::MessageOrigin;
use crate::storage::disk_full::disk_health;

/// The approximate bytes of slot pieces that one event-loop turn exports or imports.
const MIGRATION_BYTES_PER_TURN: usize = 1 << 20;

impl Reactor {
    pub(super) fn handle_peer_frame(&mut self, now: Time, from: PeerCore, bytes: &[u8]) {
        let Some(frame) = frame::scan_trusted(bytes) else { return };
        let batch = match peer::parse_peer_batch(&frame) {
            Ok(batch) => batch,
            Err(error) => return tracing::warn!(%from, %error, "peer batch refused"),
        };
        if !handle_peer_versions(&mut self.host, from.node, batch.cluster_versions()) {
            return;
        }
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
        let Self { host, slot_mover, .. } = self;
        let (group, term) = (message.group, message.term);
        let i = host.index_of(group).or_else(|| self.members.create_replica(host, now, &message));
        let leads = is_from_leader(&message);
        match (message.body, i) {
            (PeerBody::Unknown, _) => tracing::warn!(%from, "entry of an unknown kind refused"),
            (PeerBody::Whereabouts { committed, leader, configuration }, _) => {
                let Ok(configuration) = raft::Configuration::decode(configuration) else {
                    return tracing::warn!(%from, "malformed configuration refused");
                };
                let location = GroupLocation { committed, configuration, term, leader };
                self.members.handle_location(host, slot_mover, from.node, group, &location);
            }
            (PeerBody::AdminRequest { request, body }, _) => {
                self.handle_admin_request(now, from.node, group, request, body);
            }
            (PeerBody::AdminReply { request, body }, _) => {
                self.admin.handle_reply(&mut host.core, request, body);
            }
            (PeerBody::Users(message), _) => {
                self.users.receive(&mut host.core, from.node, &message);
            }
            (PeerBody::PubSub(body), _) => {
                host.core.broker.handle_peer_packet(now, from, body);
            }
            (PeerBody::Map { epoch, body }, _) => {
                self.shard_master
                    .handle_peer_shard_map(host, slot_mover, now, from.node, epoch, body);
            }
            (PeerBody::Movement { body, sender, sent: hops }, _) => {
                let origin = MessageOrigin { sender_group: sender, node: from.node };
                slot_mover.queue_or_relay_to_leader(host, now, group, origin, hops, body);
            }
            (PeerBody::Raft(body), Some(i)) => {
                let message =
                    raft::Message { from: from.node, to: host.core.config.node, term, body };
                let fitness = disk_health(&host.core).max(memory_health(host, i, &message.body));
                if fitness.declines(&message.body) || !accepts_sender(host, i, &message) {
                    return;
                }
                if matches!(message.body, raft::MessageBody::AppendResponse { .. }) {
                    host.replicas[i].step(now, raft::Input::Message(message));
                    return host.schedule_replica_if_needed(i);
                }
                if matches!(message.body, raft::MessageBody::AppendReject { .. }) {
                    Repeat::Append.count();
                }
                if let raft::MessageBody::Append { commit_index, .. } = message.body {
                    host.replicas[i].catching_up.set_target_index(commit_index);
                }
                host.step_raft(now, i, raft::Input::Message(message));
                if leads {
                    postpone_retirement(host, now, i, from.node);
                }
            }
            (PeerBody::SnapshotChunk(chunk), Some(i)) => {
                host.schedule_replica(i).catching_up.set_target_index(chunk.index);
                let core = &mut host.core;
                host.replicas[i].handle_snapshot_chunk(core, from.node, term, &chunk, now);
            }
            (PeerBody::SnapshotAck(ack), Some(i)) => {
                host.schedule_replica(i);
                host.replicas[i].handle_snapshot_ack(&mut host.core, from.node, ack, now);
            }
            (PeerBody::State(StateHashMessage::Wants), Some(i)) => {
                host.replicas[i].send_state_to_quarantined(&mut host.core, from.node, now);
                host.schedule_replica(i);
            }
            (PeerBody::State(message), Some(i)) => {
                let core = &mut host.core;
                host.replicas[i].handle_hash_message(core, now, from.node, term, message);
                host.schedule_replica(i);
            }
            (PeerBody::Room(message), Some(i)) => {
                deliver_memory_message(host, now, i, from.node, term, message);
            }
            _ => {}
        }
    }

    pub(super) fn handle_core_message(&mut self, now: Time, from: CoreId, message: CoreMessage) {
        let Self { host, slot_mover, .. } = self;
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
            CoreMessage::RepliesForGateway(replies) => {
                host.core.outbox.relay_replies_to_gateway(replies);
            }
            CoreMessage::GroupLocation { group, location } => {
                _ = self.members.record_members_and_leader(host, slot_mover, group, &location);
            }
            CoreMessage::NewShardMap { bytes } => self.adopt_shard_map(now, &bytes),
            CoreMessage::ShardMapWriteOverdue { bytes } => {
                use_overdue_map(host, slot_mover, &bytes);
            }
            CoreMessage::MemoryControl(body) => host.core.handle_memory_message(now, from, body.0),
            CoreMessage::UsersUpdate(update) => {
                self.users.handle_update(&mut host.core, from, *update);
            }
            CoreMessage::PubSub(packet) => {
                host.core.broker.handle_core_packet(now, from, *packet);
            }
            CoreMessage::VersionInForce { cluster_version } => {
                set_version_in_force(host, cluster_version, false);
            }
            CoreMessage::VersionConfirmed { cluster_version } => {
                handle_version_confirmed(host, cluster_version);
            }
            CoreMessage::LaneTraffic { lane, body } => handle_lane_message(host, now, lane, *body),
            CoreMessage::SlotMigration { group, bytes } => {
                slot_mover.queue_message(&mut host.core, group, None, &bytes);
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
            execute_operation(&mut self.host, &mut self.slot_mover, now, group, operation)
        } else {
            let is_read_only = *operation == GroupOperation::Members {};
            let kind = RequestKind::Group;
            let request = AdminRequestToLeader { ticket, group, kind, is_read_only };
            match self.admin.ask_leader(&mut self.host, request, operation) {
                Ok(()) => return,
                Err(refusal) => Err(refusal),
            }
        };
        let caller = AdminCaller::Local(ticket);
        self.admin.answer_group_request(&mut self.host.core, caller, group, answer);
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
            && let Some(asked) = serde_json::from_slice(body).ok()
        {
            return self.send_to_shard_master(now, AdminCaller::OtherNode(from, request), asked);
        }
        let answer = match serde_json::from_slice(body) {
            Ok(operation) => {
                execute_operation(&mut self.host, &mut self.slot_mover, now, group, &operation)
            }
            Err(error) => Err(new_refusal(GroupError::Invalid, error.to_string())),
        };
        let caller = AdminCaller::OtherNode(from, request);
        self.admin.answer_group_request(&mut self.host.core, caller, group, answer);
    }

    /// Delivers queued slot migration messages up to the per-turn limit, and then runs the local leaders' migration steps.
    pub(super) fn advance_slot_migrations(&mut self, now: Time) {
        self.slot_mover.report_disk_full(&mut self.host, now);
        let mut left = MIGRATION_BYTES_PER_TURN;
        for _ in 0..self.slot_mover.inbox_len() {
            if left > 0
                && let Some((group, origin, frame)) = self.slot_mover.next_message(&mut self.host)
            {
                let made = self.deliver_to_leader(now, group, origin, &frame);
                left = left.saturating_sub(frame.len().max(made));
            }
        }
        self.slot_mover.advance_slot_migrations(&mut self.host, now);
    }

    /// Handles a message for the leader of `group`. Returns the size of the messages and log entries that it causes.
    fn deliver_to_leader(
        &mut self,
        now: Time,
        group: GroupId,
        origin: Option<MessageOrigin>,
        frame: &[u8],
    ) -> usize {
        let Self { host, slot_mover, .. } = self;
        let Some(frame) = frame::scan_trusted(frame) else { return 0 };
        match (parse_message(&frame), host.index_of(group)) {
            (Ok(Some(Message::LinkBroken { node, unreachable })), Some(i)) => {
                host.replicas[i].leadership.record_link_report(node, unreachable, now);
            }
            (Ok(Some(message)), Some(i)) if group == META => {
                self.shard_master.handle_group_message(host, slot_mover, now, i, origin, &message);
            }
            (Ok(Some(message)), Some(i)) => {
                let length = frame.bytes.len();
                return slot_mover.handle_group_message(host, now, i, origin, message, length);
            }
            (Ok(_), _) => {}
            (Err(error), _) => {
                tracing::warn!(%group, %error, "what another group's leader says cannot be read");
            }
        }
        0
    }

    pub(super) fn send_to_shard_master(
        &mut self,
        now: Time,
        caller: AdminCaller,
        request: MasterRequest,
    ) {
        let Self { shard_master, host, admin, users, .. } = self;
        shard_master.handle_request(host, admin, users, now, caller, request);
    }
}
