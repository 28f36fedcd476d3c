//! A turn of one core: it takes in what waits, its reactor works, and what that asks is done, one thing
//! after the other.

use sunstar_base::{Change, CoreId, GroupId, Micros, Time, WallTime};
use sunstar_reactor::{
    AdminAnswer, Close, CoreMessage, CoreSend, Effects, Input, LocalReplies, LogRead, LogWrite,
    MapWrite, PeerSend, Reply, SnapshotWrite,
};
use sunstar_wal::SegmentId;
use sunstar_wire::client::is_local;
use sunstar_wire::pubsub::ToGateway;

use super::disk::Disk;
use super::event::Event;
use super::letter::Letter;
use super::process::Process;
use super::surroundings::{Surroundings, wire_of};

/// How long a turn takes, at most, µs.
const TURN_MAX: u64 = 50;

/// How soon a service manager starts a process that has ended itself.
const RESTART_AFTER: Micros = Micros::from_millis(100);

/// One thing that a reactor asks.
#[derive(Debug)]
enum Effect {
    Peer(PeerSend),
    Write(LogWrite),
    Read(LogRead),
    Core(CoreSend),
    Reply(Reply),
    LocalReplies(LocalReplies),
    Changes(Vec<Change>),
    PubSub(ToGateway),
    Close(Close),
    Prepare(SegmentId),
    Hurry(SegmentId),
    RemoveSegment(SegmentId),
    Snapshot(SnapshotWrite),
    RemoveSnapshots(GroupId),
    Answer(AdminAnswer),
    KeepMap(MapWrite),
}

/// Where a core's effects go.
pub(super) struct Reach<'a> {
    pub(super) out: &'a mut Surroundings,
    pub(super) disk: &'a mut Disk,
    pub(super) answers: &'a mut Vec<AdminAnswer>,
    /// By the node's clock.
    pub(super) now: Time,
    /// What to add to that for the node's wall clock.
    pub(super) wall_offset: u64,
}

impl Reach<'_> {
    pub(super) const fn clocks(&self) -> (Time, WallTime) {
        (self.now, WallTime(self.now.0 + self.wall_offset))
    }
}

/// What became of a turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Turned {
    /// The reactor did not run.
    Nothing,
    /// It ran.
    Done,
    /// The process dies before all is done that the turn asked: it is to be killed.
    Died,
}

impl Process {
    /// One turn.
    pub(super) fn turn(&mut self, core: CoreId, reach: &mut Reach<'_>) -> Turned {
        if std::mem::take(&mut self.core(core).tick_is_due) {
            self.on_tick(core, reach);
        }
        for letter in std::mem::take(&mut self.core(core).inbox) {
            self.open_letter(core, reach, letter);
        }
        self.pump_gateway(core, reach);
        let turned = self.finish_turn(core, reach);
        if turned != Turned::Died
            && let Some(transport) = &mut self.core(core).transport
        {
            transport.gateway.end_turn();
            self.pump_gateway(core, reach);
        }
        let own = self.core(core);
        if own.stepped || own.reactor.deadline() == Time(0) {
            self.wake(reach.out, core);
        }
        turned
    }

    pub(super) fn on_tick(&mut self, core: CoreId, reach: &mut Reach<'_>) {
        self.expire_greetings(core, reach);
        self.core(core).peering.tick(reach.now);
        self.pump_peering(core, reach);
        self.tick_gateway(core, reach);
        let free_bytes = if reach.disk.is_full() { 0 } else { self.free_bytes };
        self.core(core).reactor.note_free_space(free_bytes);
        reach.disk.mark_end(reach.out.now, core, self.core(core).reactor.durable_log_end());
    }

    fn open_letter(&mut self, core: CoreId, reach: &mut Reach<'_>, letter: Letter) {
        let (own, now) = (self.core(core), reach.now);
        match letter {
            Letter::Input(input) => own.step(now, input),
            Letter::Disk(done) => {
                own.step(now, done.input().expect("who dies of it takes no turn"));
            }
            Letter::News(news) => {
                own.peering.told(now, news);
                self.pump_peering(core, reach);
            }
            Letter::Gateway(from, message) => own.transport().gateway.heard(from.0, *message, now),
            Letter::Socket(wire) => self.adopt(core, reach, wire),
            Letter::Readable(wire) => self.read(core, reach, wire),
        }
    }

