//! Routes a client's frame: queues it at a local group, forwards it to the group's core, or redirects the client to
//! another node.

use sunstar_base::call::call_of;
use sunstar_base::collections::ColdSort;
use sunstar_base::{AlignedBuf, ConnectionId, CoreId, GroupId, NodeId, Sequence, Time};
use sunstar_placement::{META, ShardMap};
use sunstar_wire::backup::BackupRequest;
use sunstar_wire::client::{
    FLAG_BY_SLOT, Operation, OperationKind, Outcome, RequestBuilder, VOUCHER_CONNECTION,
    is_local_connection, parse_request, peek_id_and_group,
};
use sunstar_wire::frame::{self, Frame, FrameKind};
use sunstar_wire::map::{ClusterView, GroupView, NodeView, SlotRun};

use crate::backups::Backups;
use crate::core::CoreState;
use crate::effects::CoreMessage;
use crate::host::Host;
use crate::merging::turn::{admit_commands, lane_for_requests};
use crate::messages::requests::{ClientOrigin, Waiter};
use crate::state::ReplicaIndex;
use crate::state::clients::answers::ReplyContext;
use crate::state::clients::blocked_clients::SUSPEND_REQUEST_SESSION_ID;
use crate::state::clients::pieces::WantedReply;
use crate::state::clients::queue::payload_of;

/// Routes a frame from a client of this core. A malformed frame closes the connection.
pub(crate) fn route_client_frame(
    host: &mut Host,
    backups: &mut Backups,
    now: Time,
    connection: ConnectionId,
    bytes: &[u8],
) {
    let origin = ClientOrigin { core: None, connection };
    let Some(frame) = frame::scan_trusted(bytes) else {
        return host.core.outbox.replies.close_connection(connection, "not a frame".to_owned());
    };
    let routed = match frame.kind {
        FrameKind::Backup => BackupRequest::parse(&frame)
            .map(|request| backups.handle_request(host, now, origin, request)),
        // Skip validation: this node's own Redis gateway built the frame, and has already checked its commands.
        _ if is_local_connection(connection) => {
            peek_id_and_group(&frame).map(|to| route_request(host, now, origin, to, &frame))
        }
        _ => parse_request(&frame)
            .map(|it| route_request(host, now, origin, it.id_and_group(), &frame)),
    };
    if let Err(error) = routed {
        host.core.outbox.replies.close_connection(connection, error.to_string());
    }
}

/// Routes a client frame that another core has verified and forwarded. A write is queued with its buffer.
pub(crate) fn route_forwarded_frame(
    host: &mut Host,
    now: Time,
    core: CoreId,
    connection: ConnectionId,
    bytes: AlignedBuf,
) {
    let frame = frame::scan_trusted(&bytes).expect("it was a frame when it left");
    let (request_id, group) = peek_id_and_group(&frame).expect("it was a request when it left");
    let waiting = Waiter { origin: ClientOrigin { core: Some(core), connection }, request_id };
    if frame.kind == FrameKind::Read {
        route_read(host, now, waiting, group, &frame);
    } else if let Some(i) = admit_write(host, now, waiting, group, &frame) {
        host.enqueue(i, |queue, max| queue.push_owned(&[waiting], bytes, max));
    }
}

fn route_request(
    host: &mut Host,
    now: Time,
    origin: ClientOrigin,
    (request_id, group): (u64, GroupId),
    frame: &Frame<'_>,
) {
    let waiting = Waiter { origin, request_id };
    match frame.kind {
        FrameKind::MapRequest => reply_with_shard_map(host, waiting),
        FrameKind::Read => route_read(host, now, waiting, group, frame),
        _ => route_write(host, now, waiting, group, frame),
    }
}

/// Queues a client's writes for their group's log, or rejects or forwards them.
pub(super) fn route_write(
    host: &mut Host,
    now: Time,
    waiting: Waiter,
    group: GroupId,
    frame: &Frame<'_>,
) {
    if let Some(i) = admit_write(host, now, waiting, group, frame) {
        host.enqueue(i, |queue, max| queue.push(waiting, frame.bytes, max));
    }
}

