//! Where a client's frame goes: into a group's queue here, to the core that has the group, or back
//! with the name of the node that has it.

use sunstar_base::call::call_of;
use sunstar_base::collections::ColdSort;
use sunstar_base::{AlignedBuf, ConnectionId, CoreId, GroupId, NodeId, Sequence, Time, sources};
use sunstar_placement::{META, ShardMap};
use sunstar_wire::backup::BackupRequest;
use sunstar_wire::client::{
    BY_SLOT, FOLLOWS, Operation, OperationKind, Outcome, Request, RequestBuilder, is_local,
    parse_request, route,
};
use sunstar_wire::frame::{self, Frame, FrameKind};
use sunstar_wire::map::{ClusterView, GroupView, NodeView, SlotRun};

use crate::backups::Backups;
use crate::core::Core;
use crate::effects::{CoreMessage, CoreSend};
use crate::host::Host;
use crate::merging::turn::{admit, lane_for};
use crate::messages::requests::{Origin, Waiting};
use crate::messages::whereabouts::Whereabouts;
use crate::planted::{Mistake, makes};
use crate::replica::Replica;
use crate::state::clients::Outbox;
use crate::state::clients::answers::Context;
use crate::state::clients::queue::payload_of;
use crate::state::clients::waits::SUSPENDING;

/// A frame from a client of this core. Bytes that no client of ours sends close the connection.
pub(crate) fn client_frame(
    host: &mut Host,
    backups: &mut Backups,
    now: Time,
    connection: ConnectionId,
    bytes: &[u8],
) {
    let origin = Origin { core: None, connection };
    let Some(frame) = frame::scan_trusted(bytes) else {
        return host.core.outbox.replies.close(connection, "not a frame".to_owned());
    };
    let routed = match frame.kind {
        FrameKind::Backup => {
            BackupRequest::parse(&frame).map(|request| backups.request(host, now, origin, request))
        }
        // The node's own gateway has built the frame, and has checked its commands.
        _ if is_local(connection) => {
            route(&frame).map(|to| route_request(host, now, origin, to, &frame))
        }
        _ => parse_request(&frame).map(|it| route_request(host, now, origin, it.route(), &frame)),
    };
    if let Err(error) = routed {
        host.core.outbox.replies.close(connection, error.to_string());
    }
}

/// A frame that another core of this node has taken from its client and verified. Writes keep their buffer.
pub(crate) fn forwarded_frame(
    host: &mut Host,
    now: Time,
    (core, connection): (CoreId, ConnectionId),
    bytes: AlignedBuf,
) {
    let frame = frame::scan_trusted(&bytes).expect("it was a frame when it left");
    let (request, group) = route(&frame).expect("it was a request when it left");
    let waiting = Waiting { origin: Origin { core: Some(core), connection }, request };
    if frame.kind == FrameKind::Read {
        route_read(host, waiting, group, &frame);
    } else if let Some(i) =
        admit_write(host, now, waiting, group, &frame, is_too_much(host, group, &frame))
    {
        host.enqueue(i, |queue, max| queue.push_owned(&[waiting], bytes, max));
    }
}

fn route_request(
    host: &mut Host,
    now: Time,
    origin: Origin,
    (request, group): (u64, GroupId),
    frame: &Frame<'_>,
) {
    let waiting = Waiting { origin, request };
    match frame.kind {
        FrameKind::MapRequest => answer_map(host, waiting),
        FrameKind::Read => route_read(host, waiting, group, frame),
        _ => route_write(host, now, waiting, group, frame, is_too_much(host, group, frame)),
    }
}

/// Whether there is no memory for a client's frame. Sessions are exempt: without one nobody could delete.
fn is_too_much(host: &Host, group: GroupId, frame: &Frame<'_>) -> bool {
    host.is_memory_full()
        && admits_by_memory(host, group)
        && matches!(parse_request(frame), Ok(Request::Write(batch)) if !batch.operations().all(|it| shrinks(&it)))
}

/// Whether full memory keeps a group's frames out of its log. With allowances each command has its own fate there.
fn admits_by_memory(host: &Host, group: GroupId) -> bool {
    let has_allowances = |i: usize| host.replicas[i].machine.rules().has_allowances();
    !host.position(group).is_some_and(has_allowances) || makes(Mistake::FullMemoryRefusesFrames)
}

/// A frame that belongs into the log; `too_much`: there is no memory for it.
pub(super) fn route_write(
    host: &mut Host,
    now: Time,
    waiting: Waiting,
    group: GroupId,
    frame: &Frame<'_>,
    too_much: bool,
) {
    if let Some(i) = admit_write(host, now, waiting, group, frame, too_much) {
        host.enqueue(i, |queue, max| queue.push(waiting, frame.bytes, max));
    }
}

