//! One event-loop turn of a core: drain the inbox, run the reactor, and perform its effects one by one.

use sunstar_base::{Change, CoreId, GroupId, Micros, Time, WallTime};
use sunstar_pool::{SpoolId, SpoolTask};
use sunstar_reactor::{
    AdminAnswer, CloseConnection, CoreMessage, CoreSend, Effects, Input, LogRead, LogWrite,
    PeerSend, RepliesForGateway, Reply, ShardMapWrite, SnapshotWrite,
};
use sunstar_resp::{Gateway, Transport};
use sunstar_wal::SegmentId;
use sunstar_wire::client::{LocalReply, is_local_connection};
use sunstar_wire::pubsub::ToGateway;

use super::disk::Disk;
use super::disk::DiskCompletion;
use super::environment::{Environment, to_wire_id};
use super::event::Event;
use super::inbox::InboxItem;
use super::process::{SimulatedCore, SimulatedProcess};

/// The maximum random time that each simulated event-loop iteration takes on top of its CPU cost, in µs.
const TURN_JITTER_MICROS_MAX: u64 = 50;

/// The delay before the simulated service manager restarts a process that exited by itself.
const RESTART_DELAY: Micros = Micros::from_millis(100);

/// One I/O action that a reactor requests.
#[derive(Debug)]
enum Effect {
    SendToPeer(PeerSend),
    WriteLog(LogWrite),
    ReadLog(LogRead),
    SendToCore(CoreSend),
    Reply(Reply),
    RepliesForGateway(RepliesForGateway),
    KeyChanges(Vec<Change>),
    PubSub(ToGateway),
    Close(CloseConnection),
    CreateSegment(SegmentId),
    ExpediteSegment(SegmentId),
    RemoveSegment(SegmentId),
    WriteSnapshot(SnapshotWrite),
    RemoveSnapshots(GroupId),
    Spool(SpoolTask),
    AdminResponse(AdminAnswer),
    WriteMap(ShardMapWrite),
}

/// The network, disk and clock on which a core performs its I/O.
pub(super) struct IoContext<'a> {
    pub(super) env: &'a mut Environment,
    pub(super) disk: &'a mut Disk,
    pub(super) admin_responses: &'a mut Vec<AdminAnswer>,
    /// The current time by the node's clock.
    pub(super) now: Time,
    /// The offset from `now` to the node's wall-clock time, in µs.
    pub(super) wall_clock_offset_us: u64,
}