/// The position of the replica that takes a frame of writes; `None` if the frame was refused or
/// forwarded.
fn admit_write(
    host: &mut Host,
    now: Time,
    waiting: Waiter,
    group: GroupId,
    frame: &Frame<'_>,
) -> Option<ReplicaIndex> {
    let Some(i) = host.client_facing_replica_index(group) else {
        route_elsewhere(&mut host.core, waiting, group, frame);
        return None;
    };
    let (lane, length) = (lane_for_requests(host, i), frame.bytes.len());
    let is_overloaded = host.exceeds_in_flight_limit(length);
    if let Err(refusal) = admit_commands(host, i, lane, length) {
        let (context, detail) = (host.replicas[i].reply_context(&host.core), refusal.to_string());
        host.core.outbox.answer(waiting, Err((Outcome::Overloaded, &detail)), context);
        return None;
    }
    let replica = &mut host.replicas[i];
    let leads = lane.is_some() || replica.is_leader() || replica.awaits_leader();
    if !leads || replica.is_quarantined() || replica.awaits_slots_after_recovery(&host.core) {
        replica.refuse_waiters(&mut host.core, &[waiting], Outcome::NotLeader);
    } else if replica.is_memory_stalled() {
        replica.refuse_waiters(&mut host.core, &[waiting], Outcome::MemoryFull);
    } else if replica.must_reject_disk_full(&host.core, frame, lane, now) {
        replica.reject_with_redirects(&mut host.core, waiting, frame, Outcome::DiskFull);
    } else if is_overloaded
        || replica.requests.unproposed.is_full(length)
        || replica.awaits_upgrade()
    {
        replica.refuse_waiters(&mut host.core, &[waiting], Outcome::Overloaded);
    } else {
        host.core.batch_timer.add(now, host.core.config.clock(now), waiting.origin, length);
        return Some(i);
    }
    None
}

/// Queues a frame of reads, or refuses or forwards it. Any replica that can reach its leader serves
/// reads.
fn route_read(host: &mut Host, now: Time, waiting: Waiter, group: GroupId, frame: &Frame<'_>) {
    let Some(i) = host.client_facing_replica_index(group) else {
        return route_elsewhere(&mut host.core, waiting, group, frame);
    };
    if waiting.origin.connection == VOUCHER_CONNECTION {
        return host.replicas[i].issue_voucher(&mut host.core, waiting);
    }
    let length = frame.bytes.len();
    let behind = host.core.persistence.is_disk_reserve_low() || host.core.disk_stall.is_active();
    let is_overloaded = host.exceeds_in_flight_limit(length);
    let replica = host.schedule_replica(i);
    // With a full or stalled disk a follower takes no entries, so it may never see what the leader has
    // committed.
    let is_lagging = behind && !replica.is_leader() && !replica.awaits_leader();
    let is_behind = !replica.is_leader()
        && (replica.awaits_upgrade()
            || replica.catching_up.is_far_behind(&replica.raft)
            || !replica.membership.is_staying());
    if is_lagging || is_behind || replica.is_quarantined() || replica.is_memory_stalled() {
        return host.replicas[i].refuse_waiters(&mut host.core, &[waiting], Outcome::NotLeader);
    }
    let is_full = is_overloaded || replica.requests.reads.is_full(length);
    if is_full || replica.awaits_upgrade() {
        return host.replicas[i].refuse_waiters(&mut host.core, &[waiting], Outcome::Overloaded);
    }
    if let Some(reply) = WantedReply::of_frame(frame) {
        host.replicas[i].requests.reads.push_piece(waiting, frame.bytes, reply);
        return host.update_memory_usage(i);
    }
    if let Some(index) = host.replicas[i].vouched_read_index(&host.core, frame) {
        host.replicas[i].requests.reads.push_confirmed(waiting, frame.bytes, index);
        return host.update_memory_usage(i);
    }
    host.replicas[i].requests.reads.push(waiting, frame.bytes);
    if host.core.config.lease.is_none() {
        host.core.batch_timer.add(now, host.core.config.clock(now), waiting.origin, length);
    }
    host.update_memory_usage(i);
}

/// Forwards a frame to the core that has its group, or redirects the client if only other nodes
/// have it.
fn route_elsewhere(core: &mut CoreState, waiting: Waiter, group: GroupId, frame: &Frame<'_>) {
    let config = &core.config;
    let home_core = ShardMap::core_of_group(group, config.core_count);
    let known = core.group_directory.find(group);
    let member = known.is_some_and(|known| known.configuration.is_member(config.node));
    let is_here = member && group != META && group.lane() == 0;
    if is_here && home_core != config.core && waiting.origin.core.is_none() {
        let connection = waiting.origin.connection;
        if frame.kind == FrameKind::Write && !is_local_connection(connection) {
            core.outbox.executor.blocked_clients.record_forwarded(connection, home_core);
        }
        let message = CoreMessage::Request { connection, frame: payload_of(frame.bytes) };
        return core.send_to_core(home_core, message);
    }
    let leader = known.map(|known| known.leader);
    let context = ReplyContext { group, epoch: core.map.epoch, leader };
    core.outbox.refuse_all(&[waiting], Outcome::WrongGroup, context);
}