/// The position of the replica that takes such a frame. If there is none, the frame was rejected or passed on.
fn admit_write(
    host: &mut Host,
    now: Time,
    waiting: Waiting,
    group: GroupId,
    frame: &Frame<'_>,
    too_much: bool,
) -> Option<usize> {
    let Some(i) = host.served_position(group) else {
        route_elsewhere(&mut host.core, waiting, group, frame);
        return None;
    };
    let (lane, length) = (lane_for(host, i), frame.bytes.len());
    let crowded = host.is_crowded(length);
    if let Err(refusal) = admit(host, i, lane, length) {
        let (context, detail) = (host.replicas[i].context(&host.core), refusal.to_string());
        let Outbox { answers, replies } = &mut host.core.outbox;
        let outcome = Outcome::Overloaded;
        answers.refuse(waiting, outcome, Some(&detail), context, replies);
        return None;
    }
    let replica = &mut host.replicas[i];
    let leads = lane.is_some() || replica.is_leader() || replica.awaits_leader();
    if !leads || replica.is_quarantined() || replica.is_fenced(&host.core) {
        replica.refuse_all(&mut host.core, &[waiting], Outcome::NotLeader);
    } else if replica.is_stalled() {
        replica.refuse_all(&mut host.core, &[waiting], Outcome::MemoryFull);
    } else if too_much {
        replica.refuse_and_send_on(&mut host.core, (waiting, frame), Outcome::MemoryFull);
    } else if replica.lacks_room_elsewhere(&host.core, (frame, lane), now) {
        replica.refuse_and_send_on(&mut host.core, (waiting, frame), Outcome::DiskFull);
    } else if crowded || replica.requests.queue.is_full(length) || is_early(replica, frame) {
        replica.refuse_all(&mut host.core, &[waiting], Outcome::Overloaded);
    } else {
        return Some(i);
    }
    None
}

/// Whether a frame has chains, or names scripts by hash, before the group knows how. Its gateway has heard that the cluster version is in
/// force, so the group takes it up in a moment. Until then the frame's client sends it again, as when there is no room.
#[inline]
fn is_early(replica: &Replica, frame: &Frame<'_>) -> bool {
    let version = replica.machine.version();
    if version.rules().stops_chains() {
        return false;
    }
    let is_new = |it: Operation<'_>| {
        let names_script = it.kind == OperationKind::Call && sources::split(it.value).is_some();
        it.flags & FOLLOWS != 0 || names_script && !version.rules().keeps_scripts()
    };
    match parse_request(frame) {
        Ok(Request::Write(batch)) => batch.operations().any(is_new),
        Ok(Request::Read(batch)) => batch.operations().any(is_new),
        _ => false,
    }
}

/// Reads are served by any replica that can reach its leader.
fn route_read(host: &mut Host, waiting: Waiting, group: GroupId, frame: &Frame<'_>) {
    let Some(i) = host.served_position(group) else {
        return route_elsewhere(&mut host.core, waiting, group, frame);
    };
    let behind = host.core.persistence.is_reserve_low();
    let crowded = host.is_crowded(frame.bytes.len());
    let replica = host.touch(i);
    let wrong = replica.is_quarantined() && !makes(Mistake::QuarantinedServes);
    // Its log stands still: what the leader has committed by now it may never see.
    let stands = behind && !replica.is_leader() && !replica.awaits_leader();
    let replays = replica.catching_up.is_far_behind(&replica.raft) && !replica.is_leader();
    let refusal = if stands || replays || wrong || replica.is_stalled() {
        Some(Outcome::NotLeader)
    } else if crowded
        || replica.requests.reads.is_full(frame.bytes.len())
        || is_early(replica, frame)
    {
        Some(Outcome::Overloaded)
    } else {
        None
    };
    if let Some(outcome) = refusal {
        return host.replicas[i].refuse_all(&mut host.core, &[waiting], outcome);
    }
    replica.requests.reads.push(waiting, frame.bytes);
    host.count(i);
}

/// The group lives on another core, or on other nodes only.
fn route_elsewhere(core: &mut Core, waiting: Waiting, group: GroupId, frame: &Frame<'_>) {
    let config = &core.config;
    let home = ShardMap::home_core(group, config.smp);
    let known = core.directory.find(group);
    let member = known.is_some_and(|known| known.configuration.is_member(config.node));
    let is_here = member && group != META && group.lane() == 0;
    if is_here && home != config.core && waiting.origin.core.is_none() {
        let connection = waiting.origin.connection;
        let message = CoreMessage::Request { connection, frame: payload_of(frame.bytes) };
        core.forwards.push(CoreSend { to: home, message });
        return;
    }
    let leader = known.map(|known| known.leader);
    let context = Context { group, epoch: core.map.epoch, leader };
    let Outbox { answers, replies } = &mut core.outbox;
    answers.refuse(waiting, Outcome::WrongGroup, None, context, replies);
}

