//! A running process of a node: its cores and its sockets.
//!
//! It does to the reactors what `io` does: hands them what arrives, in turns, and performs what they ask.

use sunstar_base::collections::VecMap;
use sunstar_base::{CoreId, Incarnation, Micros, NodeId, Time};
use sunstar_peering::{Deadlines, Peering, Rival};
use sunstar_reactor::{Input, Reactor};
use sunstar_resp::Transport;

use super::costs::Sent;
use super::event::{CoreAddress, Event, Life};
use super::hardware::Intake;
use super::letter::Letter;
use super::network::Wire;
use super::sockets::Socket;
use super::surroundings::Surroundings;
use super::turn::Reach;

/// How often a process looks at its clock while it has something to do, and while it has not.
const TICK_INTERVAL: Micros = Micros::from_millis(10);
const IDLE_TICK_INTERVAL: Micros = Micros::from_millis(40);
/// How long a core takes to wake up, at most.
const WAKING_MAX: u64 = 20;

/// A running process.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the conditions are independent")]
pub(super) struct Process {
    pub(super) node: NodeId,
    pub(super) life: Life,
    pub(super) incarnation: Incarnation,
    cores: Vec<Core>,
    pub(super) sockets: VecMap<Wire, Socket>,
    /// A core did something since the last tick.
    busy: bool,
    /// It stands still (SIGSTOP): what arrives waits in its sockets.
    is_paused: bool,
    /// It dies before it has done so many things more.
    doom: Option<u32>,
    /// It was told to stop.
    pub(super) leaving: bool,
    /// Too much waits between its cores: none is given a client's command for another.
    pub(super) mesh_full: bool,
    pub(super) sent: Sent,
    /// See `Shape::free_bytes`.
    pub(super) free_bytes: u64,
    /// This process has formatted its disk.
    pub(super) has_formatted: bool,
    /// The other cluster to which this process must yield.
    pub(super) rival: Option<Rival>,
}

/// One core.
pub(super) struct Core {
    pub(super) reactor: Reactor,
    /// What its next turn takes in.
    pub(super) inbox: Vec<Letter>,
    /// A turn is planned.
    pub(super) waking: bool,
    /// The reactor was given something since its last turn ended.
    pub(super) stepped: bool,
    /// The last turn takes until then, in true time.
    pub(super) busy_until: Time,
    /// A tick came while it was busy.
    pub(super) tick_is_due: bool,
    pub(super) peering: Peering<Wire>,
    /// In runs with Redis clients.
    pub(super) transport: Option<Transport<Wire>>,
    /// Of native clients' handshakes.
    pub(super) greetings: Deadlines<Wire>,
    /// What the core has taken in, on `Hardware` with limits.
    pub(super) intake: Option<Intake>,
    /// The core's turns so far, and their number when the gateway's view of the leaders was last compared.
    pub(super) turns: u64,
    pub(super) viewed_at: Option<u64>,
}

impl Process {
    /// A process whose cores have recovered.
    pub(super) fn new(
        node: NodeId,
        incarnation: Incarnation,
        life: Life,
        cores: Vec<Core>,
    ) -> Self {
        Self {
            node,
            life,
            incarnation,
            cores,
            sockets: VecMap::new(),
            busy: true,
            is_paused: false,
            doom: None,
            leaving: false,
            mesh_full: false,
            sent: Sent::default(),
            free_bytes: 0,
            has_formatted: false,
            rival: None,
        }
    }

    pub(super) fn core(&mut self, core: CoreId) -> &mut Core {
        &mut self.cores[usize::from(core.0)]
    }

    pub(super) fn cores(&self) -> impl Iterator<Item = &Core> {
        self.cores.iter()
    }

    pub(super) fn intakes(&mut self) -> impl Iterator<Item = &mut Intake> {
        self.cores.iter_mut().filter_map(|core| core.intake.as_mut())
    }

    /// Core 0's, which watches the other nodes and knows their disks.
    pub(super) fn peering(&self) -> &Peering<Wire> {
        &self.cores[0].peering
    }

    pub(super) fn smp(&self) -> u16 {
        u16::try_from(self.cores.len()).expect("cores are numbered by u16")
    }