/// Rejects a frame as `Overloaded`, because the queue to its group's core is full.
pub(crate) fn reject_as_overloaded(core: &mut CoreState, connection: ConnectionId, bytes: &[u8]) {
    let frame = frame::scan_trusted(bytes).expect("it was a frame when it left");
    let (request_id, group) = peek_id_and_group(&frame).expect("it was a request when it left");
    let waiting = Waiter { origin: ClientOrigin { core: None, connection }, request_id };
    let leader = core.known_leader(group);
    let context = ReplyContext { group, epoch: core.map.epoch, leader };
    core.outbox.refuse_all(&[waiting], Outcome::Overloaded, context);
}

/// Answers with the shard map and the leaders known here. The slots of a group that has had no
/// leader yet are listed under their former owner, because clients might wait long for the new one.
/// A client that asks the former owner too late is redirected.
fn reply_with_shard_map(host: &mut Host, waiting: Waiter) {
    let config = &host.core.config;
    let map = &host.core.map;
    let others = |group: GroupId, first: NodeId| -> Vec<NodeId> {
        let lanes = map.lanes_of(group).skip(1).chain([group]);
        let mut leaders: Vec<NodeId> = lanes.filter_map(|lane| host.leader_of(lane)).collect();
        leaders.cold_sort();
        leaders.dedup();
        leaders.retain(|leader| *leader != first);
        if leaders.is_empty() && map.is_multi_leader(group) {
            // A multi-leader group may have just one leader for now. List it twice, so clients know that more may appear.
            leaders.push(first);
        }
        leaders
    };
    let is_led = |group| host.core.group_directory.find_announced(group).is_some();
    let smp = |node| {
        if node == config.node {
            config.core_count
        } else {
            host.core.peers.core_count(node).unwrap_or(0)
        }
    };
    let nodes = map.nodes.iter().map(|node| NodeView {
        node: node.id,
        client_address: node.client_address.clone(),
        smp: smp(node.id),
    });
    let groups = map.groups.iter().map(|group| {
        let known = host.core.group_directory.find(group.id).expect("a group of the map");
        let leader = host.preferred_leader_for_clients(group.id).unwrap_or(known.leader);
        GroupView {
            group: group.id,
            members: known.configuration.members().collect(),
            leader,
            other_leaders: others(group.id, leader),
        }
    });
    let ranges = map.serving_ranges(is_led).into_iter();
    let view = ClusterView {
        cluster: config.cluster,
        epoch: map.epoch,
        nodes: nodes.collect(),
        groups: groups.collect(),
        slots: ranges.map(|(first, last, group)| SlotRun { first, last, group }).collect(),
    };
    host.core.outbox.replies.send_shard_map(waiting, view);
}

/// When a connection closes, proposes to suspend its blocking commands, so that no element is popped for them unless
/// the client resumes them. `core` is the core that had the connection; `None` means this one.
pub(crate) fn handle_client_closed(
    host: &mut Host,
    now: Time,
    core: Option<CoreId>,
    connection: ConnectionId,
) {
    if core.is_none() {
        for to in host.core.outbox.executor.blocked_clients.take_forwarded_cores(connection) {
            host.core.send_to_core(to, CoreMessage::ClientClosed { connection });
        }
    }
    let origin = ClientOrigin { core, connection };
    for (group, route) in host.core.outbox.executor.blocked_clients.take_connection_routes(origin) {
        let (mut builder, mut bytes, sequence) = (RequestBuilder::new(), Vec::new(), Sequence(1));
        builder.push(&Operation {
            sequence,
            kind: OperationKind::Call,
            flags: FLAG_BY_SLOT,
            key: &route.slot.number().to_le_bytes(),
            value: &call_of([&b"BLOCK"[..], b"SUSPEND", &route.waiter_id]),
            expected: &[],
        });
        builder.encode_write(0, group, SUSPEND_REQUEST_SESSION_ID, sequence, &mut bytes);
        let bytes = AlignedBuf::copy_of(&bytes);
        let frame = frame::scan_trusted(&bytes).expect("written just now");
        route_write(host, now, Waiter { origin, request_id: 0 }, group, &frame);
    }
}

/// Tells the clients that wait for a group that it is busy with a long-running command, if such a notice is due.
#[inline]
pub(crate) fn send_busy_notices(host: &mut Host) {
    while let Some(group) = host.core.long_commands.groups_due_busy_notice.pop() {
        for replica in host.replicas.iter().filter(|replica| replica.group.base() == group) {
            let notice = |origin| Waiter { origin, request_id: 0 };
            let waiting: Vec<_> =
                replica.requests.waiting_clients().into_iter().map(notice).collect();
            replica.refuse_waiters(&mut host.core, &waiting, Outcome::Overloaded);
        }
    }
}
