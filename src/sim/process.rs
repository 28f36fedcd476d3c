//! A running process of a node: its cores and its sockets.
//!
//! It replaces `io`: it passes inputs to the reactors in event-loop turns, and performs their effects.

use sunstar_base::collections::VecMap;
use sunstar_base::{CoreId, Incarnation, Micros, NodeId, Time};
use sunstar_peering::{HandshakeDeadlines, Peering, RivalCluster};
use sunstar_reactor::{Input, Reactor};
use sunstar_resp::Transport;

use super::costs::SentTraffic;
use super::defragmenter::Defragmenter;
use super::environment::Environment;
use super::event::{CoreAddress, Event, Pid};
use super::event_loop::IoContext;
use super::hardware::TrafficMeter;
use super::inbox::InboxItem;
use super::network::WireId;
use super::pool::SimulatedPool;
use super::sockets::Socket;

/// The tick intervals of a busy and of an idle process.
const TICK_INTERVAL: Micros = Micros::from_millis(10);
const IDLE_TICK_INTERVAL: Micros = Micros::from_millis(40);
const WAKE_DELAY_MICROS_MAX: u64 = 20;

#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "the conditions are independent")]
pub(super) struct SimulatedProcess {
    pub(super) node: NodeId,
    pub(super) id: Pid,
    pub(super) incarnation: Incarnation,
    cores: Vec<SimulatedCore>,
    pub(super) sockets: VecMap<WireId, Socket>,
    worked_since_tick: bool,
    /// Whether the process is paused, as by SIGSTOP. Incoming data waits in its sockets.
    pub(super) is_paused: bool,
    /// The number of I/O actions left before an injected crash.
    pub(super) crash_countdown: Option<u32>,
    pub(super) is_shutting_down: bool,
    /// Whether the queues between cores are full, so that client commands cannot be forwarded.
    pub(super) are_core_queues_full: bool,
    pub(super) sent_traffic: SentTraffic,
    /// The free disk space reported to the reactors; see `ClusterSpec::free_disk_bytes`.
    pub(super) free_disk_bytes: u64,
    /// This process has formatted its disk.
    pub(super) started_with_blank_disk: bool,
    /// A conflicting cluster that this process has discovered, and that takes precedence over its own cluster.
    pub(super) rival_cluster: Option<RivalCluster>,
}

pub(super) struct SimulatedCore {
    pub(super) reactor: Reactor,
    pub(super) inbox: Vec<InboxItem>,
    pub(super) is_turn_scheduled: bool,
    /// Whether the reactor has received input since its last event-loop turn.
    pub(super) has_input: bool,
    /// The global simulation time at which the core's latest event-loop iteration ends.
    pub(super) busy_until: Time,
    /// Whether a tick was deferred because the core was busy.
    pub(super) tick_is_due: bool,
    /// When the core is woken between ticks, by the node's clock; in the past if it is not.
    pub(super) precise_timer_at: Time,
    pub(super) peering: Peering<WireId>,
    /// The core's gateway, in runs with Redis clients.
    pub(super) transport: Option<Transport<WireId>>,
    pub(super) pool: SimulatedPool,
    pub(super) handshake_deadlines: HandshakeDeadlines<WireId>,
    /// The core's input counters, in runs with `Hardware` limits.
    pub(super) traffic_meter: Option<TrafficMeter>,
    /// The number of event-loop turns so far. The next field is the turn of the last check of the gateway's routing.
    pub(super) turn_count: u64,
    pub(super) last_routing_check_turn: Option<u64>,
    pub(super) defragmenter: Defragmenter,
}

impl SimulatedProcess {
    /// Creates a process from cores that have recovered their state from disk.
    pub(super) fn new(
        node: NodeId,
        incarnation: Incarnation,
        id: Pid,
        cores: Vec<SimulatedCore>,
    ) -> Self {
        Self { node, id, incarnation, cores, worked_since_tick: true, ..Self::default() }
    }

    pub(super) fn core(&mut self, core: CoreId) -> &mut SimulatedCore {
        &mut self.cores[usize::from(core.0)]
    }

    pub(super) fn cores(&self) -> impl Iterator<Item = &SimulatedCore> {
        self.cores.iter()
    }

    pub(super) fn traffic_meters(&mut self) -> impl Iterator<Item = &mut TrafficMeter> {
        self.cores.iter_mut().filter_map(|core| core.traffic_meter.as_mut())
    }

    /// Returns the `Peering` of core 0, which monitors the other nodes and tracks their incarnations.
    pub(super) fn peering(&self) -> &Peering<WireId> {
        &self.cores[0].peering
    }