    fn finish_turn(&mut self, core: CoreId, reach: &mut Reach<'_>) -> Turned {
        let (me, now) = (self.node, reach.now);
        let own = self.core(core);
        if own.reactor.deadline() <= now {
            own.step(now, Input::Tick);
        }
        if !std::mem::take(&mut own.stepped) {
            return Turned::Nothing;
        }
        let mut effects = Effects::default();
        own.reactor.finish_turn(now, &mut effects);
        own.reactor.check_invariants();
        own.turns += 1;
        let spent = own.intake.as_mut().map_or(Micros(0), |it| std::mem::take(&mut it.spent));
        own.busy_until = reach.out.now + spent + Micros(reach.out.random.u64(1..=TURN_MAX));
        if effects.log_unreadable.is_some() {
            reach.out.plan_in(RESTART_AFTER, Event::Start { node: me });
            return Turned::Died;
        }
        // First, because the other effects may concern the nodes that it adds.
        if let Some(map) = effects.map_adopted.take() {
            reach
                .out
                .trace
                .say(reach.out.now, || format!("{me} {core} goes by epoch {}", map.epoch));
            // A node that restarted with an older map could undo what it did by this one.
            if let Ok(kept) = reach.disk.kept_map() {
                let kept = kept.map(|kept| kept.epoch);
                assert!(
                    kept >= Some(map.epoch),
                    "{me} uses epoch {}, and has kept {kept:?}",
                    map.epoch
                );
            }
            reach.out.adopted(map.clone());
            own.peering.adopt_map(now, map);
            self.pump_peering(core, reach);
        }
        if let Some(strangers) = effects.strangers.take() {
            self.core(core).peering.set_strangers(now, &strangers);
            self.pump_peering(core, reach);
        }
        if let Some((_, freshness)) = effects.users.take() {
            self.core(core).trust_users(freshness);
        }
        self.keep_busy();
        for effect in in_some_order(effects, &mut reach.out.random) {
            if self.meets_its_doom() {
                return Turned::Died;
            }
            self.perform(core, reach, effect);
        }
        Turned::Done
    }

    fn perform(&mut self, core: CoreId, reach: &mut Reach<'_>, effect: Effect) {
        let true_now = reach.out.now;
        match effect {
            Effect::Peer(send) => self.send_to_peer(core, reach, send),
            Effect::Core(CoreSend { to, message }) => self.send_to_core(core, reach, to, message),
            Effect::Reply(Reply { connection, bytes }) => {
                self.send_bytes(reach.out, wire_of(connection), &bytes);
            }
            Effect::LocalReplies(LocalReplies { connection, replies }) => {
                self.core(core).transport().local_replies(connection, replies, reach.now);
            }
            Effect::Changes(changes) => self.core(core).transport().gateway.changed(changes),
            Effect::PubSub(message) => self.pass_to_gateway(core, message, reach.now),
            Effect::Close(Close { connection, reason }) => {
                assert!(!is_local(connection), "the reactor cannot read its own gateway: {reason}");
                self.close(core, reach, wire_of(connection));
            }
            Effect::Answer(answer) => reach.answers.push(answer),
            Effect::KeepMap(write) => reach.disk.keep_map(true_now, write),
            Effect::Write(write) => {
                reach.out.trace.note_bytes(&write.bytes);
                reach.disk.write(true_now, core, write);
            }
            Effect::Read(read) => reach.disk.read(true_now, core, read),
            Effect::Prepare(segment) => reach.disk.prepare(true_now, core, segment),
            Effect::Hurry(segment) => reach.disk.hurry(true_now, core, segment),
            Effect::RemoveSegment(segment) => reach.disk.remove_segment(core, segment),
            Effect::Snapshot(write) => {
                reach.out.trace.note_bytes(&write.bytes);
                reach.disk.snapshot(true_now, core, write);
            }
            Effect::RemoveSnapshots(group) => reach.disk.remove_snapshots(true_now, core, group),
        }
    }

    fn send_to_core(
        &mut self,
        core: CoreId,
        reach: &mut Reach<'_>,
        to: CoreId,
        message: CoreMessage,
    ) {
        match message {
            CoreMessage::Request { connection, frame } if self.mesh_full => {
                let input = Input::NotForwarded { connection, frame: &frame };
                self.core(core).step(reach.now, input);
            }
            message => {
                let place = self.place(to);
                reach.out.post(place, Letter::Input(Input::CoreMessage { from: core, message }));
            }
        }
    }
}

/// What a turn asks, mostly in the order in which `io` does it. No order between kinds is promised, so
/// any must do.
fn in_some_order(effects: Effects, random: &mut fastrand::Rng) -> Vec<Effect> {
    // A connection is closed after what is still to be said on it.
    let replies = effects.replies.into_iter().map(Effect::Reply);
    let replies = replies.chain(effects.local_replies.into_iter().map(Effect::LocalReplies));
    let changes = Some(effects.changes).filter(|it| !it.is_empty()).map(Effect::Changes);
    let changes = changes.into_iter().chain(effects.pubsub.into_iter().map(Effect::PubSub));
    let mut kinds: [Vec<Effect>; 12] = [
        effects.peer_sends.into_iter().map(Effect::Peer).collect(),
        effects.log_writes.into_iter().map(Effect::Write).collect(),
        effects.log_reads.into_iter().map(Effect::Read).collect(),
        effects.core_sends.into_iter().map(Effect::Core).collect(),
        replies.chain(changes).chain(effects.closes.into_iter().map(Effect::Close)).collect(),
        effects.prepare_segments.into_iter().map(|it| Effect::Prepare(it.segment)).collect(),
        effects.hurried_segment.into_iter().map(Effect::Hurry).collect(),
        effects.segment_removals.into_iter().map(Effect::RemoveSegment).collect(),
        effects.snapshot_writes.into_iter().map(Effect::Snapshot).collect(),
        effects.snapshot_removals.into_iter().map(Effect::RemoveSnapshots).collect(),
        effects.admin_answers.into_iter().map(Effect::Answer).collect(),
        effects.map_write.into_iter().map(Effect::KeepMap).collect(),
    ];
    if random.u32(0..4) == 0 {
        random.shuffle(&mut kinds);
    }
    kinds.into_iter().flatten().collect()
}