/// Too much waits for the core that this frame was to go to.
pub(crate) fn not_forwarded(core: &mut Core, connection: ConnectionId, bytes: &[u8]) {
    let frame = frame::scan_trusted(bytes).expect("it was a frame when it left");
    let (request, group) = route(&frame).expect("it was a request when it left");
    let waiting = Waiting { origin: Origin { core: None, connection }, request };
    let leader = core.known_leader(group);
    let context = Context { group, epoch: core.map.epoch, leader };
    let Outbox { answers, replies } = &mut core.outbox;
    answers.refuse(waiting, Outcome::Overloaded, None, context, replies);
}

/// Answers with the shard map, and who leads as far as is known here. What belongs to a group of which no
/// leader was heard yet, its former owner is told to have: clients would wait for the new one, which
/// may not come to be for long. Who asks the former owner too late is sent on by it.
fn answer_map(host: &mut Host, waiting: Waiting) {
    let config = &host.core.config;
    let map = &host.core.map;
    let others = |group: GroupId, first: NodeId| -> Vec<NodeId> {
        let lanes = map.lanes_of(group).skip(1).chain([group]);
        let mut leaders: Vec<NodeId> = lanes.filter_map(|lane| host.leader_of(lane)).collect();
        leaders.cold_sort();
        leaders.dedup();
        leaders.retain(|leader| *leader != first);
        leaders
    };
    let is_led = |group| host.core.directory.find(group).is_some_and(Whereabouts::is_led);
    let smp = |node| {
        if node == config.node { config.smp } else { host.core.peers.smp(node).unwrap_or(0) }
    };
    let view = ClusterView {
        cluster: config.cluster,
        epoch: map.epoch,
        nodes: map
            .nodes
            .iter()
            .map(|node| NodeView {
                node: node.id,
                client_address: node.client_address.clone(),
                smp: smp(node.id),
            })
            .collect(),
        groups: map
            .groups
            .iter()
            .map(|group| {
                let known = host.core.directory.find(group.id).expect("a group of the map");
                let leader = host.nearest_leader_of(group.id).unwrap_or(known.leader);
                GroupView {
                    group: group.id,
                    members: known.configuration.members().collect(),
                    leader,
                    other_leaders: others(group.id, leader),
                }
            })
            .collect(),
        slots: map
            .ranges_where(is_led)
            .into_iter()
            .map(|(first, last, group)| SlotRun { first, last, group })
            .collect(),
    };
    host.core.outbox.replies.send_map(waiting, view);
}

/// Whether an operation can do nothing but make what is held smaller: such are taken when memory is full.
fn shrinks(operation: &Operation<'_>) -> bool {
    match operation.kind {
        OperationKind::Delete | OperationKind::Compare => true,
        OperationKind::Call => sunstar_kv::only_shrinks(operation.value),
        _ => false,
    }
}

/// Proposes that nothing is popped for the waiters of a closed connection until they are renewed.
pub(crate) fn suspend_waiters(host: &mut Host, now: Time, connection: ConnectionId) {
    let origin = Origin { core: None, connection };
    for (group, route) in host.core.outbox.answers.waits.take_all_of(origin) {
        let (mut builder, mut bytes, sequence) = (RequestBuilder::new(), Vec::new(), Sequence(1));
        builder.push(&Operation {
            sequence,
            kind: OperationKind::Call,
            flags: BY_SLOT,
            key: &route.slot.number().to_le_bytes(),
            value: &call_of([&b"BLOCK"[..], b"SUSPEND", &route.id]),
            expected: &[],
        });
        builder.encode_write(0, group, SUSPENDING, sequence, &mut bytes);
        let bytes = AlignedBuf::copy_of(&bytes);
        let frame = frame::scan_trusted(&bytes).expect("written just now");
        route_write(host, now, Waiting { origin, request: 0 }, group, &frame, false);
    }
}

/// Gives the notices that are due, also to those who wait at other lanes of these groups.
#[inline]
pub(crate) fn give_notices(host: &mut Host) {
    while let Some(group) = host.core.long_calls.notices_due.pop() {
        for replica in host.replicas.iter().filter(|replica| replica.group.base() == group) {
            let notice = |origin| Waiting { origin, request: 0 };
            let waiting: Vec<_> = replica.requests.origins().into_iter().map(notice).collect();
            replica.refuse_all(&mut host.core, &waiting, Outcome::Overloaded);
        }
    }
}