    pub(super) fn core_count(&self) -> u16 {
        u16::try_from(self.cores.len()).expect("cores are numbered by u16")
    }

    pub(super) fn address(&self, core: CoreId) -> CoreAddress {
        CoreAddress { node: self.node, process_id: self.id, core }
    }

    /// Adds an item to a core's inbox, and wakes the core.
    pub(super) fn push_input(&mut self, env: &mut Environment, core: CoreId, item: InboxItem) {
        self.core(core).inbox.push(item);
        self.wake(env, core);
    }

    /// Sends an item to every core: directly to core 0, and with the inter-core delay to the others.
    pub(super) fn broadcast(&mut self, env: &mut Environment, item: impl Fn() -> InboxItem) {
        for core in (1..self.core_count()).map(CoreId) {
            env.send_to_core(self.address(core), item());
        }
        self.push_input(env, CoreId(0), item());
    }

    /// Schedules an event-loop turn of `core`, unless one is already scheduled.
    pub(super) fn wake(&mut self, env: &mut Environment, core: CoreId) {
        let place = self.address(core);
        let own = self.core(core);
        if !std::mem::replace(&mut own.is_turn_scheduled, true) {
            let soon = env.now + Micros(env.random.u64(1..=WAKE_DELAY_MICROS_MAX));
            env.schedule.push(soon.max(own.busy_until), Event::RunCore(place));
        }
    }

    /// Runs the timers of all cores. Returns the time of the next tick, by the node's clock.
    pub(super) fn tick(&mut self, io: &mut IoContext<'_>) -> Time {
        let now = io.now;
        for core in (0..self.core_count()).map(CoreId) {
            // Handle the tick inline, because most ticks change nothing and do not justify an event-loop turn.
            let is_busy = self.core(core).busy_until > io.env.now;
            if !is_busy {
                self.on_tick(core, io);
                self.pump_gateway(core, io);
            }
            let own = self.core(core);
            own.tick_is_due = is_busy;
            own.defragmenter.step_if_due(&mut own.reactor, own.turn_count);
            if is_busy || own.has_input || own.reactor.deadline() <= now {
                self.wake(io.env, core);
            }
        }
        let busy = std::mem::take(&mut self.worked_since_tick);
        now + if busy { TICK_INTERVAL } else { IDLE_TICK_INTERVAL }
    }

    pub(super) fn mark_busy(&mut self) {
        self.worked_since_tick = true;
    }

    /// Pauses the process, and returns whether it was running.
    pub(super) fn pause(&mut self) -> bool {
        !std::mem::replace(&mut self.is_paused, true)
    }

    /// Resumes the process, and returns whether it was paused.
    pub(super) fn resume(&mut self, env: &mut Environment) -> bool {
        if self.is_paused {
            (0..self.core_count()).for_each(|core| self.wake(env, CoreId(core)));
        }
        std::mem::take(&mut self.is_paused)
    }

    /// Whether a shutdown or an injected crash is pending.
    pub(super) fn will_exit(&self) -> bool {
        self.is_shutting_down || self.crash_countdown.is_some()
    }

    /// Counts one I/O action, and returns whether the process must crash instead of performing it.
    pub(super) fn count_down_to_crash(&mut self) -> bool {
        let is_due = self.crash_countdown == Some(0);
        self.crash_countdown = self.crash_countdown.map(|left| left.saturating_sub(1));
        is_due
    }
}

impl SimulatedCore {
    pub(super) fn new(
        reactor: Reactor,
        peering: Peering<WireId>,
        transport: Option<Transport<WireId>>,
        pool: SimulatedPool,
    ) -> Self {
        Self {
            reactor,
            inbox: Vec::new(),
            is_turn_scheduled: false,
            has_input: false,
            busy_until: Time(0),
            tick_is_due: false,
            precise_timer_at: Time(0),
            peering,
            transport,
            pool,
            handshake_deadlines: HandshakeDeadlines::default(),
            traffic_meter: None,
            turn_count: 0,
            defragmenter: Defragmenter::default(),
            last_routing_check_turn: None,
        }
    }

    pub(super) fn step(&mut self, now: Time, input: Input<'_>) {
        if let Some(meter) = &mut self.traffic_meter {
            meter.record(&input);
        }
        self.reactor.step(now, input);
        self.has_input = true;
    }
}

impl std::fmt::Debug for SimulatedCore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SimulatedCore").field("inbox", &self.inbox).finish_non_exhaustive()
    }
}