    pub(super) fn place(&self, core: CoreId) -> CoreAddress {
        CoreAddress { node: self.node, life: self.life, core }
    }

    /// Gives a core something for its next turn.
    pub(super) fn give(&mut self, out: &mut Surroundings, core: CoreId, letter: Letter) {
        self.core(core).inbox.push(letter);
        self.wake(out, core);
    }

    /// Gives every core something: core 0 at once, the others by letter.
    pub(super) fn tell_cores(&mut self, out: &mut Surroundings, letter: impl Fn() -> Letter) {
        for core in (1..self.smp()).map(CoreId) {
            out.post(self.place(core), letter());
        }
        self.give(out, CoreId(0), letter());
    }

    /// Has a core take a turn soon.
    pub(super) fn wake(&mut self, out: &mut Surroundings, core: CoreId) {
        let place = self.place(core);
        let own = self.core(core);
        if !std::mem::replace(&mut own.waking, true) {
            let soon = out.now + Micros(out.random.u64(1..=WAKING_MAX));
            out.schedule.plan(soon.max(own.busy_until), Event::Turn(place));
        }
    }

    /// Looks at its clock. Returns by what time of that clock to do so again.
    pub(super) fn tick(&mut self, reach: &mut Reach<'_>) -> Time {
        let now = reach.now;
        for core in (0..self.smp()).map(CoreId) {
            // Most ticks change nothing, and are not worth the event of a turn.
            let is_busy = self.core(core).busy_until > reach.out.now;
            if !is_busy {
                self.on_tick(core, reach);
                self.pump_gateway(core, reach);
            }
            let own = self.core(core);
            own.tick_is_due = is_busy;
            if is_busy || own.stepped || own.reactor.deadline() <= now {
                self.wake(reach.out, core);
            }
        }
        let busy = std::mem::take(&mut self.busy);
        now + if busy { TICK_INTERVAL } else { IDLE_TICK_INTERVAL }
    }

    pub(super) fn keep_busy(&mut self) {
        self.busy = true;
    }

    /// It stands still from now on. Returns whether it ran before.
    pub(super) fn pause(&mut self) -> bool {
        !std::mem::replace(&mut self.is_paused, true)
    }

    /// It goes on, with what arrived meanwhile. Returns whether it stood still.
    pub(super) fn resume(&mut self, out: &mut Surroundings) -> bool {
        if self.is_paused {
            (0..self.smp()).for_each(|core| self.wake(out, CoreId(core)));
        }
        std::mem::take(&mut self.is_paused)
    }

    pub(super) fn stands_still(&self) -> bool {
        self.is_paused
    }

    /// It dies before it has done so many things more.
    pub(super) fn doom(&mut self, after: u32) {
        self.doom = Some(after);
    }

    /// It was told to stop.
    pub(super) fn leave(&mut self) {
        self.leaving = true;
    }

    /// Whether it ends before long, by what was done to it.
    pub(super) fn is_to_end(&self) -> bool {
        self.leaving || self.doom.is_some()
    }

    /// Whether it dies before it does one thing more.
    pub(super) fn meets_its_doom(&mut self) -> bool {
        match &mut self.doom {
            Some(0) => true,
            Some(after) => {
                *after -= 1;
                false
            }
            None => false,
        }
    }
}

impl Core {
    pub(super) fn new(
        reactor: Reactor,
        peering: Peering<Wire>,
        transport: Option<Transport<Wire>>,
    ) -> Self {
        Self {
            reactor,
            inbox: Vec::new(),
            waking: false,
            stepped: false,
            busy_until: Time(0),
            tick_is_due: false,
            peering,
            transport,
            greetings: Deadlines::default(),
            intake: None,
            turns: 0,
            viewed_at: None,
        }
    }

    pub(super) fn step(&mut self, now: Time, input: Input<'_>) {
        if let Some(intake) = &mut self.intake {
            intake.note(&input);
        }
        self.reactor.step(now, input);
        self.stepped = true;
    }
}

impl std::fmt::Debug for Core {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Core").field("inbox", &self.inbox).finish_non_exhaustive()
    }
}