impl IoContext<'_> {
    pub(super) const fn monotonic_and_wall_time(&self) -> (Time, WallTime) {
        (self.now, WallTime(self.now.0 + self.wall_clock_offset_us))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TurnOutcome {
    /// The reactor did not run.
    Idle,
    /// The reactor ran, and all of its effects were performed.
    Done,
    /// The process crashed before all effects were performed. The caller must kill it.
    Crashed,
}

impl SimulatedProcess {
    pub(super) fn run_turn(&mut self, core: CoreId, io: &mut IoContext<'_>) -> TurnOutcome {
        if std::mem::take(&mut self.core(core).tick_is_due) {
            self.on_tick(core, io);
        }
        for item in std::mem::take(&mut self.core(core).inbox) {
            self.handle_inbox_item(core, io, item);
        }
        if io.env.has_precise_timers
            && let Some(Transport { gateway, .. }) = &mut self.core(core).transport
            && gateway_due_at(gateway).is_some_and(|due| due <= io.now)
        {
            gateway.begin_turn(io.now);
        }
        self.pump_gateway(core, io);
        let outcome = self.finish_turn(core, io);
        if outcome != TurnOutcome::Crashed
            && let Some(transport) = &mut self.core(core).transport
        {
            transport.gateway.end_turn();
            self.pump_gateway(core, io);
        }
        let own = self.core(core);
        if own.has_input || own.reactor.deadline() == Time(0) {
            self.wake(io.env, core);
        } else if io.env.has_precise_timers {
            self.set_precise_timer(core, io);
        }
        outcome
    }

    /// Wakes the core for the deadlines that `io` does not leave to its next tick.
    fn set_precise_timer(&mut self, core: CoreId, io: &mut IoContext<'_>) {
        let SimulatedCore { reactor, transport, precise_timer_at, .. } = self.core(core);
        let deadlines = [
            transport.as_ref().and_then(|it| gateway_due_at(&it.gateway)),
            reactor.log_write_deadline(),
            reactor.read_fan_out_deadline(),
            reactor.batch_deadline(),
        ];
        let Some(due) = deadlines.into_iter().flatten().min() else { return };
        if *precise_timer_at <= io.now || due < *precise_timer_at {
            *precise_timer_at = due;
            let tick = Box::new(InboxItem::Input(Input::Tick));
            io.env.schedule_in(
                due.max(io.now).since(io.now),
                Event::CoreMessage(self.address(core), tick),
            );
        }
    }

    pub(super) fn on_tick(&mut self, core: CoreId, io: &mut IoContext<'_>) {
        self.expire_handshakes(core, io);
        self.core(core).peering.tick(io.now);
        self.pump_peering(core, io);
        let SimulatedCore { pool, reactor, .. } = self.core(core);
        reactor.balance_with_pool(&pool.pool, None);
        self.tick_gateway(core, io);
        let free_bytes = if io.disk.is_full() { 0 } else { self.free_disk_bytes };
        self.core(core).reactor.record_free_space(free_bytes);
        io.disk.advance_end_mark(io.env.now, core, self.core(core).reactor.durable_log_end());
    }

    fn handle_inbox_item(&mut self, core: CoreId, io: &mut IoContext<'_>, item: InboxItem) {
        let (own, now) = (self.core(core), io.now);
        match item {
            InboxItem::Input(input) => own.step(now, input),
            InboxItem::DiskCompletion(DiskCompletion::SpoolDone(
                SpoolId::Input(client),
                result,
            )) => {
                own.transport().gateway.on_spool_done(client, &result, now);
            }
            InboxItem::DiskCompletion(done) => {
                own.step(now, done.to_reactor_input().expect("who dies of it takes no turn"));
            }
            InboxItem::PeerUpdate(update) => {
                own.peering.handle_event(now, update);
                self.pump_peering(core, io);
            }
            InboxItem::GatewayMessage(from, message) => {
                own.transport().gateway.on_message(from.0, *message, now);
            }
            InboxItem::HandedOverSocket(wire) => self.adopt_socket(core, io, wire),
            InboxItem::Readable(wire) => self.read(core, io, wire),
        }
    }

    fn finish_turn(&mut self, core: CoreId, io: &mut IoContext<'_>) -> TurnOutcome {
        let (me, now) = (self.node, io.now);
        let own = self.core(core);
        if own.reactor.deadline() <= now {
            own.step(now, Input::Tick);
        }
        if !std::mem::take(&mut own.has_input) {
            return TurnOutcome::Idle;
        }
        let mut effects = Effects::default();
        own.reactor.finish_turn(now, &mut effects);
        own.reactor.check_invariants();
        own.reactor.check_agenda(now);
        own.pool.pool.set_reactor_bytes(own.reactor.pooled_bytes());
        own.turn_count += 1;
        let meter = own.traffic_meter.as_mut();
        let spent = meter.map_or(Micros(0), |it| std::mem::take(&mut it.turn_cpu_time));
        own.busy_until = io.env.now + spent + Micros(io.env.random.u64(1..=TURN_JITTER_MICROS_MAX));
        if effects.log_unreadable.is_some() {
            io.env.schedule_in(RESTART_DELAY, Event::StartNode { node: me });
            return TurnOutcome::Crashed;
        }
        // Adopt the new shard map first, because the reactor's other outputs may be addressed to nodes that the map adds.
        if let Some(map) = effects.map_adopted.take() {
            io.env.trace.log(io.env.now, || format!("{me} {core} goes by epoch {}", map.epoch));
            // The map must already be stored: a node that restarted with an older map could undo its own actions.
            if let Ok(kept) = io.disk.stored_map() {
                let (epoch, kept) = (map.epoch, kept.map(|kept| kept.epoch));
                assert!(kept >= Some(epoch), "{me} uses epoch {epoch}, and has kept {kept:?}");
            }
            io.env.track_newest_map(map.clone());
            own.peering.adopt_shard_map(now, map);
            self.pump_peering(core, io);
        }
        if let Some(unwatched) = effects.unmonitored_nodes.take() {
            self.core(core).peering.set_on_demand_nodes(now, &unwatched);
            self.pump_peering(core, io);
        }
        if let Some((_, freshness)) = effects.user_table.take() {
            self.core(core).set_acl_freshness(freshness);
        }
        self.mark_busy();
        for effect in effects_in_order(effects, &mut io.env.random) {
            if self.count_down_to_crash() {
                return TurnOutcome::Crashed;
            }
            self.perform_effect(core, io, effect);
        }
        TurnOutcome::Done
    }

    fn perform_effect(&mut self, core: CoreId, io: &mut IoContext<'_>, effect: Effect) {
        let true_now = io.env.now;
        match effect {
            Effect::SendToPeer(send) => self.send_to_peer(core, io, send),
            Effect::SendToCore(CoreSend { to, message }) => match message {
                CoreMessage::Request { connection, frame } if self.are_core_queues_full => {
                    self.core(core)
                        .step(io.now, Input::FrameForwardingFailed { connection, frame: &frame });
                }
                message => {
                    let item = InboxItem::Input(Input::CoreMessage { from: core, message });
                    io.env.send_to_core(self.address(to), item);
                }
            },
            Effect::Reply(Reply { connection, bytes }) => {
                self.send_bytes(io.env, to_wire_id(connection), &bytes);
            }
            Effect::RepliesForGateway(RepliesForGateway { connection, replies }) => {
                self.core(core).pool.record_transfer(replies.iter().map(LocalReply::size).sum());
                self.core(core).transport().on_local_replies(connection, replies, io.now);
            }
            Effect::KeyChanges(changes) => {
                self.core(core).transport().gateway.on_keys_changed(changes);
            }
            Effect::PubSub(message) => self.pass_to_gateway(core, message, io.now),
            Effect::Close(CloseConnection { connection, reason }) => {
                let is_local = is_local_connection(connection);
                assert!(!is_local, "the reactor cannot read its own gateway: {reason}");
                self.close_socket(core, io, to_wire_id(connection));
            }
            Effect::AdminResponse(answer) => io.admin_responses.push(answer),
            Effect::WriteMap(write) => io.disk.write_map(true_now, write),
            Effect::WriteLog(write) => {
                io.env.trace.hash_bytes(&write.bytes);
                io.disk.write(true_now, core, write);
            }
            Effect::ReadLog(read) => io.disk.read(true_now, core, read),
            Effect::CreateSegment(segment) => io.disk.create_segment(true_now, core, segment),
            Effect::ExpediteSegment(id) => io.disk.expedite_segment(true_now, core, id),
            Effect::RemoveSegment(segment) => io.disk.remove_segment(core, segment),
            Effect::WriteSnapshot(write) => {
                io.env.trace.hash_bytes(&write.bytes);
                io.disk.write_snapshot(true_now, core, write);
            }
            Effect::Spool(task) => io.disk.submit_spool_task(true_now, core, task),
            Effect::RemoveSnapshots(group) => io.disk.remove_snapshots(true_now, core, group),
        }
    }
}

/// Returns when a gateway needs a turn without any input.
fn gateway_due_at(gateway: &Gateway) -> Option<Time> {
    if gateway.is_copying_large_payload() { Some(Time(0)) } else { gateway.batching_deadline() }
}

/// Lists a reactor's requested I/O actions, usually in the order in which `io` performs them. The kinds of action are
/// sometimes shuffled, because no order between them is guaranteed.
fn effects_in_order(effects: Effects, random: &mut fastrand::Rng) -> Vec<Effect> {
    // Keep replies and closes in one list, so that a connection is closed only after its replies are sent.
    let replies = effects.replies.into_iter().map(Effect::Reply);
    let replies = replies.chain(effects.gateway_replies.into_iter().map(Effect::RepliesForGateway));
    let changes = Some(effects.invalidations).filter(|it| !it.is_empty()).map(Effect::KeyChanges);
    let changes = changes.into_iter().chain(effects.pubsub.into_iter().map(Effect::PubSub));
    let closes = effects.connections_to_close.into_iter().map(Effect::Close);
    let new_segments = effects.segments_to_create.into_iter().map(|it| it.segment);
    let spool_tasks = effects.spool_tasks.into_iter().map(Effect::Spool);
    let mut kinds: [Vec<Effect>; 12] = [
        effects.peer_sends.into_iter().map(Effect::SendToPeer).collect(),
        effects.log_writes.into_iter().map(Effect::WriteLog).collect(),
        effects.log_read_requests.into_iter().map(Effect::ReadLog).collect(),
        effects.core_sends.into_iter().map(Effect::SendToCore).collect(),
        replies.chain(changes).chain(closes).collect(),
        new_segments.map(Effect::CreateSegment).collect(),
        effects.segment_awaited_by_log.into_iter().map(Effect::ExpediteSegment).collect(),
        effects.segment_removals.into_iter().map(Effect::RemoveSegment).collect(),
        effects.snapshot_writes.into_iter().map(Effect::WriteSnapshot).chain(spool_tasks).collect(),
        effects.snapshot_removals.into_iter().map(Effect::RemoveSnapshots).collect(),
        effects.admin_answers.into_iter().map(Effect::AdminResponse).collect(),
        effects.shard_map_write.into_iter().map(Effect::WriteMap).collect(),
    ];
    if random.u32(0..4) == 0 {
        random.shuffle(&mut kinds);
    }
    kinds.into_iter().flatten().collect()
}
